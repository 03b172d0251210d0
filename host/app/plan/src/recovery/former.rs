//! The chains that may have evaluated a subscription's messages since a mistake. Functions that are not async block.
//!
//! They are known if weir still has each state that was undone, and nothing else that the subscription uses has changed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use tokio::runtime::Handle;
use weir_filter::{Binding, BindingId, Bindings, Chain, Origin, Spans};
use weir_inspect::{Judges, ToolError};
use weir_model::timestamp;
use weir_registry::{ClassRequests as _, Draft};
use weir_table::TableName;
use weir_types::{ClassName, Position, TopicName};

use super::checkpoint::Checkpoint;
use super::previous_config::PreviousConfig;
use super::rewinds::Undone;
use super::subject::{Keys, Subject, subjects_of};
use super::survey::consumer_filter;
use crate::context::Instance;

/// Maximum number of undone states that are replayed. Each can hold a table in memory.
const MAX_STATES: usize = 8;

const GONE: &str = "weir no longer has all of the former filters";

/// The states that a rollback undoes. They are taken before it, because it discards versions.
pub struct Former {
    /// Each differs from the present one in the subject alone.
    states: Result<Vec<Bindings>, String>,
    /// When they were taken, in milliseconds since the Unix epoch.
    time: u64,
}

/// The entries of a partition that former chains may have evaluated for a subscription.
pub struct Period {
    /// The partition.
    pub partition: TopicName,
    /// From the first one to the end that the partition had after the rollback.
    pub entries: Range<Position>,
    /// The messages among them that no former chain has seen.
    pub unseen: Spans,
    /// See [`Judges::certain`].
    certain: Range<Position>,
    /// Why its chains are unknown.
    doubt: Option<String>,
}

impl Former {
    fn new(states: impl ExactSizeIterator<Item = Option<Bindings>>) -> Self {
        let states = match states.len() {
            0 => Err(GONE.to_owned()),
            1..=MAX_STATES => states.collect::<Option<_>>().ok_or_else(|| GONE.to_owned()),
            _ => Err(format!("more than {MAX_STATES} changes were undone")),
        };
        Self { states, time: timestamp(SystemTime::now()) }
    }

    /// Stands for states that an earlier rollback has discarded.
    pub fn gone() -> Self {
        Self::new(std::iter::empty())
    }

    /// Takes the states in which a binding was each of `wrong`.
    pub fn of_binding(instance: &Instance, id: &BindingId, wrong: &[Option<Binding>]) -> Self {
        Self::new(wrong.iter().map(|wrong| {
            let state = frozen(instance, |_| true)?;
            let others = state.list().into_iter().filter(|it| it.origin == Origin::Rest && it.id() != *id);
            state.replace(&Vec::from_iter(others.chain(wrong.clone()))).ok().map(|()| state)
        }))
    }

    /// Takes the states with each version of a class that is later than `to`, or else with the active one.
    pub fn of_class(instance: &Instance, class: &ClassName, to: Option<&str>) -> Self {
        let restore = |draft: &mut Draft, to: &str| draft.edits().rollback_to(class, Some(to), "", true).ok();
        let restored = to.map(|to| restore(&mut instance.extensions.draft(), to).map(|it| it.sha256));
        let info = instance.extensions.info(class).into_iter();
        let all = info.flat_map(|it| {
            [it.summary.sha256].into_iter().chain(it.previous.into_iter().map(|it| it.sha256))
        });
        let versions = later_than(all, restored);
        Self::new(versions.iter().map(|version| frozen(instance, |draft| restore(draft, version).is_some())))
    }

    /// Takes the states with each version of a table that is later than `to`, or else with the active one.
    pub fn of_table(instance: &Instance, name: &TableName, to: Option<&str>) -> Self {
        let restore = |draft: &mut Draft, to: &str| {
            draft.roll_back_table(name, Some(to)).ok()?;
            Some(draft.registry().table(name.as_str())?.active.sha256)
        };
        let restored = to.map(|to| restore(&mut instance.extensions.draft(), to));
        let table = instance.extensions.table(name.as_str()).into_iter();
        let all = table.flat_map(|it| [it.active].into_iter().chain(it.previous)).map(|it| it.sha256);
        let versions = later_than(all, restored);
        Self::new(versions.iter().map(|version| frozen(instance, |draft| restore(draft, version).is_some())))
    }

    /// Takes the state with the wrong configuration of a class. If someone has corrected that, it is the `previous` one.
    pub fn of_config(instance: &Instance, class: &ClassName, previous: Option<&PreviousConfig>) -> Self {
        let restore = |draft: &mut Draft| {
            previous.is_none_or(|it| draft.edits().restore_config(class, it.config.clone()).is_ok())
        };
        Self::new([frozen(instance, restore)].into_iter())
    }

    /// Returns the chains of a subscription. Needs a thread of the runtime.
    ///
    /// # Errors
    /// Fails if the cluster cannot be read.
    pub fn judges(&self, instance: &Instance, period: &Period, name: &str) -> Result<Judges, ToolError> {
        let (runtime, partition) = (Handle::current(), &period.partition);
        let stats = runtime.block_on(instance.cluster.stats(partition))?;
        let filter = consumer_filter(instance, partition, &stats["subscriptions"][name]);
        let (policy, mut doubt) = (instance.bindings.policy(partition, None), period.doubt.clone());
        let mut role = None;
        if policy.depends_on_role() {
            match runtime.block_on(instance.cluster.roles(partition, name, true))?.recorded {
                Some(record) => role = policy.owner(&record).map(str::to_owned),
                None => doubt = Some("the role of the subscription is unknown".to_owned()),
            }
        }
        let pin = |state: &Bindings| {
            let chain =
                state.chain_with(partition, name, &state.policy(partition, role.as_deref()), filter.clone());
            chain.as_ref().map(Chain::pin)
        };
        let present =
            pin(&instance.bindings.draft(None)).filter(|_| doubt.is_none() || !policy.depends_on_role());
        let states = doubt.map_or_else(|| self.states.as_ref().map_err(Clone::clone), Err);
        let former = states.map(|states| states.iter().filter_map(pin).collect());
        Ok(Judges { former, present, until: period.entries.end, certain: period.certain.clone() })
    }
}

/// Returns a copy of the state with the classes and tables that `edit` leaves, if it succeeds.
fn frozen(instance: &Instance, edit: impl FnOnce(&mut Draft) -> bool) -> Option<Bindings> {
    let mut draft = instance.extensions.draft();
    edit(&mut draft).then(|| instance.bindings.draft(Some(&draft)))
}

/// Returns the versions before `restored` in a list that starts with the active one. Without it, that is the first.
#[expect(clippy::option_option, reason = "the inner one is whether the version exists")]
fn later_than(all: impl Iterator<Item = String>, restored: Option<Option<String>>) -> Vec<String> {
    match restored {
        None => all.take(1).collect(),
        Some(restored) => {
            all.take_while(|version| restored.as_ref().is_some_and(|it| it != version)).collect()
        }
    }
}

/// The changes between a mistake and its rollback.
pub(super) struct History<'a> {
    instance: &'a Instance,
    undone: &'a Undone,
    mistake: &'a Checkpoint,
    states: Vec<&'a Bindings>,
    /// The later checkpoints, by the subjects that they were searched for.
    found: BTreeMap<Keys, Result<Arc<[Checkpoint]>, String>>,
}

impl<'a> History<'a> {
    pub(super) fn new(instance: &'a Instance, undone: &'a Undone, mistake: &'a Checkpoint) -> Self {
        let former = undone.former.iter().flat_map(|former| former.states.iter().flatten());
        let states = former.chain([&*instance.bindings]).collect();
        Self { instance, undone, mistake, states, found: BTreeMap::new() }
    }

    /// Describes the entries of a subscription that a rewind covers.
    pub(super) fn period(&mut self, partition: &TopicName, name: &str, entries: Range<Position>) -> Period {
        let Undone { subject, restored, former, .. } = self.undone;
        let (key, since) = (subject.key(), self.mistake.time.unwrap_or(self.undone.since));
        let bound = self.states.iter().filter_map(|state| Some((state, state.chain(partition, name)?)));
        let mut used =
            Vec::from_iter(bound.flat_map(|(state, chain)| subjects_of(state, chain.binding(), true)));
        used.extend(subject.class().into_iter().flat_map(Subject::of_class));
        let keys = Keys::from_iter(used.iter().map(Subject::key).chain([key.clone()]));
        let read = |keys: &Keys| {
            let later = Checkpoint::all(self.instance, keys, &(since + 1..=u64::MAX));
            later
                .map(Arc::from)
                .map_err(|error| format!("cannot read the changes since the mistake: {error}"))
        };
        let later = self.found.entry(keys.clone()).or_insert_with_key(read).clone();
        let then = self.mistake.partitions.get(partition);
        let start = then.and_then(|then| then.end);
        // Those that were acknowledged before the mistake, or that a recovery was skipping.
        let acknowledged =
            then.filter(|it| !it.rewound.contains_key(name)).and_then(|it| it.acknowledged.get(name));
        let older = self.instance.bindings.recovery(partition, name).filter(|it| it.id < since);
        let skipped = older.as_ref().and_then(|it| it.partitions.get(partition)).map(|it| &it.skipped);
        let unseen = acknowledged.into_iter().chain(skipped).fold(Spans::default(), |all, it| all.union(it));
        let mut period = Period {
            partition: partition.clone(),
            certain: start.unwrap_or(entries.end)..entries.end,
            entries,
            unseen,
            doubt: later.as_ref().err().cloned(),
        };
        let mut known = Vec::from_iter(self.states.iter().filter_map(|state| subject.version_of(state)));
        known.push(restored.clone());
        for checkpoint in later.as_deref().unwrap_or_default() {
            let Some(then) = checkpoint.partitions.get(partition) else { continue };
            let Some(uses) = then.uses.get(name) else { continue };
            // From there on, another chain may have evaluated.
            period.certain.end =
                period.certain.end.min(then.starts.get(name).copied().unwrap_or(Position::MIN));
            let is_rollback = former.as_ref().is_some_and(|former| checkpoint.time >= Some(former.time));
            for (other, version) in
                checkpoint.replaced.iter().filter(|(it, _)| !is_rollback && uses.contains(*it))
            {
                if *other != key {
                    period.doubt =
                        Some("its other filters, configurations or tables have changed too".to_owned());
                } else if !known.contains(version) {
                    period.doubt = Some(GONE.to_owned());
                }
            }
        }
        // A plugin file leaves no checkpoint.
        let was_replaced = |class: &ClassName| {
            let previous = self.instance.extensions.info(class).and_then(|info| info.previous.first()?.until);
            previous.is_some_and(|until| timestamp(until) > since)
                && !self.mistake.replaced.contains_key(&Subject::Class(class.clone()).key())
        };
        if let Some(class) = used.iter().filter_map(Subject::class).find(|class| was_replaced(class)) {
            period.doubt = Some(format!("{class} has been replaced too"));
        }
        period
    }
}

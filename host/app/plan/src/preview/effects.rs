//! What two chains do with a message, and the sum of that for an audience.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;
use weir_filter::consumer_filter::ConsumerFilter;
use weir_filter::{Binding, BindingId, Bindings, Chain, OnFailure, PauseReason, Pinned, Policy, StepVerdict};
use weir_model::{MessageSample, SubscriptionChange, VerdictCounts};
use weir_types::{ClassName, Field, TopicName};

use super::changes::Changes;

/// Maximum number of message ids in a [`MessageSample`].
const MAX_SAMPLE_IDS: usize = 10;

/// The chain of an audience in one state.
#[derive(Default)]
pub(super) struct Side {
    pub(super) policy: Policy,
    pub(super) steps: Vec<Step>,
    pub(super) paused: Option<String>,
    /// Whether it is paused because a filter reads a redacted value.
    has_conflict: bool,
    chain: Option<Arc<Chain>>,
    /// Set by [`Self::pin`], if there are filters to call.
    pub(super) pinned: Option<Pinned>,
}

pub(super) struct Step {
    pub(super) class: ClassName,
    /// `None` for the consumers' own filter.
    pub(super) binding: Option<BindingId>,
    on_failure: OnFailure,
    config: Option<Value>,
}

impl Side {
    pub(super) fn of_subscription(
        table: &Bindings,
        topic: &TopicName,
        subscription: &str,
        policy: Policy,
        filter: Option<Arc<ConsumerFilter>>,
    ) -> Self {
        let mut side = Self::new(Ok(table.chain_with(topic, subscription, &policy, filter)));
        let ordinary = table.chain(topic, subscription);
        let bindings = policy.applied().chain(ordinary.as_deref().map(Chain::binding));
        for (step, binding) in
            side.steps.iter_mut().zip(bindings.flat_map(|it| it.filters.iter().map(move |_| it)))
        {
            (step.binding, step.on_failure) = (Some(binding.id()), binding.on_failure);
        }
        Self { policy, ..side }
    }

    /// Takes a chain whose steps belong to no binding yet, or the reason why delivery waits for one.
    pub(super) fn new(chain: Result<Option<Arc<Chain>>, String>) -> Self {
        let Ok(Some(chain)) = chain else { return Self { paused: chain.err(), ..Self::default() } };
        let (filters, on_failure) = (chain.binding().filters.iter(), chain.binding().on_failure);
        let steps = filters
            .map(|filter| Step {
                class: filter.class.clone(),
                binding: None,
                on_failure,
                config: filter.config.clone(),
            })
            .collect();
        Self {
            steps,
            paused: chain.pause_reason().map(|reason| reason.to_string()),
            chain: Some(chain),
            ..Self::default()
        }
    }

    /// Configures the filters. Blocks.
    pub(super) fn pin(self) -> Self {
        let Some(pinned) = self.chain.as_ref().map(Chain::pin) else { return self };
        let paused = pinned.paused().map(|paused| paused.reason.to_string());
        let has_conflict =
            pinned.paused().is_some_and(|it| matches!(it.reason, PauseReason::ReadsHidden { .. }));
        Self { pinned: paused.is_none().then_some(pinned), paused, has_conflict, ..self }
    }

    pub(super) fn reads_consumer(&self) -> bool {
        self.pinned.iter().any(|chain| chain.reads().iter().any(Field::is_consumer_field))
    }

    /// Returns the result of a message, given the verdicts of the steps that it has reached.
    pub(super) fn fate(&self, verdicts: &[StepVerdict]) -> Fate {
        if self.paused.is_some() { Fate { verdict: Verdict::Failed, step: None } } else { Fate::of(verdicts) }
    }

    fn step(&self, fate: Fate) -> Option<&Step> {
        self.steps.get(usize::from(fate.step?))
    }

    fn has(&self, step: &Step) -> bool {
        self.steps.iter().any(|own| own.class == step.class && own.binding == step.binding)
    }

    /// Returns the steps, each with the versions of its tables.
    fn steps_with_tables(&self) -> impl Iterator<Item = (&Step, impl PartialEq)> {
        let versions = self.pinned.iter().flat_map(|chain| chain.versions().iter());
        self.steps.iter().zip(versions.map(|version| version.identity.as_ref().map(|it| &it.tables)))
    }

    fn failure_policy(&self, fate: Fate) -> Option<OnFailure> {
        self.step(fate).filter(|_| fate.verdict == Verdict::Failed).map(|step| step.on_failure)
    }

    pub(super) fn delivers(&self, fate: Fate) -> bool {
        fate.verdict == Verdict::Accepted || self.failure_policy(fate) == Some(OnFailure::Deliver)
    }

    /// Returns whether a message has passed all required bindings.
    pub(super) fn permits(&self, fate: Fate) -> bool {
        match self.paused {
            Some(_) => self.policy.applied().next().is_none(),
            None => !matches!(self.step(fate), Some(Step { binding: Some(BindingId::Required(_)), .. })),
        }
    }
}

impl Changes {
    /// Returns whether two chains can differ.
    pub(super) fn alters(&self, sides: &[Side; 2]) -> bool {
        sides[0].paused != sides[1].paused
            || sides
                .iter()
                .flat_map(|side| &side.steps)
                .any(|step| self.classes.contains(&step.class) || self.owns(step))
    }

    /// Returns the step that has decided in the new chain, if the old one has it with the same version, configuration
    /// and tables.
    fn unchanged_step<'a>(&self, [old, new]: &'a [Side; 2], fate: Fate) -> Option<&'a Step> {
        let (step, tables) = new.steps_with_tables().nth(usize::from(fate.step?))?;
        let is_kept = old.steps_with_tables().any(|(own, own_tables)| {
            (&own.class, &own.binding, &own.config) == (&step.class, &step.binding, &step.config)
                && own_tables == tables
        });
        (is_kept && !self.classes.contains(&step.class)).then_some(step)
    }

    /// Returns whether a message may show more after this fate. A pause or a failure shows nothing, but ending it reveals
    /// nothing unless a required binding is loosened. Any of them counts, because copies follow the bindings of their source.
    fn may_reveal(&self, old: Fate) -> bool {
        old.verdict != Verdict::Failed || self.bindings.values().any(|it| it.loosens)
    }

    /// Returns whether a step is in a binding that the change is about.
    fn owns(&self, step: &Step) -> bool {
        step.binding.as_ref().is_some_and(|id| self.bindings.contains_key(id))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Accepted,
    Rejected,
    Rescheduled,
    Failed,
}

/// A chain's verdict on a message, and the step that has not accepted it.
#[derive(Clone, Copy)]
pub(super) struct Fate {
    pub(super) verdict: Verdict,
    step: Option<u8>,
}

impl Fate {
    pub(super) fn of(verdicts: &[StepVerdict]) -> Self {
        let step = verdicts.iter().rposition(|verdict| *verdict != StepVerdict::Accepted);
        let verdict = match step.map(|step| &verdicts[step]) {
            None | Some(StepVerdict::Accepted) => Verdict::Accepted,
            Some(StepVerdict::Rejected) => Verdict::Rejected,
            Some(StepVerdict::Rescheduled) => Verdict::Rescheduled,
            Some(StepVerdict::Failed(_)) => Verdict::Failed,
        };
        Self { verdict, step: step.and_then(|step| step.try_into().ok()) }
    }

    pub(super) fn count(self, counts: &mut VerdictCounts) {
        counts.messages += 1;
        match self.verdict {
            Verdict::Accepted => counts.accepted += 1,
            Verdict::Rejected => counts.rejected += 1,
            Verdict::Rescheduled => counts.rescheduled += 1,
            Verdict::Failed => counts.failed += 1,
        }
    }
}

/// What a change does to one message of one audience.
#[derive(Clone, Copy)]
pub(super) struct Effect {
    pub(super) fates: [Fate; 2],
    /// Whether the required bindings give it other content.
    pub(super) changes_content: bool,
    pub(super) reveals: bool,
}

/// The result for one audience.
pub(super) struct Summary {
    pub(super) row: SubscriptionChange,
    pub(super) warnings: Vec<String>,
    /// See [`weir_model::ChangePreview::unintended_rejects`].
    pub(super) unintended_rejects: Option<String>,
    /// The affected bindings in either chain.
    pub(super) bindings: BTreeSet<BindingId>,
}

/// Adds up the effects on messages, which come newest first with their ids. Unless the verdicts are `representative`
/// of all consumers, they cause no warning.
pub(super) fn summarize<'a>(
    changes: &Changes,
    sides: &[Side; 2],
    mut row: SubscriptionChange,
    representative: bool,
    effects: impl Iterator<Item = (&'a str, Effect)>,
) -> Summary {
    let [mut broken, mut collateral, mut discarding, mut loosened, mut misled] = <[Blame; 5]>::default();
    for (id, Effect { fates: [old, new], changes_content, reveals }) in effects {
        old.count(&mut row.before);
        new.count(&mut row.after);
        let policies = [sides[0].failure_policy(old), sides[1].failure_policy(new)];
        let is_rewritten = changes_content && sides[0].delivers(old) && sides[1].delivers(new);
        row.different += u64::from(old.verdict != new.verdict || is_rewritten || policies[0] != policies[1]);
        if reveals && changes.may_reveal(old) {
            add(&mut row.revealed, id);
        }
        let is_lost = sides[0].delivers(old) && !sides[1].delivers(new);
        let step = sides[1].step(new);
        if is_lost && changes_content && new.verdict == Verdict::Rejected && representative {
            misled.add(changes.unchanged_step(sides, new));
        }
        match new.verdict {
            Verdict::Failed if is_lost || (row.exists && old.verdict != Verdict::Failed) => broken.add(step),
            Verdict::Failed if old.verdict == Verdict::Failed && policies[0] != policies[1] => {
                discarding.add(step.filter(|step| step.on_failure == OnFailure::Discard));
            }
            // Rejecting messages is what a changed binding is for, but a filter that it keeps may see other content.
            Verdict::Rejected if is_lost => collateral
                .add(step.filter(|step| !changes.owns(step) || (changes_content && sides[0].has(step)))),
            Verdict::Accepted if old.verdict == Verdict::Rejected && changes_content => {
                loosened.add(sides[0].step(old).filter(|step| !changes.owns(step) && sides[1].has(step)));
            }
            _ => {}
        }
        match new.verdict {
            same if same == old.verdict => continue,
            Verdict::Accepted => add(&mut row.newly_accepted, id),
            Verdict::Rejected => add(&mut row.newly_rejected, id),
            Verdict::Failed => add(&mut row.newly_failed, id),
            Verdict::Rescheduled => {}
        }
        row.no_longer_accepted += u64::from(old.verdict == Verdict::Accepted);
    }
    row.paused.clone_from(&sides[1].paused);
    let (mut warnings, recent) = (Vec::new(), format!("of the recent messages ({})", row.after.messages));
    if representative {
        warnings.extend(
            discarding.describe(|count| format!("fails on {count} {recent}, which would now be discarded")),
        );
        warnings.extend(broken.describe(|count| format!("would newly fail on {count} {recent}")));
        warnings.extend(collateral.describe(|count| {
            format!("would newly reject {count} {recent}, as a side effect of this change")
        }));
        warnings.extend(loosened.describe(|count| {
            format!("would newly accept {count} {recent}, as a side effect of this change")
        }));
        if warnings.is_empty()
            && row.exists
            && row.paused.is_none()
            && row.before.accepted > 0
            && row.after.accepted == 0
        {
            warnings.push(format!("none {recent} would be accepted any more"));
        }
    }
    if row.revealed.messages > 0 {
        warnings.push(format!("{} {recent} would show something that is hidden now", row.revealed.messages));
    }
    // Recent messages need not have what the binding hides, and a topic may retain none.
    let is_lifted = |old: &&Arc<Binding>| {
        sides[1].policy.own_applied().all(|new| new.required != old.required && !new.hides_as_much_as(old))
    };
    let lifted = sides[0].policy.own_applied().filter(is_lifted).filter_map(|old| old.required.as_ref());
    for name in lifted.filter(|_| row.revealed.messages == 0) {
        warnings.push(format!("the required binding {name} would no longer apply"));
    }
    if let Some(reason) = row.paused.as_ref().filter(|_| row.exists && sides[0].paused.is_none()) {
        warnings.push(format!("delivery would pause: {reason}"));
    }
    warnings.extend(row.refused.iter().cloned());
    let steps = sides.iter().flat_map(|side| &side.steps).filter(|step| changes.owns(step));
    // Only the filter of a consumer gets here with a new conflict, because that of a binding refuses the change.
    let stops_delivery = row.exists && sides[1].has_conflict && !sides[0].has_conflict;
    let unintended_rejects = misled
        .describe(|count| format!("would newly reject {count} {recent}"))
        .or_else(|| sides[1].paused.clone().filter(|_| stops_delivery));
    Summary {
        row,
        warnings,
        unintended_rejects,
        bindings: steps.filter_map(|step| step.binding.clone()).collect(),
    }
}

fn add(sample: &mut MessageSample, id: &str) {
    sample.messages += 1;
    if sample.ids.len() < MAX_SAMPLE_IDS {
        sample.ids.push(id.to_owned());
    }
}

/// The steps that have stopped some messages.
#[derive(Default)]
struct Blame {
    messages: u64,
    steps: BTreeSet<String>,
}

impl Blame {
    fn add(&mut self, step: Option<&Step>) {
        let Some(Step { class, binding, .. }) = step else { return };
        self.messages += 1;
        self.steps.insert(match binding {
            Some(BindingId::Required(name)) => format!("{class} in the required binding {name}"),
            Some(BindingId::Ordinary(..)) => format!("{class} in its binding"),
            None => format!("its consumers' filter {class}"),
        });
    }

    fn describe(self, predicate: impl FnOnce(u64) -> String) -> Option<String> {
        (self.messages > 0)
            .then(|| format!("{} {}", Vec::from_iter(self.steps).join(" and "), predicate(self.messages)))
    }
}

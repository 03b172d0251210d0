//! Checkpoints: the backlogs before a change. Functions that are not async block.
//!
//! A checkpoint is read from the cluster before the commit and stored after it, so it is never later than its change.
//! If either step fails, the change is still made, and warns that its rollback will not know where to start.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tracing::{info, warn};
use weir_commit::Proposal;
use weir_filter::recovery::Since;
use weir_model::timestamp;
use weir_types::{MessagePosition, Position, SeekTo, TopicName};

use super::controls::running;
use super::previous_config;
use super::subject::{Dependents, Keys, Subject};
use super::survey::{Backlogs, CONCURRENT_REQUESTS, Surveyor};
use crate::change::Intent;
use crate::context::Instance;
use crate::error::PlanResult;

/// Time for which a change waits for its checkpoint.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time by which the clock of a RocketMQ broker may be behind.
const BROKER_CLOCK_MARGIN: Duration = Duration::from_secs(10);

/// Maximum number of acknowledged spans in a checkpoint. Without them, a recovery repeats more messages.
const MAX_ACKNOWLEDGED_SPANS: usize = 20_000;

/// The key of all changes but those of a single class or table, which can be frequent and have its key.
const CHANGES: &str = "changes";

/// The key of all rewinds.
const REWINDS: &str = "rewinds";

/// Time for which the record of a rewind that has not finished counts as later than every change.
const MAX_REWIND_DURATION: Duration = Duration::from_hours(1);

/// The serde names are the stored format.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Checkpoint {
    /// When the survey began, in milliseconds since the Unix epoch.
    pub(super) time: Option<u64>,
    /// The generation of the shared state that the change has written.
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<u64>,
    /// The ids of the recoveries that were running.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) recoveries: BTreeSet<u64>,
    /// In the record of a rewind, whether that is a recovery.
    is_recovery: bool,
    /// Whether some backlogs could not be read.
    #[serde(skip)]
    has_gaps: bool,
    /// The version that the change has replaced, by the key of each subject.
    pub(super) replaced: BTreeMap<String, String>,
    /// The earlier versions of the classes, configurations and tables that the change concerns. A class counts with both
    /// its version and its configuration.
    pub(super) versions: BTreeMap<String, String>,
    /// See [`Instance::own_broker`].
    own_broker: Option<String>,
    /// Whether an instance ran that stored no observations of its consumers. `None` if one stored the checkpoint.
    had_earlier_peers: Option<bool>,
    #[serde(skip)]
    changes_bindings: bool,
    #[serde(skip)]
    configs: previous_config::Updates,
    pub(super) partitions: BTreeMap<TopicName, Backlogs>,
    /// The number of partitions that each partitioned topic had.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    partition_counts: BTreeMap<TopicName, u32>,
    /// By `topic@group`.
    pub(super) groups: BTreeMap<String, GroupBacklog>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct GroupBacklog {
    /// A store time at or before every message that the group has not consumed.
    pub(super) since: u64,
    pub(super) uses: Keys,
}

/// The record of where cursors are about to move, because a filter that is still wrong rejects messages from there on.
///
/// A change during the move can see a cursor from before it. So the record is dated in the future until the move has finished.
#[must_use]
pub struct RewindRecord {
    checkpoint: Checkpoint,
    /// When the rewind began, in milliseconds since the Unix epoch.
    id: u64,
}

impl RewindRecord {
    /// Stores the record of a rewind that skips nothing.
    pub async fn of_full_rewind(
        instance: &Instance,
        subscription: &str,
        moves: &BTreeMap<TopicName, SeekTo>,
    ) -> PlanResult<Self> {
        let starts = moves.iter().filter_map(|(partition, to)| match *to {
            SeekTo::Position(position) | SeekTo::Message(MessagePosition { position, .. }) => {
                Some((partition, subscription, Some(position)))
            }
            SeekTo::Earliest | SeekTo::PublishTime(_) => Some((partition, subscription, None)),
            SeekTo::Latest => None,
        });
        Self::new(instance, timestamp(SystemTime::now()), starts, false).store(instance).await
    }

    /// Stores the record of the recoveries of one request. It replaces an unfinished one with that id.
    pub(super) async fn of_recoveries(
        instance: &Instance,
        id: u64,
        starts: Vec<(&TopicName, &str, Position)>,
    ) -> PlanResult<Self> {
        let starts = starts.into_iter().map(|(partition, name, start)| (partition, name, Some(start)));
        Self::new(instance, id, starts, true).store(instance).await
    }

    fn new<'a>(
        instance: &Instance,
        id: u64,
        starts: impl Iterator<Item = (&'a TopicName, &'a str, Option<Position>)>,
        is_recovery: bool,
    ) -> Self {
        let mut checkpoint =
            Checkpoint { own_broker: instance.own_broker.clone(), is_recovery, ..Checkpoint::default() };
        for (partition, name, start) in starts {
            checkpoint
                .partitions
                .entry(partition.clone())
                .or_default()
                .rewound
                .insert(name.to_owned(), start);
        }
        Self { checkpoint, id }
    }

    fn provisional_time(&self) -> u64 {
        self.id + MAX_REWIND_DURATION.as_secs() * 1000
    }

    async fn store(self, instance: &Instance) -> PlanResult<Self> {
        let owned = instance.clone();
        let store = move |_: &_| {
            if !self.checkpoint.partitions.is_empty()
                && let Err(error) =
                    self.checkpoint.store_under(&owned, REWINDS, self.provisional_time(), self.id)
            {
                warn!(%error, "cannot store where a rewind begins, so a rollback will not know");
            }
            self
        };
        instance.blocking(store).await
    }

    /// Gives the record its true time, once the cursors have moved.
    pub async fn finish(self, instance: &Instance) {
        if self.checkpoint.partitions.is_empty() {
            return;
        }
        let owned = instance.clone();
        let redate = move |_: &_| {
            self.checkpoint.store_under(&owned, REWINDS, timestamp(SystemTime::now()), self.id)?;
            owned.audit.delete_checkpoint(REWINDS, self.provisional_time(), self.id)
        };
        if let Ok(Err(error)) = instance.blocking(redate).await {
            warn!(%error, "cannot store that a rewind has finished, so rollbacks may start too early for an hour");
        }
    }
}

impl Checkpoint {
    /// Prepares for an attempt to commit. The backlogs are read only once, because earlier positions stay safe.
    pub(crate) fn prepare(&mut self, instance: &Instance, proposal: &Proposal) {
        let replaced = Subject::replaced_by(instance, proposal);
        self.replaced = replaced.iter().map(|(subject, version)| (subject.key(), version.clone())).collect();
        self.changes_bindings = replaced.keys().any(|subject| matches!(subject, Subject::Binding(_)));
        let classes = replaced.keys().filter_map(Subject::class).flat_map(Subject::of_class);
        let version = |subject: Subject| Some((subject.key(), subject.version_in(&instance.extensions)?));
        self.versions = replaced.keys().cloned().chain(classes).filter_map(version).collect();
        self.configs = previous_config::updates(instance, proposal, timestamp(SystemTime::now()));
        self.recoveries = running(proposal.bindings()).iter().map(|(_, recovery)| recovery.id).collect();
        if self.time.is_some() || replaced.is_empty() {
            return;
        }
        self.time = Some(timestamp(SystemTime::now()));
        instance.bindings.acknowledgements().begin_period(None);
        self.own_broker.clone_from(&instance.own_broker);
        self.had_earlier_peers = Some(false);
        let dependents = Dependents::new(
            instance,
            [&instance.bindings, proposal.bindings()],
            replaced.into_keys().collect(),
        );
        let surveyor = Surveyor { instance, dependents: &dependents };
        let (survey, (groups, is_out_of_time)) = Handle::current().block_on(async {
            tokio::join!(surveyor.run(Vec::new(), CHECKPOINT_TIMEOUT), group_backlogs(instance, &dependents))
        });
        if let Some(reason) = survey.gaps.first() {
            info!(reason, "a rollback of this change will not know where every backlog began");
        }
        self.has_gaps = !survey.gaps.is_empty() || is_out_of_time;
        self.partition_counts = survey.partition_counts;
        self.partitions =
            survey.partitions.into_iter().map(|(partition, (backlogs, _))| (partition, backlogs)).collect();
        let mut spans = 0;
        for backlogs in self.partitions.values_mut() {
            backlogs.acknowledged.retain(|_, acknowledged| {
                spans += acknowledged.len();
                spans <= MAX_ACKNOWLEDGED_SPANS
            });
        }
        self.groups = groups;
    }

    /// Stores it after the commit. Returns a warning if a rollback of the change may not know where to start.
    pub(crate) fn store(
        mut self,
        instance: &Instance,
        intent: Intent,
        generation: Option<u64>,
    ) -> Option<String> {
        if intent != Intent::Rollback {
            previous_config::store(instance, &self.configs);
        }
        self.generation = generation;
        let (time, first) = (self.time?, self.replaced.keys().next()?);
        let key = if self.replaced.len() == 1 && !self.changes_bindings { first } else { CHANGES };
        let is_empty = self.partitions.is_empty() && self.groups.is_empty();
        let cause = if !is_empty
            && let Err(error) = self.store_under(instance, key, time, RandomState::new().hash_one(time))
        {
            warn!(%error, "cannot store where the backlogs began, so a rollback will not know");
            "store where the backlogs begin"
        } else if self.has_gaps {
            "read all affected backlogs from the cluster"
        } else {
            return None;
        };
        (intent == Intent::Commit).then(|| {
            format!(
                "weir could not {cause}, so a rollback of this change will not know where to rewind to; note the time for \
                 `weir subscription rewind --missed-since`"
            )
        })
    }

    /// Returns the acknowledgements that were made after the change, if it has a checkpoint.
    pub(super) fn acknowledged_since(&self) -> Option<Since> {
        self.generation.map(Since::Generation).or(self.time.map(Since::Change))
    }

    /// Returns whether a partition has been added to its topic since.
    pub(super) fn is_added(&self, partition: &TopicName) -> bool {
        let count = self.partition_counts.get(&partition.base());
        partition.partition().zip(count).is_some_and(|(index, count)| index >= *count)
    }

    /// Returns the earliest position that a subscription has had, as far as that is recorded. A rewind to a time or to the
    /// earliest message counts as one to `floor`.
    pub(super) fn earliest_start(
        &self,
        partition: &TopicName,
        name: &str,
        floor: Position,
    ) -> Option<Position> {
        let backlogs = self.partitions.get(partition)?;
        let rewound = backlogs.rewound.get(name).map(|start| start.unwrap_or(floor));
        backlogs.starts.get(name).copied().into_iter().chain(rewound).min()
    }

    /// Returns whether a release that observed no consumers was running at the time of the change.
    pub(super) fn involves_earlier_release(&self) -> bool {
        self.time.is_some() && self.had_earlier_peers != Some(false)
    }

    fn store_under(&self, instance: &Instance, key: &str, time: u64, id: u64) -> io::Result<()> {
        instance.audit.store_checkpoint(key, time, id, &serde_json::to_vec(self)?)
    }

    /// Returns the last checkpoint of a period whose change has replaced this version, or else an empty one.
    pub(super) fn find(
        instance: &Instance,
        key: &str,
        version: &str,
        period: &RangeInclusive<u64>,
    ) -> io::Result<Self> {
        let select = |json: &[u8]| {
            let checkpoint: Self = serde_json::from_slice(json).ok()?;
            (checkpoint.replaced.get(key)? == version).then_some(checkpoint)
        };
        let alone = instance.audit.find_checkpoint(key, period, select)?;
        let later = alone.as_ref().and_then(|found| found.time).unwrap_or(*period.start())..=*period.end();
        let mut found =
            instance.audit.find_checkpoint(CHANGES, &later, select)?.or(alone).unwrap_or_default();
        if found.own_broker != instance.own_broker {
            found.partitions.clear();
            found.partition_counts.clear();
        }
        Ok(found)
    }

    /// Combines the rewinds since a time, and the changes except those of a single class or table. Each backlog has its
    /// earliest start.
    pub(super) fn since(instance: &Instance, time: u64) -> io::Result<Self> {
        let mut all = Self::default();
        all.add_since(instance, REWINDS, time)?;
        ignore_expiry(all.add_since(instance, CHANGES, time))?;
        Ok(all)
    }

    /// Adds the changes of single classes and tables to the result of [`since`](Self::since).
    pub(super) fn add_changes_of(&mut self, instance: &Instance, keys: &Keys, time: u64) -> io::Result<()> {
        let mut keys = keys.iter().filter(|key| Subject::parse(key).is_some());
        keys.try_for_each(|key| ignore_expiry(self.add_since(instance, key, time)))
    }

    fn add_since(&mut self, instance: &Instance, key: &str, time: u64) -> io::Result<()> {
        let add = |json: &[u8]| {
            let mut later = Self::of_this_broker(instance, json)?;
            for (partition, backlogs) in &mut later.partitions {
                let Backlogs { starts, first_time, .. } =
                    self.partitions.entry(partition.clone()).or_default();
                *first_time = first_time.iter().chain(&later.time).min().copied();
                for (name, start) in std::mem::take(&mut backlogs.starts) {
                    starts.entry(name).and_modify(|known| *known = start.min(*known)).or_insert(start);
                }
            }
            self.add_later(later);
            None
        };
        instance.audit.find_checkpoint::<()>(key, &(time..=u64::MAX), add).map(drop)
    }

    fn of_this_broker(instance: &Instance, json: &[u8]) -> Option<Self> {
        serde_json::from_slice::<Self>(json).ok().filter(|it| it.own_broker == instance.own_broker)
    }

    fn add_later(&mut self, later: Self) {
        for (partition, backlogs) in later.partitions {
            self.partitions.entry(partition).or_default().add_later(backlogs, later.is_recovery);
        }
    }

    /// Adds what later changes and rewinds have done. `since` stands in for the time of an empty checkpoint.
    pub(super) fn with_later(mut self, instance: &Instance, since: u64) -> io::Result<Self> {
        let period = self.time.unwrap_or(since)..=u64::MAX;
        for key in [CHANGES, REWINDS] {
            instance.audit.find_checkpoint::<()>(key, &period, |json| {
                self.add_later(Self::of_this_broker(instance, json)?);
                None
            })?;
        }
        Ok(self)
    }
}

/// Changes only add older backlogs to a recovery by hand, and a table's job makes more than are kept.
fn ignore_expiry(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Also returns whether the time was too short for all.
async fn group_backlogs(
    instance: &Instance,
    dependents: &Dependents,
) -> (BTreeMap<String, GroupBacklog>, bool) {
    let now = timestamp(SystemTime::now() - BROKER_CLOCK_MARGIN);
    let requests = dependents.groups.iter().map(|(name, uses)| async move {
        let (topic, group) = name.split_once('@')?;
        let oldest = Arc::clone(instance.groups.as_ref()?)
            .backlog_time(topic.to_owned(), group.to_owned())
            .await
            .ok()?;
        // Several messages can have that time, and a reset must precede them all.
        let since = oldest.map_or(now, |oldest| oldest.saturating_sub(1).min(now));
        Some((name.clone(), GroupBacklog { since, uses: uses.clone() }))
    });
    let answers = stream::iter(requests)
        .buffer_unordered(CONCURRENT_REQUESTS)
        .take_until(tokio::time::sleep(CHECKPOINT_TIMEOUT));
    let answers: Vec<_> = answers.collect().await;
    let is_out_of_time = answers.len() < dependents.groups.len();
    (answers.into_iter().flatten().collect(), is_out_of_time)
}

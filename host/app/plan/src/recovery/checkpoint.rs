//! Checkpoints: the backlogs before a change. Functions that are not async block.
//!
//! A checkpoint is read from the cluster before the commit and stored after it, so it is never later than its change.
//! If either step fails, the change is still made, and its rollback does not know where to start.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tracing::{info, warn};
use weir_commit::Proposal;
use weir_model::timestamp;
use weir_types::{MessagePosition, SeekTo, TopicName};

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

/// The serde names are the stored format.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Checkpoint {
    /// When the survey began, in milliseconds since the Unix epoch.
    pub(super) time: Option<u64>,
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
    /// By `topic@group`.
    pub(super) groups: BTreeMap<String, GroupBacklog>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct GroupBacklog {
    /// A store time at or before every message that the group has not consumed.
    pub(super) since: u64,
    pub(super) uses: Keys,
}

/// Records where a subscription is about to move, because a filter that is still wrong rejects messages from there on.
pub async fn record_rewind(
    instance: &Instance,
    subscription: &str,
    moves: &BTreeMap<TopicName, SeekTo>,
) -> PlanResult<()> {
    let mut checkpoint = Checkpoint { own_broker: instance.own_broker.clone(), ..Checkpoint::default() };
    for (partition, to) in moves {
        let start = match *to {
            SeekTo::Position(position) | SeekTo::Message(MessagePosition { position, .. }) => Some(position),
            SeekTo::Earliest | SeekTo::PublishTime(_) => None,
            SeekTo::Latest => return Ok(()),
        };
        checkpoint
            .partitions
            .entry(partition.clone())
            .or_default()
            .rewound
            .insert(subscription.to_owned(), start);
    }
    let owned = instance.clone();
    instance.blocking(move |_| checkpoint.store_under(&owned, REWINDS, timestamp(SystemTime::now()))).await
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
        if self.time.is_some() || replaced.is_empty() {
            return;
        }
        self.time = Some(timestamp(SystemTime::now()));
        self.own_broker.clone_from(&instance.own_broker);
        self.had_earlier_peers = Some(false);
        let dependents = Dependents::new(
            instance,
            [&instance.bindings, proposal.bindings()],
            replaced.into_keys().collect(),
        );
        let surveyor = Surveyor { instance, dependents: &dependents };
        let (survey, groups) = Handle::current().block_on(async {
            tokio::join!(surveyor.run(Vec::new(), CHECKPOINT_TIMEOUT), group_backlogs(instance, &dependents))
        });
        if let Some(reason) = survey.gaps.first() {
            info!(reason, "a rollback of this change will not know where every backlog began");
        }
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

    /// Stores it after the commit.
    pub(crate) fn store(&self, instance: &Instance, intent: Intent) {
        if intent != Intent::Rollback {
            previous_config::store(instance, &self.configs);
        }
        let (Some(time), Some(first)) = (self.time, self.replaced.keys().next()) else { return };
        if self.partitions.is_empty() && self.groups.is_empty() {
            return;
        }
        let key = if self.replaced.len() == 1 && !self.changes_bindings { first } else { CHANGES };
        self.store_under(instance, key, time);
    }

    /// Returns whether a release that observed no consumers was running at the time of the change.
    pub(super) fn involves_earlier_release(&self) -> bool {
        self.time.is_some() && self.had_earlier_peers != Some(false)
    }

    fn store_under(&self, instance: &Instance, key: &str, time: u64) {
        let json = serde_json::to_vec(self).expect("a checkpoint has only string keys");
        if let Err(error) = instance.audit.store_checkpoint(key, time, &json) {
            warn!(%error, "cannot store where the backlogs began, so a rollback will not know");
        }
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
        }
        Ok(found)
    }

    /// Returns the checkpoints of a period whose changes may have replaced any of these subjects, in no particular order.
    pub(super) fn all(
        instance: &Instance,
        keys: &Keys,
        period: &RangeInclusive<u64>,
    ) -> io::Result<Vec<Self>> {
        let mut all = Vec::new();
        for key in
            keys.iter().filter(|key| Subject::parse(key).is_some()).map(String::as_str).chain([CHANGES])
        {
            instance.audit.find_checkpoint::<()>(key, period, |json| {
                all.extend(serde_json::from_slice(json));
                None
            })?;
        }
        Ok(all)
    }

    /// Adds what later changes and rewinds have done. `since` stands in for the time of an empty checkpoint.
    pub(super) fn with_later(mut self, instance: &Instance, since: u64) -> io::Result<Self> {
        let period = self.time.unwrap_or(since)..=u64::MAX;
        for key in [CHANGES, REWINDS] {
            instance.audit.find_checkpoint::<()>(key, &period, |json| {
                let later: Self = serde_json::from_slice(json).ok()?;
                if later.own_broker == instance.own_broker {
                    for (partition, backlogs) in later.partitions {
                        self.partitions.entry(partition).or_default().add_later(backlogs);
                    }
                }
                None
            })?;
        }
        Ok(self)
    }
}

async fn group_backlogs(instance: &Instance, dependents: &Dependents) -> BTreeMap<String, GroupBacklog> {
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
    answers.flat_map(stream::iter).collect().await
}

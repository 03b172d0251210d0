//! The rule for calling a recovery complete.
//!
//! The rejected messages of an affected subscription are known to return only if all of these hold. Each one that is not
//! established, for whatever reason, is reported with what is left to do.
//!
//! | Condition | Reported as |
//! | --- | --- |
//! | Every affected subscription has been found | A warning, from the survey's gaps |
//! | Every instance has recorded what its consumers do | A warning |
//! | It still exists, and has a stored cursor | A warning |
//! | Its start is known, it has not been created again, and the messages from there on are stored | `position` and `missing` of its rewind |
//! | It has not been moved before that start | A warning |
//! | It has the filters from before the mistake, or fewer | A warning, and further rollbacks |
//! | Its consumers hold no message when its cursor moves | `busy` |
//! | Its consumers do not acknowledge cumulatively | `cumulative`, or the failure of a [`RewindCheck`] |

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::slice::from_ref;

use weir_filter::Target;
use weir_filter::observations::{Behaviour, Observation};
use weir_inspect::{ToolError, own_reader};
use weir_model::{Recovery, Rewind};
use weir_text::ShellCommand;
use weir_types::{Domain, Position, TopicName};

use super::checkpoint::Checkpoint;
use super::observed::{self, Observed};
use super::rollback::Undone;
use super::subject::{Dependents, Subject};
use super::survey::{Backlogs, Survey};
use crate::context::Instance;
use crate::error::{PlanError, PlanResult};

/// What is known after a rollback about the subscriptions that it may concern.
pub(super) struct Review<'a> {
    instance: &'a Instance,
    undone: &'a Undone,
    key: String,
    then: &'a Checkpoint,
    now: &'a Survey,
    dependents: &'a Dependents,
    /// The time of the mistake.
    since: u64,
    observed: Observed,
    /// Whether `observed` is incomplete.
    is_unreadable: bool,
    warnings: BTreeSet<String>,
}

impl<'a> Review<'a> {
    /// Reads the observations of all instances. Blocks.
    pub(super) fn new(
        instance: &'a Instance,
        undone: &'a Undone,
        then: &'a Checkpoint,
        now: &'a Survey,
        dependents: &'a Dependents,
    ) -> Self {
        let mut review = Self {
            instance,
            undone,
            key: undone.subject.key(),
            then,
            now,
            dependents,
            since: then.time.unwrap_or(undone.since),
            observed: dependents.observed.clone(),
            is_unreadable: false,
            warnings: BTreeSet::new(),
        };
        if let Err(error) = review.read_observations() {
            review.is_unreadable = true;
            review.warnings.insert(format!(
                "cannot read what consumers have done: {error}; run the rewinds again once the store works"
            ));
        }
        review
    }

    /// Reads those about the affected subscriptions, and about the readers of their topics.
    fn read_observations(&mut self) -> io::Result<()> {
        let mut wanted = BTreeSet::new();
        for (partition, (now, _)) in &self.now.partitions {
            for name in now.starts.keys().filter(|name| self.is_affected(partition, name)) {
                let behaviours = [Behaviour::Sought, Behaviour::AckedCumulatively];
                wanted.extend(behaviours.map(|behaviour| Observation::new(behaviour, partition, name)));
                wanted.extend(deletions(partition, name));
            }
        }
        let mut topics = Vec::from_iter(self.then.partitions.keys().chain(self.now.partitions.keys()));
        topics.retain(|topic| self.is_affected(topic, ""));
        topics.extend(&self.dependents.consumer_topics);
        let mut has_unlisted_topics = false;
        for target in &self.dependents.targets {
            match target {
                Target::Topic(topic) => topics.push(topic),
                // The cluster forgets a non-persistent topic that is not in use, so only its observation names it.
                Target::Pattern(text) => has_unlisted_topics |= !text.starts_with("persistent://"),
                Target::Group(_) => {}
            }
        }
        if has_unlisted_topics {
            self.observed.read_all(self.instance, &Behaviour::ReadWithoutCursor)?;
        } else {
            wanted
                .extend(topics.iter().map(|topic| Observation::new(Behaviour::ReadWithoutCursor, topic, "")));
        }
        self.observed.read(self.instance, &wanted)
    }

    /// Returns whether the undone state may have evaluated messages for a subscription.
    pub(super) fn is_affected(&self, partition: &TopicName, name: &str) -> bool {
        if self.undone.is_removal && self.dependents.wrong.chain(partition, name).is_none() {
            return false;
        }
        let then = self.then.partitions.get(partition);
        let now = self.now.partitions.get(partition).map(|(now, _)| now);
        let uses = |backlogs: &Backlogs| backlogs.uses.get(name).is_some_and(|keys| keys.contains(&self.key));
        then.into_iter().chain(now).any(uses)
            || self.dependents.of_subscription(partition, name).contains(&self.key)
            || self.dependents.of_required(partition).contains(&self.key)
            || self.has_named_class(partition, name)
    }

    /// Returns whether a subscription has been deleted since the mistake, so that its cursor then says nothing about it.
    pub(super) fn was_deleted(&self, partition: &TopicName, name: &str) -> bool {
        deletions(partition, name).iter().any(|deletion| self.observed.has(deletion, self.since))
    }

    /// Returns whether a subscription may have been moved or deleted since the mistake. It has then wanted messages again
    /// that its consumers had acknowledged.
    pub(super) fn may_have_moved(&self, partition: &TopicName, name: &str) -> bool {
        self.is_unreadable
            || self.was_deleted(partition, name)
            || self.observed.has(&Observation::new(Behaviour::Sought, partition, name), self.since)
            || self.then.partitions.get(partition).is_some_and(|then| then.fully_rewound.contains(name))
    }

    fn has_named_class(&self, partition: &TopicName, name: &str) -> bool {
        let behaviour = self.undone.subject.class().cloned().map(Behaviour::NamedClass);
        behaviour.is_some_and(|behaviour| self.was_observed(behaviour, partition, name))
    }

    /// A consumer that connected before the mistake is in the checkpoint. Without one, any earlier consumer counts.
    fn was_observed(&self, behaviour: Behaviour, partition: &TopicName, name: &str) -> bool {
        let surveyed = self.then.partitions.get(partition).is_some_and(|then| !then.filters.is_empty());
        self.observed
            .has(&Observation::new(behaviour, partition, name), if surveyed { self.since } else { 0 })
    }

    /// Adds every doubt to a recovery that has its rewinds.
    pub(super) fn finish(mut self, recovery: &mut Recovery) {
        self.list_those_without_a_cursor();
        self.list_deleted(recovery);
        self.list_sought();
        if self.then.involves_earlier_release() {
            self.warnings.insert(
                "an earlier release ran during the mistake, and did not record readers, consumer filters and cumulative \
                 acknowledgements; stop such consumers, and rewind them by hand"
                    .to_owned(),
            );
        }
        let mut partitions = BTreeMap::<String, Vec<&TopicName>>::new();
        for partition in self.now.partitions.keys() {
            partitions.entry(partition.base().to_string()).or_default().push(partition);
        }
        let mut rollbacks = BTreeSet::new();
        for rewind in &mut recovery.rewinds {
            for partition in &partitions[&rewind.topic] {
                let cumulative =
                    Observation::new(Behaviour::AckedCumulatively, partition, &rewind.subscription);
                rewind.cumulative = self.observed.has(&cumulative, 0);
                rewind.busy |= rewind.cumulative;
                rollbacks.extend(self.check_filters(partition, rewind));
            }
        }
        if !recovery.resets.is_empty() {
            rollbacks.extend(
                self.further_rollbacks(|key| self.dependents.groups.values().any(|keys| keys.contains(key))),
            );
        }
        recovery.commands.extend(rollbacks);
        recovery.warnings.extend(self.warnings);
    }

    fn list_those_without_a_cursor(&mut self) {
        let mut topics = BTreeSet::new();
        let surveys =
            self.then.partitions.iter().chain(self.now.partitions.iter().map(|(name, (now, _))| (name, now)));
        for (partition, backlogs) in surveys {
            let has_cursor = |name: &String| {
                backlogs.starts.contains_key(name)
                    || self
                        .now
                        .partitions
                        .get(partition)
                        .is_some_and(|(now, _)| now.starts.contains_key(name))
            };
            let mut readers =
                backlogs.uses.keys().filter(|name| !has_cursor(name) && !own_reader::is_name(name));
            let has_reader = readers.any(|name| self.is_affected(partition, name));
            if has_reader
                || (self.was_observed(Behaviour::ReadWithoutCursor, partition, "")
                    && self.is_affected(partition, ""))
            {
                topics.insert(partition.base());
            }
        }
        // A survey leaves these out, because they have nothing to rewind.
        let non_persistent = self
            .observed
            .of(Behaviour::ReadWithoutCursor)
            .filter_map(|observation| TopicName::new(&observation.topic).ok())
            .filter(|topic| topic.domain() != Domain::Persistent);
        topics.extend(
            non_persistent.filter(|topic| {
                self.is_affected(topic, "") || self.dependents.named_on(topic).next().is_some()
            }),
        );
        self.warnings.extend(topics.into_iter().map(|topic| match topic.domain() {
            Domain::Persistent => format!(
                "{topic} has had readers, which have no stored cursor; their applications must seek back"
            ),
            Domain::NonPersistent => {
                format!("{topic} is non-persistent, so its rejected messages are gone; publish them again")
            }
        }));
    }

    fn list_deleted(&mut self, recovery: &mut Recovery) {
        let (mut deleted, mut gone) = (BTreeSet::new(), BTreeSet::new());
        for (partition, then) in &self.then.partitions {
            let now = self.now.partitions.get(partition).map(|(now, _)| now);
            for name in then.starts.keys().filter(|name| self.is_affected(partition, name)) {
                match now {
                    Some(now) if now.starts.contains_key(name) => {}
                    Some(_) => drop(deleted.insert((partition.base(), name))),
                    // A gap has its own warning.
                    None if !self.now.gaps.is_empty() => {}
                    None => drop(gone.insert(partition.base())),
                }
            }
        }
        self.warnings.extend(
            gone.iter().map(|topic| format!("{topic} has been deleted, so its rejected messages are gone")),
        );
        for (topic, name) in deleted {
            self.warnings.insert(format!(
                "subscription {name} of {topic} has been deleted; if it is still needed, create it again and rewind it"
            ));
            recovery.commands.push(
                ShellCommand::new("pulsar-admin topics create-subscription")
                    .arg(topic)
                    .option("-s", name)
                    .flags("-m earliest")
                    .to_string(),
            );
        }
    }

    /// A seek can have exposed earlier messages to the mistake, even if the subscription has no other rewind.
    fn list_sought(&mut self) {
        let mut moved = BTreeSet::new();
        for (partition, (now, _)) in &self.now.partitions {
            // Only the observations of affected subscriptions have been read.
            let was_sought = |name: &&String| {
                self.observed.has(&Observation::new(Behaviour::Sought, partition, name), self.since)
            };
            moved.extend(now.starts.keys().filter(was_sought).map(|name| (partition.base(), name.clone())));
        }
        self.warnings.extend(moved.iter().map(|(topic, name)| describe_seek(topic, name)));
    }

    /// Returns the rollbacks that the subscription may also need.
    fn check_filters(&mut self, partition: &TopicName, rewind: &Rewind) -> Vec<String> {
        let Rewind { topic, subscription, .. } = rewind;
        // Without a checkpoint the start is unknown, which is reported already.
        let Some(then) = self.then.partitions.get(partition) else { return Vec::new() };
        let Some((now, _)) = self.now.partitions.get(partition) else { return Vec::new() };
        let own_class = self.undone.subject.class().filter(|_| self.has_named_class(partition, subscription));
        let mut used = self.dependents.used_by(partition, subscription);
        used.extend(now.uses.get(subscription).into_iter().flatten().cloned());
        used.extend(own_class.into_iter().flat_map(Subject::of_class).map(|subject| subject.key()));
        let rollbacks = self.further_rollbacks(|key| used.contains(key));
        let before = then.filters.get(subscription).or(then.filters.get(""));
        let problem = match before {
            None => "were not recorded before the mistake",
            Some(before)
                if rollbacks.is_empty()
                    && self.dependents.filters(partition, subscription, false).is_subset(before) =>
            {
                return rollbacks;
            }
            Some(_) => "differ from those before the mistake",
        };
        self.warnings.insert(format!(
            "the filters of subscription {subscription} of {topic} {problem}, so they may reject the messages again; if its \
             binding, a class, a configuration or a table is still wrong, roll that back and rewind too"
        ));
        rollbacks
    }

    /// Returns the commands that restore what else the mistake has changed, as far as it is used and still differs.
    fn further_rollbacks(&self, is_used: impl Fn(&String) -> bool) -> Vec<String> {
        let others = self.then.versions.iter().filter(|(key, _)| **key != self.key && is_used(key));
        let command = |(key, version): (&String, &String)| {
            let subject = Subject::parse(key)?;
            let differs = subject.version_in(&self.instance.extensions).as_ref() != Some(version);
            Some(subject.rollback_command(version).filter(|_| differs)?.to_string())
        };
        others.filter_map(command).collect()
    }
}

fn describe_seek(topic: &TopicName, name: &str) -> String {
    format!(
        "subscription {name} of {topic} has been moved by a seek since the mistake; if that went back, repeat it"
    )
}

/// Returns the observations that record the deletion of a subscription.
pub(super) fn deletions(partition: &TopicName, name: &str) -> [Observation; 2] {
    [
        Observation::new(Behaviour::Deleted, partition, name),
        Observation::deleted_in(&partition.namespace(), name),
    ]
}

/// The check around a rewind that no cumulative acknowledgement undoes it.
///
/// A client that has acknowledged cumulatively drops all earlier messages as duplicates, even after it has reconnected.
/// Its first such acknowledgement can also be under way. So a consumer that could send one must be known to acknowledge
/// individually, or have nothing to acknowledge.
pub struct RewindCheck {
    subscription: String,
    /// The partitions whose consumer has shown neither way of acknowledging, with their cursors.
    undecided: Vec<(TopicName, Position)>,
    is_cumulative: bool,
    has_consumers: bool,
}

impl RewindCheck {
    /// Looks at the consumers before the partitions of one topic are rewound.
    ///
    /// # Errors
    /// Fails if the cluster or the store does.
    pub async fn begin(
        instance: &Instance,
        partitions: &[TopicName],
        subscription: &str,
    ) -> PlanResult<Self> {
        let mut check = Self {
            subscription: subscription.to_owned(),
            undecided: Vec::new(),
            is_cumulative: false,
            has_consumers: false,
        };
        let Some(topic) = partitions.first() else { return Ok(check) };
        let is_individual = check.has(instance, topic, Behaviour::AckedIndividually).await?;
        let mut exists = false;
        for partition in partitions {
            let stats = match instance.cluster.stats(partition).await {
                // Pulsar may create a partition only when it is first used.
                Err(ToolError::TopicNotFound(_)) if partition.partition().is_some() => continue,
                stats => stats?.subscriptions.remove(subscription),
            };
            let Some(stats) = stats else { continue };
            exists = true;
            if stats.consumers.is_empty() {
                continue;
            }
            check.has_consumers = true;
            if is_individual {
                break;
            }
            if !stats.is_shared() {
                let positions = instance.cluster.positions(partition, from_ref(&check.subscription)).await?;
                let cursor = positions.backlogs.get(subscription).copied().unwrap_or(Position::MIN);
                check.undecided.push((partition.clone(), cursor));
            }
        }
        if !exists {
            return Err(ToolError::SubscriptionNotFound(check.subscription).into());
        }
        // This comes last, because an acknowledgement is observed before it moves the cursor.
        check.is_cumulative = check.has(instance, topic, Behaviour::AckedCumulatively).await?;
        Ok(check)
    }

    pub(super) fn is_cumulative(&self) -> bool {
        self.is_cumulative
    }

    pub(super) fn has_consumers(&self) -> bool {
        self.has_consumers
    }

    /// Returns what is left to do after the rewind, if it is not known to last.
    ///
    /// # Errors
    /// Fails if the cluster does.
    pub async fn finish(self, instance: &Instance) -> Result<Option<&'static str>, ToolError> {
        if self.is_cumulative {
            return Ok(Some(
                "its consumers acknowledge cumulatively, and drop these messages as duplicates; stop them, and rewind again",
            ));
        }
        for (partition, cursor) in &self.undecided {
            if instance.cluster.positions(partition, &[]).await?.first_from(*cursor).is_some() {
                return Ok(Some(
                    "its consumer has acknowledged nothing yet, and a cumulative acknowledgement would undo this; stop it, and rewind again",
                ));
            }
        }
        Ok(None)
    }

    async fn has(&self, instance: &Instance, topic: &TopicName, behaviour: Behaviour) -> PlanResult<bool> {
        let (owned, observation) = (instance.clone(), Observation::new(behaviour, topic, &self.subscription));
        let found = instance.blocking(move |_| observed::exists(&owned, &observation)).await?;
        found.map_err(|error| {
            PlanError::internal(format!("cannot read how its consumers acknowledge: {error}"))
        })
    }
}

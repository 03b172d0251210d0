//! The survey of the subscriptions that depend on some subjects, and of their backlogs.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_filter::consumer_filter::{ConsumerFilter, ConsumerFilters};
use weir_filter::{Spans, Target};
use weir_inspect::{Positions, SubscriptionStats};
use weir_types::{Domain, Position, TopicName};

use super::subject::{Dependents, Keys};
use crate::context::Instance;
use crate::error::{ErrorKind, PlanError, PlanResult};
use crate::topics::matching_topics;

/// Maximum number of non-partitioned topics and partitions in a survey.
const MAX_SURVEYED_PARTITIONS: usize = 10_000;

/// Maximum number of failures that are reported.
const MAX_GAPS: usize = 20;

/// Number of requests to the cluster at a time.
pub(super) const CONCURRENT_REQUESTS: usize = 8;

/// The subscriptions of one partition. The serde names are the stored format.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Backlogs {
    /// Where the backlog of each durable subscription begins.
    pub(super) starts: BTreeMap<String, Position>,
    /// Set if the partition stores no entry. The backlog of any later subscription then begins here, or after it.
    pub(super) empty_at: Option<Position>,
    /// What the dependent subscriptions have acknowledged after that start.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) acknowledged: BTreeMap<String, Spans>,
    /// Where subscriptions have been rewound to, if that is known.
    pub(super) rewound: BTreeMap<String, Option<Position>>,
    /// Those of them that have been rewound without a recovery, so that they wanted acknowledged messages again.
    #[serde(skip)]
    pub(super) fully_rewound: BTreeSet<String>,
    /// Where checkpoints are combined, the time of the earliest one with `starts`.
    #[serde(skip)]
    pub(super) first_time: Option<u64>,
    /// The subscriptions that have consumers.
    #[serde(skip)]
    pub(super) connected: BTreeSet<String>,
    /// For each subscription or reader that depends on a subject, those and all that it uses in the right state.
    pub(super) uses: BTreeMap<String, Keys>,
    /// The [filters](Dependents::filters) of those subscriptions, and under the empty name those of a new one. A checkpoint from
    /// before 1.0.0 can lack them.
    pub(super) filters: BTreeMap<String, BTreeSet<String>>,
    /// Whether a required binding depends on one.
    pub(super) affects_required: bool,
    /// See [`Dependents::required_steps`].
    pub(super) required_steps: BTreeSet<String>,
}

impl Backlogs {
    /// Returns the earliest position that a subscription has had since, if that is known. One that has been deleted since
    /// counts as new.
    pub(super) fn start_of(&self, name: &str, was_deleted: bool) -> Option<Position> {
        let start = self.starts.get(name).copied().filter(|_| !was_deleted).or(self.empty_at);
        self.rewound.get(name).map_or(start, |rewound| start.min(*rewound))
    }

    pub(super) fn add_later(&mut self, later: Self, is_recovery: bool) {
        if !is_recovery {
            self.fully_rewound.extend(later.rewound.keys().cloned());
        }
        self.affects_required |= later.affects_required;
        for (name, keys) in later.uses {
            self.uses.entry(name).or_default().extend(keys);
        }
        for (name, position) in later.rewound {
            // An unknown position is less than any other.
            let earliest = self.rewound.entry(name).or_insert(position);
            *earliest = position.min(*earliest);
        }
    }
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) partitions: BTreeMap<TopicName, (Backlogs, Positions)>,
    /// The number of partitions of each partitioned topic.
    pub(super) partition_counts: BTreeMap<TopicName, u32>,
    /// Why subscriptions may be missing.
    pub(super) gaps: Vec<String>,
    /// The base topics that have been tried.
    visited: BTreeSet<TopicName>,
}

pub(super) struct Surveyor<'a> {
    pub(super) instance: &'a Instance,
    pub(super) dependents: &'a Dependents,
}

fn add_failure(gaps: &mut Vec<String>, subject: &str, error: &PlanError) {
    // A binding can precede its topic, and Pulsar may create a partition only when it is first used.
    if error.kind != ErrorKind::NotFound && gaps.len() < MAX_GAPS {
        gaps.push(format!("the subscriptions of {subject} could not be read: {}", error.reason));
    }
}

impl Surveyor<'_> {
    /// Examines the topics of the dependents, and `others`. What fails or takes longer than `limit` becomes a gap.
    /// Configuring a filter can block, so run this on a blocking thread.
    pub(super) async fn run(&self, others: Vec<TopicName>, limit: Duration) -> Survey {
        let mut survey = Survey { gaps: self.dependents.gaps.clone(), ..Survey::default() };
        if tokio::time::timeout(limit, self.fill(&mut survey, others)).await.is_err() {
            survey.gaps.push(format!("the search for subscriptions was stopped after {} s", limit.as_secs()));
        }
        if survey.partitions.len() >= MAX_SURVEYED_PARTITIONS {
            survey.gaps.push(format!(
                "only {MAX_SURVEYED_PARTITIONS} topics and partitions were searched for subscriptions"
            ));
        }
        survey
    }

    /// Begins with what needs no listing.
    async fn fill(&self, survey: &mut Survey, mut named: Vec<TopicName>) {
        for target in &self.dependents.targets {
            if let Target::Topic(topic) = target {
                named.push(topic.clone());
            }
        }
        self.add_topics(survey, &named).await;
        for target in &self.dependents.targets {
            let Target::Pattern(text) = target else { continue };
            match matching_topics(self.instance, target, MAX_SURVEYED_PARTITIONS).await {
                Ok(topics) => self.add_topics(survey, &topics).await,
                Err(error) => add_failure(&mut survey.gaps, &format!("the pattern {text}"), &error),
            }
        }
        self.add_topics(survey, &Vec::from_iter(self.dependents.consumer_topics.iter().cloned())).await;
    }

    async fn add_topics(&self, survey: &mut Survey, topics: &[TopicName]) {
        let mut new = BTreeSet::from_iter(topics.iter().map(TopicName::base));
        new.retain(|topic| {
            topic.domain() == Domain::Persistent && !topic.is_system() && !survey.visited.contains(topic)
        });
        survey.visited.extend(new.iter().cloned());
        let counts = Mutex::new(&mut survey.partition_counts);
        let split = async |topic: TopicName| match self.instance.cluster.partition_count(&topic).await {
            Ok(Some(count)) => {
                counts.lock().insert(topic.clone(), count);
                Vec::from_iter((0..count).map(|index| (topic.with_partition(index), Ok(()))))
            }
            Ok(None) => vec![(topic, Ok(()))],
            Err(error) => vec![(topic, Err(PlanError::from(error)))],
        };
        let examine = async |(partition, listed): (TopicName, PlanResult<()>)| {
            let examined = match listed {
                Ok(()) => self.examine(&partition).await,
                Err(error) => Err(error),
            };
            (partition, examined)
        };
        let partitions = stream::iter(new).map(split).buffered(CONCURRENT_REQUESTS).flat_map(stream::iter);
        let mut results = pin!(partitions.map(examine).buffer_unordered(CONCURRENT_REQUESTS));
        while survey.partitions.len() < MAX_SURVEYED_PARTITIONS
            && let Some((partition, result)) = results.next().await
        {
            match result {
                Ok(found) => survey.partitions.extend([(partition, found)]),
                Err(error) => add_failure(&mut survey.gaps, partition.as_str(), &error),
            }
        }
    }

    async fn examine(&self, partition: &TopicName) -> PlanResult<(Backlogs, Positions)> {
        let stats = self.instance.cluster.stats(partition).await?;
        let of_required = self.dependents.of_required(partition);
        let (mut uses, mut durable) = (BTreeMap::new(), Vec::new());
        let mut connected = BTreeSet::new();
        // Pulsar's compactor does not read through weir.
        for (name, stats) in stats.subscriptions.iter().filter(|(name, _)| *name != "__compaction") {
            let mut keys = self.dependents.of_subscription(partition, name);
            keys.extend(of_required.iter().cloned().chain(self.consumer_class(partition, stats)));
            if !keys.is_empty() {
                keys.extend(self.dependents.used_by(partition, name));
                uses.insert(name.clone(), keys);
            }
            if !stats.consumers.is_empty() {
                connected.insert(name.clone());
            }
            if stats.is_durable {
                durable.push(name.clone());
            }
        }
        let positions = self.instance.cluster.positions(partition, &durable).await?;
        let names = uses.keys().map(String::as_str).chain(self.dependents.named_on(partition)).chain([""]);
        let filters =
            names.map(|name| (name.to_owned(), self.dependents.filters(partition, name, true))).collect();
        let after_start = |name: &String| {
            let backlog = Spans::of_entries(*positions.backlogs.get(name)?, Position::MAX);
            Some((name.clone(), positions.acknowledged.get(name)?.intersection(&backlog)))
        };
        let backlogs = Backlogs {
            acknowledged: uses.keys().filter_map(after_start).filter(|(_, it)| !it.is_empty()).collect(),
            starts: positions
                .backlogs
                .iter()
                .map(|(name, start)| (name.clone(), positions.next_from(*start)))
                .collect(),
            empty_at: positions
                .first_from(Position::MIN)
                .is_none()
                .then(|| positions.next_from(Position::MIN)),
            rewound: BTreeMap::new(),
            fully_rewound: BTreeSet::new(),
            first_time: None,
            connected,
            uses,
            filters,
            affects_required: !of_required.is_empty(),
            required_steps: self.dependents.required_steps(partition),
        };
        Ok((backlogs, positions))
    }

    /// Returns the [keys](Dependents::keys_of) of the class in a subscription's `weir.filter`.
    fn consumer_class(&self, partition: &TopicName, stats: &SubscriptionStats) -> Keys {
        let filter = consumer_filter(self.instance, partition, stats);
        filter.and_then(|filter| Some(self.dependents.keys_of(filter.class()?))).unwrap_or_default()
    }
}

/// Returns the `weir.filter` in the statistics of a subscription.
pub(super) fn consumer_filter(
    instance: &Instance,
    partition: &TopicName,
    stats: &SubscriptionStats,
) -> Option<Arc<ConsumerFilter>> {
    let filters = ConsumerFilters::new(Arc::clone(&instance.extensions), instance.consumer_filters);
    stats.stated_properties().find_map(|properties| filters.restore(partition, properties))
}

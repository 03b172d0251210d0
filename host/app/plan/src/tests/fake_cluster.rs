//! A cluster in memory, with real Pulsar entries. Each partition has one ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use serde_json::Value;
use weir_filter::{RoleRecord, Spans};
use weir_inspect::{
    ConsumerStats, EntrySource, NoRetention, Positions, Replay, Start, SubscriptionRoles, SubscriptionStats,
    ToolError, TopicStats,
};
use weir_listing::{ListResponse, Listing};
use weir_pipeline::{SchemaSource, SubscriptionContext};
use weir_pulsar_common::PulsarEntryDecoder;
use weir_pulsar_gateway::Gateway;
use weir_rocketmq::sample::Sample;
use weir_schema::Schema;
use weir_schema::decode::FormatSpec;
use weir_types::access::Permission;
use weir_types::{Mode, NamespaceName, Position, SeekTo, StoredEntry, TopicName};
use weir_wire::pulsar::command::KeyValue;
use weir_wire::pulsar::{MessageMetadata, entry};

use crate::{Cluster, Groups, PlanResult, Quarantined, Reply};

/// The store time of the oldest message that any RocketMQ group has not consumed.
pub(super) const GROUP_BACKLOG_TIME: u64 = 5000;

pub(super) struct FakeCluster {
    listing: Listing,
    partitions: Mutex<BTreeMap<TopicName, Partition>>,
    /// The only schema of every topic.
    pub(super) schema: Mutex<Option<Arc<Schema>>>,
    /// Whether requests about a partition fail.
    pub(super) is_down: Mutex<bool>,
}

#[derive(Clone)]
pub(super) struct Partition {
    pub(super) ledger: u64,
    pub(super) entries: Vec<Bytes>,
    pub(super) subscriptions: BTreeMap<String, Subscription>,
}

#[derive(Clone, Default)]
pub(super) struct Subscription {
    /// The number of acknowledged entries.
    pub(super) cursor: u64,
    /// The later entries that are acknowledged.
    pub(super) acknowledged: BTreeSet<u64>,
    pub(super) quarantined: Vec<u64>,
    pub(super) seeks: usize,
    pub(super) is_shared: bool,
    pub(super) is_reader: bool,
    /// The property `weir.filter`.
    pub(super) filter: Option<&'static str>,
    /// The role of each consumer by its name, or `None` if it is connected to another instance.
    pub(super) consumers: BTreeMap<&'static str, Option<&'static str>>,
    pub(super) assigned_role: Option<&'static str>,
}

pub(super) fn name(topic: &str) -> TopicName {
    TopicName::new(topic).unwrap()
}

impl FakeCluster {
    pub(super) fn new(listing: Listing) -> Self {
        Self { listing, partitions: Mutex::default(), schema: Mutex::default(), is_down: Mutex::default() }
    }

    /// Returns a topic or partition. A new one has the ledger 5.
    pub(super) fn topic(&self, topic: &str) -> MappedMutexGuard<'_, Partition> {
        let topic = name(topic);
        self.listing.index().put(&topic.base(), None, BTreeMap::<String, String>::new());
        let empty = Partition { ledger: 5, entries: Vec::new(), subscriptions: BTreeMap::new() };
        MutexGuard::map(self.partitions.lock(), |all| all.entry(topic).or_insert(empty))
    }

    pub(super) fn delete(&self, topic: &str) {
        self.listing.index().remove(&name(topic));
        self.partitions.lock().remove(&name(topic));
    }

    fn read<T: Send + 'static>(
        &self,
        topic: &TopicName,
        read: impl FnOnce(&Partition) -> T,
    ) -> BoxFuture<'static, Result<T, ToolError>> {
        Box::pin(ready(match self.partitions.lock().get(topic) {
            _ if *self.is_down.lock() => Err(ToolError::Cluster("the cluster is down".to_owned())),
            Some(partition) => Ok(read(partition)),
            None => Err(ToolError::TopicNotFound(topic.to_string())),
        }))
    }
}

impl Partition {
    /// Appends a message with a key and the property `region`. Entry `n` is published at `1000 + n`.
    pub(super) fn publish(&mut self, key: &str, region: &str, payload: &Value) {
        self.publish_with(key, KeyValue::new("region", region), payload);
    }

    pub(super) fn publish_with(&mut self, key: &str, property: KeyValue, payload: &Value) {
        let metadata = MessageMetadata {
            publish_time: 1000 + self.end().entry,
            partition_key: Some(key.to_owned()),
            properties: vec![property],
            ..MessageMetadata::default()
        };
        self.entries.push(entry::write(&metadata, payload.to_string().as_bytes()));
    }

    /// Appends one of the two chunks of a message.
    pub(super) fn publish_chunk(&mut self, uuid: &str, number: i32) {
        let metadata = MessageMetadata {
            publish_time: 1000 + self.end().entry,
            uuid: Some(uuid.to_owned()),
            chunk_id: Some(number),
            num_chunks_from_msg: Some(2),
            total_chunk_msg_size: Some(2),
            ..MessageMetadata::default()
        };
        self.entries.push(entry::write(&metadata, b"1"));
    }

    /// Returns a subscription. A new one starts at the first entry.
    pub(super) fn subscription(&mut self, name: &str) -> &mut Subscription {
        self.subscriptions.entry(name.to_owned()).or_default()
    }

    pub(super) fn at(&self, entry: u64) -> Position {
        Position { ledger: self.ledger, entry }
    }

    fn end(&self) -> Position {
        self.at(self.entries.len() as u64)
    }
}

impl EntrySource for Partition {
    fn read(&mut self, from: Position, entries: usize, _: usize) -> Result<Vec<StoredEntry>, ToolError> {
        let stored = (0..).zip(&self.entries).map(|(entry, bytes)| StoredEntry {
            position: self.at(entry),
            messages: 1,
            bytes: bytes.clone(),
        });
        Ok(stored.filter(|entry| entry.position >= from).take(entries).collect())
    }
}

impl Subscription {
    pub(super) fn acknowledge(&mut self, entry: u64) {
        self.acknowledged.insert(entry);
        while self.acknowledged.remove(&self.cursor) {
            self.cursor += 1;
        }
    }

    fn stats(&self) -> SubscriptionStats {
        let consumer = |name: &&str| ConsumerStats { name: (*name).to_owned(), ..ConsumerStats::default() };
        SubscriptionStats {
            kind: Some(if self.is_shared { "Shared" } else { "Exclusive" }.to_owned()),
            is_durable: !self.is_reader,
            properties: BTreeMap::from_iter(
                self.filter.map(|text| ("weir.filter".to_owned(), text.to_owned())),
            ),
            consumers: self.consumers.keys().map(consumer).collect(),
            ..SubscriptionStats::default()
        }
    }
}

impl Cluster for FakeCluster {
    /// A role is the admin of the tenant with its name.
    fn is_granted<'a>(&'a self, role: &'a str, permission: &'a Permission) -> Reply<'a, bool> {
        Box::pin(ready(Ok(matches!(permission, Permission::TenantAdmin(tenant) if tenant == role))))
    }

    fn namespaces<'a>(&'a self, tenant: Option<&'a str>) -> Reply<'a, Vec<NamespaceName>> {
        let mut namespaces = BTreeSet::from_iter(self.partitions.lock().keys().map(TopicName::namespace));
        namespaces.retain(|namespace| tenant.is_none_or(|tenant| tenant == namespace.tenant()));
        Box::pin(ready(Ok(Vec::from_iter(namespaces))))
    }

    fn all_topics(&self, namespace: NamespaceName, mode: Mode) -> BoxFuture<'_, PlanResult<ListResponse>> {
        Box::pin(async move { Ok(self.listing.all(namespace, mode).await?) })
    }

    fn list(&self, query: weir_listing::AcceptedQuery) -> BoxFuture<'_, PlanResult<ListResponse>> {
        Box::pin(async move { Ok(self.listing.prepare(self.listing.index(), query).await?.finish().await?) })
    }

    fn known_topics(&self) -> Vec<TopicName> {
        self.partitions.lock().keys().map(TopicName::base).collect()
    }

    fn partition_count<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, Option<u32>> {
        let partitions = self.partitions.lock();
        let last =
            partitions.keys().filter(|name| name.base() == *topic).filter_map(TopicName::partition).max();
        Box::pin(ready(Ok(last.map(|index| index + 1))))
    }

    fn stats<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, TopicStats> {
        self.read(topic, |partition| {
            let all = partition
                .subscriptions
                .iter()
                .map(|(name, subscription)| (name.to_string(), subscription.stats()));
            TopicStats { subscriptions: all.collect() }
        })
    }

    fn positions<'a>(&'a self, topic: &'a TopicName, subscriptions: &'a [String]) -> Reply<'a, Positions> {
        self.read(topic, |partition| {
            let wanted = partition.subscriptions.iter().filter(|(name, _)| subscriptions.contains(name));
            let backlogs =
                wanted.map(|(name, subscription)| (name.clone(), partition.at(subscription.cursor)));
            let backlogs = BTreeMap::from_iter(backlogs);
            let acknowledged = backlogs.iter().map(|(name, start)| {
                let later =
                    partition.subscriptions[name].acknowledged.iter().map(|it| (partition.at(*it), None));
                (name.clone(), Spans::of_entries(Position::MIN, *start).union(&Spans::of_messages(later)))
            });
            let acknowledged = acknowledged.collect();
            let ends = vec![partition.end()];
            Positions { ends, floor: Position::MIN, backlogs, acknowledged, compacted_before: None }
        })
    }

    fn seek<'a>(&'a self, topic: &'a TopicName, name: &'a str, to: SeekTo) -> Reply<'a, ()> {
        let SeekTo::Position(Position { entry, .. }) = to else {
            panic!("a recovery seeks only to a position")
        };
        let mut partition = self.topic(topic.as_str());
        let subscription = partition.subscription(name);
        subscription.cursor = entry;
        subscription.acknowledged.clear();
        subscription.seeks += 1;
        Box::pin(ready(Ok(())))
    }

    fn quarantined<'a>(&'a self, topic: &'a TopicName, name: &'a str) -> Reply<'a, Vec<Quarantined>> {
        let mut all = Vec::new();
        for (partition, stored) in self.partitions.lock().iter().filter(|(it, _)| it.base() == *topic) {
            let entries = stored.subscriptions.get(name).into_iter().flat_map(|it| &it.quarantined);
            all.extend(entries.map(|it| Quarantined {
                partition: partition.clone(),
                origin: (stored.at(*it), Some(0)),
                letter: None,
            }));
        }
        Box::pin(ready(Ok(all)))
    }

    fn missing_retention<'a>(&'a self, topic: &'a TopicName) -> BoxFuture<'a, Option<NoRetention>> {
        Box::pin(ready(Some(NoRetention::Namespace(topic.namespace()))))
    }

    fn replay<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: Option<&'a str>,
        start: Start,
    ) -> Reply<'a, Replay> {
        let context = SubscriptionContext {
            topic: topic.clone(),
            subscription: subscription.map(Arc::from),
            properties: Arc::default(),
            schemas: self.schema_source(),
        };
        self.read(topic, |partition| {
            let last = partition.end().entry.checked_sub(1).map(|entry| partition.at(entry));
            let first = match start {
                Start::At(first) => first,
                Start::Since(time) => partition.at(time.saturating_sub(1000)),
            };
            let decoder = Arc::new(PulsarEntryDecoder::new(1 << 20));
            Replay::new(Box::new(partition.clone()), decoder, context, last).starting_at(first)
        })
    }

    fn schema_source(&self) -> Arc<dyn SchemaSource> {
        Arc::new(OnlySchema(self.schema.lock().clone()))
    }

    fn roles<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        with_record: bool,
    ) -> Reply<'a, SubscriptionRoles> {
        self.read(topic, |partition| {
            let Subscription { consumers, assigned_role, .. } = &partition.subscriptions[subscription];
            let record = |role: &str| RoleRecord { first: Some(role.to_owned()), successors: Vec::new() };
            let local = consumers.iter().filter(|(_, role)| role.is_some());
            SubscriptionRoles {
                recorded: assigned_role.filter(|_| with_record).map(record),
                connected: local.map(|(name, role)| ((*name).to_owned(), role.map(str::to_owned))).collect(),
            }
        })
    }

    fn served_topics(&self) -> Vec<TopicName> {
        self.known_topics()
    }

    fn gateway(&self) -> Option<&Gateway> {
        None
    }
}

impl Groups for FakeCluster {
    fn backlog_time(self: Arc<Self>, _: String, _: String) -> BoxFuture<'static, PlanResult<Option<u64>>> {
        Box::pin(ready(Ok(Some(GROUP_BACKLOG_TIME))))
    }

    fn recent(self: Arc<Self>, topic: String, _: String, _: usize) -> BoxFuture<'static, PlanResult<Sample>> {
        Box::pin(async move { Err(ToolError::TopicNotFound(topic).into()) })
    }
}

struct OnlySchema(Option<Arc<Schema>>);

impl SchemaSource for OnlySchema {
    fn get(&self, _: &TopicName, version: u64) -> Result<Option<Arc<Schema>>, String> {
        Ok(self.0.clone().filter(|_| version == 0))
    }

    fn latest(&self, _: &TopicName) -> Result<FormatSpec, String> {
        Ok(FormatSpec { latest: self.0.clone(), ..FormatSpec::default() })
    }

    fn versions(&self, _: &TopicName) -> Result<Vec<(u64, Arc<Schema>)>, String> {
        Ok((0..).zip(self.0.clone()).collect())
    }
}

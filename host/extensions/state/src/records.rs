//! Records of Pulsar subscriptions: facts that outlive a connection and an instance.
//!
//! They are outside the generations, because consumers write them and only a new consumer reads them. The data
//! directory has a copy of all that this instance has read or written, which answers while the store does not.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::{error, warn};
use weir_bucket::Bucket;
use weir_types::TopicName;

use crate::facts::{self, Fact, Mark, Record, missing_marks};
use crate::handle::SharedState;
use crate::replica::Replica;
use crate::seeks::{MAX_SEEKS, Seek};
use crate::stores::{READ_TIMEOUT, Stores, WRITE_TIMEOUT, blocking, request};

/// Interval between attempts to write a mark that neither the store nor the data directory accepts.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How often and at which interval a reader looks whether the deletion of a record is over.
const FENCE_CHECKS: usize = 25;
const FENCE_INTERVAL: Duration = Duration::from_millis(200);

/// The records of all subscriptions. A partition has its own. Clones are cheap.
#[derive(Clone)]
pub struct Records {
    /// Where they are kept.
    pub stores: Stores,
    pub(crate) replica: Arc<Replica>,
}

impl SharedState {
    /// Returns the records of all subscriptions.
    pub fn records(&self) -> Records {
        Records { stores: self.stores(), replica: Arc::clone(&self.0) }
    }
}

impl Records {
    /// Reads a record from the store. If the store is known to be down, or does not answer within two seconds, returns
    /// what this instance has read or written before. Returns `None` if the record stays in the middle of its deletion.
    pub async fn read(&self, topic: &TopicName, subscription: &str) -> Option<Record> {
        for _ in 0..FENCE_CHECKS {
            if let Some(mut record) = self.try_read(topic, subscription).await {
                let oldest = record.seeks.drain(..record.seeks.len().saturating_sub(MAX_SEEKS)).collect();
                self.remove_seeks(topic, subscription, oldest).await;
                return Some(record);
            }
            sleep(FENCE_INTERVAL).await;
        }
        warn!(%topic, subscription, "a consumer waits, because the record of an earlier subscription is being deleted");
        None
    }

    async fn try_read(&self, topic: &TopicName, subscription: &str) -> Option<Record> {
        let _permit = self.stores.operations.acquire().await;
        let key = facts::key(topic, subscription);
        let read = {
            let key = key.clone();
            move |bucket: &Bucket| facts::read(bucket, &key)
        };
        let known = blocking(&self.stores.local, read.clone()).await.unwrap_or_else(|error| {
            warn!(%topic, subscription, %error, "cannot read a subscription's record in storage.data");
            Some(Record { is_stale: true, ..Record::default() })
        })?;
        let replica = &self.replica;
        let has_unsent_filter = replica.outbox.has(&key, facts::FILTER);
        let is_unsent = |seek: &Seek| replica.outbox.has(&key, &seek.name());
        let (unsent_seeks, sent_seeks): (Vec<_>, Vec<_>) = known.seeks.iter().copied().partition(is_unsent);
        let mut record = match request(replica, READ_TIMEOUT, read).await {
            Some(record) => record?,
            None => Record { is_stale: true, seeks: sent_seeks.clone(), ..Record::default() },
        };
        // The filter of a deleted subscription must not come back from the copy.
        if record.is_stale || has_unsent_filter {
            record.filter.clone_from(&known.filter);
        }
        let marks = missing_marks(&record, &known).into_iter().map(|mark| Fact::mark(&key, mark));
        let filter = record.filter.as_ref().filter(|_| record.filter != known.filter);
        let seeks =
            record.seeks.iter().filter(|seek| !known.seeks.contains(seek)).map(|seek| seek.fact(&key));
        let filter = filter.map(|text| Fact::filter(&key, text.as_deref()));
        let unknown = Vec::from_iter(marks.chain(seeks).chain(filter));
        self.copy(unknown).await;
        // A seek that has left the store has been replaced through another instance.
        let replaced = Vec::from_iter(sent_seeks.into_iter().filter(|seek| !record.seeks.contains(seek)));
        self.delete_seeks(&key, replaced).await;
        record.seeks.extend(unsent_seeks);
        record.seeks.sort_unstable();
        record.seeks.dedup();
        // The store may have been restored from a backup, or have deleted the record of an earlier subscription.
        for mark in missing_marks(&known, &record) {
            record.marks.push(mark);
            if let Err(error) = self.write(Fact::mark(&key, mark)).await {
                warn!(%topic, subscription, %error, "cannot restore a subscription's record");
            }
        }
        Some(Record { is_complete: !record.is_stale && !replica.gaps.exist(), ..record })
    }

    /// Adds a mark, and returns when it is durable in the store. While the store is down, returns when it is durable in
    /// the data directory, from where it reaches the store later. Waits for as long as neither can be written.
    pub async fn mark(&self, topic: &TopicName, subscription: &str, mark: Mark) {
        loop {
            let permit = self.stores.operations.acquire().await;
            let Err(error) = self.write(Fact::mark(&facts::key(topic, subscription), mark)).await else {
                return;
            };
            drop(permit);
            error!(%topic, subscription, %error, "a consumer waits until storage.data can be written");
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Adds a mark in a task that outlives the caller. Does nothing outside a runtime, as at the end of the process.
    pub fn mark_detached(&self, topic: &TopicName, subscription: &str, mark: Mark) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let (records, topic, subscription) = (self.clone(), topic.clone(), subscription.to_owned());
            let update = async move { records.mark(&topic, &subscription, mark).await };
            runtime.spawn(weir_tasks::contain_async("the update of a record", update));
        }
    }

    /// Records the text of the stored `weir.filter`, or that there is none. The last writer wins.
    pub async fn set_filter(&self, topic: &TopicName, subscription: &str, text: Option<&str>) {
        let _permit = self.stores.operations.acquire().await;
        if let Err(error) = self.write(Fact::filter(&facts::key(topic, subscription), text)).await {
            error!(%topic, subscription, %error, "cannot record a subscription's filter in storage.data");
        }
    }

    pub(crate) async fn write(&self, fact: Fact) -> io::Result<()> {
        let (replica, sent) = (&self.replica, fact.clone());
        // A fact must not overtake its predecessor.
        if replica.outbox.has(&fact.key, &fact.name)
            || request(replica, WRITE_TIMEOUT, move |store| sent.put(store)).await.is_none()
        {
            let fact = fact.clone();
            blocking(replica, move |replica| replica.outbox.add(&fact)).await?;
        }
        // The copy comes last, because a caller that reads a fact does not write it again.
        self.copy(vec![fact]).await;
        Ok(())
    }

    /// Keeps facts for the next outage of the store.
    async fn copy(&self, facts: Vec<Fact>) {
        if !facts.is_empty()
            && let Err(error) =
                blocking(&self.stores.local, move |local| facts.iter().try_for_each(|fact| fact.put(local)))
                    .await
        {
            warn!(%error, "cannot copy a subscription's record to storage.data");
        }
    }
}

//! Discovery of partitions that are added to a topic while it is consumed.
//!
//! Servers do not announce new partitions, so the consumer polls for them like other Pulsar clients. A new
//! partition is consumed from its first message, because messages may have been published before it was
//! discovered.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::info;
use weir_wire::pulsar::command::InitialPosition;

use super::{Consumer, SubscribedTopic, TopicSubscriber};
use crate::error::Error;

/// The number of subscribed partitions of each partitioned topic.
pub(super) type PartitionCounts = Mutex<BTreeMap<String, usize>>;

/// A topic's name and the subscription to its new partition.
pub(super) type NewPartition = (String, SubscribedTopic);

impl Consumer {
    /// Starts polling these topics for partitions beyond the given counts.
    pub(super) fn watch_partitions(&mut self, partitioned: Vec<(String, usize)>) {
        if partitioned.is_empty() {
            return;
        }
        self.partitioned.lock().extend(partitioned);
        if let Some(added_tx) = self.added_tx.take() {
            tokio::spawn(poll_partitions(self.subscriber.clone(), Arc::clone(&self.partitioned), added_tx));
        }
    }

    /// Attaches a new partition, unless its topic was closed in the meantime.
    pub(super) fn attach_partition(&mut self, (topic, started): NewPartition) {
        if self.partitioned.lock().contains_key(&topic) {
            self.attach(started);
        }
    }
}

/// Polls for new partitions until the consumer is dropped.
async fn poll_partitions(
    subscriber: TopicSubscriber,
    partitioned: Arc<PartitionCounts>,
    added_tx: mpsc::Sender<NewPartition>,
) {
    loop {
        tokio::select! {
            () = sleep(subscriber.client.partitions_period()) => {}
            () = added_tx.closed() => return,
        }
        let known = partitioned.lock().clone();
        for (topic, partitions) in known {
            if let Err(error) =
                subscribe_new_partitions(&subscriber, &partitioned, &added_tx, &topic, partitions).await
            {
                info!(topic, %error, "cannot consume new partitions yet; will retry");
            }
        }
    }
}

async fn subscribe_new_partitions(
    subscriber: &TopicSubscriber,
    partitioned: &PartitionCounts,
    added_tx: &mpsc::Sender<NewPartition>,
    topic: &str,
    known: usize,
) -> Result<(), Error> {
    let names = subscriber.client.partitions(topic, false).await?;
    for (index, name) in names.iter().enumerate().skip(known) {
        let started = subscriber.start(name, InitialPosition::Earliest).await.1?;
        if let Some(partitions) = partitioned.lock().get_mut(topic) {
            *partitions = index + 1;
        }
        // If the consumer was dropped, dropping the new subscription closes it.
        drop(added_tx.send((topic.to_owned(), started)).await);
    }
    Ok(())
}

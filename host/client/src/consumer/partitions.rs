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

use super::{Consumer, Started, Starter};
use crate::error::Error;

/// The number of subscribed partitions of each partitioned topic.
pub(super) type Partitioned = Mutex<BTreeMap<String, usize>>;

/// A topic's name and the subscription to its new partition.
pub(super) type Added = (String, Started);

impl Consumer {
    /// Starts polling these topics for partitions beyond the given counts.
    pub(super) fn look_for_partitions(&mut self, partitioned: Vec<(String, usize)>) {
        if partitioned.is_empty() {
            return;
        }
        self.partitioned.lock().extend(partitioned);
        if let Some(adding) = self.adding.take() {
            tokio::spawn(follow(self.starter.clone(), Arc::clone(&self.partitioned), adding));
        }
    }

    /// Attaches a new partition, unless its topic was closed in the meantime.
    pub(super) fn take_in(&mut self, (topic, started): Added) {
        if self.partitioned.lock().contains_key(&topic) {
            self.attach(started);
        }
    }
}

/// Polls for new partitions until the consumer is dropped.
async fn follow(starter: Starter, partitioned: Arc<Partitioned>, adding: mpsc::Sender<Added>) {
    loop {
        tokio::select! {
            () = sleep(starter.client.partitions_period()) => {}
            () = adding.closed() => return,
        }
        let known = partitioned.lock().clone();
        for (topic, partitions) in known {
            if let Err(error) = add(&starter, &partitioned, &adding, &topic, partitions).await {
                info!(topic, %error, "cannot consume new partitions yet; will retry");
            }
        }
    }
}

async fn add(
    starter: &Starter,
    partitioned: &Partitioned,
    adding: &mpsc::Sender<Added>,
    topic: &str,
    known: usize,
) -> Result<(), Error> {
    let names = starter.client.partitions(topic, false).await?;
    for (index, name) in names.iter().enumerate().skip(known) {
        let started = starter.start(name, InitialPosition::Earliest).await.1?;
        if let Some(partitions) = partitioned.lock().get_mut(topic) {
            *partitions = index + 1;
        }
        // If the consumer was dropped, dropping the new subscription closes it.
        drop(adding.send((topic.to_owned(), started)).await);
    }
    Ok(())
}

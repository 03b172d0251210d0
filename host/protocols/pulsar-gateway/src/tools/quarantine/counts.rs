//! The size of each quarantine, which is the backlog of its dead-letter topic.
//!
//! The instances keep one list of the quarantines that may have messages, and each asks the cluster for their sizes. If two
//! write the list at once, the one whose addition is lost repeats it in its next round.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::debug;
use weir_inspect::{ToolError, TopicStats};
use weir_types::TopicName;

use crate::Gateway;
use crate::delivery::dead_letter::{self, SUBSCRIPTION};

/// Where the shared state has the list.
const FOLDER: &str = "quarantines";
const LIST: &str = "known";

/// Interval between rounds, unless this instance changes a quarantine.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);

/// Pause after each measurement, which limits the load on the admin API.
const MEASUREMENT_PAUSE: Duration = Duration::from_millis(100);

const MAX_QUARANTINES: usize = 10_000;

/// A topic without its partition suffix, and a subscription.
type Key = (TopicName, String);

/// What an instance knows of the size of a quarantine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuarantineSize {
    /// The backlog at the last measurement, plus the messages that this instance has quarantined since. Each chunk and
    /// each duplicate in the backlog counts.
    pub messages: u64,
    /// False until the cluster has told the backlog, which needs admin access.
    pub is_measured: bool,
}

impl QuarantineSize {
    const EMPTY: Self = Self { messages: 0, is_measured: true };
}

#[derive(Default)]
pub(crate) struct Quarantines {
    sizes: Mutex<BTreeMap<Key, QuarantineSize>>,
    changed: Notify,
}

impl Quarantines {
    /// Notes that a quarantine is in use, and that this instance has added some messages to it.
    pub(crate) fn add(&self, topic: &TopicName, subscription: &str, messages: u64) {
        let (mut sizes, key) = (self.sizes.lock(), (topic.base(), subscription.to_owned()));
        if sizes.len() < MAX_QUARANTINES || sizes.contains_key(&key) {
            sizes.entry(key).or_default().messages += messages;
        }
        self.changed.notify_one();
    }

    /// Adds the quarantines of the stored list, removes the empty ones, and returns what the list should be.
    fn merge(&self, stored: &BTreeSet<Key>) -> BTreeSet<Key> {
        let mut sizes = self.sizes.lock();
        for key in stored {
            if sizes.len() < MAX_QUARANTINES {
                sizes.entry(key.clone()).or_default();
            }
        }
        sizes.retain(|_, size| *size != QuarantineSize::EMPTY);
        sizes.keys().cloned().collect()
    }

    /// Records a backlog that was requested while the size was `before`. Letters that were added meanwhile may be missing
    /// from it, so they count again until the next round.
    fn set_backlog(&self, key: &Key, before: QuarantineSize, backlog: u64) {
        if let Some(size) = self.sizes.lock().get_mut(key) {
            *size = QuarantineSize { messages: backlog + size.messages - before.messages, is_measured: true };
        }
    }
}

impl Gateway {
    /// Returns the quarantines that have messages, by topic and subscription.
    pub fn quarantine_sizes(&self) -> BTreeMap<(TopicName, String), QuarantineSize> {
        let mut sizes = self.quarantines.sizes.lock().clone();
        sizes.retain(|_, size| size.messages > 0);
        sizes
    }

    /// Has the quarantines measured again, because messages may have left one.
    pub fn measure_quarantines_soon(&self) {
        self.quarantines.changed.notify_one();
    }

    /// Keeps the sizes current. Never returns.
    pub(crate) async fn watch_quarantines(self: Arc<Self>) {
        if !self.has_admin_url {
            return std::future::pending().await;
        }
        self.shared_state.loaded().await;
        loop {
            self.share_quarantines().await;
            let sizes = self.quarantines.sizes.lock().clone();
            for (key, before) in sizes {
                match self.quarantine_backlog(&key).await {
                    Ok(backlog) => self.quarantines.set_backlog(&key, before, backlog),
                    // The status reports an outage of the admin API.
                    Err(error) => debug!(%error, "cannot measure a quarantine"),
                }
                sleep(MEASUREMENT_PAUSE).await;
            }
            // Later, another instance could have filled it again.
            if self.quarantines.sizes.lock().values().any(|size| *size == QuarantineSize::EMPTY) {
                self.share_quarantines().await;
            }
            let _elapsed = timeout(ROUND_INTERVAL, self.quarantines.changed.notified()).await;
        }
    }

    async fn share_quarantines(&self) {
        let stores = self.shared_state.stores();
        let shared = async {
            let lists = stores.posted::<Vec<Key>>(FOLDER, Duration::MAX).await?;
            let stored = BTreeSet::from_iter(lists.into_iter().flatten());
            let wanted = self.quarantines.merge(&stored);
            if wanted != stored {
                stores.post(FOLDER, LIST, wanted).await?;
            }
            io::Result::Ok(())
        };
        if let Err(error) = shared.await {
            // The status reports an outage of the store.
            debug!(%error, "cannot share the list of quarantines");
        }
    }

    async fn quarantine_backlog(&self, (topic, subscription): &Key) -> Result<u64, ToolError> {
        let letters = dead_letter::topic_of(topic, subscription)?;
        let letters = dead_letter::stored_in(&letters, self.partitions(&letters).await?);
        let stats: Option<TopicStats> = self.rest.get(&letters, &["stats"]).await?;
        let stats = stats.and_then(|mut stats| stats.subscriptions.remove(SUBSCRIPTION));
        Ok(stats.map_or(0, |stats| stats.backlog))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarantine_stays_listed_until_it_is_known_to_be_empty() {
        let (quarantines, key) = (Quarantines::default(), (TopicName::new("t").unwrap(), "s".to_owned()));
        let (stored, size) = (BTreeSet::from([key.clone()]), || quarantines.sizes.lock()[&key]);
        assert_eq!(quarantines.merge(&stored), stored, "another instance has listed it");
        assert_eq!(quarantines.merge(&BTreeSet::new()), stored, "a lost addition is repeated");

        let before = size();
        quarantines.add(&key.0.with_partition(1), "s", 2);
        quarantines.set_backlog(&key, before, 0);
        assert_eq!(size(), QuarantineSize { messages: 2, is_measured: true });
        assert_eq!(quarantines.merge(&stored), stored, "the backlog was read before those letters");

        quarantines.set_backlog(&key, size(), 0);
        assert_eq!(quarantines.merge(&stored), BTreeSet::new());
    }
}

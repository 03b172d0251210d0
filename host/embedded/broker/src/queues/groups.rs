//! Stored state of consumer groups: their offsets and saved subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_store::TopicId;

use super::Queues;
use crate::error::BrokerError;

const SUBSCRIPTIONS: &str = "queue-subscriptions";

impl Queues {
    /// Returns the groups that have a committed offset.
    pub fn groups(&self) -> BTreeSet<Arc<str>> {
        self.offsets.groups(&self.internal_queues())
    }

    /// Returns the topics in which a group has a committed offset.
    pub fn topics_of(&self, group: &str) -> BTreeSet<String> {
        let queues = self.offsets.queues_of(group, &self.internal_queues());
        let topics = self.topics.read();
        queues.iter().filter_map(|id| Some(topics.by_queue.get(id)?.0.name.clone())).collect()
    }

    /// Durably deletes all offsets of a group. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if the store cannot be written. Some offsets may already have been deleted.
    pub fn delete_offsets(&self, group: &str) -> Result<(), BrokerError> {
        let queues = self.offsets.queues_of(group, &self.internal_queues());
        queues.into_iter().try_for_each(|queue| self.offsets.delete(group, queue))
    }

    /// Returns the queues whose offsets the broker uses internally. See [`retain_for`](Self::retain_for).
    fn internal_queues(&self) -> Vec<TopicId> {
        let names: Vec<String> = self.retained_for.lock().keys().cloned().collect();
        let topics: Vec<_> = names.iter().filter_map(|name| self.topic(name)).collect();
        topics.iter().flat_map(|topic| &topic.queues).map(|queue| queue.id).collect()
    }

    /// Returns the saved subscriptions by group. Blocks on disk I/O.
    pub fn saved_subscriptions<T: DeserializeOwned>(&self) -> Result<Vec<(String, T)>, BrokerError> {
        Ok(self.records.scan(SUBSCRIPTIONS, "")?)
    }

    /// Saves the subscriptions of groups, and deletes those of groups with `None`. Blocks on disk I/O.
    pub fn save_subscriptions<T: Serialize>(
        &self,
        groups: &[(String, Option<T>)],
    ) -> Result<(), BrokerError> {
        let saved = groups.iter().filter_map(|(group, saved)| Some((group.clone(), saved.as_ref()?)));
        let mut saved = saved.peekable();
        if saved.peek().is_some() {
            self.records.put_all(SUBSCRIPTIONS, saved)?;
        }
        let mut deleted = groups.iter().filter(|(_, saved)| saved.is_none());
        Ok(deleted.try_for_each(|(group, _)| self.records.delete(SUBSCRIPTIONS, group))?)
    }
}

//! The records of durable subscriptions, for what changes too rarely to be part of the cursor.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_store::{Records, TopicId};

use crate::error::BrokerError;

/// A table with a value for each subscription. The default value has no record. All methods block on disk I/O.
pub(crate) struct SubscriptionTable<T> {
    name: &'static str,
    values: PhantomData<T>,
}

fn prefix(topic: TopicId) -> String {
    format!("{:016x} ", topic.0)
}

impl<T: Default + PartialEq + Serialize + DeserializeOwned> SubscriptionTable<T> {
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, values: PhantomData }
    }

    /// Returns the values of a topic's subscriptions, by their names.
    pub(super) fn read(&self, records: &Records, topic: TopicId) -> Result<BTreeMap<String, T>, BrokerError> {
        let prefix = prefix(topic);
        let found = records.scan::<T>(self.name, &prefix)?;
        Ok(found.into_iter().map(|(key, value)| (key[prefix.len()..].to_owned(), value)).collect())
    }

    pub(super) fn get(
        &self,
        records: &Records,
        topic: TopicId,
        subscription: &str,
    ) -> Result<T, BrokerError> {
        Ok(records.get(self.name, &(prefix(topic) + subscription))?.unwrap_or_default())
    }

    pub(crate) fn write(
        &self,
        records: &Records,
        topic: TopicId,
        subscription: &str,
        value: &T,
    ) -> Result<(), BrokerError> {
        let key = prefix(topic) + subscription;
        if *value != T::default() {
            records.put(self.name, &key, value)?;
        } else if records.get::<T>(self.name, &key)?.is_some() {
            records.delete(self.name, &key)?;
        }
        Ok(())
    }

    /// Deletes the records of all subscriptions of a topic.
    pub(crate) fn delete_all(&self, records: &Records, topic: TopicId) -> Result<(), BrokerError> {
        Ok(records.delete_all(self.name, &prefix(topic))?)
    }
}

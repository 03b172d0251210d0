//! Subscription properties. They are set at creation or later over REST, and filters can read them.
//!
//! They are stored in a separate record, because the cursor is rewritten for every acknowledgement.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_store::{Records, TopicId};

use super::Subscription;
use super::consumer_filter::FilterSource;
use crate::error::BrokerError;

/// A subscription's properties. The limits for topic properties apply.
pub(crate) type Properties = BTreeMap<String, String>;

const TABLE: &str = "subscription-properties";

fn prefix(topic: TopicId) -> String {
    format!("{:016x} ", topic.0)
}

pub(crate) fn read_properties(
    records: &Records,
    topic: TopicId,
) -> Result<BTreeMap<String, Properties>, BrokerError> {
    let prefix = prefix(topic);
    let found = records.scan::<Properties>(TABLE, &prefix)?;
    Ok(found.into_iter().map(|(key, properties)| (key[prefix.len()..].to_owned(), properties)).collect())
}

/// Writes a subscription's properties, or deletes the record if there are none. Blocks on disk I/O.
pub(crate) fn write_properties(
    records: &Records,
    topic: TopicId,
    subscription: &str,
    properties: &Properties,
) -> Result<(), BrokerError> {
    let key = prefix(topic) + subscription;
    if !properties.is_empty() {
        records.put(TABLE, &key, properties)?;
    } else if records.get::<Properties>(TABLE, &key)?.is_some() {
        records.delete(TABLE, &key)?;
    }
    Ok(())
}

pub(crate) fn delete_properties(records: &Records, topic: TopicId) -> Result<(), BrokerError> {
    Ok(records.delete_all(TABLE, &prefix(topic))?)
}

impl Subscription {
    pub(crate) fn properties(&self) -> Arc<Properties> {
        Arc::clone(&self.properties.lock())
    }

    /// Replaces the properties. The caller must hold the topic's change lock. Blocks on disk I/O.
    pub(crate) fn set_properties(&self, properties: Properties) -> Result<(), BrokerError> {
        if self.durable {
            write_properties(&self.topic.context.records, self.topic.id, &self.name, &properties)?;
        }
        let stored = self.topic.context.consumer_filters.restore(&self.topic.name, &properties);
        *self.properties.lock() = Arc::new(properties);
        let mut state = self.state.lock();
        if stored.is_some() || matches!(self.filter_source(), FilterSource::Stored(_)) {
            self.set_filter_source(&mut state, stored.map_or(FilterSource::None, FilterSource::Stored));
        }
        Ok(())
    }
}

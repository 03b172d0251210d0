//! Admin calls that read stored messages.

use reqwest::Method;

use super::model::{Binding, StoredMessages};
use super::pulsar::join;
use super::{Admin, AdminError};

/// Selects the most recent messages of a topic that meet all given conditions.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct MessageQuery<'a> {
    /// A topic, with all its partitions, or one partition.
    pub topic: &'a str,
    /// The maximum number of messages, from 1 to 10,000.
    pub count: u64,
    /// The id of the only message to return, or of a batch.
    pub message: Option<&'a str>,
    /// The key that a message must have.
    pub key: Option<&'a str>,
    /// Properties that it must have.
    pub properties: &'a [(String, String)],
    /// Text that its payload must contain.
    pub payload: Option<&'a str>,
    /// A role whose required bindings apply, in addition to the caller's. The conditions see their result.
    pub role: Option<&'a str>,
}

impl<'a> MessageQuery<'a> {
    /// Selects the last ten messages of a topic.
    pub fn new(topic: &'a str) -> Self {
        Self { topic, count: 10, ..Self::default() }
    }

    /// Sets the maximum number of messages.
    #[must_use]
    pub fn count(self, count: u64) -> Self {
        Self { count, ..self }
    }
}

impl Admin {
    /// Returns recent stored messages with their schemas, and each payload and key as filters decode them. No
    /// subscription is affected.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn messages(&self, query: &MessageQuery<'_>) -> Result<StoredMessages, AdminError> {
        let (count, properties) = (query.count.to_string(), join(query.properties));
        let mut pairs = vec![("topic", query.topic), ("count", &count), ("properties", &properties)];
        pairs.extend(query.message.map(|id| ("message", id)));
        pairs.extend(query.role.map(|role| ("as", role)));
        pairs.extend(query.key.map(|key| ("key", key)));
        pairs.extend(query.payload.map(|text| ("payload", text)));
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "messages"], &pairs)).await
    }

    /// Returns warnings about a binding: its topic does not exist, an expression does not fit the topic's schema,
    /// or recent messages lack a property or are all rejected. Does not set the binding.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn check_binding(&self, binding: &Binding) -> Result<Vec<String>, AdminError> {
        self.fetch_json(self.call(Method::POST, &["weir", "v1", "bindings", "check"], &[]).json(binding))
            .await
    }
}

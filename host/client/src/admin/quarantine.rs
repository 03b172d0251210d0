//! Admin calls for quarantined messages.

use reqwest::Method;

use super::model::{QuarantineChanged, QuarantinePage, QuarantinedMessage};
use super::{Admin, AdminError};

const QUARANTINE: [&str; 3] = ["weir", "v1", "quarantine"];

/// A selection of quarantined messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuarantineTarget<'a> {
    /// All quarantined messages of the subscription.
    All,
    /// The message with this id: `ledger:entry:partition`, followed by the batch index if needed.
    Message(&'a str),
}

impl Admin {
    /// Lists up to `limit` quarantined messages of a topic, across all its partitions, for one subscription
    /// or for all. To get the next page, pass the previous page's `next`.
    ///
    /// # Errors
    /// 404 if the topic or subscription does not exist. See [`AdminError`].
    pub async fn quarantine(
        &self,
        topic: &str,
        subscription: Option<&str>,
        next: Option<&str>,
        limit: usize,
    ) -> Result<QuarantinePage, AdminError> {
        let limit = limit.to_string();
        let optional = [("subscription", subscription), ("after", next), ("limit", Some(limit.as_str()))];
        let optional = optional.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let query: Vec<(&str, &str)> = [("topic", topic)].into_iter().chain(optional).collect();
        self.fetch_json(self.call(Method::GET, &QUARANTINE, &query)).await
    }

    /// Returns one quarantined message with its content.
    ///
    /// # Errors
    /// 400 if the id matches several messages. 404 if the message is not quarantined. See [`AdminError`].
    pub async fn quarantined_message(
        &self,
        topic: &str,
        subscription: &str,
        message: &str,
    ) -> Result<QuarantinedMessage, AdminError> {
        let [a, b, c] = QUARANTINE;
        let query = [("topic", topic), ("subscription", subscription), ("message", message)];
        self.fetch_json(self.call(Method::GET, &[a, b, c, "message"], &query)).await
    }

    /// Releases quarantined messages, so that the active filters evaluate them again.
    ///
    /// # Errors
    /// 401 if a token is required. 404 if the message is not quarantined. 503 if the server cannot write to
    /// storage. See [`AdminError`].
    pub async fn release_quarantined(
        &self,
        topic: &str,
        subscription: &str,
        target: QuarantineTarget<'_>,
    ) -> Result<QuarantineChanged, AdminError> {
        self.change_quarantine("release", topic, subscription, target, self.quota_option()).await
    }

    /// Publishes a gateway's quarantined messages to the topic `to`, and removes them from the quarantine. With
    /// `force`, that may be the topic that they came from, or lack its required bindings.
    ///
    /// # Errors
    /// 403 if the caller may not produce to `to`. 404 if the message is not quarantined. 409 if `to` is not allowed,
    /// or the server is not a gateway. 422 or 503 if some messages stay in quarantine. See [`AdminError`].
    pub async fn release_quarantined_to(
        &self,
        topic: &str,
        subscription: &str,
        target: QuarantineTarget<'_>,
        to: &str,
        force: bool,
    ) -> Result<QuarantineChanged, AdminError> {
        let more = [("to", to), ("force", if force { "true" } else { "false" })];
        self.change_quarantine("release", topic, subscription, target, &more).await
    }

    /// Drops quarantined messages by acknowledging them permanently.
    ///
    /// # Errors
    /// Same as [`release_quarantined`](Self::release_quarantined).
    pub async fn drop_quarantined(
        &self,
        topic: &str,
        subscription: &str,
        target: QuarantineTarget<'_>,
    ) -> Result<QuarantineChanged, AdminError> {
        self.change_quarantine("drop", topic, subscription, target, &[]).await
    }

    async fn change_quarantine(
        &self,
        action: &str,
        topic: &str,
        subscription: &str,
        target: QuarantineTarget<'_>,
        more: &[(&str, &str)],
    ) -> Result<QuarantineChanged, AdminError> {
        let [a, b, c] = QUARANTINE;
        let target = match target {
            QuarantineTarget::All => ("all", "true"),
            QuarantineTarget::Message(id) => ("message", id),
        };
        let query = [&[("topic", topic), ("subscription", subscription), target], more].concat();
        self.fetch_json(self.call(Method::POST, &[a, b, c, action], &query)).await
    }
}

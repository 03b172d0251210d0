//! Admin calls for subscriptions. They also work on a gateway, and apply to all partitions of a topic.

use reqwest::Method;

use super::model::{Recovery, SubscriptionSummary};
use super::{Admin, AdminError};

const PATH: &[&str] = &["weir", "v1", "subscriptions"];

impl Admin {
    /// Lists the subscriptions of a topic, sorted by name.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn subscriptions(&self, topic: &str) -> Result<Vec<SubscriptionSummary>, AdminError> {
        self.fetch_json(self.call(Method::GET, PATH, &[("topic", topic)])).await
    }

    /// Moves a subscription to `earliest`, `latest`, a time in milliseconds since the Unix epoch, or message
    /// ids separated by commas. An id moves only its own partition. Consumers reconnect.
    ///
    /// # Errors
    /// 409 if a time or id would skip unacknowledged messages, unless `force` is set.
    /// 404 if the topic or subscription does not exist. See [`AdminError`].
    pub async fn rewind_subscription(
        &self,
        topic: &str,
        subscription: &str,
        to: &str,
        force: bool,
    ) -> Result<(), AdminError> {
        let query = [
            ("topic", topic),
            ("subscription", subscription),
            ("position", to),
            ("force", &force.to_string()),
        ];
        let query = [&query, self.quota_option()].concat();
        self.execute(self.call(Method::POST, &[PATH, &["rewind"]].concat(), &query)).await
    }

    /// Returns the messages that a subscription has missed since a time, in milliseconds since the Unix epoch. It starts at
    /// `position`, which is as for a rewind, or else at the messages published since then.
    ///
    /// The result also has a rewind for a filtered retry topic. The recovery is complete unless it has a warning, or a
    /// rewind is `busy`, or has a `problem` or `missing` messages.
    ///
    /// # Errors
    /// 404 if the topic or subscription does not exist. 409 if the backlog would exceed a quota. See [`AdminError`].
    pub async fn recover_subscription(
        &self,
        topic: &str,
        subscription: &str,
        since: u64,
        position: Option<&str>,
    ) -> Result<Recovery, AdminError> {
        let since = since.to_string();
        let mut query = vec![("topic", topic), ("subscription", subscription), ("since", &since)];
        query.extend(position.map(|position| ("position", position)));
        query.extend(self.quota_option());
        self.fetch_json(self.call(Method::POST, &[PATH, &["recover"]].concat(), &query)).await
    }

    /// Sets whether a rewind, a recovery or a release from quarantine may make a backlog exceed a quota of the cluster.
    #[must_use]
    pub fn ignoring_quota(self, ignores_quota: bool) -> Self {
        Self { ignores_quota, ..self }
    }

    pub(super) fn quota_option(&self) -> &'static [(&'static str, &'static str)] {
        if self.ignores_quota { &[("ignore-quota", "true")] } else { &[] }
    }

    /// Stops delivery to a subscription on all instances, also from its retry topic, until it is resumed. It keeps its backlog.
    ///
    /// # Errors
    /// 404 if the topic or subscription does not exist. See [`AdminError`].
    pub async fn pause_subscription(&self, topic: &str, subscription: &str) -> Result<(), AdminError> {
        self.control("pause", &[("topic", topic), ("subscription", subscription)]).await
    }

    /// Ends the pause of a subscription.
    ///
    /// # Errors
    /// As for [`pause_subscription`](Self::pause_subscription).
    pub async fn resume_subscription(&self, topic: &str, subscription: &str) -> Result<(), AdminError> {
        self.control("resume", &[("topic", topic), ("subscription", subscription)]).await
    }

    /// Like [`pause_subscription`](Self::pause_subscription), for a RocketMQ `topic@group`.
    ///
    /// # Errors
    /// 404 if the group has neither consumers nor offsets on the topic. See [`AdminError`].
    pub async fn pause_group(&self, group: &str) -> Result<(), AdminError> {
        self.control("pause", &[("group", group)]).await
    }

    /// Ends the pause of a RocketMQ `topic@group`.
    ///
    /// # Errors
    /// As for [`pause_group`](Self::pause_group).
    pub async fn resume_group(&self, group: &str) -> Result<(), AdminError> {
        self.control("resume", &[("group", group)]).await
    }

    async fn control(&self, action: &str, query: &[(&str, &str)]) -> Result<(), AdminError> {
        self.execute(self.call(Method::POST, &[PATH, &[action]].concat(), query)).await
    }

    /// Deletes a subscription with its backlog, and ends its pause. `force` disconnects its consumers.
    ///
    /// # Errors
    /// 404 if the topic or subscription does not exist. 412 if it has consumers. See [`AdminError`].
    pub async fn delete_subscription(
        &self,
        topic: &str,
        subscription: &str,
        force: bool,
    ) -> Result<(), AdminError> {
        let query = [("topic", topic), ("subscription", subscription), ("force", &force.to_string())];
        self.execute(self.call(Method::DELETE, PATH, &query)).await
    }

    /// Makes a subscription serve a role, and the roles that required bindings treat alike.
    ///
    /// # Errors
    /// 404 if it does not exist. 412 if it has consumers. See [`AdminError`].
    pub async fn assign_subscription(
        &self,
        topic: &str,
        subscription: &str,
        role: &str,
    ) -> Result<(), AdminError> {
        let query = [("topic", topic), ("subscription", subscription), ("role", role)];
        self.execute(self.call(Method::POST, &[PATH, &["assign"]].concat(), &query)).await
    }
}

//! Rollbacks that also say how to recover the messages which the undone state has rejected.

use reqwest::Method;
use serde::de::DeserializeOwned;

use super::model::{Binding, RestoredBinding, RestoredTable, Rollback, RolledBack};
use super::weir::selector;
use super::{Admin, AdminError};

impl Admin {
    /// Sets whether its rollbacks also return the messages that subscriptions have missed to them. Each
    /// [rewind](super::model::Rewind) then has its result. Like `for-rewind`, that makes the rollback of a binding safe to repeat.
    #[must_use]
    pub fn recovering(self, recovers: bool) -> Self {
        Self { recovers, ..self }
    }

    /// Restores an ordinary or required binding as it was after the change with the number `to`, or before its last change.
    ///
    /// # Errors
    /// 409 if there is nothing to undo. Otherwise as [`put_binding`](Self::put_binding).
    pub async fn roll_back_binding(
        &self,
        binding: &Binding,
        to: Option<u64>,
    ) -> Result<Rollback<RestoredBinding>, AdminError> {
        self.restore(&["bindings"], &selector(binding), to.map(|number| number.to_string()).as_deref()).await
    }

    /// Like [`roll_back_binding`](Self::roll_back_binding), for a caller that will run the rewinds. It is safe to repeat:
    /// with `to`, the binding may be in that state already, and without it, a rollback is not undone.
    ///
    /// # Errors
    /// Also 409 if `to` is `None` and the last change was a rollback.
    pub async fn roll_back_binding_for_rewind(
        &self,
        binding: &Binding,
        to: Option<u64>,
    ) -> Result<Rollback<RestoredBinding>, AdminError> {
        let query = [selector(binding), vec![("for-rewind", "true")]].concat();
        self.restore(&["bindings"], &query, to.map(|number| number.to_string()).as_deref()).await
    }

    /// Restores the previous configuration of a class, and keeps its version. A repetition goes further back.
    ///
    /// # Errors
    /// 409 if no previous configuration is stored, and 422 if the active version rejects it. See [`AdminError`].
    pub async fn roll_back_extension_config(&self, class: &str) -> Result<Rollback<RolledBack>, AdminError> {
        self.restore(&["extensions", class], &[("config", "true")], None).await
    }

    /// Restores the earlier configuration of a class that has this SHA-256, of which eight digits suffice. The field
    /// `config-history` of the [extension](Self::extension) lists them. The call is safe to repeat.
    ///
    /// # Errors
    /// 422 if no such configuration is retained, or the active version rejects it. See [`AdminError`].
    pub async fn roll_back_extension_config_to(
        &self,
        class: &str,
        to: &str,
    ) -> Result<Rollback<RolledBack>, AdminError> {
        self.restore(&["extensions", class], &[("config", "true")], Some(to)).await
    }

    /// Runs one of the rewinds that a rollback has returned, and checks that
    /// no cumulative acknowledgement undoes it.
    ///
    /// # Errors
    /// 412 with what is left to do, if the subscription has moved but the check has failed. Otherwise as
    /// [`rewind_subscription`](Self::rewind_subscription).
    pub async fn rewind_and_verify(
        &self,
        topic: &str,
        subscription: &str,
        to: &str,
    ) -> Result<(), AdminError> {
        let query = [("topic", topic), ("subscription", subscription), ("position", to), ("verify", "true")];
        self.execute(self.call(Method::POST, &["weir", "v1", "subscriptions", "rewind"], &query)).await
    }

    /// Restores the retained version `to` of a class, or else the previous one. With `to`, the call is safe to repeat.
    /// The version that was rolled back can be registered again only with `force`.
    ///
    /// With `force`, the rollback proceeds even if that version rejects a binding's configuration. That binding's
    /// messages then wait.
    ///
    /// # Errors
    /// 404 if the class is not registered. 409 if no such version is retained. 422 if it is no longer usable. See
    /// [`AdminError`].
    pub async fn roll_back_extension(
        &self,
        class: &str,
        to: Option<&str>,
        force: bool,
    ) -> Result<Rollback<RolledBack>, AdminError> {
        self.restore(&["extensions", class], force.then_some(("force", "true")).as_slice(), to).await
    }

    /// Restores the retained version `to` of a table, or else the previous one. With `to`, the call is safe to repeat.
    /// An instance that does not confirm it is part of the result.
    ///
    /// # Errors
    /// 409 if there is no such version. See [`AdminError`].
    pub async fn roll_back_table(
        &self,
        name: &str,
        to: Option<&str>,
    ) -> Result<Rollback<RestoredTable>, AdminError> {
        self.restore(&["tables", name], &[("allow-unconfirmed", "true")], to).await
    }

    async fn restore<T: DeserializeOwned>(
        &self,
        subject: &[&str],
        query: &[(&str, &str)],
        to: Option<&str>,
    ) -> Result<T, AdminError> {
        let options = [to.map(|to| ("to", to)), self.recovers.then_some(("recover", "true"))];
        let query = Vec::from_iter(query.iter().copied().chain(options.into_iter().flatten()));
        let call = self.call(Method::POST, &[&["weir", "v1"], subject, &["rollback"]].concat(), &query);
        self.fetch_json(call).await
    }
}

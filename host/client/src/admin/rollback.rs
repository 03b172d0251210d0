//! Rollbacks that also say how to recover the messages which the undone state has rejected.

use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;

use super::model::{BindingDetails, RestoredBinding, RestoredTable, Rollback, RolledBack};
use super::weir::selector;
use super::{Admin, AdminError, REGISTER_TIMEOUT};

impl Admin {
    /// Restores an ordinary or required binding as it was after the change with the number `to`, or before its last change.
    ///
    /// # Errors
    /// As [`roll_back_binding`](Self::roll_back_binding).
    pub async fn restore_binding(
        &self,
        binding: &BindingDetails,
        to: Option<u64>,
    ) -> Result<Rollback<RestoredBinding>, AdminError> {
        let query = match &binding.required {
            Some(name) => vec![("required", name.as_str())],
            None => selector(&binding.binding),
        };
        self.restore(&["bindings"], &query, to.map(|number| number.to_string()).as_deref()).await
    }

    /// Restores the retained version `to` of a class, or else the previous one. With `to`, the call is safe to repeat.
    ///
    /// # Errors
    /// As [`roll_back_extension`](Self::roll_back_extension).
    pub async fn restore_extension(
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
    pub async fn restore_table(
        &self,
        name: &str,
        to: Option<&str>,
    ) -> Result<Rollback<RestoredTable>, AdminError> {
        match self.restore(&["tables", name], &[("allow-unconfirmed", "true")], to).await {
            // An older server does not know the parameter.
            Err(error) if error.status() == Some(StatusCode::BAD_REQUEST) => {
                self.restore(&["tables", name], &[], to).await
            }
            result => result,
        }
    }

    async fn restore<T: DeserializeOwned>(
        &self,
        subject: &[&str],
        query: &[(&str, &str)],
        to: Option<&str>,
    ) -> Result<T, AdminError> {
        let query = [query, to.map(|to| ("to", to)).as_slice()].concat();
        let mut call = self.call(Method::POST, &[&["weir", "v1"], subject, &["rollback"]].concat(), &query);
        call.timeout = REGISTER_TIMEOUT;
        self.fetch_json(call).await
    }
}

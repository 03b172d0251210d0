//! Admin calls that change a binding with a report, and that undo changes.

use reqwest::Method;

use super::model::{Binding, BindingChange, BindingDetails, BindingRevision, BindingRollback};
use super::weir::selector;
use super::{Admin, AdminError};

impl Admin {
    /// Like [`put_binding_details`](Self::put_binding_details), and says what has changed. With `expected`, the
    /// existing binding must have that revision, or not exist if it is `none`.
    ///
    /// # Errors
    /// As `put_binding`. 412 for another revision. 405 from an older server.
    pub async fn change_binding(
        &self,
        binding: &BindingDetails,
        expected: Option<&str>,
    ) -> Result<BindingChange, AdminError> {
        let query = Vec::from_iter(expected.map(|revision| ("expect", revision)));
        self.fetch_json(self.call(Method::POST, &["weir", "v1", "bindings"], &query).json(binding)).await
    }

    /// Returns the last hundred changes of the binding with this target and subscription, oldest first.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn binding_history(&self, binding: &Binding) -> Result<Vec<BindingRevision>, AdminError> {
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "bindings", "history"], &selector(binding)))
            .await
    }

    /// Restores a binding as it was after the change with the number `to`, or before its last change.
    ///
    /// # Errors
    /// 409 if there is nothing to undo. Otherwise as `put_binding`.
    pub async fn roll_back_binding(
        &self,
        binding: &Binding,
        to: Option<u64>,
    ) -> Result<BindingRollback, AdminError> {
        let (to, mut query) = (to.map(|number| number.to_string()), selector(binding));
        query.extend(to.as_deref().map(|number| ("to", number)));
        self.fetch_json(self.call(Method::POST, &["weir", "v1", "bindings", "rollback"], &query)).await
    }
}

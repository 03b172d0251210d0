//! Admin calls that change a binding, and that list its changes.

use reqwest::Method;

use super::model::{Binding, BindingChange, BindingRevision, Overrides};
use super::weir::selector;
use super::{Admin, AdminError};

impl Admin {
    /// Creates or replaces a binding, and says what has changed. With `expected`, the
    /// existing binding must have that revision, or not exist if it is `none`.
    ///
    /// # Errors
    /// 409 if the server's configuration file defines that binding. 412 for another revision, or for a finding of its preview that is not overridden.
    /// 422 if the binding is
    /// invalid. See [`AdminError`].
    pub async fn put_binding(
        &self,
        binding: &Binding,
        expected: Option<&str>,
        overrides: Overrides,
    ) -> Result<BindingChange, AdminError> {
        let mut query = Vec::from_iter(expected.map(|revision| ("expect", revision)));
        query.extend(overrides.force.then_some(("force", "true")));
        query.extend(overrides.allow_rejects.then_some(("allow-rejects", "true")));
        self.fetch_json(self.call(Method::POST, &["weir", "v1", "bindings"], &query).json(binding)).await
    }

    /// Returns the last hundred changes of the binding with this target and subscription, or of the required binding
    /// of this name, oldest first.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn binding_history(&self, binding: &Binding) -> Result<Vec<BindingRevision>, AdminError> {
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "bindings", "history"], &selector(binding)))
            .await
    }
}

//! Admin calls for required bindings. [`Admin::change_binding`] sets one.

use reqwest::Method;
use weir_model::{BindingDetails, BindingPreview, BindingRevision, BindingRollback};

use super::{Admin, AdminError};

impl Admin {
    /// Like [`preview_binding`](Self::preview_binding), for a binding that may be a required one.
    ///
    /// # Errors
    /// As `preview_binding`.
    pub async fn preview_binding_details(
        &self,
        binding: &BindingDetails,
        count: u64,
    ) -> Result<BindingPreview, AdminError> {
        let path = ["weir", "v1", "bindings", "preview"];
        self.fetch_json(self.call(Method::POST, &path, &[("count", &count.to_string())]).json(binding)).await
    }

    /// Like [`check_binding`](Self::check_binding), for a binding that may be a required one.
    ///
    /// # Errors
    /// As `check_binding`.
    pub async fn check_binding_details(&self, binding: &BindingDetails) -> Result<Vec<String>, AdminError> {
        self.fetch_json(self.call(Method::POST, &["weir", "v1", "bindings", "check"], &[]).json(binding))
            .await
    }

    /// Removes a required binding.
    ///
    /// # Errors
    /// 404 if there is none with this name. See [`AdminError`].
    pub async fn remove_required_binding(&self, name: &str) -> Result<(), AdminError> {
        self.execute(self.call(Method::DELETE, &["weir", "v1", "bindings"], &[("required", name)])).await
    }

    /// Like [`binding_history`](Self::binding_history), for a required binding.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn required_binding_history(&self, name: &str) -> Result<Vec<BindingRevision>, AdminError> {
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "bindings", "history"], &[("required", name)]))
            .await
    }

    /// Like [`roll_back_binding`](Self::roll_back_binding), for a required binding.
    ///
    /// # Errors
    /// As `roll_back_binding`.
    pub async fn roll_back_required_binding(
        &self,
        name: &str,
        to: Option<u64>,
    ) -> Result<BindingRollback, AdminError> {
        let to = to.map(|number| number.to_string());
        let query =
            Vec::from_iter([("required", name)].into_iter().chain(to.as_deref().map(|to| ("to", to))));
        self.fetch_json(self.call(Method::POST, &["weir", "v1", "bindings", "rollback"], &query)).await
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
        self.execute(self.call(Method::POST, &["weir", "v1", "subscriptions", "assign"], &query)).await
    }
}

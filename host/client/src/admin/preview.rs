//! Admin calls that preview a change of bindings.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use weir_model::{BindingDetails, BindingDryRun, ChangePreview};

use super::{Admin, AdminError};

impl Admin {
    /// Returns what setting and removing bindings would do to each subscription, as far as the server finds that out
    /// within `timeout`, which is 1 to 300 seconds. Of a binding to remove, only what identifies it counts.
    ///
    /// # Errors
    /// Fails as the change itself would. See [`AdminError`].
    pub async fn diff_bindings(
        &self,
        set: &[BindingDetails],
        remove: &[BindingDetails],
        timeout: Duration,
    ) -> Result<ChangePreview, AdminError> {
        let remove = Vec::from_iter(remove.iter().map(|BindingDetails { binding, required, .. }| {
            json!({
                "topic": binding.topic, "pattern": binding.pattern, "group": binding.group,
                "subscription": binding.subscription, "required": required,
            })
        }));
        let mut call = self
            .call(
                Method::POST,
                &["weir", "v1", "bindings", "diff"],
                &[("timeout", &timeout.as_secs().to_string())],
            )
            .json(&json!({ "bindings": set, "remove": remove }));
        call.timeout = call.timeout.saturating_add(timeout);
        self.fetch_json(call).await
    }

    /// Like [`preview_binding_details`](Self::preview_binding_details), with the effects on each subscription.
    ///
    /// # Errors
    /// As `preview_binding_details`.
    pub async fn dry_run_binding(
        &self,
        binding: &BindingDetails,
        count: u64,
    ) -> Result<BindingDryRun, AdminError> {
        let path = ["weir", "v1", "bindings", "preview"];
        self.fetch_json(self.call(Method::POST, &path, &[("count", &count.to_string())]).json(binding)).await
    }
}

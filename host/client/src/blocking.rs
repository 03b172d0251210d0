//! Blocking admin client for synchronous code.

use tokio::runtime::{Builder, Runtime};

use crate::admin::{AdminError, Planned, Progress};
use crate::message::MessageId;

/// A blocking version of [`crate::Admin`]. Do not use it from async code.
pub struct Admin {
    admin: crate::Admin,
    runtime: Runtime,
}

impl Admin {
    /// Creates a client for the admin URL `http://host:port` or `host:port`. Does not connect yet.
    ///
    /// # Errors
    /// Returns [`AdminError::Url`] if the URL is invalid.
    ///
    /// # Panics
    /// Panics if the Tokio runtime cannot be created because the system is out of resources.
    pub fn new(url: &str, token: Option<String>) -> Result<Self, AdminError> {
        let admin = crate::Admin::new(url, token)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        Ok(Self { admin, runtime: runtime.expect("cannot create a Tokio runtime") })
    }

    /// Runs any async admin call to completion: `admin.wait(async |admin| admin.tenants().await)`.
    pub fn wait<T>(&self, call: impl AsyncFnOnce(&crate::Admin) -> T) -> T {
        self.runtime.block_on(call(&self.admin))
    }

    /// Blocking version of [`crate::Admin::trigger_offload`].
    ///
    /// # Errors
    /// Same as the async method.
    pub fn trigger_offload(&self, topic: &str, before: MessageId) -> Result<(), AdminError> {
        self.wait(async |admin| admin.trigger_offload(topic, before).await)
    }

    /// Blocking version of [`crate::Admin::trigger_offload_by_size`].
    ///
    /// # Errors
    /// Same as the async method.
    pub fn trigger_offload_by_size(&self, topic: &str, threshold: u64) -> Result<Vec<Planned>, AdminError> {
        self.wait(async |admin| admin.trigger_offload_by_size(topic, threshold).await)
    }

    /// Blocking version of [`crate::Admin::offload_status`].
    ///
    /// # Errors
    /// Same as the async method.
    pub fn offload_status(&self, topic: &str) -> Result<Vec<Progress>, AdminError> {
        self.wait(async |admin| admin.offload_status(topic).await)
    }
}

//! The admin call for the audit log.

use std::time::SystemTime;

use reqwest::Method;

use super::model::{AuditRecord, timestamp};
use super::{Admin, AdminError};

/// The audit records to return. The server has a default for each field that is not set.
#[derive(Clone, Copy, Debug, Default)]
pub struct AuditOptions<'a> {
    /// Only changes since this time.
    pub since: Option<SystemTime>,
    /// At most this many records. The newest are kept.
    pub limit: Option<u64>,
    /// Only changes to this class, binding, tenant, namespace or topic.
    pub target: Option<&'a str>,
    /// Only changes that this role made.
    pub role: Option<&'a str>,
}

impl Admin {
    /// Returns records of the audit log, oldest first.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn audit(&self, options: &AuditOptions<'_>) -> Result<Vec<AuditRecord>, AdminError> {
        let since = options.since.map(|since| timestamp(since).to_string());
        let limit = options.limit.map(|limit| limit.to_string());
        let optional = [
            ("since", since.as_deref()),
            ("limit", limit.as_deref()),
            ("target", options.target),
            ("role", options.role),
        ];
        let query: Vec<(&str, &str)> =
            optional.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "audit"], &query)).await
    }
}

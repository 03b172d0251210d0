//! Work that must not run on an async thread.

use std::sync::Arc;

use weir_registry::Registry;

use crate::Admin;
use crate::http::errors::{ApiError, ApiResult};

/// Runs a registry operation that compiles, loads or accesses the disk on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    admin: &Admin,
    work: impl FnOnce(&Arc<Registry>) -> T + Send + 'static,
) -> ApiResult<T> {
    let extensions = Arc::clone(&admin.extensions);
    let done = tokio::task::spawn_blocking(move || work(&extensions)).await;
    done.map_err(|error| ApiError::internal(format!("the operation was aborted: {error}")))
}

//! Runs commits for requests.

use std::io;
use std::sync::Arc;

use weir_plan::Instance;
use weir_store::StoreError;

use crate::Admin;
use crate::blocking::blocking;
use crate::http::errors::{ApiError, ApiResult};

/// Runs `work` on a blocking thread, and to its end even if the caller disconnects. Requests take turns, so that those
/// of one instance do not compete for a generation, and those that wait occupy no thread.
pub(crate) async fn in_turn<T: Send + 'static>(
    admin: &Admin,
    work: impl FnOnce(&Instance) -> io::Result<T> + Send + 'static,
) -> ApiResult<T> {
    let turn = Arc::clone(&admin.permits.commits).acquire_owned().await;
    let instance = admin.instance();
    let done = blocking(admin, move |_| {
        let _turn = turn;
        work(&instance)
    });
    done.await?.map_err(|error| match error.downcast::<StoreError>() {
        Ok(error) => error.into(),
        Err(error) => ApiError::internal(format!("cannot persist the change: {error}")),
    })
}

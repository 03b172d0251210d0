//! The audit record of a change that a handler awaits, such as a grant or a rewind.

use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tracing::error;
use weir_auth::Announcer;
use weir_model::recording::{Evidence, Recorder as _};

use super::errors::{ApiError, ApiResult};

/// A record in the data directory. If it is dropped, as when the caller disconnects, it says that the outcome is unknown.
/// The default records nothing.
#[must_use]
#[derive(Default)]
pub(crate) struct Announced(Option<Announcer>);

impl Announced {
    pub(super) async fn new(announcer: Announcer) -> ApiResult<Self> {
        let stored =
            spawn_blocking(move || announcer.announce(Evidence::None).map(|()| Self(Some(announcer))));
        stored.await.map_err(ApiError::internal)?.map_err(ApiError::internal)
    }

    /// Keeps the record if the change has taken effect, and deletes it otherwise.
    pub(crate) async fn finish(mut self, has_taken_effect: bool) {
        if let Some(announcer) = self.0.take()
            && let Err(error) = spawn_blocking(move || announcer.finish(has_taken_effect)).await
        {
            error!(%error, "cannot store an audit record");
        }
    }
}

impl Drop for Announced {
    fn drop(&mut self) {
        if let (Some(announcer), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn_blocking(move || announcer.interrupt());
        }
    }
}

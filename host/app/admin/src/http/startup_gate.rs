//! Startup gate for the admin server. During startup the readiness endpoint reports the current step, the
//! console's files are served, and all other requests wait briefly for startup to finish.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use tokio::sync::watch;
use tower_service::Service as _;
use weir_listing::Listing;
use weir_net::eviction::BlocksOthers;
use weir_net::memory::Pool;

use super::errors::ApiError;
use super::{auth, paths};
use crate::weir::status;
use crate::{Shared, console, relay};

/// Time that a request waits for startup to finish before it is rejected. Startup usually takes less.
const STARTUP_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Holds requests until startup has finished.
pub struct StartupGate {
    /// Current startup step, as it appears after "weir is starting: ".
    step: Mutex<&'static str>,
    /// The router and its state, once startup has finished.
    pub(crate) routes: watch::Sender<Option<(Router, Shared)>>,
    /// Memory budget for large responses. The listener needs it before the routes exist.
    pub(crate) budget: Pool,
    pub(crate) listing: OnceLock<Arc<Listing>>,
}

impl StartupGate {
    /// Creates a gate that reports the first startup step.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            step: Mutex::new("initializing"),
            routes: watch::Sender::new(None),
            budget: Pool::default(),
            listing: OnceLock::new(),
        })
    }

    /// Returns the condition under which a connection that does not read its response is closed.
    pub(crate) fn blocks_others(self: &Arc<Self>) -> BlocksOthers {
        let this = Arc::clone(self);
        Arc::new(move || {
            this.budget.has_waiters()
                || this.listing.get().is_some_and(|listing| listing.is_short_of_memory())
        })
    }

    /// Records the current startup step.
    pub fn step(&self, step: &'static str) {
        *self.step.lock() = step;
    }

    fn reason(&self) -> String {
        format!("weir is starting: {}", self.step.lock())
    }
}

/// Routes a request, first waiting for startup to finish if necessary.
pub(crate) async fn handle(State(start): State<Arc<StartupGate>>, request: Request) -> Response {
    if let Some(file) = console::files::serve(&request) {
        return file;
    }
    let routes = start.routes.borrow().clone();
    let routes = match routes {
        Some(routes) => Some(routes),
        None if paths::is_readiness_check(request.uri().path()) => {
            return status::not_ready(&start.reason()).into_response();
        }
        None => {
            let mut routes = start.routes.subscribe();
            let started = tokio::time::timeout(STARTUP_WAIT_TIMEOUT, routes.wait_for(Option::is_some)).await;
            started.ok().and_then(Result::ok).and_then(|router| router.clone())
        }
    };
    let Some((mut router, admin)) = routes else {
        return ApiError::new(StatusCode::SERVICE_UNAVAILABLE, start.reason()).into_response();
    };
    let mut request = match relay::handle(&admin, request).await {
        Ok(relay::Outcome::Own(request)) => request,
        Ok(relay::Outcome::Answered(response)) => return response,
        Err(error) => return error.into_response(),
    };
    // Normalization can load a topic, so it comes after authentication.
    let prepared = async {
        auth::authenticate(&admin, &mut request).await?;
        paths::normalize(&mut request, admin.backend().embedded()).await
    };
    match prepared.await {
        // A router is always ready and never fails.
        Ok(()) => router.call(request).await.into_response(),
        Err(error) => error.into_response(),
    }
}

//! The admin address while weir starts: who asks whether it is ready is told what is waited for, and every other call
//! waits for a moment.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use tokio::sync::watch;
use tower_service::Service as _;
use weir_broker::{Broker, Listing};

use super::errors::Refusal;
use super::{paths, status};
use crate::buffers::{BlocksOthers, BufferBudget};

/// How long a call waits for the end of the start before it is refused: most starts take less.
const PATIENCE: Duration = Duration::from_secs(5);

/// A start under way.
pub(crate) struct Start {
    /// What is being done, for the end of a sentence.
    step: Mutex<&'static str>,
    /// All addresses, once they can be served.
    served: watch::Sender<Option<(Router, Arc<Broker>)>>,
    /// Memory for large responses. The listener needs it before the routes exist.
    budget: Arc<BufferBudget>,
    listing: OnceLock<Arc<Listing>>,
}

impl Start {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            step: Mutex::new("it begins"),
            served: watch::Sender::new(None),
            budget: Arc::default(),
            listing: OnceLock::new(),
        })
    }

    pub(super) fn budget(&self) -> Arc<BufferBudget> {
        Arc::clone(&self.budget)
    }

    /// The condition under which a connection that does not read its response is closed.
    pub(super) fn blocks_others(self: &Arc<Self>) -> BlocksOthers {
        let this = Arc::clone(self);
        Arc::new(move || {
            this.budget.has_waiters()
                || this.listing.get().is_some_and(|listing| listing.is_short_of_memory())
        })
    }

    /// Notes what is done next.
    pub(crate) fn step(&self, step: &'static str) {
        *self.step.lock() = step;
    }

    /// From here on, all calls are answered.
    pub(super) fn serve(&self, router: Router, broker: Arc<Broker>, listing: Arc<Listing>) {
        self.listing.get_or_init(|| listing);
        self.served.send_replace(Some((router, broker)));
    }

    fn reason(&self) -> String {
        format!("weir is starting: {}", self.step.lock())
    }
}

/// Answers a call, or waits until that can be done.
pub(super) async fn answer(State(start): State<Arc<Start>>, mut request: Request) -> Response {
    let served = start.served.borrow().clone();
    let served = match served {
        Some(served) => Some(served),
        None if request.uri().path().trim_end_matches('/') == status::PATH => {
            return status::not_ready(&start.reason()).into_response();
        }
        None => {
            let mut served = start.served.subscribe();
            let there = tokio::time::timeout(PATIENCE, served.wait_for(Option::is_some)).await;
            there.ok().and_then(Result::ok).and_then(|router| router.clone())
        }
    };
    match served {
        Some((mut router, broker)) => match paths::normalize(&mut request, &broker).await {
            // A router is always ready, and never fails.
            Ok(()) => router.call(request).await.into_response(),
            Err(refusal) => refusal.into_response(),
        },
        None => Refusal::new(StatusCode::SERVICE_UNAVAILABLE, start.reason()).into_response(),
    }
}

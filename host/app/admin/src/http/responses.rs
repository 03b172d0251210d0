//! Memory limit for admin responses.
//!
//! The size of a response is known only after its handler has run. Each GET route therefore runs a limited
//! number of handlers concurrently, and a handler holds its slot until its response has a reservation in the
//! [`Pool`].

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _, to_bytes};
use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use tokio::sync::Semaphore;
use weir_net::memory::{Pool, SMALL_BUFFER_BYTES, with_guard};

use super::errors::ApiError;
use super::signature::Operation;

/// Maximum concurrent handlers of one GET route. Further requests wait.
const MAX_HANDLERS_PER_ROUTE: usize = 8;

/// The response memory budget and the handler slots of each route.
pub(crate) struct ResponseLimits {
    budget: Pool,
    slots: HashMap<String, Semaphore>,
}

impl ResponseLimits {
    pub(crate) fn new(operations: &[Operation], budget: Pool) -> Self {
        let limited =
            operations.iter().filter(|operation| operation.method == Method::GET && !operation.is_listing);
        let slots = limited.map(|operation| (operation.path.clone(), Semaphore::new(MAX_HANDLERS_PER_ROUTE)));
        Self { budget, slots: slots.collect() }
    }
}

/// Runs the handler when its route has a free slot, and reserves memory for a large response until it is written.
pub(crate) async fn limit(
    State(limits): State<Arc<ResponseLimits>>,
    request: Request,
    next: Next,
) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let route = request.extensions().get::<MatchedPath>().filter(|_| is_read);
    let Some(slots) = route.and_then(|route| limits.slots.get(route.as_str())) else {
        return next.run(request).await;
    };
    let _slot = slots.acquire().await.expect("the semaphore is never closed");
    let response = next.run(request).await;
    // A stream has no size. It is produced as fast as the peer reads it.
    let size = response.body().size_hint().exact().and_then(|size| usize::try_from(size).ok());
    let Some(size) = size.filter(|size| *size > SMALL_BUFFER_BYTES) else { return response };
    let reservation = limits.budget.reserve(size).await;
    let (parts, body) = response.into_parts();
    match to_bytes(body, size).await {
        Ok(bytes) => Response::from_parts(parts, Body::from(with_guard(bytes, reservation))),
        Err(error) => ApiError::internal(error).into_response(),
    }
}

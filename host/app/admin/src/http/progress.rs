//! Long requests. A connection is not idle while weir works on its request, and a client that asks for it is told what
//! weir is doing. Those reports also keep a load balancer from closing the connection.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use weir_model::{PROGRESS_HEADER, RequestProgress, WARNING_HEADER};

use super::listener::Peer;
use super::ndjson;

/// Time before the first report, and between reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// What weir is doing for a connection, which has one request at a time.
#[derive(Debug, Default)]
pub(crate) struct Activity(Mutex<Option<Work>>);

#[derive(Clone, Copy, Debug)]
struct Work {
    stage: &'static str,
    body: BodyState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyState {
    Unread,
    Arriving,
    Complete,
}

impl Activity {
    /// Names what the request does from now on.
    pub(crate) fn enter(&self, stage: &'static str) {
        self.0.lock().iter_mut().for_each(|work| work.stage = stage);
    }

    /// Returns whether the client waits for weir, and not weir for the client.
    pub(super) fn is_busy(&self) -> bool {
        self.work().is_some_and(|work| work.body != BodyState::Arriving)
    }

    fn work(&self) -> Option<Work> {
        *self.0.lock()
    }
}

/// Middleware that maintains the connection's [`Activity`], and reports it if the request has [`PROGRESS_HEADER`].
pub(crate) async fn track(ConnectInfo(peer): ConnectInfo<Peer>, request: Request, next: Next) -> Response {
    let (activity, started) = (peer.activity, Instant::now());
    let wants_reports = request.headers().contains_key(PROGRESS_HEADER);
    let (request, ending) = (request.map(|body| begin(Arc::clone(&activity), body)), Arc::clone(&activity));
    let mut running = Box::pin(async move {
        let response = next.run(request).await;
        *ending.0.lock() = None;
        response
    });
    if !wants_reports {
        return running.await;
    }
    loop {
        if let Ok(response) = timeout(REPORT_INTERVAL, &mut running).await {
            return response;
        }
        // Clients and proxies may stop sending when a response starts.
        if activity.work().is_some_and(|work| work.body == BodyState::Complete) {
            return report(activity, started, running);
        }
    }
}

/// Starts the work on a request, and returns a body that notes how far it has been read.
fn begin(activity: Arc<Activity>, body: Body) -> Body {
    let state = if body.is_end_stream() { BodyState::Complete } else { BodyState::Unread };
    *activity.0.lock() = Some(Work { stage: "working on the request", body: state });
    if state == BodyState::Complete {
        return body;
    }
    let mut chunks = body.into_data_stream();
    Body::from_stream(stream::poll_fn(move |cx| {
        let chunk = chunks.poll_next_unpin(cx);
        let state =
            if matches!(chunk, Poll::Ready(None)) { BodyState::Complete } else { BodyState::Arriving };
        activity.0.lock().iter_mut().for_each(|work| work.body = state);
        chunk
    }))
}

fn report(
    activity: Arc<Activity>,
    started: Instant,
    running: impl Future<Output = Response> + Send + Unpin + 'static,
) -> Response {
    let line = move |result: Option<&Response>| {
        let mut line = RequestProgress::default();
        (line.stage, line.seconds) =
            (activity.work().map_or("done", |work| work.stage).to_owned(), started.elapsed().as_secs());
        line.status = result.map(|it| it.status().as_u16());
        line.warning =
            result.and_then(|it| Some(it.headers().get(WARNING_HEADER)?.to_str().ok()?.to_owned()));
        stream::iter([Ok::<_, axum::Error>(Bytes::from(ndjson::line(&line, 0)))])
    };
    let first = line(None);
    let rest = stream::unfold(Some((running, line)), |state| async move {
        let (mut running, line) = state?;
        Some(match timeout(REPORT_INTERVAL, &mut running).await {
            Ok(response) => {
                (line(Some(&response)).chain(response.into_body().into_data_stream()).boxed(), None)
            }
            Err(_elapsed) => (line(None).boxed(), Some((running, line))),
        })
    });
    let mut response = ndjson::response(Body::from_stream(first.chain(rest.flatten())));
    response.headers_mut().insert(PROGRESS_HEADER, HeaderValue::from_static("true"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

//! Replay of stored messages through a candidate and the active version, with results streamed line by line.
//!
//! A replay runs on its own low-priority thread and is throttled to its CPU share. It ends when the client
//! disconnects, weir shuts down, or the time limit expires. It does not deliver or acknowledge messages, and
//! does not affect metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::info;
use weir_filter::ShadowReplay;
use weir_inspect::{Replay, Start};
use weir_model::ReplayEvent;
use weir_model::routes::ReplayMessages;
use weir_plan::ownership::check_use;
use weir_plan::reader::Reader;
use weir_registry::Candidate;
use weir_tasks::contain;
use weir_types::{ClassName, Position, TopicName};

use super::upload::read_upload;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, parse_optional};
use crate::http::listener::Peer;
use crate::http::ndjson::{self, KEEP_ALIVE_BYTES, line};
use crate::{Admin, MAX_REPLAYS, Shared};

/// Number of messages to evaluate if the request has no `count` parameter.
const DEFAULT_COUNT: u64 = 10_000;

/// Lines buffered for a slow client. Evaluation pauses while the buffer is full.
const LINE_BUFFER: usize = 256;

/// Interval between progress lines. They are sent even without differences, because the listener closes idle
/// connections.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a throttled replay checks for cancellation.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
struct StartPosition(Start);

impl Default for StartPosition {
    fn default() -> Self {
        Self(Start::At(Position { ledger: 0, entry: 0 }))
    }
}

impl TryFrom<String> for StartPosition {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let invalid = || {
            format!(
                "from is {text:?}, expected earliest, a message id (ledger:entry; further parts are \
                     ignored) or milliseconds since 1970"
            )
        };
        if text == "earliest" {
            return Ok(Self::default());
        }
        let mut parts = text.split(':');
        let number = |part: Option<&str>| part.and_then(|part| part.parse::<u64>().ok());
        match (number(parts.next()), parts.next(), parts.count()) {
            (Some(millis), None, _) => Ok(Self(Start::Since(millis))),
            (Some(ledger), entry, 0..=2) => {
                let entry = number(entry).ok_or_else(invalid)?;
                Ok(Self(Start::At(Position { ledger, entry })))
            }
            _ => Err(invalid()),
        }
    }
}

/// A running replay, owned by its thread.
struct ReplayTask {
    class: ClassName,
    replay: Replay,
    evaluator: ShadowReplay,
    remaining: u64,
    deadline: Instant,
    lines: mpsc::Sender<String>,
    stop: CancellationToken,
    /// Time of the last progress line, and the interval between such lines.
    last_progress_at: Instant,
    progress_interval: Duration,
    _permit: OwnedSemaphorePermit,
}

/// Starts a replay. With an empty body it uses the candidate of the class. Otherwise it uses the component in
/// the body, with the configuration from `X-Weir-Config`, and does not store it.
///
/// The response is newline-delimited JSON: a `difference` for each message whose verdicts differ, periodic
/// `judged` progress lines, and finally either `diff` with the reason for ending, or `error`.
pub(super) async fn replay(
    QueryParams(params): QueryParams<ReplayMessages>,
    admin: Shared,
    class: ClassName,
    access: Access,

    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    let from: StartPosition = parse_optional("from", params.from.as_deref())?.unwrap_or_default();
    let name = TopicName::new(&params.topic)?;
    check_use(&class, Some(name.namespace().tenant()))?;
    access.admit_upload()?;
    let permit = Arc::clone(&admin.permits.replays).try_acquire_owned().map_err(|_no_permits| {
        let reason = format!("too many replays are running (the limit is {MAX_REPLAYS})");
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    })?;
    let restriction = Reader::new(access.requester()).through([&class]).chain(&name).await?;
    let candidate = candidate(&admin, &class, access.peer, &headers, body).await?;
    let config = binding_config(&admin, &name, params.subscription.as_deref(), &class)?;
    let replay =
        admin.backend().replay(&name, params.subscription.as_deref(), from.0).await?.restricted(restriction);
    let share = admin.options.replay_share.0;
    // This may configure an extension, which can block for up to its deadline.
    let evaluator =
        blocking(&admin, move |extensions| ShadowReplay::new(extensions, candidate, config.as_ref(), share));
    let unusable = |reason| ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, reason);
    let evaluator = evaluator.await?.map_err(unusable)?;
    let (lines, mut receiver) = mpsc::channel(LINE_BUFFER);
    let now = Instant::now();
    let run = ReplayTask {
        class,
        replay,
        evaluator,
        remaining: params.count.unwrap_or(DEFAULT_COUNT),
        deadline: now + admin.options.replay_timeout,
        lines,
        stop: admin.stop.clone(),
        last_progress_at: now,
        progress_interval: PROGRESS_INTERVAL.min(admin.options.limits.admin_idle / 4),
        _permit: permit,
    };
    let thread = std::thread::Builder::new().name("weir-replay".to_owned()).spawn(move || run.run_to_end());
    thread.map_err(|error| {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("cannot start a replay thread: {error}"))
    })?;
    let lines = stream::poll_fn(move |cx| receiver.poll_recv(cx)).map(Ok::<_, std::convert::Infallible>);
    Ok(ndjson::response(Body::from_stream(lines)))
}

/// Returns the uploaded component as a temporary candidate, or the registered candidate if the body is empty.
async fn candidate(
    admin: &Admin,
    class: &ClassName,
    peer: Peer,
    headers: &HeaderMap,
    body: Body,
) -> ApiResult<Arc<Candidate>> {
    let from = format!("an upload from {peer}");
    let (upload, _permit) = read_upload(admin, false, from, headers, body).await?;
    if upload.bytes.is_empty() {
        let none = || {
            ApiError::not_found(format!("{class} has no candidate, and the request contains no component"))
        };
        let candidate = admin.extensions.candidate(class).ok_or_else(none)?;
        return match candidate.stopped() {
            None => Ok(candidate.detached()),
            Some(reason) => Err(ApiError::conflict(format!("the candidate of {class} is stopped: {reason}"))),
        };
    }
    let source = upload.into_source(class.clone());
    Ok(blocking(admin, move |extensions| extensions.load_for_replay(source)).await??)
}

/// Returns the configuration that the subscription's binding gives to the class.
fn binding_config(
    admin: &Admin,
    topic: &TopicName,
    subscription: Option<&str>,
    class: &ClassName,
) -> ApiResult<Option<Value>> {
    let Some(subscription) = subscription else { return Ok(None) };
    let chain = admin.bindings.chain_with(topic, subscription, &admin.bindings.policy(topic, None), None);
    let filters = chain.iter().flat_map(|chain| &chain.binding().filters);
    match filters.into_iter().find(|filter| filter.class == *class) {
        Some(filter) => Ok(filter.config.clone()),
        None => Err(ApiError::conflict(format!(
            "{class} is not bound to subscription {subscription} of {topic}; omit the subscription \
                 to use the configuration of the class"
        ))),
    }
}

impl ReplayTask {
    fn run_to_end(mut self) {
        ShadowReplay::lower_priority();
        let evaluated = contain("a replay", || self.evaluate_all());
        let last = match evaluated.unwrap_or_else(|panic| Err(panic.to_string())) {
            Ok(Some(ended)) => {
                let (diff, unreadable) = (self.evaluator.diff(), self.replay.unreadable());
                info!(class = %self.class, messages = diff.messages, agreements = diff.agreements, ended, "replay ended");
                ReplayEvent {
                    diff: Some(diff),
                    unreadable: Some(unreadable),
                    ended: Some(ended),
                    ..ReplayEvent::default()
                }
            }
            Ok(None) => {
                info!(class = %self.class, "replay cancelled: the client disconnected or weir is shutting down");
                return;
            }
            Err(reason) => ReplayEvent { error: Some(reason), ..ReplayEvent::default() },
        };
        // The client may have disconnected.
        let _disconnected = self.lines.blocking_send(line(&last, 0));
    }

    /// Evaluates messages and returns the reason for ending, or `None` if the replay was cancelled.
    fn evaluate_all(&mut self) -> Result<Option<String>, String> {
        while self.remaining > 0 {
            if Instant::now() >= self.deadline {
                return Ok(Some("time limit reached (plugins.replay-timeout)".to_owned()));
            }
            if let Some(reason) = self.evaluator.stopped() {
                return Ok(Some(format!("the candidate was stopped: {reason}")));
            }
            let Some(messages) = self.replay.read().map_err(|error| error.to_string())? else {
                return Ok(Some("end of stored messages reached".to_owned()));
            };
            let rows = messages.messages().min(self.remaining);
            self.remaining -= rows;
            let rows = u32::try_from(rows).unwrap_or(u32::MAX);
            for difference in self.evaluator.evaluate(&messages, rows, messages.started)? {
                let event = ReplayEvent { difference: Some(difference), ..ReplayEvent::default() };
                if self.lines.blocking_send(line(&event, 0)).is_err() {
                    return Ok(None);
                }
            }
            drop(messages);
            if !self.throttle() {
                return Ok(None);
            }
        }
        Ok(Some("requested message count reached".to_owned()))
    }

    /// Sleeps as needed to stay within the CPU share. Returns `false` if the replay was cancelled.
    fn throttle(&mut self) -> bool {
        loop {
            if self.stop.is_cancelled() || self.lines.is_closed() {
                return false;
            }
            if self.last_progress_at.elapsed() >= self.progress_interval {
                self.last_progress_at = Instant::now();
                let event =
                    ReplayEvent { judged: Some(self.evaluator.diff().messages), ..ReplayEvent::default() };
                // If the buffer is full, the client has lines to read and needs no progress line.
                drop(self.lines.try_send(line(&event, KEEP_ALIVE_BYTES)));
            }
            let now = Instant::now();
            let wait = self.evaluator.pause().min(self.deadline.saturating_duration_since(now));
            if wait.is_zero() {
                return true;
            }
            std::thread::park_timeout(wait.min(CANCEL_CHECK_INTERVAL));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, from: StartPosition) {
        assert_eq!(StartPosition::try_from(text.to_owned()), Ok(from));
    }

    #[test]
    fn parses_start_position() {
        let at = StartPosition(Start::At(Position { ledger: 7, entry: 9 }));
        check("earliest", StartPosition(Start::At(Position { ledger: 0, entry: 0 })));
        check("7:9", at);
        check("7:9:-1", at);
        check("7:9:2:5", at);
        check("1764500000000", StartPosition(Start::Since(1_764_500_000_000)));
        for invalid in ["", "latest", "7:", ":9", "7:x", "7:9:1:2:3", "-1:-1"] {
            let error = StartPosition::try_from(invalid.to_owned()).unwrap_err();
            assert!(
                error.contains(&format!("from is {invalid:?}, expected earliest, a message id")),
                "{error}"
            );
        }
    }
}

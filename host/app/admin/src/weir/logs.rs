//! Admin route for extension logs. It returns recent lines as newline-delimited JSON and can stream new ones.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::stream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;
use weir_model::LogLine;
use weir_model::routes::GetLog;
use weir_runtime::{LogLagged, candidate_log, last_lines, lines_after};
use weir_state::SharedState;
use weir_types::ClassName;

use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;
use crate::http::ndjson;
use crate::http::warned::Warned;
use crate::{MAX_FOLLOWERS, Shared};

/// Number of lines returned if the request has no `lines` parameter.
const DEFAULT_LINES: usize = 100;

/// Interval at which a follower polls for new lines.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns log lines as newline-delimited JSON, oldest first.
///
/// With `follow=true` the stream continues until either side closes it, with occasional keep-alive lines of
/// spaces. A slow follower is disconnected once lines that it has not read are evicted.
pub(super) async fn logs(
    QueryParams(params): QueryParams<GetLog>,
    admin: Shared,
    class: ClassName,
) -> ApiResult<Warned<Response>> {
    let lines = params.lines.unwrap_or(DEFAULT_LINES);
    let log = if params.shadow { candidate_log(class.as_str()) } else { class.to_string() };
    // Lines remain available after a class is removed or its file is rejected.
    let mut recent = last_lines(&log, lines.max(1));
    if recent.is_empty() && admin.extensions.info(&class).is_none() {
        return Err(ApiError::missing_class(format!("{class} is not registered and has no log lines")));
    }
    let last_line_number = recent.last().map_or(0, |entry| entry.number);
    if lines == 0 {
        recent.clear();
    }
    let body = if params.follow {
        let permit = Arc::clone(&admin.permits.followers).try_acquire_owned().map_err(|_no_permits| {
            let reason = format!("too many clients are following logs (the limit is {MAX_FOLLOWERS})");
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
        })?;
        Body::from_stream(follow(Follower {
            log,
            recent,
            last_line_number,
            keep_alive_interval: ndjson::keep_alive_interval(&admin),
            last_sent_at: Instant::now(),
            stop: admin.stop.clone(),
            _permit: permit,
        }))
    } else {
        Body::from(text(&recent))
    };
    let others = admin.shared_state.as_ref().and_then(SharedState::ask_others);
    Ok(Warned(
        ndjson::response(body),
        others.map(|advice| format!("each instance has its own log, and {advice}")),
    ))
}

/// A client that follows the log of a class. Its connection polls it when it can write, so nothing is queued.
struct Follower {
    /// The name of the log.
    log: String,
    /// Recent lines to send first.
    recent: Vec<LogLine>,
    /// Number of the last line sent or held in `recent`.
    last_line_number: u64,
    keep_alive_interval: Duration,
    last_sent_at: Instant,
    stop: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl Follower {
    /// Returns the next part of the response, or `None` at the end of the stream.
    async fn next(&mut self) -> Result<Option<String>, LogLagged> {
        loop {
            let stopping = self.stop.is_cancelled();
            let lines = match std::mem::take(&mut self.recent) {
                none if none.is_empty() => lines_after(&self.log, self.last_line_number)?,
                recent => recent,
            };
            if let Some(recent) = lines.last() {
                (self.last_line_number, self.last_sent_at) = (recent.number, Instant::now());
                return Ok(Some(text(&lines)));
            }
            if stopping {
                return Ok(None);
            }
            if self.last_sent_at.elapsed() >= self.keep_alive_interval {
                self.last_sent_at = Instant::now();
                return Ok(Some(ndjson::keep_alive_line()));
            }
            tokio::select! {
                () = self.stop.cancelled() => {}
                () = tokio::time::sleep(POLL_INTERVAL.min(self.keep_alive_interval)) => {}
            }
        }
    }
}

fn follow(follower: Follower) -> impl stream::Stream<Item = Result<String, LogLagged>> {
    stream::unfold(Some(follower), |follower| async move {
        let mut follower: Follower = follower?;
        match follower.next().await {
            Ok(text) => text.map(|text| (Ok(text), Some(follower))),
            Err(lagged) => {
                info!(class = %follower.log, error = %lagged, "disconnected a log follower that fell behind");
                Some((Err(lagged), None))
            }
        }
    })
}

fn text(lines: &[LogLine]) -> String {
    lines.iter().map(|line| ndjson::line(line, 0)).collect()
}

//! Admin route that streams filter decisions as newline-delimited JSON until either side disconnects.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use tokio_util::sync::CancellationToken;
use weir_inspect::{Trace, TraceQuery, TraceRecord};
use weir_model::TraceLine;
use weir_model::routes::TraceDecisions;

use super::message_diagnosis::decision_model;
use super::quarantine::MessageId;
use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::ApiResult;
use crate::http::extractors::{QueryParams, parse_optional};
use crate::http::ndjson;

/// Streams newline-delimited JSON. Each line is a `decision`, or the number of decisions `lost` because the
/// client read too slowly. An initial line of spaces signals that tracing has started.
pub(super) async fn trace(
    QueryParams(TraceDecisions { topic, subscription, class, sample }): QueryParams<TraceDecisions>,
    admin: Shared,
    access: Access,
) -> ApiResult<Response> {
    let (topic, class) =
        (parse_optional("topic", topic.as_deref())?, parse_optional("class", class.as_deref())?);
    let trace = admin.backend().inspector().trace(TraceQuery { topic, subscription, class, sample })?;
    let keep_alive_interval = ndjson::keep_alive_interval(&admin);
    let follower = Follower {
        trace,
        keep_alive_interval,
        stop: admin.stop.clone(),
        shows_rocketmq: access.caller.is_superuser,
    };
    let lines = stream::unfold(follower, |mut follower| async move {
        let text = follower.next().await?;
        Some((text, follower))
    });
    let lines = stream::iter([ndjson::keep_alive_line()]).chain(lines).map(Ok::<_, std::convert::Infallible>);
    Ok(ndjson::response(Body::from_stream(lines)))
}

struct Follower {
    trace: Trace,
    keep_alive_interval: Duration,
    stop: CancellationToken,
    /// RocketMQ topics are named as if they were in public/default, but belong to no tenant.
    shows_rocketmq: bool,
}

impl Follower {
    /// Returns the next line, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<String> {
        let lost = self.trace.dropped();
        if lost > 0 {
            return Some(ndjson::line(&TraceLine { lost: Some(lost), decision: None }, 0));
        }
        let visible = async {
            loop {
                match self.trace.next().await {
                    Some(record) if record.rocketmq_id.is_some() && !self.shows_rocketmq => {}
                    other => return other,
                }
            }
        };
        tokio::select! {
            record = visible => {
                let decision = Some(to_model(&record?));
                Some(ndjson::line(&TraceLine { lost: None, decision }, 0))
            }
            () = tokio::time::sleep(self.keep_alive_interval) => Some(ndjson::keep_alive_line()),
            () = self.stop.cancelled() => None,
        }
    }
}

fn to_model(record: &TraceRecord) -> weir_model::TraceRecord {
    let TraceRecord { topic, subscription, location, is_batched, rocketmq_id, decision } = record;
    let (topic, id) = match rocketmq_id {
        Some(id) => (topic.local().to_owned(), id.clone()),
        None => {
            let index = is_batched.then_some(location.index);
            let id = MessageId { position: location.position, partition: topic.partition(), index };
            (topic.to_string(), id.to_string())
        }
    };
    weir_model::TraceRecord {
        topic,
        subscription: subscription.clone(),
        id,
        decision: decision_model(decision),
    }
}

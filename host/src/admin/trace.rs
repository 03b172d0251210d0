//! Admin route that streams filter decisions as newline-delimited JSON until either side disconnects.

use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use serde::Deserialize;
use tokio_util::sync::CancellationToken;
use weir_broker::{TopicName, Trace, Traced, Wanted};
use weir_client::admin::model::{self, TraceLine};
use weir_extension::ClassName;

use super::Shared;
use super::api::{Api, get};
use super::errors::Refusal;
use super::names::Params;
use super::quarantine::MessageId;
use super::why::told;

/// Maximum time without output. A line of spaces is then sent, because the listener closes idle connections.
const LONGEST_SILENCE: Duration = Duration::from_secs(15);

/// Length of a keep-alive line. It exceeds the listener's `listener::MIN_PROGRESS_BYTES`.
const SPACES: usize = 512;

pub(super) fn routes() -> Api {
    let trace = get(trace, "Stream filter decisions as newline-delimited JSON");
    Api::new().route("/filter/trace", trace.query(&["topic", "subscription", "class", "sample"]))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    topic: Option<TopicName>,
    subscription: Option<String>,
    class: Option<ClassName>,
    /// Reports one in this many decisions.
    #[serde(default)]
    sample: u64,
}

/// Streams newline-delimited JSON. Each line is a `decision`, or the number of decisions `lost` because the
/// client read too slowly. An initial line of spaces signals that tracing has started.
async fn trace(State(admin): Shared, Params(asked): Params<Asked>) -> Result<Response, Refusal> {
    let Asked { topic, subscription, class, sample } = asked;
    let trace = admin.broker.trace(Wanted { topic, subscription, class, sample })?;
    let silence = LONGEST_SILENCE.min(admin.config.limits.admin_idle / 4);
    let follower = Follower { trace, silence, stop: admin.stop.clone(), has_begun: false };
    let lines = stream::unfold(follower, |mut follower| async move {
        let text = follower.next().await?;
        Some((Ok::<_, std::convert::Infallible>(text), follower))
    });
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response())
}

struct Follower {
    trace: Trace,
    silence: Duration,
    stop: CancellationToken,
    has_begun: bool,
}

impl Follower {
    /// Returns the next line, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<String> {
        if !std::mem::replace(&mut self.has_begun, true) {
            return Some(spaces());
        }
        let lost = self.trace.lost();
        if lost > 0 {
            return Some(line(&TraceLine { lost: Some(lost), decision: None }));
        }
        tokio::select! {
            traced = self.trace.next() => {
                let decision = Some(in_words(&traced?));
                Some(line(&TraceLine { lost: None, decision }))
            }
            () = tokio::time::sleep(self.silence) => Some(spaces()),
            () = self.stop.cancelled() => None,
        }
    }
}

fn spaces() -> String {
    format!("{}\n", " ".repeat(SPACES))
}

fn line(line: &TraceLine) -> String {
    format!("{}\n", serde_json::to_string(line).expect("a trace line contains only strings and numbers"))
}

fn in_words(traced: &Traced) -> model::Traced {
    let Traced { topic, subscription, place, is_batched, rocketmq_id, decision } = traced;
    let (topic, id) = match rocketmq_id {
        Some(id) => (topic.local().to_owned(), id.clone()),
        None => {
            let index = is_batched.then_some(place.index);
            let id = MessageId { position: place.position, partition: topic.partition(), index };
            (topic.to_string(), id.to_string())
        }
    };
    model::Traced { topic, subscription: subscription.clone(), id, decision: told(decision) }
}

//! Request body draining, so that a client that is still sending receives the error response.
//!
//! Most requests are rejected before their body is read, for example because of its length or a missing
//! token. Closing the connection at that point resets it, and the client sees "broken pipe" instead of the
//! reason. The unread part of the body is therefore read and discarded, up to a limit, while the response is
//! sent.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _};
use axum::extract::Request;
use axum::http::header;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{Stream, StreamExt as _};

/// Maximum bytes discarded from one body. A client that sends more has long since received the response.
const MAX_DRAIN_BYTES: usize = 256 << 20;

/// Maximum time without data from the client. A slow client is tolerated down to the rate that
/// `limits.admin-idle` allows.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// A request body that, when dropped, spawns a task to drain the remainder.
struct DrainOnDrop(Option<BodyDataStream>);

/// Middleware that drains the request body if the handler leaves it unread.
pub(crate) async fn drain_unread_body(request: Request, next: Next) -> Response {
    // A client that sent `Expect: 100-continue` sends no body until the server asks for it.
    let expects_continue = request.headers().contains_key(header::EXPECT);
    if expects_continue || request.body().is_end_stream() {
        return next.run(request).await;
    }
    let wrap = |body: Body| Body::from_stream(DrainOnDrop(Some(body.into_data_stream())));
    next.run(request.map(wrap)).await
}

impl Stream for DrainOnDrop {
    type Item = Result<Bytes, axum::Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(body) = &mut self.0 else { return Poll::Ready(None) };
        let read = body.poll_next_unpin(cx);
        if matches!(read, Poll::Ready(None | Some(Err(_)))) {
            self.0 = None;
        }
        read
    }
}

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        if let (Some(rest), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            // The task ends with its connection at the latest. Shutdown does not wait for it.
            runtime.spawn(drain(rest, MAX_DRAIN_BYTES, DRAIN_IDLE_TIMEOUT));
        }
    }
}

/// Discards the body until it ends, `max_bytes` are read, or no data arrives for `idle_timeout`. Returns the
/// number of bytes read.
async fn drain(mut body: BodyDataStream, max_bytes: usize, idle_timeout: Duration) -> usize {
    let mut read = 0;
    while read < max_bytes
        && let Ok(Some(Ok(chunk))) = tokio::time::timeout(idle_timeout, body.next()).await
    {
        read += chunk.len();
    }
    read
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    fn body(chunks: impl Stream<Item = Bytes> + Send + 'static) -> BodyDataStream {
        Body::from_stream(chunks.map(Ok::<_, axum::Error>)).into_data_stream()
    }

    #[tokio::test(start_paused = true)]
    async fn slow_sender_is_drained_and_idle_sender_times_out() {
        let chunk = Bytes::from_static(b"a kilobyte, say");
        // The ten pauses add up to more than the idle timeout.
        let slow = stream::repeat(chunk.clone()).take(10).then(|chunk| async move {
            tokio::time::sleep(Duration::from_millis(200)).await;
            chunk
        });
        assert_eq!(drain(body(slow), usize::MAX, Duration::from_millis(1500)).await, 10 * chunk.len());

        let silent = stream::iter([chunk.clone()]).chain(stream::pending());
        assert_eq!(drain(body(silent), usize::MAX, Duration::from_millis(20)).await, chunk.len());
    }

    #[tokio::test]
    async fn endless_body_is_drained_only_to_the_limit() {
        let endless = stream::repeat(Bytes::from_static(&[0; 1000]));
        assert_eq!(drain(body(endless), 10_000, DRAIN_IDLE_TIMEOUT).await, 10_000);
    }
}

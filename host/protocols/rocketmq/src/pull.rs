//! Limits and response codes of pulls, which are the same in the embedded broker and the gateway.

use std::time::Duration;

use tokio::time::Instant;
use weir_wire::rocketmq::ResponseCode;
use weir_wire::rocketmq::header::PullMessage;

/// Maximum number of messages in one pull response.
const MAX_MESSAGES: usize = 1_024;

/// Maximum bytes in one pull response. A larger message is sent alone. RocketMQ:
/// `maxTransferBytesOnMessageInMemory`.
pub(crate) const MAX_BYTES: usize = 256 * 1024;

/// Maximum number of messages that one pull scans before it responds.
pub(crate) const MAX_SCANNED: u32 = 16_000;

/// Maximum time that one pull scans before it responds.
pub(crate) const MAX_SCAN_TIME: Duration = Duration::from_secs(1);

/// Maximum delay before a waiting pull reports that it skipped messages. The client commits the reported
/// offset within five seconds.
pub(crate) const MAX_PROGRESS_REPORT_DELAY: Duration = Duration::from_secs(4);

/// Returns the maximum number of messages in the response. As on RocketMQ, it is at least one: the Go client's pull consumer
/// asks for 0 by default.
pub(crate) fn max_messages(header: &PullMessage) -> usize {
    usize::try_from(header.max_msg_nums).unwrap_or(0).clamp(1, MAX_MESSAGES)
}

/// Returns the end of the long poll, at most `max_suspend` from now, or `None` if the pull may not wait.
pub(crate) fn long_poll_deadline(header: &PullMessage, max_suspend: Duration) -> Option<Instant> {
    let suspend = Duration::from_millis(u64::try_from(header.suspend_timeout_millis).unwrap_or(0));
    header.has(PullMessage::SUSPEND).then(|| Instant::now() + suspend.min(max_suspend))
}

pub(crate) fn status(messages: usize, has_skipped: bool) -> (ResponseCode, &'static str) {
    match (messages, has_skipped) {
        (0, false) => (ResponseCode::PullNotFound, "OFFSET_OVERFLOW_ONE"),
        (0, true) => (ResponseCode::PullRetryImmediately, "NO_MATCHED_MESSAGE"),
        _ => (ResponseCode::Success, "FOUND"),
    }
}

//! Oversized requests, which exceed the frame size limit. Filter registrations are still accepted. Any other
//! oversized request is discarded and answered with an error.
//!
//! This applies only to connections that have already sent a valid request. On other connections, an
//! oversized length prefix is a protocol error.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use weir_net::memory::STALL_TIMEOUT;
use weir_wire::rocketmq::frame::DecodeError;
use weir_wire::rocketmq::{Decoder, Frame, RequestCode};

/// Maximum number of oversized requests read concurrently, across all connections. Each may use as much
/// memory as the largest allowed filter.
pub(crate) const MAX_CONCURRENT_OVERSIZED: usize = 4;

/// Maximum wait for a permit. Nothing else is read from the connection during the wait.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Capacity reserved in the read buffer before each read.
const READ_BUFFER: usize = 64 * 1024;

/// The reason why no more frames can be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// The socket failed or the peer disconnected.
    #[error(transparent)]
    Socket(#[from] io::Error),
    /// The peer violated the protocol.
    #[error(transparent)]
    Violation(#[from] DecodeError),
    /// The peer sends a frame too slowly.
    #[error("a frame made no progress for {STALL_TIMEOUT:?} while other connections waited for memory")]
    Stalled,
}

/// A request that exceeded the decoder's frame size limit.
#[derive(Debug)]
pub(crate) enum OversizedRequest {
    /// A filter registration, with its concurrency permit.
    Filter(Frame, OwnedSemaphorePermit),
    /// A rejected request, without its body, and the error message.
    Rejected(Frame, String),
}

/// Reads from `buffer` and `socket` the request that `decoder` reported as [too
/// large](DecodeError::FrameTooLarge). `max_filter_size` is the artifact size limit, and `permits` limits the
/// number of oversized filters in memory.
///
/// # Errors
/// When the header cannot be decoded, or the socket closes.
pub(crate) async fn read(
    decoder: &Decoder,
    socket: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    max_filter_size: usize,
    permits: &Arc<Semaphore>,
) -> Result<OversizedRequest, ReadError> {
    let (request, size) = loop {
        match decoder.peek_head(buffer)? {
            Some(head) => break head,
            None => read_more(socket, buffer).await?,
        }
    };
    let is_filter = RequestCode::of(request.code) == Some(RequestCode::RegisterMessageFilterClass);
    // The artifact is base64-encoded.
    let max_size = max_filter_size.div_ceil(3).saturating_mul(4).saturating_add(decoder.limits().header);
    if is_filter && size <= max_size {
        if let Ok(permit) = timeout(MAX_WAIT, Arc::clone(permits).acquire_owned()).await {
            let permit = permit.expect("the semaphore is never closed");
            while buffer.len() < size {
                read_more(socket, buffer).await?;
            }
            return Ok(OversizedRequest::Filter(decoder.read(buffer.split_to(size).freeze())?, permit));
        }
        discard(socket, buffer, size).await?;
        let remark = format!(
            "{MAX_CONCURRENT_OVERSIZED} large filters are already being registered; retry the request"
        );
        return Ok(OversizedRequest::Rejected(request, remark));
    }
    discard(socket, buffer, size).await?;
    let limit = if is_filter { max_size } else { decoder.limits().frame };
    let key = if is_filter { "plugins.max-artifact-size" } else { "limits.max-message-size" };
    Ok(OversizedRequest::Rejected(
        request,
        format!("the request has {size} bytes; the limit is {limit} ({key})"),
    ))
}

async fn discard(
    socket: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    mut bytes: usize,
) -> io::Result<()> {
    loop {
        let buffered = bytes.min(buffer.len());
        buffer.advance(buffered);
        bytes -= buffered;
        if bytes == 0 {
            return Ok(());
        }
        read_more(socket, buffer).await?;
    }
}

async fn read_more(socket: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> io::Result<()> {
    buffer.reserve(READ_BUFFER);
    match socket.read_buf(buffer).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}

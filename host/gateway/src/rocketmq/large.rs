//! Requests that are larger than any message may be. Filters that consumers register are taken all the same; what else
//! is so large is refused with a sentence, and passed over.
//!
//! Only for connections that have sent a proper request: what others announce is held against them at once.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use weir_wire::rocketmq::frame::DecodeError;
use weir_wire::rocketmq::{Decoder, Frame, RequestCode};

use crate::memory::STALL_TIMEOUT;

/// How many of them are read at one time, of all connections: each may take as much memory as the largest filter.
pub const MAX_AT_ONCE: usize = 4;

/// How long one waits for its turn: nothing else of its connection is read meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Room that is made in the read buffer for each read.
const READ_BUFFER: usize = 64 * 1024;

/// Why no more frames come.
#[derive(Debug, thiserror::Error)]
pub enum Ended {
    /// The socket failed, or its other end is gone.
    #[error(transparent)]
    Socket(#[from] io::Error),
    /// What comes is not the protocol.
    #[error(transparent)]
    Violation(#[from] DecodeError),
    /// The peer sends a frame too slowly.
    #[error("a frame made no progress for {STALL_TIMEOUT:?} while other connections waited for memory")]
    Stalled,
}

/// A request that was too large for its decoder.
#[derive(Debug)]
pub enum Large {
    /// A filter that a consumer registers, and its place among those that are there at one time.
    Filter(Frame, OwnedSemaphorePermit),
    /// Anything else, without its body, and why it is refused.
    Refused(Frame, String),
}

/// Takes the request off `buffer` and `socket` that `decoder` has found [too large](DecodeError::FrameTooLarge);
/// `largest_filter` is the size of the largest artifact that is taken, and `places` has a permit for each filter that may
/// be there at one time.
///
/// # Errors
/// When its header cannot be read, or the socket ends.
pub async fn read(
    decoder: &Decoder,
    socket: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    largest_filter: usize,
    places: &Arc<Semaphore>,
) -> Result<Large, Ended> {
    let (request, size) = loop {
        match decoder.head(buffer)? {
            Some(head) => break head,
            None => more(socket, buffer).await?,
        }
    };
    let is_filter = RequestCode::of(request.code) == Some(RequestCode::RegisterMessageFilterClass);
    // It comes in base64.
    let most = largest_filter.div_ceil(3).saturating_mul(4).saturating_add(decoder.limits().header);
    if is_filter && size <= most {
        if let Ok(place) = timeout(MAX_WAIT, Arc::clone(places).acquire_owned()).await {
            let place = place.expect("the semaphore is never closed");
            while buffer.len() < size {
                more(socket, buffer).await?;
            }
            return Ok(Large::Filter(decoder.read(buffer.split_to(size).freeze())?, place));
        }
        pass_over(socket, buffer, size).await?;
        let remark = format!("{MAX_AT_ONCE} large filters are being registered already; send it again");
        return Ok(Large::Refused(request, remark));
    }
    pass_over(socket, buffer, size).await?;
    let taken = if is_filter { most } else { decoder.limits().frame };
    let key = if is_filter { "plugins.max-artifact-size" } else { "limits.max-message-size" };
    Ok(Large::Refused(request, format!("the request has {size} bytes; at most {taken} are taken ({key})")))
}

async fn pass_over(
    socket: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    mut bytes: usize,
) -> io::Result<()> {
    loop {
        let here = bytes.min(buffer.len());
        buffer.advance(here);
        bytes -= here;
        if bytes == 0 {
            return Ok(());
        }
        more(socket, buffer).await?;
    }
}

async fn more(socket: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> io::Result<()> {
    buffer.reserve(READ_BUFFER);
    match socket.read_buf(buffer).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}

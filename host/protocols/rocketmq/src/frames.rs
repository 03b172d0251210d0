//! Frame reader for a socket, within a memory budget.
//!
//! An *oversized* request exceeds the frame size limit. Filter registrations are still accepted. Any other
//! oversized request is discarded and answered with an error. This applies only to connections that have
//! already sent a valid request, and a valid signature if there are accounts. On other connections, an oversized
//! length prefix is a protocol error.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use weir_net::ReadHalf;
use weir_net::memory::{PROGRESS_BYTES, Reservation, STALL_TIMEOUT, Share, with_guard};
use weir_wire::rocketmq::frame::DecodeError;
use weir_wire::rocketmq::{Decoder, Frame, RequestCode};

/// Capacity reserved in the read buffer before each read, and before each read of an oversized request.
const READ_BUFFER: usize = 32 * 1024;
const OVERSIZED_READ_BUFFER: usize = 64 * 1024;

/// Smaller frames need no reservation, so that most requests pass when the budget is exhausted. Their number is limited.
pub(crate) const SMALL_FRAME: usize = 8 * 1024;

/// Maximum number of oversized requests read concurrently, across all connections. Each may use as much
/// memory as the largest allowed filter.
pub(crate) const MAX_CONCURRENT_OVERSIZED: usize = 4;

/// Maximum wait for the permit to read an oversized request. Nothing else is read from the connection meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The reason why no more frames can be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// The socket failed or the peer disconnected.
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Violation(#[from] DecodeError),
    #[error("a frame made no progress for {STALL_TIMEOUT:?} while other connections waited for memory")]
    Stalled,
    #[error("no complete frame received for {0:?}")]
    Idle(Duration),
}

impl ReadError {
    /// Returns whether the peer has stopped answering, without closing the connection.
    pub(crate) fn is_timeout(&self) -> bool {
        matches!(self, Self::Socket(error) if error.kind() == io::ErrorKind::TimedOut)
    }
}

pub(crate) enum OversizedRequest {
    /// A filter registration, with its concurrency permit.
    Filter(Frame, OwnedSemaphorePermit),
    /// A rejected request, without its body, and the error message.
    Rejected(Frame, String),
}

/// Reads complete frames from a socket. Not cancel-safe: a cancelled read leaves it unusable.
pub(crate) struct FrameReader<R = ReadHalf> {
    socket: R,
    buffer: BytesMut,
    decoder: Decoder,
    memory: Share,
}

/// An undecoded frame.
pub(crate) struct RawFrame {
    pub(crate) bytes: Bytes,
    /// Must be held while the bytes, or data derived from them, are in memory. `None` for a
    /// [small](SMALL_FRAME) frame.
    pub(crate) reservation: Option<Reservation>,
}

impl RawFrame {
    /// Returns the bytes with the reservation attached.
    pub(super) fn into_bytes(self) -> Bytes {
        match self.reservation {
            Some(reservation) => with_guard(self.bytes, reservation),
            None => self.bytes,
        }
    }
}

/// A frame's reservation, which a copy of its bytes can keep after the frame is gone. `None` for a small frame.
pub(crate) type SharedReservation = Option<Arc<Reservation>>;

/// Attaches a reservation to `bytes`, and returns it too.
pub(crate) fn share(bytes: Bytes, reservation: Option<Reservation>) -> (Bytes, SharedReservation) {
    match reservation.map(Arc::new) {
        Some(reservation) => (with_guard(bytes, Arc::clone(&reservation)), Some(reservation)),
        None => (bytes, None),
    }
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Creates a reader that reserves the size of each frame in `memory`.
    pub(crate) fn new(socket: R, decoder: Decoder, memory: Share) -> Self {
        Self { socket, buffer: BytesMut::new(), decoder, memory }
    }

    /// Reads the next frame. Returns `None` at the end of the stream. After a frame that is too large, reading
    /// can continue with [`read_oversized`](Self::read_oversized).
    pub(crate) async fn next(&mut self) -> Result<Option<RawFrame>, ReadError> {
        loop {
            if let Some(bytes) = self.decoder.split_frame(&mut self.buffer)? {
                let is_small = bytes.len() < SMALL_FRAME;
                let reservation = if is_small { None } else { Some(self.memory.reserve(bytes.len()).await) };
                return Ok(Some(RawFrame { bytes, reservation }));
            }
            if self.buffer.len() >= SMALL_FRAME {
                return self.read_remainder().await.map(Some);
            }
            self.buffer.reserve(READ_BUFFER);
            if self.socket.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Reads the rest of the partly buffered frame. The frame gets its own allocation, because the buffer
    /// would never shrink again.
    async fn read_remainder(&mut self) -> Result<RawFrame, ReadError> {
        let size = size_of::<u32>() + (&self.buffer[..]).get_u32() as usize;
        let reservation = self.memory.reserve(size).await;
        let mut frame = Vec::with_capacity(size);
        frame.extend_from_slice(&self.buffer);
        self.buffer.clear();
        let mut rest = (&mut self.socket).take((size - frame.len()) as u64);
        while frame.len() < size {
            let goal = size.min(frame.len() + PROGRESS_BYTES);
            let read = async {
                while frame.len() < goal {
                    if rest.read_buf(&mut frame).await? == 0 {
                        return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
                    }
                }
                Ok(())
            };
            tokio::select! {
                biased;
                read = read => read?,
                () = self.memory.budget().stall_timeout() => return Err(ReadError::Stalled),
            }
        }
        Ok(RawFrame { bytes: frame.into(), reservation: Some(reservation) })
    }

    /// Reads the request that [`next`](Self::next) reported as too large. `max_filter_size` is the artifact size
    /// limit, and `permits` limits the number of oversized filters in memory.
    pub(crate) async fn read_oversized(
        &mut self,
        max_filter_size: usize,
        permits: &Arc<Semaphore>,
    ) -> Result<OversizedRequest, ReadError> {
        let (request, size) = loop {
            match self.decoder.peek_head(&self.buffer)? {
                Some(head) => break head,
                None => self.read_more().await?,
            }
        };
        let is_filter = request.code == RequestCode::RegisterMessageFilterClass.number();
        // The artifact is base64-encoded.
        let max_size = max_filter_size.div_ceil(3).saturating_mul(4).saturating_add(self.decoder.max_header);
        let too_large = |limit, key| format!("the request has {size} bytes; the limit is {limit} ({key})");
        let permit = if !is_filter {
            Err(too_large(self.decoder.max_frame, "limits.max-message-size"))
        } else if size > max_size {
            Err(too_large(max_size, "plugins.max-artifact-size"))
        } else {
            timeout(MAX_WAIT, Arc::clone(permits).acquire_owned()).await.map_err(|_elapsed| {
                format!(
                    "{MAX_CONCURRENT_OVERSIZED} large filters are already being registered; retry the request"
                )
            })
        };
        let request = match permit {
            Ok(permit) => {
                while self.buffer.len() < size {
                    self.read_more().await?;
                }
                let frame = Decoder::read(self.buffer.split_to(size).freeze())?;
                OversizedRequest::Filter(frame, permit.expect("the semaphore is never closed"))
            }
            Err(remark) => {
                self.discard(size).await?;
                OversizedRequest::Rejected(request, remark)
            }
        };
        // Frees the capacity that the frame needed.
        self.buffer = BytesMut::from(&self.buffer[..]);
        Ok(request)
    }

    async fn discard(&mut self, mut bytes: usize) -> io::Result<()> {
        while bytes > self.buffer.len() {
            bytes -= self.buffer.len();
            self.buffer.clear();
            self.read_more().await?;
        }
        self.buffer.advance(bytes);
        Ok(())
    }

    async fn read_more(&mut self) -> io::Result<()> {
        self.buffer.reserve(OVERSIZED_READ_BUFFER);
        match self.socket.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

/// Decodes a frame. Returns `None` if it cannot be decoded; such a frame can still be forwarded.
pub(crate) fn try_decode(frame: &Bytes) -> Option<Frame> {
    let read = Decoder::read(frame.clone());
    read.inspect_err(|error| tracing::debug!(%error, "cannot decode a frame; forwarding it unchanged")).ok()
}

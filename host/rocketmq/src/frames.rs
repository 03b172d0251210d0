//! Frame reader for a socket, within a memory budget.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::Semaphore;
use weir_net::memory::{PROGRESS_BYTES, Reservation, Share, with_guard};
use weir_wire::rocketmq::{Decoder, Frame, Limits};

use crate::oversized_request::{self, OversizedRequest, ReadError};

/// Capacity reserved in the read buffer before each read.
const READ_BUFFER: usize = 32 * 1024;

/// Smaller frames need no reservation, so that most requests pass when the budget is exhausted. Their number is limited.
pub(crate) const SMALL_FRAME: usize = 8 * 1024;

/// Reads complete frames from a socket. Not cancel-safe: a cancelled read leaves it unusable.
pub(crate) struct FrameReader {
    socket: OwnedReadHalf,
    buffer: BytesMut,
    decoder: Decoder,
    memory: Share,
}

/// An undecoded frame.
pub(crate) struct RawFrame {
    /// The bytes of the frame.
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

impl FrameReader {
    /// Creates a reader that enforces `limits` and reserves the size of each frame in `memory`.
    pub(crate) fn new(socket: OwnedReadHalf, limits: Limits, memory: Share) -> Self {
        Self { socket, buffer: BytesMut::new(), decoder: Decoder::new(limits), memory }
    }

    /// Returns the frame decoder.
    pub(crate) fn decoder(&self) -> &Decoder {
        &self.decoder
    }

    /// Reads the next frame. Returns `None` at the end of the stream.
    ///
    /// # Errors
    /// See [`ReadError`]. After a frame that is too large, reading can continue with
    /// [`read_oversized`](Self::read_oversized).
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

    /// Reads the frame that [`next`](Self::next) reported as too large. See [`oversized_request::read`].
    ///
    /// # Errors
    /// See [`ReadError`].
    pub(crate) async fn read_oversized(
        &mut self,
        max_filter_size: usize,
        permits: &Arc<Semaphore>,
    ) -> Result<OversizedRequest, ReadError> {
        let request = oversized_request::read(
            &self.decoder,
            &mut self.socket,
            &mut self.buffer,
            max_filter_size,
            permits,
        )
        .await?;
        // Frees the capacity that the frame needed.
        self.buffer = BytesMut::from(&self.buffer[..]);
        Ok(request)
    }

    /// Decodes a frame. Returns `None` if it cannot be decoded; such a frame can still be forwarded.
    pub(super) fn read(&self, frame: &Bytes) -> Option<Frame> {
        let read = self.decoder.read(frame.clone());
        read.inspect_err(|error| tracing::debug!(%error, "cannot decode a frame; forwarding it unchanged"))
            .ok()
    }
}

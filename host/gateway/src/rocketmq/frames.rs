//! Frame reader for a socket, within a memory budget.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::Semaphore;
use weir_wire::rocketmq::{Decoder, Frame, Limits};

use super::large::{self, Ended, Large};
use crate::memory::{PROGRESS_BYTES, Reservation, Share, attach};

/// Room that is made in the read buffer for each read.
const READ_BUFFER: usize = 32 * 1024;

/// Smaller frames need no reservation, so that most requests pass when the budget is exhausted. Their number is limited.
pub const SMALL_FRAME: usize = 8 * 1024;

/// Reads whole frames off a socket. A read that is cancelled leaves it unusable.
pub struct Frames {
    socket: OwnedReadHalf,
    buffer: BytesMut,
    decoder: Decoder,
    memory: Share,
}

/// A frame as it came.
pub struct RawFrame {
    /// Its bytes.
    pub bytes: Bytes,
    /// To be kept as long as they, or what is made of them, are in memory. `None` for a [small](SMALL_FRAME) frame.
    pub reservation: Option<Reservation>,
}

impl RawFrame {
    /// Its bytes, which keep the reservation.
    pub(super) fn into_bytes(self) -> Bytes {
        match self.reservation {
            Some(reservation) => attach(self.bytes, reservation),
            None => self.bytes,
        }
    }
}

impl Frames {
    /// Reads frames within these limits, and reserves their size in `memory`.
    pub fn new(socket: OwnedReadHalf, limits: Limits, memory: Share) -> Self {
        Self { socket, buffer: BytesMut::new(), decoder: Decoder::new(limits), memory }
    }

    /// The decoder for its frames.
    pub fn decoder(&self) -> &Decoder {
        &self.decoder
    }

    /// The next frame; `None` at the end.
    ///
    /// # Errors
    /// See [`Ended`]. After a frame that is too large, [`large`](Self::large) can continue.
    pub async fn next(&mut self) -> Result<Option<RawFrame>, Ended> {
        loop {
            if let Some(bytes) = self.decoder.cut(&mut self.buffer)? {
                let is_small = bytes.len() < SMALL_FRAME;
                let reservation = if is_small { None } else { Some(self.memory.reserve(bytes.len()).await) };
                return Ok(Some(RawFrame { bytes, reservation }));
            }
            if self.buffer.len() >= SMALL_FRAME {
                return self.complete().await.map(Some);
            }
            self.buffer.reserve(READ_BUFFER);
            if self.socket.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Reads the rest of the frame in the buffer. It gets its own allocation, because the buffer would never shrink again.
    async fn complete(&mut self) -> Result<RawFrame, Ended> {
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
                () = self.memory.budget().stall_timeout() => return Err(Ended::Stalled),
            }
        }
        Ok(RawFrame { bytes: frame.into(), reservation: Some(reservation) })
    }

    /// The next frame, which was too large. See [`large::read`].
    ///
    /// # Errors
    /// See [`Ended`].
    pub async fn large(&mut self, largest_filter: usize, places: &Arc<Semaphore>) -> Result<Large, Ended> {
        let large =
            large::read(&self.decoder, &mut self.socket, &mut self.buffer, largest_filter, places).await?;
        // Frees the capacity that the frame needed.
        self.buffer = BytesMut::from(&self.buffer[..]);
        Ok(large)
    }

    /// The decoded frame; `None` if it cannot be decoded. Such a frame can still be forwarded.
    pub(super) fn read(&self, frame: &Bytes) -> Option<Frame> {
        let read = self.decoder.read(frame.clone());
        read.inspect_err(|error| tracing::debug!(%error, "a frame is passed on unread")).ok()
    }
}

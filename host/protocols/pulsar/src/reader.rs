//! Frame reader for one connection, within the listener's memory budget.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout_at};
use weir_pulsar_common::ConnectionError;
use weir_wire::pulsar::{Decoder, Frame, Limits};

use super::connection::Liveness;
use super::memory::{Reservation, SharedMemory};
use weir_net::ReadHalf;
use weir_net::eviction::STALL_TIMEOUT;
use weir_net::memory::SMALL_BUFFER_BYTES;

/// Capacity reserved in the buffer before each read: enough for a few hundred small commands.
const READ_BUFFER: usize = 32 * 1024;

/// Size of the length field at the start of a frame.
const LENGTH_BYTES: usize = 4;

/// The receiving half of a connection.
pub(super) struct FrameReader {
    socket: ReadHalf,
    decoder: Decoder,
    buffer: BytesMut,
    memory: Arc<SharedMemory>,
    liveness: Arc<Liveness>,
    /// Covers the previous frame, if it was large, until the caller requests the next one.
    reservation: Option<Reservation>,
}

impl FrameReader {
    pub(super) fn new(
        socket: ReadHalf,
        limits: Limits,
        memory: Arc<SharedMemory>,
        liveness: Arc<Liveness>,
    ) -> Self {
        Self {
            socket,
            decoder: Decoder::new(limits),
            buffer: BytesMut::new(),
            memory,
            liveness,
            reservation: None,
        }
    }

    pub(super) fn set_limits(&mut self, limits: Limits) {
        self.decoder.set_limits(limits);
    }

    /// Returns the next frame, or `None` when the peer has closed the connection.
    pub(super) async fn next(&mut self) -> Result<Option<Frame>, ConnectionError> {
        if self.reservation.take().is_some() {
            // Otherwise an idle connection keeps the allocation of its largest frame.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        loop {
            let decoded = self.decoder.decode(&mut self.buffer);
            if let Some(frame) = decoded.map_err(|error| ConnectionError::Violation(error.to_string()))? {
                return Ok(Some(frame));
            }
            // A length prefix alone does not get a reservation: the start of the frame must arrive first.
            if self.buffer.len() > SMALL_BUFFER_BYTES {
                self.read_large_frame().await?;
                continue;
            }
            self.buffer.reserve(READ_BUFFER);
            if self.liveness.listen(self.socket.read_buf(&mut self.buffer)).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Reserves memory for the frame in the buffer, whose length the decoder has checked, and reads the rest of it.
    async fn read_large_frame(&mut self) -> Result<(), ConnectionError> {
        let length_field = self.buffer.first_chunk().expect("the buffer holds more than the length field");
        let length = LENGTH_BYTES + u32::from_be_bytes(*length_field) as usize;
        self.reservation = Some(self.memory.reserve(length).await);
        let mut frame = BytesMut::with_capacity(length);
        frame.extend_from_slice(&self.buffer);
        self.buffer = frame;
        let (mut deadline, mut checked) = (Instant::now() + STALL_TIMEOUT, self.buffer.len());
        while self.buffer.len() < length {
            match timeout_at(deadline, self.liveness.listen(self.socket.read_buf(&mut self.buffer))).await {
                Ok(Ok(0)) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(error.into()),
                Err(_) if self.buffer.len() - checked < SMALL_BUFFER_BYTES && self.memory.has_waiters() => {
                    let reason = "the peer stalled in the middle of a large frame while other connections \
                             wait for memory";
                    return Err(ConnectionError::Violation(reason.to_owned()));
                }
                Err(_) => (deadline, checked) = (Instant::now() + STALL_TIMEOUT, self.buffer.len()),
            }
        }
        Ok(())
    }
}

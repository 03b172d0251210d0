//! The byte streams of a relayed connection.
//!
//! Most frames are routed by their command type alone. They pass through as they arrive, in runs and without a
//! copy, so a large entry needs no more memory than a small one. An idle connection holds no buffer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::Poll;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use weir_pipeline::ConsumerEntry;
use weir_wire::pulsar::command::CommandMessage;
use weir_wire::pulsar::frame::{self, Header, Lengths};
use weir_wire::pulsar::{Command, DecodeError, Decoder, Frame, Limits};

/// The capacity that is offered to each read.
pub(super) const READ_BYTES: usize = 64 << 10;

/// At this many unwritten bytes, an output is backed up.
pub(super) const BACKED_UP_BYTES: usize = 256 << 10;

/// A filtered entry beyond this size gets a read buffer of its own, in which it stays until it is written.
const LARGE_ENTRY_BYTES: usize = 4 * READ_BYTES;

/// Limits on a broker's frames. Its topic lists can be much larger than its messages.
pub(super) const BROKER_LIMITS: Limits = Limits::client(128 << 20);

/// What to do with a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Pass it on unchanged.
    Relay,
    /// Return it when it is complete. Until then, the route is asked for again whenever more has arrived.
    Decode,
    /// Stop before it, so that the caller can [take its entry](Inbound::take_entry).
    Leave,
}

/// Bytes that have been received from one peer.
pub(super) struct Inbound {
    buffer: BytesMut,
    decoder: Decoder,
    /// The bytes of a partly relayed frame that have yet to arrive.
    unrelayed: usize,
    /// The size of the frame that is being collected in `buffer`.
    collecting: usize,
}

/// Bytes to be sent to one peer.
#[derive(Default)]
pub(super) struct Outbound {
    queue: VecDeque<Bytes>,
    queued_bytes: usize,
    /// The gateway's own frames. They join the queue when no relayed frame is incomplete.
    own: BytesMut,
    /// Like `own`, for frames that hold resources until they are written.
    guarded: Vec<Bytes>,
    is_inside_frame: bool,
    /// Whether TLS may still hold bytes that have been written.
    is_unflushed: bool,
}

impl Inbound {
    pub(super) fn new(limits: Limits) -> Self {
        Self { buffer: BytesMut::new(), decoder: Decoder::new(limits), unrelayed: 0, collecting: 0 }
    }

    pub(super) fn set_limits(&mut self, limits: Limits) {
        self.decoder.set_limits(limits);
    }

    /// Returns the declared size of the incomplete frame that is being held back for decoding, or 0.
    pub(super) fn collecting(&self) -> usize {
        self.collecting
    }

    /// Returns the number of bytes that have been read and not yet processed.
    pub(super) fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Returns whether a frame has been relayed only in part.
    pub(super) fn is_inside_frame(&self) -> bool {
        self.unrelayed > 0
    }

    /// Reads more bytes, and returns false at the end of the stream. Cancel safe.
    pub(super) async fn read(&mut self, socket: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
        poll_fn(|context| {
            self.buffer.reserve(READ_BYTES);
            let read = pin!(socket.read_buf(&mut self.buffer)).poll(context);
            if self.buffer.is_empty() {
                self.buffer = BytesMut::new();
            }
            read.map_ok(|bytes| bytes > 0)
        })
        .await
    }

    /// Relays frames to `peer` up to the first that `route` wants decoded, and returns that one with its bytes.
    /// Returns `None` when more bytes are needed, or a frame is left.
    pub(super) fn next(
        &mut self,
        peer: &mut Outbound,
        mut route: impl FnMut(&Header<'_>) -> Route,
    ) -> Result<Option<(Frame, Bytes)>, DecodeError> {
        self.relay(self.unrelayed, peer);
        self.collecting = 0;
        let (mut run, mut next) = (0, None);
        while let Some(rest) = self.buffer.get(run..)
            && let Some(lengths) = self.decoder.lengths(rest)?
        {
            match Header::read(rest, lengths)?.map(|header| route(&header)) {
                Some(Route::Relay) => run += lengths.frame,
                Some(Route::Leave) => {
                    self.relay(run, peer);
                    self.make_room(lengths.frame);
                    return Ok(None);
                }
                Some(Route::Decode) | None => {
                    next = Some(lengths);
                    break;
                }
            }
        }
        self.relay(run, peer);
        let Some(lengths) = next else { return Ok(None) };
        if self.buffer.len() < lengths.frame {
            self.collecting = if self.buffer.len() < lengths.header { lengths.header } else { lengths.frame };
            return Ok(None);
        }
        let bytes = self.buffer.split_to(lengths.frame).freeze();
        Ok(Some((self.decoder.decode_complete(&bytes, lengths)?, bytes)))
    }

    /// Returns the next frame if all of it has arrived.
    #[inline]
    pub(super) fn complete_frame(&self) -> Result<Option<(Header<'_>, Lengths)>, DecodeError> {
        match self.decoder.lengths(&self.buffer)? {
            Some(lengths) if lengths.frame <= self.buffer.len() => {
                Ok(Header::read(&self.buffer, lengths)?.map(|header| (header, lengths)))
            }
            _ => Ok(None),
        }
    }

    /// Removes that frame, and returns its entry, which shares no buffer with another.
    #[inline]
    pub(super) fn take_entry(&mut self, lengths: Lengths) -> Bytes {
        if lengths.frame > LARGE_ENTRY_BYTES && self.buffer.capacity() == lengths.frame + READ_BYTES {
            let rest = BytesMut::from(&self.buffer[lengths.frame..]);
            return std::mem::replace(&mut self.buffer, rest).freeze().slice(lengths.header..lengths.frame);
        }
        let entry = Bytes::copy_from_slice(&self.buffer[lengths.header..lengths.frame]);
        self.buffer.advance(lengths.frame);
        entry
    }

    /// Moves the start of a large frame to a buffer that never has to grow for it.
    fn make_room(&mut self, frame: usize) {
        if frame > LARGE_ENTRY_BYTES && self.buffer.capacity() < frame + READ_BYTES {
            let start = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(frame + READ_BYTES));
            self.buffer.extend_from_slice(&start);
        }
    }

    /// Relays the next `len` bytes, which end at a frame boundary, as far as they have arrived.
    fn relay(&mut self, len: usize, peer: &mut Outbound) {
        if len > 0 {
            let arrived = self.buffer.split_to(len.min(self.buffer.len())).freeze();
            self.unrelayed = len - arrived.len();
            peer.relay(arrived, self.unrelayed > 0);
        }
    }
}

impl Outbound {
    /// Appends a command.
    pub(super) fn send(&mut self, command: impl Into<Command>) {
        frame::encode(&command.into(), &mut self.own);
    }

    /// Appends a MESSAGE for a filtered consumer.
    pub(super) fn deliver(&mut self, command: CommandMessage, entry: &ConsumerEntry) {
        if entry.len() <= LARGE_ENTRY_BYTES || self.is_inside_frame {
            return frame::encode_with_payload(&command.into(), entry, &mut self.own);
        }
        let mut header = BytesMut::new();
        frame::encode_header(&command.into(), entry.len(), &mut header);
        self.queue_own();
        // The header has reserved room for a small entry.
        self.push(Bytes::copy_from_slice(&header));
        self.push(Bytes::clone(entry));
    }

    /// Appends a complete frame.
    pub(super) fn forward(&mut self, frame: &[u8]) {
        self.own.extend_from_slice(frame);
    }

    /// Appends a complete frame without copying it, and drops it once it has been written.
    pub(super) fn send_guarded(&mut self, frame: Bytes) {
        self.guarded.push(frame);
    }

    /// Returns the number of bytes that have not been written.
    pub(super) fn len(&self) -> usize {
        self.queued_bytes + self.own.len() + self.guarded.iter().map(Bytes::len).sum::<usize>()
    }

    /// Returns whether entries for this peer must wait, whether they are relayed or filtered.
    pub(super) fn is_backed_up(&self) -> bool {
        self.len() >= BACKED_UP_BYTES
    }

    /// Returns whether no relayed bytes wait, and no write has begun.
    pub(super) fn has_only_own(&self) -> bool {
        self.queued_bytes == 0 && !self.is_unflushed && !self.is_inside_frame
    }

    /// Returns whether there are bytes that can be written or flushed now.
    pub(super) fn is_writable(&self) -> bool {
        self.queued_bytes > 0 || self.is_unflushed || (self.len() > 0 && !self.is_inside_frame)
    }

    /// Writes some of the bytes, and flushes after the last. Cancel safe.
    pub(super) async fn write(&mut self, socket: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        self.queue_own();
        if self.queued_bytes > 0 {
            self.write_queued(socket).await?;
            self.is_unflushed = true;
        }
        if self.queued_bytes == 0 {
            socket.flush().await?;
            self.is_unflushed = false;
        }
        Ok(())
    }

    async fn write_queued(&mut self, socket: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        const MAX_SLICES: usize = 32;
        let mut written = poll_fn(|context| -> Poll<io::Result<usize>> {
            let mut slices = [IoSlice::new(&[]); MAX_SLICES];
            slices.iter_mut().zip(&self.queue).for_each(|(slice, bytes)| *slice = IoSlice::new(bytes));
            Pin::new(&mut *socket).poll_write_vectored(context, &slices[..self.queue.len().min(MAX_SLICES)])
        })
        .await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.queued_bytes -= written;
        while let Some(first) = self.queue.pop_front_if(|first| first.len() <= written) {
            written -= first.len();
        }
        if let Some(first) = self.queue.front_mut() {
            first.advance(written);
        }
        Ok(())
    }

    /// Writes all bytes that can be written.
    pub(super) async fn flush(&mut self, socket: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        while self.is_writable() {
            self.write(socket).await?;
        }
        Ok(())
    }

    fn relay(&mut self, bytes: Bytes, ends_inside_frame: bool) {
        self.queue_own();
        // A slice retains its whole read buffer, which a large entry may have grown. While the peer is slow, copy it.
        self.push(if self.queue.len() > 4 { Bytes::copy_from_slice(&bytes) } else { bytes });
        self.is_inside_frame = ends_inside_frame;
    }

    fn queue_own(&mut self) {
        if !self.is_inside_frame && !self.own.is_empty() {
            let own = std::mem::take(&mut self.own);
            self.push(own.freeze());
        }
        while let Some(frame) = self.guarded.pop_if(|_| !self.is_inside_frame) {
            self.push(frame);
        }
    }

    fn push(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.queued_bytes += bytes.len();
            self.queue.push_back(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_wire::pulsar::command::{CommandFlow, CommandPing, CommandSend};

    use super::*;

    fn stream() -> Vec<u8> {
        let mut bytes = BytesMut::new();
        for n in 0..6 {
            let send = CommandSend { sequence_id: n, ..CommandSend::default() };
            frame::encode_with_payload(&send.into(), &vec![7; 40 * n as usize], &mut bytes);
            frame::encode(&CommandFlow { consumer_id: n, message_permits: 1 }.into(), &mut bytes);
        }
        bytes.to_vec()
    }

    fn frames(bytes: &[u8]) -> Vec<Frame> {
        let mut bytes = BytesMut::from(bytes);
        std::iter::from_fn(|| Decoder::default().decode(&mut bytes).unwrap()).collect()
    }

    /// Relays `input` in pieces, decoding each FLOW and adding a PING after each piece.
    fn relay(input: &[u8], piece: usize) -> Result<Vec<u8>, DecodeError> {
        let (mut inbound, mut outbound) = (Inbound::new(Limits::default()), Outbound::default());
        let route = |header: &Header<'_>| {
            if header.number == CommandFlow::TYPE { Route::Decode } else { Route::Relay }
        };
        for piece in input.chunks(piece) {
            inbound.buffer.extend_from_slice(piece);
            while let Some((_, bytes)) = inbound.next(&mut outbound, route)? {
                outbound.forward(&bytes);
            }
            outbound.send(CommandPing {});
        }
        outbound.queue_own();
        Ok(outbound.queue.into_iter().flatten().collect())
    }

    #[test]
    fn own_frames_never_split_a_relayed_one() {
        let input = stream();
        for piece in 1..=input.len() {
            let is_ping = |frame: &Frame| matches!(frame, Frame::Simple(Command::Ping(_)));
            let (pings, others): (Vec<_>, Vec<_>) =
                frames(&relay(&input, piece).unwrap()).into_iter().partition(is_ping);
            assert_eq!(others, frames(&input), "pieces of {piece}");
            assert_eq!(pings.len(), input.len().div_ceil(piece));
        }
    }

    #[test]
    fn an_entry_does_not_retain_its_read_buffer() {
        let mut inbound = Inbound::new(BROKER_LIMITS);
        let entries = [vec![1; 3 << 20], vec![2; 7]];
        for entry in &entries {
            frame::encode_with_payload(&CommandMessage::default().into(), entry, &mut inbound.buffer);
        }
        let buffer = inbound.buffer.as_ptr_range();
        for expected in entries {
            let (_, lengths) = inbound.complete_frame().unwrap().unwrap();
            let entry = inbound.take_entry(lengths);
            assert!(entry == expected && !buffer.contains(&entry.as_ptr()));
        }
        assert!(inbound.buffer.is_empty());
    }

    #[test]
    fn a_large_entry_is_read_into_one_buffer() {
        let (mut inbound, entry) = (Inbound::new(BROKER_LIMITS), vec![1; 1 << 20]);
        let mut bytes = BytesMut::new();
        for _ in 0..2 {
            frame::encode_with_payload(&CommandMessage::default().into(), &entry, &mut bytes);
        }
        let mut taken = 0;
        for piece in bytes.chunks(READ_BYTES) {
            let buffer = inbound.buffer.as_ptr_range();
            inbound.buffer.extend_from_slice(piece);
            assert!(inbound.next(&mut Outbound::default(), |_| Route::Leave).unwrap().is_none());
            if let Some((_, lengths)) = inbound.complete_frame().unwrap() {
                let received = inbound.take_entry(lengths);
                assert!(received == entry && buffer.contains(&received.as_ptr()));
                taken += 1;
            }
        }
        assert_eq!((taken, inbound.len()), (2, 0));
    }

    #[test]
    fn a_slow_peer_retains_few_read_buffers() {
        let mut outbound = Outbound::default();
        let buffers: Vec<_> = (0..16).map(|_| Bytes::from(vec![0; 4 * READ_BYTES])).collect();
        for buffer in &buffers {
            outbound.relay(buffer.slice(..READ_BYTES), false);
        }
        assert_eq!(buffers.iter().filter(|buffer| !buffer.is_unique()).count(), 5);
    }

    #[tokio::test]
    async fn interrupted_flush_is_resumed() {
        let (near, mut far) = tokio::io::duplex(1);
        let (mut socket, mut outbound) = (tokio::io::BufWriter::new(near), Outbound::default());
        outbound.forward(b"frame");
        let first_poll = poll_fn(|context| Poll::Ready(pin!(outbound.write(&mut socket)).poll(context)));
        assert!(first_poll.await.is_pending());
        assert!(outbound.len() == 0 && outbound.is_writable());
        let mut received = [0; 5];
        tokio::try_join!(outbound.flush(&mut socket), far.read_exact(&mut received)).unwrap();
        assert_eq!((&received, outbound.is_writable()), (b"frame", false));
    }

    #[test]
    fn fuzz_relay() {
        weir_fuzz::fuzz(&[stream()], |bytes, random| {
            assert_eq!(relay(bytes, 1 + random.below(50)).is_ok(), relay(bytes, bytes.len().max(1)).is_ok());
        });
    }
}

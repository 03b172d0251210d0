//! Flow control for a filtered consumer.
//!
//! The client's permits are not relayed. The gateway asks the broker for as many messages as the client can
//! still take, less those on their way. This refunds the permits of rejected messages, and bounds memory
//! without leaving the socket unread.

/// The message size that is assumed until an entry has arrived.
const INITIAL_MESSAGE_BYTES: usize = 16 << 10;

/// The permits on both sides of the gateway. A batch can make either negative.
#[derive(Debug)]
pub(super) struct Permits {
    /// Granted by the client and not yet used.
    client: i64,
    /// Granted to the broker and not yet used.
    broker: i64,
    /// An estimate of the size of a message, which rises quickly and falls slowly.
    message_bytes: usize,
    is_measured: bool,
}

impl Permits {
    /// Starts with the permits that were relayed while the consumer was not filtered.
    pub(super) fn new(relayed: i64) -> Self {
        Self { client: relayed, broker: relayed, message_bytes: INITIAL_MESSAGE_BYTES, is_measured: false }
    }

    pub(super) fn grant(&mut self, permits: u32) {
        self.client = self.client.saturating_add(permits.into());
    }

    /// Records an entry for which the broker has charged `permits`, which is at least 1.
    pub(super) fn received(&mut self, permits: u32, bytes: usize) {
        self.broker -= i64::from(permits);
        let size = bytes.div_ceil(permits as usize);
        let decayed = if self.is_measured { self.message_bytes - self.message_bytes / 8 } else { 0 };
        (self.message_bytes, self.is_measured) = (size.max(decayed), true);
    }

    /// Returns whether the client can take another entry.
    pub(super) fn may_deliver(&self) -> bool {
        self.client > 0
    }

    /// Returns whether the client can take more than this many messages.
    pub(super) fn exceed(&self, queued: i64) -> bool {
        self.client > queued
    }

    /// Returns whether the broker can send another entry.
    pub(super) fn may_receive(&self) -> bool {
        self.broker > 0
    }

    pub(super) fn delivered(&mut self, permits: u32) {
        self.client -= i64::from(permits);
    }

    /// Returns the permits to grant to the broker now. `queued` is the number of messages that are held for the
    /// client, and `free_bytes` the memory for further ones. At least one message is taken to fit.
    pub(super) fn request(&mut self, queued: i64, free_bytes: usize) -> u32 {
        let fitting = i64::try_from(free_bytes.div_ceil(self.message_bytes.max(1))).unwrap_or(i64::MAX);
        let wanted = self.client.saturating_sub(queued).min(fitting);
        // Pulsar reads the number as a signed integer.
        let permits = (wanted - self.broker).clamp(0, i32::MAX.into());
        self.broker += permits;
        permits as u32
    }
}

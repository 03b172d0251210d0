//! Flow control for a filtered consumer.
//!
//! The client's permits are not relayed. The gateway asks the broker for as many messages as the client can
//! still take, less those on their way. This refunds the permits of rejected messages, and bounds memory
//! without leaving the socket unread.
//!
//! A non-persistent topic drops what it has no permits for, so a healthy consumer of one asks for all that the client can
//! take. The connection bounds its memory instead, by not reading while too much is being evaluated or written.
//!
//! The gateway also asks for messages that the filters will probably reject, so that it does not wait for the broker after
//! each. A consumer that has its subscription to itself needs that only with a small receiver queue. On other types, it would
//! take work from idle consumers, so it is only for a client that keeps up, whose permits cover few batches, and that has a
//! [backlog](Backlog).

use weir_types::Position;

use super::backlog::Backlog;
use super::{Dispatch, Queue};
use crate::delivery::memory::Shortage;
use crate::stream::BACKED_UP_BYTES;

/// A consumer asks for entries until it holds this fraction of [`max_bytes`](super::Rules::max_bytes).
const WINDOW_DIVISOR: usize = 8;

/// The `bytes` of a [`Demand`] for a single message.
const ONE_MESSAGE: usize = 1;

/// The message size that is assumed until an entry has arrived.
const INITIAL_MESSAGE_BYTES: usize = 16 << 10;

/// Reading ahead asks for at most this many messages beyond the client's permits, or for one batch. All of them may be
/// accepted, and a broker tells no consumer when an operator clears the backlog.
const MAX_SCAN_AHEAD: i64 = 32;

/// A client with this many permits gains less than a tenth from reading ahead.
const LARGE_QUEUE: i64 = 10 * MAX_SCAN_AHEAD;

/// Number of decided messages at which the pass rate forgets half of its past.
const PASS_RATE_WINDOW: i64 = 32_000;

/// A client with at most this many permits wants little of a shared subscription at a time. A larger receiver queue is
/// recommended if it accepts a tenth or less.
const SMALL_QUEUE: i64 = 50;

/// The largest multiple of its permits that a client of a shared subscription is given from the broker. If the pass rate
/// rises, that many messages can wait for it.
const MAX_WINDOW_FACTOR: i64 = 10;

/// The entries that a broker reads at once by default. It reads again whatever it had no permits for.
const BROKER_READ_ENTRIES: i64 = 100;

/// The messages of a window count towards the broker's limit of unacknowledged ones, which is 50,000 by default.
const MAX_SHARED_WINDOW: i64 = 10_000;

/// How far a consumer reads beyond its client's permits.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scan {
    None,
    /// By [`MAX_SCAN_AHEAD`].
    Little,
    /// So that the accepted messages match the permits, up to [`BROKER_READ_ENTRIES`] and half of its [`Backlog`].
    ByPassRate,
}

/// The messages that a queue wants from the broker. `bytes` is the memory for them, rounded up to whole messages.
#[derive(Clone, Copy, Debug)]
pub(super) enum Demand {
    Nothing,
    /// Those that the client can take, beyond the `queued` ones that are held for it.
    ForClient {
        queued: i64,
        bytes: usize,
        scan: Scan,
    },
    /// Those that fit, even if the client has no permits for them.
    Ahead {
        bytes: usize,
    },
}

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
    /// A similar estimate of the messages in an entry. By default, a broker reads one entry for each permit.
    entry_messages: i64,
    /// Recent numbers of decided and of accepted messages. Both are halved now and then.
    decided: i64,
    accepted: i64,
    /// The most permits that the client has had.
    largest: i64,
    /// Whether the client has granted permits while it still had some, and has not run out since.
    keeps_up: bool,
    pub(super) backlog: Backlog,
    /// Whether some of the messages that are held or on their way were asked for beyond the client's permits.
    pub(super) has_scanned_ahead: bool,
    has_advised: bool,
}

impl Queue {
    /// Returns what to ask the broker for. While memory is short, that is one stored message at a time, or as many small
    /// ones as a connection may hold beyond the total. Slow consumers therefore cannot slow down a fast one.
    pub(super) fn demand(&self) -> Demand {
        let window = self.rules.max_bytes / WINDOW_DIVISOR;
        let active = self.bytes - self.waiting_bytes();
        let is_stalled = self.is_stalled();
        let for_client = |bytes| Demand::ForClient { queued: self.queued, bytes, scan: self.scan() };
        let least = if active == 0 { ONE_MESSAGE } else { 0 };
        match self.shortage {
            _ if self.is_suspended() => Demand::Nothing,
            _ if self.is_sampling() => Demand::Ahead { bytes: ONE_MESSAGE },
            _ if self.has_discarded || (is_stalled && self.bytes >= self.max_stalled_bytes()) => {
                Demand::Nothing
            }
            _ if !self.rules.is_persistent && !is_stalled && !self.is_assembling() => for_client(usize::MAX),
            Shortage::Total if self.is_full() => Demand::Nothing,
            Shortage::Total if self.permits.is_measured && !is_stalled && !self.is_assembling() => {
                for_client(window.min(BACKED_UP_BYTES).saturating_sub(active).max(least))
            }
            Shortage::Total => for_client(least),
            // The remaining chunks may be behind more entries than the client has permits for.
            _ if self.is_assembling() && (!is_stalled || active < window) => Demand::Ahead { bytes: window },
            _ if self.failures.reads_ahead && self.needs_witness().is_some() => {
                // The other half is left to the connection's other consumers.
                Demand::Ahead { bytes: (self.max_stalled_bytes() / 2).saturating_sub(self.bytes).min(window) }
            }
            _ if self.is_full() => Demand::Nothing,
            Shortage::Connection => for_client(least),
            _ => for_client(window.saturating_sub(active).max(least)),
        }
    }

    fn scan(&self) -> Scan {
        let Permits { largest, keeps_up, .. } = self.permits;
        match self.rules.dispatch {
            // What was read too far ahead is discarded, and only a persistent topic sends it again.
            _ if !self.rules.is_persistent || self.shortage != Shortage::None || self.is_waiting() => {
                Scan::None
            }
            Dispatch::Single if largest < LARGE_QUEUE => Scan::Little,
            // A slow link leaves entries ready, although the client has permits.
            Dispatch::Shared | Dispatch::ByKey
                if largest > SMALL_QUEUE && keeps_up && self.ready.is_empty() =>
            {
                Scan::ByPassRate
            }
            _ => Scan::None,
        }
    }

    /// Returns, now and then, that the topic's [end](Self::set_end) could widen the window.
    pub(crate) fn take_end_request(&mut self) -> bool {
        std::mem::take(&mut self.permits.backlog.is_end_due)
            && matches!(self.scan(), Scan::ByPassRate)
            && self.permits.widest_window() > self.permits.client
    }

    /// Tells the queue the topic's last entry.
    pub(crate) fn set_end(&mut self, end: Position) {
        self.permits.backlog.end = Some(end);
    }

    /// Returns whether the messages that were read ahead have turned out too large to wait for the client's permits.
    pub(super) fn has_scanned_too_far(&self) -> bool {
        let divisor = if self.shortage == Shortage::Total { WINDOW_DIVISOR } else { 1 };
        self.permits.has_scanned_ahead
            && !self.permits.may_deliver()
            && !self.ready.is_empty()
            && !self.is_assembling()
            && self.bytes > self.rules.max_bytes / divisor
    }

    /// Returns whether batches have taken the entries that wait for the client's permits beyond [`MAX_SCAN_AHEAD`].
    pub(crate) fn has_surplus(&self) -> bool {
        self.ready.len() > 1 && self.queued > MAX_SCAN_AHEAD
    }

    /// Returns whether to deliver such a surplus without permits, because the instance has no memory for it. The client gets
    /// about one entry for each permit that it had, as from a broker.
    pub(super) fn sheds_surplus(&self) -> bool {
        let fits_client =
            i64::try_from(self.ready.len()).is_ok_and(|entries| entries <= self.permits.largest);
        self.shortage == Shortage::Total
            && self.permits.entry_messages > 1
            && self.has_surplus()
            && fits_client
    }

    /// Returns whether the client can take a message.
    pub(crate) fn has_permits(&self) -> bool {
        self.permits.may_deliver()
    }

    /// Returns, once, that a larger receiver queue would save many round trips.
    pub(crate) fn take_queue_advice(&mut self) -> bool {
        let permits = &mut self.permits;
        self.rules.dispatch != Dispatch::Single
            && permits.largest <= SMALL_QUEUE
            && permits.decided >= 10 * permits.accepted.max(10)
            && !std::mem::replace(&mut permits.has_advised, true)
    }
}

impl Permits {
    /// Starts with the permits that were relayed while the consumer was not filtered.
    pub(super) fn new(relayed: i64) -> Self {
        Self {
            client: relayed,
            broker: relayed,
            message_bytes: INITIAL_MESSAGE_BYTES,
            is_measured: false,
            entry_messages: 1,
            decided: 0,
            accepted: 0,
            largest: relayed,
            keeps_up: false,
            backlog: Backlog::default(),
            has_scanned_ahead: false,
            has_advised: false,
        }
    }

    pub(super) fn grant(&mut self, permits: u32) {
        self.keeps_up = self.client > 0;
        self.client = self.client.saturating_add(permits.into());
        self.largest = self.largest.max(self.client);
    }

    /// Records the verdicts on an entry for which the broker has charged `permits`.
    pub(super) fn decided(&mut self, permits: u32, accepted: i64) {
        self.decided += i64::from(permits);
        self.accepted += accepted;
        if self.accepted >= 32 || self.decided >= PASS_RATE_WINDOW {
            self.decided /= 2;
            self.accepted /= 2;
        }
    }

    /// Records an entry for which the broker has charged `permits`, which is at least 1.
    pub(super) fn received(&mut self, permits: u32, bytes: usize) {
        self.broker -= i64::from(permits);
        self.entry_messages = i64::from(permits).max(self.entry_messages * 7 / 8);
        let size = bytes.div_ceil(permits as usize);
        let decayed = if self.is_measured { self.message_bytes - self.message_bytes / 8 } else { 0 };
        self.message_bytes = size.max(decayed);
        self.is_measured = true;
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
        self.keeps_up &= self.client > 0;
    }

    /// Returns the number of stored messages for each accepted one.
    fn stored_each(&self) -> i64 {
        (self.decided / self.accepted.max(1)).max(1)
    }

    /// Returns the window of a shared subscription's consumer within a long backlog.
    fn widest_window(&self) -> i64 {
        let one_read = (BROKER_READ_ENTRIES * self.entry_messages).min(MAX_SHARED_WINDOW);
        self.client.saturating_mul(self.stored_each().min(MAX_WINDOW_FACTOR)).min(one_read)
    }

    /// Returns how many messages to ask for beyond the `needed` ones.
    fn ahead(&self, scan: Scan, needed: i64) -> i64 {
        match scan {
            Scan::None => 0,
            Scan::Little => needed
                .saturating_mul(self.stored_each() - 1)
                .min((MAX_SCAN_AHEAD / self.entry_messages).max(1)),
            Scan::ByPassRate => self.widest_window().min(self.backlog.expected() / 2) - self.client,
        }
    }

    /// Returns the permits to grant to the broker now.
    pub(super) fn request(&mut self, demand: Demand) -> u32 {
        let fitting =
            |bytes: usize| i64::try_from(bytes.div_ceil(self.message_bytes.max(1))).unwrap_or(i64::MAX);
        let wanted = match demand {
            Demand::Nothing | Demand::ForClient { bytes: 0, .. } | Demand::Ahead { bytes: 0 } => return 0,
            Demand::ForClient { queued, bytes, scan } => {
                let needed = self.client.saturating_sub(queued);
                let ahead = self.ahead(scan, needed).max(0);
                let is_settled = self.broker <= 0 && queued == 0;
                self.has_scanned_ahead = ahead > 0 || (self.has_scanned_ahead && !is_settled);
                (needed + ahead).min(fitting(bytes))
            }
            Demand::Ahead { bytes } => fitting(bytes),
        };
        // Pulsar reads the number as a signed integer.
        let permits = (wanted - self.broker).clamp(0, i32::MAX.into());
        self.broker += permits;
        permits as u32
    }
}

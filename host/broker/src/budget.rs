//! Delivery memory budget: limits the bytes of stored entries that are in memory on their way to clients.
//! There is one limit per connection, shared by its consumers, and one for all connections.
//!
//! Before a read, the dispatcher reserves the maximum cost of a read on the connection of the intended
//! consumer, and releases the unused part right afterwards. The remainder travels with each entry through
//! evaluation and the queues. It is released when the bytes are written to the socket or dropped, by dropping
//! the [`Reservation`].
//!
//! A reader that finds the budget exhausted is queued. Each connection's queue is served in order. Among
//! connections, the one with the least reserved goes first, and the last quarter of the total is set apart
//! for connections with nothing reserved. Clients that stop reading therefore slow the others down but do not
//! block them.
//!
//! A queued reader never holds entries that no consumer can accept: it drops them and reads them again later.
//! Queued readers therefore wait only for filter workers and sockets.
//!
//! Each connection costs about 100 bytes, and each operation is logarithmic in the number of connections.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Bytes charged per entry for its table slots and frame header.
const ENTRY_OVERHEAD: usize = 256;

/// Returns the budget charge for an entry of `bytes` bytes.
pub(crate) fn cost(bytes: usize) -> usize {
    bytes.saturating_add(ENTRY_OVERHEAD)
}

/// The delivery memory budget of all connections.
pub(crate) struct Budget {
    /// Limit for all connections, in bytes.
    total: usize,
    /// Limit for one connection, in bytes.
    each: usize,
    /// Maximum cost of one read, in bytes.
    read: usize,
    /// Held briefly. Last in the lock order: it is taken under a subscription's dispatch state lock.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    held: usize,
    shares: HashMap<u64, ShareState>,
    next_share: u64,
    next_turn: u64,
    /// Connections whose first waiter is blocked by the total limit, ordered by reserved bytes.
    hungry: BTreeSet<(usize, u64)>,
}

#[derive(Default)]
struct ShareState {
    held: usize,
    /// Waiters by ticket number, which is arrival order.
    line: BTreeMap<u64, Waiting>,
    hungry: bool,
}

struct Waiting {
    granted: Arc<AtomicBool>,
    wake: Arc<Notify>,
}

/// The delivery memory budget that the consumers of one connection share. Cheap to clone.
#[derive(Clone)]
pub struct Share(Arc<ShareInner>);

struct ShareInner {
    budget: Arc<Budget>,
    id: u64,
}

/// Bytes reserved from a [`ConnectionBudget`]. Dropping the reservation releases them.
pub struct Held {
    share: Share,
    bytes: usize,
}

/// A waiter's ticket in a connection's queue. Dropping it leaves the queue, or releases the bytes already
/// granted.
pub(crate) struct Turn {
    share: Share,
    number: u64,
    granted: Arc<AtomicBool>,
}

impl Budget {
    /// Creates a budget. A connection with nothing reserved may always make one read, so limits below
    /// `read_cost` act as `read_cost`.
    pub(crate) fn new(total: usize, each: usize, read: usize) -> Arc<Self> {
        Arc::new(Self { total, each, read, state: Mutex::default() })
    }

    /// Creates the budget of a new connection.
    pub(crate) fn share(self: &Arc<Self>) -> Share {
        let mut state = self.state.lock();
        let id = state.next_share;
        state.next_share += 1;
        state.shares.insert(id, ShareState::default());
        Share(Arc::new(ShareInner { budget: Arc::clone(self), id }))
    }

    /// Returns the bytes reserved by all connections.
    pub(crate) fn held(&self) -> usize {
        self.state.lock().held
    }

    /// Checks whether a connection may reserve `bytes` more.
    fn fits(&self, state: &State, share: &ShareState, bytes: usize) -> Result<(), Lacks> {
        if share.held > 0 && share.held.saturating_add(bytes) > self.each {
            return Err(Lacks::Share);
        }
        let most = if share.held == 0 { self.total } else { self.total / 4 * 3 };
        if state.held > 0 && state.held.saturating_add(bytes) > most {
            return Err(Lacks::Whole);
        }
        Ok(())
    }

    /// Grants one read to each of a connection's waiters in order, while the budget allows.
    fn serve(&self, state: &mut State, id: u64) {
        loop {
            let Some(share) = state.shares.get(&id) else { return };
            let fits = self.fits(state, share, self.read);
            let waits = !share.line.is_empty();
            state.set_hungry(id, waits && matches!(fits, Err(Lacks::Whole)));
            if !waits || fits.is_err() {
                return;
            }
            state.add(id, self.read);
            let Some(share) = state.shares.get_mut(&id) else { return };
            if let Some((_, first)) = share.line.pop_first() {
                first.granted.store(true, Ordering::Release);
                first.wake.notify_one();
            }
        }
    }

    fn give_back(&self, state: &mut State, id: u64, bytes: usize) {
        state.remove(id, bytes);
        self.serve(state, id);
        // The connection with the least reserved goes first. If it does not fit, no other connection does.
        while let Some(&(_, first)) = state.hungry.first() {
            let held = state.held;
            self.serve(state, first);
            if state.held == held && state.hungry.first().is_some_and(|(_, id)| *id == first) {
                return;
            }
        }
    }
}

/// The limit that prevents a reservation.
enum Lacks {
    /// The per-connection limit.
    Share,
    /// The limit for all connections.
    Whole,
}

impl State {
    fn add(&mut self, id: u64, bytes: usize) {
        self.change(id, |held| held.saturating_add(bytes));
        self.held += bytes;
    }

    fn remove(&mut self, id: u64, bytes: usize) {
        self.change(id, |held| held.saturating_sub(bytes));
        self.held = self.held.saturating_sub(bytes);
    }

    fn change(&mut self, id: u64, change: impl FnOnce(usize) -> usize) {
        let Some(share) = self.shares.get_mut(&id) else { return };
        let before = share.held;
        share.held = change(before);
        if share.hungry {
            let after = share.held;
            self.hungry.remove(&(before, id));
            self.hungry.insert((after, id));
        }
    }

    fn set_hungry(&mut self, id: u64, hungry: bool) {
        let Some(share) = self.shares.get_mut(&id) else { return };
        share.hungry = hungry;
        let key = (share.held, id);
        if hungry {
            self.hungry.insert(key);
        } else {
            self.hungry.remove(&key);
        }
    }
}

impl Share {
    /// Returns an id that is unique among connections.
    pub(crate) fn id(&self) -> u64 {
        self.0.id
    }

    /// Reserves the maximum cost of one read, if the budget allows it and no reader is queued.
    pub(crate) fn try_read(&self) -> Option<Held> {
        let budget = &self.0.budget;
        self.try_take(budget.read)
    }

    fn try_take(&self, bytes: usize) -> Option<Held> {
        let budget = &self.0.budget;
        let mut state = budget.state.lock();
        let share = state.shares.get(&self.0.id)?;
        if !share.line.is_empty() || budget.fits(&state, share, bytes).is_err() {
            return None;
        }
        state.add(self.0.id, bytes);
        Some(Held { share: self.clone(), bytes })
    }

    /// Queues a reservation for one read. `wake` is notified when it is granted.
    pub(crate) fn line_up(&self, wake: &Arc<Notify>) -> Turn {
        let granted = Arc::new(AtomicBool::new(false));
        let waiting = Waiting { granted: Arc::clone(&granted), wake: Arc::clone(wake) };
        let budget = &self.0.budget;
        let mut state = budget.state.lock();
        let number = state.next_turn;
        state.next_turn += 1;
        if let Some(share) = state.shares.get_mut(&self.0.id) {
            share.line.insert(number, waiting);
        }
        // Budget may have been released since the caller's last attempt.
        budget.serve(&mut state, self.0.id);
        Turn { share: self.clone(), number, granted }
    }

    /// Returns whether one read could be reserved immediately.
    pub(crate) fn has_room(&self) -> bool {
        let budget = &self.0.budget;
        let state = budget.state.lock();
        let share = state.shares.get(&self.0.id);
        share.is_some_and(|share| share.line.is_empty() && budget.fits(&state, share, budget.read).is_ok())
    }

    /// Returns whether so much is reserved that entries which no consumer can accept should be dropped.
    /// Queued readers could otherwise wait forever.
    pub(crate) fn is_crowded(&self) -> bool {
        let budget = &self.0.budget;
        let state = budget.state.lock();
        let held = state.shares.get(&self.0.id).map_or(0, |share| share.held);
        held > budget.each.saturating_sub(budget.read) || state.held > budget.total / 2
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConnectionBudget({})", self.0.id)
    }
}

impl Drop for ShareInner {
    fn drop(&mut self) {
        // There are no reservations or waiters left, because both hold a reference to the connection's
        // budget.
        self.budget.state.lock().shares.remove(&self.id);
    }
}

impl Held {
    /// Resizes the reservation to `bytes`. Growth ignores the limits, because the data is already in memory.
    pub(crate) fn fit(&mut self, bytes: usize) {
        let budget = &self.share.0.budget;
        let mut state = budget.state.lock();
        if bytes >= self.bytes {
            state.add(self.share.0.id, bytes - self.bytes);
        } else {
            budget.give_back(&mut state, self.share.0.id, self.bytes - bytes);
        }
        self.bytes = bytes;
    }

    /// Splits off `bytes` as a separate reservation.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        if bytes > self.bytes {
            self.fit(bytes);
        }
        self.bytes -= bytes;
        Self { share: self.share.clone(), bytes }
    }

    /// Moves the reservation to another connection. Returns false if that connection's budget is exhausted.
    pub(crate) fn move_to(&mut self, share: &Share) -> bool {
        if share.id() == self.share.id() {
            return true;
        }
        let Some(held) = share.try_take(self.bytes) else { return false };
        *self = held;
        true
    }

    /// Returns the budget that this reservation is charged to.
    pub(crate) fn share(&self) -> &Share {
        &self.share
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of {:?}", self.bytes, self.share)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.bytes > 0 {
            let budget = &self.share.0.budget;
            budget.give_back(&mut budget.state.lock(), self.share.0.id, self.bytes);
        }
    }
}

impl Turn {
    /// Returns the reservation if it has been granted, or the ticket otherwise.
    pub(crate) fn take(self) -> Result<Held, Self> {
        if !self.granted.swap(false, Ordering::AcqRel) {
            return Err(self);
        }
        Ok(Held { share: self.share.clone(), bytes: self.share.0.budget.read })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let budget = &self.share.0.budget;
        let mut state = budget.state.lock();
        if self.granted.swap(false, Ordering::AcqRel) {
            budget.give_back(&mut state, self.share.0.id, budget.read);
            return;
        }
        if let Some(share) = state.shares.get_mut(&self.share.0.id)
            && share.line.remove(&self.number).is_some()
        {
            // The next waiter may now be first, and a connection without waiters must leave `blocked`.
            budget.serve(&mut state, self.share.0.id);
        }
    }
}

/// One reader's tickets in the queues of several connections.
#[derive(Default)]
pub(crate) struct Turns(BTreeMap<u64, Turn>);

impl Turns {
    /// Reserves one read from the first connection that can grant it. Otherwise queues on all of them and
    /// returns `None`; `wake` is notified of a grant.
    pub(crate) fn read(&mut self, shares: &[Share], wake: &Arc<Notify>) -> Option<Held> {
        for share in shares {
            let held = match self.0.remove(&share.id()) {
                None => share.try_read(),
                Some(turn) => match turn.take() {
                    Ok(held) => Some(held),
                    Err(turn) => {
                        self.0.insert(share.id(), turn);
                        None
                    }
                },
            };
            if held.is_some() {
                self.0.clear();
                return held;
            }
        }
        let wanted: BTreeSet<u64> = shares.iter().map(Share::id).collect();
        self.0.retain(|id, _| wanted.contains(id));
        for share in shares {
            self.0.entry(share.id()).or_insert_with(|| share.line_up(wake));
        }
        None
    }

    /// Returns whether the reader is queued. Bytes granted to it are unavailable to other waiters until it
    /// takes them or leaves.
    pub(crate) fn is_in_line(&self) -> bool {
        !self.0.is_empty()
    }

    /// Leaves all queues.
    pub(crate) fn leave(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests;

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

pub(crate) struct DeliveryBudget {
    /// Limit for all connections, in bytes.
    total: usize,
    /// Limit for one connection, in bytes.
    per_connection: usize,
    /// Maximum cost of one read, in bytes.
    read_cost: usize,
    /// Held briefly. Last in the lock order: it is taken under a subscription's dispatch state lock.
    state: Mutex<BudgetState>,
}

#[derive(Default)]
struct BudgetState {
    reserved: usize,
    connections: HashMap<u64, ConnectionUsage>,
    next_connection_id: u64,
    next_ticket: u64,
    /// Connections whose first waiter is blocked by the total limit, ordered by reserved bytes.
    blocked: BTreeSet<(usize, u64)>,
}

#[derive(Default)]
struct ConnectionUsage {
    reserved: usize,
    /// Waiters by ticket number, which is arrival order.
    waiters: BTreeMap<u64, Waiter>,
    blocked: bool,
}

struct Waiter {
    granted: Arc<AtomicBool>,
    wake: Arc<Notify>,
}

/// The delivery memory budget that the consumers of one connection share. Cheap to clone.
#[derive(Clone)]
pub struct ConnectionBudget(Arc<ConnectionBudgetInner>);

struct ConnectionBudgetInner {
    budget: Arc<DeliveryBudget>,
    id: u64,
}

/// Bytes reserved from a [`ConnectionBudget`]. Dropping the reservation releases them.
pub struct Reservation {
    connection: ConnectionBudget,
    bytes: usize,
}

/// A waiter's ticket in a connection's queue. Dropping it leaves the queue, or releases the bytes already
/// granted.
pub(crate) struct BudgetTicket {
    connection: ConnectionBudget,
    number: u64,
    granted: Arc<AtomicBool>,
}

impl DeliveryBudget {
    /// Creates a budget. A connection with nothing reserved may always make one read, so limits below
    /// `read_cost` act as `read_cost`.
    pub(crate) fn new(total: usize, per_connection: usize, read_cost: usize) -> Arc<Self> {
        Arc::new(Self { total, per_connection, read_cost, state: Mutex::default() })
    }

    pub(crate) fn connection(self: &Arc<Self>) -> ConnectionBudget {
        let mut state = self.state.lock();
        let id = state.next_connection_id;
        state.next_connection_id += 1;
        state.connections.insert(id, ConnectionUsage::default());
        ConnectionBudget(Arc::new(ConnectionBudgetInner { budget: Arc::clone(self), id }))
    }

    pub(crate) fn reserved(&self) -> usize {
        self.state.lock().reserved
    }

    /// Checks whether a connection may reserve `bytes` more.
    fn fits(
        &self,
        state: &BudgetState,
        connection: &ConnectionUsage,
        bytes: usize,
    ) -> Result<(), ExceededLimit> {
        if connection.reserved > 0 && connection.reserved.saturating_add(bytes) > self.per_connection {
            return Err(ExceededLimit::Connection);
        }
        let limit = if connection.reserved == 0 { self.total } else { self.total / 4 * 3 };
        if state.reserved > 0 && state.reserved.saturating_add(bytes) > limit {
            return Err(ExceededLimit::Total);
        }
        Ok(())
    }

    /// Grants one read to each of a connection's waiters in order, while the budget allows.
    fn grant_waiters(&self, state: &mut BudgetState, id: u64) {
        loop {
            let Some(connection) = state.connections.get(&id) else { return };
            let fits = self.fits(state, connection, self.read_cost);
            let has_waiters = !connection.waiters.is_empty();
            state.set_blocked(id, has_waiters && matches!(fits, Err(ExceededLimit::Total)));
            if !has_waiters || fits.is_err() {
                return;
            }
            state.add(id, self.read_cost);
            let Some(connection) = state.connections.get_mut(&id) else { return };
            if let Some((_, first)) = connection.waiters.pop_first() {
                first.granted.store(true, Ordering::Release);
                first.wake.notify_one();
            }
        }
    }

    fn release(&self, state: &mut BudgetState, id: u64, bytes: usize) {
        state.remove(id, bytes);
        self.grant_waiters(state, id);
        // The connection with the least reserved goes first. If it does not fit, no other connection does.
        while let Some(&(_, first)) = state.blocked.first() {
            let reserved = state.reserved;
            self.grant_waiters(state, first);
            if state.reserved == reserved && state.blocked.first().is_some_and(|(_, id)| *id == first) {
                return;
            }
        }
    }
}

enum ExceededLimit {
    Connection,
    Total,
}

impl BudgetState {
    fn add(&mut self, id: u64, bytes: usize) {
        self.change(id, |reserved| reserved.saturating_add(bytes));
        self.reserved += bytes;
    }

    fn remove(&mut self, id: u64, bytes: usize) {
        self.change(id, |reserved| reserved.saturating_sub(bytes));
        self.reserved = self.reserved.saturating_sub(bytes);
    }

    fn change(&mut self, id: u64, change: impl FnOnce(usize) -> usize) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let before = connection.reserved;
        connection.reserved = change(before);
        if connection.blocked {
            let after = connection.reserved;
            self.blocked.remove(&(before, id));
            self.blocked.insert((after, id));
        }
    }

    fn set_blocked(&mut self, id: u64, blocked: bool) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.blocked = blocked;
        let key = (connection.reserved, id);
        if blocked {
            self.blocked.insert(key);
        } else {
            self.blocked.remove(&key);
        }
    }
}

impl ConnectionBudget {
    /// Returns an id that is unique among connections.
    pub(crate) fn id(&self) -> u64 {
        self.0.id
    }

    /// Reserves the maximum cost of one read, if the budget allows it and no reader is queued.
    pub(crate) fn try_reserve_read(&self) -> Option<Reservation> {
        let budget = &self.0.budget;
        self.try_reserve(budget.read_cost)
    }

    fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let budget = &self.0.budget;
        let mut state = budget.state.lock();
        let connection = state.connections.get(&self.0.id)?;
        if !connection.waiters.is_empty() || budget.fits(&state, connection, bytes).is_err() {
            return None;
        }
        state.add(self.0.id, bytes);
        Some(Reservation { connection: self.clone(), bytes })
    }

    /// Queues a reservation for one read. `wake` is notified when it is granted.
    pub(crate) fn enqueue(&self, wake: &Arc<Notify>) -> BudgetTicket {
        let granted = Arc::new(AtomicBool::new(false));
        let waiter = Waiter { granted: Arc::clone(&granted), wake: Arc::clone(wake) };
        let budget = &self.0.budget;
        let mut state = budget.state.lock();
        let number = state.next_ticket;
        state.next_ticket += 1;
        if let Some(connection) = state.connections.get_mut(&self.0.id) {
            connection.waiters.insert(number, waiter);
        }
        // Budget may have been released since the caller's last attempt.
        budget.grant_waiters(&mut state, self.0.id);
        BudgetTicket { connection: self.clone(), number, granted }
    }

    /// Returns whether one read could be reserved immediately.
    pub(crate) fn has_capacity(&self) -> bool {
        let budget = &self.0.budget;
        let state = budget.state.lock();
        let connection = state.connections.get(&self.0.id);
        connection.is_some_and(|connection| {
            connection.waiters.is_empty() && budget.fits(&state, connection, budget.read_cost).is_ok()
        })
    }

    /// Returns whether so much is reserved that entries which no consumer can accept should be dropped.
    /// Queued readers could otherwise wait forever.
    pub(crate) fn is_under_pressure(&self) -> bool {
        let budget = &self.0.budget;
        let state = budget.state.lock();
        let reserved = state.connections.get(&self.0.id).map_or(0, |connection| connection.reserved);
        reserved > budget.per_connection.saturating_sub(budget.read_cost) || state.reserved > budget.total / 2
    }
}

impl fmt::Debug for ConnectionBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConnectionBudget({})", self.0.id)
    }
}

impl Drop for ConnectionBudgetInner {
    fn drop(&mut self) {
        // There are no reservations or waiters left, because both hold a reference to the connection's
        // budget.
        self.budget.state.lock().connections.remove(&self.id);
    }
}

impl Reservation {
    /// Resizes the reservation to `bytes`. Growth ignores the limits, because the data is already in memory.
    pub(crate) fn resize(&mut self, bytes: usize) {
        let budget = &self.connection.0.budget;
        let mut state = budget.state.lock();
        if bytes >= self.bytes {
            state.add(self.connection.0.id, bytes - self.bytes);
        } else {
            budget.release(&mut state, self.connection.0.id, self.bytes - bytes);
        }
        self.bytes = bytes;
    }

    /// Splits off `bytes` as a separate reservation.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        if bytes > self.bytes {
            self.resize(bytes);
        }
        self.bytes -= bytes;
        Self { connection: self.connection.clone(), bytes }
    }

    /// Moves the reservation to another connection. Returns false if that connection's budget is exhausted.
    pub(crate) fn move_to(&mut self, connection: &ConnectionBudget) -> bool {
        if connection.id() == self.connection.id() {
            return true;
        }
        let Some(reservation) = connection.try_reserve(self.bytes) else { return false };
        *self = reservation;
        true
    }

    pub(crate) fn connection(&self) -> &ConnectionBudget {
        &self.connection
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of {:?}", self.bytes, self.connection)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            let budget = &self.connection.0.budget;
            budget.release(&mut budget.state.lock(), self.connection.0.id, self.bytes);
        }
    }
}

impl BudgetTicket {
    /// Returns the reservation if it has been granted, or the ticket otherwise.
    pub(crate) fn take(self) -> Result<Reservation, Self> {
        if !self.granted.swap(false, Ordering::AcqRel) {
            return Err(self);
        }
        Ok(Reservation { connection: self.connection.clone(), bytes: self.connection.0.budget.read_cost })
    }
}

impl Drop for BudgetTicket {
    fn drop(&mut self) {
        let budget = &self.connection.0.budget;
        let mut state = budget.state.lock();
        if self.granted.swap(false, Ordering::AcqRel) {
            budget.release(&mut state, self.connection.0.id, budget.read_cost);
            return;
        }
        if let Some(connection) = state.connections.get_mut(&self.connection.0.id)
            && connection.waiters.remove(&self.number).is_some()
        {
            // The next waiter may now be first, and a connection without waiters must leave `blocked`.
            budget.grant_waiters(&mut state, self.connection.0.id);
        }
    }
}

/// One reader's tickets in the queues of several connections.
#[derive(Default)]
pub(crate) struct BudgetTickets(BTreeMap<u64, BudgetTicket>);

impl BudgetTickets {
    /// Reserves one read from the first connection that can grant it. Otherwise queues on all of them and
    /// returns `None`; `wake` is notified of a grant.
    pub(crate) fn reserve_read(
        &mut self,
        connections: &[ConnectionBudget],
        wake: &Arc<Notify>,
    ) -> Option<Reservation> {
        for connection in connections {
            let reservation = match self.0.remove(&connection.id()) {
                None => connection.try_reserve_read(),
                Some(ticket) => match ticket.take() {
                    Ok(reservation) => Some(reservation),
                    Err(ticket) => {
                        self.0.insert(connection.id(), ticket);
                        None
                    }
                },
            };
            if reservation.is_some() {
                self.0.clear();
                return reservation;
            }
        }
        let wanted: BTreeSet<u64> = connections.iter().map(ConnectionBudget::id).collect();
        self.0.retain(|id, _| wanted.contains(id));
        for connection in connections {
            self.0.entry(connection.id()).or_insert_with(|| connection.enqueue(wake));
        }
        None
    }

    /// Returns whether the reader is queued. Bytes granted to it are unavailable to other waiters until it
    /// takes them or leaves.
    pub(crate) fn is_queued(&self) -> bool {
        !self.0.is_empty()
    }

    pub(crate) fn leave_queues(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests;

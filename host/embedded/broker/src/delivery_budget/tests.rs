use proptest::prelude::*;

use super::*;

/// Cost of one read.
const READ: usize = 10;

fn wake() -> Arc<Notify> {
    Arc::default()
}

#[track_caller]
fn granted(ticket: BudgetTicket) -> Reservation {
    ticket.take().unwrap_or_else(|_| panic!("the ticket was not granted"))
}

#[test]
fn released_bytes_go_to_the_first_waiter_of_the_connection() {
    let budget = DeliveryBudget::new(1000, 25, READ);
    let connection = budget.connection();
    let (first, second) = (connection.try_reserve_read().unwrap(), connection.try_reserve_read().unwrap());
    assert!(connection.try_reserve_read().is_none());
    let notify = wake();
    let (ticket, later) = (connection.enqueue(&notify), connection.enqueue(&wake()));
    let ticket = ticket.take().unwrap_err();
    drop(first);
    assert!(connection.try_reserve_read().is_none(), "a new reader must not overtake queued ones");
    let third = granted(ticket);
    let later = later.take().unwrap_err();
    // Other connections are unaffected.
    assert!(budget.connection().try_reserve_read().is_some());
    drop((second, third));
    drop(granted(later));
    assert_eq!(budget.reserved(), 0);
}

#[tokio::test]
async fn waiter_is_notified_of_its_grant() {
    let budget = DeliveryBudget::new(1000, READ, READ);
    let connection = budget.connection();
    let reserved = connection.try_reserve_read().unwrap();
    let notify = wake();
    let ticket = connection.enqueue(&notify);
    drop(reserved);
    notify.notified().await;
    granted(ticket);
}

#[test]
fn dropped_ticket_passes_its_grant_to_the_next_waiter() {
    let budget = DeliveryBudget::new(1000, READ, READ);
    let connection = budget.connection();
    let reserved = connection.try_reserve_read().unwrap();
    let (gone, next, last) =
        (connection.enqueue(&wake()), connection.enqueue(&wake()), connection.enqueue(&wake()));
    drop(gone);
    drop(reserved);
    // This ticket is granted but never redeemed.
    drop(next);
    drop(granted(last));
    assert_eq!(budget.reserved(), 0);
}

#[test]
fn read_larger_than_the_limit_is_allowed_alone() {
    let budget = DeliveryBudget::new(READ / 2, READ / 3, READ);
    let connection = budget.connection();
    let reserved = connection.try_reserve_read().unwrap();
    assert!(connection.try_reserve_read().is_none());
    assert!(budget.connection().try_reserve_read().is_none());
    drop(reserved);
    assert!(budget.connection().try_reserve_read().is_some());
}

#[test]
fn last_quarter_is_for_connections_without_reservations() {
    let budget = DeliveryBudget::new(100, 100, READ);
    let greedy = budget.connection();
    let reserved: Vec<Reservation> = std::iter::from_fn(|| greedy.try_reserve_read()).collect();
    assert_eq!(reserved.len(), 7);
    let (modest, humble) = (budget.connection(), budget.connection());
    let one = modest.try_reserve_read().unwrap();
    assert!(modest.try_reserve_read().is_none());
    let two = humble.try_reserve_read().unwrap();
    let (waits, late) = (budget.connection(), budget.connection());
    let three = waits.try_reserve_read().unwrap();
    let (more, ticket) = (greedy.enqueue(&wake()), late.enqueue(&wake()));
    drop(one);
    drop(granted(ticket));
    assert!(more.take().is_err(), "a connection with reservations is limited to three quarters of the total");
    drop((two, three, reserved));
    assert_eq!(budget.reserved(), 0);
}

#[test]
fn resize_and_split_adjust_the_reserved_bytes() {
    let budget = DeliveryBudget::new(1000, 1000, READ);
    let connection = budget.connection();
    let mut reserved = connection.try_reserve_read().unwrap();
    reserved.resize(4);
    assert_eq!(budget.reserved(), 4);
    let part = reserved.split(3);
    assert_eq!(budget.reserved(), 4);
    let more = reserved.split(5);
    assert_eq!(budget.reserved(), 8);
    drop(reserved);
    assert_eq!(budget.reserved(), 8);
    drop((part, more));
    assert_eq!(budget.reserved(), 0);
}

#[test]
fn moved_reservation_is_charged_to_the_new_connection() {
    let budget = DeliveryBudget::new(1000, READ, READ);
    let (one, other) = (budget.connection(), budget.connection());
    let (mut reserved, full) = (one.try_reserve_read().unwrap(), other.try_reserve_read().unwrap());
    assert!(!reserved.move_to(&other));
    assert!(reserved.move_to(&one));
    drop(full);
    assert!(reserved.move_to(&other));
    assert!(one.try_reserve_read().is_some());
    assert!(other.try_reserve_read().is_none());
}

#[derive(Clone, Debug)]
enum Step {
    /// A reader requests a reservation.
    Reserve(usize),
    /// A reader drops its reservation or its tickets.
    Release(usize),
    /// A reader shrinks its reservation.
    Shrink(usize, usize),
}

proptest! {
    /// For any sequence of steps, the accounting is consistent, the limits hold, and every queued reader is
    /// eventually served.
    #[test]
    fn no_reader_starves(steps in prop::collection::vec(
        prop_oneof![
            4 => (0_usize..12).prop_map(Step::Reserve),
            3 => (0_usize..12).prop_map(Step::Release),
            1 => (0_usize..12, 0_usize..READ).prop_map(|(reader, bytes)| Step::Shrink(reader, bytes)),
        ],
        1..200,
    )) {
        let (total, per_connection) = (60, 25);
        let budget = DeliveryBudget::new(total, per_connection, READ);
        let connections: Vec<ConnectionBudget> = (0..4).map(|_| budget.connection()).collect();
        let wake = wake();
        let mut readers: Vec<(Option<Reservation>, BudgetTickets)> = (0..12).map(|_| (None, BudgetTickets::default())).collect();
        for step in steps {
            match step {
                Step::Reserve(i) => {
                    let (reserved, tickets) = &mut readers[i];
                    if reserved.is_none() {
                        // A reader may read for two connections.
                        let wanted = [connections[i % 4].clone(), connections[(i / 4) % 4].clone()];
                        *reserved = tickets.reserve_read(&wanted, &wake);
                    }
                }
                Step::Release(i) => {
                    readers[i].0 = None;
                    readers[i].1.leave_queues();
                }
                Step::Shrink(i, bytes) => {
                    if let Some(reserved) = &mut readers[i].0 {
                        reserved.resize(bytes.min(reserved.bytes));
                    }
                }
            }
            prop_assert!(budget.reserved() <= total);
            let state = budget.state.lock();
            let all: usize = state.connections.values().map(|connection| connection.reserved).sum();
            prop_assert_eq!(all, state.reserved);
            for (id, connection) in &state.connections {
                prop_assert!(connection.reserved <= per_connection);
                prop_assert_eq!(connection.blocked, state.blocked.contains(&(connection.reserved, *id)));
            }
        }
        // If every reader releases what it is granted, all queued readers are served.
        let waiting: Vec<bool> = readers.iter().map(|(_, tickets)| !tickets.0.is_empty()).collect();
        for (reserved, _) in &mut readers {
            *reserved = None;
        }
        let mut served = vec![false; readers.len()];
        for _ in 0..readers.len() {
            for (i, (_, tickets)) in readers.iter_mut().enumerate() {
                if !served[i] && waiting[i] {
                    let wanted = [connections[i % 4].clone(), connections[(i / 4) % 4].clone()];
                    served[i] = tickets.reserve_read(&wanted, &wake).is_some();
                }
            }
        }
        prop_assert_eq!(served, waiting);
    }
}

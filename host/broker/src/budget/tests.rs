use proptest::prelude::*;

use super::*;

/// Cost of one read.
const READ: usize = 10;

fn wake() -> Arc<Notify> {
    Arc::default()
}

#[track_caller]
fn granted(turn: Turn) -> Held {
    turn.take().unwrap_or_else(|_| panic!("the ticket was not granted"))
}

#[test]
fn released_bytes_go_to_the_first_waiter_of_the_connection() {
    let budget = Budget::new(1000, 25, READ);
    let share = budget.share();
    let (first, second) = (share.try_read().unwrap(), share.try_read().unwrap());
    assert!(share.try_read().is_none());
    let told = wake();
    let (turn, later) = (share.line_up(&told), share.line_up(&wake()));
    let turn = turn.take().unwrap_err();
    drop(first);
    assert!(share.try_read().is_none(), "a new reader must not overtake queued ones");
    let third = granted(turn);
    let later = later.take().unwrap_err();
    // Other connections are unaffected.
    assert!(budget.share().try_read().is_some());
    drop((second, third));
    drop(granted(later));
    assert_eq!(budget.held(), 0);
}

#[tokio::test]
async fn waiter_is_notified_of_its_grant() {
    let budget = Budget::new(1000, READ, READ);
    let share = budget.share();
    let held = share.try_read().unwrap();
    let told = wake();
    let turn = share.line_up(&told);
    drop(held);
    told.notified().await;
    granted(turn);
}

#[test]
fn dropped_ticket_passes_its_grant_to_the_next_waiter() {
    let budget = Budget::new(1000, READ, READ);
    let share = budget.share();
    let held = share.try_read().unwrap();
    let (gone, next, last) = (share.line_up(&wake()), share.line_up(&wake()), share.line_up(&wake()));
    drop(gone);
    drop(held);
    // This ticket is granted but never redeemed.
    drop(next);
    drop(granted(last));
    assert_eq!(budget.held(), 0);
}

#[test]
fn read_larger_than_the_limit_is_allowed_alone() {
    let budget = Budget::new(READ / 2, READ / 3, READ);
    let share = budget.share();
    let held = share.try_read().unwrap();
    assert!(share.try_read().is_none());
    assert!(budget.share().try_read().is_none());
    drop(held);
    assert!(budget.share().try_read().is_some());
}

#[test]
fn last_quarter_is_for_connections_without_reservations() {
    let budget = Budget::new(100, 100, READ);
    let greedy = budget.share();
    let held: Vec<Held> = std::iter::from_fn(|| greedy.try_read()).collect();
    assert_eq!(held.len(), 7);
    let (modest, humble) = (budget.share(), budget.share());
    let one = modest.try_read().unwrap();
    assert!(modest.try_read().is_none());
    let two = humble.try_read().unwrap();
    let (waits, late) = (budget.share(), budget.share());
    let three = waits.try_read().unwrap();
    let (more, turn) = (greedy.line_up(&wake()), late.line_up(&wake()));
    drop(one);
    drop(granted(turn));
    assert!(more.take().is_err(), "a connection with reservations is limited to three quarters of the total");
    drop((two, three, held));
    assert_eq!(budget.held(), 0);
}

#[test]
fn resize_and_split_adjust_the_reserved_bytes() {
    let budget = Budget::new(1000, 1000, READ);
    let share = budget.share();
    let mut held = share.try_read().unwrap();
    held.fit(4);
    assert_eq!(budget.held(), 4);
    let part = held.split(3);
    assert_eq!(budget.held(), 4);
    let more = held.split(5);
    assert_eq!(budget.held(), 8);
    drop(held);
    assert_eq!(budget.held(), 8);
    drop((part, more));
    assert_eq!(budget.held(), 0);
}

#[test]
fn moved_reservation_is_charged_to_the_new_connection() {
    let budget = Budget::new(1000, READ, READ);
    let (one, other) = (budget.share(), budget.share());
    let (mut held, full) = (one.try_read().unwrap(), other.try_read().unwrap());
    assert!(!held.move_to(&other));
    assert!(held.move_to(&one));
    drop(full);
    assert!(held.move_to(&other));
    assert!(one.try_read().is_some());
    assert!(other.try_read().is_none());
}

#[derive(Clone, Debug)]
enum Step {
    /// A reader requests a reservation.
    Want(usize),
    /// A reader drops its reservation or its tickets.
    LetGo(usize),
    /// A reader shrinks its reservation.
    Fit(usize, usize),
}

proptest! {
    /// For any sequence of steps, the accounting is consistent, the limits hold, and every queued reader is
    /// eventually served.
    #[test]
    fn no_reader_starves(steps in prop::collection::vec(
        prop_oneof![
            4 => (0_usize..12).prop_map(Step::Want),
            3 => (0_usize..12).prop_map(Step::LetGo),
            1 => (0_usize..12, 0_usize..READ).prop_map(|(reader, bytes)| Step::Fit(reader, bytes)),
        ],
        1..200,
    )) {
        let (total, each) = (60, 25);
        let budget = Budget::new(total, each, READ);
        let shares: Vec<Share> = (0..4).map(|_| budget.share()).collect();
        let wake = wake();
        let mut readers: Vec<(Option<Held>, Turns)> = (0..12).map(|_| (None, Turns::default())).collect();
        for step in steps {
            match step {
                Step::Want(i) => {
                    let (held, turns) = &mut readers[i];
                    if held.is_none() {
                        // A reader may read for two connections.
                        let wanted = [shares[i % 4].clone(), shares[(i / 4) % 4].clone()];
                        *held = turns.read(&wanted, &wake);
                    }
                }
                Step::LetGo(i) => {
                    readers[i].0 = None;
                    readers[i].1.leave();
                }
                Step::Fit(i, bytes) => {
                    if let Some(held) = &mut readers[i].0 {
                        held.fit(bytes.min(held.bytes));
                    }
                }
            }
            prop_assert!(budget.held() <= total);
            let state = budget.state.lock();
            let all: usize = state.shares.values().map(|share| share.held).sum();
            prop_assert_eq!(all, state.held);
            for (id, share) in &state.shares {
                prop_assert!(share.held <= each);
                prop_assert_eq!(share.hungry, state.hungry.contains(&(share.held, *id)));
            }
        }
        // If every reader releases what it is granted, all queued readers are served.
        let waiting: Vec<bool> = readers.iter().map(|(_, turns)| !turns.0.is_empty()).collect();
        for (held, _) in &mut readers {
            *held = None;
        }
        let mut served = vec![false; readers.len()];
        for _ in 0..readers.len() {
            for (i, (_, turns)) in readers.iter_mut().enumerate() {
                if !served[i] && waiting[i] {
                    let wanted = [shares[i % 4].clone(), shares[(i / 4) % 4].clone()];
                    served[i] = turns.read(&wanted, &wake).is_some();
                }
            }
        }
        prop_assert_eq!(served, waiting);
    }
}

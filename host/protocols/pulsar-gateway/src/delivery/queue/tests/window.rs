//! The window towards the broker on shared subscriptions.

use std::time::Instant;

use super::{Dispatch, Fate, Queue, REWRITTEN, Rules, at, batch, evaluate, received, rules};

const RECEIVER_QUEUE: u32 = 100;

/// A consumer, and a broker with a backlog in batches of `batch` messages.
struct Scan {
    queue: Queue,
    batch: u8,
    /// The position of the last entry sent, and of the last one stored.
    entries: usize,
    end: usize,
    /// The consumers that take turns.
    consumers: usize,
    broker_permits: i64,
    delivered: u32,
}

impl Scan {
    fn new(rules: Rules, receiver_queue: u32) -> Self {
        let mut queue = Queue::new(rules, 0);
        queue.grant(receiver_queue);
        Self { queue, batch: 10, entries: 0, end: 1_000_000, consumers: 1, broker_permits: 0, delivered: 0 }
    }

    /// Lets the broker send one batch if it may, and returns whether it has. The filters accept `accepted` of ten messages.
    fn step(&mut self, accepted: usize) -> bool {
        let now = Instant::now();
        if self.queue.take_end_request() {
            self.queue.set_end(at(self.end));
        }
        self.broker_permits += i64::from(self.queue.output(now).permits);
        if self.broker_permits <= 0 || self.entries + self.consumers > self.end {
            return false;
        }
        let (first, size) = (self.entries * usize::from(self.batch), usize::from(self.batch));
        let fate = |number| if number % 10 < accepted { Fate::Accept } else { Fate::Reject };
        let fates = Vec::from_iter((first..first + size).map(fate));
        self.entries += self.consumers;
        self.broker_permits -= i64::from(self.batch);
        self.queue.receive(received(self.entries, &batch(&fates), Vec::new()), None, REWRITTEN, now);
        evaluate(&mut self.queue, now);
        self.queue.deliver(|delivery| {
            let permits = u32::try_from(delivery.permits()).unwrap();
            self.delivered += permits;
            Some(permits)
        });
        true
    }

    /// Runs a client that takes every message at once, for up to 1,000 entries. Returns the most permits that the broker has had.
    fn run_fast(&mut self, accepted: usize, receiver_queue: u32) -> i64 {
        let mut largest = 0;
        for _ in 0..1000 {
            if !self.step(accepted) {
                break;
            }
            largest = largest.max(self.broker_permits + i64::from(self.batch));
            if self.delivered >= receiver_queue / 2 {
                self.queue.grant(std::mem::take(&mut self.delivered));
            }
        }
        largest
    }

    /// Returns the accepted messages that the broker has sent once the client stops granting permits.
    fn stall(&mut self, accepted: usize) -> i64 {
        while self.step(accepted) {}
        i64::from(std::mem::take(&mut self.delivered)) + self.queue.queued
    }
}

#[test]
fn window_of_a_client_that_keeps_up_follows_the_pass_rate() {
    let (shared, by_key) = (rules(Dispatch::Shared), rules(Dispatch::ByKey));
    for (rules, batch, accepted, receiver_queue, expected) in [
        (shared, 10, 1, RECEIVER_QUEUE, 900..=1000),
        (by_key, 10, 1, RECEIVER_QUEUE, 900..=1000),
        (shared, 10, 5, RECEIVER_QUEUE, 150..=200),
        (shared, 10, 9, RECEIVER_QUEUE, 90..=100),
        (shared, 10, 1, 50, 40..=50),
        (Rules { is_persistent: false, ..shared }, 10, 1, RECEIVER_QUEUE, 90..=100),
        // One read of the broker is enough.
        (shared, 10, 1, 500, 900..=1000),
        (shared, 2, 1, RECEIVER_QUEUE, 190..=200),
        (shared, 1, 1, RECEIVER_QUEUE, 90..=100),
        // A client that has had no message may be slow.
        (shared, 10, 0, RECEIVER_QUEUE, 90..=100),
    ] {
        let window = Scan { batch, ..Scan::new(rules, receiver_queue) }.run_fast(accepted, receiver_queue);
        assert!(
            expected.contains(&window),
            "{window} for {batch}, {accepted}, {receiver_queue} and {rules:?}"
        );
    }
}

#[test]
fn client_that_never_reads_holds_its_receiver_queue_of_a_burst_after_rejects() {
    let mut scan = Scan::new(rules(Dispatch::Shared), RECEIVER_QUEUE);
    assert!((0..100).all(|_| scan.step(0)));
    assert_eq!(scan.stall(10), i64::from(RECEIVER_QUEUE));
}

#[test]
fn slow_client_holds_no_more_than_its_receiver_queue() {
    for accepted in [1, 2, 5] {
        let mut scan = Scan::new(rules(Dispatch::Shared), RECEIVER_QUEUE);
        assert_eq!(scan.stall(accepted), i64::from(RECEIVER_QUEUE));
        // From now on it is known to be slow, so even a jump of the pass rate leaves nothing with the gateway.
        scan.queue.grant(RECEIVER_QUEUE / 2);
        assert_eq!(scan.stall(10), i64::from(RECEIVER_QUEUE / 2));
    }
}

#[test]
fn jump_of_the_pass_rate_stays_within_the_window_and_keeps_the_connection() {
    let mut scan = Scan::new(rules(Dispatch::Shared), RECEIVER_QUEUE);
    scan.run_fast(1, RECEIVER_QUEUE);
    let held = scan.stall(10);
    assert!((200..=1050).contains(&held), "{held}");
    assert!(!scan.queue.has_discarded && !scan.queue.must_reconnect());
}

#[test]
fn wide_window_ends_with_the_backlog() {
    // A short backlog, or a quiet topic, gives none at all.
    for (end, consumers, is_widened) in [(950, 1, true), (7600, 8, true), (110, 1, false)] {
        let mut scan = Scan { end, consumers, ..Scan::new(rules(Dispatch::Shared), RECEIVER_QUEUE) };
        let window = scan.run_fast(1, RECEIVER_QUEUE);
        assert_eq!((scan.entries, window > i64::from(RECEIVER_QUEUE)), (end, is_widened), "{window}");
        scan.end = 1_000_000;
        scan.delivered = 0;
        let held = scan.stall(10);
        assert!(held <= i64::from(RECEIVER_QUEUE), "{held} of a burst after {end} entries");
    }
}

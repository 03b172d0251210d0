//! The window towards the broker on shared subscriptions.

use std::time::Instant;

use super::{Dispatch, Fate, Queue, REWRITTEN, Rules, batch, evaluate, received, rules};

const RECEIVER_QUEUE: u32 = 100;

/// A consumer, and a broker with an endless backlog in batches of ten.
struct Scan {
    queue: Queue,
    entries: usize,
    broker_permits: i64,
    delivered: u32,
}

impl Scan {
    fn new(rules: Rules, receiver_queue: u32) -> Self {
        let mut queue = Queue::new(rules, 0);
        queue.grant(receiver_queue);
        Self { queue, entries: 0, broker_permits: 0, delivered: 0 }
    }

    /// Lets the broker send one batch if it may. Returns whether it has.
    fn step(&mut self, accepted: usize) -> bool {
        let now = Instant::now();
        self.broker_permits += i64::from(self.queue.output(now).permits);
        if self.broker_permits <= 0 {
            return false;
        }
        let mut fates = [Fate::Reject; 10];
        fates[..accepted].fill(Fate::Accept);
        self.entries += 1;
        self.broker_permits -= 10;
        self.queue.receive(received(self.entries, &batch(&fates), Vec::new()), None, REWRITTEN, now);
        evaluate(&mut self.queue, now);
        self.queue.deliver(|delivery| {
            let permits = u32::try_from(delivery.permits()).unwrap();
            self.delivered += permits;
            Some(permits)
        });
        true
    }

    /// Runs a client that takes every message at once. Returns the most permits that the broker has had.
    fn run_fast(&mut self, accepted: usize, receiver_queue: u32) -> i64 {
        let mut largest = 0;
        for _ in 0..300 {
            assert!(self.step(accepted));
            largest = largest.max(self.broker_permits + 10);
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
fn window_of_a_waiting_client_follows_the_pass_rate() {
    let non_persistent = Rules { is_persistent: false, ..rules(Dispatch::Shared) };
    for (rules, accepted, receiver_queue, expected) in [
        (rules(Dispatch::Shared), 1, RECEIVER_QUEUE, 900..=1000),
        (rules(Dispatch::ByKey), 1, RECEIVER_QUEUE, 900..=1000),
        (rules(Dispatch::Shared), 5, RECEIVER_QUEUE, 150..=200),
        (rules(Dispatch::Shared), 9, RECEIVER_QUEUE, 90..=100),
        (rules(Dispatch::Shared), 0, RECEIVER_QUEUE, 900..=1000),
        (rules(Dispatch::Shared), 1, 50, 40..=50),
        (rules(Dispatch::Shared), 0, 5000, 5001..=10_000),
        (non_persistent, 1, RECEIVER_QUEUE, 90..=100),
    ] {
        let window = Scan::new(rules, receiver_queue).run_fast(accepted, receiver_queue);
        assert!(expected.contains(&window), "{window} for {accepted} of 10, {receiver_queue} and {rules:?}");
    }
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

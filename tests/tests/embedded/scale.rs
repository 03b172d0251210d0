//! Scale test with many topics, connections and subscriptions at once, some of them filtered.

mod crowd;

use weir_tests::artifacts::{self, Form};
use weir_tests::weir::Home;

use crowd::{Crowd, LATE, LoadSize, TARGET_LOAD};

/// Maximum resident memory in MiB. weir needs about 200, and must leave space for other processes on a 4 GiB
/// machine.
const MAX_MEMORY_MIB: u64 = 1024;

#[test]
fn serves_a_thousand_clients() {
    check(LoadSize { topics: 1000, subscriptions: 500, ..TARGET_LOAD });
}

fn check(load: LoadSize) {
    let late = artifacts::read("late-flights", Form::Component);
    // 1024 is a common default limit, and each connection needs a file descriptor.
    let weir = Home::new().open_files(1024).start();
    let _ = weir.register(LATE, &late).ok();
    let mut crowd = Crowd::gather(&weir, load);
    assert_eq!(weir.metric("weir_pulsar_connections"), load.connections as u64);
    crowd.exchange();
    assert_eq!(weir.metric("weir_delivered_messages_total"), load.deliveries() as u64);
    let peak = weir.peak_resident() >> 20;
    assert!(peak < MAX_MEMORY_MIB, "weir peaked at {peak} MiB");
}

mod full {
    use super::*;

    #[test]
    fn serves_ten_thousand_topics_and_a_thousand_clients() {
        check(TARGET_LOAD);
    }
}

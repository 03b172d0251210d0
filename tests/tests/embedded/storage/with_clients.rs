//! Behaviour on a full disk. weir reports it, loses no acknowledged message, and resumes when space is
//! available.

use serde_json::{Value, json};
use weir_tests::weir::Home;
use weir_tests::{python, wait};

use crate::embedded::storage::{TOPIC, check_paused, ready, until_ready};

#[test]
fn stock_client_waits_for_disk_space_without_loss() {
    let weir = Home::new().start();
    let url = weir.service_url();
    let mut producer = python::start("produce.py", &[&url, TOPIC, "--batch", "1"]);
    let consumer = python::start("consume.py", &[&url, TOPIC, "s"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    let send = |producer: &mut python::Script, n: u64| {
        producer.send(&json!({ "payload": n.to_string() }).to_string());
    };
    for n in 0..10 {
        send(&mut producer, n);
        assert_eq!(producer.json()["acknowledged"], n);
    }
    weir.fill_disk();
    for n in 10..200 {
        send(&mut producer, n);
    }
    wait::until("weir to report that storage is paused", || match ready(&weir) {
        (503, reason) => {
            check_paused(&reason);
            Ok(())
        }
        (status, _) => Err(status),
    });
    weir.free_disk();
    until_ready(&weir);
    let rest: Vec<Value> = producer.rest();
    let acknowledged: Vec<u64> = rest.iter().filter_map(|fields| fields["acknowledged"].as_u64()).collect();
    assert_eq!(acknowledged, (10..200).collect::<Vec<u64>>(), "{rest:?}");
    weir.wait_for_backlog("public/default/full", "s", 0);
    let received: Vec<u64> =
        consumer.rest().iter().map(|message| message["payload"].as_str().unwrap().parse().unwrap()).collect();
    // A failed message may have been stored and then resent. Duplicates are allowed, but no message may
    // overtake an earlier one.
    let mut furthest = None;
    for n in &received {
        assert!(
            Some(*n) <= furthest.map_or(Some(0), |n: u64| n.checked_add(1)),
            "{n} arrived out of order: {received:?}"
        );
        furthest = furthest.max(Some(*n));
    }
    assert_eq!(furthest, Some(199), "{received:?}");
    let log = weir.log();
    let retries = log.iter().filter(|line| line.contains("cannot reopen the store")).count();
    assert!(retries < 30, "{retries} retries during a pause of a few seconds");
}

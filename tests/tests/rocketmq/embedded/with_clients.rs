//! Stock RocketMQ clients against weir's name server and broker: sending, pulling, filtering, rebalancing and
//! restarts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::json;
use weir_tests::java::{
    GO, bodies, check_bodies, consume, lines, produce, receive, receive_all, wait_until_committed,
};
use weir_tests::rocketmq::{Remoting, batch, send_header};
use weir_tests::wait;
use weir_tests::weir::Home;

#[track_caller]
fn check_version(version: &str) {
    let weir = Home::new().start();
    let output = produce(&weir, version, "T", "one", &lines(0..40));
    assert_eq!(output.len(), 40);
    assert!(output.iter().all(|line| line.starts_with("sent SEND_OK ")), "{output:?}");
    let batch = produce(&weir, version, "T", "batch", &lines(40..50));
    assert_eq!(batch.len(), 1, "{batch:?}");
    assert!(batch[0].starts_with("sent SEND_OK "), "{batch:?}");

    let all = consume(&weir, version, &["T", "everybody", "TAG", "*"]);
    let received = receive_all(&all, 50);
    check_bodies(&received, 0..50);
    // The offsets of each queue have no gaps, and the batch is stored in a single queue.
    let mut queues = BTreeMap::<u32, Vec<u64>>::new();
    received.iter().for_each(|message| queues.entry(message.queue).or_default().push(message.offset));
    assert_eq!(queues.len(), 4, "a producer should create four queues: {queues:?}");
    for offsets in queues.values_mut() {
        offsets.sort_unstable();
        assert!(offsets.iter().copied().eq(0..offsets.len() as u64), "{queues:?}");
    }
    let batch: Vec<u32> = received[40..].iter().map(|message| message.queue).collect();
    assert!(batch.iter().all(|queue| *queue == batch[0]), "{batch:?}");

    let tag = consume(&weir, version, &["T", "tagged", "TAG", "TagB || TagC"]);
    check_bodies(&receive_all(&tag, 25), (0..50).filter(|n| n % 2 == 1));
    let sql = "n BETWEEN 10 AND 29 AND TAGS = 'TagA'";
    let sql = consume(&weir, version, &["T", "chosen", "SQL92", sql]);
    check_bodies(&receive_all(&sql, 10), (10..30).filter(|n| n % 2 == 0));

    // All three consumers are long-polling. New messages wake those whose filter matches.
    produce(&weir, version, "T", "oneway", &lines(50..60));
    check_bodies(&receive_all(&all, 10), 50..60);
    check_bodies(&receive_all(&tag, 5), (50..60).filter(|n| n % 2 == 1));
    produce(&weir, version, "T", "one", &["TagA\tlast\tn=20".to_owned()]);
    assert_eq!(receive(&sql).body, "last", "no other message should arrive first");
    assert_eq!(receive(&all).body, "last");
}

#[test]
fn client_5_sends_and_receives_with_filters() {
    check_version("5.4.0");
}

#[test]
fn go_client_sends_and_receives_with_filters() {
    let weir = Home::new().start();
    let output = produce(&weir, GO, "T", "one", &lines(0..40));
    assert_eq!(output, vec!["sent"; 40]);
    let tag = consume(&weir, GO, &["T", "tagged", "TAG", "TagB || TagC"]);
    check_bodies(&receive_all(&tag, 20), (0..40).filter(|n| n % 2 == 1));
    let sql = "n BETWEEN 10 AND 29 AND TAGS = 'TagA'";
    let sql = consume(&weir, GO, &["T", "chosen", "SQL92", sql]);
    check_bodies(&receive_all(&sql, 10), (10..30).filter(|n| n % 2 == 0));
    produce(&weir, GO, "T", "one", &lines(20..22));
    assert_eq!((receive(&tag).body, receive(&sql).body), ("message 021".into(), "message 020".into()));
}

#[test]
fn group_resumes_at_its_offset_after_restart() {
    let version = "4.9.8";
    let weir = Home::new().start();
    produce(&weir, version, "T", "one", &lines(0..20));
    let mut consumer = consume(&weir, version, &["T", "G", "TAG", "*"]);
    check_bodies(&receive_all(&consumer, 20), 0..20);
    // On exit, the client commits what its listener has acknowledged, which happens after the last line is
    // printed.
    wait_until_committed(&weir, "G", "T");
    consumer.end_input();
    assert_eq!(consumer.line(), None);
    let weir = weir.stop().0.start();
    produce(&weir, version, "T", "one", &lines(20..30));
    let consumer = consume(&weir, version, &["T", "G", "TAG", "*"]);
    check_bodies(&receive_all(&consumer, 10), 20..30);
}

#[test]
fn group_members_share_queues_and_take_over() {
    let version = "5.4.0";
    let weir = Home::new().start();
    produce(&weir, version, "T", "one", &lines(0..1));
    let first = consume(&weir, version, &["T", "G", "TAG", "*"]);
    assert_eq!(receive(&first).body, "message 000");
    let second = consume(&weir, version, &["T", "G", "TAG", "*"]);
    let broadcasting = consume(&weir, version, &["T", "B", "TAG", "*", "broadcast"]);
    // The rebalance is complete once both members receive messages.
    let mut sent = 1;
    wait::until("both members to get messages", || {
        produce(&weir, version, "T", "one", &lines(sent..sent + 8));
        sent += 8;
        let mut shares = Vec::new();
        for member in [&first, &second] {
            let start = Instant::now();
            let mut share = 0;
            while start.elapsed() < Duration::from_secs(1) {
                share += u32::from(member.line_within(Duration::from_millis(200)).is_some());
            }
            shares.push(share);
        }
        if shares.iter().all(|share| *share > 0) { Ok(()) } else { Err(format!("{shares:?}")) }
    });
    drop(first);
    let from = sent;
    produce(&weir, version, "T", "one", &lines(from..from + 8));
    let mut remaining = 8;
    while remaining > 0 {
        let body = receive(&second).body;
        remaining -= u32::from(bodies(from..from + 8).contains(&body));
    }
    // The broadcasting consumer receives every message.
    check_bodies(&receive_all(&broadcasting, sent as usize + 8), 0..sent + 8);
}

#[test]
fn colliding_tags_are_distinguished_and_skipped_once() {
    let version = "4.9.8";
    let weir = Home::new().start();
    let tagged = |tag: &str, n: usize| vec![format!("{tag}\t{tag}"); n];
    for (tag, colliding_tag) in [("Aa", "BB"), ("中文", "丮敨"), ("polygenelubricants", "none")] {
        let topic = format!("T{}", tag.len());
        produce(&weir, version, &topic, "batch", &tagged(colliding_tag, 1000));
        let consumer = consume(&weir, version, &[&topic, "G", "TAG", tag]);
        wait_until_committed(&weir, "G", &topic);
        let sent = weir.metric("weir_delivered_messages_total");
        produce(&weir, version, &topic, "one", &tagged(tag, 1));
        assert_eq!(receive(&consumer).body, tag);
        // A new member starts at the group's offset.
        drop(consumer);
        let consumer = consume(&weir, version, &[&topic, "G", "TAG", tag]);
        produce(&weir, version, &topic, "one", &tagged(tag, 1));
        assert_eq!(receive(&consumer).body, tag);
        let sent = weir.metric("weir_delivered_messages_total") - sent;
        assert!((2..=3).contains(&sent), "only matching messages should be delivered: {sent}");
    }
}

/// A client skips a heartbeat while another one is in flight. The broker then queries the client for its
/// subscription.
#[test]
fn rebalance_without_heartbeat_does_not_stop_pulls() {
    check_rebalance(&["5.4.0"]);
}

fn check_rebalance(versions: &[&str]) {
    for &version in versions {
        let weir = Home::new().start();
        produce(&weir, version, "T", "one", &["rare\t0".to_owned()]);
        let mut consumer = consume(&weir, version, &["T", "G", "SQL92", "TAGS = 'rare'", "silent"]);
        assert_eq!(receive(&consumer).body, "0");
        // Use several rounds: pulls that are already suspended carry the previous version, and a heartbeat
        // arrives one second after startup.
        for round in 1..=4 {
            consumer.send("again");
            assert_eq!(consumer.line().as_deref(), Some("told nobody"));
            let lines: Vec<_> = (0..8).map(|_| format!("rare\t{round}")).collect();
            produce(&weir, version, "T", "one", &lines);
            for received in receive_all(&consumer, lines.len()) {
                assert_eq!(received.body, round.to_string(), "{version}");
            }
        }
    }
}

/// `rust_only/rocketmq/remoting.rs` checks that such pulls do not wait for their timeout.
#[test]
fn rare_match_is_delivered() {
    const NON_MATCHING_PER_ROUND: usize = 20_000;
    let weir = Home::new().start();
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    let mut fields = send_header("T", "other", "0");
    fields["m"] = json!("true");
    let others = batch(&vec!["other"; 1000]);
    assert_eq!(connection.request(320, &fields, &others).code, 0);
    let consumer = consume(&weir, "5.4.0", &["T", "G", "SQL92", "TAGS = 'rare'"]);
    for _ in 0..4 {
        for _ in 0..NON_MATCHING_PER_ROUND / 1000 {
            assert_eq!(connection.request(320, &fields, &others).code, 0);
        }
        assert_eq!(connection.request(320, &fields, &batch(&["rare"])).code, 0);
        assert_eq!(receive(&consumer).tag, "rare");
    }
}

#[test]
fn orderly_consumer_receives_each_queue_in_order() {
    let version = "4.9.8";
    let weir = Home::new().start();
    produce(&weir, version, "T", "one", &lines(0..40));
    let consumer = consume(&weir, version, &["T", "G", "TAG", "*", "orderly"]);
    let received: Vec<_> = (0..40).map(|_| receive(&consumer)).collect();
    for queue in 0..4 {
        let offsets = received.iter().filter(|message| message.queue == queue).map(|message| message.offset);
        assert!(offsets.eq(0..10), "{received:?}");
    }
}

mod full {
    use super::*;

    #[test]
    fn rebalance_without_heartbeat_does_not_stop_older_clients() {
        check_rebalance(&["4.2.0", "4.9.8"]);
    }

    #[test]
    fn client_4_2_sends_and_receives_with_filters() {
        check_version("4.2.0");
    }

    #[test]
    fn client_4_9_sends_and_receives_with_filters() {
        check_version("4.9.8");
    }

    #[test]
    fn newest_client_sends_and_receives_with_filters() {
        weir_tests::require(&weir_tests::target().join("java/5.5.1/.ready"), "newest-clients");
        check_version("5.5.1");
    }

    #[test]
    fn old_client_reads_messages_compressed_by_new_client() {
        let weir = Home::new().start();
        for (topic, codec) in [("L", "LZ4"), ("Z", "ZSTD")] {
            let padded = ["TagA\tlarge\tPAD=9000".to_owned()];
            produce(&weir, "5.4.0", topic, codec, &padded);
            for version in ["4.2.0", "5.4.0"] {
                let consumer =
                    consume(&weir, version, &[topic, version.replace('.', "-").as_str(), "TAG", "*"]);
                let received = receive(&consumer);
                assert_eq!(received.body, format!("large{}", ".".repeat(9000)), "{codec} {version}");
            }
        }
    }
}

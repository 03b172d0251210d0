//! Concurrency: many clients changing one class, and many topics using one artifact.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, frame_with, kind};
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Swap";

/// Publishes the numbers 0 and 1 and returns the one that is delivered.
fn which_passes(weir: &Weir, topic: &str) -> String {
    let topic = format!("persistent://public/default/{topic}");
    weir.bind(&topic, "s", CLASS, &json!({}), "withhold");
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(&topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(connection.subscribe(&topic, "s", 2, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    for i in 0..2 {
        let n = i.to_string();
        let sent = entry("p", i, &[("n", &n)], format!("#{n}").as_bytes());
        connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, i), &sent));
    }
    let text = String::from_utf8_lossy(&connection.read_kind(kind::MESSAGE).entry).into_owned();
    text.rsplit('#').next().unwrap().to_owned()
}

#[test]
fn concurrent_changes_to_one_class_leave_one_winner() {
    const CONNECTIONS: usize = 64;
    const ROUNDS: usize = 4;
    let (even, odd) = (artifacts::read("even", Form::Component), artifacts::read("odd", Form::Component));
    let weir = Home::new().start();
    let path = format!("/weir/v1/extensions/{CLASS}");
    let start = Barrier::new(CONNECTIONS);
    let change = |at: usize| {
        start.wait();
        let mut statuses = BTreeSet::new();
        for round in 0..ROUNDS {
            let (method, path, body) = match (at + round) % 3 {
                0 => ("PUT", path.clone(), &even[..]),
                1 => ("PUT", path.clone(), &odd[..]),
                _ => ("DELETE", format!("{path}?force=true"), &[][..]),
            };
            // Uploading the active artifact with a configuration only configures it, and the class may be
            // removed in between.
            let headers = [("X-Weir-Config", "{}")];
            let headers = if round % 2 == 0 { &headers[..] } else { &[] };
            let response = weir.try_call(method, &path, headers, body).expect("the server responds");
            match (method, response.status) {
                ("PUT", 200 | 201) | ("DELETE", 204 | 404) => {}
                _ => panic!("{method}: {response}"),
            }
            statuses.insert((method, response.status));
        }
        statuses
    };
    let statuses: BTreeSet<(&str, u16)> = thread::scope(|scope| {
        let change = &change;
        let connections: Vec<_> = (0..CONNECTIONS).map(|at| scope.spawn(move || change(at))).collect();
        connections.into_iter().flat_map(|connection| connection.join().unwrap()).collect()
    });
    for seen in [("PUT", 200), ("PUT", 201), ("DELETE", 204)] {
        assert!(statuses.contains(&seen), "{seen:?} is missing from {statuses:?}");
    }

    // Whichever request came last, the class is listed at most once, the listed version is the one that runs,
    // and it survives a restart.
    let winner = weir.active_checksum(CLASS);
    let all = weir.get("/weir/v1/extensions");
    let listed = all.as_array().unwrap().iter().filter(|one| one["class"] == CLASS).count();
    assert_eq!(listed, usize::from(winner.is_some()), "{all}");
    let (home, _) = weir.stop();
    let weir = home.start();
    assert_eq!(weir.active_checksum(CLASS), winner, "the active version should survive the restart");
    let winner = winner.unwrap_or_else(|| {
        let _ = weir.register(CLASS, &odd).ok();
        artifacts::crc32(&odd)
    });
    let expected = if winner == artifacts::crc32(&even) { "0" } else { "1" };
    assert_eq!(
        which_passes(&weir, "race"),
        expected,
        "the listed version {winner} should be the one that runs"
    );

    // The other version can be activated immediately.
    let other = if expected == "0" { &odd } else { &even };
    let _ = weir.register(CLASS, other).ok();
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(other)));
    assert_ne!(which_passes(&weir, "after"), expected);
}

#[test]
fn shared_artifact_is_compiled_once_and_instantiated_per_thread() {
    check_shared_artifact(100);
}

fn check_shared_artifact(topics: u64) {
    const THREADS: u64 = 2;
    let odd = artifacts::read("odd", Form::Component);
    let weir = Home::new().with_own_code_cache().set(&format!("limits.filter-threads={THREADS}")).start();
    let registered = weir.register(CLASS, &odd).ok().json();
    // Separate connections keep receipts and messages from interleaving.
    let mut producer = Connection::open(weir.pulsar);
    let mut connection = Connection::open(weir.pulsar);
    for id in 0..topics {
        let topic = format!("persistent://public/default/one-of-{id}");
        weir.bind(&topic, "s", CLASS, &json!({}), "withhold");
        assert_eq!(producer.producer(&topic, id, id).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(connection.subscribe(&topic, "s", id, id).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, id).int(2, 10));
        let sent = producer.publish(id, 0, &entry("p", 0, &[("n", "1")], b"x"));
        assert_eq!(sent.kind, kind::SEND_RECEIPT, "{sent:?}");
        let _ = connection.read_kind(kind::MESSAGE);
    }
    let metrics = String::from_utf8(weir.call("GET", "/metrics", b"").ok().body).unwrap();
    let version = weir.extension(CLASS).unwrap()["version"].as_str().unwrap().to_owned();
    let instances_metric = format!("weir_extension_instances{{class=\"{CLASS}\",version=\"{version}\"}}");
    assert!((1..=THREADS).contains(&weir.metric(&instances_metric)), "{metrics}");
    // One compilation by Winch, and one by Cranelift in the background.
    assert!((1..=2).contains(&weir.metric("weir_extension_compilations_total")), "{metrics}");
    let counts = weir.extension(CLASS).unwrap()["counts"].clone();
    assert_eq!(counts["accepted"], topics, "{counts}");
    assert_eq!(weir.active_checksum(CLASS).as_deref(), registered["crc32"].as_str());
}

/// Publishes at most 5,000 numbered messages per second until `stop` is set. Returns how many were sent.
fn publish_numbers(producer: &mut Connection, stop: &AtomicBool) -> u64 {
    const BURST_SIZE: u64 = 50;
    const BURST_INTERVAL: Duration = Duration::from_millis(10);
    let mut next = 0;
    while !stop.load(Ordering::Relaxed) {
        for n in next..next + BURST_SIZE {
            let number = n.to_string();
            let sent = entry("p", n, &[("n", &number)], format!("#{number}").as_bytes());
            producer.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, n), &sent));
        }
        for _ in 0..BURST_SIZE {
            let _ = producer.read_kind(kind::SEND_RECEIPT);
        }
        next += BURST_SIZE;
        thread::park_timeout(BURST_INTERVAL);
    }
    next
}

/// Receives and acknowledges messages until the connection is shut down, and returns their numbers.
fn receive_numbers(consumer: &mut Connection) -> Vec<u64> {
    let mut numbers = Vec::new();
    while let Some(received) = consumer.receive().expect("the connection works until it is shut down") {
        if received.kind != kind::MESSAGE {
            continue;
        }
        let text = String::from_utf8_lossy(&received.entry).into_owned();
        numbers.push(text.rsplit('#').next().and_then(|number| number.parse().ok()).unwrap());
        let id = received.body.message(2).expect("the message has an ID");
        let id = Fields::new().int(1, id.int(1).unwrap()).int(2, id.int(2).unwrap()).done();
        consumer.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id));
    }
    numbers
}

/// One version passes even numbers and the other odd ones. A message that both or neither evaluated would
/// make the counts inconsistent.
#[test]
fn each_message_is_evaluated_once_during_swaps() {
    const SWAPS: usize = 10;
    const TOPIC: &str = "persistent://public/default/turns";
    let (even, odd) = (artifacts::read("even", Form::Component), artifacts::read("odd", Form::Component));
    let weir = Home::new().set("plugins.poll=100ms").start();
    weir.home().install_plugin("swap.wasm", &even);
    weir.wait_until_active(CLASS, &even);
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let [mut producer, mut consumer] = [(); 2].map(|()| Connection::open(weir.pulsar));
    assert_eq!(producer.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(consumer.subscribe(TOPIC, "s", 2, 1).kind, kind::SUCCESS);
    consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1_000_000));

    let stop = AtomicBool::new(false);
    let shutdown = consumer.shutdown_handle();
    let (published, numbers) = thread::scope(|scope| {
        let publishing = scope.spawn(|| publish_numbers(&mut producer, &stop));
        let receiving = scope.spawn(|| receive_numbers(&mut consumer));
        for artifact in [&odd, &even].into_iter().cycle().take(SWAPS) {
            weir.home().install_plugin("swap.wasm", artifact);
            weir.wait_until_active(CLASS, artifact);
        }
        for artifact in [&odd, &even].into_iter().cycle().take(SWAPS) {
            let _ = weir.register(CLASS, artifact).ok();
            // Give each version some traffic.
            thread::park_timeout(Duration::from_millis(50));
        }
        stop.store(true, Ordering::Relaxed);
        let published = publishing.join().unwrap();
        weir.wait_for_backlog("public/default/turns", "s", 0);
        shutdown();
        (published, receiving.join().unwrap())
    });
    assert!(numbers.is_sorted() && numbers.iter().collect::<BTreeSet<_>>().len() == numbers.len());
    let kinds = [0, 1].map(|rest| numbers.iter().filter(|number| *number % 2 == rest).count());
    assert!(kinds.iter().all(|some| *some > 0), "both versions should have passed messages: {kinds:?}");
    let stats = weir.stats("public/default/turns")["subscriptions"]["s"].clone();
    let counted =
        ["filterAcceptedMsgCount", "filterRejectedMsgCount"].map(|name| stats[name].as_u64().unwrap());
    assert_eq!(counted, [numbers.len() as u64, published - numbers.len() as u64], "{stats}");
}

mod full {
    #[test]
    fn a_thousand_pulsar_topics_share_one_artifact() {
        super::check_shared_artifact(1000);
    }
}

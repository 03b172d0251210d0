//! Shutdown and restart. Acknowledged data survives, and work in progress completes.

pub(crate) mod with_clients;

use std::collections::BTreeSet;

use serde_json::json;
use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, ports, wait};

pub(crate) const TOPIC: &str = "persistent://public/default/restart";

#[test]
fn acknowledged_send_survives_kill() {
    let mut home = Home::new();
    let mut acknowledged = 0;
    for round in 0..3_u64 {
        let weir = home.start();
        let mut connection = Connection::open(weir.pulsar);
        assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
        // Pipeline the sends, and kill weir once some are acknowledged.
        for i in 0..500 {
            let number = round * 1000 + i;
            let body = Fields::new().int(1, 1).int(2, number);
            let sent = entry("p", number, &[], format!("#{number}").as_bytes());
            connection.write(&weir_tests::pulsar::frame_with(kind::SEND, body, &sent));
        }
        let mut receipts = BTreeSet::new();
        while receipts.len() < 100 {
            let receipt = connection.read_kind(kind::SEND_RECEIPT);
            receipts.insert(receipt.body.int(2).unwrap());
        }
        let killed = weir.kill();
        // Receipts that were already in flight count too.
        while let Ok(Some(receipt)) = connection.receive() {
            receipts.insert(receipt.body.int(2).unwrap());
        }
        acknowledged += receipts.len();
        let weir = killed.start();
        let mut connection = Connection::open(weir.pulsar);
        assert_eq!(connection.subscribe(TOPIC, &format!("round-{round}"), 2, 2).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 100_000));
        let mut found = Vec::new();
        while !receipts.iter().all(|number| found.contains(number)) {
            let message = connection.read_kind(kind::MESSAGE);
            found.push(payload(&message.entry));
        }
        assert!(found.is_sorted(), "messages should arrive in publish order");
        let unique: BTreeSet<_> = found.iter().collect();
        assert_eq!(unique.len(), found.len(), "each message should arrive once");
        assert!(found.len() >= acknowledged);
        home = weir.kill();
    }
}

/// Returns the number after the `#` in an entry's payload.
fn payload(entry: &[u8]) -> u64 {
    let text: Vec<u8> = entry.iter().rev().take_while(|byte| byte.is_ascii_digit()).copied().collect();
    String::from_utf8(text.into_iter().rev().collect()).unwrap().parse().unwrap()
}

#[test]
fn sigterm_drains_and_exits_cleanly() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(connection.publish(1, 0, &entry("p", 0, &[], b"#0")).kind, kind::SEND_RECEIPT);
    let (home, status) = weir.stop();
    assert!(status.success(), "{status}");
    let weir = home.start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    assert_eq!(payload(&connection.read_kind(kind::MESSAGE).entry), 0);
}

/// Opens a consumer that has permits but never reads, so shutdown waits for it until the drain timeout.
fn stalled_consumer(weir: &Weir) -> Connection {
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let payload = vec![7; 1 << 20];
    for i in 0..40 {
        assert_eq!(connection.publish(1, i, &entry("p", i, &[], &payload)).kind, kind::SEND_RECEIPT);
    }
    assert_eq!(connection.subscribe(TOPIC, "deaf", 2, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
    wait::until("the socket buffers to fill up", || match weir.metric("weir_delivering_bytes") {
        held if held > 8 << 20 => Ok(()),
        held => Err(held),
    });
    connection
}

#[test]
fn two_simultaneous_signals_count_as_one() {
    let weir = Home::new().set("limits.drain-timeout=12s").start();
    let _stalled = stalled_consumer(&weir);
    let log = weir.log_handle();
    weir.request_stop();
    let (_home, status) = weir.stop();
    assert!(status.success(), "{status}");
    wait::until("the shutdown to be logged", || {
        let log = log.lock();
        let stopped_cleanly = log.iter().any(|line| line.contains("INFO stopped"));
        if stopped_cleanly { Ok(()) } else { Err(log.join("\n")) }
    });
    assert!(!log.lock().iter().any(|line| line.contains("second signal")));
}

#[test]
fn second_signal_stops_immediately() {
    let weir = Home::new().set("limits.drain-timeout=10m").start();
    let _stalled = stalled_consumer(&weir);
    let log = weir.log_handle();
    wait::until("a second signal to be recognized", || {
        weir.request_stop();
        let log = log.lock();
        if log.iter().any(|line| line.contains("second signal")) { Ok(()) } else { Err(log.join("\n")) }
    });
}

#[test]
fn data_directory_in_use_fails_startup() {
    let weir = Home::new().start();
    let data = format!("storage.data={}", weir.home().data().display());
    let failure = Home::new().set(&data).try_start().err().expect("startup should fail");
    assert!(!failure.status.success());
    assert!(failure.log.contains("in use by another process"), "{}", failure.log);
}

#[test]
fn startup_waits_for_the_lock_of_a_process_that_is_ending() {
    let admin = ports::free();
    let home = Home::new().start().kill().set(&format!("listen.admin={admin}"));
    let lock = std::fs::File::open(home.data().join("store/lock")).unwrap();
    lock.lock().unwrap();
    let starting = std::thread::spawn(|| home.start());
    wait::until("weir to reach the locked store", || {
        let response =
            http::call(admin, "GET", "/weir/v1/ready", &[], b"").map_err(|error| error.to_string())?;
        let reason = response.to_string();
        if reason.contains("opening the store") { Ok(()) } else { Err(reason) }
    });
    lock.unlock().unwrap();
    assert_eq!(starting.join().unwrap().call("GET", "/weir/v1/ready", b"").status, 200);
}

#[test]
fn unknown_data_format_fails_startup() {
    let home = Home::new().start().kill();
    let format = home.data().join("store/format");
    std::fs::write(&format, "weir store format 99\n").unwrap();
    let failure = home.try_start().err().expect("startup should fail");
    assert!(failure.log.contains("has data format 99"), "{}", failure.log);
}

/// Even a late startup failure occurs before the new directories are used, so they can be removed.
#[test]
fn failed_startup_leaves_no_files() {
    let occupied = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = format!("listen.admin={}", occupied.local_addr().unwrap());
    for (setting, message) in [
        (port.as_str(), "cannot listen on"),
        ("listing.class=demo.None", "topic listing would be unavailable"),
    ] {
        let home = Home::new().set(setting);
        std::fs::remove_dir(home.plugins()).unwrap();
        let failure = home.try_start().err().expect("startup should fail");
        assert!(failure.log.contains(message), "{}", failure.log);
        let leftovers: Vec<_> = std::fs::read_dir(failure.home.directory()).unwrap().collect();
        assert!(leftovers.is_empty(), "after {setting}: {leftovers:?}");
    }
    let home = Home::new().start().kill().set("listing.class=demo.None");
    let failure = home.try_start().err().expect("startup should fail");
    assert!(failure.home.data().join("store/format").exists(), "existing data should be preserved");
}

#[test]
fn startup_log_counts_all_topics() {
    let weir = Home::new().start();
    for topic in ["one", "two"] {
        let _ = weir.put(&format!("/admin/v2/persistent/public/default/{topic}"), &json!({})).ok();
    }
    let weir = weir.kill().start();
    let opened = wait::until("the store to be logged as opened", || {
        weir.log().into_iter().find(|line| line.contains("store opened")).ok_or("not logged yet")
    });
    assert!(opened.contains("topics=2"), "{opened}");
}

/// The Rust client tries again after a refused connection, but gives up at one that is accepted and then reset.
#[test]
fn killed_server_stops_listening_before_its_connections_end() {
    let weir = Home::new().start();
    let (address, mut connection) = (weir.pulsar, Connection::open(weir.pulsar));
    let reconnecting = std::thread::spawn(move || {
        connection.until_closed();
        std::net::TcpStream::connect(address).map(drop).map_err(|error| error.kind())
    });
    let _home = weir.kill();
    assert_eq!(reconnecting.join().unwrap(), Err(std::io::ErrorKind::ConnectionRefused));
}

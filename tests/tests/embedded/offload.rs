//! Offloading of older ledgers to an object store, transparently to readers.

mod admin;
mod crash;
mod orphan_gc;
mod policies;
pub(crate) mod with_clients;
pub(crate) mod with_tools;

use std::path::PathBuf;

use serde_json::{Value, json};
use weir_tests::http::HttpResponse;
use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::s3::files;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

pub(crate) const TOPIC: &str = "persistent://public/default/old";

/// Returns a home with ten-entry ledgers, unlimited retention, and a directory as the object store.
pub(crate) fn home() -> Home {
    let home = Home::new();
    let to = format!("offload.to={}", archive(&home).display());
    with_unlimited_retention(home).set(&to)
}

pub(crate) fn with_unlimited_retention(home: Home) -> Home {
    home.set("storage.max-entries-per-ledger=10")
        .set("storage.min-ledger-age=0s")
        .set("storage.retention-size=unlimited")
        .set("storage.retention-time=unlimited")
        .set("storage.retention-check=50ms")
}

pub(crate) fn archive(home: &Home) -> PathBuf {
    home.directory().join("archive")
}

fn topic_path(topic: &str) -> String {
    format!("/admin/v2/{}", topic.replacen("://", "/", 1))
}

pub(crate) fn path(topic: &str, suffix: &str) -> String {
    format!("{}/{suffix}", topic_path(topic))
}

/// Publishes each number of the range as one entry.
pub(crate) fn publish(weir: &Weir, topic: &str, numbers: std::ops::Range<u64>) {
    publish_padded(weir, topic, numbers, 0);
}

/// Like `publish`, with `bytes` of padding before every other number.
fn publish_padded(weir: &Weir, topic: &str, numbers: std::ops::Range<u64>, bytes: usize) {
    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.producer(topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
    for n in numbers {
        let padding = " ".repeat(if n % 2 == 0 { bytes } else { 0 });
        let receipt = client.publish(1, n, &entry("p", n, &[], format!("{padding}#{n}").as_bytes()));
        assert_eq!(receipt.kind, kind::SEND_RECEIPT, "{receipt:?}");
    }
}

/// Reads `count` messages from the earliest position and returns their numbers.
pub(crate) fn read(weir: &Weir, topic: &str, count: usize) -> Vec<u64> {
    let mut client = Connection::open(weir.pulsar);
    // Use a reader, so that no subscription remains.
    let body = Fields::new().bytes(1, topic).bytes(2, "reader").int(3, 0).int(4, 1);
    client.send(kind::SUBSCRIBE, body.int(5, 1).int(8, 0).int(13, 1));
    client.read_kind(kind::SUCCESS);
    client.send(kind::FLOW, Fields::new().int(1, 1).int(2, 100_000));
    (0..count).map(|_| number(&client.read_kind(kind::MESSAGE).entry)).collect()
}

/// Returns the number after the last `#` in an entry.
fn number(entry: &[u8]) -> u64 {
    let at = entry.iter().rposition(|byte| *byte == b'#').unwrap();
    std::str::from_utf8(&entry[at + 1..]).unwrap().parse().unwrap()
}

/// Returns whether each ledger is offloaded, oldest first.
pub(crate) fn offloaded(weir: &Weir, topic: &str) -> Vec<bool> {
    let stats = weir.get(&path(topic, "internalStats"));
    stats["ledgers"].as_array().unwrap().iter().map(|one| one["offloaded"].as_bool().unwrap()).collect()
}

pub(crate) fn until_offloaded(weir: &Weir, topic: &str, expected: &[bool]) {
    wait::until("ledgers to be offloaded", || match offloaded(weir, topic) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

pub(crate) fn status(weir: &Weir, topic: &str) -> Value {
    weir.get(&path(topic, "offload"))
}

/// Triggers offloading of all ledgers before `ledger`.
pub(crate) fn trigger(weir: &Weir, topic: &str, ledger: u64) -> HttpResponse {
    weir.put(&path(topic, "offload"), &json!({ "ledgerId": ledger, "entryId": 0, "partitionIndex": -1 }))
}

pub(crate) fn last_ledger(weir: &Weir, topic: &str) -> u64 {
    let stats = weir.get(&path(topic, "internalStats"));
    stats["ledgers"].as_array().unwrap().last().unwrap()["ledgerId"].as_u64().unwrap()
}

pub(crate) fn until_finished(weir: &Weir, topic: &str) -> Value {
    wait::until("the offload to finish", || match status(weir, topic) {
        status if status["status"] == "RUNNING" => Err(status.to_string()),
        status => Ok(status),
    })
}

pub(crate) fn until_logged(weir: &Weir, text: &str) {
    wait::until(&format!("the log to contain {text:?}"), || {
        let log = weir.log().join("\n");
        if log.contains(text) { Ok(()) } else { Err(log) }
    });
}

/// Runs a CLI command and returns whether it succeeded, along with its stdout and stderr.
pub(crate) fn run_cli(weir: &Weir, arguments: &[&str]) -> (bool, String) {
    let output = weir.command(arguments);
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

const NOT_RUN: &str = "Offload has not been run for persistent://public/default/old since broker startup\n";

/// Covers an empty topic, a topic below the threshold, invalid message IDs, and a topic with only an open
/// ledger.
#[test]
fn nothing_to_offload_is_reported_without_moving_data() {
    let weir = home().start();
    let by_size = |size: &str| run_cli(&weir, &["topic", "offload", "old", "-s", size]);
    assert_eq!(weir.call("PUT", &topic_path(TOPIC), b"{}").status, 204);
    assert_eq!(by_size("0"), (false, "weir: Topic doesn't have any data\n".to_owned()));
    publish(&weir, TOPIC, 0..5);
    assert_eq!(by_size("1M"), (true, "Nothing to offload\n".to_owned()));
    assert_eq!(run_cli(&weir, &["topic", "offload-status", "old", "-w"]), (true, NOT_RUN.to_owned()));

    for (body, reason) in [
        ("", "messageId is null"),
        ("null", "messageId is null"),
        ("{}", "the body is not a message ID"),
        ("[1, 2]", "the body is not a message ID"),
        ("{\"ledgerId\": \"x\", \"entryId\": 0}", "the body is not a message ID"),
        ("{\"ledgerId\":", "the body is not a message ID"),
    ] {
        let response = weir.call("PUT", &path(TOPIC, "offload"), body.as_bytes());
        assert_eq!(response.status, 400, "{body}: {response}");
        assert!(response.reason().starts_with(reason), "{body}: {response}");
    }
    assert_eq!(status(&weir, TOPIC)["status"], "NOT_RUN");

    // The only ledger is open, so it stays local and remains readable.
    let open = last_ledger(&weir, TOPIC);
    let expected = format!(
        "Offload triggered for {TOPIC} for messages before {open}:0:-1\nOffload was a success\n\
         No ledger was offloaded: each is either already offloaded or still open for writing\n"
    );
    assert_eq!(run_cli(&weir, &["topic", "offload", "old", "-s", "0", "-w"]), (true, expected));
    let first = json!({ "ledgerId": open, "entryId": 0, "partitionIndex": -1 });
    assert_eq!(status(&weir, TOPIC)["firstUnoffloadedMessage"], first);
    assert_eq!((offloaded(&weir, TOPIC), read(&weir, TOPIC, 5)), (vec![false], (0..5).collect()));
    assert_eq!(files(&archive(weir.home())), Vec::<PathBuf>::new());

    assert_eq!(trigger(&weir, TOPIC, 999).status, 204, "as in Pulsar, the error should appear in the status");
    let ended = until_finished(&weir, TOPIC);
    assert_eq!(
        (&ended["status"], &ended["lastError"]),
        (&json!("ERROR"), &json!("Invalid position for offload: 999:0"))
    );
    let missing = weir.put("/admin/v2/persistent/public/default/none/offload", &first);
    assert_eq!(
        (missing.status, missing.reason()),
        (404, "Topic persistent://public/default/none not found".to_owned())
    );
}

#[test]
fn size_is_parsed_like_pulsar_admin() {
    let weir = home().start();
    publish(&weir, TOPIC, 0..25);
    for (size, reason) in [
        ("1,5G", "Invalid size '1,5G'. Valid formats are: (4096, 100K, 10M, 16G, 2T)"),
        ("10X", "Invalid size '10X'. Valid formats"),
        ("", "byte string cannot be empty"),
        ("99999999999999999999G", "The maximum is 9223372036854775807 bytes"),
        ("-1", "The size threshold cannot be negative"),
    ] {
        let output = weir.command(&["topic", "offload", "old", "-s", size]);
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && text.contains(reason), "{size}: {text}");
    }
    assert_eq!(status(&weir, TOPIC)["status"], "NOT_RUN");
    assert_eq!(
        run_cli(&weir, &["topic", "offload", "old", "-s", "10g"]),
        (true, "Nothing to offload\n".to_owned())
    );
}

/// Waits until the local copies of this many ledgers have been deleted.
pub(crate) fn until_local_copies_deleted(weir: &Weir, ledgers: usize) {
    wait::until("the local copies to be deleted", || {
        let log = weir.log();
        match log.iter().filter(|line| line.contains("deleted the local copy of an offloaded ledger")).count()
        {
            dropped if dropped >= ledgers => Ok(()),
            dropped => Err(dropped),
        }
    });
}

#[test]
fn partitioned_topic_is_offloaded_per_partition() {
    let weir = home().start();
    let base = "persistent://public/default/parts";
    assert!(run_cli(&weir, &["topic", "create", "parts", "--partitions", "2"]).0);
    let rejected = trigger(&weir, base, 0);
    assert_eq!(rejected.status, 404, "{rejected}");
    assert!(rejected.reason().contains("offload each partition separately"), "{rejected}");
    let parts = [0, 1].map(|n| format!("{base}-partition-{n}"));
    publish(&weir, &parts[1], 0..25);
    let (ended, output) = run_cli(&weir, &["topic", "offload", "parts", "-s", "0", "-w"]);
    let expected = format!(
        "Topic doesn't have any data\nOffload triggered for {1} for messages before {2}:0:-1\n\
         {0}: Offload has not been run for {0} since broker startup\n{1}: Offload was a success\n",
        parts[0],
        parts[1],
        last_ledger(&weir, &parts[1])
    );
    assert_eq!((ended, output), (true, expected));
    assert_eq!(offloaded(&weir, &parts[1]), [true, true, false]);
}

#[test]
fn missing_object_store_is_reported_in_status() {
    let weir = with_unlimited_retention(Home::new()).start();
    publish(&weir, TOPIC, 0..25);
    let (ended, output) = run_cli(&weir, &["topic", "offload", "old", "-s", "0", "-w"]);
    let reason = "Error in offload\nweir: Error offloading: no object store is configured";
    assert!(!ended && output.contains(reason), "{output}");
    publish(&weir, "persistent://public/default/new", 0..1);
    let (ended, output) = run_cli(&weir, &["topic", "offload", "new", "-s", "0", "-w"]);
    assert!(!ended && output.contains(reason), "expected an error even with nothing to offload: {output}");
    let rejected = Home::new().set("offload.to=/dev/null/x").try_start().err().expect("startup should fail");
    assert!(rejected.log.contains("offload.to: \"/dev/null/x\" cannot be used"), "{}", rejected.log);
}

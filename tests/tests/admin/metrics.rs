//! Counters across the replacement of an extension.

pub(crate) mod with_clients;

use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, frame_with, kind};
use weir_tests::weir::{Home, Weir};

pub(crate) const CLASS: &str = "demo.Swap";
pub(crate) const TOPIC: &str = "persistent://public/default/figures";

/// Counters never decrease, neither when another build of the same version is activated nor when no version
/// is active.
#[test]
fn counters_continue_across_swap_with_same_version() {
    let odd = artifacts::read("odd", Form::Component);
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &odd).ok();
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(connection.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
    let mut sequence = 0..;
    let mut accept = |n: usize| {
        for i in sequence.by_ref().take(n) {
            let sent = entry("p", i, &[("n", "1")], b"1");
            connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, i), &sent));
        }
        for _ in 0..n {
            let _ = connection.read_kind(kind::MESSAGE);
        }
    };
    let version = weir.extension(CLASS).unwrap()["version"].clone();
    let accepted = |weir: &Weir| {
        let labels = format!("class=\"{CLASS}\",version={version},outcome=\"accepted\"");
        weir.metric(&format!("weir_extension_messages_total{{{labels}}}"))
    };
    accept(3);
    assert_eq!(accepted(&weir), 3);
    // A different artifact, with a custom section appended.
    let _ = weir.register(CLASS, &[&odd[..], &[0, 2, 1, b'x']].concat()).ok();
    assert_eq!(weir.extension(CLASS).unwrap()["version"], version);
    assert_eq!(accepted(&weir), 3);
    accept(2);
    assert_eq!(accepted(&weir), 5);
    assert_eq!(weir.extension(CLASS).unwrap()["counts"]["accepted"], 5);
    let removed = weir.command(&["extension", "remove", CLASS, "--force"]);
    assert!(removed.status.success(), "{removed:?}");
    assert_eq!(accepted(&weir), 5);
    let _ = weir.register(CLASS, &odd).ok();
    accept(1);
    assert_eq!(accepted(&weir), 6);
}

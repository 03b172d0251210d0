//! Messages that are damaged in a real broker's commit log. `group_bindings` runs these checks on its servers.

use serde_json::json;
use weir_tests::cluster::Cluster;
use weir_tests::java::{consume, receive_all};
use weir_tests::rocketmq::{Remoting, pull_header, record, send_header, with};
use weir_tests::wait::until;
use weir_tests::weir::Weir;

use super::gateway::messages;
use crate::rocketmq::group_bindings::with_brokers::create_topic;

const PULL: i64 = 11;
const SEND: i64 = 310;
const SEND_BATCH: i64 = 320;

/// The gateway reads the retry queue when it starts, so the binding must be in its configuration.
pub(crate) const BINDING: &str = "[[bindings]]\ngroup = 'D@damage'\nall-consumers = true\n\
    filters = [{ class = 'weir.Cel', config = { expression = 'true' } }]";

/// Stores a damaged and an intact message of each kind: single, in a stored batch, and waiting for a retry.
pub(crate) fn store(cluster: &Cluster) {
    let mut broker = Remoting::connect(cluster.broker);
    create_topic(&mut broker, "D", "+queue.type=BatchCQ");
    let mut send = |code, topic, overrides, body: &[u8]| {
        let sent = broker.request(code, &with(send_header(topic, "TagA", "0"), &overrides), body);
        assert_eq!(sent.code, 0, "{sent:?}");
    };
    for state in ["damaged", "intact"] {
        send(SEND, "D", json!({}), format!("{state} single").as_bytes());
        let records = [1, 2].map(|n| record(format!("{state} batch {n}").as_bytes(), "TAGS\u{1}TagA\u{2}"));
        // The broker stores a batch as one message if it has a key of its own.
        let batch = json!({ "m": "true", "i": format!("UNIQ_KEY\u{1}{state}\u{2}") });
        send(SEND_BATCH, "D", batch, &records.concat());
        let waiting = "TAGS=TagA;WEIR_GROUP=damage;WEIR_JUDGED_IN=D;WEIR_CLASS=*;RETRY_TOPIC=D;";
        let waiting = json!({ "i": waiting.replace('=', "\u{1}").replace(';', "\u{2}") });
        send(SEND, "%RETRY%FILTERSRV_CONSUMER", waiting, format!("{state} retry").as_bytes());
    }
    for text in ["damaged single", "damaged batch 2", "damaged retry"] {
        cluster.damage(text);
    }
}

/// A stock consumer gets only the intact messages, and each dead letter encloses a message with its old checksum.
pub(crate) fn check(cluster: &Cluster, weir: &Weir) {
    until("the retry", || Some(messages(cluster, "%RETRY%damage")).filter(|n| *n == 1).ok_or("none"));
    let consumer = consume(weir, "5.4.0", &["D", "damage", "TAG", "*"]);
    let received = Vec::from_iter(receive_all(&consumer, 4).into_iter().map(|message| message.body));
    assert_eq!(received, ["intact batch 1", "intact batch 2", "intact retry", "intact single"]);
    until("the dead letters", || match messages(cluster, "%DLQ%damage") {
        3 => Ok(()),
        found => Err(found),
    });
    let mut broker = Remoting::connect(cluster.broker);
    create_topic(&mut broker, "%DLQ%damage", "");
    let pulled = broker.request(PULL, &pull_header("%DLQ%damage", 0), b"");
    let mut rest = &pulled.body[..];
    for _ in 0..3 {
        let (letter, after) = rest.split_at(u32_at(rest, 0) as usize);
        let enclosed = body_of(letter);
        assert_eq!(u32_at(enclosed, 0) as usize, enclosed.len());
        let (declared, actual) = (u32_at(enclosed, 8), crc32fast::hash(body_of(enclosed)) & 0x7fff_ffff);
        let reason = format!("the checksum {actual:08x}, but the message declares {declared:08x}");
        assert!(declared != actual && String::from_utf8_lossy(letter).contains(&reason), "{letter:?}");
        rest = after;
    }
    assert_eq!(messages(cluster, "%RETRY%damage"), 1);
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(*bytes[at..].first_chunk().unwrap())
}

fn body_of(stored: &[u8]) -> &[u8] {
    &stored[88..88 + u32_at(stored, 84) as usize]
}

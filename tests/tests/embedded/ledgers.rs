//! Ledgers, over the binary protocol and REST. `internalStats` matches what is stored, and fully acknowledged
//! ledgers are deleted.

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/ledgers";

fn internal_stats(weir: &Weir) -> Value {
    weir.get("/admin/v2/persistent/public/default/ledgers/internalStats?metadata=false")
}

/// Returns the entry count and size of each ledger. Those of the open ledger come from the `currentLedger`
/// fields.
fn ledgers(stats: &Value) -> Vec<(u64, u64)> {
    let number = |value: &Value| value.as_u64().unwrap();
    let mut ledgers: Vec<_> = stats["ledgers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| (number(&one["entries"]), number(&one["size"])))
        .collect();
    assert_eq!(ledgers.pop(), Some((0, 0)), "the open ledger should be listed as empty");
    ledgers.push((number(&stats["currentLedgerEntries"]), number(&stats["currentLedgerSize"])));
    ledgers
}

#[test]
fn ledger_stats_are_accurate_and_consumed_ledgers_are_deleted() {
    let weir = Home::new()
        .set("storage.max-entries-per-ledger=3")
        .set("storage.min-ledger-age=0s")
        .set("storage.retention-check=50ms")
        .start();
    let missing = weir.call("GET", "/admin/v2/persistent/public/default/ledgers/internalStats", b"");
    assert_eq!(missing.status, 404, "{missing}");

    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(client.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    let sent = entry("p", 0, &[], b"payload");
    let mut ids = Vec::new();
    for n in 0..7 {
        let receipt = client.publish(1, n, &entry("p", n, &[], b"payload"));
        assert_eq!(receipt.kind, kind::SEND_RECEIPT, "{receipt:?}");
        let id = receipt.body.message(3).unwrap();
        ids.push((id.int(1).unwrap(), id.int(2).unwrap()));
    }
    let first = ids[0].0;
    let expected: Vec<_> = (0..7).map(|n| (first + n / 3, n % 3)).collect();
    assert_eq!(ids, expected, "message IDs should consist of ledger and entry");

    let stats = internal_stats(&weir);
    let size = sent.len() as u64;
    assert_eq!(ledgers(&stats), [(3, 3 * size), (3, 3 * size), (1, size)]);
    assert_eq!((&stats["numberOfEntries"], &stats["totalSize"]), (&json!(7), &json!(7 * size)));
    assert_eq!(stats["lastConfirmedEntry"], json!(format!("{}:0", first + 2)));
    assert_eq!(stats["state"], json!("LedgerOpened"));
    assert_eq!(stats["compactedLedger"]["ledgerId"], json!(-1));
    assert_eq!(stats["cursors"]["s"]["markDeletePosition"], json!("-1:-1"));

    // Acknowledge up to the first entry of the second ledger. The first ledger is deleted and the second
    // stays.
    client.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    for _ in 0..4 {
        client.read_kind(kind::MESSAGE);
    }
    let (ledger, number) = ids[3];
    let id = Fields::new().int(1, ledger).int(2, number);
    client.send(kind::ACK, Fields::new().int(1, 2).int(2, 1).bytes(3, id.done()));
    wait::until("the first ledger to be deleted", || match ledgers(&internal_stats(&weir)) {
        remaining if remaining == [(3, 3 * size), (1, size)] => Ok(()),
        remaining => Err(format!("{remaining:?}")),
    });
    drop(client);

    // Sizes survive a restart, and the next entry opens a new ledger.
    let weir = weir.kill().start();
    assert_eq!(ledgers(&internal_stats(&weir)), [(3, 3 * size), (1, size)]);
    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(client.publish(1, 7, &entry("p", 7, &[], b"payload")).kind, kind::SEND_RECEIPT);
    assert_eq!(ledgers(&internal_stats(&weir)), [(3, 3 * size), (1, size), (1, size)]);
}

#[test]
fn partitioned_topic_has_no_ledgers() {
    let weir = Home::new().start();
    let base = "/admin/v2/persistent/public/default/parts";
    assert_eq!(weir.call("PUT", &format!("{base}/partitions"), b"2").status, 204);
    let response = weir.call("GET", &format!("{base}/internalStats"), b"");
    assert_eq!(response.status, 404, "{response}");
    assert!(response.reason().contains("partitioned topic"), "{response}");
    let partition = weir.get(&format!("{base}-partition-1/internalStats"));
    assert_eq!((&partition["ledgers"], &partition["totalSize"]), (&json!([]), &json!(0)));
}

#[test]
fn partitioned_stats_sum_partition_backlogs() {
    let weir = Home::new().start();
    let base = "/admin/v2/persistent/public/default/parts";
    assert_eq!(weir.call("PUT", &format!("{base}/partitions"), b"2").status, 204);
    assert_eq!(weir.call("PUT", &format!("{base}/subscription/s"), b"").status, 204);
    let mut client = Connection::open(weir.pulsar);
    for (id, entries) in [(0, 2), (1, 3)] {
        let partition = format!("persistent://public/default/parts-partition-{id}");
        assert_eq!(client.producer(&partition, id, id).kind, kind::PRODUCER_SUCCESS);
        for n in 0..entries {
            assert_eq!(client.publish(id, n, &entry("p", n, &[], b"payload")).kind, kind::SEND_RECEIPT);
        }
    }
    let stats = weir.get(&format!("{base}/partitioned-stats"));
    let subscription = &stats["subscriptions"]["s"];
    assert_eq!((&subscription["msgBacklog"], &stats["msgInCounter"]), (&json!(5), &json!(5)));
    assert_eq!(subscription["isDurable"], true);
    let publishers = stats["publishers"].as_array().unwrap();
    let counted: u64 = publishers.iter().map(|one| one["msgInCounter"].as_u64().unwrap()).sum();
    assert_eq!((counted, &stats["averageMsgSize"]), (5, &publishers[0]["averageMsgSize"]), "{stats}");
}

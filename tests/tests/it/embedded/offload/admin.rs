//! Offloading with the stock Java admin client. Its CLI (`pulsar_admin.rs`) makes the same calls: it lists
//! the ledgers, finds the first one to keep for a size threshold, and offloads everything before it.

use weir_client::{MessageId, OffloadStatus, Plan, blocking};
use weir_tests::stock;

use super::*;

#[test]
fn stock_admin_client_offloads_above_size_threshold() {
    let weir = home().start();
    let mut admin = stock::admin(&format!("http://{}", weir.admin));
    let mut call = |line: &str| -> Value {
        let reply = admin.request(line).unwrap_or_else(|error| panic!("{line}: {error:?}"));
        serde_json::from_str(&reply.expect("a call has a result")["result"]).expect("the result is JSON")
    };
    publish(&weir, TOPIC, 0..35);
    assert_eq!(call(&format!("topics.offloadStatus\t{TOPIC}"))["status"], "NOT_RUN");

    let stats = call(&format!("topics.getInternalStats\t{TOPIC}"));
    let ledgers = stats["ledgers"].as_array().unwrap();
    // The open ledger reports no size. Keep the newest closed ledger local.
    let sizes: Vec<u64> = ledgers.iter().map(|ledger| ledger["size"].as_u64().unwrap()).collect();
    assert!(sizes.len() == 4 && sizes[..3].iter().all(|size| *size > 0), "{stats}");
    let first_local = ledgers[2]["ledgerId"].as_u64().unwrap();
    call(&format!("topics.triggerOffload\t{TOPIC}\t{first_local}:0"));
    let status =
        wait::until("the offload to finish", || match call(&format!("topics.offloadStatus\t{TOPIC}")) {
            status if status["status"] == "RUNNING" => Err(status.to_string()),
            status => Ok(status),
        });
    assert_eq!(status["status"], "SUCCESS", "{status}");
    assert_eq!(status["firstUnoffloadedMessage"]["ledgerId"], first_local, "{status}");
    assert_eq!(offloaded(&weir, TOPIC), [true, true, false, false]);

    call("namespaces.setOffloadThreshold\tpublic/default\t0");
    assert_eq!(call("namespaces.getOffloadThreshold\tpublic/default"), 0);
    until_offloaded(&weir, TOPIC, &[true, true, true, false]);
    assert_eq!(read(&weir, TOPIC, 35), (0..35).collect::<Vec<_>>());
}

/// weir's own blocking admin client.
#[test]
fn blocking_client_offloads_by_message_and_by_size() {
    let weir = home().start();
    let admin = blocking::Admin::new(&format!("http://{}", weir.admin), None).unwrap();
    let before = |ledger| MessageId { ledger, entry: 0, partition: -1, batch_index: -1 };
    let missing = admin.trigger_offload("persistent://public/default/missing", before(1)).unwrap_err();
    assert_eq!(missing.status().map(|status| status.as_u16()), Some(404), "{missing}");
    publish(&weir, TOPIC, 0..35);
    let wait_for_offload = || {
        wait::until("the offload to finish", || match admin.offload_status(TOPIC).unwrap().remove(0).status {
            OffloadStatus::Running => Err("still running"),
            status => Ok(status),
        })
    };

    let stats = weir.get(&path(TOPIC, "internalStats"));
    let second = stats["ledgers"][1]["ledgerId"].as_u64().unwrap();
    admin.trigger_offload(TOPIC, before(second)).unwrap();
    assert_eq!(wait_for_offload(), OffloadStatus::Success { first_unoffloaded: second });
    assert_eq!(offloaded(&weir, TOPIC), [true, false, false, false]);

    let planned = admin.trigger_offload_by_size(TOPIC, 0).unwrap();
    assert!(matches!(planned[..], [ref one] if matches!(one.plan, Plan::Trigger(_))), "{planned:?}");
    assert!(matches!(wait_for_offload(), OffloadStatus::Success { .. }));
    assert_eq!(offloaded(&weir, TOPIC), [true, true, true, false]);
}

//! Offloading with the stock Java admin client. Its CLI (`pulsar_admin.rs`) makes the same calls: it lists
//! the ledgers, finds the first one to keep for a size threshold, and offloads everything before it.

use serde_json::Value;
use weir_tests::{stock, wait};

use crate::embedded::offload::{TOPIC, home, offloaded, publish, read, until_offloaded};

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

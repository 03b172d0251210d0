//! Offloading with weir's blocking client.

use weir_client::{MessageId, OffloadStatus, Plan, blocking};
use weir_tests::wait;

use super::{TOPIC, home, offloaded, path, publish};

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

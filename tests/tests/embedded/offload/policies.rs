//! Automatic offload policies: thresholds by size and time, set on namespaces and topics.

use serde_json::json;
use weir_tests::weir::Weir;

use super::{TOPIC, home, offloaded, path, publish, read, until_local_copies_deleted, until_offloaded};

const NAMESPACE: &str = "/admin/v2/namespaces/public/default";

/// Sets the size threshold through one of the three admin API routes.
fn set_threshold(weir: &Weir, route: usize, topic: &str, threshold: i64) {
    let policies = json!({
        "managedLedgerOffloadDriver": "filesystem", "managedLedgerOffloadThresholdInBytes": threshold,
        "offloadersDirectory": "./offloaders", "managedLedgerOffloadMaxThreads": 2,
    });
    let policies = policies.to_string();
    let response = match route {
        0 => weir.call("PUT", &format!("{NAMESPACE}/offloadThreshold"), threshold.to_string().as_bytes()),
        1 => weir.call("POST", &format!("{NAMESPACE}/offloadPolicies"), policies.as_bytes()),
        _ => weir.call("POST", &path(topic, "offloadPolicies"), policies.as_bytes()),
    };
    assert_eq!(response.status, 204, "route {route}: {response}");
}

#[test]
fn threshold_behaves_the_same_through_every_route() {
    let weir = home().start();
    let topics = [0, 1, 2].map(|route| format!("persistent://public/default/way-{route}"));
    let always = "persistent://public/default/always";
    publish(&weir, always, 0..1);
    set_threshold(&weir, 2, always, 0);
    for (route, topic) in topics.iter().enumerate() {
        publish(&weir, topic, 0..1);
        set_threshold(&weir, route, topic, -1);
        publish(&weir, topic, 1..25);
        // Once another topic's ledgers have been offloaded, the policy check has run.
        let known = offloaded(&weir, always).len();
        publish(&weir, always, 0..10);
        until_offloaded(&weir, always, &[vec![true; known], vec![false]].concat());
        assert_eq!(
            offloaded(&weir, topic),
            [false; 3],
            "a threshold of -1 should disable offloading, route {route}"
        );
        // An entry has about 25 bytes, and a ledger about 250.
        set_threshold(&weir, route, topic, 300);
        until_offloaded(&weir, topic, &[true, false, false]);
        set_threshold(&weir, route, topic, 0);
        until_offloaded(&weir, topic, &[true, true, false]);
        publish(&weir, topic, 25..35);
        until_offloaded(&weir, topic, &[true, true, true, false]);
        assert_eq!(read(&weir, topic, 35), (0..35).collect::<Vec<_>>());
        assert_eq!(weir.call("DELETE", &format!("{NAMESPACE}/removeOffloadPolicies"), b"").status, 204);
    }
}

#[test]
fn time_threshold_offloads_ledger_and_deletes_local_copy() {
    let weir = home().start();
    for (suffix, value) in [("offloadThresholdInSeconds", 1), ("offloadDeletionLagMs", 500)] {
        assert_eq!(weir.put(&format!("{NAMESPACE}/{suffix}"), &json!(value)).status, 204, "{suffix}");
    }
    publish(&weir, TOPIC, 0..25);
    until_offloaded(&weir, TOPIC, &[true, true, false]);
    until_local_copies_deleted(&weir, 2);
    assert_eq!(read(&weir, TOPIC, 25), (0..25).collect::<Vec<_>>());
}

#[test]
fn policies_are_persisted_and_reported_in_pulsar_format() {
    let weir = home().start();
    publish(&weir, TOPIC, 0..1);
    let get = |weir: &Weir, suffix: &str| weir.call("GET", &format!("{NAMESPACE}/{suffix}"), b"");
    assert_eq!(get(&weir, "offloadThreshold").json(), json!(-1));
    assert_eq!(get(&weir, "offloadThresholdInSeconds").json(), json!(-1));
    for none in ["offloadDeletionLagMs", "offloadPolicies"] {
        assert_eq!(get(&weir, none).status, 204, "{none}");
    }
    let put =
        |suffix: &str, body: &str| weir.call("PUT", &format!("{NAMESPACE}/{suffix}"), body.as_bytes()).status;
    assert_eq!([put("offloadThreshold", "10485760"), put("offloadThresholdInSeconds", "60")], [204, 204]);
    assert_eq!(put("offloadDeletionLagMs", "-1"), 204);
    for bad in ["", "ten", "1.5", "\"10M\"", "99999999999999999999"] {
        assert_eq!(put("offloadThreshold", bad), 400, "{bad}");
    }
    let weir = weir.kill().start();
    assert_eq!(get(&weir, "offloadThreshold").json(), json!(10_485_760));
    let expected = json!({
        "managedLedgerOffloadDriver": "filesystem", "managedLedgerOffloadThresholdInBytes": 10_485_760,
        "managedLedgerOffloadThresholdInSeconds": 60, "managedLedgerOffloadDeletionLagInMillis": -1,
    });
    assert_eq!(get(&weir, "offloadPolicies").json(), expected);
    assert_eq!(weir.call("DELETE", &format!("{NAMESPACE}/offloadDeletionLagMs"), b"").status, 204);
    assert_eq!(get(&weir, "offloadDeletionLagMs").status, 204);

    let topic_policies = path(TOPIC, "offloadPolicies");
    assert_eq!(weir.call("GET", &topic_policies, b"").status, 204);
    let policy = json!({ "managedLedgerOffloadedReadPriority": "TIERED_STORAGE_FIRST" });
    assert_eq!(weir.call("POST", &topic_policies, policy.to_string().as_bytes()).status, 204);
    let applied = weir.get(&format!("{topic_policies}?applied=true"));
    assert_eq!(applied["managedLedgerOffloadThresholdInSeconds"], json!(60));
    assert_eq!(applied["managedLedgerOffloadedReadPriority"], json!("TIERED_STORAGE_FIRST"));
    assert_eq!(applied["managedLedgerOffloadDeletionLagInMillis"], json!(4 * 3600 * 1000));
    let rejected = weir.call("POST", &topic_policies, b"{\"managedLedgerOffloadDriver\": \"tape\"}");
    assert_eq!(rejected.status, 412, "{rejected}");
    assert_eq!(weir.call("DELETE", &topic_policies, b"").status, 204);
    assert_eq!(weir.call("GET", &topic_policies, b"").status, 204);
    let missing = weir.call("GET", "/admin/v2/namespaces/public/none/offloadThreshold", b"");
    assert_eq!(missing.status, 404, "{missing}");
}

//! Offloading to Azure Blob Storage, using Microsoft's emulator.

use weir_tests::azure::{Azure, KEY};
use weir_tests::weir::Home;

use crate::embedded::offload::{
    TOPIC, last_ledger, publish, read, trigger, until_finished, until_local_copies_deleted, until_offloaded,
    with_unlimited_retention,
};

#[test]
fn azure_objects_are_readable_after_crash() {
    let directory = tempfile::tempdir().unwrap();
    let azure = Azure::start(directory.path());
    let home =
        with_unlimited_retention(Home::new()).set("offload.threshold-size=0B").set("offload.deletion-lag=0s");
    let weir = azure.offload_to(home).start();
    publish(&weir, TOPIC, 0..35);
    until_offloaded(&weir, TOPIC, &[true, true, true, false]);
    until_local_copies_deleted(&weir, 3);
    let weir = weir.kill().start();
    assert_eq!(read(&weir, TOPIC, 35), (0..35).collect::<Vec<_>>());
    assert!(!weir.log().join("\n").contains(KEY));
}

#[test]
fn missing_container_is_named_in_error() {
    let directory = tempfile::tempdir().unwrap();
    let azure = Azure::start(directory.path());
    let weir = azure
        .offload_to(with_unlimited_retention(Home::new()))
        .set("offload.to=azure://missing/weir")
        .start();
    publish(&weir, TOPIC, 0..15);
    assert_eq!(trigger(&weir, TOPIC, last_ledger(&weir, TOPIC)).status, 204);
    let error = until_finished(&weir, TOPIC)["lastError"].to_string();
    assert!(
        error.contains("the bucket or container does not exist") && error.contains("/missing/"),
        "{error}"
    );
}

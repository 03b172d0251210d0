//! Crashes at each step of an offload. No message is lost or duplicated, and no orphaned object remains.

use weir_tests::s3::files;
use weir_tests::wait;

use super::{
    TOPIC, archive, home, offloaded, publish, publish_padded, read, topic_path, until_logged, until_offloaded,
};

/// Fault points at which weir can be made to pause, as named in `store/offload`. The `s3` tests cover those
/// of multipart uploads. They work only in a binary from `cargo test` or `make build`.
const STEPS: [&str; 8] =
    ["begun", "written", "checked", "recorded", "hidden", "dropped", "disowned", "deleted"];

/// Entries of this size are stored in the ledger's own file.
const BULK_BYTES: usize = 20 << 10;

#[test]
fn crash_at_any_step_loses_nothing_and_leaves_no_orphans() {
    let mut home =
        home().set("offload.threshold-size=0B").set("offload.deletion-lag=0s").set("offload.sweep=1s");
    let mut published = 0;
    for step in STEPS {
        let weir = home.env("OFFLOAD_STOPS_AT", step).start();
        let deleted_topic = "persistent://public/default/doomed";
        // Close two more ledgers. They are offloaded automatically, and their local copies are deleted
        // immediately.
        publish_padded(&weir, TOPIC, published..published + 20, BULK_BYTES);
        published += 20;
        if matches!(step, "disowned" | "deleted") {
            publish(&weir, deleted_topic, 0..15);
            until_offloaded(&weir, deleted_topic, &[true, false]);
            assert_eq!(weir.call("DELETE", &topic_path(deleted_topic), b"").status, 204);
        }
        until_logged(&weir, "blocking at offload fault point");
        if step == "hidden" {
            assert!(
                !files(&weir.home().data().join("store/ledgers")).is_empty(),
                "a local ledger file should still exist"
            );
        }
        let count = usize::try_from(published).unwrap();
        assert_eq!(read(&weir, TOPIC, count), (0..published).collect::<Vec<_>>(), "while paused at {step}");

        let weir = weir.kill().env("OFFLOAD_STOPS_AT", "").start();
        assert_eq!(
            read(&weir, TOPIC, count),
            (0..published).collect::<Vec<_>>(),
            "after the crash at {step}"
        );
        // Ledgers close when they are full and at each restart. All closed ledgers are eventually offloaded.
        publish(&weir, TOPIC, published..published + 1);
        published += 1;
        let closed = offloaded(&weir, TOPIC).len() - 1;
        until_offloaded(&weir, TOPIC, &[vec![true; closed], vec![false]].concat());
        wait::until(&format!("one object per closed ledger after {step}"), || {
            match files(&archive(weir.home())) {
                objects if objects.len() == closed => Ok(()),
                objects => Err(format!("{closed} ledgers, {objects:?}")),
            }
        });
        wait::until(&format!("the local ledger files to be deleted after {step}"), || {
            let remaining = files(&weir.home().data().join("store/ledgers"));
            if remaining.is_empty() { Ok(()) } else { Err(format!("{remaining:?}")) }
        });
        home = weir.kill();
    }
    let weir = home.env("OFFLOAD_STOPS_AT", "").start();
    assert_eq!(read(&weir, TOPIC, usize::try_from(published).unwrap()), (0..published).collect::<Vec<_>>());
}

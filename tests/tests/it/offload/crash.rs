//! The end of the process at each step of an offload: nothing is lost, nothing is there twice, and no object stays
//! that nothing needs.

use super::*;

/// Up to where a weir comes that was told to stop at a step; the names are those of `store/offload`. Those of an upload
/// in parts are in `s3`. It stops only if it was built by `make build-for-tests`.
const STEPS: [&str; 8] =
    ["begun", "written", "checked", "recorded", "hidden", "dropped", "disowned", "deleted"];

/// An entry of so many bytes goes to its ledger's own file.
const BULK_BYTES: usize = 20 << 10;

#[test]
fn killed_at_any_step_it_loses_nothing_and_leaves_nothing() {
    let mut home =
        home().set("offload.threshold-size=0B").set("offload.deletion-lag=0s").set("offload.sweep=1s");
    let mut published = 0;
    for step in STEPS {
        let weir = home.env("OFFLOAD_STOPS_AT", step).start();
        let doomed = "persistent://public/default/doomed";
        // Two more ledgers are closed; they are offloaded by themselves, and what disk has of them goes at once.
        publish_padded(&weir, TOPIC, published..published + 20, BULK_BYTES);
        published += 20;
        if matches!(step, "disowned" | "deleted") {
            publish(&weir, doomed, 0..15);
            until_offloaded(&weir, doomed, &[true, false]);
            assert_eq!(weir.call("DELETE", &address(doomed), b"").status, 204);
        }
        until_logged(&weir, "stays at this step of an offload");
        if step == "hidden" {
            assert!(!files(&weir.home().data().join("store/ledgers")).is_empty(), "there is a file to drop");
        }
        let count = usize::try_from(published).unwrap();
        assert_eq!(read(&weir, TOPIC, count), (0..published).collect::<Vec<_>>(), "while it stays at {step}");

        let weir = weir.kill().env("OFFLOAD_STOPS_AT", "").start();
        assert_eq!(read(&weir, TOPIC, count), (0..published).collect::<Vec<_>>(), "after the end at {step}");
        // A ledger for each start, each full one, and the open one; all that are closed are offloaded in the end.
        publish(&weir, TOPIC, published..published + 1);
        published += 1;
        let closed = offloaded(&weir, TOPIC).len() - 1;
        until_offloaded(&weir, TOPIC, &[vec![true; closed], vec![false]].concat());
        wait::until(&format!("no more objects than ledgers after {step}"), || {
            match files(&archive(weir.home())) {
                objects if objects.len() == closed => Ok(()),
                objects => Err(format!("{closed} ledgers, {objects:?}")),
            }
        });
        wait::until(&format!("the files of ledgers to go after {step}"), || {
            let left = files(&weir.home().data().join("store/ledgers"));
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        });
        home = weir.kill();
    }
    let weir = home.env("OFFLOAD_STOPS_AT", "").start();
    assert_eq!(read(&weir, TOPIC, usize::try_from(published).unwrap()), (0..published).collect::<Vec<_>>());
}

//! Offloading to a real S3 server that stalls, fails halfway and restarts. Credentials must never be exposed.

use weir_tests::pulsar::{Connection, entry, kind};
use weir_tests::s3::{BUCKET, FaultProxy, KEY, S3, SECRET, offload_to};
use weir_tests::wait;
use weir_tests::weir::Home;

use crate::embedded::offload::{
    TOPIC, last_ledger, offloaded, path, publish, read, run_cli, status, trigger, until_finished,
    until_local_copies_deleted, until_logged, until_offloaded, with_unlimited_retention,
};

/// A trigger during a running offload gets a conflict. After a failure, the next trigger is accepted.
#[test]
fn concurrent_trigger_conflicts_and_retry_after_failure_succeeds() {
    let directory = tempfile::tempdir().unwrap();
    let s3 = S3::start(directory.path());
    let proxy = FaultProxy::to(s3.address);
    let weir = offload_to(with_unlimited_retention(Home::new()), proxy.address).start();
    publish(&weir, TOPIC, 0..45);
    let last = last_ledger(&weir, TOPIC);
    proxy.stall();
    assert_eq!(trigger(&weir, TOPIC, last).status, 204);
    for _ in 0..3 {
        let rejected = trigger(&weir, TOPIC, last);
        assert_eq!((rejected.status, rejected.reason()), (409, "Offload already in progress".to_owned()));
        assert_eq!(status(&weir, TOPIC)["status"], "RUNNING");
        assert_eq!(
            weir.call("PUT", &path(TOPIC, "unload"), b"").status,
            204,
            "unloading should succeed without affecting the offload"
        );
    }
    assert_eq!(
        read(&weir, TOPIC, 45),
        (0..45).collect::<Vec<_>>(),
        "readers should not wait for the offload"
    );
    // Cut the connection partway through the offload.
    proxy.open();
    wait::until("a ledger to be offloaded", || match offloaded(&weir, TOPIC) {
        found if found[0] => Ok(()),
        found => Err(format!("{found:?}")),
    });
    proxy.cut();
    let final_status = until_finished(&weir, TOPIC);
    if final_status["status"] == "ERROR" {
        assert!(
            final_status["lastError"].as_str().unwrap().starts_with("the object store failed: "),
            "{final_status}"
        );
    }
    publish(&weir, TOPIC, 45..65);
    assert_eq!(trigger(&weir, TOPIC, last_ledger(&weir, TOPIC)).status, 204);
    let final_status = until_finished(&weir, TOPIC);
    assert_eq!(final_status["status"], "ERROR", "{final_status}");
    proxy.open();
    assert_eq!(trigger(&weir, TOPIC, last_ledger(&weir, TOPIC)).status, 204);
    assert_eq!(until_finished(&weir, TOPIC)["status"], "SUCCESS");
    assert_eq!(offloaded(&weir, TOPIC), [true, true, true, true, true, true, false]);
    wait::until("one object per offloaded ledger", || match s3.objects().len() {
        6 => Ok(()),
        objects => Err(objects),
    });
    let log = weir.log().join("\n");
    let is_manual_failure = |line: &str| line.contains("offload failed") && !line.contains("automatic");
    assert!(log.lines().any(is_manual_failure) && !log.contains(SECRET), "{log}");
}

#[test]
fn objects_are_readable_after_s3_restart() {
    let directory = tempfile::tempdir().unwrap();
    let s3 = S3::start(directory.path());
    let home =
        with_unlimited_retention(Home::new()).set("offload.threshold-size=0B").set("offload.deletion-lag=0s");
    let weir = offload_to(home, s3.address).start();
    publish(&weir, TOPIC, 0..35);
    until_offloaded(&weir, TOPIC, &[true, true, true, false]);
    until_local_copies_deleted(&weir, 3);
    assert_eq!(read(&weir, TOPIC, 35), (0..35).collect::<Vec<_>>());
    let objects = s3.objects();
    let object = objects[0].to_str().unwrap();
    let (succeeded, output) = run_cli(&weir, &["object", "inspect", object]);
    assert!(succeeded && output.contains(TOPIC), "{output}");

    let s3 = s3.restart();
    let weir = weir.kill().set(&format!("offload.endpoint=http://{}", s3.address)).start();
    assert_eq!(read(&weir, TOPIC, 35), (0..35).collect::<Vec<_>>());
    assert!(run_cli(&weir, &["topic", "delete", "old"]).0);
    wait::until("the topic's objects to be deleted", || match s3.objects() {
        none if none.is_empty() => Ok(()),
        some => Err(format!("{some:?}")),
    });
    assert!(!weir.log().join("\n").contains(SECRET));

    // Wrong credentials are reported without being logged.
    let weir = weir.kill().env("AWS_SECRET_ACCESS_KEY", "wrong-and-secret").start();
    publish(&weir, TOPIC, 0..15);
    wait::until("the failure to be logged", || {
        let log = weir.log().join("\n");
        if log.contains("automatic offload failed") { Ok(()) } else { Err(log) }
    });
    let log = weir.log().join("\n");
    assert!(log.contains("SignatureDoesNotMatch") && !log.contains("wrong-and-secret"), "{log}");
    assert!(directory.path().join(BUCKET).is_dir());

    // Credentials from a file override those in the environment, which are still wrong.
    let file = weir.home().directory().join("credentials");
    std::fs::write(&file, format!("AWS_ACCESS_KEY_ID={KEY}\nAWS_SECRET_ACCESS_KEY={SECRET}\n")).unwrap();
    let weir = weir.kill().set(&format!("offload.credentials-file={}", file.display())).start();
    assert_eq!(read(&weir, TOPIC, 15), (0..15).collect::<Vec<_>>());
    until_local_copies_deleted(&weir, 1);
    assert!(offloaded(&weir, TOPIC)[0] && !weir.log().join("\n").contains(SECRET));
}

/// Returns incompressible bytes.
fn noise(bytes: usize) -> Vec<u8> {
    let mut state = 1_u32;
    let next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

#[test]
fn crash_during_multipart_upload_leaves_no_parts() {
    check_crash_in_parts("noted", "deleted objects that no ledger references any more");
}

#[test]
fn unrecorded_multipart_upload_is_garbage_collected() {
    check_crash_in_parts("opened", "deleted orphan objects");
}

fn check_crash_in_parts(step: &str, expected_log: &str) {
    let directory = tempfile::tempdir().unwrap();
    let s3 = S3::start(directory.path());
    let home = with_unlimited_retention(Home::new())
        .set("storage.max-ledger-size=10MiB")
        .set("offload.deletion-lag=0s");
    let home = offload_to(home, s3.address).set("offload.threshold-size=0B").env("OFFLOAD_STOPS_AT", step);
    let weir = home.start();
    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let large = noise(4 << 20);
    for n in 0..4 {
        let payload = [&large[..], format!("#{n}").as_bytes()].concat();
        assert_eq!(client.publish(1, n, &entry("p", n, &[], &payload)).kind, kind::SEND_RECEIPT);
    }
    until_logged(&weir, "blocking at offload fault point");
    let weir = weir.kill().env("OFFLOAD_STOPS_AT", "").start();
    publish(&weir, TOPIC, 4..5);
    until_offloaded(&weir, TOPIC, &[true, true, false]);
    until_local_copies_deleted(&weir, 2);
    assert_eq!(read(&weir, TOPIC, 5), [0, 1, 2, 3, 4]);
    until_logged(&weir, expected_log);
    wait::until("the leftovers of the crash to be deleted", || match s3.objects() {
        objects if objects.len() == 2 => Ok(()),
        objects => Err(format!("{objects:?}")),
    });
}

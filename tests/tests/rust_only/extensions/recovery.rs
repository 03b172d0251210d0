//! Rollbacks to a version, new instances without a class, and the status during an outage.

use std::fs;

use serde_json::Value;
use weir_tests::artifacts::{accepting, salted};
use weir_tests::pulsar::{Connection, Fields, kind};
use weir_tests::wait;
use weir_tests::weir::Home;

use super::instances::{READY, add_vanished, home, name, run, wait_for_readiness};
use super::tables;

#[test]
fn rollback_to_a_version_is_safe_to_repeat() {
    let weir = Home::new().start();
    let versions = [1, 2, 3, 4].map(|number| {
        let _ = weir.register("demo.A", &salted(&accepting("demo.A"), number)).ok();
        tables::put(&weir, &format!("id\na\nb\n{number}\n"), " --key id").unwrap();
        [weir.get("/weir/v1/extensions/demo.A"), weir.get("/weir/v1/tables/out")["active"].take()]
            .map(|version| version["sha256"].as_str().unwrap()[..8].to_owned())
    });
    for (index, command) in ["extension rollback demo.A", "table rollback out"].into_iter().enumerate() {
        let [first, second, third, _] = versions.each_ref().map(|both| &both[index]);
        assert!(run(&weir, &format!("{command} --to {second}")).unwrap().contains(second));
        assert!(
            run(&weir, &format!("{command} --to {second} --rewind")).unwrap().contains("nothing changed")
        );
        assert!(run(&weir, &format!("{command} --to {third}")).unwrap_err().contains("no such version"));
        assert!(run(&weir, command).unwrap().contains(first));
    }
}

#[test]
fn unconfirmed_table_differs_from_a_refused_one_in_json() {
    let state = tempfile::tempdir().unwrap();
    let weir = home(state.path()).start();
    add_vanished(state.path());
    for (rows, stored) in [("id\na\n", Some(true)), ("id\na\nb\n", Some(true)), ("id\n", None)] {
        let error = tables::put(&weir, rows, " --key id -o json").unwrap_err();
        assert_eq!(serde_json::from_str::<Value>(&error).unwrap()["stored"].as_bool(), stored, "{error}");
    }
    let error = run(&weir, "table rollback out --rewind").unwrap_err();
    assert!(error.contains("nothing was rewound") && error.contains("do not repeat it"), "{error}");
}

#[test]
fn new_instance_waits_for_a_class_that_a_running_one_has() {
    let state = tempfile::tempdir().unwrap();
    let running = home(state.path()).start();
    let complete = home(state.path());
    complete.install_plugin("a.wasm", &accepting("demo.A"));
    let complete = complete.start();
    run(&complete, "filter bind --topic t demo.A").unwrap();
    let new = home(state.path()).try_listen().unwrap();
    wait_for_readiness(
        &new,
        &format!("lacks the class demo.A, which a binding names and instance {}", name(&complete)),
    );
    assert_eq!(running.get("/weir/v1/ready")["ready"], true);
    new.home().install_plugin("a.wasm", &salted(&accepting("demo.A"), 2));
    wait_for_readiness(&new, READY);
}

#[test]
fn status_without_the_store_has_refused_consumers_and_names_the_unseen_instances() {
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    fs::create_dir(&state).unwrap();
    let [other, weir] = [(); 2].map(|()| home(&state).start());
    fs::rename(&state, directory.path().join("lost")).unwrap();
    let mut consumer = Connection::open(weir.pulsar);
    let request = Fields::new().bytes(1, "t").bytes(2, "s").int(3, 0).int(4, 1).int(5, 1);
    let filter = Fields::new().bytes(1, "weir.filter").bytes(2, "demo.None");
    consumer.send(kind::SUBSCRIBE, request.bytes(18, filter.done()));
    consumer.read_kind(kind::ERROR);
    let expected = [
        format!("ask {} directly", name(&other)),
        "a consumer was refused: cannot use weir.filter".to_owned(),
    ];
    wait::until("the status", || {
        let status = run(&weir, "gateway status")?;
        if expected.iter().all(|text| status.contains(text)) { Ok(()) } else { Err(status) }
    });
}

#[test]
fn signal_during_startup_withdraws_the_report() {
    let state = tempfile::tempdir().unwrap();
    let first = home(state.path()).start();
    let sha256 = first.register("demo.A", &accepting("demo.A")).ok().json()["sha256"].take();
    drop(first.stop());
    // The next instance waits for this artifact indefinitely.
    let artifact = state.path().join("artifacts").join(sha256.as_str().unwrap());
    fs::remove_file(&artifact).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(artifact).status().unwrap().success());
    let reports = || fs::read_dir(state.path().join("instances")).unwrap().count();
    let starting = home(state.path()).spawn();
    wait::until("its report", || if reports() == 1 { Ok(()) } else { Err("none") });
    assert!(starting.stop().1.success());
    assert_eq!(reports(), 0);
}

#[test]
fn change_names_a_silent_instance_that_has_no_outage_limit() {
    let state = tempfile::tempdir().unwrap();
    let [weir, other] = [(); 2].map(|()| home(state.path()).start());
    let silent = name(&other);
    drop(other.kill());
    let warning = run(&weir, "filter bind --topic t --cel true").unwrap();
    assert!(warning.contains(&format!("have not applied it: {silent}")), "{warning}");
}

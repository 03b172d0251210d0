//! Readiness, and the kind of extension that each class is expected to be from startup on.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, wait};

const LISTER: &str = "demo.AnyLister";

fn unready_reason(weir: &Weir) -> Option<String> {
    let response = weir.call("GET", "/weir/v1/ready", b"");
    match response.status {
        200 => None,
        503 => Some(response.reason()),
        _ => panic!("{response}"),
    }
}

/// Replaces a file that startup reads with a FIFO, so that startup blocks until the test writes to it.
fn blocking_file(home: &Home, file: &str) -> PathBuf {
    let directory = home.data().join("extensions");
    fs::create_dir_all(&directory).unwrap();
    let path = directory.join(file);
    let created = Command::new("mkfifo").arg(&path).status().unwrap();
    assert!(created.success(), "{created}");
    path
}

#[test]
fn slow_startup_reports_its_phase_and_holds_requests() {
    let home = Home::new();
    let files = blocking_file(&home, "files.json");
    let starting = home.spawn();
    let admin = starting.admin();
    let call = |path: &str| http::call(admin, "GET", path, &[], b"").unwrap();
    let reason = "weir is starting: loading registered extensions";
    wait::until("the startup phase to be reported", || match call("/weir/v1/ready") {
        response if response.status == 503 && response.reason() == reason => Ok(()),
        response => Err(response),
    });
    assert_eq!(call("/weir/v1/extensions").status, 503, "a held request should eventually get 503");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            wait::until("a successful response", || match call("/weir/v1/extensions") {
                response if response.status == 200 => Ok(()),
                response => Err(response),
            });
        });
        fs::write(files, r#"{ "format": 1, "files": {} }"#).unwrap();
        waiting.join().unwrap();
    });
    wait::until("weir to be ready", || match call("/weir/v1/ready") {
        response if response.status == 200 => Ok(()),
        response => Err(response),
    });
    let (_home, status) = starting.stop();
    assert!(status.success(), "{status}");
}

#[test]
fn hung_startup_can_be_stopped() {
    let home = Home::new();
    let files = blocking_file(&home, "files.json");
    let starting = home.spawn();
    let _ = starting.admin();
    let (home, status) = starting.stop();
    assert!(status.success(), "{status}");
    fs::remove_file(files).unwrap();
    let _weir = home.start();
}

#[test]
fn lost_lister_leaves_an_instance_ready_until_it_restarts() {
    let lister = artifacts::read("any-lister", Form::Component);
    let home = Home::new().set(&format!("listing.class={LISTER}"));
    home.install_plugin("lister.wasm", &lister);
    let weir = home.start();
    fs::remove_file(weir.home().plugins().join("lister.wasm")).unwrap();
    wait::until("the lister to be removed", || weir.extension(LISTER).map_or(Ok(()), Err));
    assert_eq!(unready_reason(&weir), None);
    weir.bind("public/default/t", "s", "demo.Swap", &Value::Null, "withhold");
    let listed = weir.command(&["extension", "list"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    for missing in [
        &format!("not registered: {LISTER}: referenced by listing.class: topic listing fails"),
        "not registered: demo.Swap: referenced by 1 binding: ",
    ] {
        assert!(listed.contains(missing), "{missing:?} is not in {listed}");
    }

    // With shared state, the lister may still arrive.
    let home = weir.stop().0;
    let state = format!("gateway.state={}", home.directory().join("state").display());
    let home = home.set(&state);
    home.create_state();
    let weir = home.try_listen().unwrap();
    let missing = format!("topic listing is unavailable (listing.class): {LISTER} is not registered");
    wait::until("weir to report the missing lister", || match unready_reason(&weir) {
        Some(reason) if reason == missing => Ok(()),
        other => Err(format!("{other:?}")),
    });
    weir.home().install_plugin("lister.wasm", &lister);
    wait::until("weir to be ready again", || unready_reason(&weir).map_or(Ok(()), Err));
    let missing = weir.get("/weir/v1/missing");
    assert_eq!(missing.as_array().map(Vec::len), Some(1), "{missing}");
}

#[test]
fn class_kind_is_known_before_plugin_directory_scan() {
    let filter = artifacts::read("odd", Form::Component);
    let home = Home::new().set("listing.class=demo.Swap");
    home.install_plugin("swap.wasm", &filter);
    let failure = home.try_start().err().expect("startup should fail without a lister");
    let message = "demo.Swap is in use as a lister, but the artifact is a filter";
    assert!(failure.log.contains(message), "{}", failure.log);
    // The artifact was not activated.
    assert!(!failure.log.contains("extension activated"), "{}", failure.log);
    let weir = failure.home.without_settings().start();
    weir.wait_until_active("demo.Swap", &filter);
    assert_eq!(weir.get("/weir/v1/refused"), json!([]));
}

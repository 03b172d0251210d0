//! Invalid artifacts, both uploaded and placed in the plugin directory. Each fault has its own error message,
//! and the valid version stays active.

use std::collections::BTreeMap;
use std::io::Write as _;

use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, wait};

use super::plugin_directory::Probe;

const CLASS: &str = "demo.Swap";

/// Returns a valid component and a valid native library.
fn valid_artifacts() -> (Vec<u8>, Vec<u8>) {
    (artifacts::read("odd", Form::Component), artifacts::read("odd", Form::Native))
}

fn start(component: &[u8]) -> Weir {
    let weir = Home::new().set("plugins.max-artifact-size=8MiB").set("plugins.poll=100ms").start();
    let _ = weir.register(CLASS, component).ok();
    weir
}

/// Asserts that each fault has a distinct error message of reasonable length.
#[track_caller]
fn check_messages(messages: &BTreeMap<&str, String>) {
    for (fault, message) in messages {
        assert!(message.len() > 10, "{fault}: the message {message:?} is too short");
        assert!(
            message.len() < 1000,
            "{fault}: the message is too long ({} bytes): {message}",
            message.len()
        );
        for (other, other_message) in messages {
            assert!(
                fault == other || message != other_message,
                "{fault} and {other} have the same message {message:?}"
            );
        }
    }
}

#[test]
fn each_invalid_upload_has_its_own_error() {
    let (component, library) = valid_artifacts();
    let weir = start(&component);
    let mut messages = BTreeMap::new();
    for (fault, artifact) in artifacts::invalid(CLASS, &component, &library) {
        let response = weir.register(CLASS, &artifact);
        assert!([415, 422].contains(&response.status), "{fault}: {response}");
        // All native library uploads get the same error, which is checked below.
        if fault != "for another CPU" {
            messages.insert(fault, response.reason());
        }
        assert_eq!(
            weir.active_checksum(CLASS),
            Some(artifacts::crc32(&component)),
            "after uploading: {fault}"
        );
    }
    let response = weir.register(CLASS, &library);
    assert_eq!(response.status, 415, "native libraries must never be accepted over the network: {response}");
    messages.insert("a native library", response.reason());
    let response = weir.register(CLASS, &vec![0; 9 << 20]);
    assert_eq!(response.status, 413, "{response}");
    messages.insert("too large", response.reason());
    check_messages(&messages);
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&component)));
    assert_eq!(Probe::new(&weir).accepted(), 1, "the valid version should keep filtering");
    let stored = std::fs::read_dir(weir.home().data().join("extensions/artifacts")).unwrap();
    assert_eq!(stored.count(), 1, "rejected artifacts should not be stored");
}

/// The error states what was expected and what was found, at registration rather than on the first message.
#[test]
fn incompatible_artifact_is_rejected_at_registration() {
    const LISTER: &str = "demo.AnyLister";
    const NEXT: &str = "demo.NextMinor";
    let ((component, _), lister) = (valid_artifacts(), artifacts::read("any-lister", Form::Component));
    let weir = start(&component);
    // Bind the class as a filter before it is registered.
    weir.bind("persistent://public/default/t", "s", LISTER, &Value::Null, "withhold");
    for (class, artifact, message) in [
        (LISTER, &lister, "demo.AnyLister is in use as a filter, but the artifact is a lister"),
        (
            CLASS,
            &artifacts::with_unknown_import(),
            "imports \"acme:secrets/vault@1.0.0\", which weir does not provide",
        ),
    ] {
        let rejected = weir.register(class, artifact);
        assert_eq!(rejected.status, 422, "{rejected}");
        assert!(rejected.reason().contains(message), "{rejected}");
    }
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&component)));
    // An artifact of the next minor contract version is compatible.
    for form in [Form::Native, Form::Component] {
        let next = artifacts::read("next-minor", form);
        match form {
            Form::Native => weir.home().install_plugin("next.so", &next),
            Form::Component => assert_eq!(weir.register(NEXT, &next).status, 200),
        }
        weir.wait_until_active(NEXT, &next);
    }
}

#[test]
fn oversized_upload_is_rejected_by_content_length() {
    let (component, _) = valid_artifacts();
    let weir = start(&component);
    let path = format!("/weir/v1/extensions/{CLASS}");
    // The announced body is never sent, and the server must not wait for it.
    let stream = http::send_head(weir.admin, "PUT", &path, &[("Content-Length", "9000000000")]).unwrap();
    let response = http::read_response(stream).unwrap();
    assert_eq!(response.status, 413, "{response}");
}

/// A client that is still sending when the server closes the connection misses the error, so the server
/// drains the rejected body.
#[test]
fn rejection_reaches_client_that_is_still_sending() {
    let weir = Home::new().set("plugins.max-artifact-size=64KiB").set("listen.token=secret").start();
    let large = vec![0; 32 << 20];
    let path = format!("/weir/v1/extensions/{CLASS}");
    let length = large.len().to_string();
    for (token, status) in [("Bearer secret", 413), ("Bearer other", 401)] {
        let headers = [("Content-Length", length.as_str()), ("Authorization", token)];
        let mut stream = http::send_head(weir.admin, "PUT", &path, &headers).unwrap();
        stream
            .write_all(&large)
            .unwrap_or_else(|error| panic!("the body of a {status} was cut off: {error}"));
        assert_eq!(http::read_response(stream).unwrap().status, status);
    }
}

#[test]
fn each_invalid_file_has_its_own_error() {
    let (component, library) = valid_artifacts();
    let weir = start(&component);
    let mut faults = artifacts::invalid(CLASS, &component, &library);
    faults.push(("too large", vec![0; 9 << 20]));
    for (fault, artifact) in &faults {
        weir.home().install_plugin(&file_name(fault), artifact);
    }
    let mut messages = BTreeMap::new();
    wait::until("all invalid files to be rejected", || {
        let rejected = weir.get("/weir/v1/refused");
        let rejected = rejected.as_array().cloned().unwrap_or_default();
        for (fault, _) in &faults {
            let is_its_file =
                |file: &&Value| file["path"].as_str().is_some_and(|path| path.ends_with(&file_name(fault)));
            if let Some(file) = rejected.iter().find(is_its_file) {
                messages.insert(*fault, file["reason"].as_str().unwrap_or_default().to_owned());
            }
        }
        if messages.len() == faults.len() { Ok(()) } else { Err(format!("{messages:?} of {rejected:?}")) }
    });
    check_messages(&messages);
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&component)));
    assert_eq!(Probe::new(&weir).accepted(), 1, "the valid version should keep filtering");
}

fn file_name(fault: &str) -> String {
    let extension = if fault == "for another CPU" { "so" } else { "wasm" };
    format!("{}.{extension}", fault.replace(' ', "-"))
}

#[test]
fn valid_file_replacing_invalid_one_is_loaded() {
    let (component, _) = valid_artifacts();
    let weir = Home::new().set("plugins.poll=100ms").start();
    weir.home().install_plugin("swap.wasm", &component[..component.len() / 2]);
    wait::until("the truncated file to be rejected", || match weir.get("/weir/v1/refused").as_array() {
        Some(rejected) if !rejected.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(weir.active_checksum(CLASS), None);
    weir.home().install_plugin("swap.wasm", &component);
    weir.wait_until_active(CLASS, &component);
    assert_eq!(weir.get("/weir/v1/refused"), serde_json::json!([]));
}

#[test]
fn checksum_mismatch_is_rejected() {
    let (component, _) = valid_artifacts();
    let weir = Home::new().start();
    let put = |crc32: &str| {
        let headers = [("X-Weir-Crc32", crc32)];
        weir.try_call("PUT", &format!("/weir/v1/extensions/{CLASS}"), &headers, &component).unwrap()
    };
    let rejected = put("00000001");
    assert_eq!(rejected.status, 422, "{rejected}");
    assert!(rejected.reason().contains(&artifacts::crc32(&component)), "{rejected}");
    assert_eq!(put(&artifacts::crc32(&component)).status, 201);
    let again = put(&artifacts::crc32(&component));
    assert_eq!((again.status, &again.json()["unchanged"]), (200, &Value::Bool(true)), "{again}");
}

#[test]
fn class_name_mismatch_is_rejected() {
    let (component, _) = valid_artifacts();
    let weir = Home::new().start();
    let rejected = weir.register("demo.Other", &component);
    assert_eq!(rejected.status, 409, "{rejected}");
    assert!(rejected.reason().contains(CLASS), "{rejected}");
}

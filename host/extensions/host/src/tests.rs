//! Tests through the public API, written as an embedding program's own tests would be.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use weir_guests::guest;

use crate::Outcome::{Accept, Reject};
use crate::{
    Artifact, Error, ErrorKind, Host, Message, Outcome, Query, Registration, Step, Topics, json,
    run_child_if_requested,
};

mod isolation;
mod server_features;

mod example {
    use crate as weir_host;

    include!("tests/example.rs");

    pub(super) fn run() {
        main().unwrap();
    }
}

/// Returns a directory with these guests in `plugins`.
fn home(plugins: &[&str]) -> TempDir {
    run_child_if_requested();
    let home = TempDir::new().unwrap();
    fs::create_dir(home.path().join("plugins")).unwrap();
    for file in plugins {
        fs::write(home.path().join("plugins").join(file), guest(file)).unwrap();
    }
    home
}

fn builder(home: &TempDir) -> crate::Builder {
    Host::builder(home.path().join("data")).plugins(home.path().join("plugins"))
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Error>, kind: ErrorKind, text: &str) {
    let error = result.unwrap_err();
    assert!(error.kind() == kind && error.to_string().contains(text), "{error:?}");
}

/// Cargo runs tests in the crate's directory.
fn is_rerun() -> bool {
    Path::new("plugins").exists()
}

/// Runs the current test again, in a process of its own.
fn rerun_in(home: &TempDir) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output =
        command.args(["--exact", std::thread::current().name().unwrap()]).current_dir(home).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
}

#[test]
fn readme_example_runs() {
    if is_rerun() {
        return example::run();
    }
    let home = home(&["tenant-lister.so"]);
    let readme = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../README.md")).unwrap();
    assert!(readme.contains(include_str!("tests/example.rs")), "the README differs from tests/example.rs");
    fs::write(home.path().join("late-flights.wasm"), guest("late-flights.wasm")).unwrap();
    rerun_in(&home);
    assert!(home.path().join("data").exists());
}

#[test]
fn missing_child_entry_is_detected() {
    if !is_rerun() {
        return rerun_in(&home(&[]));
    }
    assert_fails(Host::builder("data").open(), ErrorKind::Setup, "run_child_if_requested()");
    assert!(!Path::new("data").exists());
}

#[test]
fn chain_follows_versions_which_survive_a_restart() {
    let home = home(&[]);
    let host = builder(&home).open().unwrap();
    let (even, odd) = (guest("even.wasm"), guest("odd.wasm"));
    let messages = ["0", "1"].map(|n| Message::new("").property("n", n));
    assert!(matches!(host.register(&even), Ok(Registration::Activated(it)) if it.class == "demo.Swap"));
    assert!(matches!(host.register(&even), Ok(Registration::Unchanged(_))));
    let mut chain = host.chain(["demo.Swap"]).unwrap();
    for (artifact, reason) in [
        (Artifact::from(&odd).crc32(1), "crc32"),
        (Artifact::from(&odd).sha256("00"), "sha256"),
        (Artifact::from(&odd).class("demo.Other"), "declares class demo.Swap"),
        (Artifact::new(guest("odd.so")), "native library"),
        (Artifact::new("text"), "not an extension"),
    ] {
        assert_fails(host.register(artifact), ErrorKind::Refused, reason);
    }
    assert_eq!(chain.evaluate(&messages).unwrap(), [Accept, Reject]);

    let crc32 = crc32fast::hash(&odd);
    let replaced = host.register(Artifact::from(&odd).class("demo.Swap").crc32(crc32));
    assert!(matches!(replaced, Ok(Registration::Replaced(it)) if it.crc32 == Some(crc32)));
    assert_eq!(chain.evaluate(&messages).unwrap(), [Reject, Accept]);
    host.rollback("demo.Swap").unwrap();
    assert_eq!(chain.evaluate(&messages).unwrap(), [Accept, Reject]);
    assert_fails(host.register(&odd), ErrorKind::Refused, "Artifact::force");
    host.register(Artifact::new(odd).force()).unwrap();
    assert_fails(host.remove("demo.Swap"), ErrorKind::Refused, "in use");

    drop(host);
    assert_fails(builder(&home).open(), ErrorKind::Io, "another host");
    drop(chain);
    let host = builder(&home).open().unwrap();
    assert_eq!(host.chain(["demo.Swap"]).unwrap().evaluate(&messages).unwrap(), [Reject, Accept]);
    host.remove("demo.Swap").unwrap();
    assert_fails(host.extension("demo.Swap"), ErrorKind::NotFound, "not registered");
}

#[test]
fn outcomes_distinguish_rejects_failures_and_pauses() {
    let home = home(&["misbehaving.wasm"]);
    let host = builder(&home).open().unwrap();
    let mut chain = host.chain(["demo.Misbehaving"]).unwrap();
    let message = |action| Message::new("").property("do", action).property("ms", "2000");
    assert_eq!(chain.evaluate(&[]).unwrap(), []);
    let outcomes =
        chain.evaluate(&["accept", "reject", "reschedule", "error", "panic", "loop"].map(message)).unwrap();
    assert_eq!(outcomes[..3], [Accept, Reject, Outcome::Reschedule(Duration::from_secs(2))]);
    assert!(
        matches!(outcomes[3..], [Outcome::Fail { .. }, Outcome::Fail { .. }, Outcome::Fail { .. }]),
        "{outcomes:?}"
    );
    let pause = (0..100).find_map(|_| {
        // Other chains come and go without resetting this one's circuit breaker.
        drop(host.chain(["demo.Misbehaving"]).unwrap());
        chain.evaluate(&["error"; 8].map(message)).err()
    });
    assert!(matches!(pause.unwrap().kind(), ErrorKind::Paused { retry_after } if !retry_after.is_zero()));
}

#[test]
fn later_steps_and_the_caller_see_a_transforms_changes() {
    let home = home(&["mask.so"]);
    let host = builder(&home).open().unwrap();
    let cel = |expression| Step::new("weir.Cel").config(json!({ "expression": expression }));
    let mut chain =
        host.chain([cel("payload.a == 'xy'"), "demo.Mask".into(), cel("payload.a == '*y'")]).unwrap();
    let messages = ["", "fail"].map(|mask| Message::new(r#"{"a": "xy"}"#).property("mask", mask));
    assert_eq!(chain.evaluate(&messages).unwrap()[0], Reject);
    host.configure("demo.Mask", json!({"text": "x"})).unwrap();
    let outcomes = chain.evaluate(&messages).unwrap();
    let properties = [("mask".to_owned(), String::new())].into();
    assert_eq!(outcomes[0], Outcome::Transform { payload: r#"{"a": "*y"}"#.into(), properties });
    assert!(
        matches!(&outcomes[1], Outcome::Fail { reason, .. } if reason.contains("cannot mask")),
        "{outcomes:?}"
    );

    let schema = r#"{"type": "record", "name": "R", "fields": [{"name": "n", "type": "int"}]}"#;
    let avro = [2, 4].map(|byte| Message::new([byte]).schema("AVRO", schema).unwrap());
    assert_eq!(host.chain([cel("payload.n == 2")]).unwrap().evaluate(&avro).unwrap(), [Reject, Accept]);
}

#[test]
fn failing_redaction_is_not_replaced_by_a_weaker_one() {
    let home = home(&[]);
    let host = builder(&home).open().unwrap();
    let hide = |path| json!({"fields": [{"path": path, "action": "keep-last", "count": 1}]});
    host.configure("weir.Redact", hide("name")).unwrap();
    let mut chain = host.chain(["weir.Redact"]).unwrap();
    host.configure("weir.Redact", hide("card")).unwrap();
    // The action fails on a number.
    let messages =
        [r#"{"name": "ann", "card": 4111}"#, r#"{"name": "bob", "card": "4111"}"#].map(Message::new);
    for _ in 0..2000 {
        let outcomes = chain.evaluate(&messages).unwrap();
        assert!(matches!(outcomes[..], [Outcome::Fail { .. }, Outcome::Transform { .. }]), "{outcomes:?}");
    }
    assert_eq!(host.extension("weir.Redact").unwrap().config, Some(hide("card")));
    drop(chain);
    host.clear_config("weir.Redact").unwrap();
    assert_eq!(host.extension("weir.Redact").unwrap().config, None);
}

#[test]
fn batch_may_be_larger_than_a_components_memory() {
    let home = home(&["mask.wasm"]);
    let host = builder(&home)
        .memory("demo.Mask", 8 << 20)
        .deadline("demo.Mask", Duration::from_secs(5))
        .open()
        .unwrap();
    let messages = Vec::from_iter((0..2500_u32).map(|n| Message::new(n.to_le_bytes().repeat(4096))));
    let outcomes = host.chain(["demo.Mask"]).unwrap().evaluate(&messages).unwrap();
    assert_eq!(outcomes.len(), messages.len());
    for (message, outcome) in messages.iter().zip(outcomes) {
        assert!(matches!(outcome, Outcome::Transform { payload, .. } if payload == message.payload()));
    }
}

#[tokio::test]
async fn host_lists_and_closes_inside_an_async_runtime() {
    let home = home(&["tenant-lister.so", "even.so"]);
    let host = builder(&home).open().unwrap();
    let lister = host.lister("demo.TenantLister").unwrap();
    let (a, b) = ("persistent://shop/eu/a", "persistent://shop/us/b");
    let mut topics = Topics::from_iter([(a, [("owner", "ann")]), (b, [("owner", "bob")])]);
    assert_eq!(lister.list(&topics, Query::new()).unwrap(), [a, b]);
    assert_eq!(lister.list(&topics, Query::new().namespace("shop/eu")).unwrap(), [a]);
    host.configure("demo.TenantLister", json!({"rules": [{"property": "owner"}]})).unwrap();
    assert_eq!(lister.list(&topics, [("owner", "bob")]).unwrap(), [b]);
    assert!(topics.remove(b));
    assert!(lister.list(&topics, [("owner", "bob")]).unwrap().is_empty());
    assert_fails(
        lister.list(&Topics::from_iter([("a/b", [("k", "v")])]), Query::new()),
        ErrorKind::InvalidInput,
        "a/b",
    );
    assert_fails(host.remove("demo.TenantLister"), ErrorKind::Refused, "in use");
    tokio::spawn(async move { drop(lister) }).await.unwrap();
    host.remove("demo.TenantLister").unwrap();

    let (mut chain, messages) = (host.chain(["demo.Swap"]).unwrap(), [Message::new("").property("n", "2")]);
    assert_eq!(chain.evaluate(&messages).unwrap(), [Accept]);
    assert_eq!(
        tokio::task::spawn_blocking(move || chain.evaluate(&messages)).await.unwrap().unwrap(),
        [Accept]
    );
}

#[test]
fn mistakes_name_their_cause() {
    use ErrorKind::{InvalidInput, Io, NotFound, Refused};
    let (home, class) = (home(&["late-flights.so"]), "demo.LateFlights");
    fs::write(home.path().join("plugins/broken.wasm"), "not a component").unwrap();
    assert_fails(builder(&home).configure("a b", json!({})).open(), InvalidInput, "a b");
    assert_fails(builder(&home).hash_key(b"short").open(), InvalidInput, "at least 16");
    assert_fails(builder(&home).deadline(class, Duration::ZERO).open(), InvalidInput, "deadline");
    assert_fails(builder(&home).memory(class, 64).open(), InvalidInput, "memory");
    assert_fails(builder(&home).plugins(home.path().join("none")).open(), Io, "plugin directory");
    assert_fails(builder(&home).configure(class, json!({"minutes": "x"})).open(), Refused, "minutes");
    let host = builder(&home).configure(class, json!({"minutes": 1})).open().unwrap();
    assert_eq!(host.rejected_files().len(), 1);
    assert_fails(host.configure(class, json!({})), Refused, "Builder::configure");
    assert_fails(host.chain(["demo.None"]), NotFound, "broken.wasm");
    assert_fails(host.chain([class; 0]), InvalidInput, "0 steps");
    assert_fails(host.chain([class; 33]), InvalidInput, "33 steps");
    assert_fails(host.chain(["weir.PropertyEquality"]), Refused, "not a filter");
    assert_fails(host.chain(["weir.Cel"]), Refused, "expression");
    assert_fails(host.lister(class), Refused, "not a lister");
    assert_fails(Message::new("").schema("avro", ""), InvalidInput, "`AVRO`");
}

//! `weir object` describes and verifies an offloaded object without a running server.

use std::process::{Command, Output};

use serde_json::{Value, json};
use weir_tests::{target, workspace};

fn inspect(arguments: &[&str]) -> Output {
    let weir = target().join("debug/weir");
    Command::new(weir).args(["object", "inspect"]).args(arguments).output().unwrap()
}

#[test]
fn inspect_describes_object() {
    let golden = workspace().join("host/store/src/object/golden.ledger");
    let golden = golden.to_str().unwrap();
    let told = inspect(&[golden, "-o", "json"]);
    assert!(told.status.success(), "{told:?}");
    let said: Value = serde_json::from_slice(&told.stdout).unwrap();
    let some =
        ["topic", "ledgerId", "entries", "messages", "size", "verified"].map(|name| said[name].clone());
    assert_eq!(
        some,
        [json!("persistent://public/default/t"), json!(42), json!(3), json!(12), json!(17), json!(true)]
    );
    let table = inspect(&[golden]);
    let text = String::from_utf8(table.stdout).unwrap();
    assert!(text.contains("LEDGER 42") && text.contains("every block is as it was written"), "{text}");
}

#[test]
fn inspect_reports_damage_with_its_offset() {
    let golden = std::fs::read(workspace().join("host/store/src/object/golden.ledger")).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bad.ledger");
    let refused = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let told = inspect(&[path.to_str().unwrap()]);
        assert_eq!((told.status.code(), told.stdout.len()), (Some(1), 0), "{told:?}");
        String::from_utf8(told.stderr).unwrap()
    };
    let mut changed = golden.clone();
    changed[60] ^= 1;
    let error = refused(&changed);
    assert!(error.contains("bad.ledger: object is damaged at byte 16: the checksum of a block"), "{error}");
    let error = refused(&golden[..golden.len() - 1]);
    assert!(error.contains("does not end with WEIREND1"), "{error}");
    let missing = inspect(&["/nonexistent/x.ledger"]);
    let error = String::from_utf8(missing.stderr).unwrap();
    assert!(error.contains("/nonexistent/x.ledger cannot be read"), "{error}");
}

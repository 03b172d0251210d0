//! `weir object` describes and verifies an offloaded object without a running server.

use std::process::Output;

use serde_json::{Value, json};
use weir_tests::{weir, workspace};

fn inspect(arguments: &[&str]) -> Output {
    weir::isolated(weir::binary()).args(["object", "inspect"]).args(arguments).output().unwrap()
}

#[test]
fn inspect_describes_object() {
    let golden = workspace().join("host/embedded/store/src/object/golden.ledger");
    let golden = golden.to_str().unwrap();
    let output = inspect(&[golden, "-o", "json"]);
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let fields =
        ["topic", "ledgerId", "entries", "messages", "size", "verified"].map(|name| report[name].clone());
    assert_eq!(
        fields,
        [json!("persistent://public/default/t"), json!(42), json!(3), json!(12), json!(17), json!(true)]
    );
    let table = inspect(&[golden]);
    let text = String::from_utf8(table.stdout).unwrap();
    assert!(text.contains("LEDGER 42") && text.contains("all blocks are intact"), "{text}");
}

#[test]
fn inspect_reports_damage_with_its_offset() {
    let golden = std::fs::read(workspace().join("host/embedded/store/src/object/golden.ledger")).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("bad.ledger");
    let inspect_error = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let output = inspect(&[path.to_str().unwrap()]);
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let mut changed = golden.clone();
    changed[60] ^= 1;
    let error = inspect_error(&changed);
    assert!(error.contains("bad.ledger: object is damaged at byte 16: block checksum mismatch"), "{error}");
    let error = inspect_error(&golden[..golden.len() - 1]);
    assert!(error.contains("does not end with WEIREND1"), "{error}");
    let missing = inspect(&["/nonexistent/x.ledger"]);
    let error = String::from_utf8(missing.stderr).unwrap();
    assert!(error.contains("cannot read /nonexistent/x.ledger"), "{error}");
}

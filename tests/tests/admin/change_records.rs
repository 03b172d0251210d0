//! Audit records and histories across a crash.

pub(crate) mod with_tools;

use std::fs;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, s3};

pub(crate) const APPLY: &str = "/weir/v1/manifest/apply";
pub(crate) const CONFIG: &str = "/weir/v1/extensions/weir.Tag/config";

pub(crate) fn manifest(name: &str, count: usize, tag: &str) -> Value {
    let filter = json!({ "class": "weir.Tag", "config": { "expression": tag } });
    let binding = |i| json!({ "topic": format!("{name}-{i}"), "filters": [filter] });
    json!({ "bindings": Vec::from_iter((0..count).map(binding)) })
}

pub(crate) fn list(weir: &Weir, path: &str) -> Vec<Value> {
    serde_json::from_value(weir.get(&format!("/weir/v1/{path}"))).unwrap()
}

pub(crate) fn audited(weir: &Weir, action: &str) -> usize {
    list(weir, "audit?limit=10000").iter().filter(|record| record["action"] == action).count()
}

#[test]
fn single_instance_finds_unfiled_records_after_a_crash() {
    let weir = Home::new().start();
    let _ = weir.register("demo.Swap", &artifacts::read("odd", Form::Component)).ok();
    // A file in place of the month's directory keeps the next records pending.
    let month = s3::files(&weir.home().data().join("audit"))[0].parent().unwrap().to_owned();
    fs::remove_dir_all(&month).unwrap();
    fs::write(&month, "").unwrap();
    let _ = weir.register("demo.Swap", &artifacts::read("even", Form::Component)).ok();
    http::send(weir.admin, "PUT", CONFIG, &json!({ "expression": "a" }));
    let weir = weir.kill().start();
    http::send(weir.admin, "POST", APPLY, &manifest("t", 1, "a"));
    let home = weir.kill();
    fs::remove_file(month).unwrap();
    let weir = home.start();
    assert_eq!(["extension.register", "config.set", "binding.set"].map(|it| audited(&weir, it)), [1; 3]);
    assert_eq!(list(&weir, "bindings/history?topic=t-0").len(), 1);
}

//! What binding reports, the history of a binding, and rollbacks.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use serde_json::json;
use weir_tests::weir::Home;

use crate::extensions::instances::run;

#[test]
fn instances_share_the_history_and_refuse_a_stale_edit() {
    let state = tempfile::tempdir().unwrap();
    let [one, two] =
        [(); 2].map(|()| Home::new().set(&format!("gateway.state={}", state.path().display())).start());
    run(&one, "filter bind --topic t --cel true").unwrap();
    let listed = one.get("/weir/v1/bindings")[0].clone();
    let path = format!("/weir/v1/bindings?expect={}", listed["revision"].as_str().unwrap());
    run(&two, "filter bind --topic t --cel false").unwrap();
    for (method, path) in [
        ("POST", path.clone()),
        ("POST", "/weir/v1/bindings?expect=none".to_owned()),
        ("DELETE", path + "&topic=t"),
    ] {
        let body = if method == "POST" { listed.to_string() } else { String::new() };
        assert_eq!(one.call(method, &path, body.as_bytes()).status, 412, "{method} {path}");
    }
    let one = one.kill().start();
    run(&one, "filter rollback --topic t").unwrap();
    assert_eq!(two.get("/weir/v1/bindings"), json!([listed]));
    let _ = two.put("/weir/v1/bindings", &listed).ok();
    assert_eq!(two.get("/weir/v1/bindings/history?topic=t").as_array().unwrap().len(), 3);
}

#[test]
fn binding_names_the_filters_that_it_overrides() {
    let weir = Home::new().start();
    run(&weir, "topic create t").unwrap();
    run(&weir, "filter bind --pattern public/default/.* weir.Tag --config {\"expression\":\"a\"}").unwrap();
    run(&weir, "filter bind --topic other --cel false").unwrap();
    for more in [" --dry-run", ""] {
        let printed = run(&weir, &format!("filter bind --topic t -s s --cel true{more}")).unwrap();
        assert!(printed.matches("overrides").count() == 1 && printed.contains("weir.Tag"), "{printed}");
    }
}

#[test]
fn stored_filters_are_audited_when_they_change() {
    let (weir, path) = (Home::new().start(), "/admin/v2/persistent/public/default/t/subscription/s");
    let _ = weir.put(path, &json!({ "properties": { "weir.filter": "cel:true" } })).ok();
    for properties in
        [json!({ "weir.filter": "cel:false" }), json!({ "weir.filter": "cel:false", "a": "b" }), json!({})]
    {
        let _ = weir.put(&format!("{path}/properties"), &properties).ok();
    }
    let details =
        Vec::from_iter(weir.get("/weir/v1/audit").as_array().unwrap().iter().map(|it| it["detail"].clone()));
    assert_eq!(details, ["cel:true", "cel:false", "no filter"].map(|it| format!("subscription \"s\", {it}")));
}

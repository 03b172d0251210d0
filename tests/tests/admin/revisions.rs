//! Changes that name the state which their caller has seen, and requests that are repeated.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_tests::weir::{Home, Weir};
use weir_tests::{artifacts, http};

use crate::admin::openapi::Checker;
use crate::extensions::instances::run;

const SUBSCRIPTION: &str = "topic=t&subscription=s";

fn revision(weir: &Weir, path: &str, pointer: &str) -> String {
    let value = weir.get(&format!("/weir/v1{path}"));
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_else(|| panic!("{path}: {value}")).to_owned()
}

fn put_table(weir: &Weir, query: &str, value: &str) -> http::HttpResponse {
    weir.call("PUT", &format!("/weir/v1/tables/plans?key=id{query}"), format!("id,n\n1,{value}").as_bytes())
}

#[test]
fn every_change_refuses_a_stale_revision() {
    let api = &mut Checker::new(Home::new().start());
    api.values.extend([
        ("class", "a.Class".to_owned()),
        ("table", "plans".to_owned()),
        ("since", "1".to_owned()),
    ]);
    let component = |salt| artifacts::salted(&artifacts::accepting("a.Class"), salt);
    for salt in 0..2 {
        let _ = api.weir.register("a.Class", &component(salt)).ok();
        let _ = put_table(&api.weir, "", &salt.to_string()).ok();
    }
    let _ = api.weir.put("/admin/v2/persistent/public/default/t/subscription/s", &Value::Null).ok();
    run(&api.weir, "filter bind --topic t -s s --cel true").unwrap();
    let records = api.weir.get("/weir/v1/audit");

    let mut without = BTreeSet::new();
    for (method, path) in api.operations() {
        let parameters = api.operation(&method, &path)["parameters"].as_array().unwrap().clone();
        let has = |name: &str| parameters.iter().any(|it| it["name"] == name && it["required"] == false);
        let route = format!("{method} {}", path.strip_prefix("/weir/v1").unwrap_or_default());
        if !has("expect") {
            without.extend((method != "GET" && path.starts_with("/weir/")).then_some(route));
            continue;
        }
        let body = match route.as_str() {
            "POST /extensions" | "PUT /extensions/{class}" => component(2),
            "PUT /extensions/{class}/config" | "POST /manifest/apply" => b"{}".to_vec(),
            "PUT /tables/{table}" => b"id,n\n1,2".to_vec(),
            "PUT /bindings" | "POST /bindings" => {
                br#"{"topic":"t","subscription":"s","filters":["a.Class"]}"#.to_vec()
            }
            "PUT /listing/lister" | "POST /listing/diff" => br#"{"class":"weir.PropertyEquality"}"#.to_vec(),
            _ => Vec::new(),
        };
        let selection = if has("topic") {
            SUBSCRIPTION
        } else if has("all") {
            "all=true"
        } else {
            ""
        };
        let url = format!("{}{selection}&expect=stale", api.url(&method, &path, ""));
        let response = api.weir.call(&method, &url, &body);
        assert!(response.status == 412 && response.json()["revision"].is_string(), "{route}: {response}");
        api.check(&method, &path, &response);
    }
    assert_eq!(api.weir.get("/weir/v1/audit"), records);
    let previews = ["/bindings/check", "/bindings/diff", "/bindings/preview", "/manifest/diff"];
    let dry_runs = ["/extensions/{class}/preview", "/extensions/{class}/replay", "/sign-in"];
    let replace_nothing = ["POST /gateway/init", "DELETE /gateway/instances", "POST /objects/claim"];
    let reads = previews.iter().chain(&dry_runs).map(|path| format!("POST {path}"));
    assert_eq!(without, reads.chain(replace_nothing.map(str::to_owned)).collect());
}

#[test]
fn a_change_with_the_present_revision_is_made_once() {
    let weir = Home::new().start();
    let once = |method: &str, path: &str, revision: &str, body: &[u8]| {
        let send = || weir.call(method, &format!("/weir/v1{path}&expect={revision}"), body);
        let _ = send().ok();
        assert_eq!(send().status, 412, "{method} {path}");
    };
    once("PUT", "/tables/plans?key=id", "none", b"id,n\n1,a");
    let _ = put_table(&weir, "", "b").ok();
    let shown = revision(&weir, "/tables/plans", "/revision");
    // A job that only renews the table changes nothing that the caller has seen.
    let _ = put_table(&weir, "", "b").ok();
    once("POST", "/tables/plans/rollback?", &shown, b"");

    once("POST", "/extensions?", "none", &artifacts::accepting("a.Class"));
    let manifest = json!({ "bindings": [{ "topic": "t", "filters": ["a.Class"] }] }).to_string();
    let plan = weir.call("POST", "/weir/v1/manifest/diff", manifest.as_bytes()).ok().json();
    once("POST", "/manifest/apply?", plan["revision"].as_str().unwrap(), manifest.as_bytes());

    let _ = weir.put("/admin/v2/persistent/public/default/t/subscription/s", &Value::Null).ok();
    let path = format!("/subscriptions?{SUBSCRIPTION}");
    for position in ["earliest", "latest"] {
        let rewind = format!("/subscriptions/rewind?{SUBSCRIPTION}&position={position}");
        once("POST", &rewind, &revision(&weir, &path, "/0/revision"), b"");
    }
    once("POST", &format!("/subscriptions/assign?{SUBSCRIPTION}&role=billing"), "none", b"");
    once("POST", &format!("/subscriptions/pause?{SUBSCRIPTION}"), "none", b"");
    let since = weir.get(&format!("/weir/v1{path}"))[0]["attention"][0]["at"].to_string();
    once("POST", &format!("/subscriptions/resume?{SUBSCRIPTION}"), &since, b"");
}

#[test]
fn a_request_with_a_key_is_carried_out_once_by_all_instances() {
    let state = tempfile::tempdir().unwrap();
    let [one, two] =
        [(); 2].map(|()| Home::new().set(&format!("gateway.state={}", state.path().display())).start());
    let roll_back = |weir: &Weir, key: &str| {
        http::call(weir.admin, "POST", "/weir/v1/tables/plans/rollback", &[("Idempotency-Key", key)], b"")
            .unwrap()
    };
    let active = |weir: &Weir| weir.get("/weir/v1/tables/plans/row?key=1")["n"].clone();
    // A request that fails leaves no receipt.
    assert_eq!(roll_back(&one, "first").status, 404);
    for value in ["a", "b", "c"] {
        let _ = put_table(&one, "", value).ok();
    }
    assert_eq!(roll_back(&one, "").status, 400);
    let first = roll_back(&one, "first").ok().json();
    let one = one.kill().start();
    for weir in [&one, &two] {
        assert_eq!(roll_back(weir, "first").ok().json(), first);
        assert_eq!(active(weir), "b");
    }
    let _ = roll_back(&two, "second").ok();
    assert_eq!(active(&one), "a");

    let put = |rows: &str| {
        let headers = [("Idempotency-Key", "third")];
        http::call(one.admin, "PUT", "/weir/v1/tables/plans?key=id", &headers, rows.as_bytes()).unwrap()
    };
    assert_eq!(put("id,n\n1,d").ok().json(), put("id,n\n1,d").ok().json());
    let other = put("id,n\n1,e");
    assert!(other.status == 409 && other.to_string().contains("with other content"), "{other}");
    assert_eq!(active(&one), "d");
}

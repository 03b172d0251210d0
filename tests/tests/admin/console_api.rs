//! The files and routes that the console uses.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader};

use serde_json::{Value, json};
use weir_tests::http;
use weir_tests::rocketmq::{Remoting, broker_of, pull_header, send_header, with};
use weir_tests::security::Secrets;
use weir_tests::weir::{Home, Weir};

/// Returns one field of each item of an array.
pub(crate) fn each(items: &Value, field: &str) -> Value {
    items.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

pub(crate) fn counts(of: &Value) -> Value {
    json!([of["messages"], of["accepted"], of["rejected"], of["failed"]])
}

/// Returns the counts of each step, and then of the whole chain.
pub(crate) fn funnel(chain: &Value) -> Value {
    chain["steps"].as_array().unwrap().iter().chain([chain]).map(counts).collect()
}

pub(crate) fn cel(expression: &str) -> Value {
    json!({ "class": "weir.Cel", "config": { "expression": expression } })
}

pub(crate) fn bind(weir: &Weir, binding: &Value) {
    let _ = weir.put("/weir/v1/bindings", binding).ok();
}

#[test]
fn rocketmq_groups_have_chains_on_the_broker_and_the_gateway() {
    let broker = Home::new().start();
    let mut producer = Remoting::connect(broker.rocketmq.unwrap());
    for n in 1..=3 {
        let header = with(send_header("T", "a", "x"), &json!({ "i": format!("n\u{1}{n}") }));
        assert_eq!(producer.request(310, &header, b"x").code, 0);
    }
    let gateway =
        Home::new().set(&format!("gateway.rocketmq-name-servers=['{}']", broker.rocketmq.unwrap())).start();
    for (weir, backlog) in [(&broker, Some(2)), (&gateway, None)] {
        bind(weir, &json!({ "group": "T@Idle", "filters": [cel("true")] }));
        let mut consumer = Remoting::connect(broker_of(weir.rocketmq.unwrap(), "T"));
        let class = json!({ "consumerGroup": "G", "topic": "T", "className": "own.Filter", "classCRC": 0 });
        assert_eq!(consumer.request(302, &class, b"sql92:n = 2").code, 0);
        let pull = with(pull_header("T", 0), &json!({ "sysFlag": 9, "commitOffset": 1 }));
        assert_eq!(consumer.request(11, &pull, b"").code, 0);
        let groups = weir.get("/weir/v1/rocketmq/groups?search=t@")["groups"].take();
        assert_eq!(each(&groups, "backlog"), json!([backlog, null]), "{groups}");
        assert_eq!(funnel(&groups[0]["chain"]), json!([[3, 1, 2, 0], [3, 1, 2, 0]]));
        assert_eq!(groups[1]["chain"]["binding"]["group"], "T@Idle");
        // With a shared state, the overview can be the scan that was made for the other instances.
        weir_tests::wait::until("the overview", || match weir.get("/weir/v1/overview")["counts"].take() {
            counts if counts["messages"] == 3 => Ok(()),
            counts => Err(counts),
        });
    }
}

#[test]
fn only_the_files_need_no_credentials() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let lines = BufReader::new(http::send_head(weir.admin, "GET", "/", &[]).unwrap()).lines();
    let lines: Vec<_> = lines.map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let headers: HashMap<_, _> = lines.iter().filter_map(|line| line.split_once(": ")).collect();
    for (name, value) in [
        ("content-type", "text/html"),
        ("content-security-policy", "default-src 'none'; script-src 'self';"),
        ("content-security-policy", "frame-ancestors 'none'"),
        ("content-security-policy", "require-trusted-types-for 'script'"),
        ("x-content-type-options", "nosniff"),
        ("cache-control", "no-cache"),
    ] {
        assert!(headers[name].contains(value), "{headers:?}");
    }
    for (method, path, etag, status) in [
        ("GET", "/", headers["etag"], 304),
        ("GET", "/", "\"older\"", 200),
        ("POST", "/", "", 401),
        ("GET", "/console/../weir/v1/session", "", 401),
        ("GET", "/weir/v1/session", "", 401),
    ] {
        let response = http::call(weir.admin, method, path, &[("If-None-Match", etag)], b"").unwrap();
        assert_eq!(response.status, status, "{method} {path}");
    }
}

#[test]
fn admin_token_signs_in_and_reveals_configurations() {
    let token = "made-up-token-of-this-test";
    let weir = Home::new().set(&format!("listen.token={token}")).acting_with(token).start();
    let anonymous = |path| http::call(weir.admin, "GET", path, &[], b"").unwrap().ok().json();
    let (session, groups) = ("/weir/v1/session", "/weir/v1/rocketmq/groups");
    assert_eq!(
        json!([anonymous(session)["read-only"], weir.get(session)["read-only"]]),
        json!([true, false])
    );
    assert_eq!(weir.call_as("wrong", "GET", session, b"").status, 401);
    bind(&weir, &json!({ "group": "T@G", "filters": [cel("key != 'secret'")] }));
    assert_eq!(
        [anonymous(groups), weir.get(groups)].map(|it| it.to_string().contains("secret")),
        [false, true]
    );
}

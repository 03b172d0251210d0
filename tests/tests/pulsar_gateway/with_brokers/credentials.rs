//! Tokens of clients and of the gateway. The cluster treats a connection without a token as a superuser.

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, error, kind};
use weir_tests::pulsar_cluster::{PulsarCluster, topic_path};
use weir_tests::python;

use super::{Gateway, LATE};

const SCRIPT: &str = "gateway_credentials.py";

fn grant(gateway: &Gateway, role: &str) {
    let path = format!("/admin/v2/namespaces/{}/permissions/{role}", gateway.namespace);
    let _ = gateway.cluster.call("POST", &path, &json!(["produce", "consume"])).ok();
}

#[test]
fn cluster_decides_what_a_token_may_do() {
    let gateway = Gateway::start("grants", LATE, &[]);
    grant(&gateway, "alice");
    let (url, topic) = (gateway.weir.service_url(), gateway.filtered_topic("t"));
    for (role, outcome) in [("alice", "ok"), ("bob", "AuthorizationError")] {
        let script = python::start(SCRIPT, &["attempt", &url, &topic, role]);
        assert_eq!(script.rest(), [json!({ "produce": outcome, "consume": outcome })], "{role}");
    }

    // The Python client retries after this error until it times out, with or without a gateway.
    let mut connection = Connection::raw(gateway.weir.pulsar);
    let connect = Fields::new().bytes(1, "weir-tests").bytes(3, "a.b.c").int(4, 21).bytes(5, "token");
    connection.send(kind::CONNECT, connect);
    let response = connection.read();
    assert_eq!(response.kind, kind::ERROR, "{response:?}");
    assert_eq!(response.body.int(2), Some(error::AUTHENTICATION), "{response:?}");
}

/// Checks that a stock client of `alice` keeps its connection to a filtered topic when its token expires.
pub(crate) fn check_refresh(cluster: &PulsarCluster, url: &str, topic: &str) {
    let mut script = python::start(SCRIPT, &["refresh", url, topic, "alice"]);
    let connection = || cluster.stats(topic)["subscriptions"]["s"]["consumers"][0]["address"].clone();
    let (mut before, mut line) = (Value::Null, script.json());
    // The script connects again if its token expires before the connection has been noted.
    while line == json!({ "connected": true }) {
        before = connection();
        script.send("");
        line = script.json();
    }
    assert_eq!(line, json!({ "received": ["accepted"] }), "{topic}");
    assert!(before.is_string() && connection() == before, "{topic}");
}

#[test]
fn expired_token_is_refreshed_on_the_same_connection() {
    let gateway = Gateway::start("refresh", LATE, &[]);
    grant(&gateway, "alice");
    let (url, topic) = (gateway.weir.service_url(), gateway.filtered_topic("t"));
    check_refresh(gateway.cluster, &url, &topic);
}

#[test]
fn gateway_presents_the_current_content_of_its_token_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write_token = |role: &str| {
        let token = python::start(SCRIPT, &["token", role]).json();
        std::fs::write(file.path(), format!("{}\n", token["token"].as_str().unwrap())).unwrap();
    };
    write_token("bob");
    let setting = format!("gateway.pulsar-token-file={}", file.path().display());
    let gateway = Gateway::start("own-token", LATE, &[&setting]);
    let topic = gateway.topic("t");
    let _ = gateway.cluster.call("PUT", &topic_path(&topic), &Value::Null).ok();
    // The first listing uses Pulsar's binary protocol, and the second its admin API.
    let paths = [
        format!("/admin/v2/persistent/{}", gateway.namespace),
        format!("/weir/v1/topics/{}", gateway.namespace),
    ];
    for path in &paths {
        let refusal = gateway.weir.call("GET", path, b"").to_string();
        assert!(refusal.to_lowercase().contains("authoriz") && !refusal.contains(&topic), "{refusal}");
    }
    write_token("admin");
    for path in &paths {
        assert!(gateway.weir.get(path).to_string().contains(&topic), "{path}");
    }
}

//! A producer renames a field, and every instance reports what no longer matches.

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::security::setting;
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::Weir;

use crate::driver::Driver;
use crate::extensions::shadow::with_clients::command;

fn attention(weir: &Weir) -> Vec<Value> {
    weir.get("/weir/v1/overview")["attention"].as_array().unwrap().clone()
}

#[test]
fn any_gateway_reports_a_filter_and_a_rule_that_stop_matching() {
    let (cluster, state) = (PulsarCluster::shared(), tempfile::tempdir().unwrap());
    let [serving, other] =
        [(); 2].map(|()| cluster.gateway().set(&setting("gateway.state", state.path())).start());
    let namespace = cluster.create_namespace("drift");
    // The advised time is in whole seconds, and so can precede the topic's first message.
    let retention = json!({ "retentionTimeInMinutes": 60, "retentionSizeInMB": -1 });
    let _ = cluster.call("POST", &format!("/admin/v2/namespaces/{namespace}/retention"), &retention).ok();
    let topic = format!("persistent://{namespace}/orders");
    let bind = |name, expression: &str| {
        other.bind(&topic, name, "weir.Cel", &json!({ "expression": expression }), "withhold");
    };
    bind("late", "has(payload.delay) && payload.delay % 2 == 0");
    bind("rare", "has(payload.delay) && payload.delay == 0");
    other.bind(&topic, "paused", "demo.Missing", &Value::Null, "withhold");
    let rules =
        json!([{ "path": "email", "action": "remove" }, { "path": "id", "action": "replace", "value": 0 }]);
    let _ = other
        .put(
            "/weir/v1/bindings",
            &json!({ "required": "pii", "topic": topic, "filters": [crate::extensions::required_bindings::with_clients::shop::redact(&rules)] }),
        )
        .ok();
    let mut client = Driver::start(Client::Python, &serving.service_url());
    ["late", "rare", "paused", "all"].iter().for_each(|name| client.subscribe(&topic, name, ""));
    let order = |[delay, email]: [&str; 2], n: usize| format!(r#"{{"{delay}":{n},"{email}":"x","id":1}}"#);
    let shown = |delay: &str, rest: &str| {
        Vec::from_iter((0..200).step_by(2).map(|n| format!(r#"{{"{delay}":{n},{rest}"id":0}}"#)))
    };
    client.publish(&topic, "\tbatch=20", &Vec::from_iter((0..200).map(|n| order(["delay", "email"], n))));
    client.consume("late", &shown("delay", ""));
    client.consume("rare", &shown("delay", "")[..1]);

    // The consumer is restarted together with the producer.
    client.run("close\tas=late");
    client.publish(&topic, "\tbatch=20", &Vec::from_iter((0..200).map(|n| order(["minutes", "mail"], n))));
    client.subscribe(&topic, "late", "");
    let kinds = |items: &[Value]| {
        let mut kinds = Vec::from_iter(
            items
                .iter()
                .filter(|it| it["topic"] == topic)
                .map(|it| format!("{} {}", it["kind"], it["subscription"]).replace('"', "")),
        );
        kinds.sort();
        kinds
    };
    let items = wait::until("the other instance to report all", || {
        let items = attention(&other);
        // The filters run first, so only the unfiltered subscription shows the renamed field to the rule.
        let expected = ["paused paused", "rejects-all late", "rule-unmatched all"];
        if kinds(&items) == expected { Ok(items) } else { Err(format!("{items:?}")) }
    });
    let stopped = items.iter().find(|item| item["kind"] == "rejects-all").unwrap();
    let (instance, rewind) = (stopped["instance"].as_str().unwrap(), stopped["command"].as_str().unwrap());
    for arguments in [&["subscription", "list", &topic][..], &["gateway", "status"]] {
        let printed = Vec::from_iter(command(&other, arguments, 0).split_whitespace()).join(" ");
        for text in [
            &format!("is paused on instance {instance}"),
            "the rule for email in the required binding pii",
            rewind,
        ] {
            assert!(printed.contains(text), "{text}: {printed}");
        }
    }
    let metrics = String::from_utf8(serving.call("GET", "/metrics", b"").ok().body).unwrap();
    let value = |name: &str, labels: &str| {
        let line = metrics.lines().find(|line| line.starts_with(name) && line.contains(labels));
        line.and_then(|line| line.rsplit(' ').next()).unwrap_or_default()
    };
    let values = ["late", "rare"].map(|name| {
        value("weir_filter_stopped_accepting", &format!(r#"subscription="{name}",class="weir.Cel""#))
    });
    assert_eq!(values, ["1", "0"]);
    let values = ["email", "id"]
        .map(|rule| value("weir_redaction_rule_stopped", &format!(r#""all",required="pii",rule="{rule}""#)));
    assert_eq!(values, ["1", "0"]);
    assert_eq!(value("weir_redaction_rule_matches_total", r#""all",required="pii",rule="email""#), "200");

    // An instance that starts later, as in a rollout, raises the same alert.
    wait::until("the stop to be stored", || {
        let files =
            std::process::Command::new("grep").args(["-rq", "longest-run"]).arg(state.path()).status();
        if files.unwrap().success() { Ok(()) } else { Err("no file has it") }
    });
    let started = cluster.gateway().set(&setting("gateway.state", state.path())).start();
    wait::until("the new instance to have the stop", || {
        let metrics = String::from_utf8(started.call("GET", "/metrics", b"").ok().body).unwrap();
        let is_stop = |line: &str| line.starts_with("weir_filter_stopped_accepting") && line.ends_with(" 1");
        if metrics.lines().any(is_stop) { Ok(()) } else { Err(metrics) }
    });
    assert_eq!(kinds(&attention(&started)).iter().filter(|kind| kind.starts_with("rejects-all")).count(), 1);

    // The advice works: after a correction, the command delivers what has been rejected.
    bind("late", "has(payload.minutes) && payload.minutes % 2 == 0");
    command(&other, &Vec::from_iter(rewind.split(' ').skip(1)), 0);
    client.expect("late", &shown("minutes", r#""mail":"x","#));
    wait::until("the report to end", || {
        let kinds = kinds(&attention(&other));
        if kinds.iter().any(|kind| kind.starts_with("rejects-all")) { Err(kinds.join(", ")) } else { Ok(()) }
    });
}

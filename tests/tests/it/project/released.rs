//! Compatibility with the releases: their data directories, shared state, configuration, flags, routes and metric names.
//!
//! The files in `tests/released` were written by those releases and must not change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use weir_tests::java::{self, Received};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::python;
use weir_tests::stock::Client;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;

const RELEASES: [&str; 3] = ["2254e70", "33351de", "5917f951"];

fn released(release: &str, name: &str) -> PathBuf {
    weir_tests::workspace().join(format!("tests/released/{release}-{name}"))
}

fn unpack(archive: &Path, home: &Home) {
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xf"]).arg(archive).arg("-C").arg(home.directory());
    assert!(tar.status().unwrap().success(), "failed to unpack {} with tar and xz", archive.display());
}

/// Unpacks `data/` and `objects/`, and disables retention so that they are not deleted.
fn released_home(release: &str, home: Home) -> Home {
    unpack(&released(release, "data.tar.xz"), &home);
    let objects = format!("offload.to={}", home.directory().join("objects").display());
    home.set(&objects)
        .set("storage.retention-size=unlimited")
        .set("storage.retention-time=unlimited")
        .set("rocketmq.retention-time=unlimited")
        .with_long_deadline("demo.AcceptsEverything")
}

/// Parses the six-digit number at the start of a payload.
fn number(payload: &str) -> u32 {
    payload[..6].parse().unwrap()
}

/// Consumes and acknowledges with the stock Python client, and checks that nothing else is left.
#[track_caller]
fn check_subscription(weir: &Weir, topic: &str, subscription: &str, expected: &[u32]) {
    let count = expected.len().to_string();
    let consumer =
        python::start("consume.py", &[&weir.service_url(), topic, subscription, "--count", &count]);
    assert_eq!(consumer.json()["subscribed"], true);
    let mut numbers: Vec<u32> =
        expected.iter().map(|_| number(consumer.json()["payload"].as_str().unwrap())).collect();
    assert_eq!(consumer.rest(), Vec::<Value>::new());
    let mut partitions = vec![topic.to_owned()];
    if topic == "parts" {
        numbers.sort_unstable();
        partitions = (0..3).map(|index| format!("{topic}-partition-{index}")).collect();
    }
    assert_eq!(numbers, expected, "{subscription} of {topic}");
    for partition in partitions {
        weir.wait_for_backlog(&format!("public/default/{partition}"), subscription, 0);
    }
}

#[test]
fn released_pulsar_topics_and_subscriptions_are_intact() {
    RELEASES.into_iter().for_each(check_pulsar_topics);
}

fn check_pulsar_topics(release: &str) {
    // The first start may convert the store; the second reads what it wrote.
    let weir = released_home(release, Home::new()).start().kill().start();
    let topics = "/admin/v2/persistent/public/default";
    assert_eq!(weir.get(&format!("{topics}/orders/properties")), json!({ "env": "prod" }));
    assert_eq!(weir.get(&format!("{topics}/orders/internalStats"))["ledgers"][0]["offloaded"], true);
    assert_eq!(weir.get(&format!("{topics}/parts/partitions"))["partitions"], 3);
    for (topic, subscription, expected) in [
        ("orders", "new", Vec::from_iter(0..300)),
        ("orders", "half", (1..300).step_by(2).collect()),
        ("orders", "large", (200..300).collect()),
        ("parts", "new", (0..3000).collect()),
    ] {
        check_subscription(&weir, topic, subscription, &expected);
    }
    let accepted = &weir.extension("demo.AcceptsEverything").unwrap()["counts"]["accepted"];
    assert!(accepted.as_u64().unwrap() >= 3000, "the uploaded component should still be bound: {accepted}");
}

#[test]
fn released_rocketmq_group_keeps_offset_and_class() {
    RELEASES.into_iter().for_each(check_rocketmq_group);
}

fn check_rocketmq_group(release: &str) {
    let weir = released_home(release, Home::new()).start();
    let numbers =
        |received: Vec<Received>| Vec::from_iter(received.iter().map(|message| number(&message.body)));
    let by_tag = java::consume(&weir, "5.4.0", &["T", "g", "TAG", "*"]);
    assert_eq!(numbers(java::receive_all(&by_tag, 60)), Vec::from_iter(40..100));
    drop(by_tag);

    // This version uploads no class, and a broadcasting consumer starts at the first message.
    let by_class = java::consume(&weir, "5.4.0", &["T", "g", "CLASS", "my.Class", "broadcast"]);
    assert_eq!(numbers(java::receive_all(&by_class, 10)), Vec::from_iter(0..10));
    java::produce(&weir, "5.4.0", "T", "one", &["Tag\t000100\tn=0".to_owned()]);
    assert_eq!(numbers(java::receive_all(&by_class, 1)), [100], "no message in between should have passed");
}

#[test]
fn gateway_keeps_the_bindings_in_a_released_data_directory() {
    for release in RELEASES {
        let [embedded, gateway] = [Home::new(), PulsarCluster::shared().gateway()]
            .map(|home| released_home(release, home).start().kill().start().get("/weir/v1/bindings"));
        assert!(embedded.as_array().unwrap().len() >= 2, "{release}: {embedded}");
        assert_eq!(gateway, embedded, "{release}");
    }
}

/// Starts a gateway on the shared state of a release. Also returns the directory in which the archive is unpacked.
fn released_gateway(release: &str) -> (Weir, PathBuf) {
    let home = PulsarCluster::shared().gateway().with_long_deadline("demo.Swap");
    unpack(&released(release, "state.tar.xz"), &home);
    let directory = home.directory().to_owned();
    let state = format!("gateway.state={}", directory.join("state").display());
    (home.set(&state).set("gateway.state-required=true").start(), directory)
}

#[test]
fn gateway_filters_and_rolls_back_with_the_released_shared_state() {
    RELEASES[1..].iter().copied().for_each(check_shared_state);
}

fn check_shared_state(release: &str) {
    let (weir, _) = released_gateway(release);
    let mut python = Driver::start(Client::Python, &weir.service_url());
    let mut check = |name: &str, expected: [u32; 2]| {
        let topic = format!("{name}-{release}-{}", std::process::id());
        python.subscribe(&topic, name, "");
        python.publish(&topic, "", &[6, 7, 8, 9].map(|n| format!("{{\"n\": {n}}}\t.n={n}")));
        python.consume(name, &expected.map(|n| format!("{{\"n\": {n}}}")));
        let marker = format!("{{\"n\": {}, \"marker\": true}}", expected[0]);
        python.publish(&topic, "", &[format!("{marker}\t.n={}", expected[0])]);
        python.consume(name, &[marker]);
    };
    check("large", [8, 9]);
    check("even-before", [6, 8]);
    assert!(weir.command(&["extension", "rollback", "demo.Swap"]).status.success());
    check("even-after", [7, 9]);
}

#[test]
fn released_required_binding_history_audit_log_and_manifest_still_hold() {
    let (weir, directory) = released_gateway("5917f951");
    let run = |command: &str| crate::extensions::instances::run(&weir, command).unwrap();
    let actions = || {
        let records = weir.get("/weir/v1/audit?since=1798580000000");
        Vec::from_iter(records.as_array().unwrap().iter().map(|it| it["action"].as_str().unwrap().to_owned()))
    };
    let recorded = [["extension.register"; 2].as_slice(), &["binding.set"; 5]].concat();
    assert_eq!(actions(), recorded);
    // Any difference would fail the command.
    run(&format!("diff --prune {}", directory.join("manifest").display()));

    let mut python = Driver::start(Client::Python, &weir.service_url());
    let mut check = |name: &str, expected: &[u32]| {
        let topic = format!("{name}-{}", std::process::id());
        python.subscribe(&topic, name, "");
        python.publish(
            &topic,
            "",
            &[3, 2, 1, 0].map(|n| json!({ "n": n, "email": "a@example.org" }).to_string()),
        );
        for n in expected {
            assert_eq!(
                serde_json::from_str::<Value>(&python.receive(name)["payload"]).unwrap(),
                json!({ "n": n })
            );
        }
    };
    check("private-before", &[2, 1, 0]);
    run("filter rollback --pattern persistent://public/default/private-.*");
    check("private-after", &[0]);
    let history = weir.get("/weir/v1/bindings/history?pattern=persistent://public/default/private-.*");
    assert_eq!(Vec::from_iter(history.as_array().unwrap().iter().map(|it| &it["number"])), [1, 2, 3]);
    assert_eq!(actions().len(), recorded.len() + 1);
}

/// Asserts that `now` contains every value of `released`.
#[track_caller]
fn check_contains(now: &toml::Value, released: &toml::Value, key: &str) {
    let Some(table) = released.as_table() else { return assert_eq!(now, released, "{key}") };
    for (name, value) in table {
        let now = now.get(name).unwrap_or_else(|| panic!("{key}.{name} is missing"));
        check_contains(now, value, &format!("{key}.{name}"));
    }
}

#[test]
fn released_config_flags_routes_and_metrics_still_exist() {
    // Some metrics exist only for topics, subscriptions and groups.
    let (weir, _consumers) = crate::admin::monitoring::busy_broker();
    RELEASES.into_iter().for_each(|release| check_names(&weir, release));
}

fn check_names(weir: &Weir, release: &str) {
    let print = |arguments: &[&str]| {
        let output = weir.command(arguments);
        assert!(output.status.success(), "weir {arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let file = released(release, "config.toml");
    let now = toml::from_str(&print(&["config", "print", "--config", file.to_str().unwrap()])).unwrap();
    check_contains(&now, &toml::from_str(&std::fs::read_to_string(file).unwrap()).unwrap(), "");

    let surface: BTreeMap<String, Vec<String>> =
        serde_json::from_slice(&std::fs::read(released(release, "surface.json")).unwrap()).unwrap();
    let mut helps = BTreeMap::new();
    for flag in &surface["flags"] {
        let (command, name) = flag.rsplit_once(' ').unwrap_or(("", flag));
        let arguments: Vec<&str> = command.split_whitespace().chain(["--help"]).collect();
        let help = helps.entry(command).or_insert_with(|| print(&arguments));
        assert!(
            help.split(|c: char| !c.is_alphanumeric() && c != '-').any(|word| word == name),
            "weir {flag}"
        );
    }

    let mut routes = BTreeSet::new();
    for (path, methods) in weir.get("/openapi.json")["paths"].as_object().unwrap() {
        let path: Vec<&str> =
            path.split('/').map(|part| if part.starts_with('{') { "{}" } else { part }).collect();
        let methods = methods.as_object().unwrap().keys();
        routes.extend(methods.map(|method| format!("{} {}", method.to_uppercase(), path.join("/"))));
    }
    for route in &surface["routes"] {
        assert!(routes.contains(route), "{route}");
    }

    // The formats name counters differently, and each release was recorded in its default one.
    let format = if release == "2254e70" { "application/openmetrics-text" } else { "text/plain" };
    let metrics = weir.try_call("GET", "/metrics", &[("Accept", format)], b"");
    let metrics = metrics.unwrap().ok().to_string();
    for name in &surface["metrics"] {
        assert!(metrics.contains(&format!("# TYPE {name} ")), "{name}");
    }
}

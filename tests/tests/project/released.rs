//! Compatibility with the releases: the data directories, shared state and configurations of all, and the flags, routes
//! and metric names that the last one documents.
//!
//! The files in `tests/released` were written by those releases and must not change.

mod artifacts;
pub(crate) mod rollbacks;
mod stateless;
pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weir_tests::projects::succeeded;
use weir_tests::pulsar::{Connection, Fields, kind};
use weir_tests::rocketmq::{Remoting, bodies, pull_header, send_header, with};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use crate::extensions::instances::run;

pub(crate) const RELEASES: [&str; 10] = [
    "2254e70", "33351de", "5917f951", "b5f3e8a4", "26afaa38", "dc3247b6", "1289794e", "5e0be660", "c22b522e",
    "57cc1bf9",
];

/// RocketMQ's request codes.
const PULL: i64 = 11;
const QUERY_OFFSET: i64 = 14;
const UPDATE_OFFSET: i64 = 15;
const SEND: i64 = 310;

/// The values of a pull's `sysFlag`.
const BY_TAG: u32 = 4;
const BY_CLASS: u32 = 8;

fn released(release: &str, name: &str) -> PathBuf {
    weir_tests::workspace().join(format!("tests/released/{release}-{name}"))
}

fn unpack(archive: &Path, home: &Home) {
    let mut tar = Vec::new();
    lzma_rs::xz_decompress(&mut std::fs::read(archive).unwrap().as_slice(), &mut tar).unwrap();
    tar::Archive::new(tar.as_slice()).unpack(home.directory()).unwrap();
}

/// Unpacks `data/` and `objects/`, and disables retention so that they are not deleted.
pub(crate) fn released_home(release: &str, home: Home) -> Home {
    unpack(&released(release, "data.tar.xz"), &home);
    let objects = format!("offload.to={}", home.directory().join("objects").display());
    home.set(&objects)
        .set("storage.retention-size=unlimited")
        .set("storage.retention-time=unlimited")
        .set("rocketmq.retention-time=unlimited")
}

/// Parses the six-digit number at the start of a payload.
pub(crate) fn number(payload: &str) -> u32 {
    payload[..6].parse().unwrap()
}

/// How a test publishes and consumes.
pub(crate) struct PulsarClient {
    /// Publishes to a topic. Each message is a JSON object with `payload` and `properties`.
    pub(crate) produce: fn(&Weir, &str, &[Value]),
    /// Receives and acknowledges this many messages of a topic and subscription, and returns their payloads.
    pub(crate) consume: fn(&Weir, &str, &str, usize) -> Vec<String>,
}

const COMMAND_LINE: PulsarClient = PulsarClient {
    produce: |weir, topic, messages| {
        let mut producer = weir.start_command(&["produce", topic, "--json"]);
        messages.iter().for_each(|message| producer.write_line(&message.to_string()));
        succeeded(&producer.end());
    },
    consume: |weir, topic, subscription, count| {
        let command = format!("consume {topic} -s {subscription} -n {count} --from-start --timeout 2m");
        succeeded(&weir.command(&Vec::from_iter(command.split(' ')))).lines().map(str::to_owned).collect()
    },
};

/// Consumes the expected messages, and checks that nothing else is left.
#[track_caller]
fn check_subscription(weir: &Weir, client: &PulsarClient, topic: &str, subscription: &str, expected: &[u32]) {
    let payloads = (client.consume)(weir, topic, subscription, expected.len());
    let mut numbers = Vec::from_iter(payloads.iter().map(|payload| number(payload)));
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
    RELEASES.into_iter().for_each(|release| check_pulsar_topics(release, &COMMAND_LINE));
}

pub(crate) fn check_pulsar_topics(release: &str, client: &PulsarClient) {
    // The first start may convert the store; the second reads what it wrote.
    let weir = released_home(release, Home::new()).start().kill().start();
    let topics = "/admin/v2/persistent/public/default";
    assert_eq!(weir.get(&format!("{topics}/orders/properties")), json!({ "env": "prod" }));
    assert_eq!(weir.get(&format!("{topics}/orders/internalStats"))["ledgers"][0]["offloaded"], true);
    assert!(weir.get("/weir/v1/overview").to_string().contains("weir object claim"), "the archive is a copy");
    assert_eq!(weir.get(&format!("{topics}/parts/partitions"))["partitions"], 3);
    for (topic, subscription, expected) in [
        ("orders", "new", Vec::from_iter(0..300)),
        ("orders", "half", (1..300).step_by(2).collect()),
        ("orders", "large", (200..300).collect()),
        ("parts", "new", (0..3000).collect()),
    ] {
        check_subscription(&weir, client, topic, subscription, &expected);
    }
    let accepted = &weir.extension("demo.AcceptsEverything").unwrap()["counts"]["accepted"];
    assert!(accepted.as_u64().unwrap() >= 3000, "the uploaded component should still be bound: {accepted}");
}

#[test]
fn released_rocketmq_group_keeps_offset_and_class() {
    for release in RELEASES {
        let weir = released_home(release, Home::new()).start();
        let mut connection = Remoting::connect(weir.rocketmq.unwrap());
        let queue = json!({ "topic": "T", "consumerGroup": "g", "queueId": "0" });
        assert_eq!(connection.request(QUERY_OFFSET, &queue, b"").number("offset"), 40, "{release}");
        let mut pull_all = |mut offset: i64, flag: u32| {
            let mut numbers = Vec::new();
            wait::until("the end of the queue", || {
                let header =
                    with(pull_header("T", offset), &json!({ "consumerGroup": "g", "sysFlag": flag }));
                let response = connection.request(PULL, &header, b"");
                numbers.extend(bodies(&response).iter().map(|body| number(body)));
                offset = response.number("nextBeginOffset");
                if offset == 100 { Ok(()) } else { Err(offset) }
            });
            numbers
        };
        assert_eq!(pull_all(40, BY_TAG), Vec::from_iter(40..100), "{release}");
        assert_eq!(pull_all(0, BY_CLASS), Vec::from_iter(0..10), "{release}");
    }
}

#[test]
fn released_shared_state_filters_and_rolls_back() {
    for release in &RELEASES[1..] {
        check_shared_state(release, Home::new(), &COMMAND_LINE);
    }
}

pub(crate) fn check_shared_state(release: &str, home: Home, client: &PulsarClient) {
    unpack(&released(release, "state.tar.xz"), &home);
    let state = format!("gateway.state={}", home.directory().join("state").display());
    let weir = home.set(&state).set("gateway.state-required=true").start();
    let is_at_least =
        |first: &str| RELEASES.iter().skip_while(|name| **name != first).any(|name| *name == release);
    let whole = |n: u32| json!({ "n": n, "email": "a@example.org" });
    let only_n = |n: u32| json!({ "n": n });
    // Publishes 0 to 9, and then the first expected number again, to show that no other message passes.
    let check = |name: &str, expected: &[u32], shown: fn(u32) -> Value| {
        let topic = format!("{name}-{release}-{}", std::process::id());
        let message =
            |n: u32| json!({ "payload": whole(n).to_string(), "properties": { "n": n.to_string() } });
        (client.produce)(&weir, &topic, &Vec::from_iter((0..10).chain([expected[0]]).map(message)));
        let expected = Vec::from_iter(expected.iter().chain(&expected[..1]).copied().map(shown));
        let received = (client.consume)(&weir, &topic, name, expected.len());
        let received = Vec::from_iter(received.iter().map(|payload| payload.parse::<Value>().unwrap()));
        assert_eq!(received, expected, "{topic}");
    };

    if is_at_least("5917f951") {
        let actions = || {
            let records = weir.get("/weir/v1/audit?since=1798580000000");
            Vec::from_iter(records.as_array().unwrap().iter().map(|record| record["action"].clone()))
        };
        let mut recorded = [["extension.register"; 2].as_slice(), &["binding.set"; 5]].concat();
        if is_at_least("b5f3e8a4") {
            recorded.extend(["table.put", "table.put", "binding.set", "binding.set"]);
        }
        if is_at_least("57cc1bf9") {
            recorded.extend(["binding.set", "binding.set", "subscription.pause"]);
        }
        assert_eq!(actions(), recorded);
        // Any difference would fail the command.
        run(&weir, &format!("diff --prune {}", weir.home().directory().join("manifest").display())).unwrap();

        check("private-before", &[0, 1, 2], only_n);
        run(&weir, "filter rollback --pattern persistent://public/default/private-.*").unwrap();
        check("private-after", &[0], only_n);
        let history = weir.get("/weir/v1/bindings/history?pattern=persistent://public/default/private-.*");
        assert_eq!(
            Vec::from_iter(history.as_array().unwrap().iter().map(|entry| &entry["number"])),
            [1, 2, 3]
        );
        assert_eq!(actions().len(), recorded.len() + 1);
    }
    if is_at_least("b5f3e8a4") {
        check("listed-before", &[5, 6], only_n);
        run(&weir, "table rollback wanted").unwrap();
        check("listed-after", &[4, 5], only_n);
    }
    if is_at_least("57cc1bf9") {
        check_original_is_seen(&weir, client, &format!("seen-{release}-{}", std::process::id()));
        check_pause_holds(&weir, client);
    }
    check("large", &[8, 9], whole);
    check("even-before", &[0, 2, 4, 6, 8], whole);
    run(&weir, "extension rollback demo.Swap").unwrap();
    check("even-after", &[1, 3, 5, 7, 9], whole);
}

/// Checks that the filter of a topic reads the field `rank`, which its consumers do not get.
fn check_original_is_seen(weir: &Weir, client: &PulsarClient, topic: &str) {
    let message = |rank: u32| json!({ "payload": json!({ "n": rank, "rank": rank }).to_string() });
    (client.produce)(weir, topic, &[0, 1, 2, 3, 0].map(message));
    let received = (client.consume)(weir, topic, "seen", 3);
    let received = Vec::from_iter(received.iter().map(|payload| payload.parse::<Value>().unwrap()));
    assert_eq!(received, [0, 1, 0].map(|n| json!({ "n": n })), "{topic}");
}

/// Checks that the subscription `s` of the topic `held` is paused until it is resumed.
fn check_pause_holds(weir: &Weir, client: &PulsarClient) {
    let status = run(weir, "gateway status").unwrap();
    assert!(status.contains("subscription s of persistent://public/default/held is paused"), "{status}");
    run(weir, "subscription resume held -s s").unwrap();
    (client.produce)(weir, "held", &[json!({ "payload": "resumed" })]);
    assert_eq!((client.consume)(weir, "held", "s", 1), ["resumed"]);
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
fn released_configurations_keep_their_values() {
    let renamed = [
        ("withhold-first-pause", "withhold-initial-backoff"),
        ("withhold-longest-pause", "withhold-max-backoff"),
        ("all-deliveries", "total-pending-deliveries"),
        ("judging-threads", "filter-threads"),
        ("folder", "directory"),
        ("replay-longest", "replay-timeout"),
        ("trial-broken", "trial-max-failure-rate"),
    ];
    let weir = Home::new().start();
    for release in RELEASES {
        let file = released(release, "config.toml");
        let printed = succeeded(&weir.command(&["config", "print", "--config", file.to_str().unwrap()]));
        let mut expected = std::fs::read_to_string(file)
            .unwrap()
            .replace("state-required = false", "")
            .replace("registrations = \"\"", "");
        for (former, name) in renamed {
            assert!(!printed.contains(former), "{printed}");
            expected = expected.replace(&format!("\n{former} = "), &format!("\n{name} = "));
        }
        check_contains(&toml::from_str(&printed).unwrap(), &toml::from_str(&expected).unwrap(), "");
    }
}

#[test]
fn documented_flags_routes_and_metrics_still_exist() {
    const TOPIC: &str = "persistent://public/default/t";
    // Some metrics exist only for topics, subscriptions, groups, redaction rules and tables.
    let weir = Home::new().start();
    let mut rocketmq = Remoting::connect(weir.rocketmq.unwrap());
    assert_eq!(rocketmq.request(SEND, &send_header("T", "a", "0"), b"0").code, 0);
    let commit = json!({ "topic": "T", "consumerGroup": "G", "queueId": "0", "commitOffset": "0" });
    assert_eq!(rocketmq.request(UPDATE_OFFSET, &commit, b"").code, 0);
    let _ = weir.call("PUT", "/weir/v1/tables/plans?key=id", b"id\n1\n").ok();
    let rules = r#"{"fields":[{"property":"phone","action":"remove"}]}"#;
    run(&weir, &format!("filter bind --required pii --topic t weir.Redact --config {rules}")).unwrap();
    run(&weir, "filter bind --topic t --cel payload.n>0").unwrap();
    let mut consumer = Connection::open(weir.pulsar);
    assert_eq!(consumer.subscribe(TOPIC, "s", 1, 1).kind, kind::SUCCESS);
    consumer.send(kind::FLOW, Fields::new().int(1, 1).int(2, 10));
    (COMMAND_LINE.produce)(&weir, TOPIC, &[json!({ "payload": { "n": 1 } })]);
    let _ = consumer.read_kind(kind::MESSAGE);
    check_names(&weir);
}

fn check_names(weir: &Weir) {
    let mut helps = BTreeMap::new();
    let surface: BTreeMap<String, Vec<String>> = serde_json::from_slice(
        &std::fs::read(released(RELEASES[RELEASES.len() - 1], "surface.json")).unwrap(),
    )
    .unwrap();
    for flag in &surface["flags"] {
        let (command, name) = flag.rsplit_once(' ').unwrap_or(("", flag));
        let arguments: Vec<&str> = command.split_whitespace().chain(["--help"]).collect();
        let help = helps.entry(command.to_owned()).or_insert_with(|| succeeded(&weir.command(&arguments)));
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

    wait::until("the released metrics", || {
        let metrics =
            weir.try_call("GET", "/metrics", &[("Accept", "text/plain")], b"").unwrap().ok().to_string();
        let missing = surface["metrics"].iter().filter(|name| !metrics.contains(&format!("# TYPE {name} ")));
        let missing = Vec::from_iter(missing);
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?} are missing")) }
    });
}

//! The operator's commands on a gateway to a real Pulsar cluster, with traffic from the stock Python client.

use std::time::SystemTime;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::{PulsarCluster, topic_path};
use weir_tests::python;
use weir_tests::stock::{Client, Fields, Session};
use weir_tests::wait::{self, TEST_TIMEOUT};
use weir_tests::weir::{RunningCommand, Weir};

use crate::extensions::shadow::put_candidate;
use crate::extensions::shadow::with_clients::{command, id};

const MISBEHAVING: &str = "demo.Misbehaving";
const SWAP: &str = "demo.Swap";
const FAILURE: &str = "told to return an error";

/// A gateway with a registered filter, a namespace of the cluster, and a client of the gateway.
struct Setup {
    weir: Weir,
    cluster: &'static PulsarCluster,
    namespace: String,
    python: Session,
}

impl Setup {
    fn start(namespace: &str, class: &str, artifact: &str) -> Self {
        let (artifact, cluster) = (artifacts::read(artifact, Form::Component), PulsarCluster::shared());
        let weir = start_gateway(cluster, class, &artifact);
        let python = Client::Python.start(&weir.service_url());
        Self { weir, cluster, namespace: cluster.create_namespace(namespace), python }
    }

    fn topic(&self, name: &str) -> String {
        format!("persistent://{}/{name}", self.namespace)
    }

    #[track_caller]
    fn client(&mut self, request: &str) -> Fields {
        match self.python.request(request) {
            Ok(Some(reply)) => reply,
            failure => panic!("{request:.200}: {failure:?}"),
        }
    }

    /// Opens the consumer `c`.
    #[track_caller]
    fn subscribe(&mut self, topic: &str, subscription: &str) {
        self.client(&format!("consume\tas=c\ttopic={topic}\tsubscription={subscription}"));
    }

    /// Returns the next payload of the consumer `c`.
    #[track_caller]
    fn receive(&mut self) -> String {
        self.client(&format!("receive\tas=c\twithin={}", TEST_TIMEOUT.as_millis() / 2))["payload"].clone()
    }

    /// Publishes a message for each value of a property, with that value as its payload. Returns their ids.
    fn publish(&self, topic: &str, batch: &str, property: &str, values: &[&str]) -> Vec<String> {
        let mut producer = python::start("produce.py", &[&self.weir.service_url(), topic, "--batch", batch]);
        for value in values {
            producer.send(
                &json!({ "payload": value, "key": "k", "properties": { property: value } }).to_string(),
            );
        }
        producer.rest().iter().map(|receipt| id(&receipt["id"])).collect()
    }

    /// Publishes a message of three chunks that asks [`MISBEHAVING`] for an action.
    fn publish_chunked(&mut self, topic: &str, action: &str) {
        self.client(&format!("produce\tas=p\ttopic={topic}\tchunked=true"));
        self.client(&format!("send\tas=p\tpayload={}\t.do={action}", "x".repeat(150_000)));
        self.client("flush\tas=p");
        self.client("close\tas=p");
    }

    fn topics(&self) -> Vec<String> {
        let all = self.cluster.get(&format!("/admin/v2/persistent/{}", self.namespace));
        serde_json::from_value(all).unwrap()
    }
}

fn start_gateway(cluster: &PulsarCluster, class: &str, artifact: &[u8]) -> Weir {
    let settings = [
        "broker.withhold-initial-backoff=10ms",
        "broker.quarantine-after=2",
        "plugins.shadow-share=100%",
        "plugins.replay-share=100%",
    ];
    let home = settings.iter().fold(cluster.gateway(), |home, setting| home.set(setting));
    let weir = home.start();
    let _ = weir.register(class, artifact).ok();
    weir
}

/// Runs a command and returns the values that it prints as JSON.
#[track_caller]
fn json_lines(weir: &Weir, arguments: &[&str]) -> Vec<Value> {
    let text = command(weir, &[arguments, &["-o", "json"]].concat(), 0);
    serde_json::Deserializer::from_str(&text).into_iter().map(Result::unwrap).collect()
}

#[track_caller]
fn json(weir: &Weir, arguments: &[&str]) -> Value {
    json_lines(weir, arguments).remove(0)
}

#[track_caller]
fn check_fails(weir: &Weir, arguments: &[&str], reason: &str) {
    let error = command(weir, arguments, 1);
    assert!(error.contains(reason), "{arguments:?}: {reason:?} is not in {error:?}");
}

/// Returns a text field of each item.
fn column<'a>(items: impl IntoIterator<Item = &'a Value>, pointer: &str) -> Vec<String> {
    items.into_iter().filter_map(|item| Some(item.pointer(pointer)?.as_str()?.to_owned())).collect()
}

#[track_caller]
fn quarantined_ids(weir: &Weir, arguments: &[&str]) -> Vec<String> {
    column(json(weir, &[&["quarantine", "list"], arguments].concat()).as_array().unwrap(), "/id")
}

#[test]
fn quarantine_collapses_duplicates_and_drops_them_together() {
    let mut setup = Setup::start("tools-quarantine", MISBEHAVING, "misbehaving");
    let (topic, letters) = (setup.topic("t"), setup.topic("t-s-WEIR-DLQ"));
    setup.weir.bind(&topic, "s", MISBEHAVING, &Value::Null, "withhold");
    setup.subscribe(&topic, "s");
    assert_eq!(quarantined_ids(&setup.weir, &[&topic]), [""; 0]);
    assert_eq!(quarantined_ids(&setup.weir, &[&topic, "-s", "s"]), [""; 0]);
    check_fails(
        &setup.weir,
        &["quarantine", "list", &topic, "-s", "typo"],
        "subscription typo does not exist",
    );
    check_fails(&setup.weir, &["quarantine", "list", &setup.topic("typo")], "typo does not exist");
    let created = setup.topics();
    assert!(!created.iter().any(|name| name.contains("DLQ") || name.contains("typo")), "{created:?}");

    // The batch is not acknowledged, so the next consumer has its two failing messages quarantined again.
    let ids = setup.publish(&topic, "4", "do", &["accept", "error", "reject", "error"]);
    let failed = [ids[1].as_str(), &ids[3]];
    assert_eq!(setup.receive(), "accept");
    setup.client("close\tas=c");
    setup.subscribe(&topic, "s");
    assert_eq!(setup.receive(), "accept");
    let (weir, backlog) = (&setup.weir, || setup.cluster.backlog(&letters, "weir-quarantine"));
    assert_eq!(backlog(), 4);
    let wait_for_gauge = |weir: &Weir, expected| {
        wait::until("the gauge to have the backlog", || match weir.metric("weir_quarantined_messages") {
            count if count == expected => Ok(()),
            count => Err(count),
        });
    };
    wait_for_gauge(weir, 4);
    assert!(command(weir, &["gateway", "status"], 0).contains("4 messages in quarantine"));

    assert_eq!(quarantined_ids(weir, &[&topic]), failed);
    let path = format!("/weir/v1/quarantine?topic={topic}&limit=1");
    let first = weir.get(&path);
    let second = weir.get(&format!("{path}&after={}", first["next"].as_str().unwrap()));
    assert_eq!(column([&first, &second], "/messages/0/id"), failed);
    assert_eq!(second["next"], Value::Null, "only duplicates follow");

    let shown = json(weir, &["quarantine", "show", &topic, failed[1], "-s", "s"]);
    let fields = ["/topic", "/id", "/class", "/kind", "/message/key", "/message/payload"];
    let expected = [&topic, failed[1], MISBEHAVING, "error", "k", "error"];
    assert_eq!(fields.map(|field| column([&shown], field).concat()), expected, "{shown}");
    assert_eq!((&shown["times"], &shown["message"]["properties"]), (&json!(2), &json!({ "do": "error" })));
    assert!(shown["reason"].as_str().unwrap().contains(FAILURE), "{shown}");
    let original = json(weir, &["message", "peek", &topic, failed[1]])["messages"][0].take();
    for field in ["producer", "sequence-id", "publish-time"] {
        assert_eq!(shown["message"][field], original[field], "{field}");
    }
    assert_eq!(shown["decoded"]["messages"], json!([original]));
    let entry = failed[0].strip_suffix(":1").unwrap();
    check_fails(weir, &["quarantine", "show", &topic, entry, "-s", "s"], &failed.join(", "));
    check_fails(weir, &["quarantine", "show", &topic, &ids[0], "-s", "s"], "is not quarantined");
    check_fails(weir, &["quarantine", "release", &topic, &ids[0], "-s", "s"], "is not quarantined");
    assert_eq!(backlog(), 4, "only dropping should acknowledge");

    // This leaves holes in the backlog, one of them at its end.
    let drop = ["quarantine", "drop", &topic, failed[1], "-s", "s"];
    assert_eq!((json(weir, &drop), backlog()), (json!({ "messages": 1 }), 2));
    assert_eq!(quarantined_ids(weir, &[&topic, "-s", "s"]), [failed[0]]);
    check_fails(weir, &drop, "is not quarantined");

    setup.client(&format!("consume\tas=operator\ttopic={letters}\tsubscription=weir-quarantine"));
    let drop_all = ["quarantine", "drop", &topic, "-s", "s", "--all"];
    assert_eq!(quarantined_ids(&setup.weir, &[&topic]), [failed[0]], "a consumer should not prevent listing");
    check_fails(&setup.weir, &drop_all, "has a consumer");
    setup.client("close\tas=operator");
    assert_eq!(json(&setup.weir, &drop_all), json!({ "messages": 1 }));
    assert_eq!(setup.cluster.backlog(&letters, "weir-quarantine"), 0);
    assert_eq!(quarantined_ids(&setup.weir, &[&topic]), [""; 0]);
    wait_for_gauge(&setup.weir, 0);
    assert!(!command(&setup.weir, &["gateway", "status"], 0).contains("in quarantine"));
}

/// Both subscriptions have the dead-letter topic `a-b-c-WEIR-DLQ`.
#[test]
fn quarantine_separates_subscriptions_and_joins_chunks_and_partitions() {
    let mut setup = Setup::start("tools-letters", MISBEHAVING, "misbehaving");
    let (chunked, partitioned, letters) =
        (setup.topic("a"), setup.topic("a-b"), setup.topic("a-b-c-WEIR-DLQ"));
    let _ = setup.cluster.call("PUT", &format!("{}/partitions", topic_path(&partitioned)), &json!(2)).ok();
    let partitions = [0, 1].map(|index| format!("{partitioned}-partition-{index}"));
    setup.weir.bind(&chunked, "b-c", MISBEHAVING, &Value::Null, "withhold");
    setup.weir.bind(&partitioned, "c", MISBEHAVING, &Value::Null, "withhold");
    setup.client(&format!("consume\tas=chunks\ttopic={chunked}\tsubscription=b-c"));
    setup.subscribe(&partitioned, "c");
    for partition in &partitions {
        setup.publish(partition, "1", "do", &["error"]);
        setup.cluster.wait_for_backlog(partition, "c", 0);
    }
    setup.publish_chunked(&chunked, "error");
    setup.cluster.wait_for_backlog(&chunked, "b-c", 0);
    let (weir, backlog) = (&setup.weir, || setup.cluster.backlog(&letters, "weir-quarantine"));
    assert_eq!(backlog(), 5);

    let listed = json(weir, &["quarantine", "list", &partitioned]);
    assert_eq!(column(listed.as_array().unwrap(), "/topic"), partitions);
    let second = listed[1]["id"].as_str().unwrap();
    assert_eq!(quarantined_ids(weir, &[&partitions[1]]), [second]);
    assert_eq!(json(weir, &["quarantine", "show", &partitioned, second, "-s", "c"])["topic"], partitions[1]);
    check_fails(weir, &["quarantine", "show", &partitions[0], second, "-s", "c"], "has no partition 1");
    let ids = quarantined_ids(weir, &[&chunked]);
    assert_eq!(ids.len(), 1, "{ids:?}");
    let sample = json(weir, &["quarantine", "show", &chunked, &ids[0], "-s", "b-c", "--as-sample"]);
    assert!(sample["payload"] == "x".repeat(150_000), "the sample should have all chunks");

    let dropped = json(weir, &["quarantine", "drop", &chunked, &ids[0], "-s", "b-c"]);
    assert_eq!((dropped, backlog()), (json!({ "messages": 1 }), 2));
    let dropped = json(weir, &["quarantine", "drop", &chunked, "-s", "b-c", "--all"]);
    assert_eq!((dropped, backlog()), (json!({ "messages": 0 }), 2));
    let dropped = json(weir, &["quarantine", "drop", &partitioned, "-s", "c", "--all"]);
    assert_eq!((dropped, backlog()), (json!({ "messages": 2 }), 0));
}

#[test]
fn replay_reads_the_cluster_from_the_start_an_id_or_a_time() {
    let mut setup = Setup::start("tools-replay", MISBEHAVING, "misbehaving");
    let topic = setup.topic("t");
    setup.subscribe(&topic, "keep");
    setup.client("close\tas=c");
    let _ = put_candidate(&setup.weir, MISBEHAVING, &artifacts::accepting(MISBEHAVING)).ok();
    // Returns the number of messages, and the ids of those that the active version rejects.
    let replay = |weir: &Weir, options: &[&str]| {
        let lines =
            json_lines(weir, &[&["extension", "replay", MISBEHAVING, "--topic", &topic], options].concat());
        let end = lines.last().unwrap();
        assert_eq!(end["unreadable"], 0, "{end}");
        (end["diff"]["messages"].as_u64().unwrap(), column(&lines, "/difference/id"))
    };
    assert_eq!(replay(&setup.weir, &[]), (0, Vec::new()));

    // More messages than a reader has permits, and than a replay evaluates at once.
    let actions: Vec<_> = (0..1500).map(|n| if n % 700 == 1 { "reject" } else { "accept" }).collect();
    let ids = setup.publish(&topic, "100", "do", &actions);
    let mut rejected = [1, 701, 1401].map(|n| ids[n].clone()).to_vec();
    let time = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let between = time().to_string();
    rejected.extend(setup.publish(&topic, "1", "do", &["reject"]));
    // The filter reads the payload, so the chunks must be assembled.
    setup.publish_chunked(&topic, "hash");

    let weir = &setup.weir;
    assert_eq!(replay(weir, &[]), (1502, rejected.clone()));
    assert_eq!(replay(weir, &["--count", "2"]), (2, rejected[..1].to_vec()));
    assert_eq!(replay(weir, &["--from", &ids[700]]), (802, rejected[1..].to_vec()));
    assert_eq!(replay(weir, &["--from", &between]), (2, rejected[3..].to_vec()));
    assert_eq!(replay(weir, &["--from", "1"]).0, 1502);
    assert_eq!(replay(weir, &["--from", &(time() + 60_000).to_string()]).0, 0);
    assert_eq!(replay(weir, &["--from", "999999999:0"]).0, 0);
    weir.bind(&topic, "keep", MISBEHAVING, &Value::Null, "withhold");
    assert_eq!(replay(weir, &["-s", "keep"]), (1502, rejected));
    assert_eq!(setup.cluster.backlog(&topic, "keep"), 15 + 1 + 3, "a replay should acknowledge nothing");

    let partitioned = setup.topic("p");
    let _ = setup.cluster.call("PUT", &format!("{}/partitions", topic_path(&partitioned)), &json!(2)).ok();
    for missing in [setup.topic("typo"), partitioned] {
        check_fails(
            weir,
            &["extension", "replay", MISBEHAVING, "--topic", &missing],
            "name one of its partitions",
        );
        assert!(!setup.topics().contains(&missing), "a replay should not create {missing}");
    }
}

#[test]
fn why_combines_this_instance_with_the_cluster() {
    let mut setup = Setup::start("tools-why", MISBEHAVING, "misbehaving");
    // Pulsar encodes this name in its URLs and statistics.
    let (topic, subscription) = (setup.topic("t"), "a b/c*");
    let other = start_gateway(setup.cluster, MISBEHAVING, &artifacts::read("misbehaving", Form::Component));
    for weir in [&setup.weir, &other] {
        weir.bind(&topic, subscription, MISBEHAVING, &Value::Null, "withhold");
    }
    setup.subscribe(&topic, subscription);
    let ids = setup.publish(&topic, "1", "do", &["reject", "error"]);
    setup.cluster.wait_for_backlog(&topic, subscription, 0);
    let batch = setup.publish(&topic, "2", "do", &["reject", "accept"]);
    assert_eq!(setup.receive(), "accept");
    let (weir, why) = (&setup.weir, ["message", "why", &topic, "-s", subscription]);

    for (id, here, elsewhere, outcome) in [
        (&ids[0], "rejected", "done", "rejected"),
        (&ids[1], "quarantined", "quarantined", "withheld"),
        (&batch[0], "rejected", "backlog", "rejected"),
        (&batch[1], "backlog", "backlog", "accepted"),
    ] {
        let own = json(weir, &[&why[..], &[id]].concat());
        assert_eq!(
            (&own["state"], &own["decisions"][0]["outcome"]),
            (&json!(here), &json!(outcome)),
            "{own}"
        );
        assert_eq!(
            (&own["id"], &own["stored"], &own["filters"]),
            (&json!(id), &json!(true), &json!([MISBEHAVING]))
        );
        let foreign = json(&other, &[&why[..], &[id]].concat());
        assert_eq!((&foreign["state"], &foreign["decisions"]), (&json!(elsewhere), &json!([])), "{foreign}");
        assert_eq!(foreign["again"]["decision"]["outcome"], outcome, "{foreign}");
    }
    let text = command(&other, &[&why[..], &[&ids[0]]].concat(), 0);
    for part in ["another gateway instance may have decided", MISBEHAVING, "no decision is recorded"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    check_fails(
        weir,
        &[&why[..], &[batch[0].strip_suffix(":0").unwrap()]].concat(),
        "is a batch of 2 messages",
    );
    check_fails(weir, &[&why[..], &["999999999:0"]].concat(), "its last message is");
    check_fails(weir, &["message", "why", &topic, &ids[0], "-s", "typo"], "subscription typo does not exist");
    assert_eq!(json(weir, &[&why[..], &["0:999999"]].concat())["stored"], false);
    let parts = setup.topic("parts");
    let _ = setup.cluster.call("PUT", &format!("{}/partitions", topic_path(&parts)), &json!(2)).ok();
    check_fails(weir, &["message", "why", &parts, "1:0", "-s", "s"], "expected ledger:entry:partition");

    weir.bind(&topic, subscription, "demo.Missing", &Value::Null, "withhold");
    let held = setup.publish(&topic, "1", "do", &["accept"]);
    wait::until("the pause to be reported", || {
        let text = command(weir, &[&why[..], &[&held[0]]].concat(), 0);
        let pause = text.split_once("delivery is paused on this instance").map(|(_, reason)| reason);
        if pause.is_some_and(|reason| reason.contains("demo.Missing")) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn trace_shadow_mode_and_rollback_see_the_gateways_traffic() {
    let mut setup = Setup::start("tools-rollout", SWAP, "odd");
    let even = artifacts::read("even", Form::Component);
    let (topic, odd) = (setup.topic("t"), setup.weir.active_checksum(SWAP));
    command(&setup.weir, &["filter", "bind", "--topic", &topic, "-s", "s", SWAP], 0);
    setup.subscribe(&topic, "s");
    setup.client(&format!("produce\tas=p\ttopic={topic}"));
    let mut next = 0;
    // Each odd number must arrive once and in order, whichever version is active.
    let mut exchange = |setup: &mut Setup| {
        for n in [next, next + 1] {
            setup.client(&format!("send\tas=p\tpayload={n}\t.n={n}"));
        }
        assert_eq!(setup.receive(), (next + 1).to_string());
        next += 2;
    };

    let _ = put_candidate(&setup.weir, SWAP, &even).ok();
    exchange(&mut setup);
    let diff = wait::until("both messages to be compared", || {
        let diff = json(&setup.weir, &["extension", "diff", SWAP]);
        if diff["messages"] == 2 { Ok(diff) } else { Err(diff) }
    });
    let accepted = setup.client("identify\tpayload=1")["id"].strip_suffix(":-1").unwrap().to_owned();
    assert_eq!(diff["agreements"], 0, "{diff}");
    assert!(column(diff["last"].as_array().unwrap(), "/id").contains(&accepted), "{accepted}: {diff}");

    let mut trace = Some(setup.weir.start_command(&["filter", "trace", "--topic", &topic, "-n", "2"]));
    let output = wait::until("two decisions to be printed", || {
        // The command sees no decision made before it attaches.
        exchange(&mut setup);
        trace.take_if(RunningCommand::has_exited).map(RunningCommand::end).ok_or("still running")
    });
    let text = String::from_utf8_lossy(&output.stdout);
    for part in ["accepted", "rejected", &format!("{topic}, subscription s: {SWAP}")] {
        assert!(text.contains(part), "{part} is not in {output:?}");
    }

    let _ = setup.weir.register(SWAP, &artifacts::trapping(SWAP)).ok();
    assert_ne!(setup.weir.active_checksum(SWAP), odd, "the faulty version should pass validation");
    wait::until("the faulty version to be rolled back", || {
        (0..5).for_each(|_| exchange(&mut setup));
        if setup.weir.active_checksum(SWAP) == odd { Ok(()) } else { Err("it is active") }
    });
    exchange(&mut setup);
    let shown = command(&setup.weir, &["extension", "show", SWAP], 0);
    assert!(shown.contains("last failure: trap"), "{shown}");
}

#[test]
fn client_commands_work_and_broker_commands_say_why_they_do_not() {
    let setup = Setup::start("tools-commands", SWAP, "odd");
    let (weir, topic) = (&setup.weir, setup.topic("t"));
    command(weir, &["filter", "bind", "--topic", &topic, SWAP], 0);
    assert!(command(weir, &["filter", "list"], 0).contains(&topic));
    let _ = setup.cluster.call("PUT", &topic_path(&topic), &Value::Null).ok();
    let _ =
        setup.cluster.call("PUT", &format!("{}/subscription/keep", topic_path(&topic)), &Value::Null).ok();
    let mut produce = weir.start_command(&["produce", &topic, "--json"]);
    for n in 1..=4 {
        produce.write_line(&json!({ "payload": n, "properties": { "n": n.to_string() } }).to_string());
    }
    let output = produce.end();
    assert!(output.status.success(), "{output:?}");
    let consume = |subscription| ["consume", &topic, "--from-start", "-n", "2", "-s", subscription];
    assert_eq!(command(weir, &consume("filtered"), 0), "1\n3\n");
    command(weir, &["filter", "unbind", "--topic", &topic], 0);
    assert_eq!(command(weir, &consume("unfiltered"), 0), "1\n2\n");

    command(weir, &["filter", "bind", "--topic", &topic, "demo.Missing"], 0);
    let note = weir.start_command(&consume("paused")).next_stderr_line();
    assert!(note.contains("delivery is paused") && note.contains("demo.Missing"), "{note}");

    for arguments in [
        &["create", &topic][..],
        &["create", &topic, "--partitions", "2"],
        &["stats", &topic],
        &["set", &topic, "-p", "a=b"],
        &["offload-status", &topic],
        &["delete", &topic],
    ] {
        check_fails(weir, &[&["topic"], arguments].concat(), "needs the embedded broker");
    }
}

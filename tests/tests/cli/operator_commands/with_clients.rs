//! `weir message`, `weir subscription` and `weir listing`.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::{PulsarCluster, topic_path};
use weir_tests::python;
use weir_tests::stock::{self, Client};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;
use crate::extensions::shadow::with_clients::command;

const LISTER: &str = "demo.TenantLister";

/// A weir in either mode, and a namespace of its own.
pub(crate) struct Site {
    pub(crate) weir: Weir,
    pub(crate) cluster: Option<&'static PulsarCluster>,
    pub(crate) namespace: String,
}

impl Site {
    pub(crate) fn embedded() -> Self {
        let home = Home::new().set("storage.max-entries-per-ledger=3").set("storage.min-ledger-age=0s");
        Self { weir: home.start(), cluster: None, namespace: "public/default".into() }
    }

    pub(crate) fn topic(&self, local: &str) -> String {
        format!("persistent://{}/{local}", self.namespace)
    }

    /// Creates something at a path below the namespace's topics, with Pulsar's admin API.
    #[track_caller]
    fn put(&self, path: &str, body: &Value) {
        let path = topic_path(&self.topic(path));
        let _ =
            self.cluster.map_or_else(|| self.weir.put(&path, body), |it| it.call("PUT", &path, body)).ok();
    }

    /// Creates a topic with two partitions, and the subscription `keep`, which retains its messages.
    pub(crate) fn create_partitioned(&self, local: &str) -> String {
        self.put(&format!("{local}/partitions"), &json!(2));
        self.put(&format!("{local}/subscription/keep"), &json!({ "ledgerId": -1, "entryId": -1 }));
        self.topic(local)
    }

    /// Runs a command whose arguments contain no spaces. Returns its output, or its error if `code` is not 0.
    #[track_caller]
    pub(crate) fn run(&self, line: &str, code: i32) -> String {
        command(&self.weir, &line.split_whitespace().collect::<Vec<_>>(), code)
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"), 0)).unwrap()
    }

    #[track_caller]
    pub(crate) fn refuses(&self, line: &str, reason: &str) {
        let error = self.run(line, 1);
        assert!(error.contains(reason), "{line}: {error}");
    }
}

/// Returns one field of each item of an array.
fn each(items: &Value, field: &str) -> Value {
    items.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

pub(crate) fn check_messages(site: &Site) {
    let mut client = Driver::start(Client::Python, &site.weir.service_url());
    let topic = site.create_partitioned("orders");
    let search = |verb: &str, options: &str| site.json(&format!("message {verb} {topic} {options}"));
    let payloads = |verb, options| each(&search(verb, options)["messages"], "payload");
    assert_eq!(payloads("peek", ""), json!([]));
    for (partition, options, numbers) in
        [(1, "", 0..12), (0, "\tbatch=4\tcompression=lz4", 12..24), (1, "", 24..26)]
    {
        let messages: Vec<_> =
            numbers.map(|n| format!("m{n}\tkey=k{n}\t.tens={}\t.odd=a,b={}", n / 10, n % 2)).collect();
        client.publish(&format!("{topic}-partition-{partition}"), options, &messages);
    }
    assert_eq!(payloads("peek", "-n 100"), (0..26).map(|n| format!("m{n}")).collect::<Value>());
    assert_eq!(payloads("peek", "-n 3"), json!(["m23", "m24", "m25"]));
    assert_eq!(payloads("find", "--key k1"), json!(["m1"]));
    assert_eq!(payloads("find", "--payload m1 -n 2"), json!(["m18", "m19"]));
    assert_eq!(payloads("find", "-p tens=2 -p odd=a,b=1"), json!(["m21", "m23", "m25"]));
    let none = search("find", "--key k1 --payload m2");
    assert_eq!((&none["messages"], &none["scanned"]), (&json!([]), &json!(26)));
    assert!(search("peek", "-n 1")["scanned"].as_u64().unwrap() < 26, "only the end is read");

    let table = site.run(&format!("message find {topic} --key k14"), 0);
    let id = table.lines().nth(1).unwrap().split(' ').next().unwrap();
    assert!(id.ends_with(":0:2"), "{table}");
    assert_eq!(site.json(&format!("message why {topic} {id} -s keep"))["stored"], true);
    check_peek_by_id(site, &topic, id);
    site.refuses(&format!("message peek {topic}x"), "does not exist");
    site.refuses(&format!("message peek {topic} -n 10001"), "expected 1 to 10000");

    let large = "x".repeat(150_000);
    client.publish(&topic, "\tchunked=true", &[&large]);
    assert!(payloads("peek", "-n 2") == json!(["m25", large]));

    let mut java = stock::schemas(&site.weir.service_url());
    let typed = site.create_partitioned("typed");
    java.request(&format!("send\t{typed}\tavro\t7")).unwrap();
    let found = site.json(&format!("message peek {typed}"));
    assert_eq!(found["messages"][0]["payload"], json!({ "base64": "Dg==" }));
    assert_eq!(
        (&found["messages"][0]["schema-version"], &found["schemas"][0]["type"]),
        (&json!(0), &json!("AVRO"))
    );
    assert!(site.run(&format!("message peek {typed}"), 0).contains(r#"{"amount":7}"#));
    check_sample_and_paths(site, &typed, found["messages"][0]["id"].as_str().unwrap());
}

/// `id` is that of `m14`, the third message of a batch on partition 0.
fn check_peek_by_id(site: &Site, topic: &str, id: &str) {
    let peek =
        |arguments: &str| each(&site.json(&format!("message peek {arguments}"))["messages"], "payload");
    let entry = id.strip_suffix(":0:2").unwrap();
    assert_eq!(peek(&format!("{topic} {id}")), json!(["m14"]));
    assert_eq!(peek(&format!("{topic}-partition-0 {entry}:-1:2")), json!(["m14"]));
    assert_eq!(peek(&format!("{topic} {entry}:0")), json!(["m12", "m13", "m14", "m15"]));
    site.refuses(&format!("message peek {topic} {entry}"), "has 2 partitions, but message ID");
    site.refuses(&format!("message peek {topic} {entry}:0:4"), "the topic does not store it");

    // The index is the producer's, even if a required binding hides earlier messages of the batch.
    site.run(&format!("filter bind --required hide-k12 --topic {topic} --cel key!='k12'"), 0);
    assert_eq!(peek(&format!("{topic} {id} --as analyst")), json!(["m14"]));
    site.refuses(
        &format!("message peek {topic} {entry}:0:0 --as analyst --as-sample"),
        "a required binding hides it",
    );
    site.run("filter unbind --required hide-k12", 0);
}

/// `id` is that of an Avro message whose amount is 7.
fn check_sample_and_paths(site: &Site, topic: &str, id: &str) {
    const CLASS: &str = "demo.Amount";
    let (artifact, directory) =
        (artifacts::rejecting_with_path(CLASS, "amount"), site.weir.home().directory());
    let [filter, samples] = ["amount.wasm", "samples.jsonl"].map(|name| directory.join(name));
    let sample = site.run(&format!("message peek {topic} {id} --as-sample"), 0);
    assert!(sample.contains(r#""payload":{"amount":7}"#), "{sample}");
    std::fs::write(&filter, &artifact).unwrap();
    std::fs::write(&samples, sample).unwrap();
    let tried = site.run(&format!("try {} --input {}", filter.display(), samples.display()), 0);
    assert!(tried.starts_with("line 1  reject  {\"amount\":7}\n    payload.amount = 7\n"), "{tried}");

    let _ = site.weir.register(CLASS, &artifact).ok();
    let shown = site.run(&format!("extension show {CLASS}"), 0);
    assert!(shown.lines().any(|line| line.split_whitespace().eq(["reads", "payload.amount"])), "{shown}");
    site.weir.bind(topic, "keep", CLASS, &Value::Null, "withhold");
    let why = format!("message why {topic} {id} -s keep");
    assert_eq!(site.json(&why)["paths"], json!([{ "class": CLASS, "values": [["payload.amount", "7"]] }]));
    assert!(site.run(&why, 0).contains("demo.Amount now reads:\n    payload.amount = 7\n"));
}

pub(crate) fn check_subscriptions(site: &Site) {
    let mut client = Driver::start(Client::Python, &site.weir.service_url());
    let topic = site.create_partitioned("events");
    let list = || site.json(&format!("subscription list {topic}"));
    let expect = |field, expected: Value| {
        wait::until(&format!("{field} {expected}"), || match list() {
            all if each(&all, field) == expected => Ok(()),
            all => Err(all),
        });
    };
    // A wrong filter rejects everything.
    site.run(&format!("filter bind --topic {topic} -s s --cel key=='typo'"), 0);
    client.subscribe(&topic, "s", "");
    client.publish(&format!("{topic}-partition-0"), "", &["a\tkey=k", "b\tkey=k"]);
    client.publish(&format!("{topic}-partition-1"), "", &["c\tkey=other"]);
    expect("backlog", json!([3, 0]));
    expect("filters", json!([[], ["weir.Cel"]]));
    site.refuses(&format!("subscription delete {topic} -s s"), "has connected consumers");

    site.run(&format!("filter bind --topic {topic} -s s --cel key=='k'"), 0);
    site.run(&format!("subscription rewind {topic} -s s"), 0);
    client.consume("s", &["a", "b"]);
    expect("backlog", json!([3, 0]));
    client.run("close\tas=s");
    expect("consumers", json!([0, 0]));

    let found = site.json(&format!("message find {topic} --payload b"));
    let id = found["messages"][0]["id"].as_str().unwrap();
    for (to, backlog) in [(id, 1), ("1h", 3), (&format!("{id} --force"), 2), ("latest", 0)] {
        site.run(&format!("subscription rewind {topic} -s s --to {to}"), 0);
        expect("backlog", json!([3, backlog]));
    }
    for (options, reason) in [
        ("-s keep --to 99999999:0:0", "stores no message"),
        ("-s keep --to 1ms", "would skip unacknowledged"),
        (&format!("-s keep --to {id}"), "would skip unacknowledged"),
        ("-s keep --to 1:0", "does not name a partition"),
        ("-s keep --to 2999-01-01", "in the future"),
        ("-s nobody", "subscription nobody does not exist"),
    ] {
        site.refuses(&format!("subscription rewind {topic} {options}"), reason);
    }
    site.run(&format!("subscription rewind {topic} -s keep --to 0"), 2);
    site.refuses(&format!("subscription delete {topic} -s .."), "does not exist");
    site.refuses(&format!("subscription list {topic}x"), "does not exist");
    site.run(&format!("subscription delete {topic} -s s"), 0);
    expect("backlog", json!([3]));
    let actions = each(&site.weir.get("/weir/v1/audit?limit=2"), "action");
    assert_eq!(actions, json!(["subscription.rewind", "subscription.delete"]));

    client.subscribe(&topic, "busy", "\t.weir.filter=cel:true");
    expect("consumer-filter", json!(["cel:true", null]));
    site.run(&format!("subscription delete {topic} -s busy --force"), 0);
}

pub(crate) fn check_end_of_pause(site: &Site) {
    let topic = &site.create_partitioned("paused");
    let create = || site.put("paused/subscription/held", &json!({ "ledgerId": -1, "entryId": -1 }));
    let is_paused = || site.run(&format!("subscription list {topic}"), 0).contains("held is paused");
    let warning = |line: &str| {
        let output = site.weir.command(&Vec::from_iter(line.split(' ')));
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    create();
    site.run(&format!("subscription pause {topic} -s held"), 0);
    let resumed = warning(&format!("subscription resume {topic}-held-RETRY -s held"));
    assert!(resumed.contains("it stays paused"), "{resumed}");

    let arguments = [&site.weir.service_url(), topic.as_str(), "held", "--count", "0", "--unsubscribe"];
    assert_eq!(python::start("consume.py", &arguments).rest()[0]["subscribed"], true);
    site.refuses(&format!("subscription delete {topic} -s held"), "does not exist");
    create();
    assert!(is_paused(), "an unsubscribe keeps the pause");
    assert_eq!(warning(&format!("subscription delete {topic}-partition-0 -s held")), "");
    assert!(is_paused(), "the other partition still has the subscription");

    let deleted = warning(&format!("subscription delete {topic} -s held"));
    assert!(deleted.contains("the pause of the subscription has ended"), "{deleted}");
    create();
    assert!(!is_paused());
}

#[test]
fn embedded_pause_ends_with_the_deletion_of_its_subscription() {
    check_end_of_pause(&Site::embedded());
}

#[test]
fn embedded_messages_are_found_and_subscriptions_rewound() {
    let site = Site::embedded();
    check_messages(&site);
    check_subscriptions(&site);
}

/// Switches the lister of `site` while a pattern consumer uses `other`, or else the same instance.
pub(crate) fn check_lister(mut site: Site, other: Option<&Weir>, consumer_options: &str) {
    let artifact = artifacts::read("tenant-lister", Form::Component);
    let url = other.unwrap_or(&site.weir).service_url();
    let mut client = Driver::start(Client::Java("4.2.4"), &url);
    let [by_team, by_owner] = ["team", "owner"].map(|name| {
        site.put(name, &json!({ name: "red" }));
        client.publish(&site.topic(name), "", &[name]);
        json!([site.topic(name)])
    });
    let seen = |site: &Site, client| {
        site.json(&format!("listing try {} {client}", site.namespace))["topics"].clone()
    };
    site.run(r#"extension configure weir.PropertyEquality {"client-keys":["team"]}"#, 0);
    client.run(&format!(
        "consume\tas=c\tpattern={}\tsubscription=c\t.team=red{consumer_options}",
        site.topic(".*")
    ));
    client.consume("c", &["team"]);

    site.refuses(&format!("listing use {LISTER}"), "is not registered");
    let _ = site.weir.register(LISTER, &artifact).ok();
    site.refuses("listing use weir.Tag", "is not a lister");
    site.refuses(&format!(r#"listing use {LISTER} --config {{"rules":5}}"#), "rules");
    assert_eq!(seen(&site, "-p team=red"), by_team);

    let config = json!({ "rules": [{ "property": "team", "topic_property": "owner" }] });
    site.run(&format!("listing use {LISTER} --config {config}"), 0);
    client.consume("c", &["owner"]);
    site.refuses(&format!("extension remove {LISTER}"), "in use");
    site.weir = site.weir.kill().start();
    assert_eq!(seen(&site, "-p team=red"), by_owner);
    assert_eq!(seen(&site, "-p team=red --pattern .*/team"), json!([]));
    site.run(&format!(r#"listing use {LISTER} --config {{"role_property":"owner"}}"#), 0);
    assert_eq!([seen(&site, "--role red"), seen(&site, "--role blue")], [by_owner, json!([])]);

    assert_eq!(site.json("listing reset")["class"], "weir.PropertyEquality");
    site.weir = site.weir.kill().start();
    assert_eq!(seen(&site, "-p team=red"), by_team);
    assert_eq!(
        each(&site.weir.get("/weir/v1/audit?limit=2"), "action"),
        json!(["lister.use", "lister.reset"])
    );
    wait::until("the reset", || match other.unwrap_or(&site.weir).get("/weir/v1/listing/lister") {
        lister if lister["origin"] == "file" => Ok(()),
        lister => Err(lister),
    });
}

#[test]
fn watch_follows_the_chosen_lister() {
    check_lister(Site::embedded(), None, "\tperiod=3600");
}

//! The gateway's quarantine under a namespace's policies, its release to a topic, and warnings about bindings.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{self, Connection, Fields, kind};
use weir_tests::pulsar_cluster::{PulsarCluster, TOKEN_KEY, sign, topic_path};
use weir_tests::security::{Login, SUPERUSER, Secrets, setting};
use weir_tests::stock::{self, Client};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;
use crate::extensions::shadow::with_clients::command;

const FILTER: &str = "payload.amount > 0";
const GOOD: &str = r#"{"amount":1}"#;
const LETTERS: &str = "t-s-WEIR-DLQ";

/// A gateway, and a namespace with the topic `t` and its subscription `s`.
struct Fixture {
    cluster: &'static PulsarCluster,
    weir: Weir,
    namespace: String,
}

impl Fixture {
    fn start(name: &str, configure: impl FnOnce(Home) -> Home) -> Self {
        let cluster = PulsarCluster::shared();
        let weir = configure(cluster.gateway()).start();
        let fixture = Self { cluster, weir, namespace: cluster.create_namespace(name) };
        fixture.call("PUT", "t/subscription/s", &Value::Null);
        fixture
    }

    fn topic(&self, name: &str) -> String {
        format!("persistent://{}/{name}", self.namespace)
    }

    #[track_caller]
    fn call(&self, method: &str, path: &str, body: &Value) {
        let _ = self.cluster.call(method, &topic_path(&self.topic(path)), body).ok();
    }

    /// Sets policies of the namespace, which are given by their paths.
    #[track_caller]
    fn set_policies(&self, policies: &Value) {
        for (path, body) in policies.as_object().unwrap() {
            let _ = self
                .cluster
                .call("POST", &format!("/admin/v2/namespaces/{}/{path}", self.namespace), body)
                .ok();
        }
    }

    /// Waits until a policy of the dead-letter topic has a value.
    #[track_caller]
    fn expect_policy(&self, resource: &str, pointer: &str, expected: i64) {
        let path = format!("{}/{resource}?applied=true", topic_path(&self.topic(LETTERS)));
        wait::until(&format!("{resource} to be {expected}"), || {
            let value = self.cluster.get(&path);
            if value.pointer(pointer) == Some(&json!(expected)) { Ok(()) } else { Err(value) }
        });
    }

    fn client(&self, client: Client) -> Driver {
        Driver::start(client, &self.weir.service_url())
    }

    /// Binds an expression to `s`, and returns the warnings.
    fn bind(&self, expression: &str) -> String {
        bind(&self.weir, &["--topic", &self.topic("t"), "-s", "s", "--cel", expression])
    }

    /// Has a bad payload quarantined between two good ones.
    fn quarantine(&self, client: &mut Driver, bad: &str) {
        client.publish(&self.topic("t"), "", &[GOOD, bad, GOOD]);
        client.consume("s", &[GOOD; 2]);
        self.cluster.wait_for_backlog(&self.topic("t"), "s", 0);
    }

    fn quarantined(&self) -> Vec<String> {
        let page = self.weir.get(&format!("/weir/v1/quarantine?topic={}", self.topic("t")));
        page["messages"].as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect()
    }

    #[track_caller]
    fn release(&self, to: &str, options: &[&str], exit_code: i32, expected: &str) {
        let arguments = ["quarantine", "release", &self.topic("t"), "-s", "s", "--to", &self.topic(to)];
        let printed = command(&self.weir, &[&arguments, options].concat(), exit_code);
        assert!(printed.contains(expected), "{printed}");
    }
}

/// Runs `weir filter bind`, and returns its warnings.
fn bind(weir: &Weir, arguments: &[&str]) -> String {
    let output = weir.command(&[&["filter", "bind"], arguments].concat());
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// For tests in which the filter fails on most messages.
fn without_retries(home: Home) -> Home {
    home.set("broker.quarantine-after=1")
}

#[test]
fn quarantine_works_in_a_strict_namespace_and_does_not_expire() {
    let fixture = Fixture::start("letters-strict", |home| home);
    let mut client = fixture.client(Client::Python);
    fixture.call("PUT", "out/subscription/out", &Value::Null);
    // With transactions on, a broker loads no topic unless it may read this one exclusively.
    let snapshots = "__transaction_buffer_snapshot";
    let _ = fixture.cluster.stats(&fixture.topic(snapshots));
    fixture.call("POST", &format!("{snapshots}/subscriptionTypesEnabled"), &json!(["Exclusive"]));
    fixture.set_policies(&json!({
        "autoTopicCreation": { "allowAutoTopicCreation": false },
        "autoSubscriptionCreation": { "allowAutoSubscriptionCreation": false },
        "subscriptionTypesEnabled": ["Key_Shared"],
        "messageTTL": 600,
        "subscriptionExpirationTime": 10,
        "backlogQuota": { "limitSize": 100_000, "policy": "consumer_backlog_eviction" },
        "backlogQuota?backlogQuotaType=message_age": { "limitTime": 600, "policy": "consumer_backlog_eviction" },
        "deduplication": true,
        "schemaValidationEnforced": true,
        "maxProducersPerTopic": 1,
        "maxConsumersPerTopic": 1,
        "maxSubscriptionsPerTopic": 1,
    }));
    assert!(!fixture.bind(FILTER).contains(LETTERS));
    client.subscribe(&fixture.topic("t"), "s", "\ttype=key-shared");
    fixture.quarantine(&mut client, "first");
    for policy in ["messageTTL", "subscriptionExpirationTime", "maxProducers", "maxSubscriptionsPerTopic"] {
        fixture.expect_policy(policy, "", 0);
    }
    fixture.expect_policy("backlogQuotaMap", "/destination_storage/limitSize", -1);
    fixture.expect_policy("backlogQuotaMap", "/message_age/limitTime", -1);
    fixture.quarantine(&mut client, "same producer");
    fixture.cluster.unload(&fixture.topic(LETTERS));
    fixture.quarantine(&mut client, "new producer");

    fixture.release("typo", &["--all"], 1, "does not exist");
    fixture.release("out", &["--all"], 0, "3 messages");
    client.subscribe(&fixture.topic("out"), "out", "\ttype=key-shared");
    client.consume("out", &["first", "same producer", "new producer"]);
    assert_eq!(fixture.quarantined(), [""; 0]);
}

#[test]
fn release_publishes_one_copy_with_its_key_properties_and_chunks() {
    let fixture = Fixture::start("letters-release", without_retries);
    let (mut client, topic) = (fixture.client(Client::Java("4.2.4")), fixture.topic("t"));
    fixture.set_policies(&json!({ "deduplication": true }));
    fixture.call("PUT", &format!("{LETTERS}/partitions"), &json!(2));
    fixture.call("PUT", "out/partitions", &json!(3));
    // Retains the topic's messages for the rewind.
    fixture.call("PUT", "t/subscription/other", &Value::Null);
    fixture.bind(FILTER);
    let large = "x".repeat(150_000);
    client.publish(
        &topic,
        "\tbatch=3\tcompression=lz4",
        &[GOOD, "a", "b\tkey=order-18\t.p=1\t.REAL_TOPIC=own"],
    );
    client.publish(&topic, "\tchunked=true", &[&large, GOOD]);
    for copies in [1, 2] {
        fixture.call("POST", "t/subscription/s/resetcursor/0", &Value::Null);
        client.subscribe(&topic, "s", "");
        client.expect("s", &[GOOD; 2]);
        client.run("close\tas=s");
        let letters = fixture.topic(&format!("{LETTERS}-partition-0"));
        fixture.cluster.wait_for_backlog(&letters, "weir-quarantine", 5 * copies);
    }
    let ids = fixture.quarantined();
    assert_eq!(ids.len(), 3, "{ids:?}");
    assert_eq!(fixture.weir.get("/weir/v1/gateway")["subscriptions"][0]["quarantined"], 3);

    fixture.release(LETTERS, &["--all", "--force"], 1, "a quarantine");
    fixture.release("t", &[&ids[0]], 1, "--force");
    fixture.release("t", &[&ids[0], "--force"], 0, "1 message");
    fixture.release("out", &[&ids[0]], 1, "is not quarantined");
    fixture.release("out", &[&ids[1]], 0, "1 message");
    client.subscribe(&fixture.topic("out"), "weir-released", "");
    let released = client.receive("weir-released");
    client.publish(&fixture.topic("out"), "", &["b\tkey=order-18\t.p=1\t.REAL_TOPIC=own"]);
    assert_eq!(released, client.receive("weir-released"), "the partition and all fields should be equal");
    fixture.release("out", &["--all"], 0, "1 message");
    client.expect("weir-released", &[&large]);
    assert_eq!(fixture.quarantined(), [""; 0]);
    assert_eq!(fixture.cluster.backlog(&topic, "other"), 6);
}

#[test]
fn release_registers_schemas_and_keeps_what_the_target_refuses() {
    let fixture = Fixture::start("letters-schemas", without_retries);
    let mut typed = stock::schemas(&fixture.weir.service_url());
    let mut client = fixture.client(Client::Python);
    let mut run = |verb: &str, topic: &str, rest: &str| {
        typed.request(&format!("{verb}\t{}\t{rest}", fixture.topic(topic))).unwrap().unwrap()["said"].clone()
    };
    fixture.set_policies(&json!({ "schemaValidationEnforced": true }));
    fixture.bind("payload.amount > 1 ? payload.missing : false");
    for message in ["avro\t1", "avro-account\t3", "avro\t4", "avro\t1"] {
        run("send", "t", message);
    }
    client.subscribe(&fixture.topic("t"), "s", "");
    fixture.cluster.wait_for_backlog(&fixture.topic("t"), "s", 0);
    run("typed", "texts", "text");
    fixture.release("texts", &["--all"], 1, "released 0 messages, but cannot publish");
    fixture.release("out", &["--all"], 0, "2 messages");
    // The versions are the reverse of those in the original topic.
    let expected = r#"0000000000000000:{"account":"a3","amount":3} 0000000000000001:{"amount":4}"#;
    assert_eq!(run("read", "out", "2"), expected);
}

#[test]
fn release_needs_the_right_to_produce_and_keeps_incomplete_messages() {
    let (secrets, token) = (Secrets::new(), |role: &str| sign(&json!({ "sub": role })));
    secrets.write("secret.key", TOKEN_KEY);
    let secure = |home| secrets.secure(home).acting_with(&token(SUPERUSER));
    let fixture = Fixture::start("letters-rights", secure);
    let (cluster, tenant) = (fixture.cluster, format!("letters-{}", std::process::id()));
    let info = json!({ "adminRoles": ["owner"], "allowedClusters": ["test"] });
    let _ = cluster.call("PUT", &format!("/admin/v2/tenants/{tenant}"), &info).ok();
    let _ = cluster.call("PUT", &format!("/admin/v2/namespaces/{tenant}/n"), &Value::Null).ok();
    for granted in ["t", "unread"] {
        let _ = cluster.call("PUT", &topic_path(&fixture.topic(granted)), &Value::Null);
        fixture.call("POST", &format!("{granted}/permissions/owner"), &json!(["produce"]));
    }

    // The letters of a whole message, and of one whose producer sent only the first of two chunks.
    let [source, letters] = ["t", LETTERS].map(|name| format!("persistent://{tenant}/n/{name}"));
    let _ = cluster
        .call("PUT", &format!("{}/subscription/weir-quarantine", topic_path(&letters)), &Value::Null)
        .ok();
    let mut producer = Connection::open(cluster.brokers[cluster.owner(&letters)].pulsar);
    producer.producer(&letters, 1, 1);
    for (n, more) in [(0, Fields::new().bytes(26, "u").int(27, 2).int(28, 2).int(29, 0)), (1, Fields::new())]
    {
        let mut metadata = Fields::new().bytes(1, "p").int(2, n).int(3, 1);
        let id = format!("1:{n}:-1");
        for (key, value) in [("REAL_TOPIC", &*source), ("REAL_SUBSCRIPTION", "s"), ("ORIGIN_MESSAGE_ID", &id)]
        {
            metadata = metadata.bytes(4, Fields::new().bytes(1, key).bytes(2, value).done());
        }
        assert_eq!(
            producer.publish(1, n, &pulsar::entry_of(metadata.and(more), b"x")).kind,
            kind::SEND_RECEIPT
        );
    }
    for (to, status, reason) in [
        ("other", 403, "produce"),
        ("unread", 422, "it has no subscription"),
        ("t", 422, "released 1 messages, but 1 chunked messages, such as 1:0:-1"),
    ] {
        let path = format!(
            "/weir/v1/quarantine/release?topic={source}&subscription=s&all=true&to={}",
            fixture.topic(to)
        );
        let response = fixture.weir.call_as(&token("owner"), "POST", &path, b"");
        assert!(response.status == status && response.to_string().contains(reason), "{response}");
    }
    assert_eq!(
        [cluster.backlog(&letters, "weir-quarantine"), cluster.backlog(&fixture.topic("t"), "s")],
        [1, 1]
    );
}

#[test]
fn gateway_without_admin_rights_warns_and_uses_automatic_creation() {
    let secrets = Secrets::new();
    let token =
        setting("gateway.pulsar-token-file", &secrets.write("token", sign(&json!({ "sub": "plain" }))));
    let fixture = Fixture::start("letters-plain", |home| home.set(&token));
    let mut client = fixture.client(Client::Python);
    fixture.set_policies(&json!({
        "permissions/plain": ["produce", "consume"],
        "autoTopicCreation": { "allowAutoTopicCreation": true, "topicType": "partitioned", "defaultNumPartitions": 2 },
    }));
    let warnings = fixture.bind(FILTER);
    assert!(warnings.contains(LETTERS) && warnings.contains("give the gateway admin access"), "{warnings}");
    client.subscribe(&fixture.topic("t"), "s", "");
    fixture.quarantine(&mut client, "bad");
    assert_eq!(fixture.quarantined().len(), 1);
}

#[test]
fn binding_warns_of_routing_and_of_a_full_namespace_only_in_a_gateway() {
    let region = artifacts::read("region", Form::Component);
    let fixture = Fixture::start("letters-warnings", |home| home);
    let embedded = Home::new().start();
    for (weir, warns) in [(&fixture.weir, true), (&embedded, false)] {
        let _ = weir.register("demo.Region", &region).ok();
        for (option, name) in [("--topic", "t"), ("--topic", "later"), ("--pattern", "none-.*")] {
            let warnings = bind(weir, &[option, &fixture.topic(name), "-s", "routed", "demo.Region"]);
            assert_eq!(warnings.contains("one subscription for each audience"), warns, "{warnings}");
        }
    }
    let refusal = command(&embedded, &["quarantine", "release", "t", "-s", "s", "--all", "--to", "out"], 1);
    assert!(refusal.contains("omit --to"), "{refusal}");

    fixture.set_policies(&json!({ "maxTopicsPerNamespace": 1 }));
    let warnings = fixture.bind(FILTER);
    assert!(warnings.contains("limit of 1 topics") && !warnings.contains("audience"), "{warnings}");
}

#[test]
fn admin_token_guards_what_a_gateway_reads_with_its_own_credentials() {
    let fixture = Fixture::start("letters-token", |home| home.set("listen.token=sesame"));
    for path in [
        format!("/weir/v1/quarantine?topic={}", fixture.topic("t")),
        format!("/weir/v1/topics/{}", fixture.namespace),
        format!("/admin/v2/persistent/{}", fixture.namespace),
        format!("/admin/v2/namespaces/{}/topics", fixture.namespace),
    ] {
        let statuses = ["wrong", "sesame"].map(|token| fixture.weir.call_as(token, "GET", &path, b"").status);
        assert_eq!(statuses, [401, 200], "{path}");
    }
}

#[test]
fn release_keeps_the_required_bindings() {
    let fixture = Fixture::start("letters-required", without_retries);
    let require = |name: &str, exempt: &[&str]| {
        let filter = json!({ "class": "weir.Redact", "config": { "allow": ["amount"] } });
        let binding = json!({
            "required": name, "topic": fixture.topic(name), "except-roles": exempt, "filters": [filter],
        });
        let _ = fixture.weir.put("/weir/v1/bindings", &binding).ok();
    };
    require("t", &["billing"]);
    require("wider", &["billing", "support"]);
    require("covered", &[]);
    fixture.bind(FILTER);
    let mut client = fixture.client(Client::Python);
    client.subscribe(&fixture.topic("t"), "s", "");
    for _ in 0..2 {
        fixture.quarantine(&mut client, r#"{"email":"ann@example.com"}"#);
    }
    let ids = fixture.quarantined();
    fixture.release("open", &["--all"], 1, "Without --to, they return to their own subscription");
    fixture.release("wider", &["--all"], 1, "does not cover that topic");
    assert_eq!(fixture.quarantined(), ids);
    fixture.release("covered", &[&ids[0]], 0, "1 message");
    fixture.release("open", &["--all", "--force"], 0, "1 message");
}

#[test]
fn encrypted_batch_is_quarantined_and_released_where_encryption_is_required() {
    let fixture = Fixture::start("letters-encrypted", without_retries);
    let (mut client, topic) = (fixture.client(Client::Java("4.2.4")), fixture.topic("t"));
    fixture.set_policies(&json!({ "encryptionRequired": true }));
    assert!(fixture.bind("properties.ok == '1'").contains("takes only encrypted messages"));
    client.subscribe(&topic, "s", "\tencrypted=true");
    client.publish(&topic, "\tencrypted=true\tbatch=2", &["a", "b"]);
    client.publish(&topic, "\tencrypted=true", &["c\t.ok=1"]);
    client.consume("s", &["c"]);
    fixture.release("out", &["--all"], 0, "1 message");
    client.subscribe(&fixture.topic("out"), "out", "\tencrypted=true");
    client.expect("out", &["a", "b"]);
}

#[test]
fn quarantine_of_a_consumers_own_filter_is_created_only_with_its_rights() {
    let fixture = Fixture::start("letters-own", |home| home);
    fixture.set_policies(&json!({
        "permissions/alice": ["produce", "consume"],
        "autoTopicCreation": { "allowAutoTopicCreation": false },
        "messageTTL": 600,
    }));
    let (secrets, topic) = (Secrets::new(), fixture.topic("t"));
    let subscribe = |role: &str| {
        let login = Login {
            token_file: Some(secrets.write(role, sign(&json!({ "sub": role })))),
            ..Login::default()
        };
        let mut client = Driver::start_as(Client::Python, &fixture.weir.service_url(), &login);
        client.subscribe(&topic, "s", &format!("\t.weir.filter=cel:{FILTER}"));
        client
    };
    let mut alice = subscribe("alice");
    alice.publish(&topic, "", &[GOOD, "bad", GOOD]);
    fixture.weir.wait_for_log("or make the role an admin of the tenant");
    alice.run("close\tas=s");
    let mut admin = subscribe("admin");
    admin.consume("s", &[GOOD; 2]);
    fixture.expect_policy("messageTTL", "", 0);
}

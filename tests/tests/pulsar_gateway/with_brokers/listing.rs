//! Topic listing through the Pulsar gateway, with the topics and properties of a real cluster.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, Received, error, kind};
use weir_tests::pulsar_cluster::{PulsarCluster, topic_path};
use weir_tests::security::{Login, Secrets};
use weir_tests::stock::{Client, Session, pulsar_admin_as};
use weir_tests::weir::Weir;
use weir_tests::{http, wait};

use crate::embedded::with_clients::consumer_properties::check_each_kind_of_property;
use crate::pulsar_gateway::proxy_duties::with_brokers::{RELAY, token};

const PERSISTENT: u64 = 0;
const NON_PERSISTENT: u64 = 1;
const ALL: u64 = 2;

/// The names that a new [`Namespace`] lists, and those of them with `env=prod`.
const TOPICS: [&str; 4] = ["orders", "parts-partition-0", "parts-partition-1", "tests"];
const PROD: [&str; 3] = ["orders", "parts-partition-0", "parts-partition-1"];

/// A namespace of the shared cluster.
struct Namespace {
    cluster: &'static PulsarCluster,
    name: String,
}

impl Namespace {
    /// Creates a namespace with [`TOPICS`].
    fn create(name: &str) -> Self {
        let cluster = PulsarCluster::shared();
        let namespace = Self { cluster, name: cluster.create_namespace(name) };
        namespace.call("PUT", "orders", &json!({ "env": "prod" }));
        namespace.call("PUT", "tests", &json!({ "env": "test" }));
        // The properties of a partitioned topic are set at creation, with a media type of its own.
        let path = format!("{}/partitions", topic_path(&namespace.topic("parts")));
        let body = json!({ "partitions": 2, "properties": { "env": "prod" } }).to_string();
        let headers = [("Content-Type", "application/vnd.partitioned-topic-metadata+json")];
        let _ = http::call(cluster.brokers[0].admin, "PUT", &path, &headers, body.as_bytes()).unwrap().ok();
        namespace
    }

    fn topic(&self, local: &str) -> String {
        format!("persistent://{}/{local}", self.name)
    }

    fn topics(&self, locals: &[&str]) -> Vec<String> {
        locals.iter().map(|local| self.topic(local)).collect()
    }

    /// Calls the cluster's admin API at a path below the namespace's persistent topics.
    #[track_caller]
    fn call(&self, method: &str, path: &str, body: &Value) {
        let _ = self.cluster.call(method, &topic_path(&self.topic(path)), body).ok();
    }

    /// Makes the creation of a topic fail at its first ledger, by asking for more bookies than the cluster has.
    ///
    /// A broker that cannot load a namespace's system topics delays the messages of all namespaces. A first creation
    /// therefore loads them, and the policy is removed at once.
    fn fail_to_create(&self, local: &str) {
        let (topic, policy) = (self.topic(local), format!("/admin/v2/namespaces/{}/persistence", self.name));
        self.call("PUT", local, &Value::Null);
        self.call("DELETE", local, &Value::Null);
        // The broker that changes a policy applies it without delay.
        let owner = self.cluster.brokers[self.cluster.owner(&topic)].admin;
        let call = |method: &str, path: &str, body: &str| {
            http::call(owner, method, path, &[("Content-Type", "application/json")], body.as_bytes()).unwrap()
        };
        let two = json!({ "bookkeeperEnsemble": 2, "bookkeeperWriteQuorum": 2, "bookkeeperAckQuorum": 2 });
        let _ = call("POST", &policy, &two.to_string()).ok();
        let response = call("PUT", &topic_path(&topic), "");
        let _ = call("DELETE", &policy, "").ok();
        assert_eq!(response.status, 500, "{response}");
    }

    /// Sends GET_TOPICS_OF_NAMESPACE with further fields.
    fn request(&self, connection: &mut Connection, mode: u64, more: Fields) -> Received {
        let request = Fields::new().int(1, 7).bytes(2, &self.name).int(3, mode);
        connection.send(kind::GET_TOPICS_OF_NAMESPACE, request.and(more));
        connection.read()
    }

    /// Waits until a listing returns these topics. A broker learns of another's changes with a short delay.
    #[track_caller]
    fn expect(&self, weir: &Weir, mode: u64, more: impl Fn() -> Fields, topics: &[String]) -> Received {
        wait::until(&format!("a listing of {topics:?}"), || {
            let response = self.request(&mut Connection::open(weir.pulsar), mode, more());
            let is_list = response.kind == kind::GET_TOPICS_OF_NAMESPACE_RESPONSE;
            if is_list && response.body.texts(2) == topics {
                Ok(response)
            } else {
                Err(format!("{response:?}"))
            }
        })
    }

    /// Runs `weir topic list`, and returns the topics or the error message.
    fn command(&self, weir: &Weir, options: &[&str]) -> Result<Vec<String>, String> {
        let output = weir.command(&[&["topic", "list", &self.name], options].concat());
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    }

    /// Subscribes to all topics by a pattern, and returns those on which the subscription exists.
    fn subscribe(&self, client: &mut Session, options: &str) -> Vec<&'static str> {
        run(client, &format!("consume\tas=all\tsubscription=all\tpattern={}{options}", self.topic(".*")));
        let is_subscribed = |local: &&str| {
            self.cluster.get(&format!("{}/subscriptions", topic_path(&self.topic(local)))) == json!(["all"])
        };
        TOPICS.into_iter().filter(is_subscribed).collect()
    }

    /// Publishes to a topic and expects the pattern consumer to receive the message.
    fn expect_delivery(&self, client: &mut Session, local: &str) {
        run(client, &format!("produce\tas={local}\ttopic={}", self.topic(local)));
        run(client, &format!("send\tas={local}\tpayload={local}"));
        run(client, &format!("flush\tas={local}"));
        let reply =
            client.request(&format!("receive\tas=all\twithin={}", wait::TEST_TIMEOUT.as_millis() / 2));
        assert_eq!(reply.unwrap().expect("a message arrives")["payload"], local);
    }
}

#[track_caller]
fn run(client: &mut Session, command: &str) {
    assert!(client.request(command).unwrap().is_some(), "{command}");
}

fn property(key: &str, value: &str) -> Fields {
    Fields::new().bytes(6, Fields::new().bytes(1, key).bytes(2, value).done())
}

fn prod() -> Fields {
    property("env", "prod")
}

#[test]
fn java_consumer_follows_the_topics_with_its_properties() {
    let namespace = Namespace::create("list-java");
    let weir = namespace.cluster.gateway().start();
    let mut java = Client::Java("4.2.4").start(&weir.service_url());
    check_each_kind_of_property(&weir, &mut java, &namespace.name, |method, path, body| match method {
        "GET" => namespace.cluster.get(path),
        _ => json!(namespace.cluster.call(method, path, body).ok().status),
    });
    assert_eq!(namespace.subscribe(&mut java, "\t.env=prod"), PROD);
    // A watch on the broker would add both.
    namespace.call("PUT", "new-test", &json!({ "env": "test" }));
    namespace.call("PUT", "new-prod", &json!({ "env": "prod" }));
    namespace.expect_delivery(&mut java, "new-prod");
    let path = format!("{}/subscriptions", topic_path(&namespace.topic("new-test")));
    assert_eq!(namespace.cluster.get(&path), json!([]));
}

#[test]
fn rule_applies_to_python_and_go_consumers() {
    let namespace = Namespace::create("list-python");
    let rules = "[listing]\nrules = [{ client-version = \"Pulsar-\", properties = { env = \"prod\" } }]\n";
    let weir = namespace.cluster.gateway().config(rules).set("gateway.pulsar-properties-refresh=1s").start();
    let mut python = Client::Python.start(&weir.service_url());
    assert_eq!(namespace.subscribe(&mut python, ""), PROD);
    namespace.expect_delivery(&mut python, "orders");
    namespace.expect(&weir, PERSISTENT, Fields::new, &namespace.topics(&TOPICS));

    // Go unsubscribes from a topic that leaves its listing, and returns to the same subscription.
    let mut go = Client::Go.start(&weir.service_url());
    run(&mut go, &format!("consume\tas=all\tsubscription=go\tpattern={}", namespace.topic("orders.*")));
    for (env, consumers) in [("test", 0), ("prod", 1)] {
        namespace.call("PUT", "orders/properties", &json!({ "env": env }));
        wait::until("the consumer to follow its listing", || {
            let stats = namespace.cluster.stats(&namespace.topic("orders"))["subscriptions"]["go"].take();
            assert_eq!(stats["msgBacklog"], 1, "{stats}");
            if stats["consumers"].as_array().unwrap().len() == consumers { Ok(()) } else { Err(stats) }
        });
    }
}

#[test]
fn rule_matches_the_properties_of_a_relayed_subscription() {
    let namespace = Namespace::create("list-subscribed");
    let rule = "{ subscription-properties = { team = \"qa\" }, properties = { env = \"test\" } }";
    let weir = namespace.cluster.gateway().config(&format!("[listing]\nrules = [{rule}]\n")).start();
    let topic = namespace.topic("tests");
    namespace.expect(&weir, PERSISTENT, Fields::new, &namespace.topics(&TOPICS));
    // A connection without a target goes to the first broker.
    namespace.cluster.move_topic(&topic, 0);
    let mut connection = Connection::open(weir.pulsar);
    let subscribe = Fields::new().bytes(1, &topic).bytes(2, "s").int(3, 0).int(4, 1).int(5, 1);
    connection
        .send(kind::SUBSCRIBE, subscribe.bytes(18, Fields::new().bytes(1, "team").bytes(2, "qa").done()));
    let response = connection.read();
    assert_eq!(response.kind, kind::SUCCESS, "{response:?}");
    assert_eq!(namespace.request(&mut connection, PERSISTENT, Fields::new()).body.texts(2), [topic]);
}

#[test]
fn sample_lister_answers_the_command_line() {
    let lister = artifacts::read("tenant-lister", Form::Component);
    let namespace = Namespace::create("list-tenants");
    let home = namespace.cluster.gateway().config(
        "[listing]\nclass = \"demo.TenantLister\"\nconfig = { rules = [{ property = \"team\", topic_property = \"env\" }] }\n",
    );
    home.install_plugin("tenant-lister.wasm", &lister);
    let weir = home.start();
    namespace.expect(&weir, PERSISTENT, || property("team", "test"), &namespace.topics(&["tests"]));
    assert_eq!(namespace.command(&weir, &["-p", "team=prod"]), Ok(namespace.topics(&PROD)));
    assert_eq!(namespace.command(&weir, &[]), Ok(Vec::new()));
    let options = ["-p", "team=prod", "--pattern", &format!("{}/p.*s", namespace.name)];
    assert_eq!(namespace.command(&weir, &options), Ok(namespace.topics(&PROD[1..])));
    let mut all = namespace.command(&weir, &["--all"]).unwrap();
    all.retain(|topic| !topic.contains("/__"));
    assert_eq!(all, namespace.topics(&TOPICS));
    let path = format!("/admin/v2/namespaces/{}/topics?properties=team=test", namespace.name);
    assert_eq!(weir.get(&path), json!(namespace.topics(&["tests"])));
    assert_eq!(weir.call("GET", "/admin/v2/persistent/public/no-such-namespace", b"").status, 404);
    wait::until("the age of the properties to show", || {
        match weir.metric("weir_gateway_properties_age_seconds") {
            0 => Err("0"),
            _ => Ok(()),
        }
    });
}

#[test]
fn listing_follows_names_partitions_and_properties() {
    let namespace = Namespace::create("list-changes");
    let weir = namespace.cluster.gateway().set("gateway.pulsar-properties-refresh=1s").start();
    let hash = namespace.expect(&weir, PERSISTENT, prod, &namespace.topics(&PROD)).body.text(4);
    let same = namespace.expect(&weir, PERSISTENT, || Fields::new().bytes(5, &hash).and(prod()), &[]);
    assert_eq!(same.body.int(5), Some(0), "{same:?}");

    namespace.call("DELETE", "orders", &Value::Null);
    namespace.call("DELETE", "parts-partition-0", &Value::Null);
    namespace.call("PUT", "tests/properties", &json!({ "env": "prod" }));
    let persistent = namespace.topics(&["parts-partition-1", "tests"]);
    namespace.expect(&weir, PERSISTENT, prod, &persistent);

    let volatile = format!("non-{}", namespace.topic("volatile"));
    // A broker lists only the non-persistent topics that it owns and that are in use.
    namespace.cluster.move_topic(&volatile, 0);
    let mut consumer = Connection::open(weir.pulsar);
    let response = consumer.subscribe(&volatile, "s", 1, 1);
    assert_eq!(response.kind, kind::SUCCESS, "{response:?}");
    namespace.expect(&weir, NON_PERSISTENT, Fields::new, std::slice::from_ref(&volatile));
    namespace.expect(&weir, ALL, Fields::new, &[std::slice::from_ref(&volatile), &persistent].concat());
    namespace.expect(&weir, ALL, prod, &persistent);

    // The admin API also lists an idle one, whichever broker owns it.
    let idle = format!("non-{}", namespace.topic("idle"));
    let _ = namespace.cluster.call("PUT", &topic_path(&idle), &Value::Null).ok();
    let relay = namespace.cluster.gateway().set(RELAY).start();
    let name = &namespace.name;
    for owner in [0, 1] {
        namespace.cluster.move_topic(&idle, owner);
        let _ = namespace.cluster.call("PUT", &topic_path(&idle), &Value::Null);
        for route in [format!("non-persistent/{name}"), format!("namespaces/{name}/topics?mode=ALL")] {
            let path = format!("/admin/v2/{route}");
            wait::until("the cluster's listing", || {
                let mut direct: Vec<String> = serde_json::from_value(namespace.cluster.get(&path)).unwrap();
                direct.sort();
                let relayed = relay.call_as(&token("admin"), "GET", &path, b"").ok().json();
                if direct.contains(&idle) && relayed == json!(direct) {
                    Ok(())
                } else {
                    Err(format!("{relayed}, {direct:?}"))
                }
            });
        }
    }
    let secrets = Secrets::new();
    let login = Login { token_file: Some(secrets.write("token", token("admin"))), ..Login::default() };
    let mut tool = pulsar_admin_as("5.0.2", &format!("http://{}", relay.admin), &login);
    let reply = tool.request(&format!("topics list {name}")).unwrap().unwrap();
    assert!(reply["printed"].contains(&idle), "{reply:?}");
    let with_properties = format!("/admin/v2/namespaces/{name}/topics?mode=ALL&properties=env=prod");
    assert_eq!(weir.get(&with_properties), json!(persistent));
    assert_eq!(weir.call("GET", "/admin/v2/non-persistent/public/no-such-namespace", b"").status, 404);
}

/// Pulsar lists a new topic before it has stored the properties. A failed creation keeps the topic in that state.
#[test]
fn topic_that_is_being_created_is_not_taken_for_one_without_properties() {
    let namespace = Namespace::create("list-creating");
    let weir = namespace.cluster.gateway().set("gateway.pulsar-properties-refresh=1s").start();
    namespace.fail_to_create("new");
    namespace.expect(&weir, PERSISTENT, Fields::new, &namespace.topics(&[&["new"], &TOPICS[..]].concat()));

    let response = namespace.request(&mut Connection::open(weir.pulsar), PERSISTENT, prod());
    assert_eq!((response.kind, response.body.int(2)), (kind::ERROR, Some(error::SERVICE_NOT_READY)));
    assert!(response.body.text(3).contains("has not finished creating"), "{response:?}");

    namespace.call("PUT", "new/properties", &json!({ "env": "prod" }));
    namespace.expect(&weir, PERSISTENT, prod, &namespace.topics(&[&["new"], &PROD[..]].concat()));
}

#[test]
fn unknown_properties_are_an_error_and_names_need_no_admin_api() {
    let namespace = Namespace::create("list-unknown");
    let closed = weir_tests::ports::free();
    for (url, cause) in
        [(format!("http://{closed}"), closed.to_string()), (String::new(), "is not set".to_owned())]
    {
        let filters = format!("broker.consumer-filters={}", if url.is_empty() { "off" } else { "all" });
        let home = namespace.cluster.gateway().set(&format!("gateway.pulsar-admin-url={url}"));
        let weir = home.set(&filters).try_listen().unwrap();
        namespace.expect(&weir, PERSISTENT, Fields::new, &namespace.topics(&TOPICS));
        namespace.expect(
            &weir,
            PERSISTENT,
            || property("weir.filter", "cel:true"),
            &namespace.topics(&TOPICS),
        );
        assert_eq!(namespace.command(&weir, &[]), Ok(namespace.topics(&TOPICS)));
        let response = namespace.request(&mut Connection::open(weir.pulsar), PERSISTENT, prod());
        assert_eq!((response.kind, response.body.int(2)), (kind::ERROR, Some(error::SERVICE_NOT_READY)));
        for message in [response.body.text(3), namespace.command(&weir, &["-p", "env=prod"]).unwrap_err()] {
            assert!(message.contains("are unknown") && message.contains(&cause), "{message}");
        }
    }
}

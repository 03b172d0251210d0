//! Filters that stock clients state in the property `weir.filter`, on the embedded broker and through the gateway.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::{PulsarCluster, sign};
use weir_tests::security::Login;
use weir_tests::stock::{CLIENTS, Client, DriverError};
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;
use crate::extensions::consumer_filters::with_clients::{EU, JAVA, Server, flights};

const LATE: &str = "demo.LateFlights";
const US: &str = "sql92:region = 'us'";

impl Server {
    /// Starts an embedded broker and a gateway.
    fn both(namespace: &str, setting: &str) -> [Self; 2] {
        let cluster = PulsarCluster::shared();
        let setting = format!("broker.consumer-filters={setting}");
        let gateway = Self {
            weir: cluster.gateway().set(&setting).start(),
            cluster: Some(cluster),
            namespace: cluster.create_namespace(namespace),
        };
        [Self::embedded(Home::new().set(&setting)), gateway]
    }
}

/// Subscribes to `s` as a further consumer.
fn join(client: &mut Driver, topic: &str, options: &str) -> Result<(), DriverError> {
    client.session.request(&format!("consume\tas=other\ttopic={topic}\tsubscription=s\t{options}")).map(drop)
}

#[track_caller]
fn assert_refused(client: &mut Driver, topic: &str, options: &str, reason: &str) {
    let result = join(client, topic, options);
    assert!(
        matches!(&result, Err(DriverError::Error(error)) if error.contains(reason)),
        "{options}: {result:?}"
    );
}

#[test]
fn every_client_narrows_the_binding_with_each_form() {
    check_each_form("own-filter", &CLIENTS);
}

fn check_each_form(name: &str, clients: &[Client]) {
    let late = artifacts::read("late-flights", Form::Component);
    for server in Server::both(name, "all") {
        let _ = server.weir.register(LATE, &late).ok();
        for &kind in clients {
            let mut client = server.client(kind);
            let topic = server.topic(&client.name);
            let binding = json!({ "topic": topic, "subscription": "bound", "filters": [LATE] });
            let _ = server.weir.put("/weir/v1/bindings", &binding).ok();
            let very_late = r#"demo.LateFlights:{"minutes": 92}"#;
            for (subscription, filter) in [("bound", EU), ("sql", US), ("class", very_late)] {
                client.subscribe(&topic, subscription, &format!("\t.weir.filter={filter}"));
            }
            client.publish(&topic, "\tbatch=3", &flights("eu1 us90 eu91 us2 us93 eu94"));
            client.consume("bound", &["eu91", "eu94"]);
            client.consume("sql", &["us90", "us2", "us93"]);
            client.consume("class", &["us93", "eu94"]);
            if kind == Client::Go {
                client.run(&format!("read\tas=reader\ttopic={topic}\t.weir.filter={US}"));
                client.expect("reader", &["us90", "us2", "us93"]);
            }
        }
    }
}

#[test]
fn filter_selects_by_the_payload_of_batched_and_chunked_messages() {
    let order = |priority: u8, padding: usize| {
        format!(r#"{{"note":"{}","priority":{priority}}}"#, "x".repeat(padding))
    };
    for server in Server::both("payload-filter", "all") {
        let (mut client, topic) = (server.client(Client::Python), server.topic("t"));
        client.subscribe(&topic, "s", "\t.weir.filter=cel:payload.priority > 7");
        client.publish(&topic, "\tbatch=3", &[order(2, 0), order(9, 0), order(7, 0)]);
        client.publish(&topic, "\tchunked=yes", &[order(3, 200_000), order(8, 200_000)]);
        client.consume("s", &[order(9, 0), order(8, 200_000)]);
    }
}

#[test]
fn gateway_quarantines_with_the_rights_of_a_consumer_that_has_a_filter() {
    let cluster = PulsarCluster::shared();
    let weir = cluster.gateway().set("broker.quarantine-after=1").start();
    let server = Server { weir, cluster: Some(cluster), namespace: cluster.create_namespace("own-letters") };
    let grant = |actions: Value| {
        let path = format!("/admin/v2/namespaces/{}/permissions/alice", server.namespace);
        let _ = cluster.call("POST", &path, &actions).ok();
    };
    grant(json!(["consume"]));
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, sign(&json!({ "sub": "alice" }))).unwrap();
    let login = Login { token_file: Some(token.path().to_owned()), ..Login::default() };
    let mut alice = Driver::start_as(Client::Go, &server.weir.service_url(), &login);
    let (mut producer, topic) = (server.client(Client::Go), server.topic("t"));
    producer.publish(&topic, "", &[r#"{"ok":true}"#, "not JSON"]);
    alice.subscribe(&topic, "s", "\t.weir.filter=cel:payload.ok");
    alice.consume("s", &[r#"{"ok":true}"#]);
    weir_tests::wait::until("the refusal", || {
        let is_refusal = |line: &String| line.contains("cannot publish to the dead-letter topic");
        server.weir.log().into_iter().find(is_refusal).ok_or("not logged")
    });
    cluster.wait_for_backlog(&topic, "s", 1);

    grant(json!(["consume", "produce"]));
    cluster.wait_for_backlog(&topic, "s", 0);
    assert_eq!(cluster.backlog(&format!("{topic}-s-WEIR-DLQ"), "weir-quarantine"), 1);
}

#[test]
fn bad_filter_is_refused_with_the_reason_and_creates_no_subscription() {
    for server in Server::both("bad-filter", "all") {
        let (mut client, topic) = (server.client(JAVA), server.topic("t"));
        client.publish(&topic, "", &flights("eu1"));
        for (options, reason) in [
            ("filter=sql92:region = ", "expected a name"),
            (".weir.filter=cel:priority > 7", "payload.priority"),
            (".weir.filter=region == 1", "expected cel:EXPRESSION"),
            ("filter=my.Missing", "my.Missing is not registered"),
            ("filter=cel:true\t.weir.filter=cel:false", "set only one"),
        ] {
            assert_refused(&mut client, &topic, options, reason);
        }
        assert_eq!(server.admin("GET", &topic, "subscriptions", &Value::Null).ok().json(), json!([]));
    }
}

#[test]
fn consumers_cannot_disagree_and_a_new_one_can_change_the_filter() {
    for server in Server::both("disagree", "all") {
        let (mut client, topic) = (server.client(JAVA), server.topic("t"));
        client.subscribe(&topic, "s", "");
        client.publish(&topic, "\tbatch=4", &flights("us1 eu2 us3 eu4"));
        client.expect("s", &["us1"]);
        client.run("close\tas=s");

        // The new filter also applies to what the last consumer left unacknowledged.
        client.subscribe(&topic, "s", &format!("\t.weir.filter={EU}"));
        client.consume("s", &["eu2", "eu4"]);
        client.run("close\tas=s");

        client.subscribe(&topic, "s", "\ttype=shared");
        for stating in [".weir.filter", "filter"] {
            assert_refused(
                &mut client,
                &topic,
                &format!("type=shared\t{stating}={EU}"),
                "created without it",
            );
        }
        client.publish(&topic, "", &flights("us5 eu6"));
        client.consume("s", &["us5", "eu6"]);
        client.run("close\tas=s");

        // A subscription keeps the filter of the Shared consumer that has created it, also while that one is away.
        let topic = server.topic("shared");
        client.subscribe(&topic, "s", &format!("\ttype=shared\t.weir.filter={EU}"));
        client.run("close\tas=s");
        client.publish(&topic, "", &flights("us7 eu8"));
        for options in ["type=shared".to_owned(), format!("type=shared\t.weir.filter={US}")] {
            assert_refused(&mut client, &topic, &options, "the consumer that created the subscription");
        }
        join(&mut client, &topic, &format!("type=shared\t.weir.filter={EU}")).unwrap();
        client.consume("other", &["eu8"]);
    }
}

#[test]
fn stored_filter_covers_all_consumers_and_changes_with_the_subscription() {
    for mut server in Server::both("stored-filter", "all") {
        let (mut client, topic) = (server.client(JAVA), server.topic("t"));
        client.subscribe(&topic, "s", &format!("\ttype=shared\tfilter={EU}"));
        client.run("close\tas=s");
        assert_refused(
            &mut client,
            &topic,
            &format!("type=shared\tfilter={US}"),
            "update-subscription-properties",
        );

        server.weir = server.weir.kill().start();
        let mut client = server.client(Client::Python);
        client.subscribe(&topic, "s", "\ttype=shared");
        client.publish(&topic, "", &flights("us1 eu2"));
        client.consume("s", &["eu2"]);
        // A gateway confirms a rejection with the stored filter, so `us1` could otherwise meet the new one.
        if let Some(cluster) = server.cluster {
            cluster.wait_for_backlog(&topic, "s", 0);
        }

        // The first messages after the change already count, alone and in a batch.
        let _ = server.store_filter(&topic, US).ok();
        client.publish(&topic, "", &flights("us3"));
        client.publish(&topic, "\tbatch=2", &flights("eu4 us4"));
        let mut received = [(); 2].map(|()| client.receive("s")["payload"].clone());
        received
            .iter()
            .for_each(|payload| drop(client.run(&format!("acknowledge\tas=s\tpayload={payload}"))));
        received.sort();
        assert_eq!(received, ["us3", "us4"]);
        if server.cluster.is_none() {
            assert!(server.store_filter(&topic, "cel:(").reason().contains("cannot use weir.filter"));
        }
        client.publish(&topic, "", &flights("eu5 us6"));
        client.consume("s", &["us6"]);
    }
}

#[test]
fn added_filter_applies_to_a_connected_consumer() {
    for server in Server::both("added-filter", "all") {
        let (mut client, topic) = (server.client(Client::Python), server.topic("t"));
        client.subscribe(&topic, "s", "\ttype=shared");
        let _ = server.store_filter(&topic, EU).ok();
        weir_tests::wait::until("a rejection", || {
            client.publish(&topic, "", &flights("us1 eu2"));
            let first = client.receive("s")["payload"].clone();
            (first == "eu2").ok_or_else(|| client.receive("s")["payload"].clone())
        });
    }
}

#[test]
fn configuration_turns_consumer_filters_off() {
    for server in Server::both("no-filter", "off") {
        let mut client = server.client(Client::Go);
        assert_refused(
            &mut client,
            &server.topic("t"),
            &format!(".weir.filter={EU}"),
            "broker.consumer-filters",
        );
    }
}

#[test]
fn gateway_without_the_admin_api_rejects_nothing_and_resumes() {
    let cluster = PulsarCluster::shared();
    let namespace = cluster.create_namespace("no-admin");
    let server = Server { weir: cluster.gateway().start(), cluster: Some(cluster), namespace };
    let (mut client, topic) = (server.client(Client::Python), server.topic("t"));
    client.subscribe(&topic, "s", "");
    client.run("close\tas=s");
    let _ = server.store_filter(&topic, EU).ok();
    client.subscribe(&topic, "s", "");
    client.subscribe(&topic, "plain", "");
    let restart = |weir: Weir, admin| {
        let address = format!("listen.pulsar={}", weir.pulsar);
        weir.kill()
            .set(&address)
            .set(&format!("gateway.pulsar-admin-url=http://{admin}"))
            .try_listen()
            .unwrap()
    };

    // Another weir answers 404 for the cluster's subscriptions.
    let stranger = Home::new().start();
    let weir = restart(server.weir, stranger.admin);
    client.subscribe(&topic, "new", "");
    client.publish(&topic, "", &flights("eu0 us1 eu2"));
    client.consume("s", &["eu0"]);
    client.consume("plain", &["eu0", "us1", "eu2"]);
    cluster.wait_for_backlog(&topic, "plain", 0);
    cluster.wait_for_backlog(&topic, "s", 2);
    weir_tests::wait::until("both subscriptions to pause", || {
        let status = weir.get("/weir/v1/gateway");
        let is_paused = |it: &&Value| it["paused"].to_string().contains("properties");
        (status["subscriptions"].as_array().unwrap().iter().filter(is_paused).count() == 2).ok_or(status)
    });
    client.expect_paused("new", &topic);

    let weir = restart(weir, cluster.brokers[0].admin);
    client.consume("new", &["eu0", "us1", "eu2"]);
    client.consume("s", &["eu2"]);
    for name in ["s", "new"] {
        cluster.wait_for_backlog(&topic, name, 0);
    }

    // Without the right to read it, the gateway would never see a change of the filter.
    let weir = restart(weir, weir_tests::http::forbidding_server());
    client.publish(&topic, "", &flights("us3 eu4"));
    client.consume("plain", &["us3", "eu4"]);
    weir_tests::wait::until("a pause", || match weir.get("/weir/v1/gateway")["subscriptions"].to_string() {
        status if status.contains("cannot get the subscription's properties") => Ok(()),
        status => Err(status),
    });
    client.expect_paused("s", &topic);
    let _weir = restart(weir, cluster.brokers[0].admin);
    client.consume("s", &["eu4"]);
}

mod full {
    use super::*;

    #[test]
    fn rust_client_narrows_the_binding_with_each_form() {
        check_each_form("own-rust-filter", &[Client::Rust]);
    }
}

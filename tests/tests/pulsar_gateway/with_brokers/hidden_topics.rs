//! UNSUBSCRIBE on one gateway, from a topic that another may have hidden.

use std::fs;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, kind};
use weir_tests::pulsar_cluster::{PulsarCluster, sign, topic_path};
use weir_tests::wait;
use weir_tests::weir::Weir;

use crate::extensions::instances::run;
use crate::extensions::tables::put;

const UNSUBSCRIBE: u64 = 12;

const RULE: &str = "[listing]\nrules = [{ properties = { team = \"green\" } }]\n";

/// Connects as the C++ client, to the first broker.
fn connect(weir: &Weir) -> Connection {
    let mut connection = Connection::raw(weir.pulsar);
    let connect = Fields::new().bytes(1, "Pulsar-CPP-v4.0.0").bytes(3, sign(&json!({ "sub": "admin" })));
    connection.send(kind::CONNECT, connect.int(4, 21).bytes(5, "token"));
    let _ = connection.read_kind(kind::CONNECTED);
    connection
}

#[test]
fn subscription_is_deleted_only_if_no_instance_has_hidden_its_topic() {
    let (cluster, state) = (PulsarCluster::shared(), tempfile::tempdir().unwrap());
    let namespace = cluster.create_namespace("hidden-topics");
    let [consuming, listing] = [(); 2].map(|()| {
        let home = cluster.gateway().config(RULE).set(&format!("gateway.state={}", state.path().display()));
        home.install_plugin("catalogue.so", &artifacts::read("catalogue-lister", Form::Native));
        home.set("gateway.pulsar-properties-refresh=1s").start()
    });
    // Only the properties of `c` change, because a topic is not surely hidden for a while after that.
    let [a, b, c] = ["a", "b", "c"].map(|local| format!("persistent://{namespace}/{local}"));
    for topic in [&a, &b, &c] {
        let _ = cluster.call("PUT", &topic_path(topic), &json!({ "team": "green" })).ok();
        cluster.move_topic(topic, 0);
    }
    let expect_listing = |topics: &[&String]| {
        wait::until("the listing", || {
            let mut connection = connect(&listing);
            connection.send(kind::GET_TOPICS_OF_NAMESPACE, Fields::new().int(1, 7).bytes(2, &namespace));
            let response = connection.read();
            let is_list = response.kind == kind::GET_TOPICS_OF_NAMESPACE_RESPONSE;
            (is_list && response.body.texts(2).iter().eq(topics.iter().copied()))
                .then_some(())
                .ok_or(format!("{response:?}"))
        });
    };
    // Makes a change while a consumer is open, unsubscribes, and returns whether the subscription is left.
    let is_kept = |topic: &str, name: &str, change: &dyn Fn()| {
        let mut connection = connect(&consuming);
        assert_eq!(connection.subscribe(topic, name, 1, 1).kind, kind::SUCCESS);
        change();
        connection.send(UNSUBSCRIBE, Fields::new().int(1, 1).int(2, 2));
        assert_eq!(connection.read_kind(kind::SUCCESS).body.int(1), Some(2));
        let subscription = &cluster.stats(topic)["subscriptions"][name];
        assert!(subscription.is_null() || subscription["consumers"] == json!([]), "{subscription}");
        !subscription.is_null()
    };

    let set_team = |team: &str, listed: &[&String]| {
        let _ = cluster.call("PUT", &format!("{}/properties", topic_path(&c)), &json!({ "team": team })).ok();
        expect_listing(listed);
    };
    expect_listing(&[&a, &b, &c]);
    assert!(is_kept(&c, "property", &|| {
        set_team("red", &[&a, &b]);
        set_team("green", &[&a, &b, &c]);
    }));
    assert!(!is_kept(&a, "deliberate", &|| ()));

    let catalogue = |team: &str, n: u32| {
        put(&listing, &format!("topic,team\na,green\nb,{team}\nother,{n}\n"), " --key topic --force")
            .unwrap();
    };
    catalogue("green", 0);
    run(&listing, r#"listing use demo.CatalogueLister --config {"table":"out","property":"team"}"#).unwrap();
    let hide_briefly = || {
        catalogue("red", 1);
        expect_listing(&[&a]);
        catalogue("green", 2);
    };
    assert!(is_kept(&b, "table", &hide_briefly));
    assert!(!is_kept(&a, "beside-changes", &hide_briefly));

    // No pattern consumer creates a subscription on a hidden topic, but one may join it later.
    let visit = |name: &str| {
        let mut connection = connect(&listing);
        assert_eq!(connection.subscribe(&b, name, 1, 1).kind, kind::SUCCESS);
        connection.send(kind::CLOSE_CONSUMER, Fields::new().int(1, 1).int(2, 2));
        let _ = connection.read_kind(kind::SUCCESS);
    };
    catalogue("red", 3);
    ["by-name", "joined"].into_iter().for_each(visit);
    let _ = cluster.call("PUT", &format!("{}/subscription/earlier", topic_path(&b)), &json!(null)).ok();
    assert!(is_kept(&b, "earlier", &|| ()));
    assert!(!is_kept(&b, "by-name", &|| ()));
    catalogue("green", 4);
    visit("joined");
    catalogue("red", 5);
    assert!(is_kept(&b, "joined", &|| ()));
    catalogue("green", 6);

    // Only the other instance has the new rule.
    let set_rule = |team: &str, listed: &[&String]| {
        let file = listing.home().directory().join("host.toml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("\"red\"", "\"green\"").replace("\"green\"", team)).unwrap();
        listing.hang_up();
        expect_listing(listed);
    };
    assert!(is_kept(&a, "rule", &|| set_rule("\"red\"", &[])));
    assert!(is_kept(&a, "former-rule", &|| set_rule("\"green\"", &[&a, &b])));

    let reported =
        || run(&listing, &format!("subscription list {a}")).unwrap().contains("the subscription was kept");
    wait::until("the other instance to report it", || reported().then_some(()).ok_or("no report"));
    run(&consuming, &format!("subscription delete {b} -s table")).unwrap();
    let status = consuming.get("/weir/v1/gateway").to_string();
    assert!(status.contains("\"subscription\":\"property\""), "{status}");
    wait::until("the report to end with the subscription", || {
        let status = consuming.get("/weir/v1/gateway").to_string();
        if status.contains("\"subscription\":\"table\"") { Err(status) } else { Ok(()) }
    });
}

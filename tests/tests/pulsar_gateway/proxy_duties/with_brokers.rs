//! A gateway in Pulsar Proxy's place: the relay of the admin API, and external listeners.

use std::net::TcpListener;

use serde_json::{Value, json};
use weir_tests::proxies::Proxy;
use weir_tests::pulsar_cluster::{self, PulsarCluster, TOKEN_KEY, sign, topic_path};
use weir_tests::reference::BrokerAddresses;
use weir_tests::security::{Secrets, setting};
use weir_tests::standalone::Standalone;
use weir_tests::stock::{Client, DriverError};
use weir_tests::{http, wait};

use crate::cli::gateway_check::with_brokers::pulsar::check_other_cluster_and_unreachable_listener;
use crate::driver::Driver;
use crate::extensions::instances::{run, wait_for_readiness};

pub(crate) const RELAY: &str = "gateway.pulsar-admin-relay=true";

pub(crate) fn token(role: &str) -> String {
    sign(&json!({ "sub": role }))
}

pub(crate) fn numbered(count: u32) -> Vec<String> {
    (0..count).map(|n| format!("{n}\t.keep={}", if n % 5 == 0 { "yes" } else { "no" })).collect()
}

pub(crate) fn grant(cluster: &PulsarCluster, namespace: &str) {
    let path = format!("/admin/v2/namespaces/{namespace}/permissions/alice");
    let _ = cluster.call("POST", &path, &json!(["produce", "consume"])).ok();
}

#[test]
fn role_gets_no_more_through_the_relay_than_directly() {
    let (cluster, secrets) = (PulsarCluster::shared(), Secrets::new());
    let namespace = cluster.create_namespace("relay-rights");
    let (topic, spaces) =
        (format!("persistent://{namespace}/t"), format!("/admin/v2/namespaces/{namespace}"));
    let path = topic_path(&topic);
    cluster.move_topic(&topic, 1);
    grant(cluster, &namespace);
    let _ = cluster.call("PUT", &format!("{path}/subscription/s"), &Value::Null).ok();
    let passing =
        cluster.gateway().set(&setting("gateway.pulsar-token-file", &secrets.write("own", token("admin"))));
    let key = setting("auth.token-secret-key", &secrets.write("key", TOKEN_KEY));
    let naming = cluster.certified_gateway("proxy").set(&key).set("gateway.pulsar-proxy-role=true");
    for weir in [passing, naming].map(|home| home.set(RELAY).start()) {
        let mut allowed = 0;
        for (method, path) in [
            ("GET", "/admin/v2/tenants".to_owned()),
            ("GET", format!("{spaces}/permissions")),
            ("DELETE", format!("{spaces}/permissions/alice")),
            ("GET", format!("{spaces}/topics")),
            ("GET", format!("/admin/v2/persistent/{namespace}")),
            ("GET", format!("{path}/stats")),
            ("GET", format!("{path}/subscriptions")),
            ("POST", format!("{path}/subscription/s/analyzeBacklog")),
            ("DELETE", path.clone()),
        ] {
            for token in [token("alice"), token("mallory")] {
                let headers = [
                    ("Authorization", &*format!("Bearer {token}")),
                    ("Content-Type", "application/json"),
                    ("X-Original-Principal", "admin"),
                ];
                let direct = http::call(cluster.brokers[1].admin, method, &path, &headers[..2], b"").unwrap();
                let relayed = http::call(weir.admin, method, &path, &headers, b"").unwrap();
                let outcomes = [&direct, &relayed].map(|it| if it.status == 403 { 401 } else { it.status });
                assert_eq!(outcomes[0], outcomes[1], "{method} {path}: {direct}, but relayed {relayed}");
                allowed += usize::from(relayed.status == 200);
            }
        }
        assert_eq!(allowed, 5);
        let migration = format!("/admin/v2/scalable/{namespace}/t/migrate");
        let refusal = weir.call_as(&token("admin"), "POST", &migration, b"");
        assert!(refusal.reason().contains("cannot be undone"), "{refusal}");
        let lookup = format!("/lookup/v2/topic/persistent/{namespace}/t");
        for (prefix, status) in [("", 405), ("/admin/..", 400), ("/admin/%2e%2e", 400)] {
            assert_eq!(
                weir.call_as(&token("alice"), "GET", &format!("{prefix}{lookup}"), b"").status,
                status
            );
        }
    }

    // The owner of the topic is not an allowed broker.
    let confined = pulsar_cluster::gateway(cluster.brokers[0], &cluster.brokers[..1]).set(RELAY).start();
    let refusal = confined.call("GET", &format!("{path}/stats"), b"");
    assert!(
        refusal.status == 502 && refusal.reason().contains("gateway.pulsar-allowed-brokers"),
        "{refusal}"
    );
}

#[test]
fn python_consumers_share_a_filter_that_nobody_inherits() {
    let cluster = PulsarCluster::shared();
    let (weir, topic) =
        (cluster.gateway().start(), format!("persistent://{}/t", cluster.create_namespace("python-shared")));
    let [mut python, mut java] =
        [Client::Python, Client::Java("4.2.4")].map(|it| Driver::start(it, &weir.service_url()));
    let stating = |filter: &str| format!("\ttype=shared\t.weir.filter=sql92:keep = '{filter}'");
    python.subscribe(&topic, "s", &stating("yes"));
    python.publish(&topic, "", &numbered(6));
    python.consume("s", &["0", "5"]);
    python.run("close\tas=s");
    for options in ["\ttype=shared".to_owned(), stating("no")] {
        let reply = java.session.request(&format!("consume\tas=s\ttopic={topic}\tsubscription=s{options}"));
        assert!(
            matches!(&reply, Err(DriverError::Error(it)) if it.contains("update-subscription-properties")),
            "{reply:?}"
        );
    }
    java.subscribe(&topic, "s", &stating("yes"));
    python.publish(&topic, "", &numbered(11)[6..]);
    java.consume("s", &["10"]);
}

#[test]
fn gateway_uses_an_external_listener_and_refuses_a_silent_one_another_cluster_and_a_pulsar_proxy() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap();
    let [internal, external] = [(); 2].map(|()| weir_tests::ports::free());
    let broker = Standalone::start(&[
        &format!("brokerServicePort={}", internal.port()),
        &format!(
            "advertisedListeners=internal:pulsar://{internal},external:pulsar://{external},silent:pulsar://{silent}"
        ),
        &format!("bindAddresses=external:pulsar://{external}"),
        "internalListenerName=internal",
    ]);
    check_other_cluster_and_unreachable_listener(&broker, internal, silent);

    let outside = BrokerAddresses { pulsar: external, admin: broker.admin };
    let home = pulsar_cluster::gateway(outside, &[outside]).set("gateway.pulsar-listener-name=external");
    let weir = home.set("broker.quarantine-after=1").start();
    run(&weir, "filter bind --topic t --cel payload.n>0").unwrap();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    client.subscribe("t", "s", "\t.weir.filter=cel:payload.n<9");
    client.publish("t", "", &[r#"{"n":1}"#, "broken", r#"{"n":9}"#, r#"{"n":2}"#]);
    client.consume("s", &[r#"{"n":1}"#, r#"{"n":2}"#]);
    wait::until("the quarantine", || {
        run(&weir, "quarantine list t -s s")
            .and_then(|it| if it.contains("weir.Cel") { Ok(()) } else { Err(it) })
    });

    let (_proxy, pulsar) = Proxy::pulsar(BrokerAddresses { pulsar: internal, admin: broker.admin });
    let proxied = BrokerAddresses { pulsar, admin: broker.admin };
    wait_for_readiness(
        &pulsar_cluster::gateway(proxied, &[proxied]).try_listen().unwrap(),
        "is that of a Pulsar Proxy",
    );
}

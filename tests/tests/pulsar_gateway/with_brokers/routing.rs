//! Lookups, ownership moves and the list of allowed brokers.

use serde_json::Value;
use weir_tests::pulsar::{Connection, Fields, error, kind};
use weir_tests::pulsar_cluster::{self, PulsarCluster};
use weir_tests::stock::Client;
use weir_tests::{process, wait};

use super::{Gateway, JAVA, LATE, accepted, rejected};
use crate::driver::Driver;
use crate::pulsar_gateway::connect_through;

/// Asserts that the topic has `clients` producers and as many consumers, and that the owner sees each of them
/// at a socket of the gateway's process.
#[track_caller]
fn assert_connected_through_gateway(gateway: &Gateway, topic: &str, clients: usize) {
    let owner = gateway.cluster.brokers[gateway.cluster.owner(topic)].pulsar;
    let stats = gateway.cluster.stats(topic);
    let subscriptions = stats["subscriptions"].as_object().unwrap().values();
    let consumers = subscriptions.flat_map(|subscription| subscription["consumers"].as_array().unwrap());
    let peers: Vec<&Value> = stats["publishers"].as_array().unwrap().iter().chain(consumers).collect();
    assert_eq!(peers.len(), 2 * clients, "{stats}");
    let sockets = process::tcp_ports(gateway.weir.pid());
    for peer in peers {
        let (_, port) = peer["address"].as_str().unwrap().rsplit_once(':').unwrap();
        assert!(sockets.contains(&(port.parse().unwrap(), owner.port())), "{peer} is not in {sockets:?}");
    }
}

/// Returns the number of connections to a broker in the gateway's status.
fn connections_to(status: &Value, cluster: &PulsarCluster, broker: usize) -> u64 {
    let address = cluster.brokers[broker].pulsar.to_string();
    let entry = status["brokers"].as_array().unwrap().iter().find(|entry| entry["address"] == address);
    entry.map_or(0, |entry| entry["connections"].as_u64().unwrap())
}

#[test]
fn clients_follow_topics_to_both_brokers_and_never_bypass_the_gateway() {
    let mut gateway = Gateway::start("routing-first", LATE, &[]);
    let mut clients = gateway.clients([JAVA, Client::Python, Client::Go]);
    let cluster = gateway.cluster;
    // Topics of different namespaces are in different bundles, so they can move separately.
    let first = gateway.filtered_topic("t");
    gateway.namespace = cluster.create_namespace("routing-second");
    let topics = [first, gateway.filtered_topic("t")];
    for (n, topic) in topics.iter().enumerate() {
        cluster.move_topic(topic, n);
        for client in &mut clients {
            client.subscribe(topic, &format!("{}-{n}", client.name), "");
            client.run(&format!("produce\tas=producer-{n}\ttopic={topic}"));
        }
    }
    let mut exchange_messages = |phase: &str| {
        for (n, topic) in topics.iter().enumerate() {
            let payloads = clients.each_ref().map(|client| format!("{phase} {n} {}", client.name));
            for (client, payload) in clients.iter_mut().zip(&payloads) {
                client.send(&format!("producer-{n}"), &[rejected("rejected"), accepted(payload)]);
            }
            for client in &mut clients {
                client.consume(&format!("{}-{n}", client.name), &payloads);
            }
            for client in &clients {
                cluster.wait_for_backlog(topic, &format!("{}-{n}", client.name), 0);
            }
            assert_connected_through_gateway(&gateway, topic, clients.len());
        }
    };
    exchange_messages("start");
    let status = gateway.weir.get("/weir/v1/gateway");
    assert!([0, 1].iter().all(|broker| connections_to(&status, cluster, *broker) >= 3), "{status}");
    assert!(status["connections"].as_u64() >= Some(6), "{status}");

    topics.iter().for_each(|topic| cluster.unload(topic));
    exchange_messages("unloaded");

    cluster.move_topic(&topics[0], 1);
    cluster.move_topic(&topics[1], 0);
    exchange_messages("moved");
}

#[test]
fn broker_outside_the_allow_list_is_refused() {
    let cluster = PulsarCluster::shared();
    let [allowed, disallowed] = cluster.brokers;
    let weir = pulsar_cluster::gateway(allowed, &[allowed]).start();
    let mut java = Driver::start(JAVA, &weir.service_url());
    let [reachable, unreachable] = [0, 1].map(|broker| {
        let topic = format!("persistent://{}/t", cluster.create_namespace(&format!("allow-list-{broker}")));
        cluster.move_topic(&topic, broker);
        topic
    });
    let names_the_cause = |message: &str| {
        message.contains(&disallowed.pulsar.to_string()) && message.contains("gateway.pulsar-allowed-brokers")
    };

    // The client would retry until it times out, so the log names the cause too.
    let mut connection = Connection::open(weir.pulsar);
    connection.send(kind::LOOKUP, Fields::new().bytes(1, &unreachable).int(2, 1));
    let response = connection.read();
    assert_eq!(response.body.int(6), Some(error::SERVICE_NOT_READY), "{response:?}");
    assert!(names_the_cause(&response.body.text(7)), "{response:?}");
    weir.wait_for_log("cannot complete a lookup");

    // A client can also name the broker without a lookup, for example after asking another instance.
    let (mut connection, response) = connect_through(&weir, disallowed.pulsar);
    assert_eq!(response.kind, kind::ERROR, "{response:?}");
    assert!(names_the_cause(&response.body.text(3)), "{}", response.body.text(3));
    assert_eq!(connection.until_closed(), []);

    java.subscribe(&reachable, "s", "");
    java.publish(&reachable, "", &["a"]);
    java.consume("s", &["a"]);
    cluster.wait_for_backlog(&reachable, "s", 0);
    let sockets = process::tcp_ports(weir.pid());
    assert!(sockets.iter().all(|(_, remote)| *remote != disallowed.pulsar.port()), "{sockets:?}");

    drop(java);
    wait::until("the client's connections to the broker to close", || {
        let status = weir.get("/weir/v1/gateway");
        if status["connections"] == 0 { Ok(()) } else { Err(status) }
    });
}

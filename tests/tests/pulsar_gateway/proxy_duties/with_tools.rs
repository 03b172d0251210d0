//! A gateway in Pulsar Proxy's place: behind a load balancer, with the admin API on the same host.

use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_tests::http;
use weir_tests::proxies::Proxy;
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::security::{Login, Secrets, setting};
use weir_tests::stock::{self, Client};
use weir_tests::weir::Weir;

use crate::driver::Driver;
use crate::pulsar_gateway::proxy_duties::with_brokers::{RELAY, grant, numbered, token};

#[test]
fn stock_tools_work_through_haproxy_and_two_instances() {
    let (cluster, state, secrets) = (PulsarCluster::shared(), tempfile::tempdir().unwrap(), Secrets::new());
    let namespace = cluster.create_namespace("haproxy");
    let topic = format!("persistent://{namespace}/t");
    cluster.move_topic(&topic, 1);
    grant(cluster, &namespace);
    let gateways = [(); 2].map(|()| {
        let home = cluster.gateway().set(RELAY).set(&setting("gateway.state", state.path()));
        home.set("listen.proxy-protocol-from=[\"127.0.0.2\"]").start()
    });
    let section = |[one, two]: [SocketAddr; 2]| {
        format!(
            "\nbalance roundrobin\nsource 127.0.0.2\nserver one {one} send-proxy\nserver two {two} send-proxy-v2"
        )
    };
    let ports: [fn(&Weir) -> SocketAddr; 2] = [|weir| weir.pulsar, |weir| weir.admin];
    let sections = ports.map(|port| section(gateways.each_ref().map(port)));
    let (_haproxy, [pulsar, admin]) = Proxy::haproxy([&sections[0], &sections[1]]);
    let login = |role: &str| Login { token_file: Some(secrets.write(role, token(role))), ..Login::default() };
    let mut tool = stock::pulsar_admin_as("4.0.8", &format!("http://{admin}"), &login("admin"));
    let mut pulsar_admin = |line: String| tool.request(&line).unwrap().unwrap()["printed"].clone();

    pulsar_admin(format!("topics create {topic}"));
    pulsar_admin(format!("topics create-subscription {topic} -s s -p weir.filter=cel:true"));
    let binding = json!({ "topic": topic, "filters": [{ "class": "weir.Sql92", "config": { "expression": "keep = 'yes'" } }] });
    http::send(admin, "PUT", "/weir/v1/bindings", &binding);
    let audit = gateways[0].get("/weir/v1/audit");
    let actions =
        audit.as_array().unwrap().iter().filter(|it| it["source"].to_string().contains("127.0.0.1:"));
    assert_eq!(
        Value::from_iter(actions.map(|it| it["action"].clone())),
        json!(["subscription.filter", "binding.set"])
    );

    let mut clients = [Client::Java("4.2.4"), Client::Python]
        .map(|it| Driver::start_as(it, &format!("pulsar://{pulsar}"), &login("alice")));
    clients[1].publish(&topic, "", &numbered(3));
    clients[1].publish(&topic, "\tbatch=7", &numbered(10)[3..]);
    let analysis = pulsar_admin(format!("topics analyze-backlog {topic} -s s")).replace(' ', "");
    for part in ["\"messages\":10", "\"filterAcceptedMessages\":2", "\"filterRejectedMessages\":8"] {
        assert!(analysis.contains(part), "{analysis}");
    }
    let peeked = pulsar_admin(format!("topics peek-messages {topic} -s s"));
    let direct = stock::pulsar_admin("4.0.8", &format!("http://{}", cluster.brokers[1].admin))
        .request(&format!("topics peek-messages {topic} -s s"));
    assert!(
        peeked.contains("keep") && peeked == direct.as_ref().unwrap().as_ref().unwrap()["printed"],
        "{peeked}\n{direct:?}"
    );
    assert!(pulsar_admin(format!("topics list {namespace}")).contains(&topic));
    assert!(pulsar_admin(format!("topics stats {topic}")).contains("msgBacklog"));
    for (client, subscription) in clients.iter_mut().zip(["s", "other"]) {
        client.subscribe(&topic, subscription, "");
    }
    for (client, subscription) in clients.iter_mut().zip(["s", "other"]) {
        client.consume(subscription, &["0", "5"]);
    }
    cluster.wait_for_backlog(&topic, "s", 0);
    let lookup = tool.request(&format!("topics lookup {topic}"));
    assert!(format!("{lookup:?}").contains("lead them around"), "{lookup:?}");
}

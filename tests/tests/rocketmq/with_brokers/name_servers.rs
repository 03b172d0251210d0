//! Changes that are sent to weir as the name server of a cluster that has two.

use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_tests::cluster::Cluster;
use weir_tests::java::{NameServer as _, admin_tool};
use weir_tests::rocketmq::Remoting;
use weir_tests::wait::until;
use weir_tests::weir::Home;

const GET_KV_CONFIG: i64 = 101;
const REGISTER_BROKER: i64 = 103;
const GET_ROUTE: i64 = 105;
const UPDATE_CONFIG: i64 = 318;

/// Registers a broker `extra` with the topic `E`. No broker has its address, and none repeats the registration.
fn register_broker(connection: &mut Remoting) {
    let address = weir_tests::ports::free().to_string();
    let fields = json!({
        "brokerName": "extra", "brokerAddr": address, "haServerAddr": address, "clusterName": "other", "brokerId": "0",
        "compressed": "false", "bodyCrc32": "0",
    });
    let topic = |name| json!({ "topicName": name, "readQueueNums": 1, "writeQueueNums": 1, "perm": 6 });
    let topics = json!({ "topicConfigTable": { "E": topic("E"), "F": topic("F") } });
    let body = json!({ "topicConfigSerializeWrapper": topics, "filterServerList": [] });
    let response = connection.request(REGISTER_BROKER, &fields, body.to_string().as_bytes());
    assert_eq!(response.code, 0, "{response:?}");
}

/// Returns the permission of `E` at a name server, or null without a route.
fn permission(name_server: SocketAddr) -> Value {
    let route = Remoting::connect(name_server).request(GET_ROUTE, &json!({ "topic": "E" }), b"");
    let text = String::from_utf8_lossy(&route.body);
    json!(text.split_once("\"perm\":").and_then(|(_, rest)| rest[..1].parse::<u8>().ok()))
}

pub(super) fn check_changes(cluster: &mut Cluster) {
    let servers = [cluster.name_server(), cluster.start_second_name_server()];
    let weir = Home::new()
        .set(&format!("gateway.rocketmq-name-servers=['{}', '{}']", servers[0], servers[1]))
        .start();
    let key = json!({ "namespace": "n", "key": "k" });
    let value = |server| Remoting::connect(server).request(GET_KV_CONFIG, &key, b"").fields.remove("value");
    let update = ["updateKvConfig", "-s", "n", "-k", "k", "-v", "v"];
    for (arguments, expected) in [(&update[..], Some("v")), (&["deleteKvConfig", "-s", "n", "-k", "k"], None)]
    {
        let output = admin_tool(&weir, arguments);
        assert!(output.contains("success"), "{output}");
        assert_eq!(servers.map(value), [expected; 2].map(|it| it.map(str::to_owned)));
    }

    let mut broker = Remoting::connect(weir.rocketmq.unwrap());
    broker.version = 413;
    register_broker(&mut broker);
    for (command, expected) in [("wipeWritePerm", 4), ("addWritePerm", 6)] {
        let output = admin_tool(&weir, &[command, "-b", "extra"]);
        assert!(output.contains(" OK"), "{output}");
        assert_eq!(servers.map(permission), [json!(expected), json!(expected)]);
    }
    // A refusal on which they agree reaches the client as it is.
    let [direct, relayed] = [servers[0], weir.rocketmq.unwrap()]
        .map(|server| Remoting::connect(server).request(UPDATE_CONFIG, &json!({}), b"kvConfigPath=x"));
    assert!(
        direct.code != 0 && (direct.code, &direct.remark) == (relayed.code, &relayed.remark),
        "{relayed:?}"
    );
    drop(broker);
    until("the name servers to forget the broker", || match servers.map(permission) {
        [Value::Null, Value::Null] => Ok(()),
        other => Err(format!("{other:?}")),
    });

    cluster.kill_second_name_server();
    let output = admin_tool(&weir, &update);
    assert!(!output.contains("success") && output.contains(&servers[1].to_string()), "{output}");
    assert_eq!(value(weir.rocketmq.unwrap()).as_deref(), Some("v"), "a read needs only one name server");
}

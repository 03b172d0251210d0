//! Topic list watches through the Pulsar gateway.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, Received, kind};
use weir_tests::pulsar_cluster::{PulsarCluster, sign, topic_path};
use weir_tests::stock::Client;
use weir_tests::wait;

use crate::driver::Driver;

const WATCH_TOPIC_UPDATE: u64 = 66;
const WATCH_TOPIC_LIST_CLOSE: u64 = 67;

const ONLY_PROD: &str = "[listing]\nwatch-renewal = \"1h\"\nrules = [{ properties = { env = \"prod\" } }]\n";

/// Starts a load balancer that sends the first connection to `first`, and all others to `rest`.
fn balance(first: SocketAddr, rest: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let pipe = |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        std::thread::spawn(move || (std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
    };
    std::thread::spawn(move || {
        for (n, client) in listener.incoming().map_while(Result::ok).enumerate() {
            let Ok(server) = TcpStream::connect(if n == 0 { first } else { rest }) else { return };
            pipe(&client, &server);
            pipe(&server, &client);
        }
    });
    address
}

/// Creates a topic with the property `env`, and returns its name.
fn create(cluster: &PulsarCluster, namespace: &str, name: &str, env: &str) -> String {
    let topic = format!("persistent://{namespace}/{name}");
    let _ = cluster.call("PUT", &topic_path(&topic), &json!({ "env": env })).ok();
    topic
}

/// Connects with a role. Also returns whether watches and their repetition are offered.
fn connect(address: SocketAddr, version: &str, role: &str) -> (Connection, [bool; 2]) {
    let mut connection = Connection::raw(address);
    let connect = Fields::new().bytes(1, version).bytes(3, sign(&json!({ "sub": role })));
    connection.send(kind::CONNECT, connect.int(4, 21).bytes(5, "token"));
    let flags = connection.read_kind(kind::CONNECTED).body.message(4).unwrap();
    (connection, [4, 7].map(|flag| flags.int(flag) == Some(1)))
}

fn watch(connection: &mut Connection, namespace: &str, hash: &str) -> Received {
    watch_pattern(connection, namespace, "a-.*", hash)
}

fn watch_pattern(connection: &mut Connection, namespace: &str, local: &str, hash: &str) -> Received {
    let request = Fields::new().int(1, 7).int(2, 3).bytes(3, namespace);
    connection.send(kind::WATCH_TOPIC_LIST, request.bytes(4, format!("{namespace}/{local}")).bytes(5, hash));
    connection.read()
}

#[test]
fn java_consumers_that_list_and_watch_on_different_instances_get_only_their_new_topics() {
    let cluster = PulsarCluster::shared();
    let namespace = cluster.create_namespace("watch-java");
    let config = "[listing]\nwatch-renewal = '1h'\nconfig = { client-keys = ['env'] }\n";
    let instances = [(); 2].map(|()| cluster.gateway().config(config).start());
    let url = format!("pulsar://{}", balance(instances[0].pulsar, instances[1].pulsar));
    let mut java = Driver::start(Client::Java("4.2.4"), &url);
    for env in ["prod", "test"] {
        let pattern = format!("pattern=persistent://{namespace}/.*\tperiod=3600");
        java.run(&format!("consume\tas={env}\tsubscription={env}\t{pattern}\t.env={env}"));
    }
    let topics = [("a", "prod"), ("b", "test"), ("c", "prod")].map(|(name, env)| {
        let topic = create(cluster, &namespace, name, env);
        java.publish(&topic, "", &[name]);
        java.consume(env, &[name]);
        (topic, env)
    });
    for (topic, env) in topics {
        assert_eq!(cluster.get(&format!("{}/subscriptions", topic_path(&topic))), json!([env]));
    }
}

#[test]
fn java_consumer_without_listing_properties_follows_its_rule() {
    let cluster = PulsarCluster::shared();
    let namespace = cluster.create_namespace("watch-old-java");
    let weir = cluster.gateway().config(ONLY_PROD).start();
    let mut java = Driver::start(Client::Java("4.1.1"), &weir.service_url());
    java.run(&format!(
        "consume\tas=s\tsubscription=s\tpattern=persistent://{namespace}/(?!x).*\tperiod=3600"
    ));
    // This client opens its watch in the background, and leaves the topics created until then to its next poll.
    let mut probes = Vec::new();
    wait::until("the watch", || {
        probes.push(create(cluster, &namespace, &format!("probe-{}", probes.len()), "prod"));
        let is_found =
            |topic: &String| cluster.get(&format!("{}/subscriptions", topic_path(topic))) == json!(["s"]);
        probes.iter().any(is_found).then_some(()).ok_or(probes.len())
    });
    let hidden =
        [("hidden", "test"), ("x", "prod")].map(|(name, env)| create(cluster, &namespace, name, env));
    for name in ["a", "b"] {
        java.publish(&create(cluster, &namespace, name, "prod"), "", &[name]);
        java.consume("s", &[name]);
    }
    for topic in hidden {
        assert_eq!(cluster.get(&format!("{}/subscriptions", topic_path(&topic))), json!([]), "{topic}");
    }

    let consume = |name: &str, local: &str| {
        format!("consume\tas={name}\tsubscription={name}\tpattern=persistent://{namespace}/{local}")
    };
    let error = format!("{:?}", java.session.request(&consume("refused", "(?>x)y.*")).unwrap_err());
    assert!(error.contains("(?>x)y.*") && error.contains("independent group"), "{error}");
    // The cluster does not watch a pattern of this length either.
    java.run(&consume("polls", &format!("(?>x){}.*", "z".repeat(50))));
    let status = weir.get("/weir/v1/gateway").to_string();
    assert_eq!(status.matches("cannot be watched").count(), 2, "{status}");
    assert!(status.contains("its listing is refused") && status.contains("at their next poll"), "{status}");

    // A watch that passes the limit on backtracking later loses its connection, and is then refused.
    let (mut connection, costly) = (connect(weir.pulsar, "Pulsar-Java-v4.0.9", "admin").0, "(c|cc)*(?<!c)");
    assert_ne!(watch_pattern(&mut connection, &namespace, costly, "00000000").kind, kind::ERROR);
    create(cluster, &namespace, &"c".repeat(60), "prod");
    assert!(connection.until_closed().is_empty());
    weir.wait_for_log("ending a topic watch");
    wait::until("the watch to be refused", || {
        let mut connection = connect(weir.pulsar, "Pulsar-Java-v4.0.9", "admin").0;
        let response = watch_pattern(&mut connection, &namespace, costly, "00000000");
        if response.kind == kind::ERROR { Ok(()) } else { Err(format!("{response:?}")) }
    });
    assert!(weir.get("/weir/v1/gateway").to_string().contains("backtracking steps"));
}

#[test]
fn updates_name_only_the_topics_that_the_lister_shows() {
    let cluster = PulsarCluster::shared();
    let namespace = cluster.create_namespace("watch-rule");
    let weir = cluster.gateway().config(ONLY_PROD).start();
    create(cluster, &namespace, "a-hidden", "test");
    let old = create(cluster, &namespace, "a-old", "prod");
    // A broker learns of another's topics with a short delay.
    let mut connection = wait::until("the first list", || {
        let mut connection = connect(weir.pulsar, "Pulsar-Java-v4.0.9", "admin").0;
        let response = watch(&mut connection, &namespace, "00000000");
        if response.body.texts(3) == [old.as_str()] { Ok(connection) } else { Err(format!("{response:?}")) }
    });

    for (name, env) in [("a-hidden-too", "test"), ("a-s-WEIR-DLQ", "prod"), ("b", "prod")] {
        create(cluster, &namespace, name, env);
    }
    let new = create(cluster, &namespace, "a-new", "prod");
    let update = connection.read_kind(WATCH_TOPIC_UPDATE).body;
    assert_eq!((update.int(1), update.texts(2), update.texts(3)), (Some(3), vec![new], vec![]));

    let repeated = watch(&mut connection, &namespace, &update.text(4)).body;
    assert_eq!((repeated.texts(3), repeated.text(4)), (vec![], update.text(4)));
    let _ = cluster.call("DELETE", &topic_path(&old), &Value::Null).ok();
    let update = connection.read_kind(WATCH_TOPIC_UPDATE).body;
    assert_eq!((update.texts(2), update.texts(3)), (vec![], vec![old]));
    connection.send(WATCH_TOPIC_LIST_CLOSE, Fields::new().int(1, 8).int(2, 3));
    assert_eq!(connection.read_kind(kind::SUCCESS).body.int(1), Some(8));

    // The topics are cached by now, and the broker still decides.
    for version in ["Pulsar-Java-v4.0.9", "Pulsar-Java-v4.2.4"] {
        let response = watch(&mut connect(weir.pulsar, version, "stranger").0, &namespace, "00000000");
        assert_eq!((response.kind, response.body.int(1)), (kind::ERROR, Some(7)), "{response:?}");
        assert!(response.body.text(3).contains("not authorized"), "{response:?}");
    }
}

#[test]
fn watches_are_offered_unless_they_are_turned_off() {
    let cluster = PulsarCluster::shared();
    for is_on in [true, false] {
        let weir = cluster.gateway().set(&format!("listing.watchers={is_on}")).start();
        assert_eq!(connect(weir.pulsar, "weir-tests", "admin").1, [is_on; 2]);
    }
}

//! The load on the cluster follows what changes, and nothing accumulates.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, kind};
use weir_tests::pulsar_cluster::{PulsarCluster, topic_path};
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::Weir;

use super::{Gateway, LATE, letters};
use crate::driver::Driver;
use crate::extensions::instances::run;

/// The starts of the binary commands CONNECT and `GET_TOPICS_OF_NAMESPACE`.
const CONNECT: &[u8] = b"\x08\x02\x12";
const GET_TOPICS: &[u8] = b"\x08\x20\x82\x02";

/// A relay that counts a sequence of bytes in the requests to a server.
struct Tap(SocketAddr, Arc<AtomicUsize>);

impl Tap {
    fn start(server: SocketAddr, wanted: &'static [u8]) -> Self {
        let (listener, count) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<AtomicUsize>::default());
        let tap = Self(listener.local_addr().unwrap(), Arc::clone(&count));
        std::thread::spawn(move || {
            for mut client in listener.incoming().map_while(Result::ok) {
                let (mut server, count) = (TcpStream::connect(server).unwrap(), Arc::clone(&count));
                let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
                std::thread::spawn(move || (std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
                std::thread::spawn(move || {
                    let mut buffer = vec![0; 1 << 16];
                    while let Ok(length @ 1..) = client.read(&mut buffer) {
                        let found = buffer[..length].windows(wanted.len()).filter(|it| *it == wanted).count();
                        count.fetch_add(found, Ordering::Relaxed);
                        let _closed = server.write_all(&buffer[..length]);
                    }
                    server.shutdown(Shutdown::Both)
                });
            }
        });
        tap
    }

    fn take(&self) -> usize {
        self.1.swap(0, Ordering::Relaxed)
    }
}

fn create(cluster: &PulsarCluster, namespace: &str, name: &str, team: &str) -> String {
    let topic = format!("persistent://{namespace}/{name}");
    let _ = cluster.call("PUT", &topic_path(&topic), &json!({ "team": team })).ok();
    topic
}

#[test]
fn instances_and_restarts_reuse_properties_and_hear_of_changes() {
    let (cluster, state) = (PulsarCluster::shared(), tempfile::tempdir().unwrap());
    let (namespace, admin) =
        (cluster.create_namespace("shared-index"), Tap::start(cluster.brokers[0].admin, b"/internal-info"));
    let topics = ["a", "b", "c"].map(|name| create(cluster, &namespace, name, "red"));
    let [first, second] = [(); 2].map(|()| {
        let home = cluster.gateway().set(&format!("gateway.state={}", state.path().display()));
        home.set(&format!("gateway.pulsar-admin-url=http://{}", admin.0))
            .set("gateway.pulsar-admin-relay=true")
            .start()
    });
    let red = |weir: &Weir| weir.get(&format!("/admin/v2/namespaces/{namespace}/topics?properties=team=red"));
    assert_eq!((red(&first), admin.take()), (json!(topics), 3));
    wait::until("the properties to be shared", || {
        let files = fs::read_dir(state.path().join("topic-properties")).into_iter().flatten().flatten();
        let text = String::from_iter(files.filter_map(|file| fs::read_to_string(file.path()).ok()));
        if text.matches("\"red\"").count() == 3 { Ok(()) } else { Err(text) }
    });
    let first = first.kill().start();
    assert_eq!((red(&second), red(&first), admin.take()), (json!(topics), json!(topics), 0));
    let status = run(&second, "gateway status").unwrap();
    assert!(status.contains(&namespace) && status.contains("600 s"), "{status}");

    let _ = second.put(&format!("{}/properties", topic_path(&topics[0])), &json!({ "team": "blue" })).ok();
    assert_eq!(red(&second), json!(topics[1..]));
    wait::until("the other instance to hear of it", || {
        Some(red(&first)).filter(|it| *it == json!(topics[1..])).ok_or("no")
    });
    assert!(admin.take() <= 2);
}

#[test]
fn watches_share_listings_and_consumers_share_connections() {
    const WATCH_TOPIC_UPDATE: u64 = 66;
    let cluster = PulsarCluster::shared();
    let listings = Tap::start(cluster.brokers[0].pulsar, GET_TOPICS);
    let connections = Tap::start(listings.0, CONNECT);
    let gateway =
        Gateway::start("sharing", LATE, &[&format!("gateway.pulsar-service-url=pulsar://{}", connections.0)]);
    let mut watches = [(); 20].map(|()| {
        let (mut connection, namespace) = (Connection::open(gateway.weir.pulsar), &gateway.namespace);
        let request =
            Fields::new().int(1, 7).int(2, 3).bytes(3, namespace).bytes(4, format!("{namespace}/t.*"));
        connection.send(kind::WATCH_TOPIC_LIST, request);
        connection.read_kind(kind::WATCH_TOPIC_LIST_SUCCESS);
        connection
    });
    listings.take();
    let topic = create(cluster, &gateway.namespace, "t", "red");
    for watch in &mut watches {
        assert_eq!(watch.read_kind(WATCH_TOPIC_UPDATE).body.texts(2), std::slice::from_ref(&topic));
    }
    assert!(listings.take() < watches.len());

    gateway.bind_expression(&topic, "payload.keep", "withhold");
    let [mut python] = gateway.clients([Client::Python]);
    let names = Vec::from_iter((0..20).map(|n| format!("s{n}")));
    names.iter().for_each(|name| python.subscribe(&topic, name, ""));
    python.run(&format!("produce\tas=p\ttopic={topic}"));
    connections.take();
    let payloads = [false, true].map(|keep| json!({ "keep": keep }).to_string());
    python.send("p", &payloads);
    names.iter().for_each(|name| python.consume(name, &[&payloads[1]]));
    assert!(connections.take() < 5);
}

#[test]
fn deleted_subscriptions_and_closed_readers_leave_nothing() {
    let gateway = Gateway::start("leftovers", LATE, &[]);
    let (topic, [mut python]) = (gateway.filtered_topic("t"), gateway.clients([Client::Python]));
    python.run(&format!("produce\tas=p\ttopic={topic}"));
    let owner = gateway.cluster.brokers[gateway.cluster.owner(&topic)].pulsar;
    let (mut raw, _) = crate::pulsar_gateway::connect_through(&gateway.weir, owner);
    // 12 is UNSUBSCRIBE, and field 8 of a SUBSCRIBE is `durable`.
    assert_eq!(raw.subscribe(&topic, "unsubscribed", 1, 1).kind, kind::SUCCESS);
    raw.send(
        kind::SUBSCRIBE,
        Fields::new().bytes(1, &topic).bytes(2, "reader").int(3, 0).int(4, 2).int(5, 2).int(8, 0),
    );
    raw.read_kind(kind::SUCCESS);
    [1, 2].into_iter().for_each(|id| raw.send(kind::FLOW, Fields::new().int(1, id).int(2, 1)));
    raw.send(12, Fields::new().int(1, 1).int(2, 3));
    raw.read_kind(kind::SUCCESS);
    drop(raw);
    let consume = |python: &mut Driver, name| {
        python.subscribe(&topic, name, "");
        python.send("p", &letters("A"));
        python.consume(name, &["A"]);
        python.run(&format!("close\tas={name}"));
    };
    ["deleted", "kept"].into_iter().for_each(|name| consume(&mut python, name));
    let _ = gateway
        .cluster
        .call("DELETE", &format!("{}/subscription/deleted", topic_path(&topic)), &Value::Null)
        .ok();
    wait::until("only the remaining subscription to be known", || {
        let status = gateway.weir.get("/weir/v1/gateway");
        let names = Vec::from_iter(
            status["subscriptions"].as_array().unwrap().iter().map(|it| it["subscription"].clone()),
        );
        let records = fs::read_dir(gateway.weir.home().data().join("state/subscriptions")).unwrap().count();
        if names == ["kept"] && records == 1 { Ok(()) } else { Err(format!("{names:?}, {records} records")) }
    });
}

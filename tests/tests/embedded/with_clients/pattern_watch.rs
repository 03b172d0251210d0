//! Pattern subscriptions with the stock Java client, which discovers topics through a watch and by polling
//! once a second.

use std::collections::BTreeSet;
use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use std::{iter, thread};

use parking_lot::Mutex;
use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::Connection;
use weir_tests::stock::{Client, Session};
use weir_tests::wait::{self, TEST_TIMEOUT};
use weir_tests::weir::{Home, Weir};

use super::consumer_properties::check_each_kind_of_property;
use crate::embedded::patterns::with_clients::check_recreated_topic;
use crate::embedded::patterns::{create, full_name, publish};

const JAVA: Client = Client::Java("4.2.4");

/// Returns the payload of a consumer's next message, or `None` on a timeout.
#[track_caller]
fn next(client: &mut Session, consumer: &str, timeout: Duration) -> Option<String> {
    let within = timeout.min(TEST_TIMEOUT / 2).as_millis();
    let message = client.request(&format!("receive\tas={consumer}\twithin={within}")).unwrap()?;
    Some(message["payload"].clone())
}

#[track_caller]
fn consume(client: &mut Session, consumer: &str, pattern: &str, more: &str) {
    let line = format!("consume\tas={consumer}\tpattern={pattern}\tsubscription={consumer}{more}");
    client.request(&line).unwrap();
}

fn create_with(weir: &Weir, local: &str, key: &str, value: &str) {
    let path = format!("/admin/v2/persistent/public/default/{local}");
    let _ = weir.put(&path, &json!({ key: value })).ok();
}

/// TCP proxy that provides a stable address while weir restarts on another port.
struct StableProxy {
    address: SocketAddr,
    /// Upstream address. If `None`, new connections are closed.
    to: Arc<Mutex<Option<SocketAddr>>>,
}

impl StableProxy {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let to: Arc<Mutex<Option<SocketAddr>>> = Arc::default();
        let upstream = Arc::clone(&to);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let to = *upstream.lock();
                let Some(Ok(weir)) = to.map(TcpStream::connect) else { continue };
                for (mut from, mut to) in
                    [(client.try_clone().unwrap(), weir.try_clone().unwrap()), (weir, client)]
                {
                    thread::spawn(move || {
                        // Either side may have closed already.
                        let _ = copy(&mut from, &mut to);
                        let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
                    });
                }
            }
        });
        Self { address, to }
    }
}

#[test]
fn properties_select_topics_across_restart() {
    let proxy = StableProxy::new();
    let weir = Home::new().set(&format!("listen.advertised={}", proxy.address)).start();
    *proxy.to.lock() = Some(weir.pulsar);
    let publish = |weir: &Weir, local: &str| {
        publish(&mut Connection::open(weir.pulsar), &full_name(local), 1, local);
    };
    for (topic, env) in [("x-seen", "prod"), ("x-hidden", "test")] {
        create_with(&weir, topic, "env", env);
        publish(&weir, topic);
    }
    // Connect with a host name other than the advertised one, so that the client lists topics on one
    // connection and watches on another.
    let url = format!("pulsar://localhost:{}", proxy.address.port());
    let mut client = JAVA.start(&url);
    check_each_kind_of_property(&weir, &mut client, "public/default", |method, path, body| match method {
        "GET" => weir.get(path),
        _ => json!(weir.put(path, body).ok().status),
    });
    // It never polls during the test, so only its watch finds new topics.
    consume(&mut client, "c", &full_name("x-.*"), "\t.env=prod\tperiod=3600");
    consume(&mut client, "plain", &full_name("y-.*"), "\tperiod=3600");
    consume(&mut client, "one", "persistent://public/default/z$", "\tperiod=3600");
    assert_eq!(next(&mut client, "c", TEST_TIMEOUT).as_deref(), Some("x-seen"));

    *proxy.to.lock() = None;
    let weir = weir.kill().start();
    *proxy.to.lock() = Some(weir.pulsar);
    // Discovering two later topics proves that the client has refreshed its list.
    for topic in ["x-later", "x-last"] {
        create_with(&weir, topic, "env", "prod");
        publish(&weir, topic);
        // A message that was acknowledged just before the kill may be redelivered.
        let mut received = iter::from_fn(|| next(&mut client, "c", TEST_TIMEOUT));
        assert_eq!(received.find(|payload| payload != "x-seen").as_deref(), Some(topic));
    }
    for (consumer, topic) in [("plain", "y-later"), ("one", "z")] {
        publish(&weir, topic);
        assert_eq!(next(&mut client, consumer, TEST_TIMEOUT).as_deref(), Some(topic));
    }
    assert_eq!(weir.stats("public/default/x-hidden")["subscriptions"], json!({}));
}

#[test]
fn older_java_client_watches_a_look_around_until_it_passes_a_limit() {
    let weir = Home::new().start();
    let mut client = Client::Java("4.1.1").start(&weir.service_url());
    let mut connection = Connection::open(weir.pulsar);
    consume(&mut client, "c", &full_name("(?!x)(a|aa|[^a])*(?<!-DLQ|a)"), "\tperiod=3600");
    let is_subscribed =
        |local: &str| weir.stats(&format!("public/default/{local}"))["subscriptions"].get("c").is_some();
    // This client opens its watch in the background, and leaves the topics created until then to its next poll.
    let mut probes = Vec::new();
    wait::until("the watch", || {
        probes.push(format!("probe-{}", probes.len()));
        create(&weir, &probes[probes.len() - 1], None);
        probes.iter().any(|local| is_subscribed(local)).then_some(()).ok_or(probes.len())
    });
    for (sequence, local) in (1..).zip(["x-orders", "orders-DLQ", "orders"]) {
        publish(&mut connection, &full_name(local), sequence, local);
    }
    assert_eq!(next(&mut client, "c", TEST_TIMEOUT).as_deref(), Some("orders"));
    assert!(!is_subscribed("x-orders") && !is_subscribed("orders-DLQ"));

    // The client loses its connection, is refused the watch, and keeps its topics.
    create(&weir, &"a".repeat(26), None);
    weir.wait_for_log("cannot be watched for Java clients before 4.2.0");
    publish(&mut connection, &full_name("orders"), 4, "later");
    let mut received = iter::from_fn(|| next(&mut client, "c", TEST_TIMEOUT));
    assert_eq!(received.find(|payload| payload != "orders").as_deref(), Some("later"));
}

#[test]
fn partitioned_topics_are_found_with_custom_lister_and_long_names() {
    let lister = artifacts::read("tenant-lister", Form::Component);
    let home = Home::new()
        .config("[listing]\nclass = \"demo.TenantLister\"\nconfig = { rules = [{ property = \"team\" }] }\n");
    home.install_plugin("tenant-lister.wasm", &lister);
    let weir = home.start();
    let mut client = JAVA.start(&weir.service_url());
    let mut connection = Connection::open(weir.pulsar);
    let long = format!("x{}", "-and-on".repeat(10));
    for topic in ["x", &long] {
        create(&weir, topic, Some(2));
        let path = format!("/admin/v2/persistent/public/default/{topic}/properties");
        let _ = weir.put(&path, &json!({ "team": "red" })).ok();
        publish(&mut connection, &full_name(&format!("{topic}-partition-1")), 1, topic);
    }
    consume(&mut client, "c", &full_name("x.*"), "\t.team=red");
    let mut received = [(); 2].map(|()| next(&mut client, "c", TEST_TIMEOUT).unwrap());
    received.sort();
    assert_eq!(received, ["x", &long]);
}

#[test]
fn java_client_matches_whole_base_name() {
    // Patterns match the whole base name of a topic. weir leaves two of the cases to the client: an overlong
    // pattern and a look-ahead.
    let weir = Home::new().start();
    let mut client = JAVA.start(&weir.service_url());
    create(&weir, "tp", Some(3));
    let partitions = ["tp-partition-0", "tp-partition-1", "tp-partition-2"];
    let mut connection = Connection::open(weir.pulsar);
    let topics = [&partitions[..], &["tp2", "xtp"]].concat();
    let mut publish_to_all = |round: &str| {
        for (n, topic) in topics.iter().enumerate() {
            publish(&mut connection, &full_name(topic), n as u64 + 1, &format!("{round} {topic}"));
        }
    };
    publish_to_all("first");
    let long = format!("tp({})?", "-and-on".repeat(10));
    let cases = [
        ("tp", None),
        ("tp$", None),
        ("tp.*", Some("tp2")),
        (".*tp", Some("xtp")),
        (&long, None),
        ("(?!x).*", Some("tp2")),
    ];
    for (n, (pattern, _)) in cases.into_iter().enumerate() {
        consume(&mut client, &format!("c{n}"), &full_name(pattern), "");
    }
    let mut expect_from_matches = |round: &str| {
        for (n, (pattern, more)) in cases.into_iter().enumerate() {
            let consumer = format!("c{n}");
            let matches: Vec<&str> = partitions.into_iter().chain(more).collect();
            let mut received: Vec<String> = matches
                .iter()
                .map(|_| {
                    next(&mut client, &consumer, TEST_TIMEOUT)
                        .expect("a message arrives from each matching topic")
                })
                .collect();
            received.sort();
            let expected: Vec<String> = matches.iter().map(|topic| format!("{round} {topic}")).collect();
            assert_eq!(received, expected, "{pattern}");
            for topic in topics.iter().filter(|topic| !matches.contains(topic)) {
                let stats = weir.stats(&format!("public/default/{topic}"));
                assert_eq!(stats["subscriptions"].get(&consumer), None, "{pattern}, {topic}");
            }
        }
    };
    expect_from_matches("first");

    // Further discoveries cause no duplicates: a later message is the next of each topic.
    let listings = weir.metric("weir_listings_total") + 2 * cases.len() as u64;
    wait::until("further discoveries", || match weir.metric("weir_listings_total") {
        count if count >= listings => Ok(()),
        count => Err(count),
    });
    publish_to_all("second");
    expect_from_matches("second");
}

#[test]
fn java_client_consumes_recreated_topic_from_start() {
    // A topic is deleted and recreated, and the client learns of it through a watch.
    let weir = Home::new().start();
    create(&weir, "x1", Some(2));
    create(&weir, "x2", None);
    let mut client = JAVA.start(&weir.service_url());
    consume(&mut client, "s", &full_name("x.*"), "");
    check_recreated_topic(&weir, |timeout| next(&mut client, "s", timeout));
}

#[test]
fn java_client_follows_topics_in_each_domain() {
    let weir = Home::new().start();
    let mut client = JAVA.start(&weir.service_url());
    let non_persistent = "non-persistent://public/default/x-passing";
    let topics = [full_name("x-stored"), non_persistent.to_owned()];
    for topic in &topics {
        client.request(&format!("produce\tas={topic}\ttopic={topic}")).unwrap();
    }
    let pattern = "public/default/x-.*";
    for (mode, domain, seen) in [
        ("PersistentOnly", "persistent", &topics[..1]),
        ("NonPersistentOnly", "non-persistent", &topics[1..]),
        ("AllTopics", "persistent", &topics[..]),
    ] {
        consume(&mut client, mode, &format!("{domain}://{pattern}"), &format!("\tmode={mode}"));
        let mut received = BTreeSet::new();
        // Non-persistent messages may be lost, so resend until they arrive.
        while received.len() < seen.len() {
            for topic in &topics {
                client.request(&format!("send\tas={topic}\tpayload={topic}")).unwrap();
                client.request(&format!("flush\tas={topic}")).unwrap();
            }
            received.extend(iter::from_fn(|| next(&mut client, mode, Duration::from_millis(500))));
        }
        assert_eq!(received, seen.iter().cloned().collect(), "{mode}");
        for topic in topics.iter().filter(|topic| !seen.contains(topic)) {
            let stats = weir.get(&format!("/admin/v2/{}/stats", topic.replace("://", "/")));
            assert_eq!(stats["subscriptions"].get(mode), None, "{mode}, {topic}");
        }
        client.request(&format!("close\tas={mode}")).unwrap();
    }
}

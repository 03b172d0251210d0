//! weir as a filter server for real RocketMQ brokers and as a proxy in front of them, tested with stock
//! clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::thread;

use base64::Engine as _;
use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::cluster::{Cluster, NEWEST};
use weir_tests::java::{NameServer, bodies, check_bodies, consume, lines, produce, receive, receive_all};
use weir_tests::python::Script;
use weir_tests::rocketmq::{Remoting, send_header};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

use crate::extensions::instances::{name, run, wait_for_readiness};

/// Writes the class source that a client uploads to a file, and returns the driver argument for it.
pub(crate) fn source(directory: &Path, name: &str, text: &str) -> String {
    let path = directory.join(name);
    std::fs::write(&path, text).unwrap();
    format!("source={}", path.display())
}

/// Like `source`, for a base64-encoded component.
fn component(directory: &Path, name: &str) -> String {
    let component = artifacts::read(name, Form::Component);
    source(directory, name, &base64::prelude::BASE64_STANDARD.encode(component))
}

pub(crate) fn gateway_to(cluster: &Cluster) -> Home {
    Home::new().set(&format!("gateway.rocketmq-name-servers=['{}']", cluster.name_server()))
}

/// Starts weir as a filter server that shares its registrations with other instances. Clients keep using
/// their own name server.
fn start_filter_server(cluster: &Cluster, shared: &Path) -> Weir {
    gateway_to(cluster)
        .set("listen.rocketmq-name-server=")
        .set("broker.quarantine-after=2")
        .set(&format!("gateway.state={}", shared.display()))
        .start()
}

/// Starts a consumer of topic `T` with a class filter.
#[track_caller]
fn consumer(server: &impl NameServer, version: &str, group: &str, source: &str) -> Script {
    consume(server, version, &["T", group, "CLASS", "demo.Swap", source, "quick"])
}

#[track_caller]
fn wait_for_broker_registrations(weir: &Weir, brokers: u64) {
    until("weir to register as filter server with the expected number of brokers", || {
        match weir.metric("weir_rocketmq_registrations") {
            found if found == brokers => Ok(()),
            found => Err(found),
        }
    });
}

/// Waits until exactly these groups have registered a filter.
#[track_caller]
fn wait_for_group_filters(weir: &Weir, groups: &[&str]) {
    until("the groups to register", || {
        let all = weir.get("/weir/v1/extensions");
        let found: Vec<_> =
            all.as_array().unwrap().iter().filter_map(|extension| extension["scope"].as_str()).collect();
        if found == groups { Ok(()) } else { Err(format!("registered: {found:?}")) }
    });
}

/// Returns the number of messages written to the first queue of a topic.
pub(crate) fn messages(cluster: &Cluster, topic: &str) -> i64 {
    let queue = json!({ "topic": topic, "queueId": "0" });
    Remoting::connect(cluster.broker).request(30, &queue, b"").number("offset")
}

#[test]
fn weir_serves_as_filter_server_for_real_broker() {
    let mut cluster = Cluster::start("4.2.0");
    let shared = tempfile::tempdir().unwrap();
    let weir = start_filter_server(&cluster, shared.path());
    let directory = weir.home().directory().to_owned();
    let (odd, even) = (component(&directory, "odd"), component(&directory, "even"));
    produce(&cluster, "4.2.0", "T", "one", &lines(0..20));
    wait_for_broker_registrations(&weir, 1);
    // A group's first heartbeat makes the broker report weir to the name server.
    let mut first = consumer(&cluster, "4.2.0", "first", &odd);
    let second = consumer(&cluster, "5.1.0", "second", &even);
    check_bodies(&receive_all(&first, 10), (0..20).filter(|n| n % 2 == 1));
    check_bodies(&receive_all(&second, 10), (0..20).filter(|n| n % 2 == 0));

    check_filter_swap_under_traffic(&cluster, &weir, &mut first, &even);
    check_failed_and_rescheduled_messages(&cluster, &weir, &directory);

    // A second instance shares the registrations of the first, and consumers pull from either.
    let other = start_filter_server(&cluster, shared.path());
    wait_for_group_filters(&other, &["L@later", "T@first", "T@second"]);
    let removed = other.call("DELETE", "/weir/v1/extensions/demo.Misbehaving?scope=L@later", b"");
    let _ = removed.ok();
    wait_for_group_filters(&weir, &["T@first", "T@second"]);

    // The broker is killed and restarts at another address.
    cluster.kill_broker();
    for instance in [&weir, &other] {
        wait_for_broker_registrations(instance, 0);
    }
    cluster.move_broker();
    cluster.start_broker();
    for instance in [&weir, &other] {
        wait_for_broker_registrations(instance, 1);
    }
    cluster.force_registration();
    send(&cluster, 500..510);
    check_new(&first, (500..510).filter(|n| n % 2 == 0));
    check_new(&second, (500..510).filter(|n| n % 2 == 0));
}

/// Sends messages directly to the broker, which avoids the startup time of a producer.
#[track_caller]
pub(crate) fn send(cluster: &Cluster, numbers: Range<u32>) {
    send_to(cluster.broker, numbers);
}

#[track_caller]
fn send_to(broker: SocketAddr, numbers: Range<u32>) {
    let mut connection = Remoting::connect(broker);
    for (n, body) in numbers.clone().zip(bodies(numbers)) {
        let sent = connection.request(310, &send_header("T", "TagA", &n.to_string()), body.as_bytes());
        assert_eq!(sent.code, 0, "{sent:?}");
    }
}

/// Checks the messages numbered 500 and above after a broker failure. Earlier, uncommitted messages may be
/// redelivered and are ignored.
#[track_caller]
fn check_new(consumer: &Script, expected: impl Iterator<Item = u32>) {
    let expected: BTreeSet<String> = bodies(expected).into_iter().collect();
    let mut received = BTreeSet::new();
    while received.len() < expected.len() {
        received.extend(Some(receive(consumer).body).filter(|body| body.as_str() >= "message 500"));
    }
    assert_eq!(received, expected);
}

/// In each queue, the old version evaluates all messages up to some point, and the new version all later
/// ones.
fn check_filter_swap_under_traffic(cluster: &Cluster, weir: &Weir, consumer: &mut Script, even: &str) {
    let new = artifacts::crc32(&artifacts::read("even", Form::Component));
    let mut sent = thread::scope(|scope| {
        let sending = scope.spawn(|| produce(cluster, "4.2.0", "T", "one", &lines(100..400)));
        until("messages to flow", || if messages(cluster, "T") > 20 { Ok(()) } else { Err("none") });
        consumer.send(even);
        until("the new version to become active", || {
            let own = weir.get("/weir/v1/extensions/demo.Swap?scope=T@first");
            if own["crc32"] == new.as_str() { Ok(()) } else { Err(own) }
        });
        sending.join().unwrap()
    });
    sent.extend(produce(cluster, "4.2.0", "T", "one", &lines(400..408)));
    let mut queues: BTreeMap<u32, Vec<(u64, u32)>> = BTreeMap::new();
    for (line, n) in sent.iter().zip(100..) {
        // The line format is `sent SEND_OK queue offset`.
        let mut words = line.split(' ').skip(2);
        let (queue, offset) = (words.next().unwrap(), words.next().unwrap());
        queues.entry(queue.parse().unwrap()).or_default().push((offset.parse().unwrap(), n));
    }
    let mut received = BTreeSet::new();
    let is_one_swap = |received: &BTreeSet<(u32, u64)>| {
        queues.iter().all(|(queue, messages)| {
            let new_at_least = messages.iter().position(|(_, n)| *n >= 400).unwrap_or(messages.len());
            (0..=new_at_least).any(|swap| {
                messages.iter().enumerate().all(|(index, (offset, n))| {
                    let is_wanted = if index < swap { n % 2 == 1 } else { n % 2 == 0 };
                    received.contains(&(*queue, *offset)) == is_wanted
                })
            })
        })
    };
    while !is_one_swap(&received) {
        let message = receive(consumer);
        assert!(received.insert((message.queue, message.offset)), "{message:?} was delivered twice");
    }
}

/// Failed and rescheduled messages wait at the broker while the queue continues. A message that keeps failing
/// or is damaged is dead-lettered, and a rescheduled one waits until its verdict changes.
fn check_failed_and_rescheduled_messages(cluster: &Cluster, weir: &Weir, directory: &Path) {
    let misbehaving = component(directory, "misbehaving");
    let lines = ["error", "accept", "reschedule"].map(|action| format!("TagA\t{action}\tdo={action}\tms=10"));
    let lines = [&["TagA\tdamaged body\tdo=accept".to_owned()], &lines[..]].concat();
    produce(cluster, "4.2.0", "L", "batch", &lines);
    cluster.damage("damaged body");
    let arguments = ["L", "later", "CLASS", "demo.Misbehaving", &misbehaving, "quick"];
    let mut consumer = consume(cluster, "4.2.0", &arguments);
    assert_eq!(receive(&consumer).body, "accept");
    until("the dead letters", || match messages(cluster, "%DLQ%later") {
        2 => Ok(()),
        found => Err(found),
    });
    assert_eq!(messages(cluster, "%RETRY%later"), 0, "messages without a verdict should not be delivered");
    let status = run(weir, "gateway status").unwrap();
    assert!(
        status.contains("group L@later: messages") && status.contains("do not stop the last one"),
        "{status}"
    );
    consumer.send(&source(directory, "accepts", &artifacts::constant_filter_wat("demo.Misbehaving", 0)));
    assert_eq!(receive(&consumer).body, "reschedule");
}

/// A change applies to a pull that is already waiting, and an instance that is cut off rejects nothing.
fn check_changes_of_the_shared_state(cluster: &Cluster, weir: &Weir, newest: &Script, state: &Path) {
    let bind = |weir, expression| {
        run(weir, &format!("filter bind --group T@newest --all-consumers=false --cel {expression}")).unwrap()
    };
    bind(weir, "properties.n=='99'");
    // An installed class takes precedence over the binding.
    run(weir, "extension remove demo.Swap --force").unwrap();
    send(cluster, 98..100);
    check_bodies(&receive_all(newest, 1), 99..100);
    bind(weir, "true");
    send(cluster, 100..104);
    check_bodies(&receive_all(newest, 4), 100..104);

    bind(weir, "false");
    let moved = tempfile::tempdir().unwrap();
    std::fs::rename(state, &moved).unwrap();
    wait_for_readiness(weir, "gateway.state-max-outage");
    assert!(Remoting::connect(weir.rocketmq.unwrap()).is_closed());
    send(cluster, 104..108);
    let other = Home::new().set(&format!("gateway.state={}", moved.path().display())).start();
    run(&other, &format!("gateway forget {}", name(weir))).unwrap();
    bind(&other, "true");
    std::fs::rename(&moved, state).unwrap();
    check_bodies(&receive_all(newest, 4), 104..108);
}

#[test]
fn weir_proxies_newest_broker() {
    let mut cluster = Cluster::start(NEWEST);
    let state = tempfile::tempdir().unwrap();
    let weir = gateway_to(&cluster)
        .set(&format!("gateway.state={}", state.path().display()))
        .set("gateway.state-max-outage=3s")
        .start();
    let directory = weir.home().directory().to_owned();
    let (odd, even) = (component(&directory, "odd"), component(&directory, "even"));
    produce(&weir, "5.4.0", "T", "one", &lines(0..10));
    // This client sends to the VIP channel, which is the broker's port minus two.
    produce(&weir, "4.2.0", "T", "batch", &lines(10..20));

    let old = consumer(&weir, "4.2.0", "old", &odd);
    let newer = consumer(&weir, "5.1.0", "newer", &even);
    check_bodies(&receive_all(&old, 10), (0..20).filter(|n| n % 2 == 1));
    check_bodies(&receive_all(&newer, 10), (0..20).filter(|n| n % 2 == 0));
    // This client names its class only in its heartbeat.
    let _ = weir.register("demo.Swap", &artifacts::read("odd", Form::Component)).ok();
    let newest = consumer(&weir, "5.4.0", "newest", &even);
    check_bodies(&receive_all(&newest, 10), (0..20).filter(|n| n % 2 == 1));
    assert_eq!(weir.metric("weir_rocketmq_registrations"), 0, "a proxy should not register as filter server");
    check_changes_of_the_shared_state(&cluster, &weir, &newest, state.path());

    cluster.kill_broker();
    cluster.start_broker();
    send(&cluster, 500..504);
    check_new(&old, (500..504).filter(|n| n % 2 == 1));
    check_new(&newer, (500..504).filter(|n| n % 2 == 0));
    super::name_servers::check_changes(&mut cluster);
}

mod full {
    use super::*;

    /// weir runs as a filter server for an old cluster and as a proxy for a new one.
    #[test]
    fn weir_filters_for_two_brokers() {
        for version in ["4.2.0", NEWEST] {
            let mut cluster = Cluster::start(version);
            let second = cluster.start_second_broker();
            let shared = tempfile::tempdir().unwrap();
            let is_filter_server = version == "4.2.0";
            let weir = if is_filter_server {
                start_filter_server(&cluster, shared.path())
            } else {
                gateway_to(&cluster).start()
            };
            let odd = component(weir.home().directory(), "odd");
            send(&cluster, 0..10);
            send_to(second, 10..20);
            let consumer = match is_filter_server {
                true => {
                    wait_for_broker_registrations(&weir, 2);
                    consumer(&cluster, version, "both", &odd)
                }
                // Newer clients do not upload a class.
                false => consumer(&weir, "5.1.0", "both", &odd),
            };
            check_bodies(&receive_all(&consumer, 10), (0..20).filter(|n| n % 2 == 1));
            // The failure of one broker does not affect the other.
            cluster.kill_broker();
            send_to(second, 500..510);
            check_new(&consumer, (500..510).filter(|n| n % 2 == 1));
        }
    }
}

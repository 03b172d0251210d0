//! Class-filtered pulls and filter registration over raw connections, both on weir's embedded broker and
//! through weir as a proxy. The proxied broker is another weir.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::rocketmq::{Remoting, Response, bodies, record, send_header};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

const PULL: i64 = 11;
const REGISTER: i64 = 302;
const SEND: i64 = 310;
const SEND_BATCH: i64 = 320;

/// `sysFlag` of a pull that may be suspended and uses a class filter.
const CLASS_FILTER_FLAGS: &str = "10";

const MIB: usize = 1 << 20;

/// A broker and the weir instance that filters for it.
struct Setup {
    broker: Weir,
    /// The proxy, or `None` if the broker filters by itself.
    gateway: Option<Weir>,
    /// Address that consumers pull from.
    pull_address: SocketAddr,
}

impl Setup {
    /// Starts a broker that filters by itself.
    fn embedded() -> Self {
        let broker = small_home().start();
        let pull_address = broker.rocketmq.unwrap();
        Self { broker, gateway: None, pull_address }
    }

    /// Starts a broker with a second weir as its proxy.
    fn proxied() -> Self {
        let broker = small_home().start();
        send(&broker, &["0"]);
        let name_server = format!("gateway.rocketmq-name-servers=['{}']", broker.rocketmq.unwrap());
        let gateway = small_home().set(&name_server).start();
        let pull_address = until("the gateway to open a proxy port for the broker", || {
            let route =
                Remoting::connect(gateway.rocketmq.unwrap()).request(105, &json!({ "topic": "T" }), b"");
            if route.code != 0 {
                return Err(format!("{route:?}"));
            }
            let route = route.json();
            let pull_address = route["brokerDatas"][0]["brokerAddrs"]["0"].as_str().map(str::parse);
            pull_address.and_then(Result::ok).ok_or_else(|| route.to_string())
        });
        Self { broker, gateway: Some(gateway), pull_address }
    }

    /// Returns the instance that runs the filters.
    fn filtering_weir(&self) -> &Weir {
        self.gateway.as_ref().unwrap_or(&self.broker)
    }
}

fn small_home() -> Home {
    Home::new().set("plugins.max-artifact-size=8MiB").set("rocketmq.default-queues=1")
}

/// Sends a batch in which each message has its body as the properties `n` and `do`.
fn send(broker: &Weir, numbers: &[&str]) {
    let record = |n: &&str| record(n.as_bytes(), &format!("n\u{1}{n}\u{2}do\u{1}{n}\u{2}"));
    let mut fields = send_header("T", "a", "0");
    fields["m"] = json!("true");
    let batch: Vec<u8> = numbers.iter().flat_map(record).collect();
    let sent = Remoting::connect(broker.rocketmq.unwrap()).request(SEND_BATCH, &fields, &batch);
    assert_eq!(sent.code, 0, "{sent:?}");
}

fn pull(offset: i64) -> Value {
    json!({
        "consumerGroup": "G", "topic": "T", "queueId": "0", "queueOffset": offset.to_string(), "maxMsgNums": "32",
        "sysFlag": CLASS_FILTER_FLAGS, "commitOffset": "0", "suspendTimeoutMillis": "60000", "subVersion": "0",
    })
}

#[track_caller]
fn register(connection: &mut Remoting, class: &str, body: &[u8]) -> Response {
    let fields = json!({ "consumerGroup": "G", "topic": "T", "className": class, "classCRC": "1" });
    connection.request(REGISTER, &fields, body)
}

/// Asserts that a suspended pull, which has just reported its progress, did so for its timer of four seconds, and
/// not because of the filtered-out messages that were sent at `skipped_at`.
#[track_caller]
pub(super) fn assert_not_woken(skipped_at: Instant) {
    assert!(skipped_at.elapsed() >= Duration::from_secs(1), "filtered-out messages should not wake the pull");
}

/// Checks that a pull suspended at offset `next`, the end of the queue, is woken only by a matching message.
#[track_caller]
fn check_woken_by_match(setup: &Setup, next: i64) {
    let mut consumer = Remoting::connect(setup.pull_address);
    assert_eq!(register(&mut consumer, "demo.Large", b"sql92:n > 99").code, 0);
    let mut waiting = consumer.send(PULL, &pull(next), b"");
    consumer.wait_until_suspended(&setup.broker, waiting);
    let skipped_at = Instant::now();
    send(&setup.broker, &["1", "2", "3"]);
    send(&setup.broker, &["100"]);
    let mut woken = consumer.wait_for_response(waiting);
    if woken.code == 20 {
        // On a slow machine, the pull may first return to report its progress.
        assert_not_woken(skipped_at);
        waiting = consumer.send(PULL, &pull(woken.number("nextBeginOffset")), b"");
        woken = consumer.wait_for_response(waiting);
    }
    assert_eq!((woken.code, woken.number("nextBeginOffset")), (0, next + 4), "{woken:?}");
    assert_eq!(bodies(&woken), ["100"]);
    // Progress past filtered-out messages is reported long before the pull's one-minute timeout, so that the
    // client can commit it.
    let waiting = consumer.send(PULL, &pull(next + 4), b"");
    consumer.wait_until_suspended(&setup.broker, waiting);
    let skipped_at = Instant::now();
    send(&setup.broker, &["4"]);
    let ended = consumer.wait_for_response(waiting);
    assert_not_woken(skipped_at);
    assert_eq!((ended.code, ended.number("nextBeginOffset")), (20, next + 5), "{ended:?}");
}

#[test]
fn filtered_pull_wakes_on_matching_message() {
    let setup = Setup::embedded();
    send(&setup.broker, &["0"]);
    check_woken_by_match(&setup, 1);
}

#[test]
fn proxied_filtered_pull_wakes_on_matching_message() {
    check_woken_by_match(&Setup::proxied(), 1);
}

/// Sends pulls with unneeded bodies, 256 MiB in total, and checks that weir does not retain them.
#[track_caller]
fn check_pull_memory(setup: &Setup) {
    const PULLS: u64 = 64;
    let mut consumer = Remoting::connect(setup.pull_address);
    assert_eq!(register(&mut consumer, "demo.Large", b"sql92:n > 99").code, 0);
    let before = setup.filtering_weir().resident();
    let body = vec![0; 4 * MIB];
    for _ in 0..PULLS {
        consumer.send(PULL, &pull(1), &body);
    }
    until("all pulls to wait", || match setup.broker.metric("weir_rocketmq_waiting_pulls") {
        PULLS => Ok(()),
        found => Err(found),
    });
    let grown = setup.filtering_weir().resident().saturating_sub(before) as usize;
    assert!(grown < 128 * MIB, "{PULLS} pulls use {} MiB", grown / MIB);
}

#[test]
fn suspended_pulls_use_little_memory() {
    let setup = Setup::embedded();
    send(&setup.broker, &["0"]);
    check_pull_memory(&setup);
}

#[test]
fn proxied_suspended_pulls_use_little_memory() {
    check_pull_memory(&Setup::proxied());
}

/// Checks requests above the message size limit, both on a connection that has made a request before and on a
/// new one.
#[track_caller]
fn check_large_requests(setup: &Setup) {
    let mut consumer = Remoting::connect(setup.pull_address);
    assert_eq!(register(&mut consumer, "demo.Large", b"sql92:n > 99").code, 0);
    let padded = |length: usize| {
        let mut text = artifacts::constant_filter_wat("demo.Large", 0).into_bytes();
        text.resize(length, b' ');
        text
    };
    let accepted = register(&mut consumer, "demo.Large", &padded(10 * MIB));
    assert_eq!(accepted.code, 0, "{accepted:?}");
    let own = setup.filtering_weir().get("/weir/v1/extensions/demo.Large?scope=T@G");
    assert_eq!(own["form"], "component", "{own}");
    let rejected = register(&mut consumer, "demo.Large", &padded(12 * MIB));
    assert!(rejected.code != 0 && rejected.remark.contains("plugins.max-artifact-size"), "{rejected:?}");
    let rejected = consumer.request(SEND, &send_header("T", "a", "1"), &vec![0; 7 * MIB]);
    assert!(rejected.code != 0 && rejected.remark.contains("limits.max-message-size"), "{rejected:?}");
    assert_eq!(consumer.request(30, &json!({ "topic": "T", "queueId": "0" }), b"").number("offset"), 1);
    let mut new_connection = Remoting::connect(setup.pull_address);
    let fields = json!({ "consumerGroup": "G", "topic": "T", "className": "demo.Large", "classCRC": "0" });
    new_connection.send(REGISTER, &fields, &padded(10 * MIB));
    assert!(new_connection.is_closed());
}

#[test]
fn filter_upload_may_exceed_message_size_limit() {
    let setup = Setup::embedded();
    send(&setup.broker, &["0"]);
    check_large_requests(&setup);
}

#[test]
fn proxied_filter_upload_may_exceed_message_size_limit() {
    check_large_requests(&Setup::proxied());
}

#[test]
fn pull_reports_progress_of_slow_filter() {
    let library = artifacts::read("misbehaving", Form::Native);
    let weir = Home::new().set("plugins.poll=100ms").start();
    weir.home().install_plugin("misbehaving.so", &library);
    weir.wait_until_active("demo.Misbehaving", &library);
    let rejected = record(b"0", "do\u{1}reject\u{2}");
    // This message takes longer than a pull's scan time limit and is filtered out.
    let slow = record(b"0", "do\u{1}compare\u{2}ms\u{1}1500\u{2}");
    let mut fields = send_header("T", "a", "0");
    fields["m"] = json!("true");
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    assert_eq!(connection.request(SEND_BATCH, &fields, &[slow, rejected.repeat(99)].concat()).code, 0);
    assert_eq!(register(&mut connection, "demo.Misbehaving", b"weir:class=demo.Misbehaving").code, 0);
    let first = connection.request(PULL, &pull(0), b"");
    assert_eq!((first.code, first.number("nextBeginOffset")), (20, 32), "{first:?}");
    let mut at = 32;
    while at < 100 {
        let response = connection.request(PULL, &pull(at), b"");
        assert!(response.code == 20 && response.number("nextBeginOffset") > at, "{response:?}");
        at = response.number("nextBeginOffset");
    }
}

/// The run is long enough to open the circuit breaker, and longer than one evaluation batch.
#[test]
fn run_of_failing_messages_does_not_block_queue() {
    const CLASS: &str = "demo.Misbehaving";
    let filter = artifacts::read("misbehaving", Form::Component);
    for (setup, mut next) in [(Setup::embedded(), 0), (Setup::proxied(), 1)] {
        send(&setup.broker, &["error"; 80]);
        send(&setup.broker, &["accept"]);
        let _ = setup.filtering_weir().register(CLASS, &filter).ok();
        let binding = json!({ "group": "T@G", "filters": [{ "class": CLASS }] });
        let _ = setup.filtering_weir().put("/weir/v1/bindings", &binding).ok();
        let mut consumer = Remoting::connect(setup.pull_address);
        let first = until("the message after the failing ones", || {
            let pulled = consumer.request(PULL, &pull(next), b"");
            next = pulled.number("nextBeginOffset");
            if pulled.code == 0 { Ok(bodies(&pulled)) } else { Err(format!("{pulled:?}")) }
        });
        assert_eq!(first, ["accept"]);
    }
}

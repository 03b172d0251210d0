//! Filter failures. The failure policy applies only to the message on which the filter fails. A missing
//! filter pauses its subscription without losing messages.

pub(crate) mod with_clients;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, Received, encrypted_entry, entry, frame_with, kind};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

pub(crate) const CLASS: &str = "demo.Misbehaving";
pub(crate) const TOPIC: &str = "persistent://public/default/failing";
pub(crate) const SHORT_TOPIC: &str = "public/default/failing";
const MESSAGES: usize = 24;

/// Message numbers and the failure that each triggers. All other messages are accepted.
const FAILING_MESSAGES: [(usize, &str); 7] = [
    (3, "error"),
    (6, "sleep"),
    (9, "panic"),
    (12, "grow"),
    (14, "loop"),
    (17, "recurse"),
    (20, "print-for-ever"),
];

struct Client {
    connection: Connection,
    sent: u64,
}

impl Client {
    fn new(weir: &Weir) -> Self {
        Self::subscribed_to(weir, TOPIC, "s")
    }

    fn subscribed_to(weir: &Weir, topic: &str, subscription: &str) -> Self {
        Self::with(weir, topic, |connection| connection.subscribe_shared(topic, subscription, 2, 2))
    }

    fn with(weir: &Weir, topic: &str, subscribe: impl FnOnce(&mut Connection) -> Received) -> Self {
        let mut connection = Connection::open(weir.pulsar);
        assert_eq!(connection.producer(topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(subscribe(&mut connection).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
        Self { connection, sent: 0 }
    }

    fn publish(&mut self, action: &str) {
        let sent = entry("p", self.sent, &[("do", action)], format!("#{}", self.sent).as_bytes());
        self.connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, self.sent), &sent));
        self.sent += 1;
    }

    /// Receives and acknowledges `count` messages and returns their numbers.
    fn receive(&mut self, count: usize) -> Vec<usize> {
        let mut numbers = Vec::new();
        while numbers.len() < count {
            let message = self.connection.read_kind(kind::MESSAGE);
            let text = String::from_utf8_lossy(&message.entry).into_owned();
            numbers.push(text.rsplit('#').next().and_then(|number| number.parse().ok()).unwrap());
            let id = message.body.message(2).expect("the message has an ID");
            let id = Fields::new().int(1, id.int(1).unwrap()).int(2, id.int(2).unwrap()).done();
            self.connection.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id));
        }
        numbers
    }
}

pub(crate) fn start() -> Weir {
    let filter = artifacts::read("misbehaving", Form::Component);
    // Several of the failing messages use up the whole deadline, one after another.
    let weir = Home::new().with_strict_deadline().with_deadline(CLASS, "250ms").start();
    let _ = weir.register(CLASS, &filter).ok();
    weir
}

/// Publishes a mix of failing and normal messages, then checks the deliveries, the backlog, the counter and
/// the log.
fn check_policy(policy: &str, offenders_arrive: bool, backlog: u64, counter: &str) {
    let weir = start();
    weir.bind(TOPIC, "s", CLASS, &json!({}), policy);
    let mut client = Client::new(&weir);
    for number in 0..MESSAGES {
        let action = FAILING_MESSAGES
            .iter()
            .find(|(offender, _)| *offender == number)
            .map_or("accept", |(_, action)| action);
        client.publish(action);
    }
    let is_offender = |number: &usize| FAILING_MESSAGES.iter().any(|(offender, _)| offender == number);
    let expected: Vec<usize> =
        (0..MESSAGES).filter(|number| offenders_arrive || !is_offender(number)).collect();
    assert_eq!(client.receive(expected.len()), expected, "{policy}: messages should arrive in order");
    weir.wait_for_backlog(SHORT_TOPIC, "s", backlog);
    let stats = weir.stats(SHORT_TOPIC);
    let subscription = &stats["subscriptions"]["s"];
    assert_eq!(
        subscription[counter].as_u64(),
        Some(FAILING_MESSAGES.len() as u64),
        "{policy}: {subscription}"
    );
    for (number, _) in FAILING_MESSAGES {
        let named =
            [TOPIC, &format!(":{number}:-1:0 ledger="), &format!(" entry={number} index=0 "), policy, CLASS];
        let names = |line: &&String| {
            line.contains("filter failed on a message") && named.iter().all(|part| line.contains(part))
        };
        // The harness may not have read the log line yet.
        wait::until(&format!("message {number} to be logged"), || match weir.log() {
            log if log.iter().any(|line| names(&line)) => Ok(()),
            log => Err(log.join("\n")),
        });
    }
    // The failures have no lasting effect: the next message is evaluated normally.
    client.publish("accept");
    assert_eq!(client.receive(1), [MESSAGES]);
}

#[test]
fn deliver_policy_delivers_failed_messages() {
    check_policy("deliver", true, 0, "filterBrokeDeliveredMsgCount");
}

#[test]
fn withhold_policy_retains_failed_messages() {
    check_policy("withhold", false, FAILING_MESSAGES.len() as u64, "filterBrokeWithheldMsgCount");
}

#[test]
fn discard_policy_acknowledges_failed_messages() {
    check_policy("discard", false, 0, "filterBrokeDiscardedMsgCount");
}

#[test]
fn withheld_message_counts_once_and_reports_reason() {
    let weir = start();
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let mut client = Client::new(&weir);
    client.publish("error");
    client.publish("accept");
    assert_eq!(client.receive(1), [1]);
    let retried = wait::until("the message to be retried", || {
        let stats = weir.stats(SHORT_TOPIC)["subscriptions"]["s"].clone();
        if stats["filterWithheldAttemptCount"].as_u64() >= Some(2) { Ok(stats) } else { Err(stats) }
    });
    assert_eq!(retried["filterBrokeWithheldMsgCount"], 1, "{retried}");
    assert_eq!(retried["withheldMsgNow"], 1, "{retried}");
    let reason = retried["filterLastFailure"].as_str().unwrap();
    assert!(
        reason.contains(CLASS) && reason.contains("told to"),
        "the reason should quote the filter's error: {reason}"
    );
    let table = weir.command(&["topic", "stats", TOPIC]);
    let table = String::from_utf8_lossy(&table.stdout).into_owned();
    assert!(table.contains("WITHHELD"), "{table}");
}

/// Three of 1,000 messages make a filter fail that another subscription and another topic also use.
#[test]
fn failure_policies_are_isolated_per_subscription() {
    const OTHER: &str = "persistent://public/default/other";
    let weir = start();
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    weir.bind(TOPIC, "all", CLASS, &json!({}), "deliver");
    weir.bind(OTHER, "s", CLASS, &json!({}), "withhold");
    let mut clients =
        [(TOPIC, "s"), (TOPIC, "all"), (OTHER, "s")].map(|(topic, s)| Client::subscribed_to(&weir, topic, s));
    let is_bad = |number: &usize| [10, 500, 999].contains(number);
    for number in 0..1000 {
        clients[0].publish(if is_bad(&number) { "error" } else { "accept" });
        clients[2].publish("accept");
    }
    let all: Vec<usize> = (0..1000).collect();
    let good: Vec<usize> = all.iter().copied().filter(|number| !is_bad(number)).collect();
    let [withheld, delivered, other] = &mut clients;
    assert_eq!(withheld.receive(997), good);
    assert_eq!((delivered.receive(1000), other.receive(1000)), (all.clone(), all));
    weir.wait_for_backlog(SHORT_TOPIC, "s", 3);
    let stats = &weir.stats(SHORT_TOPIC)["subscriptions"];
    let failure_counters = ["filterBrokeWithheldMsgCount", "filterBrokeDeliveredMsgCount"];
    assert_eq!(failure_counters.map(|name| stats["s"][name].as_u64().unwrap()), [3, 0], "{stats}");
    assert_eq!(failure_counters.map(|name| stats["all"][name].as_u64().unwrap()), [0, 3], "{stats}");
}

/// Each loop occupies one of the two filter workers until its deadline. It is discarded once the next message has a verdict.
#[test]
fn concurrent_endless_loops_are_interrupted_while_others_continue() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().with_strict_deadline().set("limits.filter-threads=2").start();
    let _ = weir.register(CLASS, &filter).ok();
    let topic = |n: usize| format!("persistent://public/default/loop-{n}");
    let mut offenders: Vec<Client> = (0..20)
        .map(|n| {
            weir.bind(&topic(n), "s", CLASS, &json!({}), "discard");
            Client::with(&weir, &topic(n), |exclusive| exclusive.subscribe(&topic(n), "s", 2, 2))
        })
        .collect();
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let mut other = Client::new(&weir);
    offenders.iter_mut().for_each(|client| client.publish("loop"));
    for number in 0..20 {
        other.publish("accept");
        assert_eq!(other.receive(1), [number]);
    }
    offenders.iter_mut().for_each(|client| client.publish("accept"));
    for client in &mut offenders {
        assert_eq!(client.receive(1), [1], "the next message should be evaluated normally");
    }
}

/// A withheld message is retried immediately, without waiting for its backoff, when its filter is replaced or
/// unbound.
#[test]
fn withheld_message_is_retried_when_filter_changes() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir =
        Home::new().set("broker.withhold-initial-backoff=1h").set("broker.withhold-max-backoff=1h").start();
    let _ = weir.register(CLASS, &filter).ok();
    let withheld = |topic: &str| {
        weir.bind(topic, "s", CLASS, &json!({}), "withhold");
        let mut client = Client::subscribed_to(&weir, topic, "s");
        client.publish("error");
        client.publish("accept");
        assert_eq!(client.receive(1), [1]);
        client
    };
    let mut clients = ["unbound", "replaced"].map(withheld);
    let unbound = "/weir/v1/bindings?topic=unbound&subscription=s";
    assert_eq!(weir.call("DELETE", unbound, b"").status, 204);
    assert_eq!(clients[0].receive(1), [0]);
    let _ = weir.register(CLASS, &artifacts::accepting(CLASS)).ok();
    assert_eq!(clients[1].receive(1), [0]);
}

#[test]
fn encrypted_messages_are_not_discarded() {
    let weir = start();
    weir.bind(TOPIC, "s", CLASS, &json!({}), "discard");
    let mut client = Client::new(&weir);
    client.publish("accept");
    for number in 1..=3 {
        let encrypted = encrypted_entry("p", number, format!("#{number}").as_bytes());
        let send = Fields::new().int(1, 1).int(2, number);
        client.connection.write(&frame_with(kind::SEND, send, &encrypted));
        client.sent += 1;
    }
    client.publish("accept");
    assert_eq!(client.receive(2), [0, 4], "the unencrypted messages should arrive");
    let stats = wait::until("the encrypted messages to be withheld", || {
        let stats = weir.stats(SHORT_TOPIC)["subscriptions"]["s"].clone();
        if stats["withheldMsgNow"] == 3 { Ok(stats) } else { Err(stats) }
    });
    assert_eq!(stats["filterBrokeDiscardedMsgCount"], 0, "{stats}");
    assert!(stats["filterLastFailure"].as_str().unwrap().contains("encrypted"), "{stats}");
    // With the `deliver` policy, they reach the client, which has the key.
    weir.bind(TOPIC, "s", CLASS, &json!({}), "deliver");
    assert_eq!(client.receive(3), [1, 2, 3]);
}

#[test]
fn missing_filter_pauses_subscription_without_loss() {
    let weir = start();
    let filter = artifacts::read("misbehaving", Form::Component);
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let path = format!("/weir/v1/extensions/{CLASS}");
    assert_eq!(weir.call("DELETE", &path, b"").status, 409, "a bound class should not be removable");
    let _ = weir.call("DELETE", &format!("{path}?force=true"), b"").ok();
    let mut client = Client::new(&weir);
    for _ in 0..5 {
        client.publish("accept");
    }
    // The pause is reported before any message is stored.
    let paused = weir.stats(SHORT_TOPIC)["subscriptions"]["s"]["paused"].clone();
    let stored = || weir.stats(SHORT_TOPIC)["msgInCounter"].as_u64().unwrap();
    wait::until("all messages to be stored", || if stored() == 5 { Ok(()) } else { Err(stored()) });
    assert!(paused.to_string().contains(CLASS), "the reason should name the class: {paused}");
    assert_eq!(paused["code"], "missing-class");
    assert_eq!(weir.backlog(SHORT_TOPIC, "s"), 5, "nothing should be acknowledged during the pause");
    let _ = weir.register(CLASS, &filter).ok();
    assert_eq!(client.receive(5), [0, 1, 2, 3, 4]);
}

/// The pause is reported even with no consumer connected and no message published.
#[test]
fn pause_is_reported_and_cleared_without_consumer() {
    let artifact = artifacts::read("odd", Form::Component);
    let weir = Home::new().start();
    let _ = weir.register("demo.Swap", &artifact).ok();
    weir.bind(TOPIC, "s", "demo.Swap", &Value::Null, "withhold");
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.subscribe(TOPIC, "s", 2, 1).kind, kind::SUCCESS);
    connection.shutdown_write();
    wait::until("the consumer to disconnect", || match weir.metric("weir_consumers") {
        0 => Ok(()),
        other => Err(other),
    });
    let check = |paused: bool| {
        let reason = weir.stats(SHORT_TOPIC)["subscriptions"]["s"]["paused"]["reason"].clone();
        let expected = if paused { json!("demo.Swap is not registered") } else { Value::Null };
        assert_eq!((weir.metric("weir_subscriptions_paused"), reason), (u64::from(paused), expected));
    };
    check(false);
    let removed = weir.command(&["extension", "remove", "demo.Swap", "--force"]);
    assert!(removed.status.success(), "{removed:?}");
    check(true);
    let _ = weir.register("demo.Swap", &artifact).ok();
    check(false);
}

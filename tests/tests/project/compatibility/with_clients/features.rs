//! Client features of the compatibility matrix. Each is tested with the same driver commands for every
//! client.

use std::fmt;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::stock::{DriverError, Fields, Session};
use weir_tests::wait::{self, TEST_TIMEOUT};
use weir_tests::{http, reference};

use super::{LATE, MAX_MESSAGE_SIZE, REGION, Server};
use FeatureFailure::{Unresponsive, Unsupported, WrongResult};

pub(super) type Outcome = Result<(), FeatureFailure>;

type FeatureTest = fn(&mut TestClient) -> Outcome;

/// The rows of the table, in the order in which each client runs them. A consumer that a row opens as
/// `pattern` stays open for the following rows.
pub(super) const FEATURES: [(&str, FeatureTest); 43] = [
    ("Send and receive single messages", |t| in_order(t, "")),
    ("Send and receive batches", |t| in_order(t, "\tbatch=3")),
    ("Message keys and properties", keys_and_properties),
    ("Partitioned topics", partitions),
    ("Individual acknowledgement", acknowledges_one),
    ("Batch index acknowledgement", acknowledges_one_of_a_batch),
    ("Batch index acknowledgement after a redelivery", acknowledges_after_redelivery),
    ("Cumulative acknowledgement", acknowledges_up_to_one),
    ("Acknowledgement receipts", acknowledges_with_receipt),
    ("Redelivery after a negative acknowledgement", negative_ack),
    ("Dead-letter topic", dead_letters),
    ("Retry letter topic", retries),
    ("Redelivery after an acknowledgement timeout", ack_timeout),
    ("Reader, including end-of-topic detection", reads),
    ("Seek to the earliest message", seek),
    ("Shared subscription", shared),
    ("Failover subscription", failover),
    ("Key-shared subscription", key_shared),
    ("Key-shared subscription with sticky hash ranges", key_shared_by_hashes),
    ("Filtering: single messages", |t| filtered(t, "")),
    ("Filtering: batches", |t| filtered(t, "\tbatch=6")),
    ("Filtering: LZ4 batches", |t| filtered(t, "\tbatch=6\tcompression=lz4")),
    ("Filtering: zlib batches", |t| filtered(t, "\tbatch=6\tcompression=zlib")),
    ("Filtering: Zstandard batches", |t| filtered(t, "\tbatch=6\tcompression=zstd")),
    ("Filtering: Snappy batches", |t| filtered(t, "\tbatch=6\tcompression=snappy")),
    ("Filtering: batch index acknowledgement", acknowledges_one_filtered),
    ("Filtering: failover subscription", |t| filtered_as(t, "\ttype=failover", "\tbatch=6")),
    ("Filtering: key-shared subscription", |t| filtered_as(t, "\ttype=key-shared", "\tbatch=6")),
    ("Filtering: reader with end-of-topic detection", reads_filtered),
    ("Filtering: by consumer properties", filtered_per_consumer),
    ("Pattern subscription", by_pattern),
    ("Pattern subscription: discovers a new topic", discovers_new_topic),
    ("Pattern subscription: drops a deleted topic without recreating it", drops_deleted_topic),
    ("Pattern subscription: selects topics by properties", lists_by_properties),
    ("Chunked messages", chunks),
    ("Chunked messages: filtered as a whole", chunks_filtered),
    ("Delayed delivery", delayed),
    ("Exclusive producer", exclusive_producer),
    ("Exclusive producer with fencing", fencing_producer),
    ("Message deduplication", deduplication),
    ("Rejection of an incompatible schema", schemas),
    ("Non-persistent topics", non_persistent),
    ("Transactions", transactions),
];

/// Time within which a client must report a rejection. It allows for startup on a busy machine, and is
/// shorter than the client's 30-second operation timeout.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Reason why a feature test did not succeed.
#[derive(Debug)]
pub(crate) enum FeatureFailure {
    /// The client does not support the feature.
    Unsupported,
    /// The client reported an error.
    Error(String),
    /// The request was accepted, but the result was wrong.
    WrongResult(String),
    /// The client stopped responding.
    Unresponsive,
}

impl fmt::Display for FeatureFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unsupported => f.write_str("the client does not support this feature"),
            Self::Error(message) => write!(f, "client error: {message}"),
            WrongResult(detail) => f.write_str(detail),
            Unresponsive => f.write_str("the client stopped responding"),
        }
    }
}

impl From<DriverError> for FeatureFailure {
    fn from(error: DriverError) -> Self {
        match error {
            DriverError::Unsupported => Unsupported,
            DriverError::Error(message) => Self::Error(message),
            DriverError::Unresponsive => Unresponsive,
        }
    }
}

/// State of one client that tests the features in sequence, in its own namespace.
pub(super) struct TestClient {
    pub(super) client: Session,
    pub(super) server: Server,
    /// Namespace, such as `public/go`.
    pub(super) namespace: String,
    /// Topic for the current feature.
    pub(super) topic: String,
}

impl TestClient {
    #[track_caller]
    fn request(&mut self, line: &str) -> Result<Fields, FeatureFailure> {
        self.client.request(line)?.ok_or_else(|| WrongResult(format!("{line:?} timed out")))
    }

    /// Subscribes to the topic under the name `consumer`.
    fn subscribe(&mut self, options: &str) -> Outcome {
        let topic = self.topic.clone();
        self.request(&format!("consume\tas=consumer\ttopic={topic}\tsubscription=s{options}")).map(drop)
    }

    /// Sends messages to the topic with a new producer. Each message is its payload followed by its other
    /// fields.
    fn send(&mut self, options: &str, messages: &[&str]) -> Outcome {
        let topic = self.topic.clone();
        self.send_to(&topic, options, messages)
    }

    fn send_to(&mut self, topic: &str, options: &str, messages: &[&str]) -> Outcome {
        self.request(&format!("produce\tas=producer\ttopic={topic}{options}"))?;
        for message in messages {
            self.request(&format!("send\tas=producer\tpayload={message}"))?;
        }
        self.request("flush\tas=producer")?;
        self.request("close\tas=producer").map(drop)
    }

    fn receive(&mut self, name: &str) -> Result<Fields, FeatureFailure> {
        self.request(&format!("receive\tas={name}\twithin={}", TEST_TIMEOUT.as_millis()))
    }

    /// Expects these payloads next and acknowledges each of them.
    fn expect_and_ack(&mut self, name: &str, payloads: &[&str]) -> Outcome {
        for expected in payloads {
            let payload = self.receive(name)?["payload"].clone();
            check_equal("the next message", &payload.as_str(), expected)?;
            self.request(&format!("acknowledge\tas={name}\tpayload={payload}"))?;
        }
        Ok(())
    }

    /// Closes the consumer and subscribes again.
    fn resubscribe(&mut self, options: &str) -> Outcome {
        self.request("close\tas=consumer")?;
        self.subscribe(options)
    }

    /// Sends an admin request. A gateway does not serve Pulsar's admin API, so those go to its cluster.
    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> http::HttpResponse {
        if let Some(cluster) = self.server.cluster.filter(|_| path.starts_with("/admin/")) {
            return cluster.call(method, path, body);
        }
        let headers = [("Content-Type", "application/json")];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = http::call(self.server.addresses.admin, method, path, &headers, body.as_bytes());
        response.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Returns the admin API path of a topic in the client's namespace.
    fn path(&self, topic: &str) -> String {
        let name = topic.rsplit('/').next().unwrap_or_default();
        format!("/admin/v2/persistent/{}/{name}", self.namespace)
    }

    /// Waits until the subscription's backlog is empty.
    fn wait_for_empty_backlog(&self) -> Outcome {
        wait::within(TEST_TIMEOUT, || self.check_empty_backlog())
    }

    fn check_empty_backlog(&self) -> Outcome {
        let stats = self.call("GET", &format!("{}/stats", self.path(&self.topic)), &Value::Null).ok().json();
        check_equal("the backlog", &stats["subscriptions"]["s"]["msgBacklog"], &json!(0))
    }

    fn create(&self, topic: &str, properties: &Value) {
        let _ = self.call("PUT", &self.path(topic), properties).ok();
    }
}

fn check_equal<T: PartialEq + fmt::Debug>(label: &str, found: &T, expected: &T) -> Outcome {
    if found == expected {
        Ok(())
    } else {
        Err(WrongResult(format!("{label} is {found:?}, not {expected:?}")))
    }
}

fn in_order(t: &mut TestClient, options: &str) -> Outcome {
    t.subscribe("")?;
    t.send(options, &["a", "b", "c", "d", "e", "f"])?;
    t.expect_and_ack("consumer", &["a", "b", "c", "d", "e", "f"])?;
    t.wait_for_empty_backlog()
}

fn keys_and_properties(t: &mut TestClient) -> Outcome {
    t.subscribe("")?;
    t.send("\tbatch=2", &["a\tkey=one\t.colour=red", "b\tkey=two\t.colour=green\t.size=9"])?;
    let (first, second) = (t.receive("consumer")?, t.receive("consumer")?);
    check_equal("the first key", &(&first["key"], &first[".colour"]), &(&"one".into(), &"red".into()))?;
    check_equal("the second key", &(&second["key"], &second[".size"]), &(&"two".into(), &"9".into()))
}

fn partitions(t: &mut TestClient) -> Outcome {
    let _ = t.call("PUT", &format!("{}/partitions", t.path(&t.topic)), &json!(3)).ok();
    t.subscribe("")?;
    let keys: Vec<String> = (0..20).map(|n| format!("{n}\tkey=k{n}")).collect();
    t.send("", &keys.iter().map(String::as_str).collect::<Vec<_>>())?;
    let (mut payloads, mut topics) = (Vec::new(), Vec::new());
    for _ in 0..20 {
        let message = t.receive("consumer")?;
        payloads.push(message["payload"].parse::<u32>().unwrap_or(u32::MAX));
        topics.push(message["topic"].clone());
    }
    payloads.sort_unstable();
    topics.sort();
    topics.dedup();
    check_equal("the set of received payloads", &payloads, &(0..20).collect())?;
    check_equal("the number of partitions", &topics.len(), &3)
}

fn acknowledges_one(t: &mut TestClient) -> Outcome {
    t.subscribe("\ttype=shared")?;
    t.send("", &["a", "b", "c"])?;
    for _ in 0..3 {
        t.receive("consumer")?;
    }
    t.request("acknowledge\tas=consumer\tpayload=b")?;
    t.resubscribe("\ttype=shared")?;
    t.expect_and_ack("consumer", &["a", "c"])?;
    t.wait_for_empty_backlog()
}

/// The client waits for the acknowledgement receipt, so the backlog must be empty immediately.
fn acknowledges_with_receipt(t: &mut TestClient) -> Outcome {
    t.subscribe("\treceipts=yes")?;
    t.send("", &["a", "b"])?;
    t.expect_and_ack("consumer", &["a", "b"])?;
    t.check_empty_backlog()
}

fn acknowledges_one_of_a_batch(t: &mut TestClient) -> Outcome {
    t.subscribe("\ttype=shared\tbatch-index=yes")?;
    t.send("\tbatch=3", &["a", "b", "c"])?;
    for _ in 0..3 {
        t.receive("consumer")?;
    }
    t.request("acknowledge\tas=consumer\tpayload=b")?;
    t.resubscribe("\ttype=shared\tbatch-index=yes")?;
    t.expect_and_ack("consumer", &["a", "c"])?;
    t.wait_for_empty_backlog()
}

/// The rest of a batch is redelivered, and the application then acknowledges a message from the first
/// delivery.
fn acknowledges_after_redelivery(t: &mut TestClient) -> Outcome {
    t.subscribe("\ttype=shared\tbatch-index=yes")?;
    t.send("\tbatch=6", &["a", "b", "c", "d", "e", "f"])?;
    for _ in 0..6 {
        t.receive("consumer")?;
    }
    t.request("acknowledge\tas=consumer\tpayload=a")?;
    t.request("acknowledge\tas=consumer\tpayload=b")?;
    t.request("refuse\tas=consumer\tpayload=f")?;
    t.receive("consumer")?;
    t.request("acknowledge\tas=consumer\tpayload=d")?;
    t.resubscribe("\ttype=shared\tbatch-index=yes")?;
    t.expect_and_ack("consumer", &["c", "e", "f"])?;
    t.wait_for_empty_backlog()
}

fn acknowledges_up_to_one(t: &mut TestClient) -> Outcome {
    t.subscribe("")?;
    t.send("", &["a", "b", "c"])?;
    for _ in 0..3 {
        t.receive("consumer")?;
    }
    t.request("acknowledge-up-to\tas=consumer\tpayload=b")?;
    t.resubscribe("")?;
    t.expect_and_ack("consumer", &["c"])?;
    t.wait_for_empty_backlog()
}

fn negative_ack(t: &mut TestClient) -> Outcome {
    t.subscribe("\ttype=shared")?;
    t.send("", &["a"])?;
    t.receive("consumer")?;
    t.request("refuse\tas=consumer\tpayload=a")?;
    t.expect_and_ack("consumer", &["a"])?;
    t.wait_for_empty_backlog()
}

fn dead_letters(t: &mut TestClient) -> Outcome {
    let letters = format!("{}-letters", t.topic);
    t.request(&format!("consume\tas=letters\ttopic={letters}\tsubscription=s"))?;
    t.subscribe(&format!("\ttype=shared\tdead-letters={letters}"))?;
    t.send("", &["a"])?;
    // Some clients deliver the message to the application once more, and dead-letter it only after another
    // negative acknowledgement.
    let deadline = Instant::now() + TEST_TIMEOUT;
    while t.client.request("receive\tas=letters\twithin=50")?.is_none() {
        if t.client.request("receive\tas=consumer\twithin=500")?.is_some() {
            t.request("refuse\tas=consumer\tpayload=a")?;
        } else if Instant::now() > deadline {
            return Err(WrongResult("the message did not reach the dead-letter topic".to_owned()));
        }
    }
    t.wait_for_empty_backlog()
}

fn retries(t: &mut TestClient) -> Outcome {
    let letters = format!("{}-letters", t.topic);
    t.request(&format!("consume\tas=letters\ttopic={letters}\tsubscription=s"))?;
    t.subscribe(&format!("\ttype=shared\tretries=yes\tdead-letters={letters}"))?;
    t.send("", &["a"])?;
    // After the first rescheduling, the message arrives from the retry topic. After the second, it is
    // dead-lettered.
    for _ in 0..2 {
        check_equal("the received payload", &t.receive("consumer")?["payload"].as_str(), &"a")?;
        t.request("later\tas=consumer\tpayload=a\tdelay=100")?;
    }
    t.expect_and_ack("letters", &["a"])?;
    t.wait_for_empty_backlog()
}

fn ack_timeout(t: &mut TestClient) -> Outcome {
    t.subscribe("\ttype=shared\tpatience=1000")?;
    t.send("", &["a", "b"])?;
    t.expect_and_ack("consumer", &["a"])?;
    check_equal("the next message", &t.receive("consumer")?["payload"].as_str(), &"b")?;
    t.expect_and_ack("consumer", &["b"])?;
    t.wait_for_empty_backlog()
}

fn reads(t: &mut TestClient) -> Outcome {
    t.send("\tbatch=2", &["a", "b"])?;
    let topic = t.topic.clone();
    t.request(&format!("read\tas=reader\ttopic={topic}"))?;
    for expected in ["a", "b"] {
        check_equal("message availability", &t.request("more\tas=reader")?["more"].as_str(), &"true")?;
        check_equal("the next message", &t.receive("reader")?["payload"].as_str(), &expected)?;
    }
    check_equal("message availability", &t.request("more\tas=reader")?["more"].as_str(), &"false")
}

fn seek(t: &mut TestClient) -> Outcome {
    // Use a shared subscription: after a seek, the Rust client's old consumer reconnects and would lock out
    // the new one.
    t.subscribe("\ttype=shared")?;
    t.send("", &["a", "b"])?;
    t.expect_and_ack("consumer", &["a", "b"])?;
    // Clients group acknowledgements. Pulsar applies one that arrives just after the seek, and then skips its
    // messages.
    t.wait_for_empty_backlog()?;
    t.request("rewind\tas=consumer")?;
    let mut again = [t.receive("consumer")?["payload"].clone(), t.receive("consumer")?["payload"].clone()];
    again.sort();
    check_equal("the set of payloads after the seek", &again, &["a".to_owned(), "b".to_owned()])
}

/// Sends messages to two consumers of one subscription and returns the payloads that each received.
fn two_consumers(
    t: &mut TestClient,
    options: &str,
    messages: &[&str],
) -> Result<[Vec<String>; 2], FeatureFailure> {
    two_consumers_with(t, [options, options], messages)
}

/// Like `two_consumers`, with separate subscribe options for each consumer.
fn two_consumers_with(
    t: &mut TestClient,
    options: [&str; 2],
    messages: &[&str],
) -> Result<[Vec<String>; 2], FeatureFailure> {
    t.subscribe(options[0])?;
    let topic = t.topic.clone();
    t.request(&format!("consume\tas=second\ttopic={topic}\tsubscription=s{}", options[1]))?;
    distribute(t, messages)
}

/// Sends messages to the open consumers of `two_consumers`, and returns the payloads that each one receives.
fn distribute(t: &mut TestClient, messages: &[&str]) -> Result<[Vec<String>; 2], FeatureFailure> {
    t.send("", messages)?;
    let mut shares = [Vec::new(), Vec::new()];
    let deadline = Instant::now() + TEST_TIMEOUT;
    while shares[0].len() + shares[1].len() < messages.len() {
        if Instant::now() > deadline {
            return Err(WrongResult(format!("only {shares:?} arrived")));
        }
        for (name, share) in ["consumer", "second"].iter().zip(&mut shares) {
            if let Some(message) = t.client.request(&format!("receive\tas={name}\twithin=50"))? {
                t.request(&format!("acknowledge\tas={name}\tpayload={}", message["payload"]))?;
                share.push(message["payload"].clone());
            }
        }
    }
    Ok(shares)
}

const KEYED_MESSAGES: [&str; 8] =
    ["a\tkey=1", "b\tkey=2", "c\tkey=3", "d\tkey=4", "e\tkey=1", "f\tkey=2", "g\tkey=3", "h\tkey=4"];

fn shared(t: &mut TestClient) -> Outcome {
    let mut shares = two_consumers(t, "\ttype=shared", &KEYED_MESSAGES)?;
    // Pulsar gives one consumer up to 20 entries that it has read together. Single messages alternate.
    for payload in ["i", "j", "k", "l"] {
        if shares.iter().any(Vec::is_empty) {
            let more = distribute(t, &[payload])?;
            shares.iter_mut().zip(more).for_each(|(share, more)| share.extend(more));
        }
    }
    check_equal("whether a consumer received nothing", &shares.iter().any(Vec::is_empty), &false)?;
    t.wait_for_empty_backlog()
}

fn failover(t: &mut TestClient) -> Outcome {
    let shares = two_consumers(t, "\ttype=failover", &KEYED_MESSAGES)?;
    let (active, other) = if shares[0].is_empty() { ("second", "consumer") } else { ("consumer", "second") };
    let expected: Vec<String> = "abcdefgh".chars().map(String::from).collect();
    check_equal("the active consumer's share", &shares.concat(), &expected)?;
    check_equal(
        "whether both consumers received messages",
        &shares.iter().all(|share| !share.is_empty()),
        &false,
    )?;
    t.request(&format!("close\tas={active}"))?;
    t.send("", &["i"])?;
    t.expect_and_ack(other, &["i"])?;
    t.wait_for_empty_backlog()
}

fn key_shared(t: &mut TestClient) -> Outcome {
    let shares = two_consumers(t, "\ttype=key-shared", &KEYED_MESSAGES)?;
    for (first, again) in [("a", "e"), ("b", "f"), ("c", "g"), ("d", "h")] {
        let together = shares.iter().any(|share| {
            let position = |payload: &str| share.iter().position(|one| one == payload);
            position(first).is_some() && position(first) < position(again)
        });
        check_equal("whether a key stays with one consumer, in order", &together, &true)?;
    }
    t.wait_for_empty_backlog()
}

fn key_shared_by_hashes(t: &mut TestClient) -> Outcome {
    // The four keys hash to 44179, 57879, 41396 and 52360 (Murmur3 modulo 65536).
    let consumer_options = ["\ttype=key-shared\thashes=0-49151", "\ttype=key-shared\thashes=49152-65535"];
    let shares = two_consumers_with(t, consumer_options, &KEYED_MESSAGES)?;
    check_equal(
        "the distribution of messages",
        &shares.map(|share| share.concat()),
        &["aceg".to_owned(), "bdfh".to_owned()],
    )?;
    t.wait_for_empty_backlog()
}

fn filtered(t: &mut TestClient, options: &str) -> Outcome {
    filtered_as(t, "", options)
}

fn filtered_as(t: &mut TestClient, consumer: &str, producer: &str) -> Outcome {
    send_through_filter(t, consumer, producer)?;
    t.expect_and_ack("consumer", &["b", "d", "f"])?;
    t.wait_for_empty_backlog()
}

/// The client's batch indexes refer to the delivered batch, which differs from the stored one.
fn acknowledges_one_filtered(t: &mut TestClient) -> Outcome {
    let by_index = "\ttype=shared\tbatch-index=yes";
    send_through_filter(t, by_index, "\tbatch=6")?;
    for expected in ["b", "d", "f"] {
        check_equal("the next message", &t.receive("consumer")?["payload"].as_str(), &expected)?;
    }
    t.request("acknowledge\tas=consumer\tpayload=d")?;
    t.resubscribe(by_index)?;
    t.expect_and_ack("consumer", &["b", "f"])?;
    t.wait_for_empty_backlog()
}

/// Subscribes and sends six messages with the given consumer and producer options. A filter passes `b`, `d`
/// and `f`.
fn send_through_filter(t: &mut TestClient, consumer: &str, producer: &str) -> Outcome {
    if reference::broker().is_some() {
        return Err(Unsupported);
    }
    let binding = json!({
        "topic": t.topic, "subscription": "s", "filters": [{ "class": LATE, "config": { "minutes": 60 } }],
    });
    let _ = t.call("PUT", "/weir/v1/bindings", &binding).ok();
    t.subscribe(consumer)?;
    let delays =
        ["a\t.delay=0", "b\t.delay=90", "c\t.delay=-5", "d\t.delay=61", "e\t.delay=60", "f\t.delay=100"];
    t.send(producer, &delays)
}

/// Two consumers share a subscription, and a filter gives each the messages of its region.
fn filtered_per_consumer(t: &mut TestClient) -> Outcome {
    if reference::broker().is_some() {
        return Err(Unsupported);
    }
    // A gateway offers a message to another consumer by having the broker redeliver it. That raises its
    // redelivery count, which this filter limits, and can change the order.
    let is_gateway = t.server.cluster.is_some();
    let config = if is_gateway { json!({ "redeliveries": i32::MAX }) } else { json!({}) };
    let filter = json!({ "class": REGION, "config": config });
    let binding = json!({ "topic": t.topic, "subscription": "s", "filters": [filter] });
    let _ = t.call("PUT", "/weir/v1/bindings", &binding).ok();
    t.subscribe("\ttype=shared\t.region=west")?;
    let topic = t.topic.clone();
    t.request(&format!("consume\tas=east\ttopic={topic}\tsubscription=s\ttype=shared\t.region=east"))?;
    let messages = ["a\t.region=east", "b\t.region=west", "c\t.region=west", "d\t.region=east"];
    t.send("", &messages)?;
    for (name, expected) in [("consumer", ["b", "c"]), ("east", ["a", "d"])] {
        let mut received = [t.receive(name)?["payload"].clone(), t.receive(name)?["payload"].clone()];
        if is_gateway {
            received.sort();
        }
        check_equal("a consumer's share", &received, &expected.map(String::from))?;
        for payload in received {
            t.request(&format!("acknowledge\tas={name}\tpayload={payload}"))?;
        }
    }
    t.wait_for_empty_backlog()
}

fn reads_filtered(t: &mut TestClient) -> Outcome {
    if reference::broker().is_some() {
        return Err(Unsupported);
    }
    let binding = json!({ "topic": t.topic, "filters": [{ "class": LATE, "config": { "minutes": 60 } }] });
    let _ = t.call("PUT", "/weir/v1/bindings", &binding).ok();
    let delays = ["a\t.delay=90", "b\t.delay=0", "c\t.delay=0", "d\t.delay=0", "e\t.delay=0", "f\t.delay=0"];
    t.send("\tbatch=3", &delays)?;
    let topic = t.topic.clone();
    t.request(&format!("read\tas=reader\ttopic={topic}"))?;
    check_equal("message availability", &t.request("more\tas=reader")?["more"].as_str(), &"true")?;
    check_equal("the next message", &t.receive("reader")?["payload"].as_str(), &"a")?;
    // If the server has not evaluated the remaining messages within a few seconds, it reports that there may
    // be more.
    let mut more = t.request("more\tas=reader")?;
    for _ in 0..5 {
        if more["more"] != "false" {
            more = t.request("more\tas=reader")?;
        }
    }
    check_equal("message availability", &more["more"].as_str(), &"false")
}

fn by_pattern(t: &mut TestClient) -> Outcome {
    let namespace = t.namespace.clone();
    for name in ["seen-first", "seen-second", "unseen"] {
        t.send_to(&format!("persistent://{namespace}/{name}"), "", &[name])?;
    }
    let pattern = format!("persistent://{namespace}/seen-.*");
    t.request(&format!("consume\tas=pattern\tpattern={pattern}\tsubscription=s"))?;
    let mut received = [t.receive("pattern")?["payload"].clone(), t.receive("pattern")?["payload"].clone()];
    received.sort();
    check_equal(
        "the set of received payloads",
        &received,
        &["seen-first".to_owned(), "seen-second".to_owned()],
    )
}

/// Returns the next payload that is not one of these earlier ones. A Java client closes its connection if it drops
/// a deleted topic while resubscribing to it, and then receives its unacknowledged messages again.
fn next_of_pattern(t: &mut TestClient, earlier: &[&str]) -> Result<String, FeatureFailure> {
    loop {
        let payload = t.receive("pattern")?["payload"].clone();
        if !earlier.contains(&payload.as_str()) {
            return Ok(payload);
        }
    }
}

fn discovers_new_topic(t: &mut TestClient) -> Outcome {
    let topic = format!("persistent://{}/seen-third", t.namespace);
    // Delete a topic of the previous row, so that the next discovery sees both a new and a deleted topic.
    let _ = t.call("DELETE", &format!("{}?force=true", t.path("seen-first")), &Value::Null).ok();
    t.send_to(&topic, "", &["new"])?;
    check_equal("the received payload", &next_of_pattern(t, &["seen-first", "seen-second"])?.as_str(), &"new")
}

fn drops_deleted_topic(t: &mut TestClient) -> Outcome {
    let topic = format!("persistent://{}/seen-second", t.namespace);
    t.send_to(&topic, "", &["still here"])?;
    let payload = next_of_pattern(t, &["seen-first", "seen-second", "new"])?;
    check_equal("the received payload", &payload.as_str(), &"still here")?;
    let listed = t.call("GET", &format!("/admin/v2/persistent/{}", t.namespace), &Value::Null).ok().json();
    let gone = format!("persistent://{}/seen-first", t.namespace);
    check_equal(
        "whether the deleted topic is listed",
        &listed.as_array().is_some_and(|all| all.contains(&json!(gone))),
        &false,
    )?;
    t.request("close\tas=pattern").map(drop)
}

fn lists_by_properties(t: &mut TestClient) -> Outcome {
    let namespace = t.namespace.clone();
    for (name, env) in [("ours-first", "test"), ("ours-second", "prod")] {
        let topic = format!("persistent://{namespace}/{name}");
        t.create(&topic, &json!({ "env": env }));
        t.send_to(&topic, "", &[name])?;
    }
    let pattern = format!("persistent://{namespace}/ours-.*");
    t.request(&format!("consume\tas=pattern\tpattern={pattern}\tsubscription=s\t.env=prod"))?;
    check_equal("the received payload", &t.receive("pattern")?["payload"].as_str(), &"ours-second")?;
    let check_other_topic = |t: &TestClient| {
        let stats = t.call("GET", &format!("{}/stats", t.path("ours-first")), &Value::Null).ok().json();
        check_equal("whether the other topic is subscribed", &stats["subscriptions"]["s"].is_object(), &false)
    };
    check_other_topic(t)?;
    // A message of a later topic shows that there has been another discovery.
    let topic = format!("persistent://{namespace}/ours-third");
    t.create(&topic, &json!({ "env": "prod" }));
    t.send_to(&topic, "", &["ours-third"])?;
    check_equal("the received payload", &t.receive("pattern")?["payload"].as_str(), &"ours-third")?;
    check_other_topic(t)?;
    t.request("close\tas=pattern").map(drop)
}

fn chunks(t: &mut TestClient) -> Outcome {
    t.subscribe("")?;
    let large = "x".repeat(2 * MAX_MESSAGE_SIZE);
    t.send("\tchunked=yes", &[&large])?;
    check_equal("the payload length", &t.receive("consumer")?["payload"].len(), &large.len())
}

/// The filter checks the end of the payload, which is in the last chunk.
fn chunks_filtered(t: &mut TestClient) -> Outcome {
    if reference::broker().is_some() {
        return Err(Unsupported);
    }
    let filter = json!({ "class": REGION, "config": { "but": "!" } });
    let binding = json!({ "topic": t.topic, "subscription": "s", "filters": [filter] });
    let _ = t.call("PUT", "/weir/v1/bindings", &binding).ok();
    t.subscribe("")?;
    // Even compressed, the payload is too large for one entry.
    let noise = (0_u64..).map(|n| format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let large: String = noise.take(MAX_MESSAGE_SIZE / 4).collect();
    t.send("\tchunked=yes\tcompression=zlib", &[&format!("{large}!"), &large, "small!", "small"])?;
    check_equal("the payload length", &t.receive("consumer")?["payload"].len(), &large.len())?;
    check_equal("the next message", &t.receive("consumer")?["payload"].as_str(), &"small")
}

fn delayed(t: &mut TestClient) -> Outcome {
    t.subscribe("\ttype=shared")?;
    t.send("", &["later\tdelay=2000", "now"])?;
    t.expect_and_ack("consumer", &["now", "later"])?;
    t.wait_for_empty_backlog()
}

fn exclusive_producer(t: &mut TestClient) -> Outcome {
    let topic = t.topic.clone();
    t.request(&format!("produce\tas=alone\ttopic={topic}\taccess=Exclusive"))?;
    // A shared producer would get a retriable error, which some clients retry for minutes.
    match t.request(&format!("produce\tas=another\ttopic={topic}\taccess=Exclusive")) {
        Ok(_accepted) => Err(WrongResult("a second producer was accepted".to_owned())),
        Err(FeatureFailure::Error(_busy)) => t.request("close\tas=alone").map(drop),
        Err(other) => Err(other),
    }
}

fn fencing_producer(t: &mut TestClient) -> Outcome {
    let topic = t.topic.clone();
    t.request(&format!("produce\tas=alone\ttopic={topic}\taccess=Exclusive"))?;
    t.subscribe("")?;
    t.send("\taccess=ExclusiveWithFencing", &["a"])?;
    t.expect_and_ack("consumer", &["a"])
}

fn deduplication(t: &mut TestClient) -> Outcome {
    let policy = format!("/admin/v2/namespaces/{}/deduplication", t.namespace);
    let _ = t.call("POST", &policy, &json!(true)).ok();
    let outcome = resend_after_restart(t);
    let _ = t.call("POST", &policy, &json!(false)).ok();
    outcome
}

/// Simulates a producer that restarts before it has received the receipt for its second message.
fn resend_after_restart(t: &mut TestClient) -> Outcome {
    t.subscribe("")?;
    t.send("\tname=one", &["a\tsequence=1", "b\tsequence=2"])?;
    t.send("\tname=one", &["b\tsequence=2", "c\tsequence=3"])?;
    t.expect_and_ack("consumer", &["a", "b", "c"])
}

fn schemas(t: &mut TestClient) -> Outcome {
    let topic = t.topic.clone();
    t.request(&format!("produce\tas=number\ttopic={topic}\tschema=number"))?;
    match t.request(&format!("produce\tas=text\ttopic={topic}\tschema=text")) {
        Ok(_accepted) => Err(WrongResult("an incompatible schema was accepted".to_owned())),
        Err(FeatureFailure::Error(_incompatible)) => Ok(()),
        Err(other) => Err(other),
    }
}

fn non_persistent(t: &mut TestClient) -> Outcome {
    t.topic = t.topic.replace("persistent://", "non-persistent://");
    t.subscribe("")?;
    t.send("", &["a", "b"])?;
    t.expect_and_ack("consumer", &["a", "b"])
}

fn transactions(t: &mut TestClient) -> Outcome {
    // The recorded standalone has no transaction coordinator, so its error says nothing about the client.
    if reference::broker().is_some() {
        return Err(Unsupported);
    }
    let start = Instant::now();
    match t.request("begin\tas=transaction") {
        // The error must arrive promptly, not after a timeout.
        Err(FeatureFailure::Error(message))
            if !message.contains("transaction") || start.elapsed() > REJECTION_TIMEOUT =>
        {
            Err(WrongResult(format!("after {:?}, the client reported: {message}", start.elapsed())))
        }
        Err(failure) => Err(failure),
        Ok(_begun) => abort_and_commit(t),
    }
}

/// Publishes in the open transaction and aborts it. Then publishes in a second transaction and acknowledges in
/// a third, and commits both.
fn abort_and_commit(t: &mut TestClient) -> Outcome {
    t.subscribe("\ttype=shared\ttransactional=yes")?;
    for outcome in ["abort", "commit"] {
        t.send("\ttransactional=yes", &[&format!("{outcome}\ttransaction=transaction")])?;
        t.request(&format!("{outcome}\tas=transaction"))?;
        t.request("begin\tas=transaction")?;
    }
    check_equal("the first message", &t.receive("consumer")?["payload"].as_str(), &"commit")?;
    t.request("acknowledge\tas=consumer\tpayload=commit\ttransaction=transaction")?;
    t.request("commit\tas=transaction")?;
    t.wait_for_empty_backlog()
}

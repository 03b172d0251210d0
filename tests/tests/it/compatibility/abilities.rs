//! Client features of the compatibility matrix. Each is tested with the same driver commands for every
//! client.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::stock::{Fields, Refused, Session};
use weir_tests::wait::{self, PATIENCE};
use weir_tests::{http, reference};

use super::{LATE, MAX_MESSAGE, REGION};
use Unlike::{No, Silent, Unable};

pub(super) type Tried = Result<(), Unlike>;

type Ability = fn(&mut Trial) -> Tried;

/// The rows of the table, in the order in which each client runs them. A consumer that a row opens as
/// `pattern` stays open for the following rows.
pub(super) const ABILITIES: [(&str, Ability); 43] = [
    ("sends and receives messages one by one", |t| in_order(t, "")),
    ("… in batches", |t| in_order(t, "\tbatch=3")),
    ("keys and properties arrive", keys_and_properties),
    ("topics with partitions", partitions),
    ("acknowledges one by one", acknowledges_one),
    ("… one message of a batch", acknowledges_one_of_a_batch),
    ("… also when the rest has come again meanwhile", acknowledges_one_from_before),
    ("… all up to one", acknowledges_up_to_one),
    ("… and is told that it is taken (receipts)", acknowledges_with_receipt),
    ("what is negatively acknowledged comes again", comes_again),
    ("… and goes to a dead-letter topic", dead_letters),
    ("… after it was put off (retry letter topic)", retries),
    ("what is not acknowledged in time comes again", comes_again_in_time),
    ("reads without a subscription, and knows the end", reads),
    ("goes back to the beginning (seek)", goes_back),
    ("shared subscriptions", shared),
    ("failover subscriptions", failover),
    ("key-shared subscriptions", key_shared),
    ("… whose consumers say which keys they take", key_shared_by_hashes),
    ("gets what a filter lets through", |t| filtered(t, "")),
    ("… of batches", |t| filtered(t, "\tbatch=6")),
    ("… of batches packed with LZ4", |t| filtered(t, "\tbatch=6\tcompression=lz4")),
    ("… with zlib", |t| filtered(t, "\tbatch=6\tcompression=zlib")),
    ("… with Zstandard", |t| filtered(t, "\tbatch=6\tcompression=zstd")),
    ("… with Snappy", |t| filtered(t, "\tbatch=6\tcompression=snappy")),
    ("… and acknowledges one message of such a batch", acknowledges_one_filtered),
    ("… on a failover subscription", |t| filtered_as(t, "\ttype=failover", "\tbatch=6")),
    ("… on a key-shared subscription", |t| filtered_as(t, "\ttype=key-shared", "\tbatch=6")),
    ("… and a reader knows the end of that", reads_filtered),
    ("… that asks for the consumer's properties", for_each_its_own),
    ("subscribes by pattern", by_pattern),
    ("… sees a topic appear", sees_one_appear),
    ("… sees a topic vanish, and does not bring it back", sees_one_vanish),
    ("… sees only topics with the properties that it names", sees_by_properties),
    ("messages larger than the largest (chunks)", chunks),
    ("… which a filter sees whole", chunks_filtered),
    ("messages that come later (delayed delivery)", delayed),
    ("a producer alone on its topic", alone),
    ("… and one that throws it out", throws_out),
    ("what is sent once more is stored once (deduplication)", once),
    ("a schema that does not fit is refused", schemas),
    ("non-persistent topics", non_persistent),
    ("transactions", transactions),
];

/// Time within which a client must report a rejection. It allows for startup on a busy machine, and is
/// shorter than the client's 30-second operation timeout.
const LATEST: Duration = Duration::from_secs(20);

/// Reason why a feature test did not succeed.
#[derive(Debug)]
pub(super) enum Unlike {
    /// The client does not support the feature.
    Unable,
    /// The client reported an error.
    Error(String),
    /// The request was accepted, but the result was wrong.
    No(String),
    /// The client stopped responding.
    Silent,
}

impl fmt::Display for Unlike {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unable => f.write_str("the client does not support this feature"),
            Self::Error(said) => write!(f, "client error: {said}"),
            No(seen) => f.write_str(seen),
            Silent => f.write_str("the client stopped responding"),
        }
    }
}

impl From<Refused> for Unlike {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::Unable => Unable,
            Refused::Error(said) => Self::Error(said),
            Refused::Silent => Silent,
        }
    }
}

/// State of one client that tests the features in sequence, in its own namespace.
pub(super) struct Trial {
    pub(super) client: Session,
    pub(super) admin: SocketAddr,
    /// Namespace, such as `public/go`.
    pub(super) namespace: String,
    /// Topic for the current feature.
    pub(super) topic: String,
}

impl Trial {
    #[track_caller]
    fn ask(&mut self, line: &str) -> Result<Fields, Unlike> {
        self.client.ask(line)?.ok_or_else(|| No(format!("{line:?} timed out")))
    }

    /// Subscribes to the topic under the name `consumer`.
    fn subscribe(&mut self, options: &str) -> Tried {
        let topic = self.topic.clone();
        self.ask(&format!("consume\tas=consumer\ttopic={topic}\tsubscription=s{options}")).map(drop)
    }

    /// Sends messages to the topic with a new producer. Each message is its payload followed by its other
    /// fields.
    fn send(&mut self, options: &str, messages: &[&str]) -> Tried {
        let topic = self.topic.clone();
        self.send_to(&topic, options, messages)
    }

    fn send_to(&mut self, topic: &str, options: &str, messages: &[&str]) -> Tried {
        self.ask(&format!("produce\tas=producer\ttopic={topic}{options}"))?;
        for message in messages {
            self.ask(&format!("send\tas=producer\tpayload={message}"))?;
        }
        self.ask("flush\tas=producer")?;
        self.ask("close\tas=producer").map(drop)
    }

    fn receive(&mut self, name: &str) -> Result<Fields, Unlike> {
        self.ask(&format!("receive\tas={name}\twithin={}", PATIENCE.as_millis()))
    }

    /// Expects these payloads next and acknowledges each of them.
    fn takes(&mut self, name: &str, payloads: &[&str]) -> Tried {
        for expected in payloads {
            let payload = self.receive(name)?["payload"].clone();
            same("the next message", &payload.as_str(), expected)?;
            self.ask(&format!("acknowledge\tas={name}\tpayload={payload}"))?;
        }
        Ok(())
    }

    /// Closes the consumer and subscribes again.
    fn comes_back(&mut self, options: &str) -> Tried {
        self.ask("close\tas=consumer")?;
        self.subscribe(options)
    }

    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> http::Answer {
        let headers = [("Content-Type", "application/json")];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = http::call(self.admin, method, path, &headers, body.as_bytes());
        answer.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Returns the admin API path of a topic in the client's namespace.
    fn path(&self, topic: &str) -> String {
        let name = topic.rsplit('/').next().unwrap_or_default();
        format!("/admin/v2/persistent/{}/{name}", self.namespace)
    }

    /// Waits until the subscription's backlog is empty.
    fn finishes(&self) -> Tried {
        wait::within(PATIENCE, || self.is_finished())
    }

    fn is_finished(&self) -> Tried {
        let stats = self.call("GET", &format!("{}/stats", self.path(&self.topic)), &Value::Null).ok().json();
        same("the backlog", &stats["subscriptions"]["s"]["msgBacklog"], &json!(0))
    }

    fn create(&self, topic: &str, properties: &Value) {
        let _ = self.call("PUT", &self.path(topic), properties).ok();
    }
}

fn same<T: PartialEq + fmt::Debug>(what: &str, found: &T, expected: &T) -> Tried {
    if found == expected { Ok(()) } else { Err(No(format!("{what} is {found:?}, not {expected:?}"))) }
}

fn in_order(t: &mut Trial, how: &str) -> Tried {
    t.subscribe("")?;
    t.send(how, &["a", "b", "c", "d", "e", "f"])?;
    t.takes("consumer", &["a", "b", "c", "d", "e", "f"])?;
    t.finishes()
}

fn keys_and_properties(t: &mut Trial) -> Tried {
    t.subscribe("")?;
    t.send("\tbatch=2", &["a\tkey=one\t.colour=red", "b\tkey=two\t.colour=green\t.size=9"])?;
    let (first, second) = (t.receive("consumer")?, t.receive("consumer")?);
    same("the first key", &(&first["key"], &first[".colour"]), &(&"one".into(), &"red".into()))?;
    same("the second key", &(&second["key"], &second[".size"]), &(&"two".into(), &"9".into()))
}

fn partitions(t: &mut Trial) -> Tried {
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
    same("the set of received payloads", &payloads, &(0..20).collect())?;
    same("the number of partitions", &topics.len(), &3)
}

fn acknowledges_one(t: &mut Trial) -> Tried {
    t.subscribe("\ttype=shared")?;
    t.send("", &["a", "b", "c"])?;
    for _ in 0..3 {
        t.receive("consumer")?;
    }
    t.ask("acknowledge\tas=consumer\tpayload=b")?;
    t.comes_back("\ttype=shared")?;
    t.takes("consumer", &["a", "c"])?;
    t.finishes()
}

/// The client waits for the acknowledgement receipt, so the backlog must be empty immediately.
fn acknowledges_with_receipt(t: &mut Trial) -> Tried {
    t.subscribe("\treceipts=yes")?;
    t.send("", &["a", "b"])?;
    t.takes("consumer", &["a", "b"])?;
    t.is_finished()
}

fn acknowledges_one_of_a_batch(t: &mut Trial) -> Tried {
    t.subscribe("\ttype=shared\tbatch-index=yes")?;
    t.send("\tbatch=3", &["a", "b", "c"])?;
    for _ in 0..3 {
        t.receive("consumer")?;
    }
    t.ask("acknowledge\tas=consumer\tpayload=b")?;
    t.comes_back("\ttype=shared\tbatch-index=yes")?;
    t.takes("consumer", &["a", "c"])?;
    t.finishes()
}

/// The rest of a batch is redelivered, and the application then acknowledges a message from the first
/// delivery.
fn acknowledges_one_from_before(t: &mut Trial) -> Tried {
    t.subscribe("\ttype=shared\tbatch-index=yes")?;
    t.send("\tbatch=6", &["a", "b", "c", "d", "e", "f"])?;
    for _ in 0..6 {
        t.receive("consumer")?;
    }
    t.ask("acknowledge\tas=consumer\tpayload=a")?;
    t.ask("acknowledge\tas=consumer\tpayload=b")?;
    t.ask("refuse\tas=consumer\tpayload=f")?;
    t.receive("consumer")?;
    t.ask("acknowledge\tas=consumer\tpayload=d")?;
    t.comes_back("\ttype=shared\tbatch-index=yes")?;
    t.takes("consumer", &["c", "e", "f"])?;
    t.finishes()
}

fn acknowledges_up_to_one(t: &mut Trial) -> Tried {
    t.subscribe("")?;
    t.send("", &["a", "b", "c"])?;
    for _ in 0..3 {
        t.receive("consumer")?;
    }
    t.ask("acknowledge-up-to\tas=consumer\tpayload=b")?;
    t.comes_back("")?;
    t.takes("consumer", &["c"])?;
    t.finishes()
}

fn comes_again(t: &mut Trial) -> Tried {
    t.subscribe("\ttype=shared")?;
    t.send("", &["a"])?;
    t.receive("consumer")?;
    t.ask("refuse\tas=consumer\tpayload=a")?;
    t.takes("consumer", &["a"])?;
    t.finishes()
}

fn dead_letters(t: &mut Trial) -> Tried {
    let letters = format!("{}-letters", t.topic);
    t.ask(&format!("consume\tas=letters\ttopic={letters}\tsubscription=s"))?;
    t.subscribe(&format!("\ttype=shared\tdead-letters={letters}"))?;
    t.send("", &["a"])?;
    // Some clients deliver the message to the application once more, and dead-letter it only after another
    // negative acknowledgement.
    let deadline = Instant::now() + PATIENCE;
    while t.client.ask("receive\tas=letters\twithin=50")?.is_none() {
        if t.client.ask("receive\tas=consumer\twithin=500")?.is_some() {
            t.ask("refuse\tas=consumer\tpayload=a")?;
        } else if Instant::now() > deadline {
            return Err(No("the message did not reach the dead-letter topic".to_owned()));
        }
    }
    t.finishes()
}

fn retries(t: &mut Trial) -> Tried {
    let letters = format!("{}-letters", t.topic);
    t.ask(&format!("consume\tas=letters\ttopic={letters}\tsubscription=s"))?;
    t.subscribe(&format!("\ttype=shared\tretries=yes\tdead-letters={letters}"))?;
    t.send("", &["a"])?;
    // After the first rescheduling, the message arrives from the retry topic. After the second, it is
    // dead-lettered.
    for _ in 0..2 {
        same("the received payload", &t.receive("consumer")?["payload"].as_str(), &"a")?;
        t.ask("later\tas=consumer\tpayload=a\tdelay=100")?;
    }
    t.takes("letters", &["a"])?;
    t.finishes()
}

fn comes_again_in_time(t: &mut Trial) -> Tried {
    t.subscribe("\ttype=shared\tpatience=1000")?;
    t.send("", &["a", "b"])?;
    t.takes("consumer", &["a"])?;
    same("the next message", &t.receive("consumer")?["payload"].as_str(), &"b")?;
    t.takes("consumer", &["b"])?;
    t.finishes()
}

fn reads(t: &mut Trial) -> Tried {
    t.send("\tbatch=2", &["a", "b"])?;
    let topic = t.topic.clone();
    t.ask(&format!("read\tas=reader\ttopic={topic}"))?;
    for expected in ["a", "b"] {
        same("message availability", &t.ask("more\tas=reader")?["more"].as_str(), &"true")?;
        same("the next message", &t.receive("reader")?["payload"].as_str(), &expected)?;
    }
    same("message availability", &t.ask("more\tas=reader")?["more"].as_str(), &"false")
}

fn goes_back(t: &mut Trial) -> Tried {
    // Use a shared subscription: after a seek, the Rust client's old consumer reconnects and would lock out
    // the new one.
    t.subscribe("\ttype=shared")?;
    t.send("", &["a", "b"])?;
    t.takes("consumer", &["a", "b"])?;
    t.ask("rewind\tas=consumer")?;
    let mut again = [t.receive("consumer")?["payload"].clone(), t.receive("consumer")?["payload"].clone()];
    again.sort();
    same("the set of payloads after the seek", &again, &["a".to_owned(), "b".to_owned()])
}

/// Sends messages to two consumers of one subscription and returns the payloads that each received.
fn both(t: &mut Trial, how: &str, messages: &[&str]) -> Result<[Vec<String>; 2], Unlike> {
    parted(t, [how, how], messages)
}

/// Like `two_consumers`, with separate subscribe options for each consumer.
fn parted(t: &mut Trial, how: [&str; 2], messages: &[&str]) -> Result<[Vec<String>; 2], Unlike> {
    t.subscribe(how[0])?;
    let topic = t.topic.clone();
    t.ask(&format!("consume\tas=second\ttopic={topic}\tsubscription=s{}", how[1]))?;
    t.send("", messages)?;
    let mut shares = [Vec::new(), Vec::new()];
    let deadline = Instant::now() + PATIENCE;
    while shares[0].len() + shares[1].len() < messages.len() {
        if Instant::now() > deadline {
            return Err(No(format!("only {shares:?} arrived")));
        }
        for (name, share) in ["consumer", "second"].iter().zip(&mut shares) {
            if let Some(message) = t.client.ask(&format!("receive\tas={name}\twithin=50"))? {
                t.ask(&format!("acknowledge\tas={name}\tpayload={}", message["payload"]))?;
                share.push(message["payload"].clone());
            }
        }
    }
    Ok(shares)
}

const EIGHT: [&str; 8] =
    ["a\tkey=1", "b\tkey=2", "c\tkey=3", "d\tkey=4", "e\tkey=1", "f\tkey=2", "g\tkey=3", "h\tkey=4"];

fn shared(t: &mut Trial) -> Tried {
    let shares = both(t, "\ttype=shared", &EIGHT)?;
    same("whether a consumer received nothing", &shares.iter().any(Vec::is_empty), &false)?;
    t.finishes()
}

fn failover(t: &mut Trial) -> Tried {
    let shares = both(t, "\ttype=failover", &EIGHT)?;
    let (active, other) = if shares[0].is_empty() { ("second", "consumer") } else { ("consumer", "second") };
    let expected: Vec<String> = "abcdefgh".chars().map(String::from).collect();
    same("the active consumer's share", &shares.concat(), &expected)?;
    same("whether both consumers received messages", &shares.iter().all(|share| !share.is_empty()), &false)?;
    t.ask(&format!("close\tas={active}"))?;
    t.send("", &["i"])?;
    t.takes(other, &["i"])?;
    t.finishes()
}

fn key_shared(t: &mut Trial) -> Tried {
    let shares = both(t, "\ttype=key-shared", &EIGHT)?;
    for (first, again) in [("a", "e"), ("b", "f"), ("c", "g"), ("d", "h")] {
        let together = shares.iter().any(|share| {
            let place = |payload: &str| share.iter().position(|one| one == payload);
            place(first).is_some() && place(first) < place(again)
        });
        same("whether a key stays with one consumer, in order", &together, &true)?;
    }
    t.finishes()
}

fn key_shared_by_hashes(t: &mut Trial) -> Tried {
    // The four keys hash to 44179, 57879, 41396 and 52360 (Murmur3 modulo 65536).
    let hows = ["\ttype=key-shared\thashes=0-49151", "\ttype=key-shared\thashes=49152-65535"];
    let shares = parted(t, hows, &EIGHT)?;
    same(
        "the distribution of messages",
        &shares.map(|share| share.concat()),
        &["aceg".to_owned(), "bdfh".to_owned()],
    )?;
    t.finishes()
}

fn filtered(t: &mut Trial, how: &str) -> Tried {
    filtered_as(t, "", how)
}

fn filtered_as(t: &mut Trial, consumer: &str, producer: &str) -> Tried {
    send_through_filter(t, consumer, producer)?;
    t.takes("consumer", &["b", "d", "f"])?;
    t.finishes()
}

/// The client's batch indexes refer to the delivered batch, which differs from the stored one.
fn acknowledges_one_filtered(t: &mut Trial) -> Tried {
    let by_index = "\ttype=shared\tbatch-index=yes";
    send_through_filter(t, by_index, "\tbatch=6")?;
    for expected in ["b", "d", "f"] {
        same("the next message", &t.receive("consumer")?["payload"].as_str(), &expected)?;
    }
    t.ask("acknowledge\tas=consumer\tpayload=d")?;
    t.comes_back(by_index)?;
    t.takes("consumer", &["b", "f"])?;
    t.finishes()
}

/// Subscribes and sends six messages with the given consumer and producer options. A filter passes `b`, `d`
/// and `f`.
fn send_through_filter(t: &mut Trial, consumer: &str, producer: &str) -> Tried {
    if reference::broker().is_some() {
        return Err(Unable);
    }
    let binding = json!({
        "topic": t.topic, "subscription": "s", "filters": [{ "class": LATE, "config": { "minutes": 60 } }],
    });
    let _ = t.call("PUT", "/weir/v1/bindings", &binding).ok();
    t.subscribe(consumer)?;
    let delays = ["a\t.delay=0", "b\t.delay=90", "c", "d\t.delay=61", "e\t.delay=60", "f\t.delay=100"];
    t.send(producer, &delays)
}

/// Two consumers share a subscription, and a filter gives each the messages of its region.
fn for_each_its_own(t: &mut Trial) -> Tried {
    if reference::broker().is_some() {
        return Err(Unable);
    }
    let binding = json!({ "topic": t.topic, "subscription": "s", "filters": [{ "class": REGION }] });
    let _ = t.call("PUT", "/weir/v1/bindings", &binding).ok();
    t.subscribe("\ttype=shared\t.region=west")?;
    let topic = t.topic.clone();
    t.ask(&format!("consume\tas=east\ttopic={topic}\tsubscription=s\ttype=shared\t.region=east"))?;
    let messages = ["a\t.region=east", "b\t.region=west", "c\t.region=west", "d\t.region=east"];
    t.send("", &messages)?;
    t.takes("consumer", &["b", "c"])?;
    t.takes("east", &["a", "d"])?;
    t.finishes()
}

fn reads_filtered(t: &mut Trial) -> Tried {
    if reference::broker().is_some() {
        return Err(Unable);
    }
    let binding = json!({ "topic": t.topic, "filters": [{ "class": LATE, "config": { "minutes": 60 } }] });
    let _ = t.call("PUT", "/weir/v1/bindings", &binding).ok();
    t.send("\tbatch=3", &["a\t.delay=90", "b\t.delay=0", "c\t.delay=0", "d", "e", "f"])?;
    let topic = t.topic.clone();
    t.ask(&format!("read\tas=reader\ttopic={topic}"))?;
    same("message availability", &t.ask("more\tas=reader")?["more"].as_str(), &"true")?;
    same("the next message", &t.receive("reader")?["payload"].as_str(), &"a")?;
    // If the server has not evaluated the remaining messages within a few seconds, it reports that there may
    // be more.
    let mut more = t.ask("more\tas=reader")?;
    for _ in 0..5 {
        if more["more"] != "false" {
            more = t.ask("more\tas=reader")?;
        }
    }
    same("message availability", &more["more"].as_str(), &"false")
}

fn by_pattern(t: &mut Trial) -> Tried {
    let namespace = t.namespace.clone();
    for name in ["seen-first", "seen-second", "unseen"] {
        t.send_to(&format!("persistent://{namespace}/{name}"), "", &[name])?;
    }
    let pattern = format!("persistent://{namespace}/seen-.*");
    t.ask(&format!("consume\tas=pattern\tpattern={pattern}\tsubscription=s"))?;
    let mut received = [t.receive("pattern")?["payload"].clone(), t.receive("pattern")?["payload"].clone()];
    received.sort();
    same("the set of received payloads", &received, &["seen-first".to_owned(), "seen-second".to_owned()])
}

fn sees_one_appear(t: &mut Trial) -> Tried {
    let topic = format!("persistent://{}/seen-third", t.namespace);
    // Delete a topic of the previous row, so that the next discovery sees both a new and a deleted topic.
    let _ = t.call("DELETE", &format!("{}?force=true", t.path("seen-first")), &Value::Null).ok();
    t.send_to(&topic, "", &["new"])?;
    same("the received payload", &t.receive("pattern")?["payload"].as_str(), &"new")
}

fn sees_one_vanish(t: &mut Trial) -> Tried {
    let topic = format!("persistent://{}/seen-second", t.namespace);
    t.send_to(&topic, "", &["still here"])?;
    same("the received payload", &t.receive("pattern")?["payload"].as_str(), &"still here")?;
    let listed = t.call("GET", &format!("/admin/v2/persistent/{}", t.namespace), &Value::Null).ok().json();
    let gone = format!("persistent://{}/seen-first", t.namespace);
    same(
        "whether the deleted topic is listed",
        &listed.as_array().is_some_and(|all| all.contains(&json!(gone))),
        &false,
    )?;
    t.ask("close\tas=pattern").map(drop)
}

fn sees_by_properties(t: &mut Trial) -> Tried {
    let namespace = t.namespace.clone();
    for (name, env) in [("ours-first", "test"), ("ours-second", "prod")] {
        let topic = format!("persistent://{namespace}/{name}");
        t.create(&topic, &json!({ "env": env }));
        t.send_to(&topic, "", &[name])?;
    }
    let pattern = format!("persistent://{namespace}/ours-.*");
    t.ask(&format!("consume\tas=pattern\tpattern={pattern}\tsubscription=s\t.env=prod"))?;
    same("the received payload", &t.receive("pattern")?["payload"].as_str(), &"ours-second")?;
    // Nothing may arrive from the other topic, even after another discovery.
    match t.client.ask("receive\tas=pattern\twithin=1500")? {
        Some(more) => Err(No(format!("unexpected message {more:?}"))),
        None => t.ask("close\tas=pattern").map(drop),
    }
}

fn chunks(t: &mut Trial) -> Tried {
    t.subscribe("")?;
    let large = "x".repeat(2 * MAX_MESSAGE);
    t.send("\tchunked=yes", &[&large])?;
    same("the payload length", &t.receive("consumer")?["payload"].len(), &large.len())
}

/// The filter checks the end of the payload, which is in the last chunk.
fn chunks_filtered(t: &mut Trial) -> Tried {
    if reference::broker().is_some() {
        return Err(Unable);
    }
    let filter = json!({ "class": REGION, "config": { "but": "!" } });
    let binding = json!({ "topic": t.topic, "subscription": "s", "filters": [filter] });
    let _ = t.call("PUT", "/weir/v1/bindings", &binding).ok();
    t.subscribe("")?;
    // Even compressed, the payload is too large for one entry.
    let noise = (0_u64..).map(|n| format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let large: String = noise.take(MAX_MESSAGE / 4).collect();
    t.send("\tchunked=yes\tcompression=zlib", &[&format!("{large}!"), &large, "small!", "small"])?;
    same("the payload length", &t.receive("consumer")?["payload"].len(), &large.len())?;
    same("the next message", &t.receive("consumer")?["payload"].as_str(), &"small")
}

fn delayed(t: &mut Trial) -> Tried {
    t.subscribe("\ttype=shared")?;
    t.send("", &["later\tdelay=2000", "now"])?;
    t.takes("consumer", &["now", "later"])?;
    t.finishes()
}

fn alone(t: &mut Trial) -> Tried {
    let topic = t.topic.clone();
    t.ask(&format!("produce\tas=alone\ttopic={topic}\taccess=Exclusive"))?;
    // A shared producer would get a retriable error, which some clients retry for minutes.
    match t.ask(&format!("produce\tas=another\ttopic={topic}\taccess=Exclusive")) {
        Ok(_taken) => Err(No("a second producer was accepted".to_owned())),
        Err(Unlike::Error(_busy)) => t.ask("close\tas=alone").map(drop),
        Err(other) => Err(other),
    }
}

fn throws_out(t: &mut Trial) -> Tried {
    let topic = t.topic.clone();
    t.ask(&format!("produce\tas=alone\ttopic={topic}\taccess=Exclusive"))?;
    t.subscribe("")?;
    t.send("\taccess=ExclusiveWithFencing", &["a"])?;
    t.takes("consumer", &["a"])
}

fn once(t: &mut Trial) -> Tried {
    let policy = format!("/admin/v2/namespaces/{}/deduplication", t.namespace);
    let _ = t.call("POST", &policy, &json!(true)).ok();
    let tried = sends_again(t);
    let _ = t.call("POST", &policy, &json!(false)).ok();
    tried
}

/// Simulates a producer that restarts before it has received the receipt for its second message.
fn sends_again(t: &mut Trial) -> Tried {
    t.subscribe("")?;
    t.send("\tname=one", &["a\tsequence=1", "b\tsequence=2"])?;
    t.send("\tname=one", &["b\tsequence=2", "c\tsequence=3"])?;
    t.takes("consumer", &["a", "b", "c"])
}

fn schemas(t: &mut Trial) -> Tried {
    let topic = t.topic.clone();
    t.ask(&format!("produce\tas=number\ttopic={topic}\tschema=number"))?;
    match t.ask(&format!("produce\tas=text\ttopic={topic}\tschema=text")) {
        Ok(_taken) => Err(No("an incompatible schema was accepted".to_owned())),
        Err(Unlike::Error(_incompatible)) => Ok(()),
        Err(other) => Err(other),
    }
}

fn non_persistent(t: &mut Trial) -> Tried {
    t.topic = t.topic.replace("persistent://", "non-persistent://");
    t.subscribe("")?;
    t.send("", &["a", "b"])?;
    t.takes("consumer", &["a", "b"])
}

fn transactions(t: &mut Trial) -> Tried {
    let begun = Instant::now();
    match t.ask("begin\tas=transaction") {
        // The error must arrive promptly, not after a timeout.
        Err(Unlike::Error(said)) if !said.contains("transaction") || begun.elapsed() > LATEST => {
            Err(No(format!("after {:?}, the client reported: {said}", begun.elapsed())))
        }
        other => other.map(drop),
    }
}

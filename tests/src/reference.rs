//! Recorded responses of a real Pulsar broker, used as the reference for weir.
//!
//! `tests/pulsar/broker/answers.txt` lists each request with Pulsar's response. Where weir's response
//! differs, it also lists that response and the reason:
//!
//! ```text
//! > LIST persistent public/default pattern=persistent://public/default/tp$
//! pulsar filtered 0c1b2a39 tp-partition-0 tp-partition-1
//! weir   …    only if weir's response differs
//! why    …    the reason for the difference
//! ```
//!
//! A request is one of:
//!
//! - An admin call, such as `GET /admin/v2/tenants`. For `PUT` and `POST`, the body follows the path.
//! - `LIST mode namespace`, optionally followed by `hash=` (`same` means the hash returned without one),
//!   properties with a dot before their names, and `pattern=`, which takes the rest of the line.
//! - `PARTITIONS`, `LOOKUP`, `PRODUCE`, `SUBSCRIBE` or `JOIN` (subscribe without creating the topic). The
//!   rest of the line is the topic.

use std::fmt::Write as _;
use std::net::SocketAddr;

use serde_json::Value;

use crate::http;
use crate::pulsar::{Connection, Fields, Received, kind};

/// Environment variable for recording a broker's responses. Set it to the broker's Pulsar and admin
/// addresses: `HOST:PORT HOST:PORT`.
pub const BROKER: &str = "WEIR_TESTS_BROKER";

/// The addresses of a broker.
#[derive(Clone, Copy, Debug)]
pub struct BrokerAddresses {
    /// Binary protocol address.
    pub pulsar: SocketAddr,
    /// Admin API address.
    pub admin: SocketAddr,
}

/// Returns the broker to record, if one is configured.
///
/// # Panics
/// Panics if the variable does not hold two addresses.
#[must_use]
pub fn broker() -> Option<BrokerAddresses> {
    let text = std::env::var(BROKER).ok()?;
    let (pulsar, admin) = text.split_once(' ').expect("the variable holds two addresses");
    let address = |text: &str| text.parse().unwrap_or_else(|error| panic!("{text:?}: {error}"));
    Some(BrokerAddresses { pulsar: address(pulsar), admin: address(admin) })
}

/// A request and its recorded responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exchange {
    /// Comment and blank lines that precede the request, verbatim.
    pub preamble: String,
    /// The request line.
    pub request: String,
    /// Pulsar's response.
    pub pulsar: String,
    /// weir's response if it differs, otherwise empty.
    pub weir: String,
    /// Reason for the difference.
    pub reason: String,
}

/// Parses the reference file.
///
/// # Panics
/// Panics on an unrecognized line.
#[must_use]
pub fn read(text: &str) -> Vec<Exchange> {
    let (mut exchanges, mut before) = (Vec::<Exchange>::new(), String::new());
    for line in text.lines() {
        let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
        let rest = rest.trim_start().to_owned();
        let last = exchanges.last_mut();
        match (kind, last) {
            (">", _) => {
                let preamble = std::mem::take(&mut before);
                exchanges.push(Exchange { preamble, request: rest, ..Exchange::default() });
            }
            ("pulsar", Some(last)) => last.pulsar = rest,
            ("weir", Some(last)) => last.weir = rest,
            ("why", Some(last)) => last.reason = rest,
            ("" | "#", _) => writeln!(before, "{line}").expect("writing to a String cannot fail"),
            _ => panic!("neither a request nor a response: {line:?}"),
        }
    }
    exchanges
}

/// Formats exchanges as a reference file.
#[must_use]
pub fn write(exchanges: &[Exchange]) -> String {
    let mut text = String::new();
    for Exchange { preamble, request, pulsar, weir, reason } in exchanges {
        write!(text, "{preamble}> {request}\npulsar {pulsar}\n").expect("writing to a String cannot fail");
        if !weir.is_empty() {
            write!(text, "weir   {weir}\nwhy    {reason}\n").expect("writing to a String cannot fail");
        }
    }
    text
}

/// Returns whether two responses are equivalent for a client. Errors are compared by code only, because the
/// text is informational and differs between brokers.
#[must_use]
pub fn equivalent(one: &str, other: &str) -> bool {
    one == other || code(one).is_some_and(|code_of_one| Some(code_of_one) == code(other))
}

fn code(response: &str) -> Option<&str> {
    let (word, _) = response.split_once([' ', ':']).unwrap_or((response, ""));
    let is_error = ERRORS.contains(&word) || word.parse::<u16>().is_ok_and(|status| status >= 400);
    is_error.then_some(word)
}

/// Sends a request to a broker and formats the response as one line.
///
/// # Panics
/// Panics if the request is invalid or there is no response.
#[must_use]
pub fn send_request(addresses: BrokerAddresses, request: &str) -> String {
    let (verb, rest) = request.split_once(' ').expect("the request has a verb and arguments");
    match verb {
        "GET" | "PUT" | "POST" | "DELETE" => call(addresses.admin, verb, rest),
        // Use the hash that the same request returns without one.
        "LIST" if rest.contains(" hash=same") => {
            let first = list(addresses.pulsar, &rest.replace(" hash=same", ""));
            let hash = first.split(' ').find(|word| *word != "filtered").unwrap_or_default();
            list(addresses.pulsar, &rest.replace("=same", &format!("={hash}")))
        }
        "LIST" => list(addresses.pulsar, rest),
        _ => topic_command(addresses.pulsar, verb, rest),
    }
}

fn call(admin: SocketAddr, method: &str, rest: &str) -> String {
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let kind = match body.contains("\"partitions\"") {
        true => "application/vnd.partitioned-topic-metadata+json",
        false => "application/json",
    };
    let response = http::call(admin, method, path, &[("Content-Type", kind)], body.as_bytes());
    let response = response.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
    let summary = match serde_json::from_slice(&response.body) {
        // The lines after the first are a stack trace.
        Ok(Value::Object(body)) if body.contains_key("reason") => {
            first_line(&text(&body["reason"])).to_owned()
        }
        Ok(Value::Array(all)) => names(&all.iter().map(text).collect::<Vec<_>>()),
        Ok(body) => body.to_string(),
        Err(_not_json) => first_line(&String::from_utf8_lossy(&response.body)).to_owned(),
    };
    format!("{} {summary}", response.status).trim_end().to_owned()
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn first_line(text: &str) -> &str {
    text.trim().lines().next().unwrap_or_default().trim_end()
}

fn list(pulsar: SocketAddr, rest: &str) -> String {
    let (rest, pattern) = match rest.split_once(" pattern=") {
        Some((rest, pattern)) => (rest, Some(pattern)),
        None => (rest, None),
    };
    let mut words = rest.split(' ');
    let modes = ["persistent", "non-persistent", "all"];
    let mode = words
        .next()
        .and_then(|word| modes.iter().position(|mode| *mode == word))
        .expect("a valid listing mode");
    let namespace = words.next().expect("a namespace");
    let mut body = Fields::new().int(1, 1).bytes(2, namespace).int(3, mode as u64);
    if let Some(pattern) = pattern {
        body = body.bytes(4, pattern);
    }
    for word in words {
        let (name, value) = word.split_once('=').expect("a name=value pair");
        body = match name.strip_prefix('.') {
            Some(name) => body.bytes(6, Fields::new().bytes(1, name).bytes(2, value).done()),
            None => body.bytes(5, value),
        };
    }
    run_command(pulsar, kind::GET_TOPICS_OF_NAMESPACE, body, |_connection, received| {
        let Received { body, .. } = received;
        let mut summary = Vec::new();
        if body.int(3) == Some(1) {
            summary.push("filtered".to_owned());
        }
        if body.int(5) == Some(0) {
            summary.push("unchanged".to_owned());
        }
        summary.push(body.text(4));
        summary.push(names(&body.texts(2)));
        summary.join(" ").trim_end().to_owned()
    })
}

fn topic_command(pulsar: SocketAddr, verb: &str, topic: &str) -> String {
    let subscribe = || Fields::new().bytes(1, topic).bytes(2, "asked").int(3, 1).int(4, 1).int(5, 1);
    let (kind, body) = match verb {
        "PARTITIONS" => (kind::PARTITIONED_METADATA, Fields::new().bytes(1, topic).int(2, 1)),
        "LOOKUP" => (kind::LOOKUP, Fields::new().bytes(1, topic).int(2, 1)),
        "PRODUCE" => (kind::PRODUCER, Fields::new().bytes(1, topic).int(2, 1).int(3, 1)),
        "SUBSCRIBE" => (kind::SUBSCRIBE, subscribe()),
        "JOIN" => (kind::SUBSCRIBE, subscribe().int(15, 0)),
        _ => panic!("unknown request verb: {verb}"),
    };
    let close_handle = |connection: &mut Connection, close| {
        // Close explicitly so that the next request finds no producer or consumer attached.
        connection.send(close, Fields::new().int(1, 1).int(2, 2));
        let _ = connection.read_kind(kind::SUCCESS);
        "ok".to_owned()
    };
    run_command(pulsar, kind, body, |connection, received| match received.kind {
        kind::PARTITIONED_METADATA_RESPONSE if received.body.int(3) == Some(0) => {
            format!("partitions {}", received.body.int(1).unwrap_or(0))
        }
        kind::LOOKUP_RESPONSE if received.body.int(3) == Some(1) => "connect".to_owned(),
        kind::PARTITIONED_METADATA_RESPONSE => failure(received.body.int(4), &received.body.text(5)),
        kind::LOOKUP_RESPONSE => failure(received.body.int(6), &received.body.text(7)),
        kind::PRODUCER_SUCCESS => close_handle(connection, kind::CLOSE_PRODUCER),
        _ => close_handle(connection, kind::CLOSE_CONSUMER),
    })
}

/// Formats names as one sorted line. All topics belong to one namespace, so their common prefix is removed.
fn names(all: &[String]) -> String {
    let mut names: Vec<String> = all
        .iter()
        .map(|name| match name.strip_prefix("persistent://").and_then(|name| name.splitn(3, '/').nth(2)) {
            Some(topic) => topic.replace(' ', "␣"),
            None => name.clone(),
        })
        .collect();
    names.sort();
    names.join(" ")
}

/// Sends one command on a new connection and formats the response.
fn run_command(
    pulsar: SocketAddr,
    kind: u64,
    body: Fields,
    describe: impl Fn(&mut Connection, &Received) -> String,
) -> String {
    let mut connection = Connection::open(pulsar);
    connection.send(kind, body);
    match connection.receive().unwrap_or_else(|error| panic!("no response: {error}")) {
        None => "closes the connection".to_owned(),
        Some(received) if received.kind == kind::ERROR => {
            failure(received.body.int(2), &received.body.text(3))
        }
        Some(received) => describe(&mut connection, &received),
    }
}

/// `ServerError` names, indexed by code.
const ERRORS: [&str; 26] = [
    "UnknownError",
    "MetadataError",
    "PersistenceError",
    "AuthenticationError",
    "AuthorizationError",
    "ConsumerBusy",
    "ServiceNotReady",
    "ProducerBlockedQuotaExceededError",
    "ProducerBlockedQuotaExceededException",
    "ChecksumError",
    "UnsupportedVersionError",
    "TopicNotFound",
    "SubscriptionNotFound",
    "ConsumerNotFound",
    "TooManyRequests",
    "TopicTerminatedError",
    "ProducerBusy",
    "InvalidTopicName",
    "IncompatibleSchema",
    "ConsumerAssignError",
    "TransactionCoordinatorNotFound",
    "InvalidTxnStatus",
    "NotAllowedError",
    "TransactionConflict",
    "TransactionNotFound",
    "ProducerFenced",
];

fn failure(code: Option<u64>, message: &str) -> String {
    let name = code.and_then(|code| ERRORS.get(usize::try_from(code).ok()?));
    format!("{}: {}", name.unwrap_or(&"an unknown error"), first_line(message))
}

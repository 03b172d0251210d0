//! Minimal RocketMQ remoting client with JSON headers, independent of weir's encoder.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use base64::Engine as _;
use ring::hmac;
use serde_json::{Map, Value, json};

use crate::wait::TEST_TIMEOUT;
use crate::weir::Weir;

/// A connection to a name server or broker.
pub struct Remoting {
    /// Client version sent in requests. The default corresponds to 4.9.8.
    pub version: i64,
    /// The access key and the secret key that requests are signed with.
    pub account: Option<(String, String)>,
    socket: TcpStream,
    next: i64,
    /// The topic of the last request that had one.
    topic: Value,
    /// Responses that were read but not yet claimed, by request ID.
    unclaimed: BTreeMap<i64, Response>,
    /// Requests received from the server.
    pub server_requests: Vec<Response>,
}

const GET_RUNNING_INFO: i64 = 307;

/// A frame received from the server.
#[derive(Clone, Debug)]
pub struct Response {
    /// Whether the frame is a response rather than a server request.
    pub is_response: bool,
    /// Response code, or the request code of a server request.
    pub code: i64,
    /// ID of the request that this responds to.
    pub opaque: i64,
    /// Human-readable remark.
    pub remark: String,
    /// The header's fields.
    pub fields: BTreeMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// Parses a header field as a number.
    ///
    /// # Panics
    /// Panics if the field is missing or not a number.
    #[track_caller]
    #[must_use]
    pub fn number(&self, name: &str) -> i64 {
        let Some(number) = self.fields.get(name).and_then(|text| text.parse().ok()) else {
            panic!("{name} is no number in {self:?}");
        };
        number
    }

    /// Parses the body as JSON.
    ///
    /// # Panics
    /// Panics if the body is not JSON.
    #[track_caller]
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{self:?}: {error}"))
    }
}

impl Remoting {
    /// Connects to a server.
    ///
    /// # Panics
    /// Panics if the connection fails.
    #[track_caller]
    #[must_use]
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).expect("the server is listening")
    }

    /// Connects to a server.
    ///
    /// # Errors
    /// Fails if nothing is listening at the address.
    pub fn try_connect(address: SocketAddr) -> std::io::Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(TEST_TIMEOUT))?;
        socket.set_nodelay(true)?;
        Ok(Self {
            version: 401,
            account: None,
            socket,
            next: 1,
            topic: json!(""),
            unclaimed: BTreeMap::new(),
            server_requests: Vec::new(),
        })
    }

    /// Signs all further requests.
    #[must_use]
    pub fn signing(self, access_key: &str, secret_key: &str) -> Self {
        Self { account: Some((access_key.to_owned(), secret_key.to_owned())), ..self }
    }

    /// Writes raw bytes.
    pub fn write(&mut self, bytes: &[u8]) {
        // The server may have closed the connection already.
        let _ = self.socket.write_all(bytes);
    }

    /// Sends a request and returns its ID (`opaque`).
    pub fn send(&mut self, code: i64, fields: &Value, body: &[u8]) -> i64 {
        let opaque = self.next;
        self.next += 1;
        let mut fields: Map<String, Value> = fields.as_object().cloned().unwrap_or_default();
        if let Some(topic) = fields.get("topic") {
            self.topic = topic.clone();
        }
        if let Some((access_key, secret_key)) = &self.account {
            fields.insert("AccessKey".to_owned(), json!(access_key));
            fields.insert("Signature".to_owned(), json!(signature(secret_key, &fields, body)));
        }
        let header = json!({
            "code": code, "flag": 0, "language": "JAVA", "opaque": opaque, "version": self.version, "extFields": fields,
        });
        self.write(&frame(header.to_string().as_bytes(), body));
        opaque
    }

    /// Sends a request and waits for its response.
    #[track_caller]
    pub fn request(&mut self, code: i64, fields: &Value, body: &[u8]) -> Response {
        let opaque = self.send(code, fields, body);
        self.wait_for_response(opaque)
    }

    /// Waits for the response to a request.
    #[track_caller]
    pub fn wait_for_response(&mut self, opaque: i64) -> Response {
        loop {
            if let Some(response) = self.unclaimed.remove(&opaque) {
                return response;
            }
            self.read_one();
        }
    }

    /// Returns whether the response to a request has arrived, without waiting for it. To show that there is none, first
    /// wait for an event that would follow it.
    #[must_use]
    pub fn has_response(&mut self, opaque: i64) -> bool {
        while !self.unclaimed.contains_key(&opaque) {
            self.socket.set_nonblocking(true).expect("the mode can be set");
            let is_readable = self.socket.peek(&mut [0]).is_ok();
            self.socket.set_nonblocking(false).expect("the mode can be set");
            if !is_readable {
                return false;
            }
            self.read_one();
        }
        true
    }

    /// Waits until the embedded broker has suspended a pull, which must be its only one.
    ///
    /// # Panics
    /// Panics if the pull gets a response instead.
    #[track_caller]
    pub fn wait_until_suspended(&mut self, broker: &Weir, opaque: i64) {
        crate::wait::until("the pull to be suspended", || {
            assert!(!self.has_response(opaque), "the pull should wait: {:?}", self.unclaimed.get(&opaque));
            match broker.metric("weir_rocketmq_waiting_pulls") {
                0 => Err("no pull is waiting"),
                _ => Ok(()),
            }
        });
    }

    /// Returns whether the server closes the connection, discarding any data before that.
    #[must_use]
    pub fn is_closed(&mut self) -> bool {
        let mut rest = Vec::new();
        match self.socket.read_to_end(&mut rest) {
            Ok(_) => true,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }

    #[track_caller]
    fn read_one(&mut self) {
        let mut word = [0; 4];
        self.socket.read_exact(&mut word).expect("a frame arrives");
        let mut rest = vec![0; u32::from_be_bytes(word) as usize];
        self.socket.read_exact(&mut rest).expect("the frame is complete");
        assert_eq!(rest[0], 0, "a JSON request should get a JSON response");
        let length = u32::from_be_bytes([0, rest[1], rest[2], rest[3]]) as usize;
        let header: Value = serde_json::from_slice(&rest[4..4 + length]).expect("the header is JSON");
        let fields = header["extFields"].as_object().cloned().unwrap_or_default();
        let response = Response {
            is_response: header["flag"].as_i64().expect("a number") & 1 == 1,
            code: header["code"].as_i64().expect("a number"),
            opaque: header["opaque"].as_i64().expect("a number"),
            remark: header["remark"].as_str().unwrap_or_default().to_owned(),
            fields: fields
                .into_iter()
                .map(|(name, text)| (name, text.as_str().expect("header fields are strings").to_owned()))
                .collect(),
            body: rest[4 + length..].to_vec(),
        };
        if response.is_response {
            self.unclaimed.insert(response.opaque, response);
        } else if response.code == GET_RUNNING_INFO
            && response.fields.get("clientId").is_none_or(String::is_empty)
        {
            // Without a heartbeat, this is a concurrent push consumer whose class has no name.
            let retry_topic = format!("%RETRY%{}", response.fields["consumerGroup"]);
            let subscriptions =
                json!([{ "topic": self.topic, "classFilterMode": true }, { "topic": retry_topic }]);
            let info = json!({ "properties": {}, "subscriptionSet": subscriptions });
            let header = json!({ "code": 0, "flag": 1, "language": "JAVA", "opaque": response.opaque, "version": self.version });
            self.write(&frame(header.to_string().as_bytes(), info.to_string().as_bytes()));
        } else {
            self.server_requests.push(response);
        }
    }
}

/// Signs the values of the fields, in the order of their names, and the body.
fn signature(secret_key: &str, fields: &Map<String, Value>, body: &[u8]) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret_key.as_bytes());
    let mut context = hmac::Context::with_key(&key);
    for value in BTreeMap::from_iter(fields).into_values() {
        context.update(value.as_str().map_or_else(|| value.to_string(), str::to_owned).as_bytes());
    }
    context.update(body);
    base64::prelude::BASE64_STANDARD.encode(context.sign())
}

/// Builds the header of a send request (310) with a tag and a property `n` equal to the body.
#[must_use]
pub fn send_header(topic: &str, tag: &str, body: &str) -> Value {
    json!({
        "a": "producers", "b": topic, "c": "TBW102", "d": "1", "e": "0", "f": "0", "g": "1", "h": "0",
        "i": format!("TAGS\u{1}{tag}\u{2}n\u{1}{body}\u{2}"), "j": "0", "k": "false", "m": "false",
    })
}

/// Adds the members of `overrides` to an object, replacing existing ones.
///
/// # Panics
/// Panics if `overrides` is not an object.
#[must_use]
pub fn with(mut fields: Value, overrides: &Value) -> Value {
    for (name, value) in overrides.as_object().expect("an object") {
        fields[name] = value.clone();
    }
    fields
}

/// Builds the header of a pull request (11) for group `G` that matches all messages of queue 0 and does not
/// wait.
#[must_use]
pub fn pull_header(topic: &str, offset: i64) -> Value {
    json!({
        "consumerGroup": "G", "topic": topic, "queueId": 0, "queueOffset": offset, "maxMsgNums": 32, "sysFlag": 4,
        "commitOffset": 0, "suspendTimeoutMillis": 0, "subVersion": 0, "subscription": "*",
    })
}

/// The `sysFlag` of a message whose body is compressed with zstd.
pub const ZSTD: i32 = 0x201;

/// Returns the given number of mebibytes of zeros, compressed with zstd as run-length blocks of 128 KiB.
#[must_use]
pub fn zstd_zeros(mebibytes: usize) -> Vec<u8> {
    [&[0x28, 0xb5, 0x2f, 0xfd, 0, 0x58][..], &[2, 0, 0x10, 0].repeat(8 * mebibytes - 1), &[3, 0, 0x10, 0]]
        .concat()
}

/// Waits until the name server has a route for the topic and returns its broker's address.
///
/// # Panics
/// Panics on a timeout.
#[must_use]
pub fn broker_of(name_server: SocketAddr, topic: &str) -> SocketAddr {
    crate::wait::until("a route", || {
        let route = Remoting::connect(name_server).request(105, &json!({ "topic": topic }), b"");
        if route.code != 0 {
            return Err(route.remark);
        }
        let route = route.json();
        let address = route["brokerDatas"][0]["brokerAddrs"]["0"].as_str().and_then(|text| text.parse().ok());
        address.ok_or_else(|| route.to_string())
    })
}

/// Encodes the body of a batch send (320) with one message per tag. Each message's body equals its tag.
///
/// # Panics
/// Panics if a tag is too long.
#[must_use]
pub fn batch(tags: &[&str]) -> Vec<u8> {
    tags.iter().flat_map(|tag| record(tag.as_bytes(), &format!("TAGS\u{1}{tag}\u{2}"))).collect()
}

/// Encodes one message of a batch.
///
/// # Panics
/// Panics if it is too long.
#[must_use]
pub fn record(body: &[u8], properties: &str) -> Vec<u8> {
    let length = |n: usize| u32::try_from(n).expect("the length fits in u32").to_be_bytes();
    let short = u16::try_from(properties.len()).expect("the properties length fits in u16").to_be_bytes();
    // The total length is followed by the magic, the checksum and the flag.
    let parts: [&[u8]; 6] = [
        &length(22 + body.len() + properties.len()),
        &[0; 12],
        &length(body.len()),
        body,
        &short,
        properties.as_bytes(),
    ];
    parts.concat()
}

/// Returns the message bodies of a pull response as text.
///
/// # Panics
/// Panics if the response does not contain valid messages.
#[must_use]
pub fn bodies(response: &Response) -> Vec<String> {
    let mut rest = &response.body[..];
    let mut bodies = Vec::new();
    let u32_at = |bytes: &[u8], at: usize| {
        u32::from_be_bytes(*bytes[at..].first_chunk().expect("the message is complete")) as usize
    };
    while !rest.is_empty() {
        let (total, length) = (u32_at(rest, 0), u32_at(rest, 84));
        bodies.push(String::from_utf8(rest[88..88 + length].to_vec()).expect("the body is UTF-8"));
        rest = &rest[total..];
    }
    bodies
}

/// Encodes a frame with a JSON header.
///
/// # Panics
/// Panics if it exceeds the maximum frame size.
#[must_use]
pub fn frame(header: &[u8], body: &[u8]) -> Vec<u8> {
    let length = |n: usize| u32::try_from(n).expect("the length fits in u32").to_be_bytes();
    [&length(4 + header.len() + body.len())[..], &length(header.len()), header, body].concat()
}

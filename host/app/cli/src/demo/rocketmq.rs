//! The demo's RocketMQ producer, and a consumer group that uploads its own filter class.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail, ensure};
use bytes::{Bytes, BytesMut};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weir_model::timestamp;
use weir_wire::rocketmq::{Decoder, Fields, Frame, RequestCode, ResponseCode, crc31, frame, properties};

use super::rounds::{self, Rounds};
use super::{fraud_check, traffic};

pub(super) const TOPIC: &str = "Transfers";
pub(super) const GROUP: &str = "compliance";
pub(super) const CLASS: &str = "demo.LargeTransfers";

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const MESSAGES_PER_ROUND: u64 = 8;

/// The bits of a pull's `sysFlag`: it commits an offset, and uses the class filter.
const PULL_FLAGS: u32 = 0b1001;

/// Starts a client that runs until the runtime stops. The embedded name server also answers as the broker.
pub(super) async fn start(server: SocketAddr) -> anyhow::Result<()> {
    let component = fraud_check::build(CLASS, "1.0.0", 500)?;
    let mut client = Client { server, component, connection: None, sent: 0, offset: 0 };
    client.run_round().await?;
    rounds::repeat(GROUP, ROUND_INTERVAL, client);
    Ok(())
}

struct Client {
    server: SocketAddr,
    component: Bytes,
    /// `None` after a failure. The next round then connects and uploads the class again.
    connection: Option<Connection>,
    sent: u64,
    /// The group's offset in the only queue.
    offset: i64,
}

impl Rounds for Client {
    async fn run_round(&mut self) -> anyhow::Result<()> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        for _ in 0..MESSAGES_PER_ROUND {
            self.send(&mut connection).await?;
        }
        let subscription = json!({ "topic": TOPIC, "subString": CLASS, "classFilterMode": true });
        let consumer = json!({ "groupName": GROUP, "subscriptionDataSet": [subscription] });
        let heartbeat = json!({ "clientID": "compliance-service", "consumerDataSet": [consumer] });
        connection.call(RequestCode::HeartBeat, json!({}), heartbeat.to_string().into()).await?;
        self.catch_up(&mut connection).await?;
        self.connection = Some(connection);
        Ok(())
    }
}

impl Client {
    async fn connect(&mut self) -> anyhow::Result<Connection> {
        let socket = TcpStream::connect(self.server).await?;
        let mut connection = Connection { socket, input: BytesMut::new() };
        // The first message creates the topic.
        self.send(&mut connection).await?;
        let crc = crc31(&self.component);
        let header = json!({ "consumerGroup": GROUP, "topic": TOPIC, "className": CLASS, "classCRC": crc });
        connection.call(RequestCode::RegisterMessageFilterClass, header, self.component.clone()).await?;
        Ok(connection)
    }

    /// Pulls until the end of the queue.
    async fn catch_up(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        use ResponseCode::{PullNotFound, PullOffsetMoved, PullRetryImmediately, Success};
        loop {
            let header = json!({
                "consumerGroup": GROUP, "topic": TOPIC, "queueId": 0, "queueOffset": self.offset, "maxMsgNums": 32,
                "sysFlag": PULL_FLAGS, "commitOffset": self.offset, "suspendTimeoutMillis": 0, "subVersion": 0,
            });
            let response = connection.exchange(RequestCode::PullMessage, header, Bytes::new()).await?;
            match ResponseCode::of(response.code) {
                Some(Success | PullRetryImmediately | PullOffsetMoved) => {
                    self.offset = response.fields.read("nextBeginOffset")?;
                }
                Some(PullNotFound) => return Ok(()),
                _ => bail!(response.remark.unwrap_or_default()),
            }
        }
    }

    async fn send(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let message = traffic::payment(self.sent);
        let mut text = String::new();
        for (name, value) in &message.properties {
            properties::push(&mut text, name, value);
        }
        let header = json!({
            "producerGroup": "bank", "topic": TOPIC, "defaultTopic": "TBW102", "defaultTopicQueueNums": 1, "queueId": 0,
            "sysFlag": 0, "bornTimestamp": timestamp(SystemTime::now()), "flag": 0, "properties": text,
        });
        connection.call(RequestCode::SendMessage, header, message.payload).await?;
        self.sent += 1;
        Ok(())
    }
}

struct Connection {
    socket: TcpStream,
    input: BytesMut,
}

impl Connection {
    /// Fails unless the request succeeds.
    async fn call(&mut self, code: RequestCode, header: Value, body: Bytes) -> anyhow::Result<()> {
        let response = self.exchange(code, header, body).await?;
        ensure!(response.code == ResponseCode::Success.number(), response.remark.unwrap_or_default());
        Ok(())
    }

    /// Returns the response, whatever its code.
    async fn exchange(&mut self, code: RequestCode, header: Value, body: Bytes) -> anyhow::Result<Frame> {
        let mut fields = Fields::default();
        for (name, value) in header.as_object().context("a header is an object")? {
            fields.push(name, &value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
        let mut output = BytesMut::new();
        frame::encode(&Frame { body, ..Frame::request(code, 1, fields) }, &mut output)?;
        self.socket.write_all(&output).await?;
        loop {
            match Decoder::default().decode(&mut self.input)? {
                Some(frame) if frame.is_response() => return Ok(frame),
                Some(_notification) => {}
                None => {
                    ensure!(self.socket.read_buf(&mut self.input).await? > 0, "the connection has closed");
                }
            }
        }
    }
}

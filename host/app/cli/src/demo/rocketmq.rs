//! The demo's RocketMQ producer, and a consumer group that uploads its own filter class.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use bytes::{Bytes, BytesMut};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weir_model::timestamp;
use weir_wire::rocketmq::{Decoder, Fields, Frame, RequestCode, ResponseCode, crc31, frame, properties};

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
    let socket = TcpStream::connect(server).await?;
    let mut client = Client { socket, input: BytesMut::new(), sent: 0, offset: 0 };
    let component = fraud_check::build(CLASS, "1.0.0", 500)?;
    let header =
        json!({ "consumerGroup": GROUP, "topic": TOPIC, "className": CLASS, "classCRC": crc31(&component) });
    client.send().await?;
    client.call(RequestCode::RegisterMessageFilterClass, header, component).await?;
    client.run_round().await?;
    traffic::spawn(GROUP, client.run());
    Ok(())
}

struct Client {
    socket: TcpStream,
    input: BytesMut,
    sent: u64,
    /// The group's offset in the only queue.
    offset: i64,
}

impl Client {
    async fn run(mut self) -> anyhow::Result<()> {
        loop {
            tokio::time::sleep(ROUND_INTERVAL).await;
            self.run_round().await?;
        }
    }

    async fn run_round(&mut self) -> anyhow::Result<()> {
        for _ in 0..MESSAGES_PER_ROUND {
            self.send().await?;
        }
        let subscription = json!({ "topic": TOPIC, "subString": CLASS, "classFilterMode": true });
        let consumer = json!({ "groupName": GROUP, "subscriptionDataSet": [subscription] });
        let heartbeat = json!({ "clientID": "compliance-service", "consumerDataSet": [consumer] });
        self.call(RequestCode::HeartBeat, json!({}), heartbeat.to_string().into()).await?;
        let header = json!({
            "consumerGroup": GROUP, "topic": TOPIC, "queueId": 0, "queueOffset": self.offset, "maxMsgNums": 32,
            "sysFlag": PULL_FLAGS, "commitOffset": self.offset, "suspendTimeoutMillis": 0, "subVersion": 0,
        });
        self.offset =
            self.call(RequestCode::PullMessage, header, Bytes::new()).await?.read("nextBeginOffset")?;
        Ok(())
    }

    async fn send(&mut self) -> anyhow::Result<()> {
        let message = traffic::payment(self.sent);
        let mut text = String::new();
        for (name, value) in &message.properties {
            properties::push(&mut text, name, value);
        }
        let header = json!({
            "producerGroup": "bank", "topic": TOPIC, "defaultTopic": "TBW102", "defaultTopicQueueNums": 1, "queueId": 0,
            "sysFlag": 0, "bornTimestamp": timestamp(SystemTime::now()), "flag": 0, "properties": text,
        });
        self.call(RequestCode::SendMessage, header, message.payload).await?;
        self.sent += 1;
        Ok(())
    }

    /// Returns the header of the response.
    async fn call(&mut self, code: RequestCode, header: Value, body: Bytes) -> anyhow::Result<Fields> {
        let mut fields = Fields::default();
        for (name, value) in header.as_object().context("a header is an object")? {
            fields.push(name, &value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
        let mut output = BytesMut::new();
        frame::encode(&Frame { body, ..Frame::request(code, 1, fields) }, &mut output)?;
        self.socket.write_all(&output).await?;
        let response = loop {
            match Decoder::default().decode(&mut self.input)? {
                Some(frame) if frame.is_response() => break frame,
                Some(_notification) => {}
                None => {
                    ensure!(self.socket.read_buf(&mut self.input).await? > 0, "the connection has closed");
                }
            }
        };
        let expected =
            [ResponseCode::Success, ResponseCode::PullNotFound, ResponseCode::PullRetryImmediately];
        ensure!(
            expected.map(|code| code as i32).contains(&response.code),
            "{}",
            response.remark.unwrap_or_default()
        );
        Ok(response.fields)
    }
}

//! Tests of consumers that resubscribe after the broker has closed them.

use weir_types::TopicName;
use weir_wire::pulsar::command::{CommandCloseConsumer, CommandSeek, CommandUnsubscribe, InitialPosition};

use super::*;

const TOPIC: &str = "persistent://public/default/x1";

/// Builds a SUBSCRIBE as the C++ client sends it, without `force_topic_creation`.
fn subscribe_like_cpp(consumer_id: u64, request_id: u64) -> CommandSubscribe {
    CommandSubscribe {
        subscription: format!("s{consumer_id}"),
        initial_position: Some(InitialPosition::Latest.into()),
        ..subscribe(TOPIC, consumer_id, request_id)
    }
}

impl Peer {
    pub(super) async fn expect_success(&mut self, request: impl Into<Command>) {
        self.send(request).await;
        let response = self.command().await;
        assert!(matches!(response, Command::Success(_)), "{response:?}");
    }

    async fn expect_close_consumer(&mut self, consumer_id: u64) {
        match self.command().await {
            Command::CloseConsumer(CommandCloseConsumer { consumer_id: closed_id, .. }) => {
                assert_eq!(closed_id, consumer_id);
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn only_an_old_go_consumer_that_asks_for_messages_after_its_close_is_told_again() {
    let host = Host::start(Limits::default()).await;
    for (version, is_told_again) in [("Pulsar-Go-v0.19.0", true), ("Pulsar-Go-v0.20.0", false)] {
        let mut peer = host.connect_as(version).await;
        peer.expect_success(CommandSubscribe { force_topic_creation: Some(true), ..subscribe(TOPIC, 1, 10) })
            .await;
        host.broker.delete_topic(&TopicName::new(TOPIC).unwrap(), true).await.unwrap();
        peer.expect_close_consumer(1).await;
        peer.send(CommandFlow { consumer_id: 1, message_permits: 10 }).await;
        if is_told_again {
            peer.expect_close_consumer(1).await;
        }
        peer.assert_alive().await;
    }
}

#[tokio::test]
async fn rust_reader_keeps_its_seek_until_it_closes_on_its_own() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_as("pulsar-rs-v6.9.1").await;
    let reader = || CommandSubscribe { durable: Some(false), ..subscribe(TOPIC, 1, 10) };
    let close = || CommandCloseConsumer { consumer_id: 1, request_id: 11, ..Default::default() };
    peer.expect_success(reader()).await;
    peer.producer(TOPIC, 1).await;
    let mut message_id = None;
    for (sequence_id, payload) in (0..).zip([b"0", b"1"]) {
        peer.publish(1, sequence_id, &message(payload)).await;
        let Command::SendReceipt(receipt) = peer.command().await else { panic!("expected a receipt") };
        message_id = receipt.message_id;
    }
    peer.send(CommandSeek { consumer_id: 1, request_id: 12, message_id, ..Default::default() }).await;
    peer.expect_close_consumer(1).await;
    assert!(matches!(peer.command().await, Command::Success(_)));
    peer.expect_success(close()).await;
    peer.expect_success(reader()).await;
    peer.send(CommandFlow { consumer_id: 1, message_permits: 1 }).await;
    assert!(matches!(peer.frame().await, Some(Frame::Payload(_, entry)) if entry.ends_with(b"1")));

    peer.expect_success(close()).await;
    let topic = host.broker.topic(&TopicName::new(TOPIC).unwrap(), false).await.unwrap();
    assert!(topic.subscriptions().is_empty());
}

#[tokio::test]
async fn resubscribing_consumer_does_not_recreate_deleted_topic() {
    let host = Host::start(Limits::default()).await;
    let topic = TopicName::new(TOPIC).unwrap();
    let mut peer = host.connect_with_handshake().await;
    peer.expect_success(subscribe_like_cpp(1, 10)).await;
    peer.expect_success(subscribe_like_cpp(2, 11)).await;
    host.broker.delete_topic(&topic, true).await.unwrap();
    // Neither consumer gets CLOSE_CONSUMER, since each would resubscribe. One unsubscribes.
    peer.expect_success(CommandUnsubscribe { consumer_id: 2, request_id: 14, ..Default::default() }).await;
    assert_eq!(host.broker.info(&topic), None);
    // A client that disables topic creation gets `TopicNotFound`.
    let request = CommandSubscribe { force_topic_creation: Some(false), ..subscribe_like_cpp(3, 15) };
    peer.send(request).await;
    let Command::Error(error) = peer.command().await else { panic!("the request was not rejected") };
    assert_eq!((error.request_id, error.error), (15, ServerError::TopicNotFound as i32));

    // Messages published to the recreated topic before the consumer resubscribes are not lost.
    let mut producer = host.connect_with_handshake().await;
    producer.producer(TOPIC, 1).await;
    producer.publish(1, 0, &message(b"anew")).await;
    assert!(matches!(producer.command().await, Command::SendReceipt(_)));
    peer.expect_close_consumer(1).await;
    peer.expect_success(subscribe_like_cpp(1, 16)).await;
    peer.send(CommandFlow { consumer_id: 1, message_permits: 10 }).await;
    match peer.frame().await {
        Some(Frame::Payload(Command::Message(_), entry)) => assert!(entry.ends_with(b"anew")),
        other => panic!("{other:?}"),
    }
}

use tokio::join;
use tokio::net::TcpStream;
use weir_wire::pulsar::command::{
    CommandAckResponse, CommandCloseConsumer, CommandError, CommandMessage, CommandSubscribe, CommandSuccess,
    CompressionType, KeyValue,
};
use weir_wire::pulsar::entry::{BatchBuilder, write};
use weir_wire::pulsar::{Command, MessageMetadata, NO_REQUEST, ServerError, SingleMessageMetadata};

use super::*;
use crate::client::ClientOptions;
use crate::testing::{Peer, Server, with_timeout};

const TOPIC: &str = "persistent://public/default/flights";

async fn consuming(server: &Server, options: ConsumerOptions) -> (Client, Consumer, Peer<TcpStream>) {
    let (client, mut peer) = join!(Client::connect(&server.url, ClientOptions::default()), server.accept());
    let client = client.unwrap();
    let topics = [TOPIC.to_owned()];
    let queue = options.queue;
    let (consumer, ()) = join!(client.subscribe(&topics, "late", options), async {
        expect_subscribe(&mut peer, queue).await;
    });
    let consumer = consumer.unwrap();
    (client, consumer, peer)
}

/// Expects SUBSCRIBE, confirms it and expects the initial permits.
async fn expect_subscribe(peer: &mut Peer<TcpStream>, queue: u32) -> CommandSubscribe {
    let Command::Subscribe(request) = peer.command().await else { panic!("expected SUBSCRIBE") };
    assert_eq!((request.topic.as_str(), request.subscription.as_str()), (TOPIC, "late"));
    succeed(peer, request.request_id).await;
    assert_eq!(permits(peer).await, queue);
    request
}

async fn succeed(peer: &mut Peer<TcpStream>, request_id: u64) {
    peer.send(CommandSuccess { request_id, schema: None }).await;
}

async fn permits(peer: &mut Peer<TcpStream>) -> u32 {
    let Command::Flow(flow) = peer.command().await else { panic!("expected FLOW") };
    flow.message_permits
}

/// Expects an ACK, confirms it and returns it.
async fn expect_ack(peer: &mut Peer<TcpStream>) -> CommandAck {
    let Command::Ack(ack) = peer.command().await else { panic!("expected ACK") };
    peer.send(CommandAckResponse {
        consumer_id: ack.consumer_id,
        request_id: ack.request_id,
        ..Default::default()
    })
    .await;
    ack
}

fn metadata() -> MessageMetadata {
    MessageMetadata { producer_name: "p".into(), sequence_id: 1, publish_time: 2, ..Default::default() }
}

fn batch(payloads: &[&str]) -> bytes::Bytes {
    let mut batch = BatchBuilder::new();
    for (id, payload) in payloads.iter().enumerate() {
        let metadata = SingleMessageMetadata {
            properties: vec![KeyValue::new("n", id.to_string())],
            partition_key: Some("k".into()),
            event_time: Some(9),
            sequence_id: Some(id as u64),
            ..Default::default()
        };
        batch.push(metadata, payload.as_bytes());
    }
    batch.finish(metadata(), CompressionType::Lz4).unwrap()
}

fn message(entry_id: u64, ack_set: &[i64]) -> CommandMessage {
    CommandMessage {
        message_id: MessageIdData { ledger_id: 5, entry_id, ..Default::default() },
        ack_set: ack_set.to_vec(),
        redelivery_count: Some(1),
        ..Default::default()
    }
}

#[tokio::test]
async fn batch_is_split_and_acked_by_index() {
    let server = Server::start().await;
    let (_client, mut consumer, mut peer) = consuming(&server, ConsumerOptions::default()).await;
    peer.send_entry(message(3, &[]), &batch(&["a", "b", "c"])).await;
    let mut received = Vec::new();
    for index in 0..3 {
        let message = with_timeout(consumer.receive()).await.unwrap();
        assert_eq!(message.id.to_string(), format!("5:3:-1:{index}"));
        assert_eq!(message.property("n"), Some(index.to_string().as_str()));
        assert_eq!(
            (message.key.as_deref(), message.event_time, message.publish_time),
            (Some("k"), Some(9), 2)
        );
        assert_eq!((&*message.topic, message.redelivery_count), (TOPIC, 1));
        received.push(message);
    }
    assert_eq!(received[1].payload, "b");

    let (result, ack) = join!(consumer.acknowledge(&received[1]), expect_ack(&mut peer));
    result.unwrap();
    assert_eq!(ack.ack_type(), AckType::Individual);
    assert_eq!((ack.message_id[0].ack_set.as_slice(), ack.message_id[0].batch_size), (&[0b101][..], Some(3)));

    let rest = [&received[0], &received[2]];
    let (result, ack) = join!(consumer.acknowledge_all(rest), expect_ack(&mut peer));
    result.unwrap();
    assert_eq!(ack.message_id.len(), 1, "acks for one entry must be merged");
    assert_eq!((ack.message_id[0].ack_set.as_slice(), ack.message_id[0].batch_size), (&[][..], None));
}

#[tokio::test]
async fn previously_acked_batch_messages_are_skipped() {
    let server = Server::start().await;
    let (_client, mut consumer, mut peer) = consuming(&server, ConsumerOptions::default()).await;
    peer.send_entry(message(3, &[0b10]), &batch(&["a", "b"])).await;
    let message = with_timeout(consumer.receive()).await.unwrap();
    assert_eq!(message.payload, "b");
    let (result, ack) = join!(consumer.acknowledge_cumulative(&message), expect_ack(&mut peer));
    result.unwrap();
    assert_eq!(ack.ack_type(), AckType::Cumulative);
    assert!(ack.message_id[0].ack_set.is_empty());
}

#[tokio::test]
async fn permits_are_returned_after_half_the_queue() {
    let server = Server::start().await;
    let options = ConsumerOptions { queue: 4, ..ConsumerOptions::default() };
    let (_client, mut consumer, mut peer) = consuming(&server, options).await;
    peer.send_entry(message(0, &[]), &batch(&["a", "b"])).await;
    peer.send_entry(message(1, &[]), &write(&metadata(), b"c")).await;
    assert_eq!(permits(&mut peer).await, 3);
    for payload in ["a", "b", "c"] {
        assert_eq!(with_timeout(consumer.receive()).await.unwrap().payload, payload);
    }
}

#[tokio::test]
async fn corrupt_entry_is_reported_and_delivery_continues() {
    let server = Server::start().await;
    let (_client, mut consumer, mut peer) = consuming(&server, ConsumerOptions::default()).await;
    let mut corrupt = write(&metadata(), b"x").to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    peer.send_entry(message(7, &[]), &corrupt).await;
    peer.send_entry(message(8, &[]), &write(&metadata(), b"y")).await;
    let error = with_timeout(consumer.receive()).await.unwrap_err();
    let text = format!("cannot decode entry 5:7 of {TOPIC}: the entry's crc32c is");
    assert!(error.to_string().starts_with(&text), "{error}");
    assert_eq!(with_timeout(consumer.receive()).await.unwrap().payload, "y");
}

#[tokio::test]
async fn resubscribes_after_server_close_or_disconnect() {
    let server = Server::start().await;
    let options = ConsumerOptions { create_topic: false, ..ConsumerOptions::default() };
    let (_client, mut consumer, mut peer) = consuming(&server, options).await;
    peer.send(CommandCloseConsumer { request_id: NO_REQUEST, ..Default::default() }).await;
    let request = expect_subscribe(&mut peer, 1000).await;
    assert!(!request.force_topic_creation());
    drop(peer);
    let mut peer = server.accept().await;
    expect_subscribe(&mut peer, 1000).await;
    peer.send_entry(message(0, &[]), &write(&metadata(), b"x")).await;
    let received = with_timeout(consumer.receive()).await.unwrap();
    let (result, ack) = join!(consumer.acknowledge(&received), expect_ack(&mut peer));
    result.unwrap();
    assert_eq!(ack.message_id[0].entry_id, 0);
}

#[tokio::test]
async fn deleted_topic_ends_the_consumer() {
    let server = Server::start().await;
    let (_client, mut consumer, mut peer) = consuming(&server, ConsumerOptions::default()).await;
    peer.send(CommandCloseConsumer { request_id: NO_REQUEST, ..Default::default() }).await;
    let Command::Subscribe(request) = peer.command().await else { panic!("expected SUBSCRIBE") };
    peer.send(CommandError {
        request_id: request.request_id,
        error: ServerError::TopicNotFound.into(),
        message: "gone".into(),
    })
    .await;
    let error = with_timeout(consumer.receive()).await.unwrap_err();
    let expected = format!("the consumer of {TOPIC} has stopped: subscribing failed: gone");
    assert_eq!(error.to_string(), expected);
    assert_eq!(consumer.topics().len(), 0);
    assert!(matches!(with_timeout(consumer.receive()).await, Err(Error::Ended("consumer"))));
}

/// Connects a client that checks for new partitions every 10 ms.
async fn polling_client(server: &Server) -> (Client, Peer<TcpStream>) {
    let options = ClientOptions { partitions_period: Duration::from_millis(10), ..ClientOptions::default() };
    let (client, peer) = join!(Client::connect(&server.url, options), server.accept());
    (client.unwrap(), peer)
}

/// Expects SUBSCRIBE for any topic, confirms it, and returns it with the initial permits.
async fn expect_any_subscribe(peer: &mut Peer<TcpStream>) -> (CommandSubscribe, u32) {
    let Command::Subscribe(request) = peer.command().await else { panic!("expected SUBSCRIBE") };
    succeed(peer, request.request_id).await;
    (request, permits(peer).await)
}

#[tokio::test]
async fn new_partitions_are_consumed_from_their_first_message() {
    let server = Server::start().await;
    let (client, mut peer) = polling_client(&server).await;
    peer.partitions = 1;
    let topics = [TOPIC.to_owned()];
    let (consumer, (first, _)) =
        join!(client.subscribe(&topics, "late", ConsumerOptions::default()), expect_any_subscribe(&mut peer));
    let mut consumer = consumer.unwrap();
    assert_eq!(first.topic, format!("{TOPIC}-partition-0"));
    assert_eq!(first.initial_position(), InitialPosition::Latest);
    peer.partitions = 2;
    let (added, _) = expect_any_subscribe(&mut peer).await;
    assert_eq!(added.topic, format!("{TOPIC}-partition-1"));
    assert_eq!(added.initial_position(), InitialPosition::Earliest);
    let delivered = CommandMessage { consumer_id: added.consumer_id, ..message(0, &[]) };
    peer.send_entry(delivered, &write(&metadata(), b"x")).await;
    let received = with_timeout(consumer.receive()).await.unwrap();
    assert_eq!((&*received.topic, consumer.topics().len()), (added.topic.as_str(), 2));
    let (result, ack) = join!(consumer.acknowledge(&received), expect_ack(&mut peer));
    result.unwrap();
    assert_eq!(ack.consumer_id, added.consumer_id);
}

#[tokio::test]
async fn topics_share_the_total_queue() {
    let server = Server::start().await;
    let (client, mut peer) = polling_client(&server).await;
    let topics = ["a", "b", "c", "d"].map(|local| format!("persistent://public/default/{local}"));
    let options = ConsumerOptions { total_queue: 8, ..ConsumerOptions::default() };
    let (consumer, subscribed) = join!(client.subscribe(&topics, "late", options), async {
        let (mut subscribed, mut permitted) = (Vec::new(), 0);
        // Requests and permits interleave, because the topics are subscribed concurrently.
        while subscribed.len() < 4 || permitted < 4 {
            match peer.command().await {
                Command::Subscribe(subscribe) => {
                    succeed(&mut peer, subscribe.request_id).await;
                    subscribed.push(subscribe);
                }
                Command::Flow(flow) => {
                    assert_eq!(flow.message_permits, 2, "each topic must get a quarter of the total");
                    permitted += 1;
                }
                other => panic!("unexpected {}", other.name()),
            }
        }
        subscribed
    });
    let mut consumer = consumer.unwrap();
    // With two topics fewer, the remaining topics get larger shares.
    for topic in &topics[2..] {
        let (result, ()) = join!(consumer.close_topic(topic), async {
            let Command::CloseConsumer(close) = peer.command().await else {
                panic!("expected CLOSE_CONSUMER")
            };
            succeed(&mut peer, close.request_id).await;
        });
        result.unwrap();
    }
    let first = subscribed.iter().find(|subscribed| subscribed.topic == topics[0]).unwrap();
    let delivered = CommandMessage { consumer_id: first.consumer_id, ..message(0, &[]) };
    peer.send_entry(delivered, &write(&metadata(), b"x")).await;
    with_timeout(consumer.receive()).await.unwrap();
    assert_eq!(permits(&mut peer).await, 3, "one of two permits is left, and the new share is four");
}

#[tokio::test]
async fn non_durable_consumer_resumes_after_its_last_entry() {
    let server = Server::start().await;
    let options = ConsumerOptions { durable: false, ..ConsumerOptions::default() };
    let (_client, mut consumer, mut peer) = consuming(&server, options).await;
    peer.send_entry(message(7, &[]), &write(&metadata(), b"x")).await;
    with_timeout(consumer.receive()).await.unwrap();
    peer.send(CommandCloseConsumer { request_id: NO_REQUEST, ..Default::default() }).await;
    let request = expect_subscribe(&mut peer, 1000).await;
    let next = request.start_message_id.map(|id| (id.ledger_id, id.entry_id));
    assert_eq!(next, Some((5, 8)));
}

#[tokio::test]
async fn cancelled_subscribe_closes_the_consumer() {
    let server = Server::start().await;
    let (client, mut peer) = polling_client(&server).await;
    let topics = [TOPIC.to_owned()];
    let request = tokio::select! {
        subscribed = client.subscribe(&topics, "late", ConsumerOptions::default()) => panic!("{subscribed:?}"),
        command = peer.command() => command,
    };
    let Command::Subscribe(request) = request else { panic!("expected SUBSCRIBE") };
    let Command::CloseConsumer(close) = peer.command().await else { panic!("expected CLOSE_CONSUMER") };
    assert_eq!(close.consumer_id, request.consumer_id);
}

#[tokio::test]
async fn unsubscribe_and_close_wait_for_responses() {
    let server = Server::start().await;
    let (_client, consumer, mut peer) = consuming(&server, ConsumerOptions::default()).await;
    let (result, ()) = join!(consumer.unsubscribe(), async {
        let Command::Unsubscribe(request) = peer.command().await else { panic!("expected UNSUBSCRIBE") };
        succeed(&mut peer, request.request_id).await;
        let Command::CloseConsumer(request) = peer.command().await else { panic!("expected CLOSE_CONSUMER") };
        succeed(&mut peer, request.request_id).await;
    });
    result.unwrap();
}

#[tokio::test]
async fn deleted_subscription_is_not_recreated() {
    let server = Server::start().await;
    let (_client, consumer, mut peer) = consuming(&server, ConsumerOptions::default()).await;
    let (result, ()) = join!(consumer.unsubscribe(), async {
        let Command::Unsubscribe(request) = peer.command().await else { panic!("expected UNSUBSCRIBE") };
        peer.send(CommandCloseConsumer { request_id: NO_REQUEST, ..Default::default() }).await;
        succeed(&mut peer, request.request_id).await;
        let Command::CloseConsumer(request) = peer.command().await else { panic!("expected CLOSE_CONSUMER") };
        succeed(&mut peer, request.request_id).await;
    });
    result.unwrap();
}

#[tokio::test]
async fn full_queue_does_not_block_close() {
    let server = Server::start().await;
    let options = ConsumerOptions { queue: 1, ..ConsumerOptions::default() };
    let (_client, consumer, mut peer) = consuming(&server, options).await;
    // The second message of the batch blocks on the full queue.
    peer.send_entry(message(0, &[]), &batch(&["a", "b"])).await;
    let (result, ()) = join!(consumer.close(), async {
        let Command::CloseConsumer(request) = peer.command().await else { panic!("expected CLOSE_CONSUMER") };
        succeed(&mut peer, request.request_id).await;
    });
    result.unwrap();
}

#[tokio::test]
async fn dropped_consumer_is_closed_on_the_server() {
    let server = Server::start().await;
    let (_client, consumer, mut peer) = consuming(&server, ConsumerOptions::default()).await;
    drop(consumer);
    assert!(matches!(peer.command().await, Command::CloseConsumer(_)));
}

//! Tests that nothing about a consumer or producer overtakes the response that creates it.

use tokio::sync::OwnedSemaphorePermit;
use weir_types::TopicName;

use super::*;

const TOPIC: &str = "persistent://public/default/slow";
const LISTING_BYTES: usize = 4096;

/// Returns a host with one message, and a connection whose responses wait behind a listing until the permit is dropped.
async fn start() -> (Host, Peer, OwnedSemaphorePermit) {
    // So little memory has no reserve for small listings.
    let listing = weir_listing::Config { memory: ByteSize(LISTING_BYTES as u64), ..Default::default() };
    let host = Host::start_with(Limits::default(), listing).await;
    let mut producer = host.connect_with_handshake().await;
    producer.producer(TOPIC, 1).await;
    producer.publish(1, 0, &message(b"first")).await;
    assert!(matches!(producer.command().await, Command::SendReceipt(_)));
    let memory = host.listing.reserve_memory(LISTING_BYTES).await.unwrap();
    let mut peer = host.connect_with_handshake().await;
    let namespace = "public/default".into();
    peer.send(CommandGetTopicsOfNamespace { request_id: 1, namespace, ..Default::default() }).await;
    (host, peer, memory)
}

impl Peer {
    /// Lets the listing finish, and returns the names of the frames that follow a PONG.
    async fn finish_listing(&mut self, memory: OwnedSemaphorePermit, count: usize) -> Vec<&'static str> {
        self.assert_alive().await;
        drop(memory);
        let mut names = Vec::new();
        for _ in 0..count {
            match self.frame().await {
                Some(Frame::Simple(command) | Frame::Payload(command, _)) => names.push(command.name()),
                other => panic!("{other:?}"),
            }
        }
        names
    }
}

#[tokio::test]
async fn flow_before_the_response_to_subscribe_is_ignored() {
    let (host, mut peer, memory) = start().await;
    peer.send(subscribe(TOPIC, 1, 2)).await;
    peer.send(CommandFlow { consumer_id: 1, message_permits: 10 }).await;
    assert_eq!(peer.finish_listing(memory, 2).await, ["GET_TOPICS_OF_NAMESPACE_RESPONSE", "SUCCESS"]);
    peer.send(CommandFlow { consumer_id: 1, message_permits: 1 }).await;
    assert!(matches!(peer.frame().await, Some(Frame::Payload(Command::Message(_), _))));
    peer.assert_alive().await;
    let topic = host.broker.topic(&TopicName::new(TOPIC).unwrap(), false).await.unwrap();
    assert_eq!(topic.stats().await.unwrap().subscriptions["s"].consumers[0].available_permits, 0);
}

#[tokio::test]
async fn close_of_a_consumer_follows_the_response_to_subscribe() {
    let (host, mut peer, memory) = start().await;
    peer.send(CommandSubscribe { force_topic_creation: Some(true), ..subscribe(TOPIC, 1, 2) }).await;
    peer.assert_alive().await;
    host.broker.delete_topic(&TopicName::new(TOPIC).unwrap(), true).await.unwrap();
    let expected = ["GET_TOPICS_OF_NAMESPACE_RESPONSE", "SUCCESS", "CLOSE_CONSUMER"];
    assert_eq!(peer.finish_listing(memory, 3).await, expected);
}

#[tokio::test]
async fn close_of_a_producer_follows_the_response_to_producer() {
    let (host, mut peer, memory) = start().await;
    peer.send(CommandProducer { topic: TOPIC.into(), producer_id: 1, request_id: 2, ..Default::default() })
        .await;
    peer.assert_alive().await;
    host.broker.delete_topic(&TopicName::new(TOPIC).unwrap(), true).await.unwrap();
    let expected = ["GET_TOPICS_OF_NAMESPACE_RESPONSE", "PRODUCER_SUCCESS", "CLOSE_PRODUCER"];
    assert_eq!(peer.finish_listing(memory, 3).await, expected);
}

//! Tests that each field of the lookup, producer and schema commands either has an effect or is rejected.

use weir_wire::pulsar::command::{CommandGetOrCreateSchema, CommandGetSchema, Schema, SchemaType};

use super::*;

const NOT_ALLOWED: i32 = ServerError::NotAllowedError as i32;

#[tokio::test]
async fn unsupported_options_are_rejected() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    for (name, error) in [("", None), (" ", None), ("external", Some(NOT_ALLOWED))] {
        peer.send(CommandLookupTopic { advertised_listener_name: Some(name.into()), ..lookup("t", 1) }).await;
        let Command::LookupTopicResponse(response) = peer.command().await else {
            panic!("expected a lookup response")
        };
        assert_eq!(response.error, error, "{name:?}");
    }
    let unknown_values: [(Command, &str); 2] = [
        (
            CommandProducer { topic: "t".into(), producer_access_mode: Some(4), ..Default::default() }.into(),
            "producer_access_mode 4",
        ),
        (
            CommandGetTopicsOfNamespace {
                namespace: "public/default".into(),
                mode: Some(3),
                ..Default::default()
            }
            .into(),
            "mode 3",
        ),
    ];
    for (request, expected_text) in unknown_values {
        peer.send(request).await;
        let Command::Error(error) = peer.command().await else { panic!("{expected_text} was accepted") };
        assert!(error.error == NOT_ALLOWED && error.message.contains(expected_text), "{error:?}");
    }
    peer.producer("t", 0).await;
    let marker = MessageMetadata { marker_type: Some(10), ..MessageMetadata::default() };
    for (send, entry, expected_text) in [
        (CommandSend { marker: Some(true), ..Default::default() }, message(b"x"), "marker"),
        (CommandSend::default(), entry::write(&marker, b"x"), "marker"),
        (
            CommandSend { message_id: Some(MessageIdData::default()), ..Default::default() },
            message(b"x"),
            "message_id",
        ),
        (CommandSend { txnid_least_bits: Some(1), ..Default::default() }, message(b"x"), "transactions"),
    ] {
        let mut out = BytesMut::new();
        frame::encode_with_payload(&send.into(), &entry, &mut out);
        peer.write(&out).await;
        let Command::SendError(error) = peer.command().await else { panic!("{expected_text} was accepted") };
        assert!(error.error == NOT_ALLOWED && error.message.contains(expected_text), "{error:?}");
    }
}

#[tokio::test]
async fn initial_subscription_starts_at_earliest_message() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    peer.publish(1, 0, &message(b"before")).await;
    assert!(matches!(peer.command().await, Command::SendReceipt(_)));
    let initial_subscription_name = Some("s".into());
    peer.send(CommandProducer { topic: "t".into(), initial_subscription_name, ..Default::default() }).await;
    assert!(matches!(peer.command().await, Command::ProducerSuccess(_)));
    let stats = host.broker.stats(&weir_types::TopicName::new("t").unwrap()).await.unwrap();
    assert_eq!(stats.subscriptions["s"].msg_backlog, 1);
}

#[tokio::test]
async fn every_producer_schema_version_can_be_looked_up() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    // The schema type `None` keeps its empty version even after the topic has a schema.
    for kind in [SchemaType::None, SchemaType::String, SchemaType::None] {
        let schema = Schema { schema_type: kind as i32, ..Schema::default() };
        peer.send(CommandGetOrCreateSchema { topic: "t".into(), schema, ..Default::default() }).await;
        let Command::GetOrCreateSchemaResponse(registered) = peer.command().await else {
            panic!("expected a schema version")
        };
        let schema_version = registered.schema_version;
        peer.send(CommandGetSchema { request_id: 2, topic: "t".into(), schema_version }).await;
        let Command::GetSchemaResponse(found) = peer.command().await else { panic!("expected a schema") };
        assert_eq!(found.schema.map(|schema| schema.schema_type), Some(kind as i32));
    }
}

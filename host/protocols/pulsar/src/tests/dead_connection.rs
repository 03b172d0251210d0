//! Tests of a client that finds a consumer or producer of another connection in its way.

use weir_wire::pulsar::command::{CommandPong, IntRange, KeySharedMeta, KeySharedMode};

use super::*;

fn sticky(topic: &str, start: i32, end: i32) -> CommandSubscribe {
    let meta = KeySharedMeta {
        key_shared_mode: KeySharedMode::Sticky.into(),
        hash_ranges: vec![IntRange { start, end }],
        ..KeySharedMeta::default()
    };
    CommandSubscribe {
        sub_type: SubType::KeyShared.into(),
        key_shared_meta: Some(meta),
        ..subscribe(topic, 1, 1)
    }
}

async fn contend(host: &Host, request: Command, refusal: ServerError) {
    let is_accepted = |response| matches!(response, Command::Success(_) | Command::ProducerSuccess(_));
    let (mut old, mut new) = (host.connect_with_handshake().await, host.connect_with_handshake().await);
    old.send(request.clone()).await;
    assert!(is_accepted(old.command().await));

    new.send(request.clone()).await;
    assert!(matches!(old.command().await, Command::Ping(_)));
    old.send(CommandPong {}).await;
    assert!(matches!(new.command().await, Command::Error(error) if error.error() == refusal));
    old.assert_alive().await;

    new.send(request).await;
    assert!(is_accepted(new.command().await));
    assert!(matches!(old.command().await, Command::Ping(_)));
    old.expect_closed().await;
}

#[tokio::test]
async fn holder_keeps_its_place_only_while_it_answers() {
    let host = Host::start(Limits::default()).await;
    let mut bystander = host.connect_with_handshake().await;
    bystander.expect_success(sticky("ranges", 10, 19)).await;
    let producer =
        CommandProducer { topic: "named".into(), producer_name: Some("p".into()), ..Default::default() };
    tokio::join!(
        contend(&host, subscribe("exclusive", 1, 1).into(), ServerError::ConsumerBusy),
        contend(&host, sticky("ranges", 0, 9).into(), ServerError::ConsumerAssignError),
        contend(&host, producer.into(), ServerError::ProducerBusy),
    );
    bystander.assert_alive().await;
}

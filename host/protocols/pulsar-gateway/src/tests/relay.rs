use weir_filter::OnFailure;
use weir_wire::pulsar::command::{
    CommandCloseConsumer, CommandConnect, CommandFlow, CommandLookupTopic, CommandMessage, CommandSend,
    CommandSendReceipt, CommandSubscribe, CommandTopicMigrated, LookupType, MessageIdData, ResourceType,
    SubType,
};
use weir_wire::pulsar::{Command, ServerError, frame};

use super::script::{BY_KEY, Script, TOPIC, batch, connect, found, receive, subscribe};

#[tokio::test]
async fn publishes_and_receipts_pass_unchanged_even_on_a_bound_topic() {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Withhold);
    let mut connection = script.connect().await;
    let send = CommandSend { sequence_id: 3, ..Default::default() };
    connection.client.send_with(send.clone(), &batch(&["no"])).await;
    assert_eq!(connection.broker.entry().await, (Command::Send(send), batch(&["no"])));
    let receipt = CommandSendReceipt { sequence_id: 3, ..Default::default() };
    connection.broker.send(receipt.clone()).await;
    assert_eq!(receive!(connection.client, SendReceipt), receipt);
}

#[tokio::test]
async fn lookup_follows_redirects_and_leads_back_to_the_gateway() {
    let script = Script::new().await;
    let mut connection = script.connect().await;
    connection
        .client
        .send(CommandLookupTopic { topic: TOPIC.into(), request_id: 4, ..Default::default() })
        .await;
    receive!(connection.broker, LookupTopic);
    connection.broker.send(found(4, LookupType::Redirect, &script.broker_url())).await;
    let mut next = script.accept().await.0;
    assert_eq!(receive!(next, LookupTopic).topic, TOPIC);
    next.send(found(4, LookupType::Connect, &script.broker_url())).await;
    let response = receive!(connection.client, LookupTopicResponse);
    assert_eq!((response.response(), response.proxy_through_service_url), (LookupType::Connect, Some(true)));
    // A response that nobody has asked for would not be rewritten.
    connection.broker.send(found(4, LookupType::Connect, &script.broker_url())).await;
    connection.assert_quiet().await;
}

#[tokio::test]
async fn request_before_connected_never_reaches_the_broker() {
    let script = Script::new().await;
    let mut client = script.dial(connect()).await;
    let mut broker = script.accept_silently().await.0;
    client.send(subscribe(SubType::Exclusive)).await;
    assert_eq!((client.command().await, broker.command().await), (None, None));
}

#[tokio::test]
async fn entry_for_a_closed_consumer_is_neither_delivered_nor_acknowledged() {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Withhold);
    let mut connection = script.connect().await;
    connection.subscribe(subscribe(SubType::Exclusive)).await;
    connection.client.send(CommandCloseConsumer { consumer_id: 1, ..Default::default() }).await;
    receive!(connection.broker, CloseConsumer);
    connection.deliver(0, &["no", "yes"]).await;
    connection.assert_quiet().await;
}

#[tokio::test]
async fn go_consumer_that_asks_for_messages_after_its_close_is_told_again() {
    let script = Script::new().await;
    let go = CommandConnect { client_version: "Pulsar-Go-v0.19.0".into(), ..connect() };
    let mut connection = script.login(go).await.0;
    let flow = || CommandFlow { consumer_id: 1, message_permits: 10 };
    connection.subscribe(subscribe(SubType::Shared)).await;
    connection.broker.send(CommandCloseConsumer { consumer_id: 1, ..Default::default() }).await;
    receive!(connection.client, CloseConsumer);
    connection.client.send(flow()).await;
    assert_eq!(receive!(connection.client, CloseConsumer).consumer_id, 1);

    // A client that subscribes again has seen the close.
    connection.client.send(subscribe(SubType::Shared)).await;
    receive!(connection.broker, Subscribe);
    connection.client.send(flow()).await;
    connection.assert_quiet().await;
}

#[tokio::test]
async fn current_go_consumer_is_told_of_its_close_once() {
    let script = Script::new().await;
    let go = CommandConnect { client_version: "Pulsar-Go-v0.20.0".into(), ..connect() };
    let mut connection = script.login(go).await.0;
    connection.subscribe(subscribe(SubType::Shared)).await;
    connection.broker.send(CommandCloseConsumer { consumer_id: 1, ..Default::default() }).await;
    receive!(connection.client, CloseConsumer);
    connection.client.send(CommandFlow { consumer_id: 1, message_permits: 10 }).await;
    connection.client.send(weir_wire::pulsar::command::CommandPing {}).await;
    receive!(connection.broker, Ping);
    connection.assert_quiet().await;
}

#[tokio::test]
async fn consumer_id_cannot_be_reused_for_another_topic() {
    let script = Script::new().await;
    let mut connection = script.connect().await;
    connection.subscribe(subscribe(SubType::Exclusive)).await;
    connection.client.send(CommandSubscribe { topic: "other".into(), ..subscribe(SubType::Exclusive) }).await;
    assert_eq!(receive!(connection.client, Error).error(), ServerError::NotAllowedError);
    connection.assert_quiet().await;
}

#[tokio::test]
async fn migration_closes_the_consumer_instead_of_naming_the_other_cluster() {
    let script = Script::new().await;
    let mut connection = script.connect().await;
    connection.subscribe(subscribe(SubType::Exclusive)).await;
    let (resource_type, broker_service_url) = (ResourceType::Consumer.into(), Some(script.broker_url()));
    let migrated =
        CommandTopicMigrated { resource_id: 1, resource_type, broker_service_url, ..Default::default() };
    connection.broker.send(migrated).await;
    let close = receive!(connection.client, CloseConsumer);
    assert_eq!((close.consumer_id, close.assigned_broker_service_url), (1, None));
    assert_eq!(receive!(connection.broker, CloseConsumer).consumer_id, 1);
}

#[tokio::test]
async fn filtered_and_unfiltered_runs_stay_apart_wherever_a_read_ends() {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Withhold);
    let mut bytes = bytes::BytesMut::new();
    // Consumer 1 is filtered, consumer 2 is not, and consumer 3 does not exist.
    let entries = [
        (2, "no"),
        (1, "no"),
        (1, "yes"),
        (2, "no"),
        (2, "no"),
        (3, "yes"),
        (1, "no"),
        (3, "yes"),
        (1, "yes"),
    ];
    for (entry_id, (consumer_id, key)) in (0..).zip(entries) {
        let message_id = MessageIdData { entry_id, ..Default::default() };
        let command = CommandMessage { consumer_id, message_id, ..Default::default() };
        frame::encode_with_payload(&command.into(), &batch(&[key]), &mut bytes);
    }
    for size in [1, 7, 50, 130, bytes.len()] {
        let mut connection = script.connect().await;
        connection.subscribe(subscribe(SubType::Exclusive)).await;
        connection
            .subscribe(CommandSubscribe {
                topic: "other".into(),
                consumer_id: 2,
                ..subscribe(SubType::Exclusive)
            })
            .await;
        for part in bytes.chunks(size) {
            connection.broker.write(part).await;
            tokio::task::yield_now().await;
        }
        let (mut delivered, mut rejected) = (Vec::new(), Vec::new());
        while delivered.len() < 5 {
            let Command::Message(message) = connection.client.entry().await.0 else { unreachable!() };
            delivered.push((message.consumer_id, message.message_id.entry_id));
        }
        delivered.sort_by_key(|(consumer, _)| *consumer);
        assert_eq!(delivered, [(1, 2), (1, 8), (2, 0), (2, 3), (2, 4)], "reads of {size} bytes");
        while rejected.len() < 2 {
            rejected.extend(connection.broker.acknowledged().await);
        }
        assert_eq!(rejected, [1, 6]);
    }
}

//! What a running client meets when it reconnects.

use std::time::{Duration, Instant};

use weir_filter::OnFailure;
use weir_wire::pulsar::command::{
    CommandConnect, CommandError, CommandLookupTopic, CommandPing, CommandPong, LookupType, SubType,
};
use weir_wire::pulsar::{NO_REQUEST, ServerError};

use super::script::{BY_KEY, Script, TOPIC, connect, found, receive, subscribe};

fn error(request_id: u64, code: ServerError) -> CommandError {
    CommandError { request_id, error: code.into(), message: String::new() }
}

fn rust() -> CommandConnect {
    CommandConnect { client_version: "pulsar-rs-v6.9.1".into(), ..connect() }
}

#[tokio::test]
async fn gateway_does_not_answer_a_brokers_ping_for_its_client() {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Withhold);
    let mut connection = script.connect().await;
    connection.subscribe(subscribe(SubType::Exclusive)).await;
    for (entry, answers) in [(0, true), (1, false)] {
        let pinged_at = Instant::now();
        connection.broker.send(CommandPing {}).await;
        receive!(connection.client, Ping);
        if answers {
            connection.client.send(CommandPong {}).await;
            receive!(connection.broker, Pong);
        }
        connection.deliver(entry, &["no"]).await;
        assert_eq!(connection.broker.acknowledged().await, [entry]);
        assert!(answers || pinged_at.elapsed() > Duration::from_secs(5));
    }
}

#[tokio::test]
async fn subscribe_is_repeated_once_if_another_consumer_is_in_its_way() {
    use ServerError::{ConsumerAssignError, ConsumerBusy, TopicNotFound};
    let script = Script::new().await;
    for (refusals, is_final) in [
        (&[ConsumerBusy][..], false),
        (&[ConsumerAssignError], false),
        (&[ConsumerBusy, ConsumerBusy], true),
        (&[TopicNotFound], true),
    ] {
        let mut connection = script.connect().await;
        connection.client.send(subscribe(SubType::Exclusive)).await;
        for code in refusals {
            let request_id = receive!(connection.broker, Subscribe).request_id;
            connection.broker.send(error(request_id, *code)).await;
        }
        if is_final {
            assert_eq!(receive!(connection.client, Error).error(), refusals[0]);
        } else {
            connection.accept().await;
            connection.start(100).await;
        }
    }
}

#[tokio::test]
async fn lookup_can_be_retried_at_a_limit_and_for_an_unlisted_broker() {
    let script = Script::with(|options| options.limits.handles_per_connection = 1).await;
    let mut connection = script.connect().await;
    for request_id in [1, 2] {
        connection
            .client
            .send(CommandLookupTopic { request_id, topic: TOPIC.into(), ..Default::default() })
            .await;
    }
    let full = receive!(connection.client, LookupTopicResponse);
    let request_id = receive!(connection.broker, LookupTopic).request_id;
    connection.broker.send(found(request_id, LookupType::Connect, "pulsar://127.0.0.1:1")).await;
    let unlisted = receive!(connection.client, LookupTopicResponse);
    for (response, cause) in [(full, "too many pending"), (unlisted, "pulsar-allowed-brokers")] {
        assert!(
            response.error() == ServerError::ServiceNotReady && response.message().contains(cause),
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn rust_client_gets_only_final_refusals_of_its_connect() {
    let script = Script::new().await;
    for (connect, code, is_relayed) in [
        (rust(), ServerError::ServiceNotReady, false),
        (rust(), ServerError::AuthenticationError, true),
        (connect(), ServerError::ServiceNotReady, true),
    ] {
        let mut client = script.dial(connect).await;
        let mut broker = script.accept_silently().await.0;
        broker.send(error(NO_REQUEST, code)).await;
        broker.hang_up().await;
        assert!(broker.command().await.is_none());
        if is_relayed {
            assert_eq!(receive!(client, Error).error(), code);
        } else {
            assert!(tokio::time::timeout(Duration::from_millis(100), client.frame()).await.is_err());
        }
    }

    let unlisted = Some("127.0.0.1:1".to_owned());
    let mut other = script.dial(CommandConnect { proxy_to_broker_url: unlisted.clone(), ..connect() }).await;
    assert_eq!(receive!(other, Error).error(), ServerError::ServiceNotReady);
    let mut client = script.dial(CommandConnect { proxy_to_broker_url: unlisted, ..rust() }).await;
    client.hang_up().await;
    assert!(client.frame().await.is_none());
    script.login(rust()).await.0.assert_quiet().await;
}

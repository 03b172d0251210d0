use serde_json::json;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{CommandCloseConsumer, CommandSubscribe, KeyValue, SubType};

use super::script::{Connection, Script, receive, subscribe};

pub(super) const WANTED: &str = "cel: key == 'wanted'";

pub(super) fn storing(filter: &str) -> String {
    json!({ "weir.filter": filter }).to_string()
}

fn stating(filter: &str) -> CommandSubscribe {
    let subscription_properties = vec![KeyValue::new("weir.filter", filter)];
    CommandSubscribe { subscription_properties, ..subscribe(SubType::Shared) }
}

/// Returns a consumer that the broker has accepted, and for which the gateway now asks the admin API.
pub(super) async fn accepted(script: &Script) -> Connection {
    let mut connection = script.connect().await;
    connection.client.send(subscribe(SubType::Shared)).await;
    connection.accept().await;
    connection
}

#[tokio::test]
async fn invalid_filter_creates_no_subscription() {
    let script = Script::with(|_| {}).await;
    let mut connection = script.connect().await;
    connection.client.send(stating("cel: key ==")).await;
    connection.permit_lookup().await;
    script.answer_admin(200, "{}").await;
    let error = receive!(connection.client, Error);
    assert!(
        error.error() == ServerError::NotAllowedError && error.message.contains("weir.filter"),
        "{error:?}"
    );
    receive!(connection.broker, CloseConsumer);
    connection.assert_quiet().await;
}

#[tokio::test]
async fn misleading_expression_is_refused_unless_the_subscription_stores_it() {
    const MISLEADING: &str = "cel: int(timestamp(5)) > 0";
    let script = Script::with(|_| {}).await;
    for stored in [json!({}), json!({ "weir.filter": MISLEADING })] {
        let mut connection = script.connect().await;
        connection.client.send(stating(MISLEADING)).await;
        connection.permit_lookup().await;
        script.answer_admin(200, &stored.to_string()).await;
        if stored == json!({}) {
            assert!(receive!(connection.client, Error).message.contains("getSeconds"));
        } else {
            connection.accept().await;
        }
    }
}

#[tokio::test]
async fn missing_class_is_final_only_if_the_subscription_cannot_have_used_it() {
    let script = Script::with(|_| {}).await;
    for (status, stored, code) in [
        (200, "my.Late", ServerError::ServiceNotReady),
        (200, "", ServerError::ServiceNotReady),
        (503, "", ServerError::ServiceNotReady),
        (200, "my.Other", ServerError::NotAllowedError),
        (403, "", ServerError::NotAllowedError),
    ] {
        let mut connection = script.connect().await;
        connection.client.send(stating("my.Late")).await;
        connection.permit_lookup().await;
        script.answer_admin(status, &storing(stored)).await;
        let error = receive!(connection.client, Error);
        assert!(error.error() == code && error.message.contains("my.Late is not registered"), "{error:?}");
    }
}

#[tokio::test]
async fn unusable_stored_filter_pauses_a_new_consumer() {
    let (script, missing) = (Script::with(|_| {}).await, storing("my.Late"));
    let mut connection = accepted(&script).await;
    script.answer_admin(200, &missing).await;
    connection.start(100).await;
    connection.deliver(0, &["other", "wanted"]).await;
    script.answer_admin(200, &missing).await;
    assert!(script.pause_reason().await.contains("my.Late is not registered"));
    connection.assert_quiet().await;
    assert_eq!(script.with_admin(200, &storing(WANTED), connection.client.keys()).await, ["wanted"]);
}

#[tokio::test]
async fn consumer_whose_filter_differs_from_the_stored_one_is_closed() {
    let script = Script::with(|_| {}).await;
    let mut connection = script.connect().await;
    connection.client.send(stating("cel: true")).await;
    connection.permit_lookup().await;
    connection.accept().await;
    let request = script.answer_admin(200, &storing(WANTED)).await;
    assert_eq!(request, "GET /admin/v2/persistent/public/default/t/subscription/s/properties HTTP/1.1");
    assert!(receive!(connection.client, Error).message.contains(WANTED));
    assert_eq!(receive!(connection.broker, CloseConsumer).consumer_id, 1);
}

#[tokio::test]
async fn consumer_that_the_broker_closes_during_admission_is_told_to_retry() {
    let script = Script::with(|_| {}).await;
    let mut connection = accepted(&script).await;
    connection.broker.send(CommandCloseConsumer { consumer_id: 1, ..Default::default() }).await;
    assert_eq!(receive!(connection.client, Error).error(), ServerError::ServiceNotReady);
    script.answer_admin(200, "{}").await;
    connection.assert_quiet().await;
}

#[tokio::test]
async fn only_a_404_from_pulsar_means_that_something_is_missing() {
    let script = Script::with(|_| {}).await;
    let topic = weir_types::TopicName::new("t").unwrap();
    let outage = Err(ServerError::ServiceNotReady);
    for (body, expected) in [
        (r#"{"reason":"Topic not found"}"#, Ok(None)),
        ("<html>404 Not Found</html>", outage),
        (r#"{"kind":"Status","reason":"NotFound"}"#, outage),
        ("", outage),
    ] {
        let (answer, _) = tokio::join!(
            script.gateway.rest.get::<()>(&topic, &["subscriptions"]),
            script.answer_admin(404, body)
        );
        assert_eq!(answer.map_err(|error| error.code), expected, "{body}");
    }
}

//! A stored filter while the admin API is slow, limited, away or closed to the gateway, and when the filter changes.

use std::cell::Cell;

use futures_util::future::join_all;
use serde_json::json;
use weir_wire::pulsar::command::{CommandAuthChallenge, CommandSubscribe, KeyValue, SubType};

use super::admission::{WANTED, accepted, storing};
use super::login::{response, with_token};
use super::script::{Connection, Script, connect, receive, subscribe};

/// Returns a consumer for which the gateway has read and applied [`WANTED`].
async fn filtering(script: &Script, request: CommandSubscribe) -> Connection {
    let mut connection = script.connect().await;
    let start = async {
        connection.subscribe(request).await;
        connection.deliver(0, &["other"]).await;
        assert_eq!(connection.broker.acknowledged().await, [0]);
    };
    script.with_admin(200, &storing(WANTED), start).await;
    connection
}

#[tokio::test]
async fn outage_stops_only_the_deliveries_that_could_complete_a_rejection() {
    let check = async |(kind, status, cause): (SubType, u16, &str)| {
        let script = Script::with(|_| {}).await;
        let mut connection = filtering(&script, subscribe(kind)).await;
        connection.deliver(1, &["other"]).await;
        connection.deliver(2, &["wanted"]).await;
        if kind == SubType::Shared {
            assert_eq!(script.with_admin(status, "", connection.client.keys()).await, ["wanted"]);
        }
        connection.deliver(3, &["other", "wanted"]).await;
        let reason = script.with_admin(status, "", script.pause_reason()).await;
        assert!(reason.contains(cause), "{reason}");
        connection.assert_quiet().await;

        assert_eq!(script.with_admin(200, &storing(WANTED), connection.broker.acknowledged()).await, [1]);
        assert_eq!(connection.client.keys().await, ["wanted"]);
    };
    let cases = [
        (SubType::Shared, 503, "503"),
        (SubType::Exclusive, 503, "503"),
        (SubType::Failover, 429, "httpRequestsMaxPerSecond"),
        (SubType::KeyShared, 403, "403"),
    ];
    join_all(cases.map(check)).await;
}

#[tokio::test]
async fn consumers_latest_token_reads_what_the_gateway_may_not() {
    let (script, stored) = (Script::with(|_| {}).await, storing(WANTED));
    let denied = Cell::new(0);
    let only_for = |token: &'static str| {
        let (stored, denied) = (stored.as_str(), &denied);
        move |request: &str| {
            if request.contains(&format!("Bearer {token}\r\n")) {
                return (200, stored);
            }
            denied.set(denied.get() + 1);
            (403, "")
        }
    };
    let mut connection = script.login(with_token("first")).await.0;
    script.with_admin_answers(only_for("first"), connection.subscribe(subscribe(SubType::Shared))).await;
    connection.deliver(0, &["other", "wanted"]).await;
    assert_eq!(script.with_admin_answers(only_for("first"), connection.client.keys()).await, ["wanted"]);

    connection.broker.send(CommandAuthChallenge::default()).await;
    receive!(connection.client, AuthChallenge);
    connection.client.send(response("second")).await;
    receive!(connection.broker, AuthResponse);
    // The credentials that have worked also serve the reads for another consumer.
    let mut other = script.login(with_token("third")).await.0;
    script.with_admin_answers(only_for("second"), other.subscribe(subscribe(SubType::Shared))).await;
    other.deliver(1, &["other", "wanted"]).await;
    assert_eq!(script.with_admin_answers(only_for("second"), other.client.keys()).await, ["wanted"]);
    assert_eq!(denied.get(), 1, "only the gateway's first request");

    // Once they are denied, that consumer's own take over.
    other.deliver(2, &["other", "wanted"]).await;
    assert_eq!(script.with_admin_answers(only_for("third"), other.client.keys()).await, ["wanted"]);
}

#[tokio::test]
async fn consumer_is_served_if_nobody_may_read_the_stored_filter() {
    let all = &["other", "wanted"][..];
    let check = async |(login, kind, is_stated, expected): (_, SubType, bool, &[&str])| {
        let script = Script::with(|_| {}).await;
        let mut connection = script.login(login).await.0;
        let metadata = Vec::from_iter(is_stated.then(|| KeyValue::new("weir.filter", WANTED)));
        let consume = async {
            connection.client.send(CommandSubscribe { metadata, ..subscribe(kind) }).await;
            if is_stated {
                connection.permit_lookup().await;
            }
            connection.accept().await;
            connection.start(100).await;
            connection.deliver(0, all).await;
            connection.client.keys().await
        };
        assert_eq!(script.with_admin(403, "", consume).await, expected, "{kind:?}, {is_stated}");
    };
    let cases = [
        (connect(), SubType::Exclusive, false, all),
        (connect(), SubType::Exclusive, true, &["wanted"][..]),
        (with_token("denied"), SubType::Exclusive, true, &["wanted"][..]),
        (with_token("denied"), SubType::Shared, true, all),
    ];
    join_all(cases.map(check)).await;
}

#[tokio::test]
async fn unanswered_read_confirms_nothing() {
    let script = Script::with(|_| {}).await;
    let mut connection = filtering(&script, subscribe(SubType::Exclusive)).await;
    connection.deliver(1, &["other"]).await;
    connection.deliver(2, &["wanted"]).await;
    assert!(script.pause_reason().await.contains("did not answer"));
    connection.assert_quiet().await;
    assert_eq!(script.with_admin(200, &storing(WANTED), connection.client.keys()).await, ["wanted"]);
}

#[tokio::test]
async fn subscriptions_of_a_topic_share_a_read() {
    let script = Script::with(|_| {}).await;
    let mut connections = Vec::new();
    for name in ["a", "b", "c"] {
        let mut connection = script.connect().await;
        let request = CommandSubscribe { subscription: name.into(), ..subscribe(SubType::Failover) };
        script.with_admin(200, &storing(WANTED), connection.subscribe(request)).await;
        connections.push(connection);
    }
    let with = |filter: &str| json!({ "subscriptionProperties": { "weir.filter": filter } });
    let stats = json!({ "subscriptions": { "a": with(WANTED), "b": with(WANTED), "c": with("cel: true") } });
    let receive = join_all(connections.iter_mut().map(async |connection| {
        connection.deliver(0, &["other", "wanted"]).await;
        connection.client.keys().await
    }));
    // That is no valid answer to a request for one subscription.
    let keys = script.with_admin(200, &stats.to_string(), receive).await;
    assert_eq!(keys, [&["wanted"][..], &["wanted"], &["other", "wanted"]]);
}

#[tokio::test]
async fn added_filter_applies_to_a_connected_consumer() {
    let script = Script::with(|_| {}).await;
    let (mut connection, mut later) = (accepted(&script).await, script.connect().await);
    script.with_admin(200, "{}", connection.start(100)).await;
    connection.deliver(0, &["other"]).await;
    assert_eq!(connection.client.keys().await, ["other"]);
    // Any read of the subscription shows it, here that for another consumer.
    script.with_admin(200, &storing(WANTED), later.subscribe(subscribe(SubType::Shared))).await;
    connection.deliver(1, &["other", "wanted"]).await;
    assert_eq!(script.with_admin(200, &storing(WANTED), connection.client.keys()).await, ["wanted"]);
}

#[tokio::test]
async fn last_known_filter_accepts_messages_for_a_new_consumer_during_an_outage() {
    let script = Script::with(|_| {}).await;
    drop(filtering(&script, subscribe(SubType::Shared)).await);
    let mut connection = accepted(&script).await;
    let receive = async {
        connection.start(100).await;
        connection.deliver(1, &["other"]).await;
        connection.deliver(2, &["wanted"]).await;
        connection.client.keys().await
    };
    assert_eq!(script.with_admin(503, "", receive).await, ["wanted"]);
    connection.assert_quiet().await;
}

#[tokio::test]
async fn nothing_is_delivered_while_the_stored_filter_is_unknown() {
    let script = Script::with(|_| {}).await;
    let mut connection = accepted(&script).await;
    script.answer_admin(503, "").await;
    connection.start(100).await;
    connection.deliver(0, &["other", "wanted"]).await;
    script.answer_admin(503, "").await;
    assert!(script.pause_reason().await.contains("properties"));
    connection.assert_quiet().await;
    assert_eq!(script.with_admin(200, &storing(WANTED), connection.client.keys()).await, ["wanted"]);
}

#[tokio::test]
async fn entries_that_an_outdated_filter_has_rejected_are_evaluated_again() {
    for kind in [SubType::Shared, SubType::Exclusive, SubType::KeyShared] {
        let (script, old, new) =
            (Script::with(|_| {}).await, storing(WANTED), storing("cel: key != 'other'"));
        let mut connection = script.connect().await;
        script.with_admin(200, &old, connection.subscribe(subscribe(kind))).await;
        connection.deliver(0, &["other"]).await;
        assert_eq!(script.with_admin(200, &old, connection.broker.acknowledged()).await, [0]);

        // The batch must wait too, because its acknowledgement would complete its rejected message.
        connection.deliver(1, &["new"]).await;
        connection.deliver(2, &["new", "wanted"]).await;
        // One failure confirms nothing.
        script.answer_admin(503, "").await;
        if kind == SubType::KeyShared {
            script.with_admin(200, &new, async { receive!(connection.broker, CloseConsumer) }).await;
            receive!(connection.client, CloseConsumer);
            continue;
        }
        let request = async { receive!(connection.broker, RedeliverUnacknowledgedMessages) };
        let request = script.with_admin(200, &new, request).await;
        let entries = Vec::from_iter(request.message_ids.iter().map(|id| id.entry_id));
        assert_eq!(entries, if kind == SubType::Shared { vec![1] } else { vec![] });
        if kind == SubType::Shared {
            assert_eq!(connection.client.keys().await, ["new", "wanted"]);
        } else {
            // It was on its way, and a cumulative acknowledgement of it would complete the others.
            connection.deliver(3, &["wanted"]).await;
        }
        connection.deliver(1, &["new"]).await;
        assert_eq!(script.with_admin(200, &new, connection.client.keys()).await, ["new"]);
    }
}

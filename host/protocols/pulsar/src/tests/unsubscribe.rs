//! Tests of UNSUBSCRIBE beside a listing rule.

use std::collections::BTreeMap;

use weir_broker::SubscriptionStart;
use weir_listing::{Config, Rule};
use weir_types::TopicName;
use weir_wire::pulsar::command::{CommandCloseConsumer, CommandUnsubscribe};

use super::*;

#[tokio::test]
async fn hidden_topic_keeps_a_subscription_that_its_client_may_have_left_by_itself() {
    let rule = Rule { properties: BTreeMap::from([("team".into(), "green".into())]), ..Rule::default() };
    let host = Host::start_with(Limits::default(), Config { rules: vec![rule], ..Config::default() }).await;
    for (local, version, is_forced, is_kept) in [
        ("cpp", "Pulsar-CPP-v4.0.0", false, true),
        ("old-cpp", "2.10.2", false, true),
        ("go", "Pulsar-Go-v0.19.0", false, true),
        ("forced", "Pulsar-Go-v0.19.0", true, false),
        ("java", "Pulsar-Java-v4.0.9", false, false),
    ] {
        let (topic, mut peer) = (TopicName::new(local).unwrap(), host.connect().await);
        peer.send(CommandConnect { client_version: version.into(), ..connect() }).await;
        assert!(matches!(peer.command().await, Command::Connected(_)));
        let (request, force) = (subscribe(topic.as_str(), 1, 10), Some(is_forced));
        let key = (topic.clone(), request.subscription.clone());
        let is_reported = || host.broker.kept_subscriptions().recent().contains_key(&key);
        // Nothing is known about the earlier consumers of this subscription.
        let created = host.broker.topic(&topic, true).await.unwrap();
        created.create_subscription(&request.subscription, SubscriptionStart::Latest).await.unwrap();
        peer.expect_success(request).await;
        peer.expect_success(CommandUnsubscribe { consumer_id: 1, request_id: 11, force }).await;
        let exists = !host.broker.topic(&topic, false).await.unwrap().subscriptions().is_empty();
        assert_eq!((exists, is_reported()), (is_kept, is_kept), "{local}");
        // The subscription is Exclusive, so this shows that the first consumer is closed.
        peer.expect_success(subscribe(topic.as_str(), 2, 12)).await;
        assert!(!is_reported(), "{local}");
    }
}

#[tokio::test]
async fn subscription_whose_topic_was_hidden_from_each_consumer_is_deleted() {
    let rules =
        vec![Rule { properties: BTreeMap::from([("team".into(), "green".into())]), ..Rule::default() }];
    let host = Host::start_with(Limits::default(), Config { rules, ..Config::default() }).await;
    for (local, version, teams, is_kept) in [
        ("once", "Pulsar-CPP-v4.0.0", &["red"][..], false),
        ("twice", "Pulsar-Go-v0.19.0", &["red", "red"], false),
        ("seen", "Pulsar-CPP-v4.0.0", &["red", "green", "red"], true),
        ("unknown", "a client that may list with properties", &["red"], true),
    ] {
        let topic = host.broker.topic(&TopicName::new(local).unwrap(), true).await.unwrap();
        let mut peer = host.connect_as(version).await;
        for (consumer_id, team) in (1..).zip(teams) {
            peer.expect_success(CommandCloseConsumer {
                consumer_id: consumer_id - 1,
                request_id: 9,
                ..Default::default()
            })
            .await;
            let properties = BTreeMap::from([("team".to_owned(), (*team).to_owned())]);
            host.broker.update_properties(topic.name(), properties).await.unwrap();
            peer.expect_success(subscribe(local, consumer_id, 10)).await;
        }
        peer.expect_success(CommandUnsubscribe {
            consumer_id: teams.len() as u64,
            request_id: 11,
            force: None,
        })
        .await;
        assert_eq!(!topic.subscriptions().is_empty(), is_kept, "{local}");
    }
}

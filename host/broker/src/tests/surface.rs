//! Tests for Pulsar's filter-related admin operations: entry filter policies and backlog analysis.

use weir_filter::{ClassName, OnFailure};

use super::rig::*;
use crate::*;

const WORDS: &str = "test.Words";

#[tokio::test(flavor = "multi_thread")]
async fn backlog_analysis_evaluates_without_changing_state() {
    let rig = Rig::new().await;
    rig.bind("t", OnFailure::Withhold).await;
    let topic = rig.topic("t").await;
    topic.create_subscription("s", Start::Earliest).await.unwrap();
    let sent = [
        single("no1"),
        batch(&["no2", "a", "bad1"]),
        single("later1"),
        single("b"),
        batch(&["no3", "bad2"]),
        sealed(),
    ];
    let positions = publish(&topic, sent).await;
    let before = until(&topic, |_| true).await;
    let found = topic.analyze_backlog("s", None).await.unwrap();
    let expected = BacklogAnalysis {
        entries: 6,
        messages: 9,
        filter_accepted_entries: 2,
        filter_accepted_messages: 2,
        filter_rejected_entries: 1,
        filter_rejected_messages: 3,
        filter_rescheduled_entries: 3,
        filter_rescheduled_messages: 4,
        aborted: false,
        first_message_id: Some(format!("{}:{}", positions[0].ledger, positions[0].entry)),
        last_message_id: Some(format!("{}:{}", positions[5].ledger, positions[5].entry)),
    };
    assert_eq!(found, expected);
    assert_eq!(until(&topic, |_| true).await, before);
    let found = topic.analyze_backlog("s", Some(positions[3])).await.unwrap();
    assert_eq!((found.entries, found.messages), (3, 4));

    // Acknowledged messages are not part of the backlog, even within a batch.
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    // The analysis was the first evaluation of `later1`, so the filter now accepts it.
    assert_eq!(client.read(3).await, ["a", "later1", "b"]);
    until(&topic, |stats| stats.msg_backlog == 3 && stats.filter.rejected == 3).await;
    let found = topic.analyze_backlog("s", None).await.unwrap();
    assert_eq!((found.entries, found.messages, found.filter_rescheduled_messages), (3, 3, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn entry_filters_are_bindings_and_keep_their_failure_policy() {
    let rig = Rig::new().await;
    let (topic, other) = (TopicName::new("t").unwrap(), TopicName::new("u").unwrap());
    let (of_topic, of_all) = (Target::Topic(topic.clone()), of_namespace(&topic.namespace()));
    let class = ClassName::new(WORDS).unwrap();
    assert_eq!(rig.broker.entry_filters(&of_all), None);
    rig.broker.set_entry_filters(of_all.clone(), &format!(" {WORDS}, ")).await.unwrap();
    assert_eq!(rig.broker.entry_filters(&of_all), Some(vec![class.clone()]));
    assert_eq!(rig.broker.entry_filters(&of_topic), None);
    assert_eq!(rig.broker.applied_entry_filters(&topic), std::slice::from_ref(&class));
    for (names, said) in [("", "can't be empty"), (" , ", "can't be empty"), ("a.B", "'a.B' not found")] {
        let error = rig.broker.set_entry_filters(of_topic.clone(), names).await.unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }

    let binding = Binding { subscription: None, ..binding("t", WORDS, OnFailure::Discard) };
    rig.broker.put_binding(binding.clone()).await.unwrap();
    rig.broker.set_entry_filters(of_topic.clone(), WORDS).await.unwrap();
    assert!(rig.bindings.list().contains(&binding), "the failure policy must be preserved");
    rig.broker.remove_entry_filters(&of_all).await.unwrap();
    rig.broker.remove_entry_filters(&of_all).await.unwrap();
    assert_eq!(rig.broker.applied_entry_filters(&topic), [class]);
    assert_eq!(rig.broker.applied_entry_filters(&other), []);
}

//! Decoded cache tests: subscriptions of one topic that evaluate the same entries share the work of decoding
//! them and extracting their fields.

use std::sync::Arc;

use weir_filter::OnFailure;
use weir_types::Field;

use weir_filter::Binding;
use weir_types::Messages;

use super::harness::*;
use crate::*;

/// Creates a topic with three subscriptions. The filter `class` has evaluated one message for each, and no
/// consumer has permits left.
async fn siblings(harness: &Harness, name: &str, class: &str) -> (Arc<Topic>, Vec<Client>) {
    let topic = harness.topic(name).await;
    let topic_wide = Binding { subscription: None, ..binding(name, class, OnFailure::Discard) };
    harness.put_binding(topic_wide);
    publish(&topic, [single("first")]).await;
    let mut clients = Vec::new();
    for subscription in ["a", "b", "c"].map(str::to_owned) {
        let options = ConsumerOptions { subscription, ..options(SubscriptionType::Exclusive) };
        let mut client = Client::with(&topic, options, 1).await;
        assert_eq!(client.read(1).await, ["first"]);
        clients.push(client);
    }
    (topic, clients)
}

/// Checks that each client in sequence receives `texts` in `entries` entries.
async fn assert_each_receives(clients: &mut [Client], entries: usize, texts: &[impl AsRef<str>]) {
    for client in clients {
        client.consumer.flow(100_000);
        assert_eq!(client.read(entries).await, texts.iter().map(AsRef::as_ref).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_entries_and_batches_are_decoded_once() {
    let harness = Harness::new().await;
    for name in ["t", "u"] {
        let (topic, mut clients) = siblings(&harness, name, "test.Words").await;
        let before = harness.open.times();
        publish(&topic, [batch(&["no", name]), batch(&["last", "no"]), compressed("alone")]).await;
        assert_each_receives(&mut clients, 3, &[name, "last", "alone"]).await;
        assert_eq!((harness.open.times() - before, harness.evaluated.times(name)), (3, 3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_of_a_batch_are_extracted_once() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let (position, core) = (publish(&topic, [batch(&["yes"; 50])]).await[0], topic.core());
    let entry = core.log.read_shared(core.id, position, 1, 0).unwrap().remove(0);
    for _subscription in &[core.cache_users.token(), core.cache_users.token()] {
        let opened = core.decode(position, &entry.bytes, entry.messages).unwrap();
        let mut view = Messages::new([Field::Property("region".into()), Field::Topic, Field::Key].into());
        opened.view(&core.name, &mut view);
        assert_eq!([1, 2].map(|column| view.text(49, column)), [Some(core.name.as_str()), Some("yes")]);
    }
    assert_eq!(*harness.open.1.lock(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_without_consumers_do_not_count_as_sharers() {
    let harness = Harness::new().await;
    let (topic, mut clients) = siblings(&harness, "t", "test.Keys").await;
    assert!(topic.core().uses_decoded_cache());
    clients.truncate(1);
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    while topic.core().uses_decoded_cache() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "subscriptions without consumers still count as sharers"
        );
        tokio::task::yield_now().await;
    }
}

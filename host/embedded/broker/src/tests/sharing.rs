//! Tests for failover and key-shared subscriptions, consumer priorities and delayed delivery. An entry's key
//! is its last character.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use weir_pipeline::KeyHash;
use weir_types::TopicName;

use super::harness::*;
use crate::*;

fn named(name: &str, kind: SubscriptionType) -> ConsumerOptions {
    ConsumerOptions { consumer_name: name.to_owned(), ..options(kind) }
}

/// Returns numbered entries. The key is the last digit, so every tenth entry has the same key.
fn numbered(range: std::ops::Range<usize>) -> Vec<bytes::Bytes> {
    range.map(|i| single(&i.to_string())).collect()
}

fn texts_of(deliveries: &[Delivery]) -> Vec<String> {
    deliveries.iter().flat_map(|delivery| texts(&delivery.entry)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_delivers_to_the_active_consumer_until_it_leaves() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let failover = |name| named(name, SubscriptionType::Failover);
    let mut first = Client::with(&topic, failover("b"), 100).await;
    let mut second = Client::with(&topic, failover("a"), 100).await;
    let active = |client: &Client| *client.deliveries.active().borrow();
    assert_eq!([active(&first), active(&second)], [Some(true), Some(false)]);
    publish(&topic, numbered(0..5)).await;
    assert_eq!(first.read(2).await, ["0", "1"]);
    assert_eq!(texts(&first.next().await.entry), ["2"]);
    assert_eq!(topic.stats().await.unwrap().subscriptions["s"].active_consumer_name.as_deref(), Some("b"));

    // Its unacknowledged entries go to the next consumer, in order.
    drop(first);
    assert_eq!(active(&second), Some(true));
    assert_eq!(second.read(3).await, ["2", "3", "4"]);

    // A higher-priority consumer takes over while the previous one stays connected. The previous one can no
    // longer acknowledge its entries.
    publish(&topic, numbered(5..7)).await;
    let outstanding = second.next().await;
    let mut preferred = Client::with(&topic, ConsumerOptions { priority: -1, ..failover("c") }, 100).await;
    assert_eq!([active(&second), active(&preferred)], [Some(false), Some(true)]);
    assert_eq!(
        (texts(&outstanding.entry), preferred.read(2).await),
        (vec!["5".to_owned()], vec!["5".into(), "6".into()])
    );
    until(&topic, |stats| stats.msg_backlog == 0 && stats.kind == "Failover").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_spreads_partitions_over_consumers() {
    let harness = Harness::new().await;
    harness.broker.create_topic(&TopicName::new("t").unwrap(), Some(4), BTreeMap::new()).await.unwrap();
    for (partition, expected) in [(0, "a"), (1, "b"), (2, "c"), (3, "a")] {
        let topic = harness.topic(&format!("t-partition-{partition}")).await;
        let mut clients = Vec::new();
        for name in ["b", "c", "a"] {
            clients.push(Client::with(&topic, named(name, SubscriptionType::Failover), 1).await);
        }
        let active = topic.stats().await.unwrap().subscriptions["s"].active_consumer_name.clone();
        assert_eq!(active.as_deref(), Some(expected), "partition {partition}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_receive_the_key_ranges_they_declare() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let digits =
        |digits: std::ops::RangeInclusive<char>| *digits.start() as KeyHash..=*digits.end() as KeyHash;
    let options_for =
        |name, ranges| ConsumerOptions { key_ranges: ranges, ..named(name, SubscriptionType::KeyShared) };
    let mut low = Client::with(&topic, options_for("low", Some(vec![digits('0'..='4')])), 100).await;
    for (ranges, expected_reason) in [
        (Some(vec![digits('3'..='9')]), "Range conflict with consumer low: it owns keys in 51-57"),
        (
            Some(vec![digits('5'..='9'), digits('7'..='7')]),
            "Range conflict: the consumer's own ranges overlap at 55-55",
        ),
        (Some(Vec::new()), "Ranges for KeyShared policy must not be empty."),
        (None, "consumers with and without key hash ranges cannot share a subscription"),
    ] {
        let error = topic.subscribe(options_for("other", ranges)).await.err().unwrap();
        assert!(
            matches!(&error, BrokerError::ConsumerAssign(reason) if reason == expected_reason),
            "{error}"
        );
    }
    publish(&topic, numbered(0..20)).await;
    assert_eq!(low.read(10).await, ["0", "1", "2", "3", "4", "10", "11", "12", "13", "14"]);
    // Keys that no consumer has declared wait.
    let mut high = Client::with(&topic, options_for("high", Some(vec![digits('5'..='9')])), 100).await;
    assert_eq!(high.read(10).await, ["5", "6", "7", "8", "9", "15", "16", "17", "18", "19"]);
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_delivery_applies_only_to_shared_subscriptions() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    for (kind, expected) in [
        (SubscriptionType::Shared, ["now", "then"]),
        (SubscriptionType::KeyShared, ["now", "then"]),
        (SubscriptionType::Exclusive, ["then", "now"]),
    ] {
        let time = || std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        let then = time() + 3_000;
        publish(&topic, [encode(b'D', then, &["then"]), single("now")]).await;
        let mut client = Client::new(&topic, kind, 10).await;
        assert_eq!(client.read(2).await, expected, "{kind:?}");
        assert!(kind == SubscriptionType::Exclusive || time() >= then, "{kind:?}");
    }
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filter_that_fails_on_all_delayed_entries_pauses_delivery() {
    let harness = Harness::with(1, 1000).await;
    harness.bind("t", weir_filter::OnFailure::Withhold);
    let topic = harness.topic("t").await;
    let _client = Client::new(&topic, SubscriptionType::Shared, 1000).await;
    let then = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 + 2_000;
    publish(&topic, (0..100).map(|n| encode(b'D', then, &[format!("bad{n}")]))).await;
    let stats = until(&topic, |stats| stats.paused.is_some() || stats.msg_backlog == 0).await;
    assert!(stats.filter.quarantined < 32, "{stats:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn released_message_goes_to_the_consumer_of_its_key() {
    let harness = Harness::with(1, 100).await;
    harness.bind("t", weir_filter::OnFailure::Withhold);
    let topic = harness.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::KeyShared, 10).await;
    publish(&topic, [single("bad1"), single("yes1")]).await;
    assert_eq!(client.read(1).await, ["yes1"]);
    until(&topic, |stats| stats.filter.quarantined_now == 1).await;
    harness.bind("t", weir_filter::OnFailure::Deliver);
    topic.release("s", QuarantineSelection::All).await.unwrap();
    assert_eq!(client.read(1).await, ["bad1"]);
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

/// Reads and acknowledges until the consumer is closed. Records each delivery in `seen`, which all consumers
/// share.
async fn consume(mut client: Client, id: usize, seen: Arc<Mutex<Vec<(usize, usize)>>>) {
    while let Some(delivery) = client.deliveries.next().await {
        let number = texts(&delivery.entry)[0].parse().unwrap();
        seen.lock().push((number, id));
        client.ack(delivery.position, None).await;
        client.consumer.flow(1);
        if id == 0 && number > 800 {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_stay_in_order_while_consumers_join_and_leave() {
    const MESSAGES: usize = 3000;
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let seen: Arc<Mutex<Vec<(usize, usize)>>> = Arc::default();
    let mut tasks = Vec::new();
    for id in 0..4 {
        // Some consumers have few permits. The first one leaves when it receives a number above 800.
        let client = Client::with(&topic, options(SubscriptionType::KeyShared), [300, 1, 7, 1000][id]).await;
        tasks.push(tokio::spawn(consume(client, id, Arc::clone(&seen))));
        publish(&topic, numbered(id * MESSAGES / 4..(id + 1) * MESSAGES / 4)).await;
    }
    until(&topic, |stats| stats.msg_backlog == 0).await;
    let seen = seen.lock().clone();
    let mut by_key: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    seen.iter().for_each(|(number, _)| by_key.entry(number % 10).or_default().push(*number));
    for (key, numbers) in by_key {
        let mut once = numbers.clone();
        once.dedup();
        let expected: Vec<usize> = (0..MESSAGES).filter(|number| number % 10 == key).collect();
        assert_eq!(once, expected, "key {key}");
    }
    assert!(
        seen.len() <= MESSAGES + 300,
        "only the first consumer's unacknowledged entries may be duplicated"
    );
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_consumer_blocks_only_its_own_keys() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let options_for = |keys: [char; 2]| {
        #[expect(clippy::single_range_in_vec_init, reason = "a consumer has a list of ranges")]
        let ranges = vec![keys[0] as KeyHash..=keys[1] as KeyHash];
        ConsumerOptions { key_ranges: Some(ranges), ..options(SubscriptionType::KeyShared) }
    };
    let mut slow = Client::with(&topic, options_for(['0', '0']), 1).await;
    let mut quick = Client::with(&topic, options_for(['1', '9']), 10_000).await;
    publish(&topic, numbered(0..2000)).await;
    let got = quick.read(1800).await;
    assert_eq!((got[0].as_str(), got[1799].as_str()), ("1", "1999"));
    assert_eq!(slow.read(1).await, ["0"]);
    slow.consumer.flow(1000);
    assert_eq!(slow.read(199).await, (1..200).map(|n| (n * 10).to_string()).collect::<Vec<_>>());
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_order_holds_after_switching_from_shared_to_key_shared() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    publish(&topic, numbered(0..30)).await;
    let mut shared = Client::new(&topic, SubscriptionType::Shared, 30).await;
    let mut deliveries = Vec::new();
    for _ in 0..30 {
        deliveries.push(shared.next().await);
    }
    assert_eq!(texts_of(&deliveries[..2]), ["0", "1"]);
    for at in [3, 10, 29] {
        shared.ack(deliveries[at].position, None).await;
    }
    drop(shared);
    let mut by_key = Client::new(&topic, SubscriptionType::KeyShared, 100).await;
    let mut got: Vec<usize> = by_key.read(27).await.iter().map(|text| text.parse().unwrap()).collect();
    got.sort_by_key(|number| number % 10);
    assert!(got.is_sorted_by_key(|number| (number % 10, *number)), "{got:?}");
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lower_priority_receives_only_when_higher_has_no_permits() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let options_for = |priority| ConsumerOptions { priority, ..options(SubscriptionType::Shared) };
    let mut spare = Client::with(&topic, options_for(1), 100).await;
    let mut main =
        [Client::with(&topic, options_for(0), 2).await, Client::with(&topic, options_for(0), 2).await];
    publish(&topic, ["a", "b", "c", "d", "e"].map(single)).await;
    assert_eq!([main[0].read(2).await, main[1].read(2).await], [["a", "c"], ["b", "d"]]);
    assert_eq!(spare.read(1).await, ["e"]);
}

/// A key is the last byte of the text.
#[tokio::test(flavor = "multi_thread")]
async fn reader_receives_only_the_keys_in_its_ranges() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let positions = publish(&topic, ["0a", "1b", "2c", "3a", "4b"].map(single)).await;
    let key_ranges = Some(b"ac".map(|key| KeyHash::from(key)..=KeyHash::from(key)).to_vec());
    let durable = ConsumerOptions { key_ranges, ..options(SubscriptionType::Exclusive) };
    let reader = ConsumerOptions { subscription: "r".to_owned(), durable: false, ..durable.clone() };
    assert!(matches!(topic.subscribe(durable).await, Err(BrokerError::NotAllowed(_))));
    let mut reader = Client::with(&topic, reader, 100).await;
    assert_eq!(reader.consumer.topic_bounds().await.unwrap().unwrap().last.unwrap().position, positions[3]);
    assert_eq!(reader.read(3).await, ["0a", "2c", "3a"]);
    assert_eq!(reader.consumer.mark_delete(), Some(positions[4]));
}

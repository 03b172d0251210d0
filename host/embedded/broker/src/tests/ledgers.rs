//! Ledger tests: internal stats, retention and offloading.

use std::time::Duration;

use weir_filter::OnFailure;
use weir_store::{LocalCopy, RolloverCondition};
use weir_types::{Position, SeekTo};

use super::harness::*;
use crate::position::format_position;
use crate::retention::Retention;
use crate::*;

const KEEP_NOTHING: Retention =
    Retention { size: Some(0), time: Some(Duration::ZERO), check: Duration::from_secs(3600) };

/// Writes three ledgers of two entries each and leaves the last one open.
async fn three_ledgers(topic: &std::sync::Arc<Topic>) -> Vec<Position> {
    let mut positions = Vec::new();
    for n in 0..3 {
        let texts = [format!("m{}", 2 * n), format!("m{}", 2 * n + 1)];
        positions.extend(publish(topic, texts.iter().map(|text| single(text))).await);
        if n < 2 {
            assert!(topic.core().context.log.roll(topic.core().id, RolloverCondition::Now).unwrap());
        }
    }
    positions
}

/// A quarantined message retains its ledger until the message is dropped.
#[tokio::test(flavor = "multi_thread")]
async fn quarantined_message_retains_its_ledger() {
    let harness = Harness::with(1, 100).await;
    harness.bind("t", OnFailure::Withhold);
    let topic = harness.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    let mut positions = Vec::new();
    for texts in [["a", "b"], ["bad0", "c"], ["d", "e"], ["f", "g"]] {
        positions.extend(publish(&topic, texts.map(single)).await);
        topic.core().context.log.roll(topic.core().id, RolloverCondition::Now).unwrap();
    }
    assert_eq!(client.read(7).await, ["a", "b", "c", "d", "e", "f", "g"]);
    until(&topic, |stats| stats.filter.quarantined_now == 1 && stats.msg_backlog == 0).await;
    until_rows_are_written(&topic).await;
    let first = || topic.core().context.log.ledgers(topic.core().id).unwrap()[0].ledger;
    run_maintenance(&topic, KEEP_NOTHING);
    assert_eq!(first(), positions[2].ledger);
    let (_, entry) = topic.quarantined_in_entry("s", positions[2], None).await.unwrap();
    assert_eq!(entry, Some(single("bad0")));
    assert_eq!(topic.drop_quarantined("s", QuarantineSelection::All).await.unwrap(), 1);
    run_maintenance(&topic, KEEP_NOTHING);
    assert!(first() >= positions[6].ledger);
}

fn run_maintenance(topic: &Topic, retention: Retention) -> usize {
    topic.run_maintenance(retention, clock::now(), &|| true).unwrap();
    topic.core().context.log.ledgers(topic.core().id).unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_stats_match_the_ledgers_and_cursor() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let empty = topic.internal_stats().await.unwrap();
    assert_eq!((empty.state, empty.ledgers.len(), empty.number_of_entries), ("None", 0, 0));
    assert_eq!(empty.last_confirmed_entry, "-1:-1");
    let positions = three_ledgers(&topic).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 10).await;
    client.read(3).await;
    until(&topic, |stats| stats.msg_backlog == 3).await;

    let stats = topic.internal_stats().await.unwrap();
    let bytes = single("m0").len() as u64;
    assert_eq!((stats.number_of_entries, stats.total_size, stats.entries_added_counter), (6, 6 * bytes, 6));
    assert_eq!((stats.current_ledger_entries, stats.current_ledger_size), (2, 2 * bytes));
    let ledgers: Vec<_> = stats.ledgers.iter().map(|one| (one.ledger_id, one.entries, one.size)).collect();
    let numbers = [positions[0].ledger, positions[2].ledger, positions[4].ledger];
    let closed = |ledger| (ledger, 2, 2 * bytes);
    assert_eq!(ledgers, [closed(numbers[0]), closed(numbers[1]), (numbers[2], 0, 0)]);
    assert_eq!(stats.last_confirmed_entry, format_position(positions.last().copied()));
    assert!(stats.last_ledger_created_timestamp.unwrap().ends_with('Z'));
    let cursor = &stats.cursors["s"];
    assert_eq!(cursor.mark_delete_position, format_position(Some(positions[2])));
    let last = positions.last().map(|last| Position { entry: last.entry + 1, ..*last });
    assert_eq!(cursor.read_position, format_position(last));
    assert_eq!(cursor.number_of_entries_since_first_not_acked_message, 3);
    assert_eq!(cursor.messages_consumed_counter, 3);
    assert!(cursor.active);
}

#[tokio::test(flavor = "multi_thread")]
async fn ledgers_are_deleted_when_consumed_and_past_retention() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 10).await;
    topic.create_subscription("slow", SubscriptionStart::Earliest).await.unwrap();
    let positions = three_ledgers(&topic).await;
    assert_eq!(run_maintenance(&topic, KEEP_NOTHING), 3);
    assert_eq!(client.read(5).await, ["m0", "m1", "m2", "m3", "m4"]);
    until(&topic, |stats| stats.msg_backlog == 1).await;
    assert_eq!(run_maintenance(&topic, KEEP_NOTHING), 3, "the slow subscription must retain all ledgers");
    topic.delete_subscription("slow", false).await.unwrap();
    let keep = Retention { size: None, time: None, ..KEEP_NOTHING };
    assert_eq!(run_maintenance(&topic, keep), 3);
    assert_eq!(topic.floor(), Position::MIN, "nothing has been deleted");
    assert_eq!(run_maintenance(&topic, KEEP_NOTHING), 1);
    assert_eq!(topic.floor(), positions[4]);
    let stats = topic.stats().await.unwrap();
    assert_eq!(stats.storage_size, 2 * single("m0").len() as u64);
    assert_eq!(client.read(1).await, ["m5"]);
    until(&topic, |stats| stats.msg_backlog == 0).await;
    drop((client, topic));

    // A subscription that is created later receives the remaining entries.
    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    let mut late = options(SubscriptionType::Exclusive);
    late.subscription = "late".to_owned();
    let mut late = Client::with(&topic, late, 10).await;
    let first = late.next().await;
    assert_eq!((first.position, texts(&first.entry)), (positions[4], vec!["m4".to_owned()]));
    let seek = SeekTo::Position(positions[0]);
    late.consumer.seek(seek, None).await.unwrap();
    assert_eq!(topic.stats().await.unwrap().subscriptions["late"].msg_backlog, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn unacked_message_retains_its_ledger() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let positions = three_ledgers(&topic).await;
    let mut client = Client::new(&topic, SubscriptionType::Shared, 10).await;
    for _ in 0..6 {
        client.next().await;
    }
    for position in &positions[1..] {
        client.ack(*position, None).await;
    }
    until(&topic, |stats| stats.msg_backlog == 1).await;
    assert_eq!(
        run_maintenance(&topic, KEEP_NOTHING),
        3,
        "one unacknowledged message must retain all ledgers"
    );
    client.ack(positions[0], None).await;
    until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!(run_maintenance(&topic, KEEP_NOTHING), 1);
}

/// No client has used the topic since the broker started.
#[tokio::test(flavor = "multi_thread")]
async fn maintenance_runs_on_unloaded_topics() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let (name, id) = (topic.name().clone(), topic.core().id);
    three_ledgers(&topic).await;
    topic.create_subscription("s", SubscriptionStart::Earliest).await.unwrap();
    drop(topic);
    let harness = harness.restart().await;
    let ledgers = || harness.broker.context().log.ledgers(id).unwrap();
    let local = || ledgers().iter().map(|one| one.offloaded.map(|one| one.local)).collect::<Vec<_>>();

    let scope = PolicyScope::Topic(name.clone());
    let immediately = |policy: &mut OffloadPolicy| {
        *policy = OffloadPolicy {
            threshold_bytes: Some(0),
            deletion_lag_millis: Some(0),
            ..OffloadPolicy::default()
        }
    };
    harness.broker.change_offload_policy(scope, immediately).await.unwrap();
    assert_eq!(local(), [None; 3]);
    harness.broker.maintain_unloaded_topics().await;
    assert_eq!(local(), [Some(LocalCopy::Deleted), Some(LocalCopy::Deleted), None]);
    assert!(harness.broker.loaded().is_empty(), "the topic must be unloaded again");

    // Consumed ledgers are deleted.
    let mut client = Client::new(&harness.topic("t").await, SubscriptionType::Exclusive, 10).await;
    assert_eq!(client.read(6).await.len(), 6);
    until(&*harness.topic("t").await, |stats| stats.msg_backlog == 0).await;
    drop(client);
    harness.broker.maintain_unloaded_topics().await;
    assert_eq!(
        (harness.broker.loaded().len(), ledgers().len()),
        (1, 3),
        "a loaded topic must be left to its own maintenance"
    );
    let harness = harness.restart().await;
    harness.broker.maintain_unloaded_topics().await;
    assert_eq!(harness.broker.context().log.ledgers(id).unwrap().len(), 1);
    assert!(harness.broker.loaded().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_object_is_uploaded_again_before_the_local_copy_is_deleted() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let positions = three_ledgers(&topic).await;
    let core = topic.core();
    for ledger in [positions[0].ledger, positions[2].ledger] {
        core.context.offloads.store.offload(core.id, ledger, "t", &|_| true).unwrap();
    }
    let mut dirs = std::fs::read_dir(harness.dir.path.join(OFFLOAD_DIR)).unwrap();
    let objects = std::fs::read_dir(dirs.next().unwrap().unwrap().path()).unwrap();
    let first_prefix = format!("{}-{}-", core.id.0, positions[0].ledger);
    let mut objects = objects.map(|object| object.unwrap().path());
    let first = objects.find(|path| path.file_name().unwrap().to_str().unwrap().starts_with(&first_prefix));
    std::fs::write(first.unwrap(), "something else").unwrap();

    let immediately = |policy: &mut OffloadPolicy| policy.deletion_lag_millis = Some(0);
    harness
        .broker
        .change_offload_policy(PolicyScope::Topic(topic.name().clone()), immediately)
        .await
        .unwrap();
    let before = core.log.read(core.id, positions[0], 100, usize::MAX).unwrap();
    // One pass uploads the object again and one deletes the local copy. The policy change has already started
    // a pass.
    for _ in 0..2 {
        topic.auto_offload().await.unwrap();
        assert_eq!(core.log.read(core.id, positions[0], 100, usize::MAX).unwrap(), before);
    }
    let ledgers = core.log.ledgers(core.id).unwrap();
    let local: Vec<_> = ledgers.iter().map(|one| one.offloaded.map(|one| one.local)).collect();
    assert_eq!(local, [Some(LocalCopy::Deleted), Some(LocalCopy::Deleted), None]);
}

/// Sets the topic's offload policy and runs the work that is due. Returns the state of each offloaded
/// ledger's local copy.
async fn offload_with_policy(
    harness: &Harness,
    topic: &std::sync::Arc<Topic>,
    new_policy: OffloadPolicy,
) -> Vec<Option<LocalCopy>> {
    let scope = PolicyScope::Topic(topic.name().clone());
    harness.broker.change_offload_policy(scope, move |policy| *policy = new_policy).await.unwrap();
    topic.auto_offload().await.unwrap();
    let ledgers = topic.core().log.ledgers(topic.core().id).unwrap();
    ledgers.iter().map(|one| one.offloaded.map(|one| one.local)).collect()
}

/// `tests/tests/embedded/offload/policies.rs` checks that both happen once their time has elapsed.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_offloaded_or_deleted_early() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    topic.create_subscription("s", SubscriptionStart::Earliest).await.unwrap();
    three_ledgers(&topic).await;
    for (seconds, lag, closed) in [
        (3600, 3_600_000, None),
        (0, 3_600_000, Some(LocalCopy::Present)),
        (0, -1, Some(LocalCopy::Present)),
        (0, 0, Some(LocalCopy::Deleted)),
    ] {
        let policy = OffloadPolicy {
            threshold_seconds: Some(seconds),
            deletion_lag_millis: Some(lag),
            ..OffloadPolicy::default()
        };
        assert_eq!(offload_with_policy(&harness, &topic, policy).await, [closed, closed, None], "{policy:?}");
    }
}

//! Messages that were tried in vain too often: set aside, shown, let back in, dropped, and what a seek, a
//! restart and the end of their subscription make of them.

use std::sync::Arc;

use weir_filter::OnFailure;

use super::rig::*;
use crate::*;

const TRIES: u32 = 3;

async fn withholding(most: usize) -> (Rig, Arc<Topic>) {
    let rig = Rig::with(TRIES, most).await;
    rig.bind("t", OnFailure::Withhold).await;
    let topic = rig.topic("t").await;
    (rig, topic)
}

async fn rows(topic: &Topic) -> Vec<Quarantined> {
    topic.quarantined("s", None, usize::MAX).await.unwrap()
}

async fn places(topic: &Topic) -> Vec<(Position, u32)> {
    rows(topic).await.iter().map(|one| (one.place.position, one.place.index)).collect()
}

async fn until_set_aside(topic: &Topic, n: u64) -> SubscriptionStats {
    let stats = until(topic, |stats| stats.filter.quarantined_now == n && stats.msg_backlog == 0).await;
    until_rows_are_written(topic).await;
    stats
}

#[tokio::test(flavor = "multi_thread")]
async fn after_so_many_tries_a_message_is_set_aside_and_the_backlog_goes_on() {
    let (rig, topic) = withholding(100).await;
    let sent = [single("a"), single("bad0"), batch(&["b", "bad1", "c"]), sealed(), single("d")];
    let positions = publish(&topic, sent).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.read(3).await, ["a", "b", "c", "d"]);
    let stats = until_set_aside(&topic, 3).await;
    assert_eq!(client.consumer.mark_delete(), positions.last().copied(), "nothing is held back");
    assert_eq!((stats.filter.quarantined, stats.filter.withheld_now), (3, 0));
    assert_eq!(stats.filter.broke_withheld, 3);
    assert_eq!(rig.judged.times("bad0"), TRIES as usize);

    let found = rows(&topic).await;
    let expected = [(positions[1], 0), (positions[2], 1), (positions[3], 0)];
    assert_eq!(places(&topic).await, expected);
    let row = &found[1].row;
    assert_eq!((row.messages, row.times, row.kind.as_str()), (3, TRIES, "error"));
    assert_eq!((row.class.as_str(), row.version.as_str()), ("test.Words", env!("CARGO_PKG_VERSION")));
    assert!(row.reason.contains("returned an error") && row.since <= row.at, "{row:?}");
    let row = &found[2].row;
    assert_eq!((row.kind.as_str(), row.class.as_str()), ("unreadable", ""));
    assert!(row.reason.contains("sealed"), "{row:?}");
    let (one, entry) = topic.quarantined_of("s", positions[2], None).await.unwrap();
    assert_eq!((one.as_slice(), entry), (&found[1..2], Some(batch(&["b", "bad1", "c"]))));
    let first = topic.quarantined("s", None, 1).await.unwrap();
    assert_eq!(first, found[..1]);
    assert_eq!(topic.quarantined("s", Some(first[0].place), 5).await.unwrap(), found[1..]);
    drop((client, topic));

    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    assert_eq!(rows(&topic).await, found);
    until_set_aside(&topic, 3).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    publish(&topic, [single("e")]).await;
    assert_eq!(client.read(1).await, ["e"]);
    assert_eq!(*rig.judged.0.lock(), ["e"], "nobody asks about what is set aside");
}

#[tokio::test(flavor = "multi_thread")]
async fn released_messages_are_judged_again_by_what_is_in_force() {
    let (rig, topic) = withholding(100).await;
    rig.bind("t", OnFailure::Withhold).await;
    let positions = publish(&topic, [single("bad0"), batch(&["a", "bad1", "bad2"]), single("b")]).await;
    let mut client = Client::new(&topic, SubscriptionType::Shared, 100).await;
    assert_eq!(client.read(2).await, ["a", "b"]);
    until_set_aside(&topic, 3).await;
    // Nothing has changed: they come back here.
    assert_eq!(topic.release("s", WhichQuarantined::All).await.unwrap(), 3);
    until_set_aside(&topic, 3).await;
    assert_eq!(rig.judged.times("bad2"), 2 * TRIES as usize, "tried as often as before");
    assert_eq!(rows(&topic).await.len(), 3);

    rig.bind("t", OnFailure::Deliver).await;
    let these = WhichQuarantined::These(vec![(positions[1], Some(2)), (positions[1], Some(2))]);
    assert_eq!(topic.release("s", these).await.unwrap(), 1);
    let delivery = client.next().await;
    assert_eq!((is_alias(delivery.position), texts(&delivery.entry)), (true, vec!["bad2".to_owned()]));
    client.ack(positions[1], None).await;
    assert_eq!(client.consumer.mark_delete(), subscription::before(positions[1]));
    let stats = until(&topic, |_| true).await;
    assert_eq!((stats.msg_backlog, stats.filter.quarantined_now), (1, 2), "open, and not set aside");
    client.ack(delivery.position, None).await;
    until_set_aside(&topic, 2).await;
    assert_eq!(client.consumer.mark_delete(), Some(positions[2]));
    assert_eq!(places(&topic).await, [(positions[0], 0), (positions[1], 1)]);

    let unknown = WhichQuarantined::These(vec![(positions[0], None), (positions[2], None)]);
    let error = topic.release("s", unknown).await.unwrap_err();
    assert!(error.to_string().contains("is not in the quarantine of subscription s"), "{error}");
    assert_eq!(rows(&topic).await.len(), 2, "one is not there, so nothing is done");
    assert!(matches!(
        topic.release("x", WhichQuarantined::All).await,
        Err(BrokerError::SubscriptionNotFound(_))
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_released_and_not_read_survives_a_restart() {
    let (rig, topic) = withholding(100).await;
    let sent = [single("hole"), single("bad0"), batch(&["a", "bad1"]), single("bad2"), single("b")];
    let positions = publish(&topic, sent).await;
    let mut client = Client::new(&topic, SubscriptionType::Shared, 100).await;
    assert_eq!(client.next().await.position, positions[0]);
    assert_eq!(client.read(2).await, ["a", "b"]);
    until(&topic, |stats| stats.filter.quarantined_now == 3 && stats.msg_backlog == 1).await;
    until_rows_are_written(&topic).await;
    drop((client, topic));

    // Nothing has been read here: all that is known of them, the cursor says.
    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    let stats = until(&topic, |_| true).await;
    assert_eq!((stats.msg_backlog, stats.filter.quarantined_now), (1, 3));
    let these = WhichQuarantined::These(vec![(positions[1], None), (positions[2], Some(1))]);
    assert_eq!(topic.release("s", these).await.unwrap(), 2);
    let stats = until(&topic, |_| true).await;
    assert_eq!((stats.msg_backlog, stats.filter.quarantined_now), (3, 1));
    drop(topic);

    let rig = rig.restart().await;
    rig.bind("t", OnFailure::Deliver).await;
    let topic = rig.topic("t").await;
    assert_eq!(places(&topic).await, [(positions[3], 0)]);
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.read(3).await, ["hole", "bad0", "bad1"]);
    until_set_aside(&topic, 1).await;
    assert_eq!(client.consumer.mark_delete(), positions.last().copied());
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_messages_are_acknowledged_for_good() {
    let (rig, topic) = withholding(100).await;
    let positions = publish(&topic, [single("bad0"), batch(&["bad1", "bad2"]), single("bad3")]).await;
    let client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    until_set_aside(&topic, 4).await;
    let batched = WhichQuarantined::These(vec![(positions[1], None)]);
    assert_eq!(topic.drop_quarantined("s", batched).await.unwrap(), 2, "of an entry all");
    assert_eq!(topic.drop_quarantined("s", WhichQuarantined::All).await.unwrap(), 2);
    assert_eq!(topic.drop_quarantined("s", WhichQuarantined::All).await.unwrap(), 0);
    until_set_aside(&topic, 0).await;
    drop((client, topic));

    let rig = rig.restart().await;
    rig.bind("t", OnFailure::Deliver).await;
    let topic = rig.topic("t").await;
    until_set_aside(&topic, 0).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    publish(&topic, [single("new")]).await;
    assert_eq!(client.read(1).await, ["new"]);
    assert_eq!(rows(&topic).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seek_reopens_what_lies_behind_its_place_and_spares_the_rest() {
    let (rig, topic) = withholding(100).await;
    let sent = [single("bad0"), batch(&["a", "bad1"]), single("b"), single("bad2")];
    let positions = publish(&topic, sent).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.read(2).await, ["a", "b"]);
    until_set_aside(&topic, 3).await;
    client.consumer.seek(SeekTo::Position(positions[1])).await.unwrap();
    rig.bind("t", OnFailure::Deliver).await;
    client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.read(3).await, ["a", "bad1", "b", "bad2"], "they come by themselves");
    until_set_aside(&topic, 1).await;
    assert_eq!(places(&topic).await, [(positions[0], 0)], "and are not there twice");
    // Behind the last one: what is set aside waits for somebody's word all the same.
    client.consumer.seek(SeekTo::Latest).await.unwrap();
    until_set_aside(&topic, 1).await;
    drop((client, topic));
    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    assert_eq!(places(&topic).await, [(positions[0], 0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_left_of_a_subscription_or_a_topic_that_goes() {
    let (rig, topic) = withholding(100).await;
    let set_aside = async |topic: &Arc<Topic>| {
        publish(topic, [single("bad0")]).await;
        let client = Client::new(topic, SubscriptionType::Exclusive, 100).await;
        until_set_aside(topic, 1).await;
        client
    };
    set_aside(&topic).await.consumer.unsubscribe(false).await.unwrap();
    assert!(matches!(topic.quarantined("s", None, 1).await, Err(BrokerError::SubscriptionNotFound(_))));
    topic.create_subscription("s", Start::Latest).await.unwrap();
    assert_eq!(rows(&topic).await, [], "another one of that name");
    drop(set_aside(&topic).await);
    let name = topic.name().clone();
    drop(topic);
    rig.broker.delete_topic(&name, true).await.unwrap();
    let topic = rig.topic("t").await;
    topic.create_subscription("s", Start::Latest).await.unwrap();
    assert_eq!(rows(&topic).await, [], "another topic of that name");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quarantine_pauses_delivery_at_the_cursor_and_says_so() {
    let (rig, topic) = withholding(2).await;
    let positions = publish(&topic, ["bad0", "bad1", "bad2", "a"].map(single)).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.read(1).await, ["a"], "it was read before it was full");
    let full = until(&topic, |stats| stats.filter.quarantined_now == 2).await;
    assert_eq!(full.msg_backlog, 1);
    until(&topic, |stats| stats.filter.withheld_attempts > 3 * u64::from(TRIES)).await;
    publish(&topic, [single("b")]).await;
    let paused = until(&topic, |stats| stats.paused.is_some()).await;
    let reason = paused.paused.unwrap().reason;
    assert!(reason.contains("the quarantine is full with 2 messages (broker.max-quarantined)"), "{reason}");
    assert_eq!((paused.msg_backlog, paused.filter.quarantined_now, paused.filter.withheld_now), (2, 2, 1));
    assert_eq!(rig.broker.figures().paused_subscriptions, 1);
    // Room for one: the third is set aside at its next try, and delivery goes on.
    let first = WhichQuarantined::These(vec![(positions[0], None)]);
    assert_eq!(topic.drop_quarantined("s", first).await.unwrap(), 1);
    assert_eq!(client.read(1).await, ["b"]);
    let stats = until_set_aside(&topic, 2).await;
    assert_eq!((stats.paused, rig.broker.figures().quarantined_messages), (None, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn as_many_withheld_messages_as_may_be_pause_delivery_and_say_so() {
    let rig = Rig::new().await;
    rig.bind("t", OnFailure::Withhold).await;
    let topic = rig.topic("t").await;
    let most = rig.broker.options().max_withheld;
    // Some that work among them: the filter itself is not to blame.
    let sent = (0..most).flat_map(|n| [single(&format!("bad{n}")), single(&format!("no{n}"))]);
    publish(&topic, sent).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    until(&topic, |stats| stats.filter.withheld_now == most as u64).await;
    publish(&topic, [single("a")]).await;
    let paused = until(&topic, |stats| stats.paused.is_some()).await;
    let reason = paused.paused.unwrap().reason;
    assert!(reason.contains(&format!("{most} messages are withheld, as many as may be")), "{reason}");
    assert_eq!(paused.filter.quarantined_now, 0, "0 tries: nothing is ever set aside");
    rig.bind("t", OnFailure::Deliver).await;
    client.consumer.flow(10_000);
    let read = client.read(most + 1).await;
    assert!(read.contains(&"a".to_owned()));
    until(&topic, |stats| stats.msg_backlog == 0 && stats.paused.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_that_goes_with_its_consumers_sets_nothing_aside() {
    let (rig, topic) = withholding(100).await;
    publish(&topic, ["bad0", "a"].map(single)).await;
    let fleeting = ConsumerOptions { durable: false, ..options(SubscriptionType::Exclusive) };
    let mut client = Client::with(&topic, fleeting, 100).await;
    assert_eq!(client.read(1).await, ["a"]);
    until(&topic, |stats| stats.filter.withheld_attempts > 2 * u64::from(TRIES)).await;
    let stats = until(&topic, |_| true).await;
    assert_eq!((stats.msg_backlog, stats.filter.quarantined_now), (1, 0));
    assert_eq!(rows(&topic).await, []);
    drop((client, rig));
}

#[tokio::test(flavor = "multi_thread")]
async fn dozens_that_break_the_filter_again_do_not_make_it_rest() {
    let (_rig, topic) = withholding(100).await;
    publish(&topic, [single("a")]).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 1000).await;
    assert_eq!(client.read(1).await, ["a"]);
    // Together they are as many as what looks like a filter that breaks on everything; but there is nothing new.
    let bad: Vec<String> = (0..40).map(|n| format!("bad{n}")).collect();
    publish(&topic, [encode(b'B', 0, &bad)]).await;
    until_set_aside(&topic, 40).await;
    topic.release("s", WhichQuarantined::All).await.unwrap();
    publish(&topic, [single("b")]).await;
    assert_eq!(client.read(1).await, ["b"]);
    until_set_aside(&topic, 40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rest_what_is_new_is_tried_before_what_broke_the_filter() {
    let (rig, topic) = withholding(100).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 1000).await;
    for batch in 0..3 {
        let before = until(&topic, |_| true).await.filter.broke_withheld;
        let bad: Vec<String> = (0..12).map(|n| format!("bad{batch}.{n}")).collect();
        publish(&topic, [encode(b'B', 0, &bad)]).await;
        until(&topic, |stats| stats.filter.broke_withheld > before || stats.paused.is_some()).await;
        // A change of another binding lets nobody forget.
        rig.bind("other", OnFailure::Withhold).await;
    }
    let paused = until(&topic, |stats| stats.paused.is_some()).await;
    assert!(paused.paused.unwrap().reason.contains("breaks on every message"));
    publish(&topic, [single("a")]).await;
    assert_eq!(client.read(1).await, ["a"]);
    until_set_aside(&topic, 36).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledgement_of_something_later_is_not_about_what_is_released() {
    for restarted in [false, true] {
        let (mut rig, mut topic) = withholding(100).await;
        let sent = [single("hole"), single("bad0"), batch(&["a", "bad1"]), single("b")];
        let positions = publish(&topic, sent).await;
        let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
        assert_eq!(client.next().await.position, positions[0]);
        let batched = client.next().await.position;
        client.ack(batched, None).await;
        assert_eq!(client.next().await.position, positions[3]);
        until(&topic, |stats| stats.filter.quarantined_now == 2).await;
        until_rows_are_written(&topic).await;
        // Without a filter an acknowledgement is about all that it names.
        rig.broker.remove_binding(&Target::Topic(topic.name().clone()), Some("s")).await.unwrap();
        drop(client);
        if restarted {
            drop(topic);
            rig = rig.restart().await;
            topic = rig.topic("t").await;
        }
        // Nothing is sent to it yet.
        let mut client = Client::new(&topic, SubscriptionType::Exclusive, 0).await;
        let cumulative = async |client: &Client| {
            let ack = [Ack { position: positions[3], unacked: None, batch_size: None }];
            client.consumer.acknowledge(AckKind::Cumulative, &ack).await.unwrap();
        };
        if restarted {
            cumulative(&client).await;
            client.ack(batched, None).await;
            topic.release("s", WhichQuarantined::All).await.unwrap();
        } else {
            topic.release("s", WhichQuarantined::All).await.unwrap();
            cumulative(&client).await;
            client.ack(batched, None).await;
            client.ack(positions[1], None).await;
            let stats = until(&topic, |_| true).await;
            assert_eq!((stats.msg_backlog, stats.filter.quarantined_now), (2, 0));
        }
        client.consumer.flow(100);
        // What a client had from before, nobody knows: a filter may have kept any of it back.
        let expected: &[&str] = if restarted { &["hole", "bad0", "bad1", "b"] } else { &["bad0", "bad1"] };
        assert_eq!(client.read(expected.len()).await, expected, "restarted: {restarted}");
        until(&topic, |stats| stats.msg_backlog == 0).await;
        drop((client, topic, rig));
    }
}

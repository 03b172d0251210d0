//! Chunked message tests. Each chunk's text consists of the prefix that the filter reads, `|`, the message
//! name and the chunk number: `no|a 1/2`.

use bytes::Bytes;
use weir_filter::OnFailure;
use weir_types::SeekTo;

use weir_filter::Target;
use weir_pipeline::FilterStats;

use super::harness::*;
use crate::clock::millis;
use crate::*;

fn chunk(text: impl AsRef<str>) -> Bytes {
    encode(b'P', millis(std::time::SystemTime::now()), &[text])
}

async fn next(client: &mut Client) -> String {
    texts(&client.next().await.entry).remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn all_chunks_of_a_message_go_to_one_consumer() {
    const MESSAGES: usize = 30;
    const CHUNKS: usize = 4;
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let (tx, mut rx) = tokio::sync::mpsc::unbounded_channel();
    for consumer in 0..3 {
        let mut client = Client::new(&topic, SubscriptionType::Shared, 1000).await;
        let tx = tx.clone();
        tokio::spawn(async move {
            // Runs until the test drops the receiver.
            while tx.send((consumer, client.read(1).await.remove(0))).is_ok() {}
        });
    }
    // Interleave the chunks of three messages at a time, as concurrent producers would.
    let interleaved = (0..MESSAGES).step_by(3).flat_map(|first| {
        (1..=CHUNKS).flat_map(move |number| (first..first + 3).map(move |message| (message, number)))
    });
    publish(&topic, interleaved.map(|(message, number)| chunk(format!("|{message} {number}/{CHUNKS}"))))
        .await;
    let mut got: [Vec<String>; 3] = Default::default();
    for _ in 0..MESSAGES * CHUNKS {
        let (consumer, text) = rx.recv().await.unwrap();
        got[consumer].push(text);
    }
    assert!(got.iter().all(|texts| !texts.is_empty()), "every consumer must receive some messages: {got:?}");
    for message in 0..MESSAGES {
        let message_chunks = |texts: &Vec<String>| -> Vec<String> {
            texts.iter().filter(|text| text.starts_with(&format!("|{message} "))).cloned().collect()
        };
        let whole: Vec<String> = (1..=CHUNKS).map(|number| format!("|{message} {number}/{CHUNKS}")).collect();
        let holders: Vec<Vec<String>> =
            got.iter().map(message_chunks).filter(|message_chunks| !message_chunks.is_empty()).collect();
        assert_eq!(holders, [whole]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn chunk_waits_for_its_consumer_without_blocking_others() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let mut slow = Client::new(&topic, SubscriptionType::Shared, 1).await;
    let mut other = Client::new(&topic, SubscriptionType::Shared, 0).await;
    publish(&topic, ["|a 1/3", "|a 2/3"].map(chunk)).await;
    assert_eq!(next(&mut slow).await, "|a 1/3");
    other.consumer.flow(10);
    publish(&topic, [single("x"), chunk("|a 3/3"), single("y")]).await;
    assert_eq!(other.read(2).await, ["x", "y"]);
    slow.consumer.flow(1);
    assert_eq!(next(&mut slow).await, "|a 2/3");
    slow.consumer.flow(1);
    assert_eq!(next(&mut slow).await, "|a 3/3");
    // The consumer acknowledged no chunk, so the entire message goes to the next consumer.
    drop(slow);
    assert_eq!(other.read(3).await, ["|a 1/3", "|a 2/3", "|a 3/3"]);
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_message_stays_with_its_consumer_when_the_key_moves() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let named = |name: &str, ranges: Option<KeyRanges>| ConsumerOptions {
        consumer_name: name.to_owned(),
        key_ranges: ranges,
        ..options(SubscriptionType::KeyShared)
    };
    let mut first = Client::with(&topic, named("a", None), 100).await;
    // The key is the last character.
    publish(&topic, (0..10).map(|key| chunk(format!("|{key} 1/22{key}")))).await;
    for _ in 0..10 {
        next(&mut first).await;
    }
    let mut second = Client::with(&topic, named("b", None), 100).await;
    publish(&topic, (0..10).map(|key| chunk(format!("|{key} 2/22{key}")))).await;
    for key in 0..10 {
        assert_eq!(next(&mut first).await, format!("|{key} 2/22{key}"));
    }
    drop(first);
    let mut all: Vec<String> = second.read(20).await;
    all.sort();
    assert_eq!(all.len(), 20);
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verdict_on_the_first_chunk_applies_to_all_chunks() {
    let (_harness, topic) = filtered(OnFailure::Withhold).await;
    let chunks = ["no|a 1/3", "|b 1/2", "|a 2/3", "no|b 2/2", "|d 2/2", "later|c 1/2", "|a 3/3", "no|c 2/2"];
    publish(&topic, chunks.map(chunk)).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    // The first chunk of `d` was never published.
    assert_eq!(client.read(5).await, ["|b 1/2", "no|b 2/2", "|d 2/2", "later|c 1/2", "no|c 2/2"]);
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    let FilterStats { processed, accepted, rejected, rescheduled, .. } = stats.filter;
    assert_eq!(
        (processed, accepted, rejected, rescheduled),
        (5, 3, 1, 1),
        "a chunked message must count once"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_analysis_and_replay_handle_whole_messages() {
    let (_harness, topic) = filtered(OnFailure::Withhold).await;
    let chunks = ["no|a 1/3", "|b 1/2", "|a 2/3", "no|b 2/2", "later|c 1/2", "|a 3/3", "no|c 2/2", "|d 2/2"];
    publish(&topic, chunks.map(chunk)).await;
    topic.create_subscription("s", SubscriptionStart::Earliest).await.unwrap();
    let analysis = topic.analyze_backlog("s", None).await.unwrap();
    let entry_counts = [
        analysis.filter_accepted_entries,
        analysis.filter_rejected_entries,
        analysis.filter_rescheduled_entries,
    ];
    assert_eq!(entry_counts, [3, 3, 2], "{analysis:?}");
    let mut replay = topic.replay(None, SeekTo::Earliest).await.unwrap();
    let replayed = replay.read().unwrap().unwrap();
    assert_eq!(
        (replayed.messages(), replay.unreadable()),
        (3, 0),
        "each message must be replayed once, except the incomplete `d`"
    );
}

/// A time slice ends, or the chain pauses, between a message's first and last chunk.
#[tokio::test(flavor = "multi_thread")]
async fn last_chunk_follows_the_first_verdict_when_read_again() {
    let (_harness, topic) = filtered(OnFailure::Withhold).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 1000).await;
    let slow = (0..100).map(|n| single(&format!("slow{n}")));
    let (first, last) = (["|a 1/2", "no|b 1/2"].map(chunk), ["no|a 2/2", "|b 2/2", "yes|c 1/1"].map(chunk));
    publish(&topic, first.into_iter().chain(slow).chain(last)).await;
    let mut got = client.read(103).await;
    // The first chunk is delivered as soon as its message is complete.
    let first = got
        .iter()
        .position(|text| text == "|a 1/2")
        .expect("the first chunk should be delivered before the last");
    got.remove(first);
    assert_eq!(got.split_off(100), ["no|a 2/2", "yes|c 1/1"]);
}

/// A producer without deduplication restarts its sequence ids, and therefore reuses the names of its chunked
/// messages.
#[tokio::test(flavor = "multi_thread")]
async fn message_that_reuses_a_name_is_evaluated_again() {
    let (_harness, topic) = filtered(OnFailure::Withhold).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    publish(&topic, ["no|a 1/3", "|a 1/2", "|a 2/2", "no|a 1/2", "|a 2/2", "|b 1/1"].map(chunk)).await;
    assert_eq!(client.read(3).await, ["|a 1/2", "|a 2/2", "|b 1/1"]);
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_message_is_quarantined_as_a_whole() {
    let harness = Harness::with(1, 100).await;
    harness.bind("t", OnFailure::Withhold);
    let topic = harness.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    publish(&topic, ["bad|a 1/3", "|a 2/3", "|a 3/3", "|b 1/1"].map(chunk)).await;
    assert_eq!(client.read(1).await, ["|b 1/1"]);
    let stats = until(&topic, |stats| stats.filter.quarantined_now == 3).await;
    assert_eq!(stats.msg_backlog, 0);
}

/// A client discards a message whose chunks arrive minutes apart.
#[tokio::test(flavor = "multi_thread")]
async fn all_chunks_are_delivered_when_the_first_is_delivered_early() {
    let (harness, topic) = filtered(OnFailure::Withhold).await;
    let chunks = ["tomorrow|a 1/3", "|a 2/3", "|a 3/3"];
    publish(&topic, chunks.map(chunk)).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    until(&topic, |stats| stats.filter.rescheduled_now == 3).await;
    harness.remove_binding(&Target::Topic(topic.name().clone()), Some("s"));
    assert_eq!(client.read(3).await, chunks);
}

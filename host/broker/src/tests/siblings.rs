//! Decoded cache tests: subscriptions of one topic that evaluate the same entries share the work of decoding
//! them and extracting their fields.

use std::sync::Arc;

use weir_extension::Field;
use weir_filter::OnFailure;

use super::rig::*;
use crate::*;

/// Creates a topic with three subscriptions. The filter `class` has evaluated one message for each, and no
/// consumer has permits left.
async fn siblings(rig: &Rig, name: &str, class: &str) -> (Arc<Topic>, Vec<Client>) {
    let topic = rig.topic(name).await;
    let of_all = Binding { subscription: None, ..binding(name, class, OnFailure::Discard) };
    rig.broker.put_binding(of_all).await.unwrap();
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
async fn each_gets(clients: &mut [Client], entries: usize, texts: &[impl AsRef<str>]) {
    for client in clients {
        client.consumer.flow(100_000);
        assert_eq!(client.read(entries).await, texts.iter().map(AsRef::as_ref).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_entries_and_batches_are_decoded_once() {
    let rig = Rig::new().await;
    for name in ["t", "u"] {
        let (topic, mut clients) = siblings(&rig, name, "test.Words").await;
        let before = rig.open.times();
        publish(&topic, [batch(&["no", name]), batch(&["last", "no"]), packed("alone")]).await;
        each_gets(&mut clients, 3, &[name, "last", "alone"]).await;
        assert_eq!((rig.open.times() - before, rig.judged.times(name)), (3, 3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_of_a_batch_are_extracted_once() {
    let rig = Rig::new().await;
    let topic = rig.topic("t").await;
    let (position, core) = (publish(&topic, [batch(&["yes"; 50])]).await[0], topic.core());
    let entry = core.log.lend(core.id, position, 1, 0).unwrap().remove(0);
    for _subscription in &[core.sharers.clone(), core.sharers.clone()] {
        let opened = core.open(&entry).unwrap();
        let mut view = Messages::new([Field::Property("region".into()), Field::Topic, Field::Key].into());
        opened.view(&core.name, &mut view);
        assert_eq!([1, 2].map(|column| view.text(49, column)), [Some(core.name.as_str()), Some("yes")]);
    }
    assert_eq!(*rig.open.1.lock(), 1);
}

/// Enough messages are filtered out to trigger read-ahead. The two topics have the same positions.
#[tokio::test(flavor = "multi_thread")]
async fn unbatched_messages_are_decoded_once() {
    const N: usize = 10_000;
    let rig = Rig::new().await;
    for name in ["t", "u"] {
        let (topic, mut clients) = siblings(&rig, name, "test.Keys").await;
        let texts = (1..=N).map(|n| if n % 100 == 0 { format!("{name}{n}") } else { format!("no{n}") });
        let wanted: Vec<String> = texts.clone().filter(|text| text.starts_with(name)).collect();
        let before = rig.open.times();
        // Include batches of one message, as a batching producer sends at a low rate.
        publish(&topic, texts.map(|text| if text.ends_with("00") { batch(&[&text]) } else { single(&text) }))
            .await;
        each_gets(&mut clients, wanted.len(), &wanted).await;
        // Each subscription may decode the entries at the boundaries of a read separately.
        let opened = rig.open.times() - before;
        assert!((N..N * 3 / 2).contains(&opened), "{N} entries were opened {opened} times");
    }
}

/// Entries that cannot be part of a run occur at many offsets, which shifts runs across the boundaries of
/// filter calls.
#[tokio::test(flavor = "multi_thread")]
async fn runs_are_split_around_entries_of_other_kinds() {
    let rig = Rig::new().await;
    let (topic, mut clients) = siblings(&rig, "t", "test.Keys").await;
    let (mut entries, mut wanted) = (Vec::new(), Vec::new());
    for n in 1..=9_000 {
        let text = if n % 30 == 0 { n.to_string() } else { format!("no{n}") };
        entries.push(match n {
            _ if n % 151 == 0 => batch(&[&["no"; 900][..], &[&text]].concat()),
            _ if n % 450 == 0 => packed(&text),
            _ if n % 701 == 0 => single(&format!("no{}", "long".repeat(1000))),
            _ if n % 997 == 0 => single("bad"),
            _ => single(&text),
        });
        wanted.extend((n % 30 == 0).then_some(text));
    }
    publish(&topic, entries).await;
    each_gets(&mut clients, wanted.len(), &wanted).await;
    assert_eq!(rig.judged.times("no8999"), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn run_records_its_batches_and_a_failed_run_is_not_retried() {
    let rig = Rig::new().await;
    let topic = rig.topic("t").await;
    let entries = (0..80).map(|n| match n {
        7 => batch(&["one"]),
        79 => packed("packed"),
        _ => single("plain"),
    });
    let (first, core) = (publish(&topic, entries).await[0], topic.core());
    let entries = core.log.lend(core.id, first, 80, usize::MAX).unwrap();
    let _subscriptions = [core.sharers.clone(), core.sharers.clone()];
    for _ in 0..2 {
        let run = core.run(&entries[..40].iter(), &[Field::Key]).unwrap();
        assert!(run.entries().map(|entry| entry.is_batch()).eq((0..40).map(|n| n == 7)));
        assert!(core.run(&entries[40..].iter(), &[Field::Key]).is_none());
        assert_eq!(rig.open.times(), 79);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_without_consumers_do_not_count_as_sharers() {
    let rig = Rig::new().await;
    let (topic, mut clients) = siblings(&rig, "t", "test.Keys").await;
    assert!(topic.core().shares());
    clients.truncate(1);
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while topic.core().shares() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "subscriptions without consumers still count as sharers"
        );
        tokio::task::yield_now().await;
    }
}

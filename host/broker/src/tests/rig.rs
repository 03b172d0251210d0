//! Test harness: a broker in a temporary directory, a test entry format and a test filter.
//!
//! An entry starts with its kind: `S` single, `D` delayed, `B` batch, `Z` compressed, `P` chunk or `X` sealed
//! (unreadable). Eight bytes follow with the publish time, or the delivery time of a delayed entry. Each
//! message is then a length (four bytes, big-endian) and a text, which is both its payload and its key. An
//! entry with the text `huge` reports a decompressed size of 4 MiB.
//!
//! The filter `test.Words` decides by the prefix of the text:
//!
//! | Prefix | Result |
//! | --- | --- |
//! | `no` | Filtered out |
//! | `later` | Rescheduled on the first evaluation |
//! | `never` | Always rescheduled, without a delay |
//! | `tomorrow` | Rescheduled by a day |
//! | `bad` | Always fails |
//! | `sick` | Fails on the first evaluation |
//! | `hang` | Hangs until the test unblocks the filter |
//! | `slow` | Takes `SLOW_EVALUATION_TIME`; a call with `SLOW_LIMIT` or more misses its deadline |
//! | any other | Accepted |

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::{Condvar, Mutex};
use tempfile::TempDir;
use weir_extension::{
    Broke, BrokeKind, Builtin, Cell, ClassName, Delay, Extensions, Field, MessageFilter, Verdict,
};
use weir_filter::{FilterRef, OnFailure, Origin};
use weir_store::Options;

use super::offering::regions;
use crate::budget::Budget;
use crate::subscription::Steps;
use crate::*;

/// Timeout for every wait. It is far longer than any step takes, so reaching it is a failure.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// Evaluation time of one `slow…` message, and the number of them at which a call misses its deadline.
const SLOW: Duration = Duration::from_millis(10);
const TOO_MANY: usize = 20;

/// Reschedule delay of `later…` messages, and the initial backoff for withheld messages.
const PAUSE_MILLIS: u32 = 20;
pub(super) const PAUSE: Duration = Duration::from_millis(PAUSE_MILLIS as u64);

/// Offload directory, within the store's directory.
pub(super) const OBJECTS: &str = "objects";

pub(super) const MASKED: PartialBatches = PartialBatches::Masked { counts_empty_slots: true };

pub(super) const ALL_KINDS: &[SubscriptionType] = &[
    SubscriptionType::Exclusive,
    SubscriptionType::Failover,
    SubscriptionType::Shared,
    SubscriptionType::KeyShared,
];

pub(super) fn single(text: &str) -> Bytes {
    encode(b'S', 0, &[text])
}

pub(super) fn batch(texts: &[&str]) -> Bytes {
    encode(b'B', 0, texts)
}

pub(super) fn packed(text: &str) -> Bytes {
    encode(b'Z', 0, &[text])
}

pub(super) fn sealed() -> Bytes {
    encode(b'X', 0, &["secret"])
}

pub(super) fn encode(kind: u8, time: u64, texts: &[impl AsRef<str>]) -> Bytes {
    let mut entry = BytesMut::new();
    entry.put_u8(kind);
    entry.put_u64(time);
    for text in texts {
        let text = text.as_ref();
        entry.put_u32(u32::try_from(text.len()).unwrap());
        entry.put_slice(text.as_bytes());
    }
    entry.freeze()
}

/// Returns the texts of an entry.
pub(super) fn texts(entry: &Bytes) -> Vec<String> {
    let mut rest = &entry[9..];
    let mut texts = Vec::new();
    while let Some((length, tail)) = rest.split_at_checked(4) {
        let length = u32::from_be_bytes(length.try_into().unwrap()) as usize;
        texts.push(String::from_utf8(tail[..length].to_vec()).unwrap());
        rest = &tail[length..];
    }
    texts
}

/// Returns the texts that a client passes to the application, and their indexes in the delivered entry.
pub(super) fn shown(delivery: &Delivery) -> (Vec<String>, Vec<u32>) {
    let all = (0..).zip(texts(&delivery.entry));
    let is_shown = |index: &u32| delivery.left.as_ref().is_none_or(|left| left.contains(index));
    all.filter(|(index, _)| is_shown(index)).map(|(index, text)| (text, index)).unzip()
}

/// Decoder counters. The first field holds the current, peak and total number of opened entries. The second
/// counts property lookups.
#[derive(Default)]
pub(super) struct OpenNow(Mutex<(usize, usize, usize)>, pub Mutex<usize>);

impl OpenNow {
    pub(super) fn most(&self) -> usize {
        self.0.lock().1
    }

    pub(super) fn times(&self) -> usize {
        self.0.lock().2
    }

    fn opened(&self) {
        let mut open = self.0.lock();
        open.0 += 1;
        open.2 += 1;
        open.1 = open.1.max(open.0);
    }
}

struct Protocol {
    open: Arc<OpenNow>,
}

struct Opened {
    kind: u8,
    payloads: Vec<Bytes>,
    open: Arc<OpenNow>,
}

impl Drop for Opened {
    fn drop(&mut self) {
        self.open.0.lock().0 -= 1;
    }
}

impl EntryDecoder for Protocol {
    fn open(&self, entry: &Bytes) -> Result<Box<dyn OpenedEntry>, DecodeError> {
        match entry[0] {
            b'X' => Err(DecodeError("it is sealed".to_owned())),
            kind => {
                self.open.opened();
                let payloads = texts(entry).into_iter().map(Bytes::from).collect();
                Ok(Box::new(Opened { kind, payloads, open: Arc::clone(&self.open) }))
            }
        }
    }

    fn open_ahead(&self, entry: &Bytes) -> Option<Box<dyn OpenedEntry>> {
        if entry[0] == b'Z' || texts(entry).len() > 1 { None } else { self.open(entry).ok() }
    }

    fn open_whole(&self, first: &Bytes, others: &[Bytes]) -> Result<Box<dyn OpenedEntry>, DecodeError> {
        let all = std::iter::once(first).chain(others).flat_map(texts).collect::<Vec<_>>().join("+");
        self.open(&encode(b'S', 0, &[all]))
    }

    fn publish_time(&self, entry: &Bytes) -> Result<u64, DecodeError> {
        Ok(u64::from_be_bytes(entry[1..9].try_into().unwrap()))
    }

    /// A chunk's text has the form `…|a 1/3`: the first of three chunks of message `a`.
    fn head(&self, entry: &Bytes) -> Head {
        let deliver_at = (entry[0] == b'D').then(|| u64::from_be_bytes(entry[1..9].try_into().unwrap()));
        let piece = (entry[0] == b'P').then(|| {
            let text = texts(entry).remove(0);
            let (message, piece) = text.split_once('|').unwrap().1.split_once(' ').unwrap();
            let (nth, all) = piece.split_once('/').unwrap();
            let message = message.bytes().fold(0, |hash, byte| hash << 8 | MessageHash::from(byte));
            Piece { message, is_first: nth == "1", is_last: nth == all }
        });
        Head { deliver_at, piece }
    }

    /// Parses `producer:7`, or `producer:7…` for any chunk but the last.
    fn sequence(&self, entry: &Bytes) -> Option<(String, Sequence)> {
        let texts = texts(entry);
        let (producer, number) = texts.last()?.split_once(':')?;
        let (number, is_whole) = number.strip_suffix('…').map_or((number, true), |number| (number, false));
        Some((producer.to_owned(), Sequence { last: number.parse().ok()?, is_whole }))
    }

    /// Returns the last byte of the first text.
    fn key(&self, entry: &Bytes) -> KeyHash {
        texts(entry)[0].bytes().last().map_or(0, KeyHash::from)
    }
}

impl OpenedEntry for Opened {
    fn len(&self) -> usize {
        self.payloads.len()
    }

    fn unpacked_bytes(&self) -> usize {
        if self.payloads[0] == "huge" { 4 << 20 } else { self.payloads.iter().map(Bytes::len).sum() }
    }

    fn is_batch(&self) -> bool {
        self.kind == b'B'
    }

    fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>) {
        *self.open.1.lock() += usize::from(messages.reads_properties());
        for payload in &self.payloads {
            let mut row = messages.row();
            row.text(&Field::Topic, topic.as_str());
            row.text(&Field::Key, std::str::from_utf8(payload).unwrap());
            row.payload(payload);
        }
    }

    fn keep(&self, keep: &[bool]) -> Result<Bytes, DecodeError> {
        assert_eq!((keep.len(), self.kind), (self.payloads.len(), b'B'));
        let kept = self.payloads.iter().zip(keep).filter(|(_, keep)| **keep);
        let texts: Vec<&str> = kept.map(|(text, _)| std::str::from_utf8(text).unwrap()).collect();
        Ok(batch(&texts))
    }

    fn mask(&self, keep: &[bool], padding: usize) -> Result<Bytes, DecodeError> {
        assert_eq!((keep.len(), self.kind), (self.payloads.len(), b'B'));
        let slots = self.payloads.iter().zip(keep);
        let slots = slots.map(|(text, keep)| if *keep { std::str::from_utf8(text).unwrap() } else { "" });
        Ok(batch(&slots.chain(std::iter::repeat_n("", padding)).collect::<Vec<_>>()))
    }
}

/// The evaluated texts, in evaluation order.
#[derive(Default)]
pub(super) struct Judged(pub Mutex<Vec<String>>, Gate);

/// Blocks the filter on `hang…` messages until it is opened.
#[derive(Default)]
struct Gate {
    is_open: Mutex<bool>,
    opened: Condvar,
}

impl Judged {
    /// Unblocks all hanging calls and stops further calls from hanging.
    pub(super) fn let_go(&self) {
        *self.1.is_open.lock() = true;
        self.1.opened.notify_all();
    }

    fn hold(&self) {
        self.1.opened.wait_while(&mut self.1.is_open.lock(), |is_open| !*is_open);
    }

    pub(super) fn times(&self, text: &str) -> usize {
        self.0.lock().iter().filter(|judged| *judged == text).count()
    }
}

struct Words {
    judged: Arc<Judged>,
    seen: Arc<Mutex<HashMap<String, u32>>>,
}

impl MessageFilter for Words {
    fn judge(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), Broke> {
        let text = |row: &u32| match messages.cell(*row, 0) {
            Cell::Bytes(payload) => std::str::from_utf8(payload).unwrap(),
            Cell::Text(key) => key,
            other => panic!("{other:?}"),
        };
        let slow = rows.iter().map(text).filter(|text| text.starts_with("slow")).count();
        if slow >= TOO_MANY {
            return Err(Broke {
                kind: BrokeKind::Deadline,
                reason: "too many slow messages in one call".to_owned(),
            });
        }
        #[expect(clippy::disallowed_methods, reason = "simulates a slow filter")]
        std::thread::sleep(SLOW * u32::try_from(slow).unwrap());
        for text in rows.iter().map(text) {
            self.judged.0.lock().push(text.to_owned());
            let mut seen = self.seen.lock();
            let before = seen.entry(text.to_owned()).or_insert(0);
            *before += 1;
            let first = *before == 1;
            verdicts.push(match text {
                _ if text.starts_with("no") => Verdict::Reject,
                _ if text.starts_with("later") && first => {
                    Verdict::Reschedule(Delay::from_millis(PAUSE_MILLIS))
                }
                _ if text.starts_with("never") => Verdict::Reschedule(Delay::from_millis(0)),
                _ if text.starts_with("tomorrow") => Verdict::Reschedule(Delay::from_millis(86_400_000)),
                _ if text.starts_with("hang") => {
                    drop(seen);
                    self.judged.hold();
                    Verdict::Accept
                }
                _ if text.starts_with("bad") || (text.starts_with("sick") && first) => Verdict::Broke,
                _ => Verdict::Accept,
            });
        }
        Ok(())
    }
}

/// A data directory, deleted on drop if `_owner` is set.
pub(super) struct Folder {
    pub path: PathBuf,
    pub _owner: Option<TempDir>,
}

impl Folder {
    pub(super) fn new() -> Self {
        let owner = tempfile::tempdir().unwrap();
        Self { path: owner.path().to_owned(), _owner: Some(owner) }
    }
}

pub(super) struct Rig {
    pub extensions: Arc<Extensions>,
    pub bindings: Arc<Bindings>,
    pub index: Arc<Index>,
    pub judged: Arc<Judged>,
    pub open: Arc<OpenNow>,
    pub broker: Arc<Broker>,
    // Declared last, so that the directory is deleted after everything that uses it is dropped.
    pub folder: Folder,
}

impl Rig {
    /// Starts a broker with the quarantine disabled.
    pub(super) async fn new() -> Self {
        Self::with(0, 100_000).await
    }

    /// Starts a broker that quarantines a message after `quarantine_after` attempts, up to `max_quarantined`
    /// messages.
    pub(super) async fn with(quarantine_after: u32, max_quarantined: usize) -> Self {
        Self::open(Folder::new(), quarantine_after, max_quarantined, Steps::none()).await
    }

    /// Starts a broker that treats a filter call as hung after one second.
    pub(super) async fn impatient() -> Self {
        let workers = Workers::held_after(2, Duration::from_secs(1));
        Self::open_with(Folder::new(), 0, 100_000, Steps::none(), workers).await
    }

    /// Starts a broker with a single filter worker.
    pub(super) async fn with_one_thread() -> Self {
        let workers = Workers::held_after(1, Duration::from_secs(3600));
        Self::open_with(Folder::new(), 0, 100_000, Steps::none(), workers).await
    }

    /// Starts a broker on `dir` as soon as the previous broker has released it.
    pub(super) async fn open(
        folder: Folder,
        quarantine_after: u32,
        max_quarantined: usize,
        steps: Steps,
    ) -> Self {
        Self::open_with(folder, quarantine_after, max_quarantined, steps, Workers::new(2)).await
    }

    async fn open_with(
        folder: Folder,
        quarantine_after: u32,
        max_quarantined: usize,
        steps: Steps,
        workers: Workers,
    ) -> Self {
        let store = open_store(&folder.path).await;
        let objects = folder.path.join(OBJECTS).display().to_string().parse().unwrap();
        store.offload_to(&objects, &[], weir_store::OffloadOptions::default()).unwrap();
        let judged = Arc::new(Judged::default());
        let keys = words_in(Field::Key, "test.Keys", &judged);
        let extensions = Extensions::with_builtins(vec![
            words(&judged),
            keys,
            regions(Field::Payload, "test.Regions", &judged),
            regions(Field::Key, "test.KeyRegions", &judged),
        ]);
        let bindings = Arc::new(Bindings::new(Arc::clone(&extensions)));
        let index = Arc::new(Index::default());
        let options = BrokerOptions {
            withhold_first_pause: PAUSE,
            withhold_longest_pause: PAUSE * 4,
            max_message_size: 1024 * 1024,
            quarantine_after,
            max_quarantined,
            ..BrokerOptions::default()
        };
        let workers = Arc::new(workers);
        let open = Arc::new(OpenNow::default());
        let broker = Broker::open_with(
            &store,
            Arc::clone(&index),
            Arc::clone(&bindings),
            workers,
            Arc::new(Protocol { open: Arc::clone(&open) }),
            options,
            steps,
        );
        Self { extensions, bindings, index, judged, open, broker: broker.unwrap(), folder }
    }

    /// Restarts the broker without a graceful shutdown, as after `kill -9`.
    pub(super) async fn restart(self) -> Self {
        let Self { folder, broker, .. } = self;
        let (after, most) = (broker.options().quarantine_after, broker.options().max_quarantined);
        drop(broker);
        Self::open(folder, after, most, Steps::none()).await
    }

    pub(super) async fn topic(&self, name: &str) -> Arc<Topic> {
        self.broker.topic(&TopicName::new(name).unwrap(), true).await.unwrap()
    }

    pub(super) async fn bind(&self, topic: &str, on_failure: OnFailure) {
        self.broker.put_binding(binding(topic, "test.Words", on_failure)).await.unwrap();
    }
}

/// Creates the topic `t` with `test.Words` bound to its subscription `s`.
pub(super) async fn filtered(on_failure: OnFailure) -> (Rig, Arc<Topic>) {
    let rig = Rig::new().await;
    rig.bind("t", on_failure).await;
    let topic = rig.topic("t").await;
    (rig, topic)
}

pub(super) fn binding(topic: &str, class: &str, on_failure: OnFailure) -> Binding {
    Binding {
        target: Target::Topic(TopicName::new(topic).unwrap()),
        subscription: Some("s".to_owned()),
        filters: vec![FilterRef { class: ClassName::new(class).unwrap(), config: None }],
        on_failure,
        origin: Origin::Rest,
    }
}

/// Creates the filter `test.Words`, described in the module comment.
pub(super) fn words(judged: &Arc<Judged>) -> Builtin {
    words_in(Field::Payload, "test.Words", judged)
}

/// Creates the same filter under another class name, reading the text from `field`.
fn words_in(field: Field, class: &str, judged: &Arc<Judged>) -> Builtin {
    let (judged, seen) = (Arc::clone(judged), Arc::default());
    Builtin::filter(ClassName::new(class).unwrap(), vec![field], move |_| {
        Ok(Box::new(Words { judged: Arc::clone(&judged), seen: Arc::clone(&seen) }))
    })
}

async fn open_store(folder: &Path) -> Store {
    let opening = async {
        loop {
            match Store::open(folder, Options::default()) {
                Ok((store, _)) => return store,
                Err(StoreError::InUse { .. }) => tokio::task::yield_now().await,
                Err(other) => panic!("{other}"),
            }
        }
    };
    tokio::time::timeout(PATIENCE, opening).await.expect("the previous broker should release the directory")
}

/// Waits until the stats of subscription `s` satisfy `check`.
pub(super) async fn until(topic: &Topic, check: impl Fn(&SubscriptionStats) -> bool) -> SubscriptionStats {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        let stats = topic.stats().await.unwrap().subscriptions.remove("s").unwrap();
        if check(&stats) {
            return stats;
        }
        assert!(
            tokio::time::Instant::now() < deadline,
            "timed out waiting for the expected stats: {stats:#?}"
        );
        tokio::task::yield_now().await;
    }
}

/// Waits until all quarantine rows of subscription `s` are persisted.
pub(super) async fn until_rows_are_written(topic: &Topic) {
    let subscription = topic.subscription("s").unwrap();
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !subscription.window.lock().unwritten_rows().is_empty() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "timed out waiting for the quarantine rows to be persisted"
        );
        tokio::task::yield_now().await;
    }
}

pub(super) async fn publish(topic: &Arc<Topic>, entries: impl IntoIterator<Item = Bytes>) -> Vec<Position> {
    let producer = topic.add_producer(None, BTreeMap::new()).unwrap();
    let appended: Vec<_> = entries
        .into_iter()
        .map(|entry| {
            let messages = u32::try_from(texts(&entry).len()).unwrap();
            producer.publish(entry, messages)
        })
        .collect();
    let mut positions = Vec::new();
    for one in appended {
        positions.push(one.await.unwrap().position.expect("the entry should not be a duplicate"));
    }
    positions
}

/// Returns the options of a consumer on its own connection, with an unlimited delivery budget.
pub(super) fn options(kind: SubscriptionType) -> ConsumerOptions {
    ConsumerOptions {
        subscription: "s".to_owned(),
        kind,
        start: Start::Earliest,
        durable: true,
        create: true,
        consumer_name: "c".to_owned(),
        metadata: BTreeMap::new(),
        subscription_properties: BTreeMap::new(),
        any_schema: false,
        priority: 0,
        key_ranges: None,
        consumer_epoch: None,
        partial_batches: PartialBatches::Rewritten,
        leaves_batches_open: false,
        origin: ClientOrigin::default(),
        share: Budget::new(usize::MAX, usize::MAX, 1 << 20).share(),
    }
}

/// A consumer and its stream of deliveries.
pub(super) struct Client {
    pub consumer: Consumer,
    pub deliveries: Deliveries,
}

impl Client {
    pub(super) async fn new(topic: &Arc<Topic>, kind: SubscriptionType, permits: u32) -> Self {
        Self::with(topic, options(kind), permits).await
    }

    pub(super) async fn with(topic: &Arc<Topic>, options: ConsumerOptions, permits: u32) -> Self {
        let (consumer, deliveries) = topic.subscribe(options).await.unwrap();
        if permits > 0 {
            consumer.flow(permits);
        }
        Self { consumer, deliveries }
    }

    pub(super) async fn next(&mut self) -> Delivery {
        let next = tokio::time::timeout(PATIENCE, self.deliveries.next()).await;
        next.expect("a delivery should arrive").expect("the consumer should be open")
    }

    /// Reads `n` deliveries, acknowledges each in full and returns their texts.
    pub(super) async fn read(&mut self, n: usize) -> Vec<String> {
        let (mut read, mut written) = (Vec::new(), Vec::new());
        for _ in 0..n {
            let delivery = self.next().await;
            let (shown, _) = shown(&delivery);
            assert_eq!(delivery.messages as usize, shown.len());
            read.extend(shown);
            let ack = [Ack { position: delivery.position, unacked: None, batch_size: None }];
            written.push(self.consumer.acknowledge(AckKind::Individual, &ack));
        }
        for one in written {
            one.await.unwrap();
        }
        read
    }

    pub(super) async fn ack_up_to(&self, position: Position) {
        let acks = [Ack { position, unacked: None, batch_size: None }];
        self.consumer.acknowledge(AckKind::Cumulative, &acks).await.unwrap();
    }

    pub(super) async fn ack(&self, position: Position, unacked: Option<Vec<u32>>) {
        let acks = [Ack { position, unacked, batch_size: None }];
        self.consumer.acknowledge(AckKind::Individual, &acks).await.unwrap();
    }
}

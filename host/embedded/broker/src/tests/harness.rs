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
//! | `no` | Filtered out, unless the test [wants](EvaluatedTexts::set_wanted) its number |
//! | `later` | Rescheduled on the first evaluation |
//! | `never` | Always rescheduled, without a delay |
//! | `tomorrow` | Rescheduled by a day |
//! | `bad` | Always fails |
//! | `slow-bad` | Always fails, after as long as `slow` takes |
//! | `sick` | Fails on the first evaluation |
//! | `endless` | Always misses its deadline |
//! | `hang` | Hangs until the test unblocks the filter |
//! | `slow` | Takes `SLOW_EVALUATION_TIME`; a call with `SLOW_LIMIT` or more misses its deadline |
//! | any other | Accepted |

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::{Condvar, Mutex};
use tempfile::TempDir;
use weir_filter::{FilterRef, OnFailure, Origin};
use weir_registry::{Builtin, Registry};
use weir_store::Options;
use weir_types::{
    CallFailure, CallFailureKind, Cell, ClassName, Delay, Field, MessageFilter, Position, Verdict,
};

use weir_filter::{Binding, Bindings, Target, Workers};
use weir_listing::Index;
use weir_pipeline::{
    Chunk, DecodeError, DecodedMessages, DecodedRows, DeliveryMetadata, EntryDecoder, KeyHash, MessageHash,
    PartialBatches, Sequence,
};
use weir_store::{Store, StoreError};
use weir_types::{Messages, TopicName};

use super::consumer_verdicts::regions;
use crate::delivery_budget::DeliveryBudget;
use crate::fault_points::FaultHook;
use crate::*;

/// Timeout for every wait. It is far longer than any step takes, so reaching it is a failure.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Evaluation time of one `slow…` message, and the number of them at which a call misses its deadline.
const SLOW_EVALUATION_TIME: Duration = Duration::from_millis(10);
const SLOW_LIMIT: usize = 20;

/// Reschedule delay of `later…` messages, and the initial backoff for withheld messages.
const PAUSE_MILLIS: u32 = 20;
pub(super) const PAUSE: Duration = Duration::from_millis(PAUSE_MILLIS as u64);

/// Offload directory, within the store's directory.
pub(super) const OFFLOAD_DIR: &str = "objects";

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

pub(super) fn compressed(text: &str) -> Bytes {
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
pub(super) fn visible(delivery: &Delivery) -> (Vec<String>, Vec<u32>) {
    let all = (0..).zip(texts(&delivery.entry));
    let is_visible = |index: &u32| delivery.ack_set.as_ref().is_none_or(|left| left.contains(index));
    all.filter(|(index, _)| is_visible(index)).map(|(index, text)| (text, index)).unzip()
}

/// Decoder counters. The first field holds the current, peak and total number of opened entries. The second
/// counts property lookups.
#[derive(Default)]
pub(super) struct DecoderCounters(Mutex<(usize, usize, usize)>, pub Mutex<usize>);

impl DecoderCounters {
    pub(super) fn peak(&self) -> usize {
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

struct TestDecoder {
    open: Arc<DecoderCounters>,
}

struct TestEntry {
    kind: u8,
    payloads: Vec<Bytes>,
    open: Arc<DecoderCounters>,
}

impl Drop for TestEntry {
    fn drop(&mut self) {
        self.open.0.lock().0 -= 1;
    }
}

impl EntryDecoder for TestDecoder {
    fn decode(&self, entry: &Bytes) -> Result<Box<dyn DecodedMessages>, DecodeError> {
        match entry[0] {
            b'X' => Err(DecodeError("it is sealed".to_owned())),
            kind => {
                self.open.opened();
                let payloads = texts(entry).into_iter().map(Bytes::from).collect();
                Ok(Box::new(TestEntry { kind, payloads, open: Arc::clone(&self.open) }))
            }
        }
    }

    fn decode_ahead(&self, entry: &Bytes) -> Option<Box<dyn DecodedMessages>> {
        if entry[0] == b'Z' || texts(entry).len() > 1 { None } else { self.decode(entry).ok() }
    }

    fn decode_chunked(
        &self,
        first: &Bytes,
        others: &[Bytes],
    ) -> Result<Box<dyn DecodedMessages>, DecodeError> {
        let all = std::iter::once(first).chain(others).flat_map(texts).collect::<Vec<_>>().join("+");
        self.decode(&encode(b'S', 0, &[all]))
    }

    fn publish_time(&self, entry: &Bytes) -> Result<u64, DecodeError> {
        Ok(u64::from_be_bytes(entry[1..9].try_into().unwrap()))
    }

    /// A chunk's text has the form `…|a 1/3`: the first of three chunks of message `a`.
    fn delivery_metadata(&self, entry: &Bytes) -> DeliveryMetadata {
        let deliver_at = (entry[0] == b'D').then(|| u64::from_be_bytes(entry[1..9].try_into().unwrap()));
        let chunk = (entry[0] == b'P').then(|| {
            let text = texts(entry).remove(0);
            let (message, chunk) = text.split_once('|').unwrap().1.split_once(' ').unwrap();
            let (number, all) = chunk.split_once('/').unwrap();
            let message = message.bytes().fold(0, |hash, byte| hash << 8 | MessageHash::from(byte));
            Chunk { message, is_first: number == "1", is_last: number == all }
        });
        DeliveryMetadata { deliver_at, chunk }
    }

    /// Parses `producer:7`, or `producer:7…` for any chunk but the last.
    fn sequence(&self, entry: &Bytes) -> Option<(String, Sequence)> {
        let texts = texts(entry);
        let (producer, number) = texts.last()?.split_once(':')?;
        let (number, is_complete) = number.strip_suffix('…').map_or((number, true), |number| (number, false));
        Some((producer.to_owned(), Sequence { last: number.parse().ok()?, is_complete }))
    }

    /// Returns the last byte of the first text.
    fn key(&self, entry: &Bytes) -> KeyHash {
        texts(entry)[0].bytes().last().map_or(0, KeyHash::from)
    }
}

impl DecodedRows for TestEntry {
    fn len(&self) -> usize {
        self.payloads.len()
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
}

impl DecodedMessages for TestEntry {
    /// Fills each gap with the next message.
    fn align(&self, keep: &[bool], _: usize) -> Result<Bytes, DecodeError> {
        let next = |slot: usize| Some(slot + keep[slot..].iter().position(|keep| *keep)?);
        let texts =
            (0..keep.len()).filter_map(next).map(|index| std::str::from_utf8(&self.payloads[index]).unwrap());
        Ok(batch(&Vec::from_iter(texts)))
    }

    fn fill(&self, keep: &[bool], fill: weir_pipeline::Fill) -> Result<Option<Bytes>, DecodeError> {
        let mut texts = Vec::new();
        for index in (0..keep.len()).filter(|index| keep[*index]) {
            let text = std::str::from_utf8(&self.payloads[index]).unwrap();
            texts.resize(texts.len().max(index.min(fill.slots as usize)) + 1, text);
        }
        Ok(Some(batch(&texts)).filter(|bytes| bytes.len() <= fill.max_bytes as usize))
    }

    fn decompressed_bytes(&self) -> usize {
        if self.payloads[0] == "huge" { 4 << 20 } else { self.payloads.iter().map(Bytes::len).sum() }
    }

    fn is_batch(&self) -> bool {
        self.kind == b'B'
    }

    fn retain(&self, keep: &[bool]) -> Result<Bytes, DecodeError> {
        assert_eq!((keep.len(), self.kind), (self.payloads.len(), b'B'));
        let kept = self.payloads.iter().zip(keep).filter(|(_, keep)| **keep);
        let texts: Vec<&str> = kept.map(|(text, _)| std::str::from_utf8(text).unwrap()).collect();
        Ok(batch(&texts))
    }

    fn mask(&self, keep: &[bool], size: usize) -> Result<Bytes, DecodeError> {
        assert_eq!((keep.len(), self.kind), (self.payloads.len(), b'B'));
        let slots = self.payloads.iter().zip(keep);
        let slots = slots.map(|(text, keep)| if *keep { std::str::from_utf8(text).unwrap() } else { "" });
        Ok(batch(&slots.chain(std::iter::repeat("")).take(size).collect::<Vec<_>>()))
    }
}

/// The evaluated texts, in evaluation order, and the test's control of the filter.
#[derive(Default)]
pub(super) struct EvaluatedTexts(pub Mutex<Vec<String>>, Gate, AtomicU64);

/// Blocks the filter on `hang…` messages until it is opened.
#[derive(Default)]
struct Gate {
    is_open: Mutex<bool>,
    opened: Condvar,
}

impl EvaluatedTexts {
    /// Unblocks all hanging calls and stops further calls from hanging.
    pub(super) fn unblock(&self) {
        *self.1.is_open.lock() = true;
        self.1.opened.notify_all();
    }

    /// Lets the filter accept `no N` if bit N, modulo 64, is set.
    pub(super) fn set_wanted(&self, bits: u64) {
        self.2.store(bits, Ordering::Relaxed);
    }

    pub(super) fn wanted(&self) -> u64 {
        self.2.load(Ordering::Relaxed)
    }

    fn block(&self) {
        self.1.opened.wait_while(&mut self.1.is_open.lock(), |is_open| !*is_open);
    }

    pub(super) fn times(&self, text: &str) -> usize {
        self.0.lock().iter().filter(|evaluated| *evaluated == text).count()
    }
}

/// Returns whether `test.Words` does not reject a text, with these [bits](EvaluatedTexts::set_wanted).
pub(super) fn is_wanted(text: &str, bits: u64) -> bool {
    let Some(number) = text.strip_prefix("no") else { return true };
    number.trim().parse::<u64>().is_ok_and(|number| bits >> (number % 64) & 1 == 1)
}

struct Words {
    evaluated: Arc<EvaluatedTexts>,
    seen: Arc<Mutex<HashMap<String, u32>>>,
}

impl MessageFilter for Words {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let text = |row: &u32| match messages.cell(*row, 0) {
            Cell::Bytes(payload) => std::str::from_utf8(payload).unwrap(),
            Cell::Text(key) => key,
            other => panic!("{other:?}"),
        };
        let slow = rows.iter().map(text).filter(|text| text.starts_with("slow")).count();
        if slow >= SLOW_LIMIT || rows.iter().map(text).any(|text| text.starts_with("endless")) {
            return Err(CallFailure::new(CallFailureKind::Deadline, "too many slow messages in one call"));
        }
        #[expect(clippy::disallowed_methods, reason = "simulates a slow filter")]
        std::thread::sleep(SLOW_EVALUATION_TIME * u32::try_from(slow).unwrap());
        for text in rows.iter().map(text) {
            self.evaluated.0.lock().push(text.to_owned());
            let mut seen = self.seen.lock();
            let before = seen.entry(text.to_owned()).or_insert(0);
            *before += 1;
            let first = *before == 1;
            verdicts.push(match text {
                _ if !is_wanted(text, self.evaluated.wanted()) => Verdict::Reject,
                _ if text.starts_with("later") && first => {
                    Verdict::Reschedule(Delay::from_millis(PAUSE_MILLIS))
                }
                _ if text.starts_with("never") => Verdict::Reschedule(Delay::from_millis(0)),
                _ if text.starts_with("tomorrow") => Verdict::Reschedule(Delay::from_millis(86_400_000)),
                _ if text.starts_with("hang") => {
                    drop(seen);
                    self.evaluated.block();
                    Verdict::Accept
                }
                _ if text.starts_with("slow-bad") => Verdict::Failed,
                _ if text.starts_with("bad") || (text.starts_with("sick") && first) => Verdict::Failed,
                _ => Verdict::Accept,
            });
        }
        Ok(())
    }
}

/// A data directory, deleted on drop if `_owner` is set.
pub(super) struct TestDir {
    pub path: PathBuf,
    /// The bindings, which a server would restore after a restart.
    pub bindings: Mutex<Vec<Binding>>,
    pub _owner: Option<TempDir>,
}

impl TestDir {
    pub(super) fn new() -> Self {
        let owner = tempfile::tempdir().unwrap();
        Self { path: owner.path().to_owned(), bindings: Mutex::default(), _owner: Some(owner) }
    }
}

pub(super) struct Harness {
    pub extensions: Arc<Registry>,
    pub bindings: Arc<Bindings>,
    pub index: Arc<Index>,
    pub evaluated: Arc<EvaluatedTexts>,
    pub open: Arc<DecoderCounters>,
    pub broker: Arc<Broker>,
    // Declared last, so that the directory is deleted after everything that uses it is dropped.
    pub dir: TestDir,
}

impl Harness {
    /// Starts a broker with the quarantine disabled.
    pub(super) async fn new() -> Self {
        Self::with(0, 100_000).await
    }

    /// Starts a broker that quarantines a message after `quarantine_after` attempts, up to `max_quarantined`
    /// messages.
    pub(super) async fn with(quarantine_after: u32, max_quarantined: usize) -> Self {
        Self::open(TestDir::new(), quarantine_after, max_quarantined, FaultHook::none()).await
    }

    /// Starts a broker that treats a filter call as hung after one second.
    pub(super) async fn with_short_hang_timeout() -> Self {
        let workers = Workers::with_hang_timeout(2, Duration::from_secs(1));
        Self::open_with(TestDir::new(), 0, 100_000, FaultHook::none(), workers).await
    }

    /// Starts a broker with a single filter worker.
    pub(super) async fn with_one_thread() -> Self {
        let workers = Workers::with_hang_timeout(1, Duration::from_secs(3600));
        Self::open_with(TestDir::new(), 0, 100_000, FaultHook::none(), workers).await
    }

    /// Starts a broker on `dir` as soon as the previous broker has released it.
    pub(super) async fn open(
        dir: TestDir,
        quarantine_after: u32,
        max_quarantined: usize,
        steps: FaultHook,
    ) -> Self {
        Self::open_with(dir, quarantine_after, max_quarantined, steps, Workers::new(2)).await
    }

    async fn open_with(
        dir: TestDir,
        quarantine_after: u32,
        max_quarantined: usize,
        steps: FaultHook,
        workers: Workers,
    ) -> Self {
        let store = open_store(&dir.path).await;
        let objects = dir.path.join(OFFLOAD_DIR).display().to_string().parse().unwrap();
        store.offload_to(&objects, &[], weir_store::OffloadOptions::default()).unwrap();
        let evaluated = Arc::new(EvaluatedTexts::default());
        let keys = words_in(Field::Key, "test.Keys", &evaluated);
        let extensions = Registry::with_builtins(vec![
            words(&evaluated),
            keys,
            regions(Field::Payload, "test.Regions", &evaluated),
            regions(Field::Key, "test.KeyRegions", &evaluated),
        ]);
        let bindings = Arc::new(Bindings::new(Arc::clone(&extensions)));
        bindings.restore(dir.bindings.lock().clone()).into_iter().for_each(Result::unwrap);
        let index = Arc::new(Index::default());
        let options = BrokerOptions {
            withhold_initial_backoff: PAUSE,
            withhold_max_backoff: PAUSE * 4,
            max_message_size: 1024 * 1024,
            quarantine_after,
            retries_final_failures: true,
            max_quarantined,
            ..BrokerOptions::default()
        };
        let workers = Arc::new(workers);
        let open = Arc::new(DecoderCounters::default());
        let broker = Broker::open_with(
            &store,
            Arc::clone(&index),
            Arc::clone(&bindings),
            workers,
            Arc::new(TestDecoder { open: Arc::clone(&open) }),
            options,
            steps,
        );
        Self { extensions, bindings, index, evaluated, open, broker: broker.unwrap(), dir }
    }

    /// Restarts the broker without a graceful shutdown, as after `kill -9`.
    pub(super) async fn restart(self) -> Self {
        let Self { dir, broker, .. } = self;
        let (quarantine_after, max_quarantined) =
            (broker.options().quarantine_after, broker.options().max_quarantined);
        drop(broker);
        Self::open(dir, quarantine_after, max_quarantined, FaultHook::none()).await
    }

    pub(super) async fn topic(&self, name: &str) -> Arc<Topic> {
        self.broker.topic(&TopicName::new(name).unwrap(), true).await.unwrap()
    }

    pub(super) fn put_binding(&self, binding: Binding) {
        self.bindings.put(binding, self.broker.topic_names()).unwrap();
        *self.dir.bindings.lock() = self.bindings.list();
    }

    pub(super) fn remove_binding(&self, target: &Target, subscription: Option<&str>) {
        self.bindings.remove(target, subscription).unwrap();
        *self.dir.bindings.lock() = self.bindings.list();
    }

    pub(super) fn bind(&self, topic: &str, on_failure: OnFailure) {
        self.put_binding(binding(topic, "test.Words", on_failure));
    }
}

/// Creates the topic `t` with `test.Words` bound to its subscription `s`.
pub(super) async fn filtered(on_failure: OnFailure) -> (Harness, Arc<Topic>) {
    let harness = Harness::new().await;
    harness.bind("t", on_failure);
    let topic = harness.topic("t").await;
    (harness, topic)
}

pub(super) fn binding(topic: &str, class: &str, on_failure: OnFailure) -> Binding {
    Binding {
        target: Target::Topic(TopicName::new(topic).unwrap()),
        subscription: Some("s".to_owned()),
        filters: vec![FilterRef { class: ClassName::new(class).unwrap(), config: None }],
        on_failure,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::Rest,
    }
}

/// Creates the filter `test.Words`, described in the module comment.
pub(super) fn words(evaluated: &Arc<EvaluatedTexts>) -> Builtin {
    words_in(Field::Payload, "test.Words", evaluated)
}

/// Creates the same filter under another class name, reading the text from `field`.
fn words_in(field: Field, class: &str, evaluated: &Arc<EvaluatedTexts>) -> Builtin {
    let (evaluated, seen) = (Arc::clone(evaluated), Arc::default());
    Builtin::filter(ClassName::new(class).unwrap(), vec![field], move |_| {
        Ok(Box::new(Words { evaluated: Arc::clone(&evaluated), seen: Arc::clone(&seen) }))
    })
}

async fn open_store(dir: &Path) -> Store {
    let opening = async {
        loop {
            match Store::open(dir, Options::default()) {
                Ok((store, _)) => return store,
                Err(StoreError::InUse { .. }) => tokio::task::yield_now().await,
                Err(other) => panic!("{other}"),
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, opening)
        .await
        .expect("the previous broker should release the directory")
}

/// Waits until the stats of subscription `s` satisfy `check`.
pub(super) async fn until(topic: &Topic, check: impl Fn(&SubscriptionStats) -> bool) -> SubscriptionStats {
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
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
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    while !subscription.state.lock().quarantine.unwritten().is_empty() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "timed out waiting for the quarantine rows to be persisted"
        );
        tokio::task::yield_now().await;
    }
}

/// Adds a shared producer.
pub(super) async fn add_producer(topic: &Arc<Topic>, name: Option<&str>) -> Result<Producer, BrokerError> {
    match topic.admit(ProducerOptions { name: name.map(str::to_owned), ..ProducerOptions::default() }).await?
    {
        Admission::Connected(producer) => Ok(producer),
        Admission::Queued(_) => panic!("a shared producer is never queued"),
    }
}

pub(super) async fn publish(topic: &Arc<Topic>, entries: impl IntoIterator<Item = Bytes>) -> Vec<Position> {
    let producer = add_producer(topic, None).await.unwrap();
    let appended: Vec<_> = entries
        .into_iter()
        .map(|entry| {
            let messages = u32::try_from(texts(&entry).len()).unwrap();
            producer.publish_reserved(None, entry, messages)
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
        start: SubscriptionStart::Earliest,
        durable: true,
        create: true,
        consumer_name: "c".to_owned(),
        metadata: BTreeMap::new(),
        subscription_properties: BTreeMap::new(),
        accepts_any_schema: false,
        priority: 0,
        key_ranges: None,
        consumer_epoch: None,
        partial_batches: PartialBatches::Rewritten,
        index_acked_batches: PartialBatches::Rewritten,
        assumes_index_acks: false,
        keeps_masked_timers: false,
        completes_oldest_copy: false,
        start_point: None,
        last_seek: LastSeek::Unknown,
        is_reader: false,
        never_acks_masked: false,
        origin: ClientOrigin::default(),
        budget: DeliveryBudget::new(usize::MAX, usize::MAX, 1 << 20).connection(),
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
        let next = tokio::time::timeout(TEST_TIMEOUT, self.deliveries.next()).await;
        next.expect("a delivery should arrive").expect("the consumer should be open")
    }

    /// Returns the slots of the next delivery, with `-` for an empty one.
    pub(super) async fn next_slots(&mut self) -> String {
        texts(&self.next().await.entry).iter().map(|text| if text.is_empty() { "-" } else { text }).collect()
    }

    /// Reads `n` deliveries, acknowledges each in full and returns their texts.
    pub(super) async fn read(&mut self, n: usize) -> Vec<String> {
        let (mut read, mut written) = (Vec::new(), Vec::new());
        for _ in 0..n {
            let delivery = self.next().await;
            let (visible, _) = visible(&delivery);
            assert_eq!(delivery.messages as usize, visible.len());
            read.extend(visible);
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

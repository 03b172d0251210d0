//! Tests for filters that hang and for corrupt messages.

use bytes::BytesMut;
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;
use weir_filter::{Binding, Bindings, FilterRef, OnFailure, Origin, Target};
use weir_registry::{Builtin, Registry};
use weir_types::{CallFailure, Cell, ClassName, MessageFilter, Verdict};

use super::*;
use crate::group_filters::GroupFilters;

/// Generous timeout that only a failing test reaches.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Blocks a filter until it is opened.
#[derive(Default)]
struct Gate {
    is_open: Mutex<bool>,
    opened: Condvar,
}

/// Filter that accepts every message and blocks on the payload `hang`.
struct HangingFilter(Arc<Gate>);

impl MessageFilter for HangingFilter {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        for row in rows {
            if matches!(messages.cell(*row, 0), Cell::Bytes(b"hang")) {
                self.0.opened.wait_while(&mut self.0.is_open.lock(), |is_open| !*is_open);
            }
            verdicts.push(Verdict::Accept);
        }
        Ok(())
    }
}

fn stored(body: &str) -> BytesMut {
    let mut stored = BytesMut::new();
    crate::testing::message(body.as_bytes()).encode(&mut stored).unwrap();
    stored
}

struct Fixture {
    gate: Arc<Gate>,
    filters: Arc<GroupFilters>,
    workers: Arc<Workers>,
}

impl Fixture {
    /// Binds the hanging filter to groups `G` and `H` on topic `T`.
    fn new(on_failure: OnFailure) -> Self {
        let class = ClassName::new("test.Hangs").unwrap();
        let gate = Arc::new(Gate::default());
        let filter_gate = Arc::clone(&gate);
        let new =
            move |_: &_| Ok(Box::new(HangingFilter(Arc::clone(&filter_gate))) as Box<dyn MessageFilter>);
        let extensions =
            Registry::with_builtins(vec![Builtin::filter(class.clone(), vec![Field::Payload], new)]);
        let bindings = Arc::new(Bindings::new(extensions));
        for group in ["T@G", "T@H"] {
            let binding = Binding {
                target: Target::Group(group.to_owned()),
                subscription: None,
                filters: vec![FilterRef { class: class.clone(), config: None }],
                on_failure,
                all_consumers: false,
                required: None,
                except_roles: Vec::new(),
                copies_in: Vec::new(),
                no_copies_in: Vec::new(),
                sees: None,
                origin: Origin::Rest,
            };
            bindings.put(binding, []).unwrap();
        }
        let workers = Arc::new(Workers::with_hang_timeout(2, Duration::from_secs(2)));
        Self { gate, filters: GroupFilters::new(weir_commit::Committer::in_memory(bindings), true), workers }
    }

    /// Returns the disposition of a message for a group, or `None` if the filter cannot be called.
    async fn disposition(&self, group: &str, body: &str) -> Option<Disposition> {
        self.disposition_of(group, stored(body)).await
    }

    async fn disposition_of(&self, group: &str, stored: BytesMut) -> Option<Disposition> {
        let evaluator = Evaluator { workers: Arc::clone(&self.workers), max_decompressed_size: 1 << 20 };
        let chain = self.filters.chain("T", group, None).unwrap();
        let evaluated =
            evaluator.evaluate(Worker::evaluate_slice, chain, "T", vec![stored.freeze()]).await.unwrap();
        evaluated.ok().and_then(|evaluated| evaluated.dispositions.into_iter().next())
    }

    fn open_gate(&self) {
        *self.gate.is_open.lock() = true;
        self.gate.opened.notify_all();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_filter_blocks_one_thread_and_only_its_group() {
    let fixture = Fixture::new(OnFailure::Withhold);
    // The consumer pulls repeatedly.
    for _ in 0..40 {
        assert!(fixture.disposition("G", "hang").await.is_none());
    }
    assert_eq!(fixture.workers.n_blocked(), 1);
    assert!(matches!(fixture.disposition("H", "fine").await, Some(Disposition::Deliver)));
    fixture.open_gate();
    let deadline = Instant::now() + TEST_TIMEOUT;
    while fixture.disposition("G", "hang").await.is_none() {
        assert!(Instant::now() < deadline, "the filter was not called again after it returned");
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_body_gets_no_verdict_under_any_policy() {
    for policy in [OnFailure::Deliver, OnFailure::Withhold, OnFailure::Discard, OnFailure::Pause] {
        let disposition = Fixture::new(policy).disposition_of("G", crate::testing::damaged()).await;
        let Some(Disposition::Unreadable(reason)) = disposition else {
            panic!("{policy:?}: {disposition:?}")
        };
        assert!(reason.contains("checksum"), "{reason}");
    }
}

/// Stock consumers replace invalid UTF-8 in properties.
#[tokio::test(flavor = "multi_thread")]
async fn malformed_message_gets_a_verdict_if_a_consumer_can_read_it_and_fails_otherwise() {
    let fixture = Fixture::new(OnFailure::Withhold);
    let mut latin1 = BytesMut::new();
    Message { properties: "a\u{1}e", ..crate::testing::message(b"fine") }.encode(&mut latin1).unwrap();
    *latin1.last_mut().unwrap() = 0xe9;
    assert!(matches!(fixture.disposition_of("G", latin1).await, Some(Disposition::Deliver)));
    let truncated = BytesMut::from(&stored("fine")[..50]);
    assert!(matches!(fixture.disposition_of("G", truncated).await, Some(Disposition::Unreadable(_))));
    assert!(matches!(fixture.disposition("G", "fine").await, Some(Disposition::Deliver)));
}

#[tokio::test(flavor = "multi_thread")]
async fn deliver_policy_bypasses_hung_filter() {
    let fixture = Fixture::new(OnFailure::Deliver);
    assert!(fixture.disposition("G", "hang").await.is_none());
    assert!(matches!(fixture.disposition("G", "hang").await, Some(Disposition::Deliver)));
    assert_eq!(fixture.workers.n_blocked(), 1);
    fixture.open_gate();
}

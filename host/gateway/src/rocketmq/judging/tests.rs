//! Tests for filters that hang and for corrupt messages.

use bytes::BytesMut;
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;
use weir_extension::{Broke, Builtin, Cell, ClassName, Extensions, MessageFilter, Verdict};
use weir_filter::{Binding, Bindings, FilterRef, GroupFilters, OnFailure, Origin, Target};

use super::*;

/// Generous timeout that only a failing test reaches.
const PATIENCE: Duration = Duration::from_secs(60);

/// Blocks a filter until it is opened.
#[derive(Default)]
struct Gate {
    is_open: Mutex<bool>,
    opened: Condvar,
}

/// Filter that accepts every message and blocks on the payload `hang`.
struct Hangs(Arc<Gate>);

impl MessageFilter for Hangs {
    fn judge(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), Broke> {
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
    let host = ([127, 0, 0, 1], 1).into();
    let message = Message {
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        physical_offset: 0,
        sys_flag: 0,
        born_timestamp: 0,
        born_host: host,
        store_timestamp: 0,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: body.as_bytes(),
        topic: "T",
        properties: "",
    };
    let mut stored = BytesMut::new();
    message.encode(&mut stored).unwrap();
    stored
}

struct Setting {
    gate: Arc<Gate>,
    filters: Arc<GroupFilters>,
    workers: Workers,
}

impl Setting {
    /// Binds the hanging filter to groups `G` and `H` on topic `T`.
    fn new(on_failure: OnFailure) -> Self {
        let class = ClassName::new("test.Hangs").unwrap();
        let gate = Arc::new(Gate::default());
        let holds = Arc::clone(&gate);
        let new = move |_: &_| Ok(Box::new(Hangs(Arc::clone(&holds))) as Box<dyn MessageFilter>);
        let extensions =
            Extensions::with_builtins(vec![Builtin::filter(class.clone(), vec![Field::Payload], new)]);
        let bindings = Arc::new(Bindings::new(extensions));
        for group in ["T@G", "T@H"] {
            let bound = Binding {
                target: Target::Group(group.to_owned()),
                subscription: None,
                filters: vec![FilterRef { class: class.clone(), config: None }],
                on_failure,
                origin: Origin::Rest,
            };
            bindings.put(bound, []).unwrap();
        }
        let workers = Workers::held_after(2, Duration::from_secs(2));
        Self { gate, filters: GroupFilters::new(bindings, true), workers }
    }

    /// Returns the disposition of a message for a group, or `None` if the filter cannot be called.
    async fn fate(&self, group: &str, body: &str) -> Option<Fate> {
        self.fate_of(group, stored(body)).await
    }

    async fn fate_of(&self, group: &str, stored: BytesMut) -> Option<Fate> {
        let batch = Batch {
            topic: "T".to_owned(),
            messages: vec![stored.freeze()],
            bytes: |message: &Bytes| message,
            largest_unpacked: 1 << 20,
        };
        let chain = self.filters.chain("T", group, None).unwrap();
        let judged = judge(&self.workers, Worker::judge_turn, chain, batch).await.unwrap();
        judged.ok().and_then(|judged| judged.fates.into_iter().next())
    }

    fn let_go(&self) {
        *self.gate.is_open.lock() = true;
        self.gate.opened.notify_all();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_filter_blocks_one_thread_and_only_its_group() {
    let setting = Setting::new(OnFailure::Withhold);
    // The consumer pulls repeatedly.
    for _ in 0..40 {
        assert!(setting.fate("G", "hang").await.is_none());
    }
    assert_eq!(setting.workers.held(), 1);
    assert!(matches!(setting.fate("H", "fine").await, Some(Fate::Wanted)));
    setting.let_go();
    let deadline = Instant::now() + PATIENCE;
    while setting.fate("G", "hang").await.is_none() {
        assert!(Instant::now() < deadline, "the filter was not called again after it returned");
        tokio::task::yield_now().await;
    }
}

/// The client would drop a corrupt message together with the rest of the response.
#[tokio::test(flavor = "multi_thread")]
async fn corrupt_message_is_skipped_regardless_of_verdict() {
    let setting = Setting::new(OnFailure::Withhold);
    let mut damaged = stored("fine");
    let body = damaged.windows(4).position(|bytes| bytes == b"fine").unwrap();
    damaged[body] = b'F';
    assert!(matches!(setting.fate_of("G", damaged).await, Some(Fate::Unwanted)));
    let cut = BytesMut::from(&stored("fine")[..50]);
    assert!(matches!(setting.fate_of("G", cut).await, Some(Fate::Unwanted)));
    assert!(matches!(setting.fate("G", "fine").await, Some(Fate::Wanted)));
}

#[tokio::test(flavor = "multi_thread")]
async fn deliver_policy_bypasses_hung_filter() {
    let setting = Setting::new(OnFailure::Deliver);
    assert!(setting.fate("G", "hang").await.is_none());
    assert!(matches!(setting.fate("G", "hang").await, Some(Fate::Wanted)));
    assert_eq!(setting.workers.held(), 1);
    setting.let_go();
}

//! A filter that does not come back from a call, and who waits for it.

use bytes::BytesMut;
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;
use weir_extension::{Broke, Builtin, Cell, ClassName, Extensions, MessageFilter, Verdict};
use weir_filter::{Binding, Bindings, FilterRef, GroupFilters, OnFailure, Origin, Target};

use super::*;

/// Far more than anything here takes: a test that waits so long has failed.
const PATIENCE: Duration = Duration::from_secs(60);

/// What holds a filter until it is let go.
#[derive(Default)]
struct Gate {
    is_open: Mutex<bool>,
    opened: Condvar,
}

/// Accepts everything, and is held by a payload of `hang`.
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
    /// A group `G` on the topic `T` whose filter hangs.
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

    /// What becomes of a message of a group; `None` if its filter cannot be asked.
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
async fn a_filter_that_hangs_holds_one_thread_and_its_own_group() {
    let setting = Setting::new(OnFailure::Withhold);
    // Its consumer pulls again and again.
    for _ in 0..40 {
        assert!(setting.fate("G", "hang").await.is_none());
    }
    assert_eq!(setting.workers.held(), 1);
    assert!(matches!(setting.fate("H", "fine").await, Some(Fate::Wanted)));
    setting.let_go();
    let deadline = Instant::now() + PATIENCE;
    while setting.fate("G", "hang").await.is_none() {
        assert!(Instant::now() < deadline, "it is not asked again");
        tokio::task::yield_now().await;
    }
}

/// Its client would drop it, and what came with it.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_message_is_passed_over_whatever_its_filter_says() {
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
async fn with_the_policy_to_deliver_messages_pass_a_filter_that_hangs() {
    let setting = Setting::new(OnFailure::Deliver);
    assert!(setting.fate("G", "hang").await.is_none());
    assert!(matches!(setting.fate("G", "hang").await, Some(Fate::Wanted)));
    assert_eq!(setting.workers.held(), 1);
    setting.let_go();
}

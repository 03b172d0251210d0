use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use wasmtime::StoreContextMut;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, Linker};

use super::imports::{self, State};
use super::{Code, Exports, Extension, Linked, Runtime, Tier};
use crate::artifact::{Grant, Grants, Limits, Loaded};
use crate::filter::{BrokeKind, Delay, Verdict};
use crate::message::Messages;
use crate::testing::{Bench, filter, guest, judge};

const LIMITS: Limits = Limits { deadline: Duration::from_millis(50), memory: 32 << 20, grants: Grants::NONE };

/// Limits for calls that must not hit their deadline, even on a busy machine.
const PATIENT: Limits = Limits { deadline: Duration::from_secs(60), ..LIMITS };

fn misbehaving(bench: &Bench, limits: Limits) -> Arc<dyn Loaded> {
    bench.component(&guest("misbehaving.wasm"), limits).unwrap()
}

/// Evaluates one batch with a message for each command to the misbehaving guest.
fn told(loaded: &dyn Loaded, what: &[&str]) -> Result<Vec<Verdict>, crate::Broke> {
    let (mut filter, fields) = filter(loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    for what in what {
        messages.row().property("do", what);
    }
    judge(&mut *filter, &messages)
}

/// Returns the CPU time of this thread.
fn ran() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap()
}

#[track_caller]
fn breaks(loaded: &dyn Loaded, what: &str, kind: BrokeKind, because: &str) {
    let broke = told(loaded, &["accept", what]).unwrap_err();
    assert_eq!(broke.kind, kind, "{what}: {broke}");
    assert!(broke.reason.contains(because), "{what}: {broke}");
}

#[test]
fn classifies_each_failure_kind() {
    let bench = Bench::new();
    breaks(&*misbehaving(&bench, LIMITS), "loop", BrokeKind::Deadline, "deadline");
    let loaded = misbehaving(&bench, PATIENT);
    breaks(&*loaded, "panic", BrokeKind::Trap, "told to panic");
    breaks(&*loaded, "undeclared", BrokeKind::Trap, "not among the fields");
    breaks(&*loaded, "recurse", BrokeKind::Trap, "stack");
    breaks(&*loaded, "sleep", BrokeKind::Trap, "wasi:");
}

#[test]
fn unbounded_growth_fails_with_memory_limit() {
    let bench = Bench::new();
    breaks(&*misbehaving(&bench, PATIENT), "grow", BrokeKind::Memory, "33554432 bytes");
}

/// A denied growth or logged error in an earlier call must not be reported as the cause of a later failure.
#[test]
fn failure_reason_comes_from_the_failing_call_only() {
    let bench = Bench::new();
    let loaded = misbehaving(&bench, PATIENT);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    for what in ["grow-in-vain", "log-an-error", "recurse"] {
        messages.row().property("do", what);
    }
    let mut verdicts = Vec::new();
    for row in 0..2 {
        filter.judge(&messages, &[row], &mut verdicts).unwrap();
    }
    assert_eq!(verdicts, [Verdict::Accept; 2]);
    let broke = filter.judge(&messages, &[2], &mut verdicts).unwrap_err();
    assert_eq!(broke.kind, BrokeKind::Trap, "{broke}");
    assert!(broke.reason.contains("stack") && !broke.reason.contains("last error logged"), "{broke}");
}

#[test]
fn component_cannot_access_files_network_or_environment() {
    let bench = Bench::new();
    let (component, library) =
        (misbehaving(&bench, PATIENT), bench.native(&guest("misbehaving.so")).unwrap());
    let all = ["read-a-file", "listen", "read-the-environment"];
    assert_eq!(
        told(&*library, &all).unwrap(),
        [Verdict::Accept; 3],
        "a native library has access to all of them"
    );
    breaks(&*component, "read-a-file", BrokeKind::Trap, "wasi:filesystem");
    breaks(&*component, "listen", BrokeKind::Trap, "wasi:sockets");
    assert_eq!(told(&*component, &["read-the-environment"]).unwrap(), [Verdict::Reject]);
}

#[test]
fn returned_error_fails_only_its_message() {
    let bench = Bench::new();
    let verdicts =
        told(&*misbehaving(&bench, PATIENT), &["error", "accept", "reject", "reschedule", "nonsense"])
            .unwrap();
    let later = Verdict::Reschedule(Delay::from_millis(1));
    assert_eq!(verdicts, [Verdict::Broke, Verdict::Accept, Verdict::Reject, later, Verdict::Broke]);
}

#[test]
fn standard_output_is_captured() {
    let bench = Bench::new();
    let verdicts = told(&*misbehaving(&bench, PATIENT), &["print", "log"]).unwrap();
    assert_eq!(verdicts, [Verdict::Accept; 2]);
}

#[test]
fn hash_tables_get_a_seed() {
    let bench = Bench::new();
    let loaded = misbehaving(&bench, PATIENT);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    let payload = Bytes::from_static(b"payload");
    let mut row = messages.row();
    row.property("do", "hash");
    row.payload(&payload);
    assert_eq!(judge(&mut *filter, &messages).unwrap(), [Verdict::Accept]);
}

#[test]
fn reading_the_clock_requires_a_grant() {
    let bench = Bench::new();
    breaks(&*misbehaving(&bench, PATIENT), "tell-time", BrokeKind::Trap, "grants = [\"clock\"]");
    let granted = misbehaving(&bench, Limits { grants: [Grant::Clock].into_iter().collect(), ..PATIENT });
    assert_eq!(told(&*granted, &["tell-time"]).unwrap(), [Verdict::Accept]);
    breaks(&*granted, "sleep", BrokeKind::Trap, "components cannot sleep");
}

#[test]
fn tracks_memory_of_live_instances() {
    let bench = Bench::new();
    let loaded = misbehaving(&bench, PATIENT);
    let (memory, compiling) = (|| loaded.cost().memory.load(Relaxed), loaded.cost().compiling.load(Relaxed));
    assert!(compiling > 0);
    let before = memory();
    let instances = [filter(&*loaded, "{}").unwrap(), filter(&*loaded, "{}").unwrap()];
    assert!(memory() >= before + (2 << 16), "expected at least one page per instance: {}", memory());
    drop(instances);
    assert_eq!(memory(), before);
}

#[test]
fn infinite_loop_stops_at_the_batch_deadline() {
    let bench = Bench::new();
    let loaded = misbehaving(&bench, LIMITS);
    let mut batch = vec!["accept"; 1000];
    batch.push("loop");
    let before = ran();
    assert_eq!(told(&*loaded, &batch).unwrap_err().kind, BrokeKind::Deadline);
    // The limit is 50 ms plus 500 ms. The rest of the permitted extra second allows for a ticker that waits
    // for a CPU.
    assert!((550..1050).contains(&(ran() - before).as_millis()), "{:?}", ran() - before);
}

#[test]
fn deadline_counts_cpu_time() {
    let bench = Bench::new();
    let loaded = misbehaving(&bench, LIMITS);
    let call = || {
        let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
        let mut messages = Messages::new(fields);
        messages.row().property("do", "loop");
        let before = ran();
        assert_eq!(judge(&mut *filter, &messages).unwrap_err().kind, BrokeKind::Deadline);
        assert!(ran() - before >= LIMITS.deadline, "the call ran for only {:?}", ran() - before);
    };
    // With this many threads per core, a wall-clock deadline would expire before each call had used its CPU
    // time.
    let threads = 8 * std::thread::available_parallelism().unwrap().get();
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(call))));
}

#[test]
fn failed_instance_rejects_later_calls() {
    let bench = Bench::new();
    let loaded = misbehaving(&bench, PATIENT);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    messages.row().property("do", "panic");
    messages.row().property("do", "accept");
    let mut verdicts = Vec::new();
    filter.judge(&messages, &[0], &mut verdicts).unwrap_err();
    let broke = filter.judge(&messages, &[1], &mut verdicts).unwrap_err();
    assert_eq!(broke.kind, BrokeKind::Trap);
    assert!(broke.reason.contains("must be discarded") && broke.reason.contains("told to panic"), "{broke}");
    assert!(verdicts.is_empty());
}

#[test]
fn configure_can_reject_or_fail() {
    let bench = Bench::new();
    let kinds: BTreeMap<&str, BrokeKind> = ["Error", "Panic", "Loop", "Grow"]
        .into_iter()
        .map(|new| {
            let loaded = misbehaving(&bench, if new == "Loop" { LIMITS } else { PATIENT });
            (new, loaded.configure(&format!(r#"{{"new":"{}"}}"#, new.to_lowercase())).unwrap_err().kind)
        })
        .collect();
    let expected = [
        ("Error", BrokeKind::Error),
        ("Grow", BrokeKind::Memory),
        ("Loop", BrokeKind::Deadline),
        ("Panic", BrokeKind::Trap),
    ];
    assert_eq!(kinds, expected.into());
}

#[test]
fn large_payloads_are_fetched_on_demand() {
    let bench = Bench::new();
    let loaded = misbehaving(&bench, PATIENT);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let payloads = [0, 1, 4096, 4097, 1 << 20, (1 << 20) + 1].map(|len| Bytes::from(vec![7; len]));
    let mut messages = Messages::new(fields);
    for payload in &payloads {
        let mut row = messages.row();
        row.property("do", "payload");
        row.payload(payload);
    }
    let verdicts = judge(&mut *filter, &messages).unwrap();
    use Verdict::{Accept, Reject};
    assert_eq!(verdicts, [Accept, Reject, Accept, Reject, Accept, Reject]);
    let mut some = Vec::new();
    filter.judge(&messages, &[3, 4], &mut some).unwrap();
    assert_eq!(some, [Reject, Accept], "payload indices are relative to the requested rows");
}

#[test]
fn oversized_initial_memory_is_rejected() {
    let bench = Bench::new();
    let limits = Limits { memory: 64 << 10, ..LIMITS };
    let error = bench.component(&guest("misbehaving.wasm"), limits).err().unwrap().to_string();
    assert!(error.contains("exceeds its resource limits"), "{error}");
}

#[test]
fn compiled_code_is_reused_from_the_cache() {
    let bench = Bench::new();
    let bytes = guest("even.wasm");
    bench.component(&bytes, LIMITS).unwrap();
    let compiled = || std::fs::read_dir(bench.folder.path().join("extensions/compiled")).unwrap();
    let written = compiled().next().unwrap().unwrap().metadata().unwrap().modified().unwrap();
    bench.component(&bytes, LIMITS).unwrap();
    assert_eq!(compiled().count(), 1);
    assert_eq!(compiled().next().unwrap().unwrap().metadata().unwrap().modified().unwrap(), written);
}

/// Loads a component as a host of the next minor version would: with one more import, and with exports looked
/// up under the newer version.
fn opened_by_the_next_minor(runtime: &Runtime, file: &str) -> Extension {
    let engine = runtime.cranelift();
    let component = Component::new(engine, guest(file)).unwrap();
    let mut linker = Linker::<State>::new(engine);
    for (name, import) in component.component_type().imports(engine) {
        let ComponentItem::ComponentInstance(interface) = &import.ty else { panic!("{name}") };
        imports::define(&mut linker, engine, name, interface, Grants::NONE).unwrap();
        if name.starts_with("weir:extension/host@") {
            let mut host = linker.instance(name).unwrap();
            host.func_wrap("batches", |_: StoreContextMut<'_, State>, (): ()| Ok((1_u64,))).unwrap();
        }
    }
    linker.define_unknown_imports_as_traps(&component).unwrap();
    let find = |interface: &str, function: &str| {
        let interface =
            component.get_export_index(None, format!("weir:extension/{interface}@1.1.0")).unwrap();
        component.get_export_index(Some(&interface), function).unwrap()
    };
    let exports = Exports {
        describe: find("meta", "describe"),
        configure: find("meta", "configure"),
        judge: Some(find("filter", "judge")),
        answer: None,
    };
    let pre = linker.instantiate_pre(&component).unwrap();
    let superseded = AtomicBool::new(false);
    let (ticker, tier) = (runtime.ticker.clone(), Tier::Cranelift);
    let (speaker, cost) = (crate::said::Speaker::unknown(), Arc::default());
    let linked = Linked { pre, cost, ticker, exports, speaker, tier, superseded };
    let description = linked.describe(&PATIENT).unwrap();
    Extension { description, code: Arc::new(Code::new(linked, PATIENT)) }
}

#[test]
fn next_minor_host_loads_components_of_both_minors() {
    let runtime = Runtime::new();
    let first = opened_by_the_next_minor(&runtime, "misbehaving.wasm");
    assert_eq!(first.description.contract, "1.0");
    // `log` is a function that the guest imports at version 1.0.
    assert_eq!(told(&first, &["accept", "log", "reject"]).unwrap()[2], Verdict::Reject);
    let next = opened_by_the_next_minor(&runtime, "next-minor.wasm");
    assert_eq!(next.description.contract, "1.1");
    let verdicts = told(&next, &["accept", "reject", "batches"]).unwrap();
    assert_eq!(verdicts, [Verdict::Accept, Verdict::Reject, Verdict::Accept]);
}

#[test]
fn maximum_deadline_does_not_overflow() {
    let bench = Bench::new();
    let limits = Limits { deadline: Duration::MAX, ..LIMITS };
    assert_eq!(told(&*misbehaving(&bench, limits), &["accept", "reject"]).unwrap()[1], Verdict::Reject);
}

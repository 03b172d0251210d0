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
use weir_guests::guest;
use weir_types::testing::evaluate;
use weir_types::{CallFailureKind, Delay, Messages, Verdict};

use super::imports;
use super::instance_state::InstanceState;
use super::spare_time::Loops;
use super::{ComponentCode, Exports, InstanceSettings, LinkedComponent, LoadedComponent, Runtime, Tier};
use crate::artifact::LoadedArtifact;
use crate::limits::{Grant, Limits};
use crate::tests::{LoaderFixture, filter};

/// Without time for initialization, which each interrupted call would use up.
const LIMITS: Limits = Limits { initialization: Duration::ZERO, memory: 32 << 20, ..Limits::DEFAULT };

/// Limits for calls that must not hit their deadline, even on a busy machine.
const RELAXED_LIMITS: Limits = Limits { deadline: Duration::from_secs(60), ..LIMITS };

fn misbehaving(fixture: &LoaderFixture, limits: Limits) -> Arc<dyn LoadedArtifact> {
    fixture.component(&guest("misbehaving.wasm"), limits).unwrap()
}

/// Evaluates one batch with a message for each command to the misbehaving guest.
fn run_commands(loaded: &dyn LoadedArtifact, what: &[&str]) -> Result<Vec<Verdict>, weir_types::CallFailure> {
    let (mut filter, fields) = filter(loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    for what in what {
        messages.row().property("do", what);
    }
    evaluate(&mut *filter, &messages)
}

/// Returns the CPU time of this thread.
fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap()
}

#[track_caller]
fn assert_fails(loaded: &dyn LoadedArtifact, what: &str, kind: CallFailureKind, expected: &str) {
    let failure = run_commands(loaded, &["accept", what]).unwrap_err();
    assert_eq!(failure.kind, kind, "{what}: {failure}");
    assert!(failure.reason.contains(expected), "{what}: {failure}");
}

#[test]
fn classifies_each_failure_kind() {
    let fixture = LoaderFixture::new();
    assert_fails(&*misbehaving(&fixture, LIMITS), "loop", CallFailureKind::Deadline, "deadline");
    let loaded = misbehaving(&fixture, RELAXED_LIMITS);
    assert_fails(&*loaded, "panic", CallFailureKind::Trap, "told to panic");
    assert_fails(&*loaded, "undeclared", CallFailureKind::Trap, "not among the fields");
    assert_fails(&*loaded, "recurse", CallFailureKind::Trap, "stack");
    assert_fails(&*loaded, "sleep", CallFailureKind::Trap, "wasi:");
}

#[test]
fn traps_and_deadlines_have_a_backtrace_with_both_compilers() {
    for winch_from in [0, usize::MAX] {
        let fixture = LoaderFixture::with(|options| options.winch_from = winch_from);
        for (what, limits, innermost) in [
            ("loop", LIMITS, "endless_loop"),
            ("recurse", RELAXED_LIMITS, "::recurse ("),
            ("panic", RELAXED_LIMITS, "judge"),
        ] {
            let failure = run_commands(&*misbehaving(&fixture, limits), &[what]).unwrap_err();
            let backtrace = failure.backtrace.unwrap();
            assert!(backtrace.frames[0].contains(innermost), "{what}: {backtrace}");
        }
        let failure = run_commands(&*misbehaving(&fixture, RELAXED_LIMITS), &["read-a-file"]).unwrap_err();
        assert!(
            failure.reason.contains("wasi:filesystem") && !failure.reason.contains("backtrace"),
            "{failure}"
        );
    }
}

#[test]
fn calls_of_an_instance_share_the_time_that_its_creation_has_left() {
    let limits = Limits { grants: [Grant::Clock].into_iter().collect(), ..Limits::DEFAULT };
    let loaded = misbehaving(&LoaderFixture::new(), limits);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut call = |what| {
        let mut messages = Messages::new(Arc::clone(&fields));
        let mut row = messages.row();
        row.property("do", what);
        row.property("ms", "400");
        evaluate(&mut *filter, &messages)
    };
    for what in ["accept", "initialize", "initialize", "accept"] {
        assert_eq!(call(what).unwrap(), [Verdict::Accept], "{what}");
    }
    assert_eq!(call("loop").unwrap_err().kind, CallFailureKind::Deadline);
}

#[test]
fn unbounded_growth_fails_with_memory_limit() {
    let fixture = LoaderFixture::new();
    assert_fails(&*misbehaving(&fixture, RELAXED_LIMITS), "grow", CallFailureKind::Memory, "33554432 bytes");
}

fn misbehaving_of(fixture: &LoaderFixture, tenant: Option<&str>) -> Arc<dyn LoadedArtifact> {
    let bytes = guest("misbehaving.wasm");
    fixture.loader.component_of(tenant, &bytes, &crate::tests::sha256(&bytes), RELAXED_LIMITS).unwrap()
}

#[test]
fn tenant_memory_covers_all_instances_and_idle_ones_make_room() {
    let fixture = LoaderFixture::with(|options| {
        options.shared_limits = crate::SharedLimits { tenant_memory: 8 << 20, total_memory: 24 << 20 };
    });
    let [red, red_too, blue, installed] =
        [Some("red"), Some("red"), Some("blue"), None].map(|tenant| misbehaving_of(&fixture, tenant));
    assert_fails(&*red, "grow", CallFailureKind::Memory, "8388608 bytes (plugins.max-tenant-memory)");
    assert_fails(&*installed, "grow", CallFailureKind::Memory, "25165824 bytes (plugins.max-total-memory)");
    let cost = red.cost();
    let used = || cost.memory.load(Relaxed);
    let mut instances = Vec::from_iter((0..50).map(|_| filter(&*red, "{}").unwrap()));
    assert!((4 << 20..=8 << 20).contains(&used()), "{} bytes", used());
    for other in [red_too, blue] {
        assert_eq!(run_commands(&*other, &["accept"]).unwrap(), [Verdict::Accept]);
    }
    for (instance, fields) in &mut instances {
        let (mut messages, mut verdicts) = (Messages::new(Arc::clone(fields)), Vec::new());
        messages.row().property("do", "accept");
        instance.evaluate(&messages, &[0], &mut verdicts).unwrap();
        assert_eq!(verdicts, [Verdict::Accept]);
    }
    drop(instances);
    assert_eq!(used(), 0);

    // Code counts too, although it has no instance.
    let bytes = guest("misbehaving.wasm");
    let sha256 = crate::tests::sha256(&bytes);
    let load = || fixture.loader.component_of(Some("red"), &bytes, &sha256, RELAXED_LIMITS);
    let loaded = Vec::from_iter((0..200).map_while(|_| load().ok()));
    let refusal = load().err().expect("the code should exceed the limit").to_string();
    assert!(refusal.contains("plugins.max-tenant-memory"), "{refusal}");
    drop(loaded);
    assert!(load().is_ok());
}

#[test]
fn imports_that_trap_are_named() {
    let fixture = LoaderFixture::new();
    let [note] = &misbehaving(&fixture, LIMITS).notes()[..] else { panic!("expected one note") };
    assert!(note.contains("wasi:filesystem, wasi:sockets") && !note.contains("wasi:clocks"), "{note}");
    let of_interpreter = crate::with_source_digest(&guest("misbehaving.wasm"), &"0".repeat(64));
    for bytes in [guest("even.wasm"), of_interpreter] {
        assert!(fixture.component(&bytes, LIMITS).unwrap().notes().is_empty());
    }
}

#[test]
fn tenant_logs_under_the_registered_name() {
    let fixture = LoaderFixture::new();
    let loaded = misbehaving_of(&fixture, Some("green"));
    let n_lines = |class| crate::last_lines(class, 10).len();
    run_commands(&*loaded, &["log"]).unwrap();
    crate::in_shadow_mode(|| run_commands(&*loaded, &["log", "log"])).unwrap();
    assert_eq!(["demo.Misbehaving@green", "demo.Misbehaving$candidate@green"].map(n_lines), [1, 2]);
}

/// A denied growth or a logged error in an earlier call must not be reported as the cause of a later failure.
#[test]
fn failure_reason_comes_from_the_failing_call_only() {
    let fixture = LoaderFixture::new();
    let loaded = misbehaving(&fixture, RELAXED_LIMITS);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    for what in ["grow-in-vain", "log-an-error", "recurse"] {
        messages.row().property("do", what);
    }
    let mut verdicts = Vec::new();
    assert_eq!(filter.evaluate(&messages, &[0], &mut verdicts).unwrap_err().kind, CallFailureKind::Memory);
    filter.evaluate(&messages, &[1], &mut verdicts).unwrap();
    assert_eq!(verdicts, [Verdict::Accept]);
    let failure = filter.evaluate(&messages, &[2], &mut verdicts).unwrap_err();
    assert_eq!(failure.kind, CallFailureKind::Trap, "{failure}");
    assert!(failure.reason.contains("stack") && !failure.reason.contains("last error logged"), "{failure}");
}

#[test]
fn component_cannot_access_files_network_or_environment() {
    let fixture = LoaderFixture::new();
    let (component, library) =
        (misbehaving(&fixture, RELAXED_LIMITS), fixture.native(&guest("misbehaving.so")).unwrap());
    let all = ["read-a-file", "listen", "read-the-environment"];
    assert_eq!(
        run_commands(&*library, &all).unwrap(),
        [Verdict::Accept; 3],
        "a native library has access to all of them"
    );
    assert_fails(&*component, "read-a-file", CallFailureKind::Trap, "wasi:filesystem");
    assert_fails(&*component, "listen", CallFailureKind::Trap, "wasi:sockets");
    assert_eq!(run_commands(&*component, &["read-the-environment"]).unwrap(), [Verdict::Reject]);
}

#[test]
fn returned_error_fails_only_its_message() {
    let fixture = LoaderFixture::new();
    let verdicts = run_commands(
        &*misbehaving(&fixture, RELAXED_LIMITS),
        &["error", "accept", "reject", "reschedule", "nonsense"],
    )
    .unwrap();
    let rescheduled = Verdict::Reschedule(Delay::from_millis(1));
    assert_eq!(verdicts, [Verdict::Failed, Verdict::Accept, Verdict::Reject, rescheduled, Verdict::Failed]);
}

#[test]
fn standard_output_is_captured() {
    let fixture = LoaderFixture::new();
    let verdicts = run_commands(&*misbehaving(&fixture, RELAXED_LIMITS), &["print", "log"]).unwrap();
    assert_eq!(verdicts, [Verdict::Accept; 2]);
}

#[test]
fn hash_tables_get_a_seed() {
    let fixture = LoaderFixture::new();
    let loaded = misbehaving(&fixture, RELAXED_LIMITS);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    let payload = Bytes::from_static(b"payload");
    let mut row = messages.row();
    row.property("do", "hash");
    row.payload(&payload);
    assert_eq!(evaluate(&mut *filter, &messages).unwrap(), [Verdict::Accept]);
}

#[test]
fn clocks_advance_in_milliseconds_without_the_grant() {
    let fixture = LoaderFixture::new();
    for (grant, is_precise) in [(None, Verdict::Reject), (Some(Grant::Clock), Verdict::Accept)] {
        let loaded = misbehaving(&fixture, Limits { grants: grant.into_iter().collect(), ..RELAXED_LIMITS });
        let verdicts = run_commands(&*loaded, &["tell-time", "precise-time", "precise-timer"]).unwrap();
        assert_eq!(verdicts, [Verdict::Accept, is_precise, is_precise], "{grant:?}");
        assert_fails(&*loaded, "sleep", CallFailureKind::Trap, "components cannot sleep");
    }
}

#[test]
fn tracks_memory_of_live_instances() {
    let fixture = LoaderFixture::new();
    let loaded = misbehaving(&fixture, RELAXED_LIMITS);
    let (memory, compiling) =
        (|| loaded.cost().memory.load(Relaxed), loaded.cost().compile_micros.load(Relaxed));
    assert!(compiling > 0);
    let before = memory();
    let instances = [filter(&*loaded, "{}").unwrap(), filter(&*loaded, "{}").unwrap()];
    assert!(memory() >= before + (2 << 16), "expected at least one page per instance: {}", memory());
    drop(instances);
    assert_eq!(memory(), before);
}

#[test]
fn infinite_loop_stops_at_the_batch_deadline() {
    let fixture = LoaderFixture::new();
    let loaded = misbehaving(&fixture, LIMITS);
    let mut batch = vec!["accept"; 1000];
    batch.push("loop");
    let before = cpu_time();
    assert_eq!(run_commands(&*loaded, &batch).unwrap_err().kind, CallFailureKind::Deadline);
    // The limit is 50 ms plus 500 ms. The rest of the permitted extra second allows for a ticker that waits
    // for a CPU.
    assert!((550..1050).contains(&(cpu_time() - before).as_millis()), "{:?}", cpu_time() - before);
}

#[test]
fn deadline_counts_cpu_time() {
    let fixture = LoaderFixture::new();
    let loaded = misbehaving(&fixture, LIMITS);
    let call = || {
        let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
        let mut messages = Messages::new(fields);
        messages.row().property("do", "loop");
        let before = cpu_time();
        assert_eq!(evaluate(&mut *filter, &messages).unwrap_err().kind, CallFailureKind::Deadline);
        assert!(cpu_time() - before >= LIMITS.deadline, "the call ran for only {:?}", cpu_time() - before);
    };
    // With this many threads per core, a wall-clock deadline would expire before each call had used its CPU
    // time.
    let threads = 8 * std::thread::available_parallelism().unwrap().get();
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(call))));
}

#[test]
fn failed_instance_rejects_later_calls() {
    let fixture = LoaderFixture::new();
    let loaded = misbehaving(&fixture, RELAXED_LIMITS);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    messages.row().property("do", "panic");
    messages.row().property("do", "accept");
    let mut verdicts = Vec::new();
    filter.evaluate(&messages, &[0], &mut verdicts).unwrap_err();
    let failure = filter.evaluate(&messages, &[1], &mut verdicts).unwrap_err();
    assert_eq!(failure.kind, CallFailureKind::Trap);
    assert!(
        failure.reason.contains("must be discarded") && failure.reason.contains("told to panic"),
        "{failure}"
    );
    assert!(verdicts.is_empty());
}

#[test]
fn configure_can_reject_or_fail() {
    let fixture = LoaderFixture::new();
    let kinds: BTreeMap<&str, CallFailureKind> = ["Error", "Panic", "Loop", "Grow"]
        .into_iter()
        .map(|new| {
            let loaded = misbehaving(&fixture, if new == "Loop" { LIMITS } else { RELAXED_LIMITS });
            (
                new,
                loaded.configure(&format!(r#"{{"new":"{}"}}"#, new.to_lowercase())).unwrap_err().failure.kind,
            )
        })
        .collect();
    let expected = [
        ("Error", CallFailureKind::Error),
        ("Grow", CallFailureKind::Memory),
        ("Loop", CallFailureKind::Deadline),
        ("Panic", CallFailureKind::Trap),
    ];
    assert_eq!(kinds, expected.into());
}

#[test]
fn large_payloads_are_fetched_on_demand() {
    let fixture = LoaderFixture::new();
    let loaded = misbehaving(&fixture, RELAXED_LIMITS);
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let payloads = [0, 1, 4096, 4097, 1 << 20, (1 << 20) + 1].map(|len| Bytes::from(vec![7; len]));
    let mut messages = Messages::new(fields);
    for payload in &payloads {
        let mut row = messages.row();
        row.property("do", "payload");
        row.payload(payload);
    }
    let verdicts = evaluate(&mut *filter, &messages).unwrap();
    use Verdict::{Accept, Reject};
    assert_eq!(verdicts, [Accept, Reject, Accept, Reject, Accept, Reject]);
    let mut some = Vec::new();
    filter.evaluate(&messages, &[3, 4], &mut some).unwrap();
    assert_eq!(some, [Reject, Accept], "payload indices are relative to the requested rows");
}

#[test]
fn oversized_initial_memory_is_rejected() {
    let fixture = LoaderFixture::new();
    let limits = Limits { memory: 64 << 10, ..LIMITS };
    let error = fixture.component(&guest("misbehaving.wasm"), limits).err().unwrap().to_string();
    assert!(error.contains("exceeds its resource limits"), "{error}");
}

#[test]
fn compiled_code_is_reused_from_the_cache() {
    let fixture = LoaderFixture::new();
    let bytes = guest("even.wasm");
    fixture.component(&bytes, LIMITS).unwrap();
    let compiled = || std::fs::read_dir(fixture.directory.path().join("extensions/compiled")).unwrap();
    // A compilation would replace the file.
    let inode = || std::os::unix::fs::DirEntryExt::ino(&compiled().next().unwrap().unwrap());
    let written = inode();
    fixture.component(&bytes, LIMITS).unwrap();
    assert_eq!(compiled().count(), 1);
    assert_eq!(inode(), written);
}

/// Loads a component as a host of the next minor version would: with one more import, and with exports looked
/// up under the newer version.
fn load_as_next_minor(runtime: &Runtime, file: &str) -> LoadedComponent {
    let engine = &runtime.cranelift;
    let component = Component::new(engine, guest(file)).unwrap();
    let mut linker = Linker::<InstanceState>::new(engine);
    for (name, import) in component.component_type().imports(engine) {
        let ComponentItem::ComponentInstance(interface) = &import.ty else { panic!("{name}") };
        imports::define(&mut linker, engine, name, interface, crate::Grants::NONE).unwrap();
        if name.starts_with("weir:extension/host@") {
            let mut host = linker.instance(name).unwrap();
            host.func_wrap("batches", |_: StoreContextMut<'_, InstanceState>, (): ()| Ok((1_u64,))).unwrap();
        }
    }
    linker.define_unknown_imports_as_traps(&component).unwrap();
    let find = |interface: &str, function: &str| {
        let interface =
            component.get_export_index(None, format!("weir:extension/{interface}@1.1.0")).unwrap();
        component.get_export_index(Some(&interface), function).unwrap()
    };
    let exports = Exports {
        apply: None,
        describe: find("meta", "describe"),
        configure: find("meta", "configure"),
        judge: Some(find("filter", "judge")),
        answer: None,
    };
    let pre = linker.instantiate_pre(&component).unwrap();
    let superseded = AtomicBool::new(false);
    let settings = InstanceSettings::new(runtime, RELAXED_LIMITS, None);
    let image = settings.account.reserve(0).unwrap();
    let linked = LinkedComponent {
        pre,
        exports,
        tier: Tier::Cranelift,
        superseded,
        loops: Loops::default(),
        _image: image,
    };
    let description = linked.describe(&settings).unwrap();
    LoadedComponent { note: None, description, code: Arc::new(ComponentCode::new(linked, settings)) }
}

#[test]
fn next_minor_host_loads_components_of_both_minors() {
    let runtime = Runtime::new(true);
    let first = load_as_next_minor(&runtime, "misbehaving.wasm");
    assert_eq!(first.description.contract, "1.0");
    // `log` is a function that the guest imports at version 1.0.
    assert_eq!(run_commands(&first, &["accept", "log", "reject"]).unwrap()[2], Verdict::Reject);
    let next = load_as_next_minor(&runtime, "next-minor.wasm");
    assert_eq!(next.description.contract, "1.1");
    let verdicts = run_commands(&next, &["accept", "reject", "batches"]).unwrap();
    assert_eq!(verdicts, [Verdict::Accept, Verdict::Reject, Verdict::Accept]);
}

#[test]
fn maximum_deadline_does_not_overflow() {
    let fixture = LoaderFixture::new();
    let limits = Limits { deadline: Duration::MAX, ..LIMITS };
    assert_eq!(
        run_commands(&*misbehaving(&fixture, limits), &["accept", "reject"]).unwrap()[1],
        Verdict::Reject
    );
}

//! Resource limit tests. With either compiler, a component that exceeds a limit is stopped with a clear
//! reason, and the next batch is unaffected.

use std::time::Duration;

use weir_guests::guest;
use weir_types::clock::thread_cpu_time;
use weir_types::testing::evaluate;
use weir_types::{CallFailureKind, Messages, Verdict};

use super::{LoaderFixture, filter, wat_component};
use crate::artifact::LoadedArtifact;
use crate::limits::Limits;

/// Without time for initialization, which each interrupted call would use up.
const LIMITS: Limits = Limits { initialization: Duration::ZERO, ..Limits::DEFAULT };

/// Limits for calls that must hit a limit other than the deadline, even on a busy machine.
const RELAXED_LIMITS: Limits = Limits { deadline: Duration::from_secs(60), ..LIMITS };

/// Builds a minimal filter that runs `body` when it evaluates a batch of exactly one message.
fn filter_with(fields: &str, body: &str) -> Vec<u8> {
    wat::parse_str(filter_wat(body).replace("(core module $m", &format!("(core module $m {fields}"))).unwrap()
}

pub(super) fn filter_wat(body: &str) -> String {
    let wat = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/wat/accepts-everything.wat");
    let wat = std::fs::read_to_string(wat).unwrap();
    let judge = "(func (export \"judge\") (param $batch i32) (param $len i32) (result i32)";
    let single_message = format!(
        "{judge} (if (i32.eq (i32.load (i32.add (local.get $batch) (i32.const 4))) (i32.const 1)) (then {body}))"
    );
    wat.replace(judge, &single_message)
}

/// Returns WAT that makes `judge` return the given result code and byte range.
fn response(code: u32, at: u32, len: u32) -> String {
    format!(
        "(drop (memory.grow (i32.const 640))) (i32.store (i32.const 48) (i32.const {code}))
         (i32.store (i32.const 52) (i32.const {at})) (i32.store (i32.const 56) (i32.const {len}))
         (return (i32.const 48))"
    )
}

/// Evaluates `n` messages on a new instance.
fn evaluate_n(loaded: &dyn LoadedArtifact, n: usize) -> Result<Vec<Verdict>, weir_types::CallFailure> {
    let (mut filter, fields) = filter(loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    for _ in 0..n {
        messages.row();
    }
    evaluate(&mut *filter, &messages)
}

/// Asserts that a call fails as expected with both compilers, and that the next batch succeeds.
#[track_caller]
fn assert_stopped(what: &str, component: &[u8], limits: Limits, kind: CallFailureKind, expected: &str) {
    for winch_from in [0, usize::MAX] {
        let fixture = LoaderFixture::with(|options| options.winch_from = winch_from);
        let loaded = fixture.component(component, limits).unwrap();
        let start = thread_cpu_time();
        let failure = evaluate_n(&*loaded, 1).unwrap_err();
        // The deadline is CPU time too, so other work on the machine does not count.
        let used = thread_cpu_time() - start;
        assert!(used < Duration::from_secs(20), "{what}: {used:?}");
        assert_eq!(failure.kind, kind, "{what}: {failure}");
        assert!(failure.reason.contains(expected), "{what}: {failure}");
        assert!(failure.reason.len() < 5000 && !failure.reason.contains('\n'), "{what}: {failure}");
        let loaded = fixture.component(component, RELAXED_LIMITS).unwrap();
        assert_eq!(evaluate_n(&*loaded, 3).unwrap(), [Verdict::Accept; 3], "{what}: a fresh instance");
    }
}

#[test]
fn loops_and_recursion_are_stopped() {
    let recursion = "(func $deep (param i32) (result i32)
        (i32.add (i32.const 1) (call $deep (i32.add (local.get 0) (i32.const 1)))))";
    assert_stopped(
        "loops",
        &filter_with("", "(loop $again (br $again))"),
        LIMITS,
        CallFailureKind::Deadline,
        "exceeded its deadline",
    );
    assert_stopped(
        "recurses",
        &filter_with(recursion, "(return (call $deep (i32.const 0)))"),
        RELAXED_LIMITS,
        CallFailureKind::Trap,
        "stack",
    );
}

#[test]
fn import_calls_without_a_loop_are_interrupted() {
    let imports = r#"
        (import "weir:extension/host@1.0.0"
            (instance $host (export "log" (func (param "level" u8) (param "text" string)))))
        (core module $text (memory (export "memory") 128))
        (core instance $text (instantiate $text))
        (core func $log (canon lower (func $host "log") (memory (core memory $text "memory"))))
        (core module $m (import "host" "log" (func $log (param i32 i32 i32)))"#;
    let calls = "(call $log (i32.const 0) (i32.const 0) (i32.const 8000000))".repeat(1000);
    let wat = filter_wat(&calls).replace("(core module $m", imports).replace(
        "(instantiate $m)",
        r#"(instantiate $m (with "host" (instance (export "log" (func $log)))))"#,
    );
    assert_stopped(
        "logs gigabytes",
        &wat::parse_str(wat).unwrap(),
        LIMITS,
        CallFailureKind::Deadline,
        "its deadline",
    );
}

#[test]
fn bulk_memory_operations_without_a_loop_are_interrupted() {
    for bulk in ["memory.fill (i32.const 65536)", "memory.copy (i32.const 65537)"] {
        let all = format!("({bulk} (i32.const 65536) (i32.const 60000000))").repeat(1000);
        let component = filter_with("", &format!("(drop (memory.grow (i32.const 1000))) {all}"));
        assert_stopped(bulk, &component, LIMITS, CallFailureKind::Deadline, "its deadline");
    }
}

/// The guest reaches the bottom of the recursion within microseconds and enters no function or loop
/// afterwards.
#[test]
fn work_while_unwinding_a_recursion_is_interrupted() {
    let work = "(drop (memory.grow (i32.const 0)))".repeat(5000);
    for exit in
        ["", "(return)", "(block (br 1))", "(br_if 0 (i32.const 1))", "(block (br_table 1 0 (i32.const 0)))"]
    {
        let deep = format!(
            "(func $deep (param i32)
                (if (local.get 0) (then (call $deep (i32.sub (local.get 0) (i32.const 1))))) {work} {exit})"
        );
        let component = filter_with(&deep, "(call $deep (i32.const 5000))");
        assert_stopped(exit, &component, LIMITS, CallFailureKind::Deadline, "its deadline");
    }
    let by_an_import = format!(
        r#"(type $handle (resource (rep i32))) (core func $new (canon resource.new $handle))
        (core module $m (import "host" "new" (func $new (param i32) (result i32)))
            (func $deep (param i32) (result i32)
                (if (local.get 0) (then (drop (call $deep (i32.sub (local.get 0) (i32.const 1))))))
                {work} (return_call $new (i32.const 0)))"#
    );
    let wat =
        filter_wat("(drop (call $deep (i32.const 5000)))").replace("(core module $m", &by_an_import).replace(
            "(instantiate $m)",
            r#"(instantiate $m (with "host" (instance (export "new" (func $new)))))"#,
        );
    assert_stopped(
        "a tail call",
        &wat::parse_str(wat).unwrap(),
        LIMITS,
        CallFailureKind::Deadline,
        "its deadline",
    );
}

/// Each call allocates twice the memory limit.
#[test]
fn garbage_is_collected_and_live_objects_count_as_memory() {
    let types =
        "(type $bytes (array i8)) (type $node (struct (field (ref $bytes)) (field (mut (ref null $node)))))
        (global $last (mut (ref null $node)) (ref.null $node))";
    let allocate = |next: &str| {
        format!("(global.set $last (struct.new $node (array.new_default $bytes (i32.const 1048576)) {next}))")
    };
    let cycle = allocate("(ref.null $node)") + "(struct.set $node 1 (global.get $last) (global.get $last))";
    let loaded =
        LoaderFixture::new().component(&filter_with(types, &cycle.repeat(128)), RELAXED_LIMITS).unwrap();
    assert_eq!(evaluate_n(&*loaded, 1).unwrap(), [Verdict::Accept]);
    let list = filter_with(types, &allocate("(global.get $last)").repeat(128));
    assert_stopped(
        "retains all objects",
        &list,
        RELAXED_LIMITS,
        CallFailureKind::Memory,
        "memory limit of 67108864 bytes",
    );
}

#[test]
fn memory_and_table_growth_are_limited() {
    let memory =
        "(loop $again (br_if $again (i32.ne (memory.grow (i32.const 16)) (i32.const -1)))) unreachable";
    assert_stopped(
        "grows",
        &filter_with("", memory),
        RELAXED_LIMITS,
        CallFailureKind::Memory,
        "memory limit of 67108864 bytes",
    );
    let table = "(loop $again
        (br_if $again (i32.ne (table.grow $t (ref.null func) (i32.const 1000)) (i32.const -1)))) unreachable";
    assert_stopped(
        "grows a table",
        &filter_with("(table $t 1 funcref)", table),
        RELAXED_LIMITS,
        CallFailureKind::Memory,
        "exceeded its memory limit",
    );
}

#[test]
fn guest_maximum_is_not_reported_as_a_host_limit() {
    let grows = filter_with(
        "(table $t 1 2 funcref)",
        "(drop (table.grow $t (ref.null func) (i32.const 5))) unreachable",
    );
    assert_stopped(
        "reaches its own maximum",
        &grows,
        RELAXED_LIMITS,
        CallFailureKind::Trap,
        "panicked or aborted",
    );
}

/// A growth whose size overflows fails before the limiter is consulted.
#[test]
fn failed_growth_does_not_refund_the_budget() {
    let grow = |by: i64| format!("(table.grow $t (ref.null func) (i64.const {by}))");
    let (much, too_much) = (grow(90_000), grow(-1));
    let twice =
        format!("(drop {much}) (drop {too_much}) (if (i64.eq {much} (i64.const -1)) (then unreachable))");
    let component = filter_with("(table $t i64 1 funcref)", &twice);
    assert_stopped(
        "overflows between two growths",
        &component,
        RELAXED_LIMITS,
        CallFailureKind::Memory,
        "exceeded its memory limit",
    );
}

#[test]
fn response_size_is_limited() {
    let returning = |code, len| filter_with("", &response(code, 65536, len));
    assert_stopped(
        "returns 1 GiB out of bounds",
        &returning(0, 1 << 30),
        RELAXED_LIMITS,
        CallFailureKind::Trap,
        "out of bounds",
    );
    assert_stopped(
        "returns 40 MiB",
        &returning(0, 40 << 20),
        RELAXED_LIMITS,
        CallFailureKind::Memory,
        "fuel allocated for hostcalls",
    );
    assert_stopped(
        "returns 10 MiB",
        &returning(0, 10 << 20),
        RELAXED_LIMITS,
        CallFailureKind::InvalidResponse,
        "bytes of delays",
    );
    assert_stopped(
        "returns nothing",
        &returning(0, 0),
        RELAXED_LIMITS,
        CallFailureKind::InvalidResponse,
        "0 verdicts for 1 messages",
    );
    // The guest's own error message is retained but truncated.
    assert_stopped(
        "returns a long error",
        &returning(1, 10 << 20),
        RELAXED_LIMITS,
        CallFailureKind::Error,
        "\\u{0}",
    );
    assert_stopped(
        "returns an invalid result tag",
        &returning(7, 0),
        RELAXED_LIMITS,
        CallFailureKind::Trap,
        "discriminant",
    );
}

#[test]
fn handle_count_is_limited() {
    let wat = wat_component("takes-handles-without-end");
    assert_stopped("leaks handles", &wat, RELAXED_LIMITS, CallFailureKind::Memory, "handle limit");
}

#[test]
fn random_bytes_are_limited_in_size_and_time() {
    let import = r#"
        (import "wasi:random/random@0.2.0"
          (instance $random (export "get-random-bytes" (func (param "len" u64) (result (list u8))))))
        (core module $buffer
          (memory (export "memory") 17)
          (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 8)))
        (core instance $b (instantiate $buffer))
        (alias core export $b "memory" (core memory $bytes))
        (alias core export $b "realloc" (core func $allocate))
        (core func $get (canon lower (func $random "get-random-bytes") (memory $bytes) (realloc $allocate)))"#;
    let wat = include_str!("../../../../../tests/wat/takes-handles-without-end.wat")
        .replace(r#"(core func $get (canon lower (func $stdout "get-stdout")))"#, import)
        .replace("(func $get (result i32))", "(func $get (param i64 i32))");
    for (len, kind, expected) in [
        (1 << 20, CallFailureKind::Deadline, "exceeded its deadline"),
        (u64::MAX, CallFailureKind::Trap, "random bytes; the limit is 16777216"),
    ] {
        let wat = wat.replace("(drop (call $get))", &format!("(call $get (i64.const {len}) (i32.const 0))"));
        assert_stopped("requests random bytes", &wat::parse_str(wat).unwrap(), LIMITS, kind, expected);
    }
}

#[test]
fn endless_output_is_interrupted() {
    for winch_from in [0, usize::MAX] {
        let fixture = LoaderFixture::with(|options| options.winch_from = winch_from);
        let run_command = |what: &str| {
            let limits = if what == "print-for-ever" { LIMITS } else { RELAXED_LIMITS };
            let loaded = fixture.component(&guest("misbehaving.wasm"), limits).unwrap();
            let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
            let mut messages = Messages::new(fields);
            messages.row().property("do", what);
            evaluate(&mut *filter, &messages)
        };
        assert_eq!(run_command("print-for-ever").unwrap_err().kind, CallFailureKind::Deadline);
        let failure = run_command("sleep").unwrap_err();
        assert_eq!(
            (failure.kind, failure.reason.contains("wasi:")),
            (CallFailureKind::Trap, true),
            "{failure}"
        );
        assert_eq!(
            run_command("panic-elsewhere").unwrap(),
            [Verdict::Failed],
            "a component cannot spawn threads"
        );
        assert_eq!(run_command("accept").unwrap(), [Verdict::Accept]);
    }
}

/// Covers the resources that a component uses before its first call.
#[test]
fn excessive_initial_resources_are_rejected() {
    let fixture = LoaderFixture::new();
    let assert_rejected = |what: &str, component: &[u8], expected: &str| {
        let error = fixture.component(component, LIMITS).err().expect(what).to_string();
        assert!(error.contains(expected), "{what}: {error}");
    };
    let fields = |fields: &str| filter_with(fields, "");
    assert_rejected("a large memory", &fields("(memory 65536)"), "an initial memory of 4294967296 bytes");
    assert_rejected("many tables", &fields(&"(table 1 funcref) ".repeat(65)), "65 tables; the limit is 64");
    assert_rejected("many memories", &fields(&"(memory 1) ".repeat(17)), "memories; the limit is 16");
    // Each memory is within the limit, but their sum is not.
    assert_rejected(
        "large memories together",
        &fields(&"(memory 400) ".repeat(3)),
        "cannot instantiate the component (memory)",
    );
    assert_rejected(
        "a large table",
        &fields("(table 200000 funcref)"),
        "cannot instantiate the component (memory)",
    );
    assert_rejected(
        "a looping start function",
        &fields("(func $start (loop $again (br $again))) (start $start)"),
        "cannot instantiate the component (deadline)",
    );
}

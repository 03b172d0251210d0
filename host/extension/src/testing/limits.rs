//! Components that take what they should not have: each is cut, says why, and does no harm to the next
//! batch, whichever compiler its code is of.

use std::time::{Duration, Instant};

use super::{Bench, filter, guest, judge, text};
use crate::artifact::{Grants, Limits, Loaded};
use crate::filter::{BrokeKind, Verdict};
use crate::message::Messages;

const LIMITS: Limits = Limits { deadline: Duration::from_millis(50), memory: 64 << 20, grants: Grants::NONE };

/// For what is to be cut by another limit than its deadline, however busy the machine is.
const PATIENT: Limits = Limits { deadline: Duration::from_secs(60), ..LIMITS };

/// The smallest filter, which does this when it is asked about one message alone.
fn judging(fields: &str, body: &str) -> Vec<u8> {
    wat::parse_str(as_text(body).replace("(core module $m", &format!("(core module $m {fields}"))).unwrap()
}

fn as_text(body: &str) -> String {
    let wat = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/wat/accepts-everything.wat");
    let wat = std::fs::read_to_string(wat).unwrap();
    let judge = "(func (export \"judge\") (param $batch i32) (param $len i32) (result i32)";
    let alone = format!(
        "{judge} (if (i32.eq (i32.load (i32.add (local.get $batch) (i32.const 4))) (i32.const 1)) (then {body}))"
    );
    wat.replace(judge, &alone)
}

/// An answer of these bytes, for `judge` to return.
fn answer(code: u32, at: u32, len: u32) -> String {
    format!(
        "(drop (memory.grow (i32.const 640))) (i32.store (i32.const 48) (i32.const {code}))
         (i32.store (i32.const 52) (i32.const {at})) (i32.store (i32.const 56) (i32.const {len}))
         (return (i32.const 48))"
    )
}

/// Judges `n` messages on an instance of its own.
fn judged(loaded: &dyn Loaded, n: usize) -> Result<Vec<Verdict>, crate::Broke> {
    let (mut filter, fields) = filter(loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    for _ in 0..n {
        messages.row();
    }
    judge(&mut *filter, &messages)
}

/// In what way a judgement of this component breaks, by either compiler; the next batch is judged.
#[track_caller]
fn cut(what: &str, component: &[u8], limits: Limits, kind: BrokeKind, because: &str) {
    for winch_from in [0, usize::MAX] {
        let bench = Bench::with(|options| options.winch_from = winch_from);
        let loaded = bench.component(component, limits).unwrap();
        let begun = Instant::now();
        let broke = judged(&*loaded, 1).unwrap_err();
        // 50 ms for one message; the rest is for a machine that is busy.
        assert!(begun.elapsed() < Duration::from_secs(20), "{what}: {:?}", begun.elapsed());
        assert_eq!(broke.kind, kind, "{what}: {broke}");
        assert!(broke.reason.contains(because), "{what}: {broke}");
        assert!(broke.reason.len() < 5000 && !broke.reason.contains('\n'), "{what}: {broke}");
        let loaded = bench.component(component, PATIENT).unwrap();
        assert_eq!(judged(&*loaded, 3).unwrap(), [Verdict::Accept; 3], "{what}: a fresh instance");
    }
}

#[test]
fn loops_and_recursion_are_cut() {
    let recursion = "(func $deep (param i32) (result i32)
        (i32.add (i32.const 1) (call $deep (i32.add (local.get 0) (i32.const 1)))))";
    cut(
        "loops",
        &judging("", "(loop $again (br $again))"),
        LIMITS,
        BrokeKind::Deadline,
        "longer than its deadline",
    );
    cut(
        "recurses",
        &judging(recursion, "(return (call $deep (i32.const 0)))"),
        PATIENT,
        BrokeKind::Trap,
        "stack",
    );
}

#[test]
fn calls_of_imports_are_cut_where_no_loop_is_around_them() {
    let imports = r#"
        (import "weir:extension/host@1.0.0"
            (instance $host (export "log" (func (param "level" u8) (param "text" string)))))
        (core module $text (memory (export "memory") 128))
        (core instance $text (instantiate $text))
        (core func $log (canon lower (func $host "log") (memory $text "memory")))
        (core module $m (import "host" "log" (func $log (param i32 i32 i32)))"#;
    let calls = "(call $log (i32.const 0) (i32.const 0) (i32.const 8000000))".repeat(1000);
    let wat = as_text(&calls).replace("(core module $m", imports).replace(
        "(instantiate $m)",
        r#"(instantiate $m (with "host" (instance (export "log" (func $log)))))"#,
    );
    cut("logs gigabytes", &wat::parse_str(wat).unwrap(), LIMITS, BrokeKind::Deadline, "its deadline");
}

#[test]
fn fills_and_copies_are_cut_where_no_loop_is_around_them() {
    for bulk in ["memory.fill (i32.const 65536)", "memory.copy (i32.const 65537)"] {
        let all = format!("({bulk} (i32.const 65536) (i32.const 60000000))").repeat(1000);
        let component = judging("", &format!("(drop (memory.grow (i32.const 1000))) {all}"));
        cut(bulk, &component, LIMITS, BrokeKind::Deadline, "its deadline");
    }
}

/// It is at the bottom within microseconds, and begins no function or loop from there on.
#[test]
fn work_on_the_way_back_from_a_recursion_is_cut() {
    let work = "(drop (memory.grow (i32.const 0)))".repeat(5000);
    for leaves in
        ["", "(return)", "(block (br 1))", "(br_if 0 (i32.const 1))", "(block (br_table 1 0 (i32.const 0)))"]
    {
        let deep = format!(
            "(func $deep (param i32)
                (if (local.get 0) (then (call $deep (i32.sub (local.get 0) (i32.const 1))))) {work} {leaves})"
        );
        let component = judging(&deep, "(call $deep (i32.const 5000))");
        cut(leaves, &component, LIMITS, BrokeKind::Deadline, "its deadline");
    }
    let by_an_import = format!(
        r#"(type $handle (resource (rep i32))) (core func $new (canon resource.new $handle))
        (core module $m (import "host" "new" (func $new (param i32) (result i32)))
            (func $deep (param i32) (result i32)
                (if (local.get 0) (then (drop (call $deep (i32.sub (local.get 0) (i32.const 1))))))
                {work} (return_call $new (i32.const 0)))"#
    );
    let wat =
        as_text("(drop (call $deep (i32.const 5000)))").replace("(core module $m", &by_an_import).replace(
            "(instantiate $m)",
            r#"(instantiate $m (with "host" (instance (export "new" (func $new)))))"#,
        );
    cut("a tail call", &wat::parse_str(wat).unwrap(), LIMITS, BrokeKind::Deadline, "its deadline");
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
    let loaded = Bench::new().component(&judging(types, &cycle.repeat(128)), PATIENT).unwrap();
    assert_eq!(judged(&*loaded, 1).unwrap(), [Verdict::Accept]);
    let list = judging(types, &allocate("(global.get $last)").repeat(128));
    cut("keeps all", &list, PATIENT, BrokeKind::Memory, "67108864 bytes of memory");
}

#[test]
fn growth_is_cut() {
    let memory =
        "(loop $again (br_if $again (i32.ne (memory.grow (i32.const 16)) (i32.const -1)))) unreachable";
    cut("grows", &judging("", memory), PATIENT, BrokeKind::Memory, "67108864 bytes of memory");
    let table = "(loop $again
        (br_if $again (i32.ne (table.grow $t (ref.null func) (i32.const 1000)) (i32.const -1)))) unreachable";
    cut(
        "grows a table",
        &judging("(table $t 1 funcref)", table),
        PATIENT,
        BrokeKind::Memory,
        "memory that it may have",
    );
}

#[test]
fn a_maximum_of_its_own_is_not_told_as_ours() {
    let grows =
        judging("(table $t 1 2 funcref)", "(drop (table.grow $t (ref.null func) (i32.const 5))) unreachable");
    cut("meets its own maximum", &grows, PATIENT, BrokeKind::Trap, "gave up");
}

/// A growth whose size overflows fails before the limit is asked.
#[test]
fn a_growth_that_fails_gives_nothing_back() {
    let grow = |by: i64| format!("(table.grow $t (ref.null func) (i64.const {by}))");
    let (much, too_much) = (grow(90_000), grow(-1));
    let twice =
        format!("(drop {much}) (drop {too_much}) (if (i64.eq {much} (i64.const -1)) (then unreachable))");
    let component = judging("(table $t i64 1 funcref)", &twice);
    cut("grows in vain between", &component, PATIENT, BrokeKind::Memory, "memory that it may have");
}

#[test]
fn answers_have_a_size() {
    let of = |code, len| judging("", &answer(code, 65536, len));
    cut("answers a gigabyte it has not", &of(0, 1 << 30), PATIENT, BrokeKind::Trap, "out of bounds");
    cut("answers 40 MiB", &of(0, 40 << 20), PATIENT, BrokeKind::Memory, "fuel allocated for hostcalls");
    cut("answers 10 MiB", &of(0, 10 << 20), PATIENT, BrokeKind::BadAnswer, "bytes of delays");
    cut("answers nothing", &of(0, 0), PATIENT, BrokeKind::BadAnswer, "0 verdicts for 1 messages");
    // Its own sentence is kept, and cut.
    cut("fails at length", &of(1, 10 << 20), PATIENT, BrokeKind::Error, "\\u{0}");
    cut("answers neither", &of(7, 0), PATIENT, BrokeKind::Trap, "discriminant");
}

#[test]
fn handles_have_a_number() {
    let wat = text("takes-handles-without-end");
    cut("takes handles", &wat, PATIENT, BrokeKind::Memory, "handle limit");
}

#[test]
fn what_it_prints_without_end_is_cut_and_not_all_logged() {
    for winch_from in [0, usize::MAX] {
        let bench = Bench::with(|options| options.winch_from = winch_from);
        let told = |what: &str| {
            let limits = if what == "print-for-ever" { LIMITS } else { PATIENT };
            let loaded = bench.component(&guest("misbehaving.wasm"), limits).unwrap();
            let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
            let mut messages = Messages::new(fields);
            messages.row().property("do", what);
            judge(&mut *filter, &messages)
        };
        assert_eq!(told("print-for-ever").unwrap_err().kind, BrokeKind::Deadline);
        let broke = told("sleep").unwrap_err();
        assert_eq!((broke.kind, broke.reason.contains("wasi:")), (BrokeKind::Trap, true), "{broke}");
        assert_eq!(told("panic-elsewhere").unwrap(), [Verdict::Broke], "it has no thread");
        assert_eq!(told("accept").unwrap(), [Verdict::Accept]);
    }
}

/// What it takes before it is asked anything.
#[test]
fn what_takes_too_much_from_the_start_is_refused() {
    let bench = Bench::new();
    let refused = |what: &str, component: &[u8], because: &str| {
        let error = bench.component(component, LIMITS).err().expect(what).to_string();
        assert!(error.contains(because), "{what}: {error}");
    };
    let fields = |fields: &str| judging(fields, "");
    refused("a large memory", &fields("(memory 65536)"), "it starts with a memory of 4294967296 bytes");
    refused("many tables", &fields(&"(table 1 funcref) ".repeat(65)), "65 tables, at most 64 are allowed");
    refused("many memories", &fields(&"(memory 1) ".repeat(17)), "memories, at most 16 are allowed");
    // Each is small enough.
    refused(
        "large memories together",
        &fields(&"(memory 400) ".repeat(3)),
        "no instance of it could be made (memory)",
    );
    refused("a large table", &fields("(table 200000 funcref)"), "no instance of it could be made (memory)");
    refused(
        "a start that loops",
        &fields("(func $start (loop $again (br $again))) (start $start)"),
        "no instance of it could be made (deadline)",
    );
}

//! Tests of components that survive a denied growth of their memory, as interpreters do.

use std::sync::Arc;
use std::time::Duration;

use weir_guests::guest;
use weir_types::testing::evaluate;
use weir_types::{CallFailure, CallFailureKind, Field, Messages, Verdict};

use super::limits::filter_wat;
use super::listers::list;
use super::{LoaderFixture, filter};
use crate::artifact::LoadedArtifact;
use crate::limits::Limits;

/// Has room for two growths of [`when_full`].
const LIMITS: Limits = Limits { deadline: Duration::from_secs(60), memory: 5 << 20, ..Limits::DEFAULT };

const CONFIGURE: &str = r#"(func (export "configure") (param i32 i32) (result i32)"#;

const RETURN_ERROR: &str =
    "(i32.store (i32.const 64) (i32.const 1)) (i32.store (i32.const 68) (i32.const 2048))
    (i32.store (i32.const 72) (i32.const 2)) (return (i32.const 64))";

/// Returns WAT that keeps 2 MiB more, or runs `body` if that is denied.
fn when_full(body: &str) -> String {
    format!("(if (i32.eq (memory.grow (i32.const 32)) (i32.const -1)) (then {body}))")
}

/// Returns WAT that sets the first byte of the response.
fn respond(code: u8) -> String {
    format!("(i32.store8 (i32.const 32768) (i32.const {code}))")
}

fn load(wat: &str) -> Arc<dyn LoadedArtifact> {
    LoaderFixture::new().component(&wat::parse_str(wat).unwrap(), LIMITS).unwrap()
}

fn one_message() -> Messages<'static> {
    let mut messages = Messages::new(Arc::from(Vec::<Field>::new()));
    messages.row();
    messages
}

#[track_caller]
fn assert_memory_failure(failure: &CallFailure) {
    assert_eq!(failure.kind, CallFailureKind::Memory, "{failure}");
    assert!(failure.reason.contains("memory limit of 5242880 bytes"), "{failure}");
}

#[test]
fn every_result_after_a_denial_is_a_memory_failure_and_the_instance_is_replaced() {
    for body in [respond(0), respond(1), respond(3), respond(9), RETURN_ERROR.to_owned()] {
        let (mut filter, _) = filter(&*load(&filter_wat(&when_full(&body))), "{}").unwrap();
        let mut verdicts = Vec::new();
        let results = [(); 5].map(|()| filter.evaluate(&one_message(), &[0], &mut verdicts));
        assert_memory_failure(results[2].as_ref().unwrap_err());
        assert_eq!(verdicts, [Verdict::Accept; 4], "{body}");
    }
}

#[test]
fn error_without_a_denial_fails_only_its_message_and_keeps_the_instance() {
    // Only the first call of an instance can grow from one page.
    let body = format!(
        "{} (if (i32.eq (memory.grow (i32.const 1)) (i32.const 1)) (then {}))",
        respond(0),
        respond(3)
    );
    let (mut filter, _) = filter(&*load(&filter_wat(&body)), "{}").unwrap();
    for expected in [Verdict::Failed, Verdict::Accept] {
        assert_eq!(evaluate(&mut *filter, &one_message()).unwrap(), [expected]);
    }
}

#[test]
fn growth_that_fails_without_a_limit_of_weir_gives_no_verdict() {
    let denied = |pages: u32| {
        format!("(if (i32.eq (memory.grow (i32.const {pages})) (i32.const -1)) (then {}))", respond(1))
    };
    let with_maximum = filter_wat(&denied(8))
        .replace(r#"(memory (export "memory") 1)"#, r#"(memory (export "memory") 1 4)"#);
    for (wat, cause) in
        [(with_maximum, "262144 bytes that it declares"), (filter_wat(&denied(70_000)), "memory")]
    {
        let (mut filter, _) = filter(&*load(&wat), "{}").unwrap();
        let failure = evaluate(&mut *filter, &one_message()).unwrap_err();
        assert!(failure.kind == CallFailureKind::Memory && failure.reason.contains(cause), "{failure}");
    }
}

/// The heap is more than half full, so wasmtime asks for a larger one before it collects.
#[test]
fn denied_growth_of_the_garbage_collected_heap_fails_nothing() {
    let allocate = |bytes: u32| format!("(array.new_default $bytes (i32.const {bytes}))");
    let work = ["a", "b", "c"].map(|name| format!("(global.set ${name} {})", allocate(400_000))).concat()
        + &format!("(global.set $garbage {})", allocate(100_000)).repeat(100);
    let globals = ["a", "b", "c", "garbage"]
        .map(|name| format!("(global ${name} (mut (ref null $bytes)) (ref.null $bytes))"));
    let wat = |body: &str| {
        filter_wat(body)
            .replace(
                "(core module $m",
                &format!("(core module $m (type $bytes (array i8)) {}", globals.concat()),
            )
            .replace(CONFIGURE, &format!("{CONFIGURE} {work}"))
    };
    let (mut healthy, _) = filter(&*load(&wat(&work)), "{}").unwrap();
    assert_eq!(evaluate(&mut *healthy, &one_message()).unwrap(), [Verdict::Accept]);
    let (mut full, _) = filter(&*load(&wat(&(when_full(&respond(1)).repeat(2) + &work))), "{}").unwrap();
    assert_memory_failure(&evaluate(&mut *full, &one_message()).unwrap_err());
}

#[test]
fn transformation_after_a_denial_is_a_memory_failure() {
    // Five zeros leave a message as it is.
    let wat = filter_wat(&when_full(""))
        .replace(
            "(i32.const 56) (i32.load (i32.add (local.get $batch) (i32.const 4)))",
            "(i32.const 56) (i32.const 5)",
        )
        // The description keeps its length.
        .replace(r#"AcceptsEverything\",\"kinds\":[\"filter"#, r#"ChangesNothing\",\"kinds\":[\"transform"#)
        .replace(r#"(export "judge" (func"#, r#"(export "apply" (func"#)
        .replace("extension/filter@", "extension/transform@");
    let message = one_message();
    let mut transform = load(&wat).transform("{}", message.fields()).unwrap();
    let [first, second, third] = [(); 3].map(|()| transform.transform(&message, &[0]));
    assert!(first.unwrap()[0].is_some() && second.unwrap()[0].is_some());
    assert_memory_failure(&third.unwrap_err());
}

#[test]
fn configuration_after_a_denial_is_a_memory_failure() {
    for body in [RETURN_ERROR, ""] {
        let wat = filter_wat("").replace(CONFIGURE, &format!("{CONFIGURE} {}", when_full(body).repeat(3)));
        assert_memory_failure(&load(&wat).configure("{}").unwrap_err().failure);
    }
}

#[test]
fn component_that_is_denied_memory_as_it_starts_is_refused() {
    let start = format!("(func $start {}) (start $start) {CONFIGURE}", when_full("").repeat(3));
    let bytes = wat::parse_str(filter_wat("").replace(CONFIGURE, &start)).unwrap();
    let error = LoaderFixture::new().component(&bytes, LIMITS).err().unwrap().to_string();
    assert!(error.contains("memory limit of 5242880 bytes"), "{error}");
}

#[test]
fn full_lister_fails_for_its_memory_and_is_replaced() {
    let loaded = LoaderFixture::new().component(&guest("any-lister.wasm"), LIMITS).unwrap();
    let mut lister = loaded.lister("{}").unwrap();
    for request in [&[("do", "cache"), ("else", "none")][..], &[("do", "cache")]] {
        assert_eq!(list(&mut *lister, request).unwrap(), "abcde");
        assert_memory_failure(&list(&mut *lister, request).unwrap_err());
    }
}

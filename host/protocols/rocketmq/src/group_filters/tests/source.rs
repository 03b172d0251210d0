//! The queue of builds. Integration tests use the real compiler.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use super::*;

const SOURCE: &str = "package demo; public class A implements MessageFilter { }";

/// Refuses all source but that of `demo.Late`, once `gate` is free.
#[derive(Clone, Default)]
struct Refusing {
    gate: Arc<Mutex<()>>,
    calls: Arc<AtomicUsize>,
}

impl SourceCompiler for Refusing {
    fn compile(&self, class: &ClassName, _: &str) -> Result<Vec<u8>, BuildError> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        drop(self.gate.lock());
        (class.as_str() == "demo.Late")
            .then(Vec::new)
            .ok_or(BuildError::Invalid("A.java:1: error".to_owned()))
    }
}

#[test]
fn queue_is_bounded_and_pulls_never_fall_back() {
    let (dir, compiler) = (tempfile::tempdir().unwrap(), Refusing::default());
    let filters = GroupFilters::with_compiler(
        Committer::in_memory(bindings(dir.path())),
        true,
        Some(Box::new(compiler.clone())),
    );
    let register =
        |group: usize| filters.register(&upload(&format!("G{group}"), "demo.A", SOURCE)).unwrap_err();
    // The class is also installed.
    let received = |group| received_keys(&filters, &format!("G{group}"), Some("demo.A"));
    thread::scope(|scope| {
        let _closed = compiler.gate.lock();
        for group in 0..8 {
            scope.spawn(move || register(group));
            while !filters.is_building("T", &format!("G{group}")) {
                thread::yield_now();
            }
        }
        assert!(matches!(register(0), GroupError::Build(BuildError::InProgress)));
        assert!(matches!(register(8), GroupError::Build(BuildError::QueueFull)));
        for group in [0, 7, 8] {
            assert!(received(group).contains("still being compiled"), "{}", received(group));
        }
    });
    for group in [0, 8] {
        assert!(register(group).to_string().ends_with("does not compile: A.java:1: error"));
        assert!(received(group).ends_with("A.java:1: error"), "{}", received(group));
    }
    assert_eq!(compiler.calls.load(Ordering::Relaxed), 1);
}

#[test]
fn source_is_not_compiled_if_too_large_or_not_allowed() {
    let large = SOURCE.to_owned() + &" ".repeat(MAX_SOURCE_BYTES) + "//";
    for (uploads, source, reason) in
        [(true, &*large, "the limit is 262144"), (false, SOURCE, "is not registered")]
    {
        let (dir, compiler) = (tempfile::tempdir().unwrap(), Refusing::default());
        let filters = GroupFilters::with_compiler(
            Committer::in_memory(bindings(dir.path())),
            uploads,
            Some(Box::new(compiler.clone())),
        );
        let error = filters.register(&upload("G", "demo.Other", source)).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(compiler.calls.load(Ordering::Relaxed), 0);
    }
}

#[test]
fn source_that_is_withdrawn_during_its_build_is_not_registered() {
    let (dir, compiler) = (tempfile::tempdir().unwrap(), Refusing::default());
    let filters = GroupFilters::with_compiler(
        Committer::in_memory(bindings(dir.path())),
        true,
        Some(Box::new(compiler.clone())),
    );
    let earlier = upload("G", "demo.Late", "weir:class=demo.A");
    filters.register(&earlier).unwrap();
    thread::scope(|scope| {
        let closed = compiler.gate.lock();
        let building = scope.spawn(|| filters.register(&upload("G", "demo.Late", SOURCE)));
        while compiler.calls.load(Ordering::Relaxed) == 0 {
            thread::yield_now();
        }
        filters.register(&earlier).unwrap();
        drop(closed);
        assert_eq!(building.join().unwrap().unwrap(), UploadOutcome::Superseded);
    });
}

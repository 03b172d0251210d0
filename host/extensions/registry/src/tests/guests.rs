//! Registry tests with the real artifacts from `make guests`: compilation, loading, calls, replacement and
//! restart.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::json;
use tempfile::TempDir;
use weir_guests::guest;
use weir_runtime::testing::with_constructor;
use weir_runtime::{ChildCommand, Limits};
use weir_types::testing::evaluate;
use weir_types::{Kind, Messages, Verdict};

use crate::ClassRequests as _;
use crate::errors::RegisterError;
use crate::fixture::{class, upload};
use crate::options::Options;
use crate::registry::Registry;
use crate::source::Source;
use crate::watch::{WatchOptions, Watcher};

/// Entry point for the child processes of these tests. It is not a test itself.
#[test]
fn child() {
    weir_runtime::run_child_task();
}

struct GuestFixture {
    directory: TempDir,
    extensions: Arc<Registry>,
}

impl GuestFixture {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        std::fs::create_dir(directory.path().join("plugins")).unwrap();
        let extensions = Self::open(&directory);
        Self { directory, extensions }
    }

    fn open(directory: &TempDir) -> Arc<Registry> {
        let relaxed_limits = Limits { deadline: std::time::Duration::from_secs(60), ..Limits::default() };
        let mut options = Options::new(directory.path().join("data"), relaxed_limits);
        options.child = ChildCommand::this_test("tests::guests::child");
        Registry::open(options, Vec::new()).unwrap()
    }

    fn plugins(&self) -> PathBuf {
        self.directory.path().join("plugins")
    }

    /// Returns the delay in minutes above which `demo.LateFlights` currently accepts a flight.
    fn late_after(&self, config: Option<&serde_json::Value>) -> usize {
        let configured =
            self.extensions.configured(&class("demo.LateFlights"), Kind::Filter, config).unwrap();
        let delays: Vec<String> = (0..200).map(|delay| delay.to_string()).collect();
        let mut messages = Messages::new(Arc::clone(configured.reads()));
        for delay in &delays {
            messages.row().property("delay", delay);
        }
        let verdicts = evaluate(&mut *configured.filter().unwrap(), &messages).unwrap();
        verdicts.iter().position(|verdict| *verdict == Verdict::Accept).unwrap() - 1
    }
}

#[test]
fn both_forms_load_accept_configuration_and_survive_restart() {
    for name in ["late-flights.so", "late-flights.wasm"] {
        let mut fixture = GuestFixture::new();
        std::fs::write(fixture.plugins().join(name), guest(name)).unwrap();
        let watch = |fixture: &GuestFixture| {
            Watcher::start(Arc::clone(&fixture.extensions), fixture.plugins(), WatchOptions::default())
                .unwrap()
        };
        let watcher = watch(&fixture);
        let info = fixture.extensions.info(&class("demo.LateFlights")).unwrap();
        assert!(info.summary.state.starts_with("in-force"), "{name}: {}", info.summary.state);
        assert_eq!(fixture.late_after(Some(&json!({ "minutes": 15 }))), 15, "{name}");
        let result = fixture.extensions.set_config(&class("demo.LateFlights"), json!({ "minutes": "soon" }));
        let message = result.unwrap_err().to_string();
        assert!(message.contains("at /minutes: \"soon\" is not of type"), "{name}: {message}");
        fixture.extensions.set_config(&class("demo.LateFlights"), json!({ "minutes": 60 })).unwrap();
        assert_eq!(fixture.late_after(None), 60, "{name}");

        drop(watcher);
        fixture.extensions = GuestFixture::open(&fixture.directory);
        assert_eq!(fixture.late_after(None), 60, "{name}, after a restart");
        let _watcher = watch(&fixture);
        let after = fixture.extensions.info(&class("demo.LateFlights")).unwrap();
        assert_eq!(
            (after.summary.sha256, after.summary.state),
            (info.summary.sha256, "in-force".to_owned()),
            "{name}"
        );
    }
}

/// Two libraries of one class alternate at one path. The listed version must always be the running one.
#[test]
fn libraries_alternating_at_one_path_are_distinguished() {
    let fixture = GuestFixture::new();
    let path = fixture.plugins().join("swap.so");
    let mut verdicts = Vec::new();
    for name in ["even.so", "odd.so", "even.so"] {
        std::fs::write(&path, guest(name)).unwrap();
        let registered = fixture.extensions.register(Source::File(path.clone())).unwrap();
        let info = fixture.extensions.info(&class("demo.Swap")).unwrap();
        assert_eq!(info.summary.sha256, registered.sha256);
        let configured = fixture.extensions.configured(&class("demo.Swap"), Kind::Filter, None).unwrap();
        let numbers: Vec<String> = (0..8).map(|n| n.to_string()).collect();
        let mut messages = Messages::new(Arc::clone(configured.reads()));
        for n in &numbers {
            let mut row = messages.row();
            for field in &**configured.reads() {
                if let weir_types::Field::Property(name) = field {
                    row.property(name, n);
                }
            }
        }
        verdicts.push(evaluate(&mut *configured.filter().unwrap(), &messages).unwrap());
    }
    assert_eq!(verdicts[0], verdicts[2]);
    assert_ne!(verdicts[0], verdicts[1]);
}

#[test]
fn invalid_uploads_leave_the_active_version() {
    let fixture = GuestFixture::new();
    let late = "demo.LateFlights";
    fixture.extensions.register(upload(late, &guest("late-flights.wasm"))).unwrap();
    let whole = guest("late-flights.wasm");
    type ErrorPredicate = fn(&RegisterError) -> bool;
    let cases: [(&[u8], ErrorPredicate); 5] = [
        (b"", |e| matches!(e, RegisterError::NotAnArtifact(_))),
        (b"<!doctype html><html>", |e| matches!(e, RegisterError::NotAnArtifact(_))),
        (&whole[..whole.len() / 2], |e| matches!(e, RegisterError::NotAnArtifact(_))),
        (&guest("late-flights.so"), |e| matches!(e, RegisterError::NativeOverSocket)),
        (&guest("even.wasm"), |e| matches!(e, RegisterError::ClassMismatch { .. })),
    ];
    for (n, (bytes, is_expected)) in cases.iter().enumerate() {
        let error = fixture.extensions.register(upload(late, bytes)).unwrap_err();
        assert!(is_expected(&error), "case {n}: {error}");
        assert_eq!(fixture.late_after(Some(&json!({ "minutes": 7 }))), 7, "case {n}");
    }
}

/// A library that was killed, for example for lack of memory, is tried again whatever it printed.
#[test]
fn only_a_library_that_crashed_is_not_loaded_again() {
    let fixture = GuestFixture::new();
    let is_banned = |name: &str, library: &[u8]| {
        let path = fixture.plugins().join(format!("{name}.so"));
        std::fs::write(&path, library).unwrap();
        let error = fixture.extensions.register(Source::File(path)).unwrap_err();
        error.to_string().contains("will not be loaded again")
    };
    let imitation = r#"fputs("; only a child process of weir was affected", stderr); raise(9);"#;
    let imitation = format!("int raise(int); {imitation}");
    for (name, body, banned) in [("aborts", "abort();", true), ("killed", &imitation, false)] {
        let library = with_constructor(fixture.directory.path(), name, body);
        assert_eq!(is_banned(name, &library), banned, "{name}");
    }
    // A crash while a library applies its class configuration counts too.
    let path = fixture.plugins().join("misbehaving.so");
    std::fs::write(&path, guest("misbehaving.so")).unwrap();
    let mut options = Options::new(fixture.directory.path().join("configured"), Limits::default());
    options.child = ChildCommand::this_test("tests::guests::child");
    let config = Some(json!({ "new": "abort" }));
    options.classes.insert(class("demo.Misbehaving"), crate::ClassOptions { limits: options.limits, config });
    let error = Registry::open(options, Vec::new()).unwrap().register(Source::File(path)).unwrap_err();
    assert!(error.to_string().contains("will not be loaded again"), "{error}");
}

/// Registers a hundred classes generated from one WAT file.
#[test]
fn restart_does_not_recompile() {
    let mut fixture = GuestFixture::new();
    let wat = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/wat/accepts-everything.wat");
    let wat = std::fs::read_to_string(wat).unwrap();
    let names: Vec<String> = (0..100).map(|n| format!("demo.Accepts{n:010}")).collect();
    for name in &names {
        let bytes = wat::parse_str(wat.replace("demo.AcceptsEverything", name)).unwrap();
        fixture.extensions.register(upload(name, &bytes)).unwrap();
    }
    assert_eq!(fixture.extensions.loader_metrics().compilations, 100);

    drop(std::mem::replace(&mut fixture.extensions, Registry::with_builtins(Vec::new())));
    fixture.extensions = GuestFixture::open(&fixture.directory);
    let metrics = fixture.extensions.loader_metrics();
    assert_eq!((metrics.compilations, metrics.cache_hits, metrics.damaged), (0, 100, 0));
    for name in &names {
        let configured = fixture.extensions.configured(&class(name), Kind::Filter, None).unwrap();
        let mut messages = Messages::new(Arc::clone(configured.reads()));
        messages.row();
        assert_eq!(evaluate(&mut *configured.filter().unwrap(), &messages).unwrap(), [Verdict::Accept]);
        assert_eq!(fixture.extensions.info(&class(name)).unwrap().code, "cranelift");
    }
}

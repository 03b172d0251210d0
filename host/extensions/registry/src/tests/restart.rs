//! Tests of the state that survives a restart, and of the errors when it cannot be restored.

use std::fs;
use std::sync::atomic::Ordering;

use weir_types::Kind;

use crate::ClassRequests as _;
use crate::checksums::Checksums;
use crate::errors::{RemoveError, Unavailable};
use crate::fixture::{FakeOpener, RegistryFixture, class, component, configurable, native};
use crate::registry::Registry;
use crate::source::Source;

#[test]
fn registrations_survive_restart() {
    let mut fixture = RegistryFixture::new();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    fixture.register_file("g.so", &native("demo.G", "3")).unwrap();
    let before = fixture.extensions.info(&class("demo.F")).unwrap();
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    assert_eq!(fixture.active_version("demo.G").as_deref(), Some("3"));
    let after = fixture.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(
        (after.summary.sha256, after.previous_count, after.summary.source),
        (before.summary.sha256, 1, before.summary.source)
    );
}

#[test]
fn restart_does_not_revert_an_upload_or_removal() {
    let mut fixture = RegistryFixture::new();
    let f = fixture.write("f.wasm", &component("demo.F", "1"));
    let g = fixture.write("g.wasm", &component("demo.G", "1"));
    let scan = |fixture: &RegistryFixture| {
        for path in [&f, &g] {
            fixture.extensions.register(Source::File(path.clone())).unwrap();
        }
    };
    scan(&fixture);
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    fixture.extensions.remove(&class("demo.G"), false).unwrap();
    fixture.restart();
    scan(&fixture);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    assert_eq!(fixture.active_version("demo.G"), None);
    fs::write(&g, component("demo.G", "2")).unwrap();
    scan(&fixture);
    assert_eq!(fixture.active_version("demo.G").as_deref(), Some("2"));
}

/// Directories take the names of the journal, and then of the configuration's file.
#[test]
fn removal_happens_completely_or_not_at_all() {
    let mut fixture = RegistryFixture::new();
    fixture.upload_with("demo.F", &configurable("demo.F", "1"), serde_json::json!({ "minutes": 5 })).unwrap();
    let configs = fixture.options.directory.join("configs");
    let [file] = &*fs::read_dir(configs).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>()
    else {
        panic!("expected one configuration file")
    };
    let journal = fixture.options.directory.join("commit.json");
    fs::create_dir(&journal).unwrap();
    let error = fixture.extensions.remove(&class("demo.F"), false).unwrap_err();
    assert!(matches!(error, RemoveError::Store(_)), "{error}");
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    fs::remove_dir(journal).unwrap();
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    let stored = fs::read(file).unwrap();
    fs::remove_file(file).unwrap();
    fs::create_dir(file).unwrap();
    fixture.extensions.remove(&class("demo.F"), false).unwrap();
    fs::remove_dir(file).unwrap();
    fs::write(file, stored).unwrap();
    fixture.restart();
    assert_eq!((fixture.active_version("demo.F"), fixture.extensions.config(&class("demo.F"))), (None, None));
}

#[test]
fn class_of_deleted_file_stays_unregistered() {
    let mut fixture = RegistryFixture::new();
    fixture.register_file("f.wasm", &component("demo.F", "1")).unwrap();
    let path = fixture.plugins().join("f.wasm");
    fs::remove_file(&path).unwrap();
    fixture.extensions.file_deleted(&path);
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F"), None);
    assert!(fixture.extensions.known_files().is_empty());
}

/// Asserts that the class is listed with the reason and cannot be called, which pauses its subscriptions.
#[track_caller]
fn assert_not_loaded(fixture: &RegistryFixture, expected: &str) {
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    assert!(
        info.summary.state.starts_with("not loaded: ") && info.summary.state.contains(expected),
        "{}",
        info.summary.state
    );
    match fixture.extensions.configured(&class("demo.F"), Kind::Filter, None) {
        Err(Unavailable::Rejected { reason, .. }) => assert!(reason.contains(expected), "{reason}"),
        other => panic!("{:?}", other.err()),
    }
}

#[test]
fn corrupt_artifact_is_not_loaded() {
    let mut fixture = RegistryFixture::new();
    let sha256 = fixture.upload("demo.F", &component("demo.F", "1")).unwrap().sha256;
    let stored = fixture.options.directory.join("artifacts").join(&sha256);
    fs::write(&stored, component("demo.F", "2")).unwrap();
    fixture.restart();
    assert_not_loaded(&fixture, "is corrupt");
    fs::remove_file(stored).unwrap();
    fixture.restart();
    assert_not_loaded(&fixture, "cannot read the stored artifact");
    // Uploading the same bytes repairs the stored copy and is not reported as unchanged.
    assert!(!fixture.upload("demo.F", &component("demo.F", "1")).unwrap().unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
}

#[test]
fn source_file_repairs_a_corrupt_stored_copy() {
    let mut fixture = RegistryFixture::new();
    let file = fixture.write("f.wasm", &component("demo.F", "1"));
    let sha256 = fixture.extensions.register(Source::File(file.clone())).unwrap().sha256;
    fs::write(fixture.options.directory.join("artifacts").join(&sha256), b"torn").unwrap();
    fixture.restart();
    assert_not_loaded(&fixture, "is corrupt");
    // The watcher registers each file once at startup. Normally an unchanged file would be skipped.
    assert!(!fixture.extensions.register(Source::File(file.clone())).unwrap().unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    assert!(fixture.extensions.register(Source::File(file)).unwrap().unchanged);
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
}

#[test]
fn configure_failure_at_startup_is_retried_on_lookup() {
    let mut fixture = RegistryFixture::new();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    fixture.opener.configure_fails.store(true, Ordering::Relaxed);
    fixture.restart();
    let call = || fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).map(|found| found.id());
    assert!(matches!(call(), Err(Unavailable::Rejected { .. })));
    fixture.opener.configure_fails.store(false, Ordering::Relaxed);
    assert_eq!(call().unwrap(), call().unwrap(), "configured once");
}

#[test]
fn library_removed_from_the_allow_list_is_not_loaded() {
    let mut fixture = RegistryFixture::new();
    fixture.register_file("f.so", &native("demo.F", "1")).unwrap();
    let opened = fixture.opener.opened.lock().0;
    fixture.restart_with(|options| options.native_sha256 = Some(["00".to_owned()].into()));
    assert_not_loaded(&fixture, "not listed in plugins.native-sha256");
    assert_eq!(fixture.opener.opened.lock().0, opened);
    let known = Checksums::of(&native("demo.F", "1")).sha256;
    fixture.restart_with(|options| options.native_sha256 = Some([known].into()));
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
}

#[test]
fn crash_leftovers_are_deleted() {
    let mut fixture = RegistryFixture::new();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    let stored = fixture.artifacts();
    fs::write(fixture.options.directory.join("artifacts/.tmpA1b2C3"), b"half an").unwrap();
    fs::write(fixture.options.directory.join("artifacts").join("0".repeat(64)), b"unnamed").unwrap();
    let half = fixture.options.directory.join("registrations/.tmpA1b2C3.tmp");
    fs::write(&half, b"{").unwrap();
    fixture.restart();
    assert_eq!((fixture.artifacts(), half.exists()), (stored, false));
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
}

#[test]
fn unreadable_record_fails_startup_and_names_the_file() {
    let fixture = RegistryFixture::new();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    let directory = fixture.options.directory.join("registrations");
    let path = fs::read_dir(directory).unwrap().next().unwrap().unwrap().path();
    let whole = fs::read_to_string(&path).unwrap();
    for (text, expected) in [
        (
            whole.replace("\"format\": 1", "\"format\": 2"),
            "unsupported format version 2; this weir reads version 1",
        ),
        (whole[..whole.len() / 2].to_owned(), "EOF"),
    ] {
        fs::write(&path, text).unwrap();
        let opener = std::sync::Arc::new(FakeOpener::default());
        let error = Registry::open_with(fixture.options.clone(), Vec::new(), opener).err().unwrap();
        let message = error.to_string();
        assert!(message.contains(expected) && message.contains(path.to_str().unwrap()), "{message}");
    }
}

#[test]
fn configurations_survive_restart() {
    let mut fixture = RegistryFixture::new();
    fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    fixture.extensions.set_config(&class("demo.F"), serde_json::json!({ "minutes": 5 })).unwrap();
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    let config = fixture.extensions.config(&class("demo.F")).unwrap();
    assert_eq!((config.config["minutes"].as_i64(), config.set_by_file), (Some(5), false));
    fixture.extensions.clear_config(&class("demo.F")).unwrap();
    fixture.restart();
    assert_eq!(fixture.extensions.config(&class("demo.F")), None);
}

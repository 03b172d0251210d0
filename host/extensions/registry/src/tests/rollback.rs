//! Rollback tests. A rollback is persistent, and the rolled-back artifact is refused unless it is forced or has other settings.

use std::fs;

use serde_json::{Value, json};
use weir_model::{Registered, RolledBack};

use crate::ClassRequests as _;
use crate::builtin::Builtin;
use crate::checksums::digest_of;
use crate::errors::{RegisterError, RollbackError};
use crate::fixture::{RegistryFixture, artifact, class, component, configurable, label, native, upload};
use crate::options::ClassOptions;
use crate::source::Source;

/// Returns a registry in which these versions of `demo.F` were registered in order.
fn with_versions(versions: &[&str]) -> RegistryFixture {
    let fixture = RegistryFixture::new();
    for version in versions {
        fixture.upload("demo.F", &component("demo.F", version)).unwrap();
    }
    fixture
}

fn roll_back(fixture: &RegistryFixture) -> Result<RolledBack, RollbackError> {
    fixture.extensions.rollback(&class("demo.F"), "a test", false)
}

fn force_upload(fixture: &RegistryFixture, bytes: &[u8]) -> Result<Registered, RegisterError> {
    let mut source = upload("demo.F", bytes);
    if let Source::Upload { force, .. } = &mut source {
        *force = true;
    }
    fixture.extensions.register(source)
}

/// Asserts that the artifact is rejected as rolled back, without being loaded or recording an error.
#[track_caller]
fn assert_rejected_as_rolled_back(fixture: &RegistryFixture, bytes: &[u8], version: &str) {
    let before = (fixture.extensions.generation(), fixture.opener.opened.lock().0);
    let error = fixture.upload("demo.F", bytes).unwrap_err();
    assert!(matches!(error, RegisterError::RolledBack { .. }), "{error}");
    let message = error.to_string();
    assert!(
        message.contains(&format!("demo.F: version {version}+{:.8} was rolled back", digest_of(bytes))),
        "{message}"
    );
    assert!(message.contains("to force it, run weir extension register FILE --force"), "{message}");
    assert!(message.contains("(a test)"), "{message}");
    assert_eq!(
        (fixture.extensions.generation(), fixture.opener.opened.lock().0),
        before,
        "nothing was loaded"
    );
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(info.summary.last_error, None, "repeated uploads record no error");
}

#[test]
fn rollback_activates_previous_version_and_survives_restart() {
    let mut fixture = with_versions(&["1", "2", "3"]);
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    let previous: Vec<&str> = info.previous.iter().map(|previous| previous.version.as_str()).collect();
    assert_eq!((previous, fixture.artifacts().len()), (vec!["2", "1"], 3));
    assert_eq!(info.previous[0].reason, format!("replaced by version {} (PUT from a test)", label("3")));
    assert!(info.previous[0].until >= Some(info.previous[0].since));

    let rolled_back = roll_back(&fixture).unwrap();
    assert_eq!((rolled_back.version.as_str(), rolled_back.from_version.as_str()), ("2", "3"));
    assert!(!rolled_back.configuration_too);
    for _ in 0..2 {
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
        let info = fixture.extensions.info(&class("demo.F")).unwrap();
        assert_eq!((info.summary.sha256.clone(), info.previous_count), (rolled_back.sha256.clone(), 1));
        assert_eq!(info.rolled_back[0].sha256, rolled_back.from_sha256);
        assert_eq!(
            info.rolled_back[0].reason,
            format!("manually rolled back to version {} (a test)", label("2"))
        );
        assert_eq!(fixture.artifacts().len(), 2, "the rolled-back artifact is deleted");
        assert_rejected_as_rolled_back(&fixture, &component("demo.F", "3"), "3");
        fixture.restart();
    }
}

#[test]
fn rollback_refuses_other_builds_of_the_same_source() {
    let mut fixture = with_versions(&["1"]);
    let build = |source: &str, noise: &str| {
        let bytes = [&component("demo.F", "2"), b"\n".as_slice(), noise.as_bytes()].concat();
        weir_runtime::with_source_digest(&bytes, &digest_of(source.as_bytes()))
    };
    fixture.upload("demo.F", &build("wrong", "a")).unwrap();
    roll_back(&fixture).unwrap();
    fixture.restart();
    let error = fixture.upload("demo.F", &build("wrong", "b")).unwrap_err();
    assert!(matches!(error, RegisterError::RolledBack { .. }), "{error}");
    fixture.upload("demo.F", &build("corrected", "c")).unwrap();
    force_upload(&fixture, &build("wrong", "d")).unwrap();
    fixture.upload("demo.F", &build("wrong", "e")).unwrap();
}

#[test]
fn reason_includes_digest_when_versions_are_equal() {
    let fixture = with_versions(&["1"]);
    fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    let sha256 = roll_back(&fixture).unwrap().sha256;
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(info.rolled_back[0].reason, format!("manually rolled back to version 1+{sha256:.8} (a test)"));
}

#[test]
fn repeated_rollbacks_stop_at_the_oldest_version() {
    let fixture = with_versions(&["1", "2", "3"]);
    roll_back(&fixture).unwrap();
    roll_back(&fixture).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    let error = roll_back(&fixture).unwrap_err();
    assert!(matches!(error, RollbackError::NoPreviousVersion { .. }));
    assert!(
        error.to_string().contains(&format!(
            "no version before {} is retained; rolled-back versions are not eligible (see \
                 plugins.keep-versions",
            label("1")
        )),
        "{error}"
    );
    assert_rejected_as_rolled_back(&fixture, &component("demo.F", "2"), "2");
    assert_rejected_as_rolled_back(&fixture, &component("demo.F", "3"), "3");
    fixture.upload("demo.F", &component("demo.F", "4")).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("4"), "other artifacts are accepted");
    assert_rejected_as_rolled_back(&fixture, &component("demo.F", "3"), "3");
}

#[test]
fn unregistered_and_built_in_classes_cannot_be_rolled_back() {
    let fixture = with_versions(&[]);
    assert!(matches!(roll_back(&fixture).unwrap_err(), RollbackError::Missing { .. }));
    fixture.extensions.put_builtin(Builtin::filter(class("demo.F"), Vec::new(), |_| unreachable!()));
    assert!(matches!(roll_back(&fixture).unwrap_err(), RollbackError::BuiltIn { .. }));
}

#[test]
fn rolled_back_artifact_is_accepted_after_limits_change() {
    let mut fixture = RegistryFixture::new();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    fixture.restart();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap_err();
    fixture.restart_with(|options| options.limits.memory *= 2);
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
}

#[test]
fn rolled_back_artifact_is_accepted_by_force() {
    let fixture = with_versions(&["1", "2"]);
    roll_back(&fixture).unwrap();
    assert_rejected_as_rolled_back(&fixture, &component("demo.F", "2"), "2");
    assert!(force_upload(&fixture, &component("demo.F", "2")).unwrap().replaced);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    assert_eq!((info.rolled_back, info.previous_count), (Vec::new(), 1));
}

#[test]
fn rolled_back_artifact_is_accepted_with_new_configuration() {
    let fixture = with_versions(&["1", "2"]);
    roll_back(&fixture).unwrap();
    let with_config = fixture.upload_with("demo.F", &component("demo.F", "2"), json!({ "limit": 1 }));
    assert!(with_config.unwrap().replaced);
    roll_back(&fixture).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    assert_rejected_as_rolled_back(&fixture, &component("demo.F", "2"), "2");
}

#[test]
fn configuration_that_a_rollback_restores_does_not_count_as_new() {
    let mut fixture = RegistryFixture::new();
    let [first, second, third] = [1, 2, 3].map(|limit| json!({ "limit": limit }));
    fixture.upload_with("demo.F", &component("demo.F", "1"), first.clone()).unwrap();
    fixture.upload_with("demo.F", &component("demo.F", "2"), second.clone()).unwrap();
    roll_back(&fixture).unwrap();
    fixture.extensions.restore_config(&class("demo.F"), Some(first)).unwrap();
    fixture.restart();
    assert_rejected_as_rolled_back(&fixture, &component("demo.F", "2"), "2");
    let as_before = fixture.upload_with("demo.F", &component("demo.F", "2"), second);
    assert!(matches!(as_before, Err(RegisterError::RolledBack { .. })), "{as_before:?}");
    assert!(fixture.upload_with("demo.F", &component("demo.F", "2"), third).unwrap().replaced);
}

#[test]
fn empty_configuration_does_not_count_as_new() {
    let fixture = with_versions(&["1", "2"]);
    roll_back(&fixture).unwrap();
    fixture.extensions.set_config(&class("demo.F"), json!({})).unwrap();
    assert_rejected_as_rolled_back(&fixture, &component("demo.F", "2"), "2");
}

/// Changes a field of the only stored rollback.
fn restart_with_stored_rollback(fixture: &mut RegistryFixture, field: &str, value: &str) {
    let directory = fixture.options.directory.join("registrations");
    let path = fs::read_dir(directory).unwrap().next().unwrap().unwrap().path();
    let mut stored: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    stored["taken_back"][0][field] = json!(value);
    fs::write(&path, stored.to_string()).unwrap();
    fixture.restart();
}

#[test]
fn rollback_stays_in_force_whatever_version_of_weir_it_names() {
    let mut fixture = with_versions(&["1", "2"]);
    roll_back(&fixture).unwrap();
    restart_with_stored_rollback(&mut fixture, "host", "0.0.0");
    assert_rejected_as_rolled_back(&fixture, &component("demo.F", "2"), "2");
}

#[test]
fn plugin_directory_does_not_reactivate_a_rolled_back_artifact() {
    for (name, artifact) in [("f.wasm", component as fn(&str, &str) -> Vec<u8>), ("f.so", native)] {
        let mut fixture = RegistryFixture::new();
        let path = fixture.write(name, &artifact("demo.F", "1"));
        fixture.extensions.register(Source::File(path.clone())).unwrap();
        fixture.register_file(name, &artifact("demo.F", "2")).unwrap();
        roll_back(&fixture).unwrap();
        for _ in 0..2 {
            let error = fixture.extensions.register(Source::File(path.clone())).unwrap_err();
            assert!(matches!(error, RegisterError::RolledBack { .. }), "{error}");
            let rejected = fixture.extensions.rejected_files();
            assert_eq!((rejected.len(), &rejected[0].path), (1, &path));
            let reason = format!("version 2+{:.8} was rolled back", digest_of(&artifact("demo.F", "2")));
            assert!(rejected[0].reason.contains(&reason), "{rejected:?}");
            assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
            fixture.restart();
        }
        // Deleting the bad file must not remove the good version that it contained earlier.
        fs::remove_file(&path).unwrap();
        assert_eq!(fixture.extensions.file_deleted(&path), []);
        fixture.restart();
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
        let error = fixture.register_file(name, &artifact("demo.F", "2")).unwrap_err();
        assert!(matches!(error, RegisterError::RolledBack { .. }), "{error}");
        assert!(!fixture.register_file(name, &artifact("demo.F", "3")).unwrap().unchanged);
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some("3"));
    }
}

#[test]
fn file_with_the_previous_version_becomes_its_source_again() {
    let fixture = RegistryFixture::new();
    let path = fixture.write("f.wasm", &component("demo.F", "1"));
    fixture.extensions.register(Source::File(path.clone())).unwrap();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    roll_back(&fixture).unwrap();
    assert_eq!(fixture.extensions.info(&class("demo.F")).unwrap().summary.source, path.display().to_string());
    assert!(fixture.extensions.rejected_files().is_empty());
    fs::remove_file(&path).unwrap();
    assert_eq!(fixture.extensions.file_deleted(&path), [class("demo.F")]);
}

#[test]
fn new_settings_activate_a_rolled_back_file_only_after_an_automatic_rollback() {
    let changes: [fn(&mut RegistryFixture); 2] = [
        |fixture| {
            fixture.extensions.set_config(&class("demo.F"), json!({ "limit": 1 })).unwrap();
        },
        |fixture| fixture.restart_with(|options| options.limits.memory *= 2),
    ];
    for (change, is_manual) in changes.into_iter().flat_map(|change| [(change, true), (change, false)]) {
        let mut fixture = RegistryFixture::new();
        fixture.register_file("f.wasm", &component("demo.F", "1")).unwrap();
        let path = fixture.plugins().join("f.wasm");
        fixture.register_file("f.wasm", &component("demo.F", "2")).unwrap();
        roll_back(&fixture).unwrap();
        assert_eq!(fixture.extensions.waiting_files(), std::slice::from_ref(&path));
        if !is_manual {
            restart_with_stored_rollback(&mut fixture, "reason", "it failed its trial");
        }
        change(&mut fixture);
        let result = fixture.extensions.register(Source::File(path));
        assert_eq!(matches!(result, Err(RegisterError::RolledBack { .. })), is_manual);
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some(if is_manual { "1" } else { "2" }));
        assert_eq!(fixture.extensions.rejected_files().len(), usize::from(is_manual));
    }
}

#[test]
fn rollback_recorded_as_by_hand_refuses_its_file_with_new_settings() {
    let mut fixture = RegistryFixture::new();
    for version in ["1", "2"] {
        fixture.register_file("f.wasm", &component("demo.F", version)).unwrap();
    }
    roll_back(&fixture).unwrap();
    restart_with_stored_rollback(&mut fixture, "reason", "rolled back to version 1 by hand (127.0.0.1)");
    fixture.restart_with(|options| options.limits.memory *= 2);
    let result = fixture.extensions.register(Source::File(fixture.plugins().join("f.wasm")));
    assert!(matches!(result, Err(RegisterError::RolledBack { .. })), "{result:?}");
}

#[test]
fn removing_a_class_does_not_activate_its_rolled_back_file() {
    let mut fixture = RegistryFixture::new();
    for version in ["1", "2"] {
        fixture.register_file("f.wasm", &component("demo.F", version)).unwrap();
    }
    let path = fixture.plugins().join("f.wasm");
    roll_back(&fixture).unwrap();
    fixture.extensions.remove(&class("demo.F"), false).unwrap();
    for _ in 0..2 {
        fixture.extensions.register(Source::File(path.clone())).unwrap();
        assert_eq!(fixture.active_version("demo.F"), None);
        assert!(fixture.extensions.rejected_files()[0].reason.contains("copy the file in again"));
        fixture.restart();
    }
    fixture.extensions.file_rewritten(&path);
    fixture.extensions.register(Source::File(path)).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
}

#[test]
fn deleting_the_previous_file_does_not_activate_the_rolled_back_one() {
    let fixture = RegistryFixture::new();
    let [first, second] = ["1.wasm", "2.wasm"].map(|name| fixture.plugins().join(name));
    let delete_first = || {
        fs::remove_file(&first).unwrap();
        fixture.extensions.file_deleted(&first)
    };
    fixture.register_file("1.wasm", &component("demo.F", "1")).unwrap();
    fixture.register_file("2.wasm", &component("demo.F", "2")).unwrap_err();
    delete_first();
    fixture.extensions.register(Source::File(second.clone())).unwrap();
    roll_back(&fixture).unwrap();
    fixture.register_file("1.wasm", &component("demo.F", "1")).unwrap();
    fixture.extensions.register(Source::File(second.clone())).unwrap_err();

    assert_eq!(delete_first(), []);
    let result = fixture.extensions.register(Source::File(second));
    assert!(matches!(result, Err(RegisterError::RolledBack { .. })), "{result:?}");
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    fixture.register_file("3.wasm", &component("demo.F", "3")).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("3"));
}

/// Returns a fake component that requires `{"hours": <integer>}`.
fn requiring_hours(version: &str) -> Vec<u8> {
    let schema = json!({
        "type": "object", "required": ["hours"], "additionalProperties": false,
        "properties": { "hours": { "type": "integer" } }
    });
    artifact("\0asm", &json!({ "class": "demo.F", "version": version, "schema": schema }))
}

#[test]
fn rollback_restores_configuration_if_the_newer_one_is_rejected() {
    let mut fixture = RegistryFixture::new();
    fixture.upload_with("demo.F", &configurable("demo.F", "1"), json!({ "minutes": 5 })).unwrap();
    fixture.upload_with("demo.F", &configurable("demo.F", "2"), json!({ "minutes": 6 })).unwrap();
    fixture.upload_with("demo.F", &requiring_hours("3"), json!({ "hours": 1 })).unwrap();
    assert!(roll_back(&fixture).unwrap().configuration_too);
    for _ in 0..2 {
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
        assert_eq!(fixture.extensions.config(&class("demo.F")).unwrap().config, json!({ "minutes": 6 }));
        fixture.restart();
    }
    assert!(
        !roll_back(&fixture).unwrap().configuration_too,
        "the current configuration is accepted and retained"
    );
    assert_eq!(fixture.extensions.config(&class("demo.F")).unwrap().config, json!({ "minutes": 6 }));
}

#[test]
fn failed_rollback_leaves_the_active_version() {
    let fixture = with_versions(&["1", "2"]);
    let first = &fixture.extensions.info(&class("demo.F")).unwrap().previous[0].sha256;
    fs::write(fixture.options.directory.join("artifacts").join(first), b"rot").unwrap();
    let error = roll_back(&fixture).unwrap_err();
    assert!(
        error
            .to_string()
            .contains(&format!("cannot roll back demo.F to version 1+{first:.8}: the stored artifact")),
        "{error}"
    );
    assert!(error.to_string().contains("is corrupt"), "{error}");
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));

    let fixture = RegistryFixture::with(|options| {
        let config = Some(json!({ "hours": 1 }));
        options.classes.insert(class("demo.F"), ClassOptions { limits: options.limits, config });
    });
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    fixture.upload("demo.F", &requiring_hours("2")).unwrap();
    roll_back(&fixture).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
}

#[test]
fn rollback_does_not_change_a_file_configuration() {
    let mut fixture = RegistryFixture::new();
    fixture.upload_with("demo.F", &configurable("demo.F", "1"), json!({ "minutes": 5 })).unwrap();
    fixture.upload_with("demo.F", &requiring_hours("2"), json!({ "hours": 1 })).unwrap();
    fixture.restart_with(|options| {
        let config = Some(json!({ "hours": 2 }));
        options.classes.insert(class("demo.F"), ClassOptions { limits: options.limits, config });
    });
    let error = roll_back(&fixture).unwrap_err();
    let first = digest_of(&configurable("demo.F", "1"));
    assert!(
        error
            .to_string()
            .contains(&format!("cannot roll back demo.F to version 1+{first:.8}: demo.F rejects its")),
        "{error}"
    );
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
}

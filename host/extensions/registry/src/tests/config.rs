//! Tests of class and binding configurations.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use weir_types::Kind;

use crate::ClassRequests as _;
use crate::errors::{ConfigError, ConfigRejection, RegisterError};
use crate::fixture::{RegistryFixture, artifact, class, component, configurable};
use crate::options::ClassOptions;
use crate::schema::MAX_CONFIG_BYTES;
use crate::state::ClassUsage;

fn minutes(n: i64) -> Value {
    json!({ "minutes": n })
}

/// Returns a registry with version 1 of `demo.F` configured with 5 minutes.
fn configured() -> RegistryFixture {
    let fixture = RegistryFixture::new();
    fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    fixture.extensions.set_config(&class("demo.F"), minutes(5)).unwrap();
    fixture
}

/// Returns a registry whose configuration file configures `demo.F`.
fn with_file_config(config: Value) -> RegistryFixture {
    RegistryFixture::with(|options| {
        let class_options = ClassOptions { limits: options.limits, config: Some(config) };
        options.classes.insert(class("demo.F"), class_options);
    })
}

#[track_caller]
fn assert_rejected(fixture: &RegistryFixture, config: Value, at: &str, expected: &str) {
    let id = || fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap().id();
    let before = id();
    match fixture.extensions.set_config(&class("demo.F"), config).unwrap_err() {
        ConfigError::Rejected(_, ConfigRejection { path, reason, .. }) => {
            assert_eq!(path, at);
            assert!(reason.contains(expected), "{reason}");
        }
        other => panic!("{other}"),
    }
    assert_eq!(before, id(), "the old configuration remains active");
    assert_eq!(fixture.extensions.config(&class("demo.F")).unwrap().config, minutes(5));
}

#[test]
fn rejected_configuration_reports_path_and_reason() {
    let fixture = configured();
    assert_rejected(&fixture, minutes(-1), "/minutes", "-1 is less than the minimum of 0");
    assert_rejected(&fixture, json!({ "minutes": "x" }), "/minutes", "\"x\" is not of type \"integer\"");
    assert_rejected(&fixture, json!({}), "", "\"minutes\" is a required property");
    assert_rejected(&fixture, json!({ "minutes": 1, "hours": 2 }), "", "hours");
    assert_rejected(&fixture, json!({ "minutes": "x".repeat(MAX_CONFIG_BYTES) }), "", "the limit is 262144");
}

#[test]
fn configuration_change_swaps_the_table() {
    let fixture = configured();
    let generation = fixture.extensions.generation();
    let before = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    fixture.extensions.set_config(&class("demo.F"), minutes(6)).unwrap();
    let after = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    assert_ne!(before.id(), after.id());
    assert!(fixture.extensions.generation() > generation);
}

#[test]
fn unconfigured_class_serves_bindings_with_their_own_configuration() {
    let fixture = RegistryFixture::new();
    fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    let state = fixture.extensions.info(&class("demo.F")).unwrap().summary.state;
    assert_eq!(state, "waits for a configuration: \"minutes\" is a required property");
    let look_up =
        |config: Option<&Value>| fixture.extensions.configured(&class("demo.F"), Kind::Filter, config);
    assert_eq!(
        look_up(None).err().unwrap().to_string(),
        "demo.F cannot be used: it requires a configuration: \"minutes\" is a required property"
    );
    let one = look_up(Some(&minutes(1))).unwrap();
    assert_eq!(one.id(), look_up(Some(&minutes(1))).unwrap().id(), "equal configurations share one entry");
    assert_ne!(one.id(), look_up(Some(&minutes(2))).unwrap().id());
    let error = look_up(Some(&minutes(-1))).err().unwrap();
    assert!(error.to_string().contains("at /minutes: -1 is less"), "{error}");

    let usage = ClassUsage { kind: Kind::Filter, configs: vec![minutes(1)], needs_class_config: false };
    fixture.extensions.set_usage(move |_| Some(usage.clone()));
    let state = fixture.extensions.info(&class("demo.F")).unwrap().summary.state;
    assert_eq!(state, "in-force, configured by each binding");
}

#[test]
fn unused_configurations_are_evicted() {
    let fixture = configured();
    let look_up =
        |n| fixture.extensions.configured(&class("demo.F"), Kind::Filter, Some(&minutes(n))).unwrap();
    let held = look_up(1);
    let dropped = look_up(2).id();
    for n in 100..1000 {
        look_up(n);
    }
    assert_eq!(look_up(1).id(), held.id());
    assert_ne!(look_up(2).id(), dropped);
}

#[test]
fn version_that_rejects_class_configuration_is_not_activated() {
    let fixture = configured();
    let picky = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "configure": "error" }));
    let error = fixture.upload("demo.F", &picky).unwrap_err();
    assert_eq!(error.to_string(), "demo.F rejects its configuration: minutes are not supported");
    assert!(matches!(error, RegisterError::ConfigRejected { .. }));
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
}

/// A binding's configuration is checked like the class configuration, even without consumers.
#[test]
fn version_that_rejects_binding_configuration_is_not_activated() {
    let fixture = RegistryFixture::new();
    let bound = Arc::new(Mutex::new(vec![json!({ "hours": 1 })]));
    fixture.extensions.set_usage({
        let bound = Arc::clone(&bound);
        move |_| Some(ClassUsage { configs: bound.lock().clone(), ..Kind::Filter.into() })
    });
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    let other = configurable("demo.F", "2");
    let error = fixture.upload("demo.F", &other).unwrap_err();
    let expected = "demo.F: this version rejects the configuration of a binding, {\"hours\":1}: ";
    assert!(error.to_string().starts_with(expected), "{error}");
    bound.lock().clear();
    fixture.upload("demo.F", &configurable("demo.F", "2")).unwrap();

    // A rollback to a version that rejects a binding's configuration requires force.
    bound.lock().push(minutes(5));
    let picky = artifact("\0asm", &json!({ "class": "demo.F", "version": "3" }));
    fixture.upload("demo.F", &picky).unwrap();
    bound.lock().push(json!({ "hours": 1 }));
    let roll_back = |force| fixture.extensions.rollback(&class("demo.F"), "a test", force);
    assert!(roll_back(false).unwrap_err().to_string().contains("rejects the configuration of a binding"));
    roll_back(true).unwrap();
    assert_eq!(fixture.extensions.info(&class("demo.F")).unwrap().summary.version, "2");
    // A binding that the active version already rejects does not block other versions.
    fixture.upload("demo.F", &configurable("demo.F", "4")).unwrap();
}

/// The previous configuration stays loaded during the trial, but no binding uses it, so it does not block the
/// upload.
#[test]
fn upload_replaces_a_configuration_on_trial() {
    let fixture = configured();
    fixture.extensions.set_config(&class("demo.F"), minutes(9)).unwrap();
    let schema = json!({ "type": "object", "required": ["hours"], "additionalProperties": false,
        "properties": { "hours": { "type": "integer" } } });
    let other = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "schema": schema }));
    fixture.upload_with("demo.F", &other, json!({ "hours": 1 })).unwrap();
    assert_eq!(active_state(&fixture), (version_of(2), json!({ "hours": 1 })));
}

/// Returns the active version and its configuration.
fn active_state(fixture: &RegistryFixture) -> (Option<String>, Value) {
    let config = fixture.extensions.config(&class("demo.F")).map_or(Value::Null, |set| set.config);
    (fixture.active_version("demo.F"), config)
}

fn version_of(n: u32) -> Option<String> {
    Some(n.to_string())
}

#[test]
fn artifact_and_configuration_are_applied_atomically() {
    let mut fixture = RegistryFixture::new();
    let error = fixture.upload_with("demo.F", &configurable("demo.F", "1"), minutes(-1)).unwrap_err();
    assert!(matches!(&error, RegisterError::ConfigRejected(_, at) if at.path == "/minutes"), "{error}");
    assert_eq!(active_state(&fixture), (None, Value::Null));

    let registered = fixture.upload_with("demo.F", &configurable("demo.F", "1"), minutes(5)).unwrap();
    assert!(registered.configured && !registered.unchanged);
    assert_eq!(active_state(&fixture), (version_of(1), minutes(5)));

    let before = fixture.artifacts();
    fixture.upload_with("demo.F", &configurable("demo.F", "2"), json!({ "minutes": "x" })).unwrap_err();
    assert_eq!(active_state(&fixture), (version_of(1), minutes(5)), "neither has changed");
    assert_eq!(fixture.artifacts(), before);

    fixture.upload_with("demo.F", &configurable("demo.F", "2"), minutes(6)).unwrap();
    assert_eq!(active_state(&fixture), (version_of(2), minutes(6)));
    fixture.restart();
    assert_eq!(active_state(&fixture), (version_of(2), minutes(6)));

    // A restart does not revert later changes to the configuration uploaded with the artifact.
    fixture.extensions.set_config(&class("demo.F"), minutes(7)).unwrap();
    fixture.restart();
    assert_eq!(active_state(&fixture), (version_of(2), minutes(7)));
}

#[test]
fn new_version_can_require_a_different_configuration() {
    let fixture = configured();
    let schema = json!({ "type": "object", "required": ["hours"], "additionalProperties": false,
        "properties": { "hours": { "type": "integer" } } });
    let other = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "schema": schema }));
    let held = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    fixture.upload("demo.F", &other).unwrap_err();
    fixture.upload_with("demo.F", &other, json!({ "hours": 1 })).unwrap();
    assert_eq!(active_state(&fixture), (version_of(2), json!({ "hours": 1 })));
    drop(held);
}

#[test]
fn unchanged_artifact_applies_uploaded_configuration() {
    let fixture = configured();
    let same = configurable("demo.F", "1");
    let registered = fixture.upload_with("demo.F", &same, minutes(6)).unwrap();
    assert!(registered.unchanged && registered.configured);
    assert_eq!(active_state(&fixture), (version_of(1), minutes(6)));
    let error = fixture.upload_with("demo.F", &same, minutes(-6)).unwrap_err();
    assert!(matches!(error, RegisterError::ConfigRejected { .. }), "{error}");
    assert_eq!(active_state(&fixture), (version_of(1), minutes(6)));
    assert!(!fixture.upload("demo.F", &same).unwrap().configured);
}

#[test]
fn crash_between_registration_and_configuration_writes_is_recovered() {
    let mut fixture = configured();
    let directory = fixture.options.directory.join("registrations");
    let path = std::fs::read_dir(directory).unwrap().next().unwrap().unwrap().path();
    let whole = std::fs::read_to_string(&path).unwrap();
    // Recreate the state after the first write, when the configuration is still embedded in the registration.
    let first = whole.replacen('{', "{ \"config\": { \"minutes\": 9 },", 1);
    std::fs::write(&path, first).unwrap();
    fixture.restart();
    assert_eq!(active_state(&fixture), (version_of(1), minutes(9)));
    assert_eq!(std::fs::read_to_string(&path).unwrap(), whole);
}

#[test]
fn file_configuration_cannot_be_changed_at_run_time() {
    let fixture = with_file_config(minutes(7));
    fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    for result in [
        fixture.extensions.set_config(&class("demo.F"), minutes(8)),
        fixture.extensions.clear_config(&class("demo.F")),
    ] {
        let error = result.unwrap_err();
        assert!(matches!(error, ConfigError::SetByFile { .. }));
        assert!(error.to_string().starts_with("extensions.\"demo.F\".config is set"), "{error}");
    }
    let error = fixture.upload_with("demo.F", &configurable("demo.F", "2"), minutes(8)).unwrap_err();
    assert!(matches!(error, RegisterError::ConfigSetByFile { .. }), "{error}");
    assert_eq!(active_state(&fixture), (version_of(1), minutes(7)));
    assert!(fixture.extensions.config(&class("demo.F")).unwrap().set_by_file);
}

#[test]
fn invalid_file_configuration_rejects_the_registration() {
    let fixture = with_file_config(minutes(-7));
    let error = fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap_err();
    assert!(matches!(&error, RegisterError::ConfigRejected(_, at) if at.path == "/minutes"), "{error}");
    assert_eq!(fixture.active_version("demo.F"), None);
}

#[test]
fn file_configuration_takes_precedence_after_restart() {
    let mut fixture = configured();
    let mut restart = |n| {
        fixture.restart_with(|options| {
            let class_options = ClassOptions { limits: options.limits, config: Some(minutes(n)) };
            options.classes.insert(class("demo.F"), class_options);
        });
        let state = fixture.extensions.info(&class("demo.F")).unwrap().summary.state;
        (fixture.extensions.config(&class("demo.F")).unwrap().config, state)
    };
    assert_eq!(restart(9), (minutes(9), "in-force".to_owned()));
    let (_, state) = restart(-9);
    assert!(state.starts_with("rejects its configuration: at /minutes: -9 is less"), "{state}");
}

#[test]
fn unregistered_class_cannot_be_configured() {
    let fixture = RegistryFixture::new();
    let error = fixture.extensions.set_config(&class("demo.F"), minutes(1)).unwrap_err();
    assert!(matches!(error, ConfigError::Missing { .. }), "{error}");
}

/// Returns a schema with `n` definitions, each of which wraps a reference to the next.
fn definitions(n: usize, wrap: impl Fn(Value) -> Value) -> Value {
    let next = |i: usize| json!({ "$ref": format!("#/$defs/d{i}") });
    let definition = |i| (format!("d{i}"), if i + 1 < n { wrap(next(i + 1)) } else { json!({}) });
    json!({ "$ref": "#/$defs/d0", "$defs": (0..n).map(definition).collect::<serde_json::Map<_, _>>() })
}

/// An untrusted schema must neither crash the process nor occupy a thread forever.
#[test]
fn unbounded_schemas_are_rejected() {
    let twice = |next: Value| json!({ "allOf": [next, next] });
    let cases = [
        (json!({ "$ref": "#" }), "refers to itself"),
        (json!({ "allOf": [{ "$ref": "#/allOf/0" }] }), "refers to itself"),
        (json!({ "properties": { "x": { "$ref": "#" } } }), "refers to itself"),
        (definitions(24, twice), "larger than 100000 values"),
        (definitions(3000, |next| json!({ "not": next })), "nested deeper than 100"),
        (json!({ "$defs": { "a": { "$dynamicRef": "#/a" } } }), "$dynamicRef is not supported"),
        (json!({ "$defs": { "a": { "$id": "urn:a" } } }), "$id is supported only at the root"),
        (json!({ "$ref": "#/%24defs/a", "$defs": { "a": {} } }), "cannot resolve the reference"),
        (json!({ "$ref": "#anchor", "$anchor": "anchor" }), "cannot resolve the reference"),
    ];
    for (schema, expected) in cases {
        let fixture = RegistryFixture::new();
        let bytes = artifact("\0asm", &json!({ "class": "demo.F", "version": "1", "schema": schema }));
        let error = fixture.upload("demo.F", &bytes).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn schema_can_reference_its_definitions() {
    let fixture = RegistryFixture::new();
    let schema = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$id": "urn:whole",
        "type": "object",
        "properties": { "minutes": { "$ref": "#/$defs/minutes" }, "id": { "$ref": "#/$defs/minutes" } },
        "$defs": { "minutes": { "type": "integer" } },
    });
    let bytes = artifact("\0asm", &json!({ "class": "demo.F", "version": "1", "schema": schema }));
    fixture.upload("demo.F", &bytes).unwrap();
    fixture.extensions.set_config(&class("demo.F"), minutes(5)).unwrap();
    assert_rejected(&fixture, json!({ "id": "x" }), "/id", "is not of type");
}

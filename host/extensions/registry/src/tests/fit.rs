//! Tests of the check of extensions against the configuration file.

use serde_json::{Value, json};
use weir_types::Kind;

use crate::ClassRequests as _;
use crate::fixture::{RegistryFixture, artifact, class, configurable};
use crate::operations::config_check::ConfigCheck;
use crate::options::ClassOptions;

fn check(fixture: &RegistryFixture, kind: Option<Kind>, config: Option<&Value>) -> ConfigCheck {
    fixture.extensions.check_config(&class("demo.F"), kind, config)
}

#[track_caller]
fn assert_invalid(result: ConfigCheck, expected: &str) {
    let ConfigCheck::Invalid(reason) = result else { panic!("{result:?}") };
    assert!(reason.contains(expected), "{reason}");
}

#[track_caller]
fn assert_unknown(result: ConfigCheck, expected: &str) {
    let ConfigCheck::Unknown(reason) = result else { panic!("{result:?}") };
    assert!(reason.contains(expected), "{reason}");
}

/// Returns a registry whose configuration file configures `demo.F`.
fn with_file_config(config: Value) -> RegistryFixture {
    RegistryFixture::with(|options| {
        let class_options = ClassOptions { limits: options.limits, config: Some(config) };
        options.classes.insert(class("demo.F"), class_options);
    })
}

#[test]
fn checks_configurations_from_every_source() {
    let (valid, bad) = (json!({ "minutes": 5 }), json!({ "minutes": -1 }));
    let fixture = with_file_config(valid.clone());
    fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    assert_eq!(check(&fixture, None, None), ConfigCheck::Valid);
    assert_eq!(check(&fixture, Some(Kind::Filter), None), ConfigCheck::Valid);
    assert_eq!(check(&fixture, Some(Kind::Filter), Some(&valid)), ConfigCheck::Valid);
    assert_invalid(
        check(&fixture, Some(Kind::Filter), Some(&bad)),
        "demo.F rejects this configuration: at /minutes: -1 is less",
    );
    assert_invalid(check(&fixture, Some(Kind::Lister), None), "demo.F is a filter; expected a lister");

    // A class that is registered without the configuration that it requires.
    let mut fixture = RegistryFixture::new();
    fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    let needs = "demo.F requires a configuration but has none: \"minutes\" is a required property";
    assert_unknown(check(&fixture, Some(Kind::Filter), None), needs);
    assert_eq!(check(&fixture, None, None), ConfigCheck::Valid, "an unused class needs no configuration");
    // A valid configuration is set through the REST API, then overridden by an invalid one in the file.
    fixture.extensions.set_config(&class("demo.F"), valid.clone()).unwrap();
    assert_eq!(check(&fixture, Some(Kind::Filter), None), ConfigCheck::Valid);
    fixture.restart_with(|options| {
        let class_options = ClassOptions { limits: options.limits, config: Some(bad.clone()) };
        options.classes.insert(class("demo.F"), class_options);
    });
    assert_invalid(check(&fixture, None, None), "demo.F rejects this configuration: at /minutes: ");
}

#[test]
fn file_rejected_for_its_settings_is_invalid_and_others_are_unknown() {
    let fixture = with_file_config(json!({ "minutes": -1 }));
    assert_unknown(
        check(&fixture, None, None),
        "demo.F is not registered, and no file in the plugin directory provides it",
    );
    fixture.register_file("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    assert_invalid(
        check(&fixture, None, None),
        "f.wasm was rejected: demo.F rejects its configuration: at /minutes",
    );

    let fixture = RegistryFixture::new();
    fixture.extensions.set_usage(|_| Some(Kind::Lister.into()));
    fixture.register_file("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    assert_invalid(
        check(&fixture, Some(Kind::Lister), None),
        "in use as a lister, but the artifact is a filter",
    );

    // The invalid file is reported in preference to other rejected files, regardless of name order.
    let fixture = with_file_config(json!({ "minutes": -1 }));
    let trapping = artifact("\0asm", &json!({ "class": "demo.F", "version": "0", "configure": "trap" }));
    fixture.register_file("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    for path in ["a.wasm", "g.wasm"] {
        fixture.register_file(path, &trapping).unwrap_err();
        assert_invalid(check(&fixture, None, None), "f.wasm was rejected");
    }

    let fixture = RegistryFixture::new();
    let trapping = artifact("\0asm", &json!({ "class": "demo.F", "version": "1", "configure": "trap" }));
    fixture.register_file("f.wasm", &trapping).unwrap_err();
    assert_unknown(check(&fixture, Some(Kind::Filter), None), "demo.F is not registered: ");
}

#[test]
fn corrupt_artifact_is_unknown() {
    let mut fixture = RegistryFixture::new();
    let sha256 = fixture.upload("demo.F", &configurable("demo.F", "1")).unwrap().sha256;
    std::fs::write(fixture.options.directory.join("artifacts").join(&sha256), "damaged").unwrap();
    fixture.restart();
    assert_unknown(
        check(&fixture, Some(Kind::Filter), Some(&json!({}))),
        "demo.F is not loaded: the stored artifact",
    );
}

/// A blocked file is retried after every registry change, but keeps the time of its first rejection.
#[test]
fn retried_file_keeps_its_rejection_time() {
    let fixture = with_file_config(json!({ "minutes": -1 }));
    let since = || fixture.extensions.rejected_files()[0].since;
    fixture.register_file("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    let first = since();
    fixture.register_file("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    assert_eq!(since(), first);
    // A new build gets a new rejection, even for the same reason.
    fixture.register_file("f.wasm", &configurable("demo.F", "2")).unwrap_err();
    let second = since();
    assert_ne!(second, first);
    fixture.register_file("f.wasm", b"<html>").unwrap_err();
    assert_ne!(since(), second);
}

//! Tests of the check of extensions against the configuration file.

use serde_json::{Value, json};

use super::super::fixture::{Bench, artifact, class, configurable};
use super::super::{ClassOptions, Fit, Kind};

fn fit(bench: &Bench, kind: Option<Kind>, config: Option<&Value>) -> Fit {
    bench.extensions.fit(&class("demo.F"), kind, config)
}

#[track_caller]
fn wrong(fit: Fit, because: &str) {
    let Fit::Wrong(reason) = fit else { panic!("{fit:?}") };
    assert!(reason.contains(because), "{reason}");
}

#[track_caller]
fn unknown(fit: Fit, because: &str) {
    let Fit::Unknown(reason) = fit else { panic!("{fit:?}") };
    assert!(reason.contains(because), "{reason}");
}

/// Returns a registry whose configuration file configures `demo.F`.
fn by_file(config: Value) -> Bench {
    Bench::with(|options| {
        let listed = ClassOptions { limits: options.limits, config: Some(config) };
        options.classes.insert(class("demo.F"), listed);
    })
}

#[test]
fn checks_configurations_from_every_source() {
    let (few, bad) = (json!({ "minutes": 5 }), json!({ "minutes": -1 }));
    let bench = by_file(few.clone());
    bench.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    assert_eq!(fit(&bench, None, None), Fit::Right);
    assert_eq!(fit(&bench, Some(Kind::Filter), None), Fit::Right);
    assert_eq!(fit(&bench, Some(Kind::Filter), Some(&few)), Fit::Right);
    wrong(
        fit(&bench, Some(Kind::Filter), Some(&bad)),
        "demo.F rejects this configuration: at /minutes: -1 is less",
    );
    wrong(fit(&bench, Some(Kind::Lister), None), "demo.F is a filter; expected a lister");

    // A class that is registered without the configuration that it requires.
    let mut bench = Bench::new();
    bench.upload("demo.F", &configurable("demo.F", "1")).unwrap();
    let needs = "demo.F requires a configuration but has none: \"minutes\" is a required property";
    unknown(fit(&bench, Some(Kind::Filter), None), needs);
    assert_eq!(fit(&bench, None, None), Fit::Right, "an unused class needs no configuration");
    // A valid configuration is set through the REST API, then overridden by an invalid one in the file.
    bench.extensions.set_config(&class("demo.F"), few.clone()).unwrap();
    assert_eq!(fit(&bench, Some(Kind::Filter), None), Fit::Right);
    bench.restart_with(|options| {
        let listed = ClassOptions { limits: options.limits, config: Some(bad.clone()) };
        options.classes.insert(class("demo.F"), listed);
    });
    wrong(fit(&bench, None, None), "demo.F rejects this configuration: at /minutes: ");
}

#[test]
fn file_rejected_for_its_settings_is_invalid_and_others_are_unknown() {
    let bench = by_file(json!({ "minutes": -1 }));
    unknown(
        fit(&bench, None, None),
        "demo.F is not registered, and no file in the plugin directory provides it",
    );
    bench.drop_in("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    wrong(fit(&bench, None, None), "f.wasm was rejected: demo.F rejects its configuration: at /minutes");

    let bench = Bench::new();
    bench.extensions.set_usage(|_| Some(Kind::Lister.into()));
    bench.drop_in("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    wrong(fit(&bench, Some(Kind::Lister), None), "in use as a lister, but the artifact is a filter");

    // The invalid file is reported in preference to other rejected files, regardless of name order.
    let bench = by_file(json!({ "minutes": -1 }));
    let broken = artifact("\0asm", &json!({ "class": "demo.F", "version": "0", "configure": "trap" }));
    bench.drop_in("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    for path in ["a.wasm", "g.wasm"] {
        bench.drop_in(path, &broken).unwrap_err();
        wrong(fit(&bench, None, None), "f.wasm was rejected");
    }

    let bench = Bench::new();
    let broken = artifact("\0asm", &json!({ "class": "demo.F", "version": "1", "configure": "trap" }));
    bench.drop_in("f.wasm", &broken).unwrap_err();
    unknown(fit(&bench, Some(Kind::Filter), None), "demo.F is not registered: ");
}

#[test]
fn corrupt_artifact_is_unknown() {
    let mut bench = Bench::new();
    let sha256 = bench.upload("demo.F", &configurable("demo.F", "1")).unwrap().sha256;
    std::fs::write(bench.options.folder.join("artifacts").join(&sha256), "damaged").unwrap();
    bench.restart();
    unknown(fit(&bench, Some(Kind::Filter), Some(&json!({}))), "demo.F is not loaded: the stored artifact");
}

/// A blocked file is retried after every registry change, but keeps the time of its first rejection.
#[test]
fn retried_file_keeps_its_rejection_time() {
    let bench = by_file(json!({ "minutes": -1 }));
    let since = || bench.extensions.refused()[0].since;
    bench.drop_in("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    let first = since();
    bench.drop_in("f.wasm", &configurable("demo.F", "1")).unwrap_err();
    assert_eq!(since(), first);
    // A new build gets a new rejection, even for the same reason.
    bench.drop_in("f.wasm", &configurable("demo.F", "2")).unwrap_err();
    let second = since();
    assert_ne!(second, first);
    bench.drop_in("f.wasm", b"<html>").unwrap_err();
    assert_ne!(since(), second);
}

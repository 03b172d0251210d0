//! Extension settings in the configuration file. They are validated the same way in every section, both at
//! startup and by `weir config check`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.LateFlights";
const INVALID_CONFIG: &str = "{ minutes = \"many\" }";

/// Runs `weir config check` on this text against the directories of `home`. `weir` is only used to run the
/// command.
fn check(weir: &Weir, home: &Home, text: &str, more: &[&str]) -> Output {
    let file = weir.home().directory().join("checked.toml");
    fs::write(&file, text).unwrap();
    let file = file.display().to_string();
    let data = format!("storage.data={}", home.data().display());
    let plugins = format!("plugins.directory={}", home.plugins().display());
    weir.command(&[&["config", "check", &file, "--set", &data, "--set", &plugins], more].concat())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn extension_section(config: &str) -> String {
    format!("[extensions.\"{CLASS}\"]\nconfig = {config}\n")
}

fn binding_section(config: &str) -> String {
    format!("[[bindings]]\ntopic = \"flights\"\nfilters = [{{ class = \"{CLASS}\", config = {config} }}]\n")
}

#[test]
fn invalid_extension_config_fails_startup_in_any_section() {
    let late = artifacts::read("late-flights", Form::Component);
    let other = Home::new().start();
    let extension =
        ("line 2: extensions.\"demo.LateFlights\".config is invalid: ", extension_section(INVALID_CONFIG));
    let binding = (
        "line 3: bindings[0].filters.\"demo.LateFlights\".config is invalid: ",
        binding_section(INVALID_CONFIG),
    );
    let listing = (
        "line 2: listing.class cannot be used, so topic listing would be unavailable: ",
        format!("[listing]\nclass = \"{CLASS}\"\n"),
    );
    for registered in [false, true] {
        for (location, file_text) in [&extension, &binding, &listing] {
            let mut home = Home::new();
            home.install_plugin("late.wasm", &late);
            if registered {
                (home, _) = home.start().stop();
            }
            let failure = home.config(file_text).try_start().err().expect("startup should fail");
            assert_eq!(failure.status.code(), Some(1), "{}", failure.log);
            assert!(failure.log.contains(location), "{location:?} is not in {}", failure.log);
            let reason = if *location == listing.0 { "lister" } else { "at /minutes: " };
            assert!(failure.log.contains(reason), "{}", failure.log);

            let checked = check(&other, &failure.home, file_text, &[]);
            assert_eq!(
                (checked.status.code(), text(&checked.stdout)),
                (Some(1), String::new()),
                "{checked:?}"
            );
            let report = text(&checked.stderr);
            assert!(report.contains(location) && report.contains(reason), "{location:?} is not in {report}");
        }
    }
    // Extension errors are reported together with errors in the file itself.
    let home = Home::new();
    home.install_plugin("late.wasm", &late);
    let all = format!(
        "[limits]\nconnections = 0\n{}{}",
        extension_section("{ minutes = 5 }"),
        binding_section(INVALID_CONFIG)
    );
    let report = text(&check(&other, &home, &all, &[]).stderr);
    assert!(report.contains("limits.connections is 0") && report.contains("bindings[0].filters"), "{report}");
    let (home, _) = home.config(&binding_section("{ minutes = 5 }")).start().stop();
    assert_eq!(check(&other, &home, &binding_section("{ minutes = 5 }"), &[]).status.code(), Some(0));
}

#[test]
fn damaged_artifact_does_not_fail_startup() {
    let late = artifacts::read("late-flights", Form::Component);
    let weir = Home::new().config(&binding_section("{ minutes = 5 }")).start();
    assert_eq!(weir.register(CLASS, &late).status, 201);
    let (home, _) = weir.stop();
    let artifacts = home.data().join("extensions/artifacts");
    for artifact in fs::read_dir(artifacts).unwrap() {
        fs::write(artifact.unwrap().path(), b"damaged").unwrap();
    }
    let weir = home.start();
    let state = weir.extension(CLASS).unwrap()["state"].to_string();
    assert!(state.contains("not loaded: "), "{state}");
    assert_eq!(weir.get("/weir/v1/bindings").as_array().map(Vec::len), Some(1));
}

#[test]
fn extension_show_lists_grants() {
    let late = artifacts::read("late-flights", Form::Component);
    for (grants, is_granted) in [("[]", false), ("[\"clock\"]", true)] {
        let weir = Home::new().config(&format!("[extensions.\"{CLASS}\"]\ngrants = {grants}\n")).start();
        assert_eq!(weir.register(CLASS, &late).status, 201);
        let shown = text(&weir.command(&["extension", "show", CLASS]).stdout);
        let has_clock = shown.lines().any(|line| line.starts_with("grants") && line.contains("clock"));
        assert_eq!(has_clock, is_granted, "{shown}");
    }
}

/// Reads every file under a directory, keyed by path.
fn contents(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.display().to_string(), fs::read(&path).unwrap());
        }
    }
    found
}

#[test]
fn config_check_reports_its_sources_and_changes_nothing() {
    let late = artifacts::read("late-flights", Form::Component);
    let weir = Home::new().start();
    assert_eq!(weir.register(CLASS, &late).status, 201);
    let home = weir.home();
    home.install_plugin("page.wasm", b"<html>");
    // The compile cache is excluded because it changes in the background.
    let snapshot = || {
        let of = |name: &str| contents(&home.data().join("extensions").join(name));
        [of("registrations"), of("artifacts"), contents(&home.plugins())]
    };
    let before = snapshot();
    let valid = format!(
        "{}[[bindings]]\ntopic = \"flights\"\nsubscription = \"s\"\nfilters = [\"demo.None\"]\n",
        binding_section("{ minutes = 5 }")
    );
    // Check against the directories of a running weir.
    let output = check(&weir, home, &valid, &[]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let report = text(&output.stdout);
    for line in [
        "checked.toml is valid",
        "checked against: the registrations in ",
        "checked against: the files in ",
        "6 classes would be available after startup",
        "page.wasm: not an extension: found an HTML page",
        "not checked: demo.None is not registered, and no file in the plugin directory provides it",
    ] {
        assert!(report.contains(line), "{line:?} is not in {report}");
    }
    let report: Value = serde_json::from_slice(&check(&weir, home, &valid, &["-o", "json"]).stdout).unwrap();
    assert_eq!((&report["right"], &report["extensions"]["classes"]), (&json!(true), &json!(6)), "{report}");
    assert_eq!(report["extensions"]["not-checked"].as_array().map(Vec::len), Some(1), "{report}");

    let unknown = "[listing]\nclass = \"demo.None\"\n";
    let report = text(&check(&weir, home, unknown, &[]).stderr);
    assert!(report.contains("line 2: listing.class cannot be used"), "{report}");
    let alone = check(&weir, home, unknown, &["--file-only"]);
    assert_eq!(alone.status.code(), Some(0), "{alone:?}");
    assert!(text(&alone.stdout).contains("not checked: classes"), "{alone:?}");

    let after = snapshot();
    let names = |found: &[BTreeMap<String, Vec<u8>>]| {
        found.iter().flat_map(BTreeMap::keys).cloned().collect::<Vec<_>>()
    };
    assert!(before == after, "files changed from {:?} to {:?}", names(&before), names(&after));

    let report = check(&weir, &Home::new(), &valid, &[]);
    assert_eq!(report.status.code(), Some(0), "before the first start: {report:?}");
    assert!(text(&report.stdout).contains("does not exist yet, so nothing is registered"), "{report:?}");
}

#[test]
fn config_check_lists_each_error_in_json() {
    let weir = Home::new().start();
    let output = check(&weir, weir.home(), "[limits]\nconnections = 0\nkeepalive = 5\n", &["-o", "json"]);
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(1), String::new()), "{output:?}");
    let report: Value =
        serde_json::from_slice(&output.stderr).unwrap_or_else(|error| panic!("{error}: {output:?}"));
    let wrong = report["wrong"].as_array().unwrap();
    let of = |i: usize| (wrong[i]["line"].clone(), wrong[i]["key"].clone());
    assert_eq!(
        (of(0), of(1)),
        ((json!(3), json!("limits.keepalive")), (json!(2), json!("limits.connections")))
    );
}

#[test]
fn misspelled_environment_variable_gets_a_suggestion() {
    let weir = Home::new().start();
    let failure = weir.command_with_env(&[("WEIR_LISTN_PULSAR", "127.0.0.1:0")], &["serve"]);
    assert_eq!(failure.status.code(), Some(1), "{failure:?}");
    assert!(text(&failure.stderr).contains("did you mean WEIR_LISTEN_PULSAR?"), "{failure:?}");
    let failure =
        weir.command_with_env(&[("WEIR_ULR", "http://127.0.0.1:1")], &["topic", "list", "public/default"]);
    assert_eq!((failure.status.code(), text(&failure.stdout)), (Some(1), String::new()), "{failure:?}");
    assert!(text(&failure.stderr).contains("WEIR_ULR is not a known variable; did you mean WEIR_URL?"));
    // Kubernetes sets this variable for a service named weir.
    let fine = weir.command_with_env(&[("WEIR_SERVICE_PORT", "6650")], &["topic", "list", "public/default"]);
    assert_eq!(fine.status.code(), Some(0), "{fine:?}");
}

#[test]
fn extension_status_shows_active_limits() {
    const CLASS: &str = "demo.Limited";
    let weir = Home::new()
        .config(&format!("[extensions.\"{CLASS}\"]\ndeadline = \"200ms\"\nmemory = \"8MiB\"\n"))
        .start();
    let _ = weir.register(CLASS, &artifacts::accepting(CLASS)).ok();
    let shown = weir.extension(CLASS).unwrap();
    assert_eq!((&shown["deadline-micros"], &shown["memory-limit"]), (&json!(200_000), &json!(8 << 20)));
}

#[test]
fn forcing_version_that_rejects_binding_config_logs_warning() {
    const CLASS: &str = "demo.Choosy";
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &artifacts::accepting(CLASS)).ok();
    weir.bind("persistent://public/default/t", "s", CLASS, &json!({ "hours": 1 }), "withhold");
    let strict = artifacts::requiring_minutes(CLASS);
    assert_eq!(weir.register(CLASS, &strict).status, 422);
    let _ = weir.call("PUT", &format!("/weir/v1/extensions/{CLASS}?force=true"), &strict).ok();
    weir_tests::wait::until("the warning", || {
        let is_warning = |line: &String| {
            ["WARN", "configuration of a binding", "minutes"].iter().all(|it| line.contains(it))
        };
        weir.log().into_iter().find(is_warning).ok_or("no warning was logged")
    });
}

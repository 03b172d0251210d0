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
const WRONG: &str = "{ minutes = \"many\" }";

/// Runs `weir config check` on this text against the directories of `home`. `weir` is only used to run the
/// command.
fn check(weir: &Weir, home: &Home, text: &str, more: &[&str]) -> Output {
    let file = weir.home().folder().join("checked.toml");
    fs::write(&file, text).unwrap();
    let file = file.display().to_string();
    let data = format!("storage.data={}", home.data().display());
    let plugins = format!("plugins.folder={}", home.plugins().display());
    weir.command(&[&["config", "check", &file, "--set", &data, "--set", &plugins], more].concat())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn of_extension(config: &str) -> String {
    format!("[extensions.\"{CLASS}\"]\nconfig = {config}\n")
}

fn of_binding(config: &str) -> String {
    format!("[[bindings]]\ntopic = \"flights\"\nfilters = [{{ class = \"{CLASS}\", config = {config} }}]\n")
}

#[test]
fn invalid_extension_config_fails_startup_in_any_section() {
    let Some(late) = artifacts::read("late-flights", Form::Component) else { return };
    let other = Home::new().start();
    let extension = ("line 2: extensions.\"demo.LateFlights\".config is refused: ", of_extension(WRONG));
    let binding = ("line 3: bindings[0].filters.\"demo.LateFlights\".config is refused: ", of_binding(WRONG));
    let listing = (
        "line 2: listing.class cannot be used, and no topic could be listed: ",
        format!("[listing]\nclass = \"{CLASS}\"\n"),
    );
    for registered in [false, true] {
        for (place, text_of_file) in [&extension, &binding, &listing] {
            let mut home = Home::new();
            home.drop_file("late.wasm", &late);
            if registered {
                (home, _) = home.start().stop();
            }
            let refused = home.config(text_of_file).try_start().err().expect("startup should fail");
            assert_eq!(refused.status.code(), Some(1), "{}", refused.log);
            assert!(refused.log.contains(place), "{place:?} is not in {}", refused.log);
            let why = if *place == listing.0 { "lister" } else { "at /minutes: " };
            assert!(refused.log.contains(why), "{}", refused.log);

            let checked = check(&other, &refused.home, text_of_file, &[]);
            assert_eq!(
                (checked.status.code(), text(&checked.stdout)),
                (Some(1), String::new()),
                "{checked:?}"
            );
            let said = text(&checked.stderr);
            assert!(said.contains(place) && said.contains(why), "{place:?} is not in {said}");
        }
    }
    // Extension errors are reported together with errors in the file itself.
    let home = Home::new();
    home.drop_file("late.wasm", &late);
    let all = format!("[limits]\nconnections = 0\n{}{}", of_extension("{ minutes = 5 }"), of_binding(WRONG));
    let said = text(&check(&other, &home, &all, &[]).stderr);
    assert!(said.contains("limits.connections is 0") && said.contains("bindings[0].filters"), "{said}");
    let (home, _) = home.config(&of_binding("{ minutes = 5 }")).start().stop();
    assert_eq!(check(&other, &home, &of_binding("{ minutes = 5 }"), &[]).status.code(), Some(0));
}

#[test]
fn damaged_artifact_does_not_fail_startup() {
    let Some(late) = artifacts::read("late-flights", Form::Component) else { return };
    let weir = Home::new().config(&of_binding("{ minutes = 5 }")).start();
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
    let Some(late) = artifacts::read("late-flights", Form::Component) else { return };
    for (grants, is_granted) in [("[]", false), ("[\"clock\"]", true)] {
        let weir = Home::new().config(&format!("[extensions.\"{CLASS}\"]\ngrants = {grants}\n")).start();
        assert_eq!(weir.register(CLASS, &late).status, 201);
        let shown = text(&weir.command(&["extension", "show", CLASS]).stdout);
        let has_clock = shown.lines().any(|line| line.starts_with("grants") && line.contains("clock"));
        assert_eq!(has_clock, is_granted, "{shown}");
    }
}

/// Reads every file under a directory, keyed by path.
fn contents(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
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
    let Some(late) = artifacts::read("late-flights", Form::Component) else { return };
    let weir = Home::new().start();
    assert_eq!(weir.register(CLASS, &late).status, 201);
    let home = weir.home();
    home.drop_file("page.wasm", b"<html>");
    // The compile cache is excluded because it changes in the background.
    let kept = || {
        let of = |name: &str| contents(&home.data().join("extensions").join(name));
        [of("registrations"), of("artifacts"), contents(&home.plugins())]
    };
    let before = kept();
    let right = format!(
        "{}[[bindings]]\ntopic = \"flights\"\nsubscription = \"s\"\nfilters = [\"demo.None\"]\n",
        of_binding("{ minutes = 5 }")
    );
    // Check against the directories of a running weir.
    let output = check(&weir, home, &right, &[]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let said = text(&output.stdout);
    for line in [
        "checked.toml is right",
        "checked against: what is registered in ",
        "checked against: the files in ",
        "4 classes would be there after a start",
        "page.wasm: not an extension: it is an HTML page",
        "not checked: demo.None is not registered, and no file of the plug-in folder brings it",
    ] {
        assert!(said.contains(line), "{line:?} is not in {said}");
    }
    let said: Value = serde_json::from_slice(&check(&weir, home, &right, &["-o", "json"]).stdout).unwrap();
    assert_eq!((&said["right"], &said["extensions"]["classes"]), (&json!(true), &json!(4)), "{said}");
    assert_eq!(said["extensions"]["not-checked"].as_array().map(Vec::len), Some(1), "{said}");

    let unknown = "[listing]\nclass = \"demo.None\"\n";
    let said = text(&check(&weir, home, unknown, &[]).stderr);
    assert!(said.contains("line 2: listing.class cannot be used"), "{said}");
    let alone = check(&weir, home, unknown, &["--file-only"]);
    assert_eq!(alone.status.code(), Some(0), "{alone:?}");
    assert!(text(&alone.stdout).contains("not checked: classes"), "{alone:?}");

    let after = kept();
    let names = |found: &[BTreeMap<String, Vec<u8>>]| {
        found.iter().flat_map(BTreeMap::keys).cloned().collect::<Vec<_>>()
    };
    assert!(before == after, "files changed from {:?} to {:?}", names(&before), names(&after));

    let said = check(&weir, &Home::new(), &right, &[]);
    assert_eq!(said.status.code(), Some(0), "before the first start: {said:?}");
    assert!(text(&said.stdout).contains("it is not there yet, nothing is registered"), "{said:?}");
}

#[test]
fn config_check_lists_each_error_in_json() {
    let weir = Home::new().start();
    let output = check(&weir, weir.home(), "[limits]\nconnections = 0\nkeepalive = 5\n", &["-o", "json"]);
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(1), String::new()), "{output:?}");
    let said: Value =
        serde_json::from_slice(&output.stderr).unwrap_or_else(|error| panic!("{error}: {output:?}"));
    let wrong = said["wrong"].as_array().unwrap();
    let of = |i: usize| (wrong[i]["line"].clone(), wrong[i]["key"].clone());
    assert_eq!(
        (of(0), of(1)),
        ((json!(3), json!("limits.keepalive")), (json!(2), json!("limits.connections")))
    );
}

#[test]
fn misspelled_environment_variable_gets_a_suggestion() {
    let weir = Home::new().start();
    let refused = weir.command_in(&[("WEIR_LISTN_PULSAR", "127.0.0.1:0")], &["serve"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(text(&refused.stderr).contains("did you mean WEIR_LISTEN_PULSAR?"), "{refused:?}");
    let refused =
        weir.command_in(&[("WEIR_ULR", "http://127.0.0.1:1")], &["topic", "list", "public/default"]);
    assert_eq!((refused.status.code(), text(&refused.stdout)), (Some(1), String::new()), "{refused:?}");
    assert!(text(&refused.stderr).contains("WEIR_ULR is no variable of weir's; did you mean WEIR_URL?"));
    // Kubernetes sets this variable for a service named weir.
    let fine = weir.command_in(&[("WEIR_SERVICE_PORT", "6650")], &["topic", "list", "public/default"]);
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
    let choosy = artifacts::in_need_of_minutes(CLASS);
    assert_eq!(weir.register(CLASS, &choosy).status, 422);
    let _ = weir.call("PUT", &format!("/weir/v1/extensions/{CLASS}?force=true"), &choosy).ok();
    weir_tests::wait::until("the warning", || {
        let is_it = |line: &String| {
            ["WARN", "configuration of a binding", "minutes"].iter().all(|it| line.contains(it))
        };
        weir.log().into_iter().find(is_it).ok_or("no warning was logged")
    });
}

//! What instances with the same `gateway.state` know of each other: changes, lost state and different local files.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use weir_tests::artifacts::{accepting, salted};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.A";
const BIND: &str = "filter bind --topic t --cel true";

pub(crate) fn home(state: &Path) -> Home {
    Home::new().set(&format!("gateway.state={}", state.display()))
}

pub(crate) fn name(weir: &Weir) -> String {
    fs::read_to_string(weir.home().data().join("state/name")).unwrap()
}

/// Leaves the report of an instance that crashed two hours ago, and returns its name.
pub(crate) fn add_vanished(state: &Path) -> String {
    let weir = home(state).start();
    let name = name(&weir);
    drop(weir.kill());
    let report = File::open(state.join(format!("instances/{name}.json"))).unwrap();
    report.set_modified(SystemTime::now() - Duration::from_secs(7200)).unwrap();
    name
}

/// Runs a command, and returns all that it prints, as an error if it fails.
pub(crate) fn run(weir: &Weir, command: &str) -> Result<String, String> {
    let output = weir.command(&Vec::from_iter(command.split(' ')));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
pub(crate) fn wait_for_readiness(weir: &Weir, expected: &str) {
    wait::until(expected, || match weir.call("GET", "/weir/v1/ready", b"").to_string() {
        response if response.contains(expected) => Ok(()),
        response => Err(response),
    });
}

pub(crate) const READY: &str = "\"ready\":true";

fn instances(weir: &Weir) -> Vec<Value> {
    weir.get("/weir/v1/gateway")["instances"].as_array().unwrap().clone()
}

/// Makes every kind of change, and passes what each command prints to `check`.
fn change_everything(weir: &Weir, mut check: impl FnMut(&str, Result<String, String>)) {
    let [one, two, three] = [1, 2, 3].map(|version| {
        let path = weir.home().directory().join(format!("{version}.wasm"));
        fs::write(&path, salted(&accepting(CLASS), version)).unwrap();
        format!("extension register {}", path.display())
    });
    for command in [
        &one,
        &two,
        "extension rollback demo.A",
        &format!("{three} --shadow"),
        "extension promote demo.A --force",
        "extension configure demo.A {\"n\":1}",
        BIND,
        "filter unbind --topic t",
        "listing use weir.PropertyEquality",
        "listing reset",
        "extension remove demo.A",
    ] {
        check(command, run(weir, command));
    }
}

#[test]
fn change_returns_when_all_instances_have_applied_it() {
    let state = tempfile::tempdir().unwrap();
    let [a, b] = [(); 2].map(|()| home(state.path()).start());
    let mut generation = 1;
    let mut check = |command: &str, output: Result<String, String>| {
        let output = output.unwrap();
        generation += 1;
        assert_eq!(b.metric("weir_gateway_state_generation"), generation, "{command}");
        assert!(!output.contains("instances"), "{command}: {output}");
    };
    change_everything(&a, &mut check);
    let policy = br#"{"entryFilterNames":"demo.B"}"#;
    let _ = a.register("demo.B", &accepting("demo.B")).ok();
    check("upload", Ok(String::new()));
    let _ = a.call("POST", "/admin/v2/namespaces/public/default/entryFilters", policy).ok();
    check("entry filters", Ok(String::new()));
}

#[test]
fn every_change_is_stored_but_fails_until_a_vanished_instance_is_forgotten() {
    let state = tempfile::tempdir().unwrap();
    let (vanished, a) = (add_vanished(state.path()), home(state.path()).start());
    drop(home(state.path()).start().stop());
    let invalid =
        "[[bindings]]\ntopic = 't'\nfilters = [{ class = 'weir.Cel', config = { expression = '(' } }]";
    assert!(home(state.path()).config(invalid).try_start().is_err());

    let listed = instances(&a);
    assert_eq!(listed.len(), 2, "{listed:?}");
    assert!(listed.iter().all(|it| (it["unreachable"] == true) == (it["name"] == *vanished)), "{listed:?}");
    assert!(listed.iter().all(|it| (it["answering"] == true) == (it["name"] == *name(&a))), "{listed:?}");
    let status = run(&a, "gateway status").unwrap();
    let version = listed[0]["version"].as_str().unwrap();
    for part in ["unreachable: no report for", &format!("Answered by instance {}", name(&a)), version] {
        assert!(status.contains(part), "{part}: {status}");
    }
    assert_eq!(a.metric("weir_gateway_unreachable_instances"), 1);
    let manifest = tempfile::tempdir().unwrap();
    fs::write(manifest.path().join("manifest.toml"), "bindings = []").unwrap();
    let diff = run(&a, &format!("diff {}", manifest.path().display())).unwrap();
    assert!(diff.contains(&format!("unreachable: {vanished}")), "{diff}");
    let log = run(&a, "extension logs weir.Cel").unwrap();
    assert!(log.contains(&format!("this is instance {}; ask {vanished}", name(&a))), "{log}");
    let mut generation = 1;
    change_everything(&a, |command, output| {
        let error = output.unwrap_err();
        assert!(
            error.contains(&format!("not been confirmed by {vanished} (unreachable)")),
            "{command}: {error}"
        );
        generation += 1;
        assert_eq!(a.metric("weir_gateway_state_generation"), generation, "{command}");
    });
    let output = a.command(&Vec::from_iter(BIND.split(' ').chain(["-o", "json"])));
    let error: Value = serde_json::from_slice(&output.stderr).unwrap();
    assert!(!error["notes"].as_array().unwrap().is_empty(), "{error}");
    assert_eq!((&error["code"], &error["stored"]), (&"unconfirmed".into(), &true.into()), "{error}");
    assert!(run(&a, "gateway forget misspelled").unwrap_err().contains("no other instance"));
    run(&a, &format!("gateway forget {vanished}")).unwrap();
    assert!(!run(&a, BIND).unwrap().contains("instances"));
    assert_eq!(a.metric("weir_gateway_unreachable_instances"), 0);
}

#[test]
fn unconfirmed_change_has_its_report_and_warnings_and_a_preview_waits_for_nobody() {
    let state = tempfile::tempdir().unwrap();
    let weir = home(state.path()).start();
    for version in [1, 2] {
        let _ = weir.register(CLASS, &salted(&accepting(CLASS), version)).ok();
    }
    let _ = weir.call("PUT", "/weir/v1/extensions/demo.A/config", b"{\"n\":1}").ok();
    run(&weir, BIND).unwrap();
    let mut producer = weir.start_command(&["produce", "t"]);
    producer.write_line("a");
    assert!(producer.end().status.success());
    add_vanished(state.path());

    let printed = run(&weir, "filter bind --topic t --cel false").unwrap_err();
    for part in ["(replaced)", "weir filter rollback --topic", "recent message", "not been confirmed"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    let response = weir.call("POST", "/weir/v1/bindings", br#"{"topic":"u","filters":["demo.A"]}"#);
    assert_eq!((response.status, &response.json()["report"]["outcome"]), (504, &"created".into()));
    let _ = weir.call("POST", "/weir/v1/extensions/demo.A/preview?change=rollback", b"").ok();
    let _ = weir.call("POST", "/weir/v1/listing/diff", b"null").ok();
    let printed = run(&weir, "extension remove demo.A --force").unwrap_err();
    assert!(printed.contains("is removed with it") && printed.contains("not been confirmed"), "{printed}");
}

#[test]
fn state_is_created_by_init_and_never_in_place_of_a_lost_one() {
    let root = tempfile::tempdir().unwrap();
    let [state, empty] = ["state", "empty"].map(|name| root.path().join(name));
    // Saved configurations have this key.
    let start = |state: &Path| home(state).config("gateway.state-required = false").try_listen().unwrap();
    fs::create_dir(&empty).unwrap();
    let weir = start(&empty);
    wait_for_readiness(&weir, "run `weir gateway init`");
    assert!(run(&weir, BIND).unwrap_err().contains("the store is empty"));
    assert!(run(&weir, "gateway init").unwrap().contains("created"));
    wait_for_readiness(&weir, READY);

    let init = format!("gateway init --set gateway.state={}", state.display());
    assert!(run(&weir, &format!("{init}/not/mounted")).unwrap_err().contains("cannot create gateway.state"));
    assert!(run(&weir, &init).unwrap().contains("created"));
    let [a, b] = [state.as_path(); 2].map(start);
    for instance in [&a, &b] {
        wait_for_readiness(instance, READY);
    }
    run(&a, BIND).unwrap();
    assert!(run(&a, &init).unwrap().contains("already exists, at generation 2"));

    fs::remove_file(state.join(format!("generations/{:020}.json", 2))).unwrap();
    wait_for_readiness(&start(&state), "newest generation, 1, does not follow generation 2");
    fs::remove_dir_all(state.join("generations")).unwrap();
    for command in [&init, "gateway init"] {
        assert!(run(&a, command).unwrap_err().contains("restore the store"));
    }
}

#[test]
fn instances_report_different_plugin_files_and_file_bindings() {
    let state = tempfile::tempdir().unwrap();
    let binding = |topic| format!("[[bindings]]\ntopic = '{topic}'\nfilters = ['{CLASS}']\n");
    let start = |version, topics: [&'static str; 2]| {
        let home = home(state.path()).config(&topics.map(binding).concat());
        home.install_plugin("a.wasm", &salted(&accepting(CLASS), version));
        home.start()
    };
    let (a, b) = (start(1, ["x", "y"]), start(2, ["y", "persistent://public/default/x"]));
    let wait_for_errors = |expected: &str| {
        wait::until("all instances to report the same", || {
            let all = instances(&a);
            let mut errors = all.iter().map(|it| it["last-error"].as_str().unwrap_or("no error"));
            if errors.all(|error| error.contains(expected)) { Ok(()) } else { Err(Value::from(all)) }
        });
    };
    wait_for_errors(" in the version of demo.A in plugins.directory;");
    assert_eq!(b.metric("weir_gateway_state_failing"), 1);
    assert!(run(&a, BIND).unwrap().contains(&format!("instances that report an error: {}", name(&b))));
    b.home().install_plugin("a.wasm", &salted(&accepting(CLASS), 1));
    wait_for_errors("no error");
    let other = start(1, ["x", "z"]);
    wait_for_errors(" in the bindings of the configuration file;");
    drop(other.stop());
    wait_for_errors("no error");
}

//! An author's path in each language: `weir new`, `build`, the unit test, `try`, `register`, and then a stock
//! client.

use std::fs;
use std::process::Output;

use serde_json::{Value, json};
use weir_tests::projects::{Project, is_full_run, succeeded};
use weir_tests::python;
use weir_tests::weir::{Home, binary};

fn column(lines: &[Value], key: &str) -> Vec<Value> {
    lines.iter().map(|line| line[key].clone()).collect()
}

#[track_caller]
fn assert_fails(output: &Output, expected: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains(expected), "expected {expected:?} in:\n{stderr}");
}

/// Creates a project, reduces it to what a Git clone would contain, then builds and tests it.
fn build_from_clone(name: &str, language: &str, kind: &str) -> Project {
    let project = Project::new(name, language, kind);
    let shell = |script| succeeded(&project.command("sh").args(["-ec", script]).output().unwrap());
    shell("git init -q; git add .; git clean -qfdx");
    assert!(!project.path(".weir").exists());

    let built = project.weir(&["build"]);
    assert_eq!(succeeded(&built), format!("built ./dist/{name}.wasm\n"));
    assert!(String::from_utf8_lossy(&built.stderr).contains("weir: Compiling"), "{built:?}");
    succeeded(&project.unit_test());
    assert_eq!(shell("git ls-files --others --modified --exclude-standard --exclude='*lock*'"), "");
    project
}

fn check_filter(language: &str) -> Project {
    const CLASS: &str = "my.UrgentOrders";
    let project = build_from_clone("urgent-orders", language, "filter");
    let tried = project.try_artifact("wasm", &json!({}));
    assert_eq!(column(&tried, "verdict"), ["reject", "accept", "reject", "reject", "accept"]);

    let weir = Home::new().with_long_deadline(CLASS).start();
    succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
    weir.bind("orders", "s", CLASS, &json!({"above": 4}), "withhold");
    let consumer = python::start("consume.py", &[&weir.service_url(), "orders", "s", "--count", "3"]);
    assert_eq!(consumer.json()["subscribed"], true);
    let mut producer = python::start("produce.py", &[&weir.service_url(), "orders"]);
    producer.send(fs::read_to_string(project.path("messages.jsonl")).unwrap().trim_end());
    assert_eq!(producer.rest().len(), 5);
    let received = [consumer.json(), consumer.json(), consumer.json()];
    assert_eq!(column(&received, "payload"), ["a pump", "a rope", "a boat"]);

    check_syntax_error(&project);
    project
}

/// A syntax error fails the build, and the previous component stays.
fn check_syntax_error(project: &Project) {
    let (source, component) = (project.path(&project.source), project.artifact("wasm"));
    let (text, built) = (fs::read_to_string(&source).unwrap(), fs::read(&component).unwrap());
    fs::write(&source, format!("{text}\n)\n")).unwrap();
    assert_fails(&project.weir(&["build"]), "see its output above");
    assert!(fs::read(component).unwrap() == built);
    fs::write(source, text).unwrap();
}

fn check_lister(language: &str) {
    const CLASS: &str = "my.Teams";
    let project = build_from_clone("teams", language, "lister");
    assert_eq!(column(&project.try_artifact("wasm", &json!({})), "matches"), [true, true]);

    let weir = Home::new().with_long_deadline(CLASS).start();
    succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
    succeeded(&weir.command(&["listing", "use", CLASS]));
    for team in ["all", "red"] {
        succeeded(&weir.command(&["topic", "create", team, "-p", &format!("team={team}")]));
    }
    let arguments = [&weir.service_url(), "persistent://public/default/.*", "s", "--pattern"];
    let consumer = python::start("consume.py", &arguments);
    assert_eq!(consumer.json()["subscribed"], true);
    let is_subscribed = |topic| weir.stats(topic)["subscriptions"].get("s").is_some();
    assert!(is_subscribed("public/default/all") && !is_subscribed("public/default/red"));
}

#[test]
fn rust_filter_works_in_both_forms() {
    let project = check_filter("rust");
    let built: Value = succeeded(&project.weir(&["build", "--native", "-o", "json"])).parse().unwrap();
    assert_eq!(built, json!({"component": "./dist/urgent-orders.wasm", "native": "./dist/urgent-orders.so"}));
    assert_eq!(column(&project.try_artifact("so", &json!({})), "matches"), [true; 5]);
}

#[test]
fn rust_lister_works() {
    check_lister("rust");
}

#[test]
fn python_templates_work() {
    check_filter("python");
    if is_full_run() {
        check_lister("python");
    }
}

#[test]
fn typescript_templates_work() {
    check_filter("typescript");
    if is_full_run() {
        check_lister("typescript");
    }
}

#[test]
fn go_filter_works() {
    check_filter("go");
}

#[test]
fn c_filter_works() {
    check_filter("c");
}

#[test]
fn missing_toolchain_is_named() {
    for (language, tool) in
        [("rust", "rustup"), ("python", "Python"), ("typescript", "Node.js"), ("go", "Go"), ("c", "clang")]
    {
        let project = Project::new("bare", language, "filter");
        let mut build = project.command(binary());
        let output = build.arg("build").env_clear().env("PATH", project.path("nowhere")).output().unwrap();
        assert_fails(&output, "the build needs");
        assert_fails(&output, tool);
    }
}

#[test]
fn mistakes_are_explained_and_change_nothing() {
    let project = Project::new("mistakes", "python", "filter");
    for (command, expected) in [
        ("new . --lang rust", ". is not empty"),
        ("new README.md --name x --lang rust", "cannot create a project in README.md"),
        ("new 2nd --lang rust", "choose another with --name"),
        ("new other --lang java", "rust, python, typescript, go, c"),
        ("new other --lang c --kind lister", "does not support listers: use one of rust, python, typescript"),
        ("build other", "other/weir.toml does not exist"),
        ("build --native", "a python project has no native form"),
    ] {
        assert_fails(&project.weir(&Vec::from_iter(command.split(' '))), expected);
    }
    for (manifest, expected) in [
        ("name = 'a'\nlang = 'go'", "weir.toml:2: unknown field `lang`"),
        ("\u{feff}name = 'a'\r\nlanguage = 'java'\r\n", "weir.toml: unknown language \"java\""),
        ("name = '../a'\nlanguage = 'go'", "weir.toml: invalid project name"),
    ] {
        fs::write(project.path("weir.toml"), manifest).unwrap();
        assert_fails(&project.weir(&["build"]), expected);
    }
    for file in ["Cargo.toml", "2nd", "other", "dist"] {
        assert!(!project.path(file).exists(), "{file}");
    }
}

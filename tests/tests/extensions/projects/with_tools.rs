//! An author's path in each language: `weir new`, `build`, the unit test, `try`, `register`, and then a stock
//! client.

mod cargo;
mod maven;

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::{env, fs};

use serde_json::{Value, json};
use weir_tests::projects::{Project, succeeded};
use weir_tests::python;
use weir_tests::weir::{Home, binary};

use crate::extensions::projects::assert_fails;

fn column(lines: &[Value], key: &str) -> Vec<Value> {
    lines.iter().map(|line| line[key].clone()).collect()
}

fn append(project: &Project, file: &str, text: &str) {
    let old = fs::read_to_string(project.path(file)).unwrap();
    fs::write(project.path(file), old + text).unwrap();
}

/// Asserts that a build warns, and that with `--strict` it fails and writes no artifact.
#[track_caller]
fn assert_warns(project: &Project, expected: &str) {
    let built = project.weir(&["build", "-o", "json"]);
    let result: Value = succeeded(&built).parse().unwrap();
    assert!(result["warnings"][0].is_string(), "{built:?}");
    assert!(String::from_utf8_lossy(&built.stderr).contains(expected), "{built:?}");
    fs::remove_file(project.artifact("wasm")).unwrap();
    assert_fails(&project.weir(&["build", "--strict"]), expected);
    assert!(!fs::exists(project.artifact("wasm")).unwrap());
}

/// Asserts that the component has a text that occurs only in a `name` section, and no debug information or local path.
#[track_caller]
fn assert_names_functions(project: &Project, name: &str) {
    let component = fs::read(project.artifact("wasm")).unwrap();
    let component = String::from_utf8_lossy(&component);
    assert!(component.contains(name), "{name}");
    for text in [".debug_info", "weir projects", "/registry/src/"] {
        assert!(!component.contains(text), "{text}");
    }
}

/// Creates a project, reduces it to what a Git clone would contain, then builds and tests it.
fn build_from_clone(name: &str, language: &str, kind: &str) -> Project {
    // The snapshots of an earlier test run must not replace the compilation. Languages share a name, and run concurrently.
    static CLEARED: parking_lot::Mutex<Vec<String>> = parking_lot::Mutex::new(Vec::new());
    let mut cleared = CLEARED.lock();
    if !cleared.iter().any(|it| it == name) {
        let _ = fs::remove_dir_all(weir_tests::target().join("tools/projects/snapshots").join(name));
        cleared.push(name.to_owned());
    }
    drop(cleared);
    let project = Project::new(name, language, kind);
    let shell = |script| succeeded(&project.command("sh").args(["-ec", script]).output().unwrap());
    shell("git init -q; git add .; git clean -qfdx");
    // Only a Rust project commits its SDK, so that Cargo works at once.
    assert_eq!(project.path(".weir").exists(), language == "rust");
    // The other Rust templates are examples of this crate, whose unit tests need no second build of the SDK.
    if (language, kind) == ("rust", "filter") {
        succeeded(&project.unit_test());
    }

    let built = project.weir(&["build", "--strict"]);
    assert_eq!(succeeded(&built), format!("built ./dist/{name}.wasm\n"));
    assert!(String::from_utf8_lossy(&built.stderr).contains("weir: Compiling"), "{built:?}");
    if language != "rust" {
        succeeded(&project.unit_test());
    }
    assert_eq!(shell("git ls-files --others --modified --exclude-standard --exclude='*lock*'"), "");
    project
}

fn check_filter(language: &str) -> Project {
    const CLASS: &str = "my.UrgentOrders";
    let project = build_from_clone("urgent-orders", language, "filter");
    let tried = project.try_artifact("wasm", &json!({}));
    assert_eq!(column(&tried, "verdict"), ["reject", "accept", "reject", "fail", "accept"]);

    let weir = Home::new().start();
    succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
    weir.bind("orders", "s", CLASS, &json!({"above": 4}), "withhold");
    let consumer = python::start("consume.py", &[&weir.service_url(), "orders", "s", "--count", "3"]);
    assert_eq!(consumer.json()["subscribed"], true);
    let mut producer = python::start("produce.py", &[&weir.service_url(), "orders"]);
    let samples = fs::read_to_string(project.path("messages.jsonl")).unwrap();
    for sample in samples.lines().filter(|sample| sample.contains("priority")) {
        let payload = sample.parse::<Value>().unwrap()["payload"].to_string();
        producer.send(&json!({ "payload": payload }).to_string());
    }
    assert_eq!(producer.rest().len(), 4);
    let received = [consumer.json(), consumer.json(), consumer.json()];
    let item = |it: Value| it["payload"].as_str().unwrap().parse::<Value>().unwrap()["item"].clone();
    assert_eq!(received.map(item), ["a pump", "a rope", "a boat"]);

    // The other checkout is compared with a build that shares no dependencies either.
    if language == "rust" {
        let mut clean_build = project.command(binary());
        clean_build.arg("build").env("CARGO_TARGET_DIR", project.path("target"));
        succeeded(&clean_build.output().unwrap());
    }
    check_other_checkout(&project);
    check_syntax_error(&project);
    project
}

/// The same sources in another directory build to the same bytes.
fn check_other_checkout(project: &Project) {
    let copy = "git add .; git checkout-index -a --prefix=../other/";
    succeeded(&project.command("sh").args(["-ec", copy]).output().unwrap());
    let mut build = project.command(binary());
    build.args(["build", "../other", "--no-samples"]).env("CARGO_TARGET_DIR", project.path("../target"));
    succeeded(&build.output().unwrap());
    let other = fs::read(project.path("../other/dist/urgent-orders.wasm")).unwrap();
    assert!(other == fs::read(project.artifact("wasm")).unwrap());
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

    let weir = Home::new().start();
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

fn check_transform(language: &str) {
    const CLASS: &str = "my.Digits";
    let project = build_from_clone("digits", language, "transform");
    assert_eq!(column(&project.try_artifact("wasm", &json!({})), "matches"), [true; 3]);

    let weir = Home::new().start();
    succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
    succeeded(&weir.command(&["filter", "bind", "--required", "digits", "--topic", "notes", CLASS]));
    let consumer = python::start("consume.py", &[&weir.service_url(), "notes", "s", "--count", "2"]);
    assert_eq!(consumer.json()["subscribed"], true);
    let mut producer = python::start("produce.py", &[&weir.service_url(), "notes"]);
    fs::read_to_string(project.path("messages.jsonl"))
        .unwrap()
        .lines()
        .take(2)
        .for_each(|line| producer.send(line));
    assert_eq!(producer.rest().len(), 2);
    let received = [consumer.json(), consumer.json()];
    assert_eq!(column(&received, "payload"), ["call ***-****", "a lamp"]);
    assert_eq!(received[1]["properties"], json!({ "region": "eu" }));
}

#[test]
fn rust_transform_works() {
    check_transform("rust");
}

#[test]
fn rust_lister_works() {
    check_lister("rust");
}

#[test]
fn c_filter_works() {
    assert_names_functions(&check_filter("c"), "dlmalloc");
}

/// Writes a shell script that stands for a tool.
pub(crate) fn write_tool(path: &std::path::Path, script: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Source: clang 14, which has no `-std=gnu23`. It does everything else.
const OLD_CLANG: &str =
    r#"case "$*" in *-std=gnu23*) echo "error: invalid value 'gnu23' in '-std=gnu23'" >&2; exit 1; esac"#;

#[test]
fn older_tool_gets_an_error_that_names_the_version_needed() {
    for (language, tool, script, needed, found) in [
        ("go", "go", "echo go1.26.8", "needs Go 1.27 or later", "found go1.26.8"),
        ("typescript", "node", "echo v25.9.0", "needs Node.js 26 or later", "found v25.9.0"),
        ("python", "python3", "echo Python 3.13.9", "needs Python 3.14 or later", "found Python 3.13.9"),
        ("c", "clang", OLD_CLANG, "needs clang 19 or later for C23", "clang: error: invalid value 'gnu23'"),
    ] {
        let project = Project::new("older-tool", language, "filter");
        write_tool(&project.path("bin").join(tool), script);
        let mut build = project.command(binary());
        let output = build.arg("build").env_clear().env("PATH", project.path("bin")).output().unwrap();
        assert_fails(&output, needed);
        assert_fails(&output, found);
    }
}

#[test]
fn c_build_skips_an_older_clang_and_overrides_an_older_standard() {
    let project = Project::new("older-c", "c", "filter");
    fs::write(project.path("compile_flags.txt"), "-std=c11\n-Wall\n-Werror\n").unwrap();
    write_tool(&project.path("bin/clang"), OLD_CLANG);
    symlink(weir_tests::target().join("tools/bin/clang"), project.path("bin/clang-22")).unwrap();
    let inherited = env::var_os("PATH").unwrap();
    let path =
        env::join_paths([project.path("bin")].into_iter().chain(env::split_paths(&inherited))).unwrap();
    let mut build = project.command(binary());
    build.args(["build", "--strict"]).env("PATH", path).env_remove("WASI_SDK_PATH");
    succeeded(&build.output().unwrap());
}

#[test]
fn build_runs_the_samples_with_the_options_of_the_manifest() {
    let project = Project::new("samples", "c", "filter");
    let manifest = fs::read_to_string(project.path("weir.toml")).unwrap();
    let configure = |config: &str| {
        let samples =
            format!("[samples]\ndeadline = '10s'\nmemory = '32MiB'\ngrants = ['clock']\nconfig = {config}");
        fs::write(project.path("weir.toml"), format!("{manifest}{samples}")).unwrap();
    };
    configure("{ above = 8 }");
    assert_warns(&project, r#"messages.jsonl:5: expected "accept", but got "reject""#);
    succeeded(&project.weir(&["build", "--strict", "--no-samples"]));
    configure("{ colour = 'red' }");
    assert_warns(&project, "colour");
    fs::write(project.path("plans.csv"), "id\n").unwrap();
    configure("{}\ntables = ['plans:id=plans.csv']");
    assert_fails(&project.weir(&["build", "--strict"]), "plans.csv: the file has no rows");
    configure("{}\ntable = []");
    let line = manifest.lines().count() + 6;
    assert_fails(&project.weir(&["build"]), &format!("weir.toml:{line}: [samples] has no key \"table\""));
    configure("{}");
    fs::remove_file(project.path("messages.jsonl")).unwrap();
    succeeded(&project.weir(&["build", "--strict"]));
}

mod full {
    use super::*;

    #[test]
    fn python_transform_works() {
        check_transform("python");
    }

    #[test]
    fn rust_filter_works_in_both_forms() {
        let project = check_filter("rust");
        let built: Value = succeeded(&project.weir(&["build", "--native", "-o", "json"])).parse().unwrap();
        assert_eq!(
            built,
            json!({"component": "./dist/urgent-orders.wasm", "native": "./dist/urgent-orders.so"})
        );
        assert_eq!(column(&project.try_artifact("so", &json!({})), "matches"), [true; 5]);
    }

    #[test]
    fn python_templates_work() {
        let project = check_filter("python");
        // `.python-version` selects 3.14 only inside the checkout, where the SDK's lint runs the tools with it.
        let mut python = project.command(project.path(".weir/tools/componentize-py/bin/python"));
        let version = succeeded(&python.arg("--version").output().unwrap());
        assert!(version.starts_with("Python 3.15."), "the tools were installed with {version}");
        fs::write(project.path("filter.py"), "import json\nimport dateutil.tz\n").unwrap();
        let advice = "filter.py:2: no module named 'dateutil': add its package to requirements.txt";
        assert_fails(&project.weir(&["build"]), advice);
        check_lister("python");
    }

    #[test]
    fn python_build_prints_the_versions_that_it_has_chosen() {
        let project = Project::new("versions", "python", "filter");
        // Older: dateutil 2 looks for time zones in another place than the current release does.
        append(&project, "requirements.txt", "pydantic\npython-dateutil==2.9.0.post0\n");
        let source = "import weir\nfrom dateutil import tz\nlazy import xml.etree.ElementTree\n\n@weir.filter('my.Zone')\n\
            def has_zone(message: weir.Message) -> bool:\n    \
            return tz.gettz(xml.etree.ElementTree.fromstring('<z>Asia/Tokyo</z>').text) is not None\n";
        fs::write(project.path("filter.py"), source).unwrap();
        fs::write(project.path("messages.jsonl"), r#"{"expect": "accept"}"#).unwrap();
        // The second build installs nothing.
        for arguments in [["build", "--strict"], ["build", "--no-samples"]] {
            let built = project.weir(&arguments);
            succeeded(&built);
            let progress = String::from_utf8_lossy(&built.stderr);
            assert!(
                progress.contains("Using pydantic==1.10.") && progress.contains(", typing_extensions=="),
                "{progress}"
            );
        }
    }

    #[test]
    fn go_build_says_that_it_ignores_a_workspace() {
        let project = Project::new("in-workspace", "go", "filter");
        let progress = || {
            let built = project.weir(&["build", "--strict", "--no-samples"]);
            succeeded(&built);
            String::from_utf8_lossy(&built.stderr).into_owned()
        };
        assert!(!progress().contains("go.work"));
        succeeded(&project.command("go").args(["work", "init", "."]).output().unwrap());
        assert!(progress().contains("go.work, so the dependencies are those of go.mod"));
    }

    #[test]
    fn go_build_names_the_version_that_an_older_project_needs() {
        let project = Project::new("older-go", "go", "filter");
        succeeded(&project.command("go").args(["mod", "edit", "-go=1.24.0"]).output().unwrap());
        assert_fails(&project.weir(&["build"]), "run `go mod edit -go=1.27.0`");
    }

    #[test]
    fn typescript_templates_work() {
        let project = check_filter("typescript");
        append(&project, "filter.ts", "export const sku = (payload: Uint8Array) => payload.sku;\n");
        // The check needs neither the project's packages nor its configuration.
        fs::remove_dir_all(project.path("node_modules")).unwrap();
        fs::remove_file(project.path("tsconfig.json")).unwrap();
        assert_warns(&project, "filter.ts(17,53): error TS2339: Property 'sku' does not exist");
        check_lister("typescript");
    }

    #[test]
    fn java_templates_work() {
        let project = check_filter("java");
        // A path needs only its own column. The mark of required paths has none.
        let component = String::from_utf8_lossy(&fs::read(project.artifact("wasm")).unwrap()).into_owned();
        assert!(!component.replace(r#"{"field":"required payload paths"#, "").contains(r#"{"field":"#));
        check_lister("java");
    }

    #[test]
    fn go_filter_works() {
        assert_names_functions(&check_filter("go"), "runtime.__mheap_.alloc");
    }
}

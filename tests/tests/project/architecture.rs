//! Checks the crate manifests against the dependency rules in `ARCHITECTURE.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use weir_tests::workspace as root;

/// Third-party crates that only the listed workspace crates may use.
const CONFINED: &[(&str, &[&str])] = &[
    ("wasmtime", &["weir-runtime"]),
    ("abi_stable", &["weir-runtime", "weir-plugin-api"]),
    ("fjall", &["weir-store"]),
    ("object_store", &["weir-bucket"]),
    ("prost", &["weir-wire"]),
    ("axum", &["weir-admin"]),
    (
        "reqwest",
        &[
            "weir-auth",
            "weir-bucket",
            "weir-client",
            "weir-oci",
            "weir-project",
            "weir-pulsar-gateway",
            "weir-tls",
        ],
    ),
];

/// Crates that are synchronous, so that a caller can run them on any thread.
const WITHOUT_TOKIO: &[&str] = &[
    "weir-model",
    "weir-pipeline",
    "weir-plugin-api",
    "weir-registry",
    "weir-runtime",
    "weir-schema",
    "weir-text",
    "weir-threshold",
    "weir-types",
    "weir-units",
    "weir-wire",
];

/// Reads the code map of `ARCHITECTURE.md`: the workspace crates that each library may depend on.
fn allowed_dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let page = std::fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let packages =
        |cell: &str| Vec::from_iter(cell.split('`').skip(1).step_by(2).map(|name| format!("weir-{name}")));
    let rows = page.lines().skip_while(|line| *line != "| Crate | Job | May use |").skip(2);
    let rows = rows.take_while(|line| line.starts_with('|')).map(|line| Vec::from_iter(line.split('|')));
    rows.flat_map(|cells| {
        let allowed = BTreeSet::from_iter(packages(cells[3]));
        packages(cells[1]).into_iter().map(move |package| (package, allowed.clone()))
    })
    .collect()
}

/// Returns the dependencies of each workspace crate by package name, excluding dev-dependencies.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let manifest = read(&root().join("Cargo.toml"));
    let members = manifest["workspace"]["members"].as_array().expect("a workspace has members");
    let mut found = BTreeMap::new();
    for pattern in members.iter().map(|member| member.as_str().expect("a member is a path")) {
        for directory in directories(pattern) {
            let manifest = read(&directory.join("Cargo.toml"));
            let name = manifest["package"]["name"].as_str().expect("a package has a name").to_owned();
            let mut uses = BTreeSet::new();
            collect(&manifest, &mut uses);
            if let Some(targets) = manifest.get("target").and_then(toml::Value::as_table) {
                targets.values().for_each(|target| collect(target, &mut uses));
            }
            found.insert(name, uses);
        }
    }
    found
}

fn collect(table: &toml::Value, into: &mut BTreeSet<String>) {
    for section in ["dependencies", "build-dependencies"] {
        if let Some(table) = table.get(section).and_then(toml::Value::as_table) {
            into.extend(table.keys().cloned());
        }
    }
}

fn read(manifest: &Path) -> toml::Value {
    let text = std::fs::read_to_string(manifest).unwrap_or_else(|e| panic!("{}: {e}", manifest.display()));
    toml::from_str(&text).unwrap_or_else(|e| panic!("{}: {e}", manifest.display()))
}

fn directories(pattern: &str) -> Vec<std::path::PathBuf> {
    let Some(parent) = pattern.strip_suffix("/*") else { return vec![root().join(pattern)] };
    let entries = std::fs::read_dir(root().join(parent)).expect("a member's parent is a directory");
    entries.map(|e| e.unwrap().path()).filter(|path| path.join("Cargo.toml").is_file()).collect()
}

#[test]
fn crates_use_only_allowed_workspace_crates() {
    let (mut dependencies, rules) = (dependencies(), allowed_dependencies());
    assert!(rules.keys().all(|package| dependencies.contains_key(package)), "unknown crate in {rules:?}");
    for wiring in ["weir", "weir-cli", "weir-server"] {
        dependencies.remove(wiring);
    }
    // Guests, samples and the test harness may use the plugin API, but no host crate.
    let outside = BTreeSet::from(["weir-plugin-api", "weir-guests"].map(str::to_owned));
    for (package, uses) in &dependencies {
        let allowed = rules.get(package).unwrap_or(&outside);
        let excess = Vec::from_iter(uses.difference(allowed).filter(|name| name.starts_with("weir")));
        assert!(
            excess.is_empty(),
            "{package} must not depend on {excess:?}; see the code map in ARCHITECTURE.md"
        );
    }
}

/// Returns the direct and indirect dependencies of a package that uses the runtime.
fn all_dependencies(package: &str) -> BTreeSet<String> {
    let dependencies = dependencies();
    let (mut pending, mut used) = (vec![package], BTreeSet::new());
    while let Some(package) = pending.pop() {
        let uses = dependencies.get(package).into_iter().flatten();
        pending.extend(uses.map(String::as_str).filter(|name| used.insert(*name)));
    }
    assert!(used.contains("weir-runtime"), "indirect dependencies are missing from {used:?}");
    used.into_iter().map(str::to_owned).collect()
}

#[test]
fn host_needs_no_protocol_broker_or_store() {
    let used = all_dependencies("weir-host");
    let groups = [
        "host/protocols/*",
        "host/embedded/*",
        "host/app/*",
        "host/extensions/state",
        "host/util/bucket",
        "host/util/net",
    ];
    for directory in groups.into_iter().flat_map(directories) {
        let manifest = read(&directory.join("Cargo.toml"));
        let package = manifest["package"]["name"].as_str().unwrap();
        assert!(!used.contains(package), "weir-host depends on {package}");
    }
    // Cargo ignores these in a dependency.
    let workspace = read(&root().join("Cargo.toml"));
    assert!(workspace.get("patch").is_none() && workspace.get("replace").is_none());
}

#[test]
fn pulsar_gateway_needs_neither_the_broker_nor_the_store() {
    let used = all_dependencies("weir-pulsar-gateway");
    assert!(!used.contains("weir-broker") && !used.contains("weir-store"), "{used:?}");
}

#[test]
fn third_party_crates_stay_confined() {
    let mut dependencies = dependencies();
    dependencies.remove("weir-tests");
    for (package, uses) in &dependencies {
        for (name, users) in CONFINED {
            assert!(
                !uses.contains(*name) || users.contains(&package.as_str()),
                "{package} must not use {name}"
            );
        }
    }
    for package in WITHOUT_TOKIO {
        assert!(!dependencies[*package].contains("tokio"), "{package} must not use tokio");
    }
}

/// Returns the path, relative to the workspace, and the text of every source file of the product.
fn sources() -> Vec<(String, String)> {
    let mut sources = Vec::new();
    let mut directories = vec![root().join("host"), root().join("plugin-api"), root().join("plugins")];
    while let Some(directory) = directories.pop() {
        for path in std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let name = path.strip_prefix(root()).unwrap().to_string_lossy().into_owned();
                sources.push((name, std::fs::read_to_string(&path).unwrap()));
            }
        }
    }
    sources
}

#[test]
fn internal_crates_do_not_re_export_each_other() {
    // These two are public, and their users depend on nothing else.
    let is_public = |name: &str| name.starts_with("host/client/") || name.starts_with("plugin-api/");
    for (name, text) in sources().iter().filter(|(name, _)| !is_public(name)) {
        assert!(!text.contains("pub use weir_"), "{name} re-exports an item of another crate");
    }
}

#[test]
fn rocketmq_modes_are_independent() {
    let sources = sources();
    let files = sources
        .iter()
        .filter_map(|(name, text)| Some((name.strip_prefix("host/protocols/rocketmq/src/")?, text)));
    // Shared modules count too, because one mode could reach the other through them.
    for mode in ["server", "gateway"] {
        let is_named_in = |line: &str| {
            let code = line.split("//").next().unwrap_or_default();
            let mut words = code.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | ':'));
            words.any(|word| word.contains("::") && word.split("::").any(|segment| segment == mode))
        };
        let users = Vec::from_iter(
            files.clone().filter(|(_, text)| text.lines().any(is_named_in)).map(|(name, _)| name),
        );
        assert!(!users.is_empty(), "no use of `{mode}` was recognized");
        assert!(users.iter().all(|name| name.starts_with(mode)), "`{mode}` is used from outside: {users:?}");
    }
}

#[test]
fn unsafe_code_is_confined_to_allowed_modules() {
    let allowed = [
        "plugin-api/",
        "host/extensions/runtime/src/native/crash.rs",
        "host/extensions/runtime/src/native/library.rs",
        "host/extensions/runtime/src/native/writers.rs",
        "host/extensions/runtime/src/compiled.rs",
    ];
    for (name, text) in
        sources().iter().filter(|(name, _)| !allowed.iter().any(|prefix| name.starts_with(prefix)))
    {
        let mut code = text.lines().map(|line| line.split("//").next().unwrap_or_default());
        let has_unsafe =
            code.any(|code| ["unsafe {", "unsafe fn", "unsafe impl"].iter().any(|form| code.contains(form)));
        assert!(!has_unsafe, "{name} must not contain unsafe code; see ARCHITECTURE.md");
    }
}

//! Checks the crate manifests against the dependency rules in `ARCHITECTURE.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use weir_tests::workspace as root;

/// Workspace crates that each crate may list in `dependencies` and `build-dependencies`.
const MAY_USE: &[(&str, &[&str])] = &[
    ("weir-wire", &[]),
    ("weir-plugin-derive", &[]),
    ("weir-plugin-api", &["weir-plugin-derive"]),
    ("weir-json", &[]),
    ("weir-extension", &["weir-plugin-api", "weir-json"]),
    ("weir-units", &[]),
    ("weir-text", &[]),
    ("weir-listing", &["weir-extension", "weir-units"]),
    ("weir-filter", &["weir-extension", "weir-text"]),
    ("weir-store", &["weir-text", "weir-units"]),
    ("weir-threshold", &["weir-units"]),
    ("weir-schema", &[]),
    ("weir-broker", &["weir-store", "weir-threshold", "weir-schema", "weir-listing", "weir-filter"]),
    ("weir-gateway", &["weir-wire", "weir-extension", "weir-filter"]),
    ("weir-client", &["weir-wire", "weir-threshold", "weir-json"]),
    (
        "weir",
        &[
            "weir-wire",
            "weir-extension",
            "weir-listing",
            "weir-filter",
            "weir-store",
            "weir-threshold",
            "weir-text",
            "weir-units",
            "weir-broker",
            "weir-gateway",
            "weir-client",
        ],
    ),
];

/// External crates that each crate must not depend on directly.
const MUST_NOT_USE: &[(&str, &[&str])] = &[
    ("weir-wire", &["tokio", "axum", "reqwest", "fjall"]),
    ("weir-plugin-api", &["tokio", "tracing"]),
    ("weir-extension", &["tokio", "axum", "prost", "fjall"]),
    ("weir-listing", &["axum", "prost", "fjall", "wasmtime", "abi_stable"]),
    ("weir-filter", &["axum", "prost", "fjall", "wasmtime", "abi_stable"]),
    ("weir-store", &["axum", "prost", "wasmtime", "abi_stable"]),
    ("weir-units", &["tokio", "axum", "prost", "reqwest", "fjall"]),
    ("weir-text", &["tokio", "axum", "prost", "reqwest", "fjall"]),
    ("weir-threshold", &["tokio", "axum", "prost", "reqwest", "fjall", "object_store"]),
    ("weir-schema", &["tokio", "axum", "prost", "reqwest", "fjall"]),
    ("weir-broker", &["axum", "prost", "fjall", "wasmtime", "abi_stable", "reqwest"]),
    ("weir-gateway", &["axum", "fjall", "wasmtime", "abi_stable", "reqwest"]),
    ("weir-client", &["axum", "fjall", "wasmtime", "abi_stable"]),
    ("weir", &["wasmtime", "abi_stable", "fjall"]),
];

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
    let dependencies = dependencies();
    let rules: BTreeMap<_, _> = MAY_USE.iter().copied().collect();
    for (package, uses) in &dependencies {
        let internal: BTreeSet<&str> =
            uses.iter().map(String::as_str).filter(|u| u.starts_with("weir")).collect();
        let allowed: BTreeSet<&str> = match rules.get(package.as_str()) {
            Some(allowed) => allowed.iter().copied().collect(),
            // Guests, samples and the test harness may use the plugin API, but no host crate.
            None => ["weir-plugin-api"].into(),
        };
        let excess: Vec<_> = internal.difference(&allowed).collect();
        assert!(
            excess.is_empty(),
            "{package} must not depend on {excess:?}; see the dependency rules in ARCHITECTURE.md"
        );
    }
    for package in rules.keys() {
        assert!(dependencies.contains_key(*package), "{package} is in the table but not in the workspace");
    }
}

#[test]
fn crates_avoid_banned_external_dependencies() {
    let dependencies = dependencies();
    for (package, banned) in MUST_NOT_USE {
        let uses = &dependencies[*package];
        let found: Vec<_> = banned.iter().filter(|b| uses.contains(**b)).collect();
        assert!(found.is_empty(), "{package} must not use {found:?}; see ARCHITECTURE.md");
    }
}

#[test]
fn unsafe_code_is_confined_to_allowed_modules() {
    let allowed = ["plugin-api/", "host/extension/src/native.rs", "host/extension/src/compiled.rs"];
    let mut violations = Vec::new();
    let mut directories = vec![root().join("host"), root().join("plugin-api"), root().join("plugins")];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).unwrap().map(Result::unwrap) {
            let path = entry.path();
            if path.is_dir() {
                directories.push(path);
                continue;
            }
            if path.extension().is_none_or(|e| e != "rs") {
                continue;
            }
            let relative_path = path.strip_prefix(root()).unwrap().to_string_lossy().into_owned();
            let text = std::fs::read_to_string(&path).unwrap();
            let has_unsafe = text.lines().any(|line| {
                let code = line.split("//").next().unwrap_or_default();
                code.contains("unsafe {") || code.contains("unsafe fn") || code.contains("unsafe impl")
            });
            if has_unsafe && !allowed.iter().any(|prefix| relative_path.starts_with(prefix)) {
                violations.push(relative_path);
            }
        }
    }
    assert!(
        violations.is_empty(),
        "unsafe code outside the allowed modules: {violations:?}; see ARCHITECTURE.md"
    );
}

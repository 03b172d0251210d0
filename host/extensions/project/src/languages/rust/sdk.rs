//! The Rust SDK as a package outside weir's workspace.

use toml::{Table, Value};

use super::compiler::Version;
use crate::files::Tree;

/// The manifest from which the SDK's crates inherit.
const WORKSPACE_MANIFEST: &str = include_str!("../../../../../../Cargo.toml");

/// Returns the oldest Rust that builds the SDK.
pub(super) fn rust_version() -> Version {
    let manifest: Table = WORKSPACE_MANIFEST.parse().expect("Cargo read this manifest to build weir");
    let version = manifest["workspace"]["package"]["rust-version"].as_str();
    version.and_then(Version::parse).expect("the workspace has a Rust version")
}

/// Makes the SDK's files independent of weir's repository.
pub(crate) fn make_standalone(sdk: &mut Tree) {
    for (path, content) in sdk.iter_mut() {
        if path.ends_with("Cargo.toml") {
            *content = standalone_manifest(content);
        }
    }
    // `cargo fmt --all` includes path dependencies.
    sdk.insert("rustfmt.toml".into(), b"disable_all_formatting = true\n".into());
}

/// Rewrites the manifest of an SDK crate so that it builds outside weir's workspace.
fn standalone_manifest(manifest: &[u8]) -> Vec<u8> {
    let parse = |bytes| toml::from_slice::<Table>(bytes).expect("Cargo read this manifest to build weir");
    let (mut manifest, root) = (parse(manifest), parse(WORKSPACE_MANIFEST.as_bytes()));
    resolve_inheritance(&mut manifest, &root["workspace"]);
    manifest.to_string().into_bytes()
}

fn resolve_inheritance(table: &mut Table, workspace: &Value) {
    table.retain(|section, _| !["dev-dependencies", "lints", "test"].contains(&section));
    for (section, value) in table {
        let Value::Table(entries) = value else { continue };
        if section != "package" && section != "dependencies" {
            resolve_inheritance(entries, workspace);
            continue;
        }
        for (key, entry) in entries {
            if let Value::Table(own) = entry
                && own.remove("workspace").is_some()
            {
                let inherited = &workspace[section][key];
                *entry = if section == "package" { inherited.clone() } else { dependency(own, inherited) };
            }
        }
    }
}

/// Merges a crate's and the workspace's declarations of a dependency.
fn dependency(own: &Table, inherited: &Value) -> Value {
    let mut merged = match inherited {
        Value::Table(table) => table.clone(),
        version => Table::from_iter([("version".to_owned(), version.clone())]),
    };
    if let Some(Value::String(path)) = merged.get_mut("path") {
        *path = path.trim_start_matches("plugin-api/").to_owned();
    }
    for (key, value) in own {
        if let (Some(Value::Array(features)), Value::Array(more)) = (merged.get_mut(key), value) {
            features.extend_from_slice(more);
        } else {
            merged.insert(key.clone(), value.clone());
        }
    }
    Value::Table(merged)
}

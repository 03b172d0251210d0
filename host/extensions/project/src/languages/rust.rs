//! Rust projects. Cargo builds them with the toolchain that their `rust-toolchain.toml` pins.

use std::env::consts::DLL_EXTENSION;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use serde::Deserialize;
use toml::{Table, Value};

use crate::{Build, Error, Language, files};

pub(super) const LANGUAGE: Language = Language {
    name: "rust",
    source: "src/lib.rs",
    test: "cargo test",
    requires: "rustup and a C linker",
    ignore: &["/target/"],
    component,
    native: Some(native),
};

const TARGET: &str = "wasm32-wasip2";

/// The manifest from which the SDK's crates inherit.
const WORKSPACE_MANIFEST: &str = include_str!("../../../../../Cargo.toml");

/// Runs rustc so that this machine's paths stay out of the artifact, where panic messages would have them. Flags
/// in Cargo's environment would replace those of the project's own configuration.
const RUSTC_WRAPPER: &str = r#"#!/bin/sh
exec ${WEIR_RUSTC_WRAPPER:+"$WEIR_RUSTC_WRAPPER"} "$@" \
    ${CARGO_MANIFEST_DIR:+"--remap-path-prefix=$CARGO_MANIFEST_DIR=$CARGO_PKG_NAME-$CARGO_PKG_VERSION"} \
    ${OUT_DIR:+"--remap-path-prefix=$OUT_DIR=$CARGO_PKG_NAME-$CARGO_PKG_VERSION/out"} \
    ${WEIR_RUST_SOURCES:+"--remap-path-prefix=$WEIR_RUST_SOURCES"}
"#;

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    ensure_toolchain(build)?;
    build.step("Compiling the component");
    cargo_build(build, &["--target", TARGET], "wasm")
}

fn native(build: &Build<'_>) -> Result<PathBuf, Error> {
    if build.probe("cargo", &["--version"]).is_none() {
        ensure_toolchain(build)?;
    }
    build.step("Compiling the native library");
    cargo_build(build, &[], DLL_EXTENSION)
}

fn ensure_toolchain(build: &Build<'_>) -> Result<(), Error> {
    // rustup downloads a pinned toolchain when it is first used.
    build.step("Preparing the Rust toolchain");
    let library = build.probe("rustc", &["--print", "target-libdir", "--target", TARGET]);
    if library.as_ref().is_some_and(|library| Path::new(library).is_dir()) {
        return Ok(());
    }
    let tool = format!("Rust {} or later with the target {TARGET}", env!("CARGO_PKG_RUST_VERSION"));
    if build.probe("rustup", &["--help"]).is_none() {
        return Err(Error::missing_tool(tool, "install rustup from https://rustup.rs"));
    }
    if library.is_none() {
        let install = format!("run `rustup toolchain install` in {}", build.dir.display());
        return Err(Error::missing_tool(tool, install));
    }
    build.step(&format!("Installing the target {TARGET}"));
    build.run(build.command("rustup").args(["target", "add", TARGET]))
}

fn cargo(build: &Build<'_>) -> Result<Command, Error> {
    let wrapper = build.scratch.join("rustc-wrapper");
    if !files::has_content(&wrapper, RUSTC_WRAPPER.as_bytes()) {
        files::write(&wrapper, RUSTC_WRAPPER.as_bytes())?;
    }
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).map_err(Error::io("write", &wrapper))?;
    let mut cargo = build.command("cargo");
    cargo.env("RUSTC_WRAPPER", wrapper);
    cargo.env("WEIR_RUSTC_WRAPPER", env::var_os("RUSTC_WRAPPER").unwrap_or_default());
    cargo.env("WEIR_RUST_SOURCES", standard_library_mapping(build).unwrap_or_default());
    Ok(cargo)
}

/// Returns `LOCAL=RELEASED` for the standard library's sources, whose local path rustc uses if `rust-src` is
/// installed.
fn standard_library_mapping(build: &Build<'_>) -> Option<String> {
    let (sysroot, version) =
        (build.probe("rustc", &["--print", "sysroot"])?, build.probe("rustc", &["-vV"])?);
    let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: "))?;
    Some(format!("{sysroot}/lib/rustlib/src/rust=/rustc/{commit}"))
}

/// Cargo's report of a compiled crate.
#[derive(Deserialize)]
struct CompilerArtifact {
    manifest_path: PathBuf,
    filenames: Vec<PathBuf>,
}

/// Runs Cargo and returns the output file that has this extension. Cargo reports the path, because its
/// configuration can move the target directory and rename the library.
fn cargo_build(build: &Build<'_>, args: &[&str], extension: &str) -> Result<PathBuf, Error> {
    let manifest = build.dir.join("Cargo.toml");
    let mut cargo = cargo(build)?;
    cargo.args(["build", "--release", "--lib", "--message-format=json-render-diagnostics"]).args(args);
    let reports = build.output(cargo.arg("--manifest-path").arg(&manifest))?;
    // The other lines report build scripts and the end of the build.
    let artifacts = reports.lines().filter_map(|line| serde_json::from_str::<CompilerArtifact>(line).ok());
    artifacts
        .filter(|artifact| artifact.manifest_path == manifest)
        .flat_map(|artifact| artifact.filenames)
        .find(|file| file.extension().is_some_and(|found| found == extension))
        .ok_or_else(|| {
            Error::Invalid(format!(
                "Cargo built no .{extension} file: set crate-type = [\"cdylib\"] under [lib] in {}",
                manifest.display()
            ))
        })
}

/// Rewrites the manifest of an SDK crate so that it builds outside weir's workspace.
pub(crate) fn standalone_manifest(manifest: &[u8]) -> Vec<u8> {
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

//! Rust projects. Cargo builds them with the toolchain that rustup selects in their directory.

mod advice;
mod cargo;
mod compiler;
mod config;
pub(crate) mod sdk;
pub(crate) mod workspace;
mod wrapper;

use std::path::{Path, PathBuf};

use self::cargo::Form;
use crate::{Build, Error, Language};

pub(super) const LANGUAGE: Language = Language {
    name: "rust",
    source: "src/lib.rs",
    test: "cargo test",
    requires: "rustup and a C linker",
    // Without the SDK, no Cargo command would work in a fresh clone.
    ignore: &["/target/", "!/.weir/sdk/"],
    component,
    native: Some(native),
};

const TARGET: &str = "wasm32-wasip2";

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    ensure_toolchain(build)?;
    build.step("Compiling the component");
    cargo::compile(build, Form::Component)
}

fn native(build: &Build<'_>) -> Result<PathBuf, Error> {
    if build.probe("cargo", &["--version"]).is_none() {
        ensure_toolchain(build)?;
    }
    build.step("Compiling the native library");
    cargo::compile(build, Form::Native)
}

/// Fails if the compiler that Cargo uses in `dir` is too old for the SDK.
pub(crate) fn check_compiler(dir: &Path) -> Result<(), Error> {
    let needed = sdk::rust_version();
    match compiler::version(dir) {
        Some(version) if version < needed => Err(Error::Invalid(format!(
            "the SDK needs Rust {needed} or later, but {} uses {version}: raise the channel in rust-toolchain.toml, or run \
             `rustup update` if there is no such file",
            dir.display()
        ))),
        _ => Ok(()),
    }
}

fn ensure_toolchain(build: &Build<'_>) -> Result<(), Error> {
    // rustup downloads a pinned toolchain when it is first used.
    build.step("Preparing the Rust toolchain");
    let library = build.probe("rustc", &["--print", "target-libdir", "--target", TARGET]);
    if library.as_ref().is_some_and(|library| Path::new(library).is_dir()) {
        return Ok(());
    }
    let tool = format!("Rust {} or later with the target {TARGET}", sdk::rust_version());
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

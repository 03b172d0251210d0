//! The built guests: the samples in `plugins/`, and the test extensions in this directory.
//!
//! The first use in a process builds them, so that plain `cargo test` works. A build script could not share the host's
//! dependencies with the native libraries, because Cargo locks them until the build ends.

use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

/// Set by the Makefile, whose targets build the guests beforehand.
const ALREADY_BUILT: &str = "GUESTS_ARE_BUILT";

/// Returns the directory of the profile that this test or benchmark was built with, such as `target/debug`.
///
/// # Panics
/// Panics if it was built with another profile than `dev` or `release`.
#[must_use]
pub fn profile() -> PathBuf {
    let test = env::current_exe().expect("the test binary has a path");
    // The layout below that directory is Cargo's own, and changes between its versions.
    let profile = test.ancestors().find(|dir| dir.ends_with("debug") || dir.ends_with("release"));
    profile.expect("the test binary is below target/debug or target/release").to_owned()
}

/// Returns Cargo's target directory.
///
/// # Panics
/// Panics where [`profile`] does.
#[must_use]
pub fn target() -> PathBuf {
    profile().parent().expect("a profile is in the target directory").to_owned()
}

/// Returns the path of a guest, such as `even.wasm` or `even.so`.
///
/// # Panics
/// Panics if the guests cannot be built, or if there is no such guest.
#[track_caller]
#[must_use]
pub fn path(file: &str) -> PathBuf {
    static BUILT: LazyLock<Result<(), String>> = LazyLock::new(build);
    if let Err(reason) = &*BUILT {
        panic!("`make guests` failed: {reason}");
    }
    let path = target().join("guests").join(file);
    assert!(path.exists(), "{} is missing; run `make guests`", path.display());
    path
}

/// Reads a guest.
///
/// # Panics
/// Panics where [`path`] does.
#[track_caller]
#[must_use]
pub fn guest(file: &str) -> Vec<u8> {
    std::fs::read(path(file)).expect("the guest is readable")
}

fn build() -> Result<(), String> {
    if env::var_os(ALREADY_BUILT).is_some() {
        return Ok(());
    }
    let mut make = Command::new("make");
    make.args(["-C", concat!(env!("CARGO_MANIFEST_DIR"), "/../.."), "guests"])
        .env("CARGO_TARGET_DIR", target());
    let output = make.output().map_err(|error| format!("cannot run GNU make: {error}"))?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

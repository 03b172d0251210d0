//! The version of the binary.
//!
//! Cargo builds a package's binary only for that package's own integration tests. This one has the same name as those in
//! `tests/`, so that `cargo test --test it` never runs them with an outdated binary.

use std::path::Path;
use std::process::Command;

#[test]
fn version_names_the_commit() {
    let output = Command::new(env!("CARGO_BIN_EXE_weir")).arg("--version").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let version = String::from_utf8(output.stdout).unwrap();
    let prefix = concat!("weir ", env!("CARGO_PKG_VERSION"), " (commit ");
    let commit = version.strip_prefix(prefix).unwrap().strip_suffix(")\n").unwrap();
    // HEAD may have moved since the build.
    match Command::new("git").args(["--git-dir=../.git", "cat-file", "-t", commit]).output() {
        Ok(found) if Path::new("../.git").exists() => assert_eq!(found.stdout, b"commit\n", "{found:?}"),
        _no_git => assert_eq!(commit, "unknown"),
    }
}

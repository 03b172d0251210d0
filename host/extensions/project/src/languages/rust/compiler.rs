//! The Rust compiler that Cargo uses in a directory.

use std::fmt;
use std::path::Path;
use std::process::{Command, Stdio};

use super::config;

/// A release of Rust, without its patch level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    /// Parses a version such as `1.100` or `1.101.0-nightly`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.').map(str::parse);
        Some(Self { major: parts.next()?.ok()?, minor: parts.next()?.ok()? })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.major, self.minor)
    }
}

/// Returns the release of the compiler, or `None` if it cannot be run. Cargo then says why.
pub(super) fn version(dir: &Path) -> Option<Version> {
    let mut rustc = Command::new(config::program(dir, "rustc").unwrap_or_else(|| "rustc".into()));
    // rustup may download the toolchain first, and reports its progress.
    let output = rustc.arg("-vV").current_dir(dir).stderr(Stdio::inherit()).output().ok()?;
    let report = String::from_utf8_lossy(&output.stdout);
    Version::parse(report.lines().find_map(|line| line.strip_prefix("release: "))?)
}

//! Finds the commit for `weir --version`.

use std::path::Path;
use std::process::Command;

/// Returns the output of a Git command, or `None` without Git or a repository. Naming the repository keeps Git
/// from finding an unrelated one above unpacked sources.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=../.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let branch = git(&["symbolic-ref", "HEAD"]);
    // A packed branch has no file, but a commit to it still extends the log.
    let names = ["HEAD", "logs/HEAD", "reftable"].into_iter().chain(branch.as_deref());
    let paths = names.filter_map(|name| git(&["rev-parse", "--git-path", name]));
    // Cargo treats a missing file as always changed.
    for path in paths.filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    let commit = git(&["rev-parse", "--short=12", "HEAD"]);
    println!("cargo::rustc-env=BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

//! Extension projects, created with `weir new` in a temporary directory outside the checkout.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::{env, fs};

use serde_json::Value;
use tempfile::TempDir;

use crate::weir::{LONG_DEADLINE, SHARED_CODE_CACHE, binary, isolated};
use crate::{target, workspace};

/// Returns the environment for building projects. They share installed tools and compiled dependencies.
///
/// # Panics
/// Panics if `PATH` is not set.
#[must_use]
pub fn environment() -> [(&'static str, OsString); 7] {
    let inherited = env::var_os("PATH").expect("PATH is set");
    let path = [target().join("tools/bin")].into_iter().chain(env::split_paths(&inherited));
    [
        ("PATH", env::join_paths(path).expect("no directory contains a colon")),
        ("WEIR_TOOLS_DIR", target().join("tools/projects").into()),
        ("CARGO_TARGET_DIR", target().join("projects").into()),
        (LONG_DEADLINE, "1".into()),
        (SHARED_CODE_CACHE, target().join("compiled").into()),
        // Optimisation would only make the tests slower.
        ("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0".into()),
        ("CARGO_PROFILE_RELEASE_LTO", "off".into()),
    ]
}

/// Returns the standard output of a command.
///
/// # Panics
/// Panics with all its output if the command failed.
#[track_caller]
pub fn succeeded(output: &Output) -> String {
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}\n--- stdout\n{stdout}\n--- stderr\n{stderr}", output.status);
    stdout.into_owned()
}

/// A project, which is deleted when dropped. Its methods panic if a step fails.
pub struct Project {
    parent: TempDir,
    name: String,
    /// The source file, relative to the project.
    pub source: String,
}

impl Project {
    /// Runs `weir new`. The name must be unique, because Rust projects share a target directory.
    #[track_caller]
    #[must_use]
    pub fn new(name: &str, language: &str, kind: &str) -> Self {
        // The space catches paths that a build does not quote.
        let parent = TempDir::with_prefix("weir projects ").expect("the directory is created");
        let mut new = isolated(binary());
        new.args(["new", name, "--lang", language, "--kind", kind, "-o", "json"]).current_dir(&parent);
        let created: Value =
            succeeded(&new.output().expect("weir starts")).parse().expect("weir prints JSON");
        let source = created["source"].as_str().and_then(|path| path.strip_prefix(&format!("{name}/")));
        Self { parent, name: name.to_owned(), source: source.expect("weir names the source").to_owned() }
    }

    /// Builds the guest in `tests/sdk/LANGUAGE/GUEST`.
    #[track_caller]
    #[must_use]
    pub fn guest(language: &str, guest: &str) -> Self {
        let project = Self::guest_sources(language, guest);
        succeeded(&project.weir(&["build", "--no-samples"]));
        project
    }

    /// Creates the project of that guest without building it.
    #[track_caller]
    #[must_use]
    pub fn guest_sources(language: &str, guest: &str) -> Self {
        let kind = if guest == "lister" { "lister" } else { "filter" };
        let project = Self::new(&format!("sdk-{guest}"), language, kind);
        let source = workspace().join(format!("tests/sdk/{language}/{guest}/."));
        succeeded(&project.command("cp").arg("-R").arg(source).arg(".").output().expect("cp starts"));
        project
    }

    /// Returns the path of a file in the project.
    #[must_use]
    pub fn path(&self, file: &str) -> PathBuf {
        self.parent.path().join(&self.name).join(file)
    }

    /// Returns the path of the built artifact with this file extension.
    #[must_use]
    pub fn artifact(&self, extension: &str) -> String {
        self.path(&format!("dist/{}.{extension}", self.name)).display().to_string()
    }

    /// Returns a command that runs in the project's directory.
    #[must_use]
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = isolated(program.as_ref());
        // Cargo sets this variable for the tests, and it would override the project's own toolchain file.
        command.current_dir(self.path("")).envs(environment()).env_remove("RUSTUP_TOOLCHAIN");
        command
    }

    /// Runs a weir command that needs no server.
    #[must_use]
    pub fn weir(&self, arguments: &[&str]) -> Output {
        self.command(binary()).args(arguments).output().expect("weir starts")
    }

    /// Runs the unit test as the project's README describes it.
    #[must_use]
    pub fn unit_test(&self) -> Output {
        let readme = fs::read_to_string(self.path("README.md")).expect("the project has a README");
        let (_, section) = readme.split_once("## Unit test\n\n```sh\n").expect("the README has the section");
        let (script, _) = section.split_once("```").expect("the block ends");
        self.command("sh").args(["-ec", script]).output().expect("the shell starts")
    }

    /// Runs `weir try` on `messages.jsonl`, whose expectations must hold, and returns its result lines.
    #[track_caller]
    #[must_use]
    pub fn try_artifact(&self, extension: &str, config: &Value) -> Vec<Value> {
        self.try_artifact_with(extension, config, &[])
    }

    /// Like [`try_artifact`](Self::try_artifact), with further arguments.
    pub fn try_artifact_with(&self, extension: &str, config: &Value, arguments: &[&str]) -> Vec<Value> {
        let mut command = self.command(binary());
        command.args(["try", &self.artifact(extension), "--input", "messages.jsonl", "-o", "json"]);
        command.args(["--config", &config.to_string()]).args(arguments);
        let printed = succeeded(&command.output().expect("weir starts"));
        printed.lines().map(|line| serde_json::from_str(line).expect("each line is JSON")).collect()
    }
}

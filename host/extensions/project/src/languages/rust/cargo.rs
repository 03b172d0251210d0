//! The Cargo commands of a build.
//!
//! They use `weir` within Cargo's own directory. Cargo does not know what the [wrapper] changes, so in the same
//! directory it would reuse crates that a plain `cargo build` has compiled.

use std::env::consts::DLL_EXTENSION;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use super::{TARGET, advice, wrapper};
use crate::{Build, Error, files};

/// The SDK catches the panics of a native library. A component always aborts.
const PROFILE: [&str; 2] = ["--release", "--config=profile.release.panic='unwind'"];

/// Tells backup programs to skip a directory. Cargo writes it only if it creates the directory itself.
const CACHE_TAG: &[u8] = b"Signature: 8a477f597d28d172789f06886806bc55\n";

/// What Cargo compiles a project to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Component,
    Native,
}

impl Form {
    /// Returns the value of `--target`. Without one, `build.target` would apply.
    fn target(self) -> &'static str {
        match self {
            Self::Component => TARGET,
            Self::Native => "host-tuple",
        }
    }

    fn extension(self) -> &'static str {
        match self {
            Self::Component => "wasm",
            Self::Native => DLL_EXTENSION,
        }
    }
}

/// Cargo's report of a compiled crate.
#[derive(Deserialize)]
struct CompilerArtifact {
    manifest_path: PathBuf,
    filenames: Vec<PathBuf>,
}

/// Cargo's description of a workspace.
#[derive(Deserialize)]
pub(super) struct Metadata {
    pub(super) packages: Vec<Member>,
    /// The directory of Cargo's intermediate files.
    build_directory: PathBuf,
}

#[derive(Deserialize)]
pub(super) struct Member {
    name: String,
    pub(super) manifest_path: PathBuf,
    pub(super) rust_version: Option<String>,
}

impl Metadata {
    /// Loads the workspace of the manifest in `dir`, without resolving its dependencies.
    pub(super) fn load(dir: &Path) -> Result<Self, Error> {
        let mut cargo = Command::new("cargo");
        cargo.args(["metadata", "--no-deps", "--format-version=1", "--manifest-path=Cargo.toml"]);
        let output = cargo.current_dir(dir).output().map_err(Error::io("run", "cargo"))?;
        if !output.status.success() {
            let cause = String::from_utf8_lossy(&output.stderr);
            return Err(Error::Invalid(format!(
                "Cargo cannot load {}: {}",
                dir.display(),
                Vec::from_iter(cause.split_whitespace()).join(" ")
            )));
        }
        serde_json::from_slice(&output.stdout)
            .map_err(|error| Error::Invalid(format!("cannot read the output of cargo metadata: {error}")))
    }

    /// Returns a command that writes only to weir's subdirectory.
    fn cargo(&self, build: &Build<'_>) -> Command {
        let mut cargo = build.command("cargo");
        cargo.envs(
            ["CARGO_TARGET_DIR", "CARGO_BUILD_BUILD_DIR"]
                .map(|name| (name, self.build_directory.join("weir"))),
        );
        cargo
    }
}

/// Runs Cargo and returns the artifact. Cargo reports the path, because its configuration can move the target
/// directory and rename the library.
pub(super) fn compile(build: &Build<'_>, form: Form) -> Result<PathBuf, Error> {
    let metadata = Metadata::load(build.dir)?;
    if build.cache_lock.get().is_none() {
        let lock = claim_build_directory(build, &metadata)?;
        build.cache_lock.get_or_init(|| lock);
    }
    let (manifest, extension) = (build.dir.join("Cargo.toml"), form.extension());
    let mut cargo = metadata.cargo(build);
    wrapper::install(build, &mut cargo)?;
    // An incremental build depends on the ones before it.
    cargo.env("CARGO_INCREMENTAL", "0");
    if io::stderr().is_terminal() && std::env::var_os("CARGO_TERM_COLOR").is_none() {
        cargo.env("CARGO_TERM_COLOR", "always");
    }
    cargo.args(["build", "--lib", "--message-format=json-render-diagnostics"]);
    cargo.arg("--target").arg(form.target());
    cargo.args(PROFILE).arg("--manifest-path").arg(&manifest);
    if build.is_debug {
        build.step("This is a debug build, which is slow; build again without --debug before you deploy");
        // Other crates stay optimized, so that deadlines are still met.
        let unoptimized =
            |member: &Member| format!("--config=profile.release.package.{}.opt-level=0", member.name);
        cargo.arg("--config=profile.release.lto=false").args(metadata.packages.iter().map(unoptimized));
    }
    let reports = build.output_or_advice(&mut cargo, |diagnostics| advice::find(diagnostics, form))?;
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

/// Locks weir's subdirectory, and removes the members that another checkout has compiled into it. Cargo tells
/// checkouts apart only by file times, so it would take the newer one's output for this one's.
fn claim_build_directory(build: &Build<'_>, metadata: &Metadata) -> Result<File, Error> {
    let own = metadata.build_directory.join("weir");
    for directory in [&metadata.build_directory, &own] {
        if !directory.exists() {
            files::write(&directory.join("CACHEDIR.TAG"), CACHE_TAG)?;
        }
    }
    let origins = own.join("origins");
    let lock = build.lock(&origins.with_extension("lock"))?;

    let mut foreign = Vec::new();
    for member in &metadata.packages {
        let origin = member.manifest_path.as_os_str().as_encoded_bytes();
        if fs::read(origins.join(&member.name)).is_ok_and(|found| found != origin) {
            foreign.push(format!("--package={}", member.name));
        }
    }
    if !foreign.is_empty() {
        let mut cargo = metadata.cargo(build);
        cargo.args(["clean", "--quiet"]).args(PROFILE).args(foreign);
        for form in [Form::Component, Form::Native] {
            cargo.arg("--target").arg(form.target());
        }
        build.run(&mut cargo)?;
    }
    for member in &metadata.packages {
        files::write(&origins.join(&member.name), member.manifest_path.as_os_str().as_encoded_bytes())?;
    }
    Ok(lock)
}

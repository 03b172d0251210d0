//! Creating and building a project.

use std::cell::{OnceCell, RefCell};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::build::TOOLS_DIR;
use crate::files::{self, Tree};
use crate::languages::rust;
use crate::languages::rust::workspace::Workspace;
use crate::{Build, Error, Manifest, WIT, embedded, samples};

pub(crate) const SDK_DIR: &str = ".weir/sdk";
const WIT_DIR: &str = ".weir/wit";
const SCRATCH_DIR: &str = ".weir/build";

/// Leaves only the SDK to be committed from a workspace's `.weir`.
const WORKSPACE_IGNORE: &[u8] = b"/*\n!/.gitignore\n!/sdk/\n";

/// Options of [`build`].
#[derive(Debug, Default)]
pub struct BuildOptions {
    /// Whether to build a native library as well as the component.
    pub native: bool,
    /// Whether to leave a Rust project's own code unoptimized, so that a backtrace has all its functions.
    pub debug: bool,
    /// Where to install build tools, instead of inside the project.
    pub tools_dir: Option<PathBuf>,
    /// The `weir` binary that runs the project's sample messages. Without it, they are not run.
    pub sample_runner: Option<PathBuf>,
    /// The arguments of `weir try` that [`Manifest::samples`] stands for.
    pub sample_arguments: Vec<String>,
    /// Whether a warning fails the build.
    pub strict: bool,
}

/// The files that a build wrote.
#[derive(Debug, serde::Serialize)]
pub struct Artifacts {
    /// The component. A native build has none if it does not compile or fails the samples.
    pub component: Option<PathBuf>,
    /// The native library, if it was requested.
    pub native: Option<PathBuf>,
    /// What would have failed a strict build.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Writes a new project into `dir`. Returns the root of the Cargo workspace that it has joined, if any, and tells
/// `report` about any other effect on a workspace.
///
/// # Errors
/// Fails without a change if the directory contains more than a Git repository, if the language does not support
/// the kind, or if Cargo could not load the workspace with the project, or its Rust is too old for the SDK.
pub fn create(dir: &Path, manifest: &Manifest, report: &dyn Fn(&str)) -> Result<Option<PathBuf>, Error> {
    let template = embedded::template(manifest)?;
    let is_empty = match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == ".git")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(Error::io("create a project in", dir)(error)),
    };
    if !is_empty {
        return Err(Error::Invalid(format!("{} is not empty: name a new directory", dir.display())));
    }
    let absolute = std::path::absolute(dir).map_err(Error::io("open", dir))?;
    let mut created = Vec::from_iter(files::first_missing(&absolute));
    write_project(dir, manifest, template, &mut created, report)
        .or_else(|error| created.iter().try_for_each(|path| files::remove(path)).and(Err(error)))
}

/// Writes a project, and notes in `created` what to remove after a failure.
fn write_project(
    dir: &Path,
    manifest: &Manifest,
    mut template: Tree,
    created: &mut Vec<PathBuf>,
    report: &dyn Fn(&str),
) -> Result<Option<PathBuf>, Error> {
    let dir = existing_dir(dir)?;
    let workspace = if manifest.language.is_rust() { Workspace::around(&dir)? } else { None };
    if let Some(workspace) = &workspace {
        workspace.check_compiler(&dir)?;
        workspace.adapt(&mut template);
        created.extend(files::first_missing(&workspace.root.join(SDK_DIR)));
    }
    let paths = template.keys().map(PathBuf::as_path).chain([Path::new(SDK_DIR)]);
    created.extend(paths.filter_map(|path| files::first_missing(&dir.join(path))));
    files::write_tree(&dir, &template)?;
    refresh_sdk(&dir, manifest, report)?;
    let Some(workspace) = workspace else {
        // A Cargo manifest that cannot be read is no reason to refuse a project in another language.
        let around = Workspace::around(&dir).ok().flatten().filter(|_| !manifest.language.is_rust());
        return around.map_or(Ok(()), |workspace| workspace.keep_out(&dir, report)).map(|()| None);
    };
    let root = workspace.root.clone();
    workspace.add_member(&dir, report)?;
    Ok(Some(root))
}

/// Builds the project in `dir` into its `dist` directory, and reports each step to `progress`. The tools that
/// it runs write to standard error. A form that this build does not write is removed from `dist`.
///
/// # Errors
/// Fails if the manifest is not valid, a tool is missing, the source does not compile, or a strict build has a
/// warning. The artifacts then keep their previous content.
pub fn build(dir: &Path, options: &BuildOptions, progress: &dyn Fn(&str)) -> Result<Artifacts, Error> {
    let manifest = Manifest::read(dir)?;
    let language = manifest.language;
    if options.native && language.native.is_none() {
        let name = language.name;
        return Err(Error::Invalid(format!(
            "a {name} project has no native form: build it without --native"
        )));
    }
    if options.debug && !language.is_rust() {
        let name = language.name;
        return Err(Error::Invalid(format!("a {name} project has no debug build: build it without --debug")));
    }

    let absolute = existing_dir(dir)?;
    let build = Build {
        manifest: &manifest,
        dir: &absolute,
        sdk: absolute.join(SDK_DIR),
        wit: absolute.join(WIT_DIR),
        scratch: existing_dir(&absolute.join(SCRATCH_DIR))?,
        tools: existing_dir(options.tools_dir.as_ref().unwrap_or(&absolute.join(TOOLS_DIR)))?,
        is_debug: options.debug,
        progress,
        warnings: RefCell::default(),
        cache_lock: OnceCell::new(),
    };
    let _lock = build.lock(&absolute.join(".weir/lock"))?;
    if language.is_rust() {
        // An older compiler may still build with the project's present SDK.
        rust::check_compiler(&absolute)?;
    }
    refresh_sdk(&absolute, &manifest, progress)?;

    let check = |artifact: &Path| match &options.sample_runner {
        Some(weir) => samples::check(&build, weir, &options.sample_arguments, artifact),
        None => Ok(Vec::new()),
    };
    let native = language.native.filter(|_| options.native);
    let required = native.unwrap_or(language.component)(&build)?;
    check(&required)?.into_iter().for_each(|problem| build.warn(problem));
    let warnings = build.warnings.take();
    if options.strict && !warnings.is_empty() {
        return Err(Error::Strict(warnings));
    }
    let (component, native) = match native {
        Some(_) => (optional_component(&build, check)?, Some(required)),
        None => (Some(required), None),
    };

    let stem = dir.join("dist").join(&manifest.name);
    let component = publish(&build, component.as_deref(), stem.with_extension("wasm"))?;
    let native = publish(&build, native.as_deref(), stem.with_extension("so"))?;
    Ok(Artifacts { component, native, warnings })
}

/// Returns the component of a native build, unless it does not compile or `check` finds a problem.
fn optional_component(
    build: &Build<'_>,
    check: impl FnOnce(&Path) -> Result<Vec<String>, Error>,
) -> Result<Option<PathBuf>, Error> {
    let reason = match (build.manifest.language.component)(build) {
        Ok(component) => {
            let problems = check(&component)?;
            if problems.is_empty() {
                return Ok(Some(component));
            }
            format!("fails the samples:\n  {}", problems.join("\n  "))
        }
        Err(error) => format!("cannot be built: {error}"),
    };
    build.step(&format!("Building only the native library, because the component {reason}"));
    Ok(None)
}

/// Copies an artifact to `path`. Without one, it removes the file of an earlier build.
fn publish(build: &Build<'_>, artifact: Option<&Path>, path: PathBuf) -> Result<Option<PathBuf>, Error> {
    if let Some(artifact) = artifact {
        files::replace(&path, &files::read(artifact)?)?;
        return Ok(Some(path));
    }
    if path.exists() {
        build.step(&format!("Removing {}, which is from an earlier build", path.display()));
        files::remove(&path)?;
    }
    Ok(None)
}

/// Creates a directory if necessary, and returns its canonical path.
fn existing_dir(path: &Path) -> Result<PathBuf, Error> {
    files::create_dir(path)?;
    path.canonicalize().map_err(Error::io("open", path))
}

/// Makes the copies of the SDK and the contract equal to this binary's, for the project in a canonical directory.
pub(crate) fn refresh_sdk(dir: &Path, manifest: &Manifest, progress: &dyn Fn(&str)) -> Result<(), Error> {
    files::mirror(&dir.join(WIT_DIR), &Tree::from([("weir.wit".into(), WIT.into())]))?;
    let workspace = if manifest.language.is_rust() { Workspace::providing_sdk(dir)? } else { None };
    let sdk = match workspace {
        None => dir.join(SDK_DIR),
        Some(workspace) if workspace.has_own_sdk() => {
            let ignore = workspace.root.join(".weir/.gitignore");
            if !ignore.exists() {
                files::write(&ignore, WORKSPACE_IGNORE)?;
            }
            workspace.root.join(SDK_DIR)
        }
        Some(_) => return Ok(()),
    };
    let _lock = files::lock(&sdk.with_extension("lock"), || progress("Waiting for another build"))?;
    let existed = sdk.exists();
    if files::mirror(&sdk, &embedded::sdk(manifest.language))? && existed {
        progress(&format!("Updated the SDK in {}", sdk.display()));
    }
    Ok(())
}

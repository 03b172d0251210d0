//! Creating and building a project.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::build::TOOLS_DIR;
use crate::files::{self, Tree};
use crate::{Build, Error, Manifest, WIT, embedded, samples};

const SDK_DIR: &str = ".weir/sdk";
const WIT_DIR: &str = ".weir/wit";
const SCRATCH_DIR: &str = ".weir/build";

/// Options of [`build`].
#[derive(Debug, Default)]
pub struct BuildOptions {
    /// Whether to build a native library as well as the component.
    pub native: bool,
    /// Where to install build tools, instead of inside the project.
    pub tools_dir: Option<PathBuf>,
    /// The `weir` binary that runs the project's sample messages. Without it, they are not run.
    pub sample_runner: Option<PathBuf>,
    /// Whether a warning fails the build.
    pub strict: bool,
}

/// The files that a build wrote.
#[derive(Debug, serde::Serialize)]
pub struct Artifacts {
    /// The component. A native build has none if its source compiles only for this system.
    pub component: Option<PathBuf>,
    /// The native library, if it was requested.
    pub native: Option<PathBuf>,
    /// What would have failed a strict build.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Writes a new project into `dir`.
///
/// # Errors
/// Fails without writing anything if the directory contains more than a Git repository, or if the language
/// does not support the kind.
pub fn create(dir: &Path, manifest: &Manifest) -> Result<(), Error> {
    let template = embedded::template(manifest)?;
    let is_empty = match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == ".git")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(Error::io("create a project in", dir)(error)),
    };
    if !is_empty {
        return Err(Error::Invalid(format!("{} is not empty: name a new directory", dir.display())));
    }
    files::write_tree(dir, &template)?;
    refresh_sdk(dir, manifest)
}

/// Builds the project in `dir` into its `dist` directory, and reports each step to `progress`. The tools that
/// it runs write to standard error.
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

    let absolute = existing_dir(dir)?;
    let build = Build {
        manifest: &manifest,
        dir: &absolute,
        sdk: absolute.join(SDK_DIR),
        wit: absolute.join(WIT_DIR),
        scratch: existing_dir(&absolute.join(SCRATCH_DIR))?,
        tools: existing_dir(options.tools_dir.as_ref().unwrap_or(&absolute.join(TOOLS_DIR)))?,
        progress,
        warnings: RefCell::default(),
    };
    let _lock = build.lock(&absolute.join(".weir/lock"))?;
    refresh_sdk(dir, &manifest)?;

    let native = language.native.filter(|_| options.native).map(|compile| compile(&build)).transpose()?;
    let component = match (language.component)(&build) {
        Err(error) if native.is_some() => {
            build.step(&format!(
                "Building only the native library, because the component cannot be built: {error}"
            ));
            None
        }
        component => Some(component?),
    };
    if let Some((weir, artifact)) = options.sample_runner.as_ref().zip(native.as_ref().or(component.as_ref()))
    {
        samples::check(&build, weir, artifact)?;
    }
    let warnings = build.warnings.take();
    if options.strict && !warnings.is_empty() {
        return Err(Error::Strict(warnings));
    }

    let publish = |compiled: PathBuf, extension: &str| {
        let path = dir.join("dist").join(&manifest.name).with_extension(extension);
        files::replace(&path, &files::read(&compiled)?).map(|()| path)
    };
    let component = component.map(|component| publish(component, "wasm")).transpose()?;
    let native = native.map(|library| publish(library, "so")).transpose()?;
    Ok(Artifacts { component, native, warnings })
}

/// Creates a directory if necessary, and returns its canonical path.
fn existing_dir(path: &Path) -> Result<PathBuf, Error> {
    files::create_dir(path)?;
    path.canonicalize().map_err(Error::io("open", path))
}

/// Makes the project's copies of the SDK and the contract equal to this binary's.
pub(crate) fn refresh_sdk(dir: &Path, manifest: &Manifest) -> Result<(), Error> {
    files::mirror(&dir.join(SDK_DIR), &embedded::sdk(manifest.language))?;
    files::mirror(&dir.join(WIT_DIR), &Tree::from([("weir.wit".into(), WIT.into())]))
}

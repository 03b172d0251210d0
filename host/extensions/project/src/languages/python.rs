//! Python: componentize-py imports the project into CPython and takes a snapshot of the interpreter.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use crate::snapshots::{Inputs, reuse_or_compile};
use crate::{Build, Error, Language, files};

const COMPONENTIZE_PY: &str = "0.26.0";

/// The source of the time zone database. The package tzdata has "slim" files, which dateutil 2 misreads.
const PYTZ: &str = "2026.6";

/// The database within the tools' directory.
const ZONES_DIR: &str = "zones/pytz/zoneinfo";

/// The version of Python that this version of componentize-py embeds.
const GUEST_PYTHON: &str = "3.15";

/// The oldest minor version of Python 3 that runs the tools and a project's unit test.
const MIN_PYTHON: u32 = 14;

const INSTALL: &str = "install it as `python3`, from your distribution or https://www.python.org/downloads";

pub(super) const LANGUAGE: Language = Language {
    name: "python",
    source: "{{kind}}.py",
    test: "PYTHONPATH=.weir/sdk:.weir/build/packages python3 -m unittest",
    requires: "Python 3.14 or later, with venv",
    ignore: &["__pycache__/"],
    component,
    native: None,
};

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    let versions = format!("{COMPONENTIZE_PY}+pytz-{PYTZ}");
    let environment = build.tool("componentize-py", &versions, |dir| install_tools(build, dir))?;
    let packages = install_requirements(build, &environment)?;
    let installed = installed_versions(&packages).map_err(Error::io("list", &packages))?;
    if !installed.is_empty() {
        build.step(&format!("Using {}", installed.join(", ")));
    }

    let kind = build.manifest.kind.name();
    // Python would take cached bytecode for current if a file changed within a second and kept its size.
    let entry = format!(
        "import sys\nsys.dont_write_bytecode = True\n\
         from weir._component import load\nload({kind:?})\n"
    );
    let entry_file = build.scratch.join("weir_entry.py");
    files::write(&entry_file, entry.as_bytes())?;

    // Top-level code can read any file of the project.
    let mut inputs = Inputs::new(build, &versions);
    for path in [build.dir, &packages, &entry_file] {
        inputs.add(path, &|entry| is_generated(build, entry));
    }
    reuse_or_compile(build, &inputs, |output| {
        build.step(&format!("Compiling {kind}.py"));
        let python = |script: &str| {
            let mut command = build.command(environment.join("bin/python"));
            command.arg("-I").arg(build.sdk.join(script));
            command
        };
        build.run(python("check_imports.py").arg(format!("{kind}.py")).args([&build.sdk, &packages]))?;
        let mut command = python("componentize.py");
        // Without a virtual environment, the packages of this machine's Python would be importable.
        command.env("VIRTUAL_ENV", &environment);
        // The default, `wit`, could hide a module of the project.
        command.args(["--bindings-module", "wit_world"]);
        command.args(["--quiet", "--world", build.manifest.kind.world(), "--wit-path"]).arg(&build.wit);
        command.args(["componentize", "weir_entry", "--output"]).arg(output);
        // The SDK finds the project and the time zones by their positions.
        for path in [build.dir, &build.sdk, &packages, &build.scratch, &environment.join(ZONES_DIR)] {
            command.arg("--python-path").arg(path);
        }
        build.run(&mut command)?;
        build.run(python("remove_init_imports.py").arg(output))
    })
}

/// Returns whether Git, weir, Python or a Python tool wrote this file or directory.
fn is_generated(build: &Build<'_>, path: &Path) -> bool {
    let is_directory_of_tool = || ["CACHEDIR.TAG", "pyvenv.cfg"].iter().any(|file| path.join(file).exists());
    [".git", ".weir", ".coverage", "__pycache__"].iter().any(|name| path.ends_with(name))
        || path == build.dir.join("dist")
        || path == build.tools
        || is_directory_of_tool()
}

fn check_python(build: &Build<'_>) -> Result<(), Error> {
    let missing = |install: String| Error::missing_tool(LANGUAGE.requires, install);
    let version = build.probe("python3", &["--version"]).ok_or_else(|| missing(INSTALL.into()))?;
    if version.split('.').nth(1).and_then(|minor| minor.parse().ok()) < Some(MIN_PYTHON) {
        return Err(missing(format!("found {version}; {INSTALL}")));
    }
    if build.probe("python3", &["-I", "-c", "import ensurepip, venv"]).is_none() {
        return Err(missing(format!("{version} lacks venv; on Debian or Ubuntu, install python3-venv")));
    }
    Ok(())
}

fn install_tools(build: &Build<'_>, environment: &Path) -> Result<(), Error> {
    check_python(build)?;
    build.run(build.command("python3").args(["-I", "-m", "venv"]).arg(environment))?;
    build.run(pip_install(build, environment).arg(format!("componentize-py=={COMPONENTIZE_PY}")))?;
    let mut pip = pip_install(build, environment);
    build.run(pip.arg(format!("pytz=={PYTZ}")).arg("--target").arg(environment.join("zones")))
}

/// Installs the project's `requirements.txt` if it or a file that it names has changed, and returns the packages' directory.
fn install_requirements(build: &Build<'_>, environment: &Path) -> Result<PathBuf, Error> {
    let (file, packages) = (build.dir.join("requirements.txt"), build.scratch.join("packages"));
    let requirements = if file.exists() { files::read(&file)? } else { Vec::new() };
    let installed = packages.join(".requirements");
    let mut state = requirements.clone();
    for path in local_requirements(&file) {
        let mut inputs = Inputs::default();
        // pip builds a local package in place.
        let is_from_pip = |entry: &Path| {
            entry == path.join("build") || entry.extension().is_some_and(|extension| extension == "egg-info")
        };
        inputs.add(&path, &|entry| is_generated(build, entry) || is_from_pip(entry));
        state.extend(inputs.fingerprint().into_bytes());
    }
    if files::has_content(&installed, &state) {
        return Ok(packages);
    }
    files::remove(&packages)?;
    files::create_dir(&packages)?;
    let is_requirement = |line: &str| line.trim_start().starts_with(|first| first != '#');
    if files::searchable(&requirements).lines().any(is_requirement) {
        build.step(
            "Installing requirements.txt (only pure Python wheels can be used, so versions may be older)",
        );
        let mut pip = pip_install(build, environment);
        pip.args(["--platform=any", "--no-compile", "--python-version", GUEST_PYTHON]);
        build.run(pip.arg("--requirement").arg(&file).arg("--target").arg(&packages))?;
    }
    files::write(&installed, &state)?;
    Ok(packages)
}

/// Returns the packages that pip has put into a directory, sorted, as `NAME==VERSION`.
fn installed_versions(packages: &Path) -> io::Result<Vec<String>> {
    let mut versions = Vec::new();
    for entry in fs::read_dir(packages)? {
        let directory = entry?.file_name().display().to_string();
        if let Some((name, version)) =
            directory.strip_suffix(".dist-info").and_then(|stem| stem.rsplit_once('-'))
        {
            versions.push(format!("{name}=={version}"));
        }
    }
    versions.sort_by_key(|version| version.to_lowercase());
    Ok(versions)
}

/// Returns the files and directories that a requirements file names, directly or through another such file.
fn local_requirements(file: &Path) -> Vec<PathBuf> {
    let (mut found, mut unread) = (Vec::new(), vec![file.to_owned()]);
    while let Some(file) = unread.pop() {
        // pip reports a file that it cannot read.
        let text = weir_text::read(&file).unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split('#').next());
        let words = lines.flat_map(|line| line.split([' ', '\t', '=', '[']));
        // To pip, any other word is the name of a package.
        let names =
            words.filter(|word| word.contains(['.', '/'])).map(|word| word.trim_start_matches("file:"));
        for path in names.filter_map(|name| file.parent()?.join(name).canonicalize().ok()) {
            if found.contains(&path) {
                continue;
            }
            if path.is_file() && path.extension().is_none_or(|extension| extension != "whl") {
                unread.push(path.clone());
            }
            found.push(path);
        }
    }
    found
}

fn pip_install(build: &Build<'_>, environment: &Path) -> Command {
    let mut command = build.command(environment.join("bin/pip"));
    command.args(["install", "--quiet", "--disable-pip-version-check", "--only-binary=:all:"]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Source: what `pip install --target` writes for pydantic and PyJWT.
    #[test]
    fn installed_packages_are_listed_as_requirements() {
        let dir = tempfile::tempdir().unwrap();
        for name in [
            "typing_extensions-4.15.0.dist-info",
            "PyJWT-2.10.1.dist-info",
            "jwt",
            "pydantic-1.10.26.dist-info",
        ] {
            files::create_dir(&dir.path().join(name)).unwrap();
        }
        let expected = ["pydantic==1.10.26", "PyJWT==2.10.1", "typing_extensions==4.15.0"];
        assert_eq!(installed_versions(dir.path()).unwrap(), expected);
    }

    #[test]
    fn requirements_name_local_files_through_other_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().canonicalize().unwrap().join(name);
        for (name, text) in [
            (
                "requirements.txt",
                "six==1.17.0  # see ./notes.md\r\n--requirement=more/base.txt\n./shared[fast]\n",
            ),
            ("more/base.txt", "-r base.txt\n../a-1-py3-none-any.whl\nb @ https://example.com/b.whl\n"),
            ("a-1-py3-none-any.whl", "./notes.md"),
            ("shared/pyproject.toml", ""),
            ("six/__init__.py", ""),
            ("notes.md", ""),
        ] {
            files::write(&path(name), text.as_bytes()).unwrap();
        }
        let expected = ["more/base.txt", "shared", "a-1-py3-none-any.whl"].map(path);
        assert_eq!(local_requirements(&path("requirements.txt")), expected);
    }
}

//! Python: componentize-py imports the project into CPython and takes a snapshot of the interpreter.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Build, Error, Kind, Language, files};

const COMPONENTIZE_PY: &str = "0.25.1";

/// The version of Python that this version of componentize-py embeds.
const GUEST_PYTHON: &str = "3.14";

pub(super) const LANGUAGE: Language = Language {
    name: "python",
    source: "{{kind}}.py",
    test: "PYTHONPATH=.weir/sdk:.weir/build/packages python3 -m unittest",
    requires: "Python 3.11 or later, with venv",
    ignore: &["__pycache__/"],
    component,
    native: None,
};

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    let environment = build.tool("componentize-py", COMPONENTIZE_PY, |dir| install_tools(build, dir))?;
    let packages = install_requirements(build, &environment)?;

    let kind = build.kind.name();
    let export = match build.kind {
        Kind::Filter => "Filter",
        Kind::Lister => "Lister",
    };
    let entry = format!("from weir._component import {export}, Meta, load\nload({kind:?})\n");
    files::write(&build.scratch.join("weir_entry.py"), entry.as_bytes())?;

    build.step(&format!("Compiling {kind}.py"));
    let output = build.scratch.join("component.wasm");
    let mut command = build.command(environment.join("bin/python"));
    command.arg("-I").arg(build.sdk.join("componentize.py"));
    // Without a virtual environment, the packages of this machine's Python would be importable.
    command.env("VIRTUAL_ENV", &environment);
    command.args(["--quiet", "--world", build.kind.world(), "--wit-path"]).arg(&build.wit);
    command.args(["componentize", "weir_entry", "--output"]).arg(&output);
    // The SDK expects the project to be first.
    for path in [build.dir, &build.sdk, &packages, &build.scratch] {
        command.arg("--python-path").arg(path);
    }
    build.run(&mut command)?;
    Ok(output)
}

fn install_tools(build: &Build<'_>, environment: &Path) -> Result<(), Error> {
    let check = "import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 11))";
    if build.probe("python3", &["-I", "-c", check]).is_none() {
        return Err(Error::missing_tool(
            LANGUAGE.requires,
            "install it as `python3`, on Debian or Ubuntu with `apt-get install python3 python3-venv`",
        ));
    }
    build.run(build.command("python3").args(["-I", "-m", "venv"]).arg(environment))?;
    build.run(pip_install(build, environment).arg(format!("componentize-py=={COMPONENTIZE_PY}")))
}

/// Installs the project's `requirements.txt` if it has changed, and returns the packages' directory.
fn install_requirements(build: &Build<'_>, environment: &Path) -> Result<PathBuf, Error> {
    let (file, packages) = (build.dir.join("requirements.txt"), build.scratch.join("packages"));
    let requirements = if file.exists() { files::read(&file)? } else { Vec::new() };
    let installed = packages.join(".requirements");
    if files::has_content(&installed, &requirements) {
        return Ok(packages);
    }
    files::remove(&packages)?;
    files::create_dir(&packages)?;
    if !requirements.is_empty() {
        build.step("Installing requirements.txt (only packages with pure Python wheels can be used)");
        let mut pip = pip_install(build, environment);
        pip.args(["--platform=any", "--no-compile", "--python-version", GUEST_PYTHON]);
        build.run(pip.arg("--requirement").arg(&file).arg("--target").arg(&packages))?;
    }
    files::write(&installed, &requirements)?;
    Ok(packages)
}

fn pip_install(build: &Build<'_>, environment: &Path) -> Command {
    let mut command = build.command(environment.join("bin/pip"));
    command.args(["install", "--quiet", "--disable-pip-version-check", "--only-binary=:all:"]);
    command
}

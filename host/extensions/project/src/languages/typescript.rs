//! TypeScript: the SDK's scripts bundle the project with esbuild and embed it in QuickJS. tsc checks its types.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::snapshots::{Inputs, reuse_or_compile};
use crate::{Build, Error, Language, files};

/// The packages that determine the component: the compilers, and the libraries behind the globals that QuickJS
/// lacks, with their dependencies.
const COMPILERS: [&str; 2] = ["componentize-qjs@0.5.0", "esbuild@0.28.2"];
const GLOBALS: [&str; 6] = [
    "whatwg-url@17.3.2",
    "core-js@3.52.0",
    "@exodus/bytes@1.16.0",
    "punycode@2.3.1",
    "tr46@7.0.0",
    "webidl-conversions@8.0.1",
];

/// The versions that a new project's unit test uses.
const TYPE_CHECKER: [&str; 2] = ["typescript@7.1.2", "@types/node@26.6.13"];

const MIN_NODE: u32 = 26;

const INSTALL: &str = "install it from https://nodejs.org/en/download";

/// The compiler options of a project that has no `tsconfig.json`.
const DEFAULT_TSCONFIG: &[u8] = include_bytes!("../../templates/typescript/common/tsconfig.json");

pub(super) const LANGUAGE: Language = Language {
    name: "typescript",
    source: "{{kind}}.ts",
    test: "npm install && npm test",
    requires: "Node.js 26 or later, with npm",
    ignore: &["/node_modules/"],
    component,
    native: None,
};

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    let version = build.probe("node", &["--version"]).ok_or_else(missing_node)?;
    let major = version.trim_start_matches('v').split('.').next().and_then(|major| major.parse().ok());
    if major < Some(MIN_NODE) {
        return Err(Error::missing_tool(LANGUAGE.requires, format!("found {version}; {INSTALL}")));
    }
    let (compilers, globals) = (install(build, &COMPILERS)?, install(build, &GLOBALS)?);
    let node = |script: &str| {
        let mut command = build.command("node");
        command.arg(build.sdk.join(script)).arg(&compilers).arg(build.manifest.kind.name());
        command
    };

    build.step(&format!("Compiling {}", build.manifest.source()));
    let bundle = build.scratch.join("bundle.js");
    build.run(node("bundle.js").args([&globals, &bundle]))?;
    let mut inputs = Inputs::new(build, &COMPILERS.join(" "));
    inputs.add(&bundle, &|_| false);
    let component = reuse_or_compile(build, &inputs, |output| {
        build.run(node("componentize.js").args([&bundle, &build.wit]).arg(output))
    })?;
    check_types(build)?;
    Ok(component)
}

/// Warns about type errors in the extension and what it imports. Unit tests are left to `npm test`.
fn check_types(build: &Build<'_>) -> Result<(), Error> {
    let modules = install(build, &TYPE_CHECKER)?.join("node_modules");
    build.step("Checking types");
    let mut base = build.dir.join("tsconfig.json");
    if !base.exists() {
        base = build.scratch.join("tsconfig.default.json");
        let relocated = String::from_utf8_lossy(DEFAULT_TSCONFIG).replace("./.weir/", "../");
        files::write(&base, relocated.as_bytes())?;
    }
    // Paths are relative to the scratch directory. The project's own packages may not be installed.
    let config = json!({
        "extends": base.to_string_lossy(),
        "compilerOptions": {
            "noEmit": true,
            "rootDir": "/",
            "typeRoots": ["../../node_modules/@types", modules.join("@types").to_string_lossy()],
        },
        "files": [format!("../../{}", build.manifest.source())],
        "include": ["../../**/*.d.ts"],
        "exclude": [build.tools.to_string_lossy()],
    });
    let file = build.scratch.join("tsconfig.json");
    files::write(&file, config.to_string().as_bytes())?;

    let tsc = modules.join(".bin/tsc");
    let status = build.command(&tsc).arg("--project").arg(file).stdout(io::stderr()).status();
    if !status.map_err(Error::io("run", &tsc))?.success() {
        build.warn("the type check failed; see tsc's output above".to_owned());
    }
    Ok(())
}

/// Returns the directory in which these `NAME@VERSION` are installed. It is named after the first.
fn install(build: &Build<'_>, packages: &[&str]) -> Result<PathBuf, Error> {
    let label = packages.join("+").replace("+@", "+").replace(['@', '/'], "-");
    let (name, _) = packages[0].split_once('@').expect("the package has a version");
    build.tool(name, &label[name.len() + 1..], |dir: &Path| {
        build.probe("npm", &["--version"]).ok_or_else(missing_node)?;
        // Without a package file, npm would install into the enclosing project.
        files::write(&dir.join("package.json"), b"{}")?;
        let mut npm = build.command("npm");
        npm.args(["install", "--include=optional", "--ignore-scripts", "--no-audit", "--no-fund"]);
        build.run(npm.arg("--loglevel=error").args(packages).current_dir(dir))
    })
}

fn missing_node() -> Error {
    Error::missing_tool(LANGUAGE.requires, INSTALL)
}

//! TypeScript: the SDK's `build.js` bundles the project with esbuild and embeds it in QuickJS.

use std::path::PathBuf;

use crate::{Build, Error, Language, files};

const COMPONENTIZE_QJS: &str = "0.5.0";
const ESBUILD: &str = "0.28.2";
const MIN_NODE: u32 = 20;

pub(super) const LANGUAGE: Language = Language {
    name: "typescript",
    source: "{{kind}}.ts",
    test: "npm install && npm test",
    requires: "Node.js 20 or later, with npm",
    ignore: &["/node_modules/"],
    component,
    native: None,
};

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    let missing = || Error::missing_tool(LANGUAGE.requires, "install it from https://nodejs.org/en/download");
    let major = build.probe("node", &["--print", "parseInt(process.versions.node).toString()"]);
    if major.and_then(|major| major.parse().ok()) < Some(MIN_NODE) {
        return Err(missing());
    }
    let tools = build.tool("componentize-qjs", &format!("{COMPONENTIZE_QJS}+esbuild-{ESBUILD}"), |dir| {
        build.probe("npm", &["--version"]).ok_or_else(missing)?;
        // Without a package file, npm would install into the enclosing project.
        files::write(&dir.join("package.json"), b"{}")?;
        build.run(
            build
                .command("npm")
                .current_dir(dir)
                .args(["install", "--include=optional", "--ignore-scripts", "--no-audit", "--no-fund"])
                .arg("--loglevel=error")
                .args([format!("componentize-qjs@{COMPONENTIZE_QJS}"), format!("esbuild@{ESBUILD}")]),
        )
    })?;

    let (kind, output) = (build.kind.name(), build.scratch.join("component.wasm"));
    build.step(&format!("Compiling {kind}.ts"));
    let script = build.sdk.join("build.js");
    build.run(build.command("node").args([&script, &tools]).arg(kind).args([&build.wit, &output]))?;
    Ok(output)
}

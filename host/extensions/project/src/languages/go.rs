//! Go, compiled by the standard toolchain.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::componentize::{DeniedClock, componentize};
use crate::{Build, Error, Language, files};

pub(super) const LANGUAGE: Language = Language {
    name: "go",
    source: "filter.go",
    test: "go test ./...",
    // The first version that can export WebAssembly functions.
    requires: "Go 1.24 or later",
    ignore: &[],
    component,
    native: None,
};

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    // In the project, Go 1.21 and later switch to the version that go.mod asks for, if they can.
    let version = build.probe("go", &["env", "GOVERSION"]);
    if !version.as_deref().is_some_and(is_supported) {
        let found = version.map_or("`go version` fails in the project".into(), |old| format!("found {old}"));
        let install = format!("{found}; install Go from https://go.dev/dl and add it to PATH");
        return Err(Error::missing_tool(LANGUAGE.requires, install));
    }
    build.step("Compiling with Go");
    let module = build.scratch.join("module.wasm");
    // With `-s`, the module would lose the function names for backtraces.
    let flags = ["-buildmode=c-shared", "-buildvcs=false", "-trimpath", "-ldflags=-w"];
    build.run(go(build).arg("build").args(flags).arg("-o").arg(&module).arg("."))?;
    warn_about_clock(build)?;
    componentize(build, &module, DeniedClock::Simulate)
}

fn go(build: &Build<'_>) -> Command {
    let mut command = build.command("go");
    // A workspace in a parent directory would not list the project.
    command.envs([("GOOS", "wasip1"), ("GOARCH", "wasm"), ("CGO_ENABLED", "0"), ("GOWORK", "off")]);
    command
}

/// Returns whether a version such as `go1.24.3` or `devel go1.27-abc` is recent enough.
fn is_supported(version: &str) -> bool {
    let minor =
        version.split_once("go1.").and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
    minor.and_then(|minor| minor.parse::<u32>().ok()).is_some_and(|minor| minor >= 24)
}

/// Warns if the project reads the time. Unlike in other languages, that cannot fail without the grant, because
/// the host cannot tell it from the garbage collector's own readings.
fn warn_about_clock(build: &Build<'_>) -> Result<(), Error> {
    if build.manifest.samples.grants.iter().any(|grant| grant == "clock") {
        return Ok(());
    }
    let format = "{{range .GoFiles}}{{$.Dir}}/{{println .}}{{end}}";
    let sources = build.output(go(build).args(["list", "-e", "-find", "-f", format, "./..."]))?;
    for path in sources.lines().map(Path::new) {
        let source = files::read(path)?;
        let source = String::from_utf8_lossy(&source);
        if let Some(call) =
            ["time.Now", "time.Since", "time.Until"].iter().find(|call| source.contains(**call))
        {
            build.warn(format!(
                "{} uses {call}; the time is always 1970-01-01 unless the extension has `grants = [\"clock\"]` \
                 on the server; if it has, add that line under [samples] in the project's weir.toml",
                path.strip_prefix(build.dir).unwrap_or(path).display()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supports_go_from_1_24() {
        let versions = ["", "go1.9", "go1.23.12", "go1.24rc1", "go1.26.8", "devel go1.100-abc"];
        assert_eq!(versions.map(is_supported), [false, false, false, true, true, true]);
    }
}

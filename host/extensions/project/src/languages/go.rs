//! Go, compiled by the standard toolchain.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::componentize::{Sleep, componentize};
use crate::{Build, Error, Language};

/// The minor version in the SDK's `go.mod`.
const MIN_GO: u32 = 27;

pub(super) const LANGUAGE: Language = Language {
    name: "go",
    source: "filter.go",
    test: "go test ./...",
    requires: "Go 1.27 or later",
    ignore: &[],
    component,
    native: None,
};

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    // In the project, Go switches to the version that go.mod asks for, if it can.
    let version = build.probe("go", &["env", "GOVERSION"]);
    if !version.as_deref().is_some_and(is_supported) {
        let found = version.map_or("`go version` fails in the project".into(), |old| format!("found {old}"));
        let install = format!("{found}; install Go from https://go.dev/dl and add it to PATH");
        return Err(Error::missing_tool(LANGUAGE.requires, install));
    }
    // The author's `go test` uses it, and so may get other versions.
    if let Some(file) = build.probe("go", &["env", "GOWORK"]).filter(|file| !["", "off"].contains(&&**file)) {
        build.step(&format!("Ignoring {file}, so the dependencies are those of go.mod"));
    }
    check_go_line(build)?;
    build.step("Compiling with Go");
    let module = build.scratch.join("module.wasm");
    // With `-s`, the module would lose the function names for backtraces.
    let flags = ["-buildmode=c-shared", "-buildvcs=false", "-trimpath", "-ldflags=-w"];
    let tags = tags_flag(&build.output(go(build).args(["env", "GOFLAGS"]))?);
    build.run(go(build).arg("build").args(flags).arg(tags).arg("-o").arg(&module).arg("."))?;
    componentize(build, &module, Sleep::Returns)
}

/// Fails if `go.mod` names an older Go than the SDK's. Go's own error does not give the version.
fn check_go_line(build: &Build<'_>) -> Result<(), Error> {
    let module = build.output(go(build).args(["mod", "edit", "-json"]))?;
    let module: Value = module
        .parse()
        .map_err(|error| Error::Invalid(format!("`go mod edit -json` printed no JSON: {error}")))?;
    if let Some(old) = module["Go"].as_str()
        && !is_supported(&format!("go{old}"))
    {
        return Err(Error::Invalid(format!(
            "the SDK needs Go 1.{MIN_GO} or later, but go.mod names {old}: run `go mod edit -go=1.{MIN_GO}.0`"
        )));
    }
    Ok(())
}

fn go(build: &Build<'_>) -> Command {
    let mut command = build.command("go");
    // A workspace in a parent directory would not list the project.
    command.envs([("GOOS", "wasip1"), ("GOARCH", "wasm"), ("CGO_ENABLED", "0"), ("GOWORK", "off")]);
    command
}

/// Returns whether a version such as `go1.27.3` or `devel go1.28-abc` is recent enough.
fn is_supported(version: &str) -> bool {
    let minor =
        version.split_once("go1.").and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
    minor.and_then(|minor| minor.parse::<u32>().ok()).is_some_and(|minor| minor >= MIN_GO)
}

/// Returns the flag that embeds the time zones. It overrides `GOFLAGS`, so it repeats the tags from there.
///
/// Importing `time/tzdata` in the SDK would be too late for a library that loads a zone while it is initialised.
fn tags_flag(go_flags: &str) -> String {
    let own = go_flags.rsplit_once("-tags=").map_or("", |(before, rest)| {
        let quote = before.trim_end_matches('-').chars().next_back().filter(|c| matches!(c, '"' | '\''));
        rest.split([quote.unwrap_or(' '), '\n']).next().unwrap_or_default()
    });
    let tags = own.split([',', ' ']).filter(|tag| !tag.is_empty()).chain(["timetzdata"]);
    format!("-tags={}", Vec::from_iter(tags).join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supports_go_from_1_27() {
        let versions = ["", "go1.9", "go1.26.8", "go1.27rc1", "go1.27.5", "devel go1.100-abc"];
        assert_eq!(versions.map(is_supported), [false, false, false, true, true, true]);
    }

    #[test]
    fn time_zones_are_added_to_the_authors_tags() {
        for (flags, expected) in [
            ("\n", "-tags=timetzdata"),
            ("-mod=mod -tags=\n", "-tags=timetzdata"),
            ("-tags=a,b -mod=mod\n", "-tags=a,b,timetzdata"),
            ("-tags=a --tags=b", "-tags=b,timetzdata"),
            ("'-tags=a b' \"-ldflags=-X a=b\"", "-tags=a,b,timetzdata"),
        ] {
            assert_eq!(tags_flag(flags), expected, "{flags}");
        }
    }
}

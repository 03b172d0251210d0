//! C, compiled by clang with wasi-libc.

use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::componentize::{Sleep, componentize};
use crate::{Build, Error, Language, files};

#[cfg(test)]
mod tests;

pub(super) const LANGUAGE: Language = Language {
    name: "c",
    source: "filter.c",
    test: "cc @compile_flags.txt *.c .weir/sdk/*.c -lm -o .weir/unit-test && .weir/unit-test",
    requires: "clang 19 or later for C23, with lld and wasi-libc, or wasi-sdk",
    ignore: &[],
    component,
    native: None,
};

const INSTALL: &str = "on Debian or Ubuntu, run `sudo apt-get install clang-22 lld-22 wasi-libc \
    libclang-rt-22-dev-wasm32`; elsewhere, unpack a release from https://github.com/WebAssembly/wasi-sdk and \
    set WASI_SDK_PATH to its directory";

/// The project's own compiler flags. Editors that use clangd read this file too.
const FLAGS_FILE: &str = "compile_flags.txt";

/// The current and the former name of the target. A sysroot may have either. clang warns about the former
/// one, which would fail a project that has `-Werror`.
const TARGETS: [&[&str]; 2] =
    [&["--target=wasm32-wasip1"], &["--target=wasm32-wasi", "-Wno-deprecated", "-Wdeprecated-declarations"]];

const STANDARD: &str = "-std=gnu23";

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    let (clang, target) = toolchain(build)?;
    build.step("Compiling with clang");
    let module = build.scratch.join("module.wasm");
    let mut command = build.command(clang);
    command.args(target).args(["-mexec-model=reactor", "-O2", "-Werror=implicit-function-declaration"]);
    // With the stack first in memory, an overflow traps instead of overwriting variables.
    // Function names stay, for backtraces.
    command.arg("-Wl,--strip-debug,--stack-first,-z,stack-size=1048576").arg("-I").arg(&build.sdk);
    // The SDK's `time_zone.c` watches for a zone that wasi-libc would ignore.
    command.arg("-Wl,--wrap=setenv,--wrap=putenv");
    // `__FILE__` and `__DATE__` must not depend on where and when the project is built.
    command.arg(format!("-ffile-prefix-map={}=.", build.dir.display()));
    command.env("SOURCE_DATE_EPOCH", env::var_os("SOURCE_DATE_EPOCH").unwrap_or_else(|| "0".into()));
    if build.dir.join(FLAGS_FILE).exists() {
        command.arg(format!("@{FLAGS_FILE}"));
    }
    // It follows the project's flags, because the SDK does not compile with an older standard.
    command.arg(STANDARD);
    command.args(sources(build.dir)?).args(sources(&build.sdk)?.iter().map(|name| build.sdk.join(name)));
    build.run(command.arg("-o").arg(&module))?;
    componentize(build, &module, Sleep::Fails)
}

/// Returns the sorted names of a directory's C files, except tests and hidden files.
fn sources(dir: &Path) -> Result<Vec<String>, Error> {
    let mut names = file_names(dir).map_err(Error::io("list", dir))?;
    names.retain(|name| name.ends_with(".c") && !name.ends_with("_test.c") && !name.starts_with('.'));
    names.sort();
    Ok(names)
}

fn file_names(dir: &Path) -> std::io::Result<Vec<String>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().display().to_string())).collect()
}

/// Returns the compilers to try, in order.
fn compilers() -> Vec<PathBuf> {
    if let Some(sdk) = env::var_os("WASI_SDK_PATH").and_then(|sdk| std::path::absolute(sdk).ok()) {
        return vec![sdk.join("bin/clang")];
    }
    // Distributions name every version except their default `clang-VERSION`.
    let mut versions: Vec<u32> = env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .flat_map(|dir| file_names(&dir).unwrap_or_default())
        .filter_map(|name| name.strip_prefix("clang-")?.parse().ok())
        .collect();
    versions.sort_unstable();
    versions.dedup();
    let versioned = versions.iter().rev().map(|version| format!("clang-{version}").into());
    ["clang".into()].into_iter().chain(versioned).collect()
}

/// Returns the first compiler and target that link a trivial C23 program. This tells an old or incomplete
/// toolchain from a mistake in the project.
fn toolchain(build: &Build<'_>) -> Result<(PathBuf, &'static [&'static str]), Error> {
    let probe = b"#include <wasi/api.h>\nconstexpr int status = 0;\nint main() { return status; }\n";
    files::write(&build.scratch.join("probe.c"), probe)?;
    let mut problems = Vec::new();
    for clang in compilers() {
        let mut problem = String::new();
        for target in TARGETS {
            let mut command = build.command(&clang);
            command.current_dir(&build.scratch).args(target).args([STANDARD, "probe.c", "-o", "probe.wasm"]);
            problem = match command.output() {
                Ok(output) if output.status.success() => return Ok((clang, target)),
                Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
                Err(error) => error.to_string(),
            };
        }
        let cause = problem.lines().find(|line| line.contains("error")).unwrap_or(&problem);
        problems.push(format!("{}: {cause}", clang.display()));
    }
    Err(Error::missing_tool(LANGUAGE.requires, format!("{INSTALL} (tried {})", problems.join("; "))))
}

//! The errors of `weir new` and `weir build`.

pub(crate) mod with_tools;

use std::fs;
use std::process::Output;

use weir_tests::projects::Project;
use weir_tests::weir::binary;

#[track_caller]
pub(crate) fn assert_fails(output: &Output, expected: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains(expected), "expected {expected:?} in:\n{stderr}");
}

#[test]
fn missing_toolchain_is_named() {
    for (language, tool) in [
        ("rust", "rustup"),
        ("python", "Python"),
        ("typescript", "Node.js"),
        ("java", "Maven"),
        ("go", "Go"),
        ("c", "clang"),
    ] {
        let project = Project::new("bare", language, "filter");
        let mut build = project.command(binary());
        let output = build.arg("build").env_clear().env("PATH", project.path("nowhere")).output().unwrap();
        assert_fails(&output, "the build needs");
        assert_fails(&output, tool);
    }
}

#[test]
fn mistakes_are_explained_and_change_nothing() {
    let project = Project::new("mistakes", "python", "filter");
    for (command, expected) in [
        ("new . --lang rust", ". is not empty"),
        ("new README.md --name x --lang rust", "cannot create a project in README.md"),
        ("new 2nd --lang rust", "choose another with --name"),
        ("new other --lang ruby", "rust, python, typescript, go, c, java"),
        ("new other --lang c --kind lister", "does not support listers: use one of rust, python, typescript"),
        ("build other", "other/weir.toml does not exist"),
        ("build --native", "a python project has no native form"),
    ] {
        assert_fails(&project.weir(&Vec::from_iter(command.split(' '))), expected);
    }
    for (manifest, expected) in [
        ("name = 'a'\nlang = 'go'", "weir.toml:2: unknown field `lang`"),
        ("\u{feff}name = 'a'\r\nlanguage = 'ruby'\r\n", "weir.toml: unknown language \"ruby\""),
        ("name = '../a'\nlanguage = 'go'", "weir.toml: invalid project name"),
    ] {
        fs::write(project.path("weir.toml"), manifest).unwrap();
        assert_fails(&project.weir(&["build"]), expected);
    }
    for file in ["Cargo.toml", "2nd", "other", "dist"] {
        assert!(!project.path(file).exists(), "{file}");
    }
}

//! New projects in Cargo workspaces. Cargo itself says who the members are.

use std::cell::RefCell;
use std::fs;
use std::process::Command;

use tempfile::TempDir;

use super::*;
use crate::{BuildOptions, Kind, Language, Manifest, build, create};

const SDK: &str = "\n[workspace.dependencies]\nweir-plugin-api = { path = \".weir/sdk\" }\n";

/// Returns a workspace with the crate `crates/model`.
fn workspace(manifest: &str) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let model = "[package]\nname = 'model'\nedition = '2024'\n";
    for (name, text) in
        [(MANIFEST, manifest), ("crates/model/Cargo.toml", model), ("crates/model/src/lib.rs", "")]
    {
        files::write(&root.path().join(name), text.as_bytes()).unwrap();
    }
    root
}

/// Creates a filter. Returns the workspace that it has joined, and what was reported.
fn new_in(language: &str, root: &TempDir, dir: &str) -> Result<(Option<PathBuf>, String), Error> {
    let manifest = Manifest::new(dir.rsplit('/').next().unwrap(), Language::named(language)?, Kind::Filter)?;
    let reports = RefCell::new(String::new());
    let joined = create(&root.path().join(dir), &manifest, &|text| reports.borrow_mut().push_str(text))?;
    Ok((joined, reports.into_inner()))
}

/// Creates a Rust filter, about which there must be nothing to report.
fn new(root: &TempDir, dir: &str) -> Result<Option<PathBuf>, Error> {
    let (joined, reports) = new_in("rust", root, dir)?;
    assert_eq!(reports, "");
    Ok(joined)
}

/// Gives a workspace a compiler that reports another release.
fn use_release(root: &TempDir, release: &str) {
    // A program that this process had written could still be open in the child of another test.
    let script =
        r#"printf '#!/bin/sh\nrustc "$@" | sed "s/^release: .*/release: %s/"\n' $0 > rustc; chmod +x rustc"#;
    assert!(Command::new("sh").args(["-ec", script, release]).current_dir(root).status().unwrap().success());
    files::write(&root.path().join(".cargo/config.toml"), b"build.rustc = './rustc'").unwrap();
}

fn text(root: &TempDir, file: &str) -> String {
    fs::read_to_string(root.path().join(file)).unwrap()
}

#[test]
fn project_in_another_language_leaves_the_workspace_loadable() {
    let root = workspace("[workspace]\nresolver = '3'\nmembers = ['crates/*']\n");
    let (joined, reports) = new_in("python", &root, "crates/script").unwrap();
    assert_eq!(joined, None);
    assert!(reports.starts_with("Added crates/script to workspace.exclude in "), "{reports}");
    assert_eq!(new_in("python", &root, "tools/script").unwrap(), (None, String::new()));
    assert!(text(&root, MANIFEST).ends_with("exclude = [\"crates/script\"]\n"));
    assert_eq!(Metadata::load(root.path()).unwrap().packages.len(), 1);
}

#[test]
fn projects_join_the_workspace_and_its_manifest_keeps_its_layout() {
    for (before, after) in [
        ("members = ['crates/*'] # all\n", "members = ['crates/*'] # all\nexclude = [\".weir\"]\n"),
        (
            "members = ['crates/model']\nexclude = ['old']\n",
            "members = ['crates/model', \"crates/a\", \"crates/b\"]\nexclude = ['old', \".weir\"]\n",
        ),
        (
            "members = [\n  # ours\n  'crates/model', # shared\n]\n",
            "members = [\n  # ours\n  'crates/model', # shared\n  \"crates/a\",\n  \"crates/b\",\n]\nexclude = [\".weir\"]\n",
        ),
        (
            "members = [\n  'crates/model' # shared\n]\n",
            "members = [\n  'crates/model', # shared\n  \"crates/a\",\n  \"crates/b\",\n]\nexclude = [\".weir\"]\n",
        ),
    ] {
        for newline in ["\n", "\r\n"] {
            let root = workspace(&format!("[workspace]\n{before}").replace('\n', newline));
            for dir in ["crates/a", "crates/b"] {
                assert_eq!(new(&root, dir).unwrap(), Some(root.path().canonicalize().unwrap()));
                assert!(!root.path().join(dir).join(SDK_DIR).exists());
                assert!(!root.path().join(dir).join("rust-toolchain.toml").exists());
            }
            assert_eq!(text(&root, MANIFEST), format!("[workspace]\n{after}{SDK}").replace('\n', newline));
            assert_eq!(Metadata::load(&root.path().join("crates/a")).unwrap().packages.len(), 3);
        }
    }
}

#[test]
fn project_inherits_the_lints_and_an_sdk_that_the_workspace_already_has() {
    let manifest = "[workspace]\nmembers = ['crates/*']\nlints.rust.unsafe_code = 'forbid'\n\
        dependencies.weir-plugin-api = '1'\n";
    let root = workspace(manifest);
    new(&root, "crates/a").unwrap();
    assert!(text(&root, "crates/a/Cargo.toml").ends_with("[lints]\nworkspace = true\n"));
    assert_eq!(text(&root, MANIFEST), manifest);
    assert!(!root.path().join(".weir").exists());
}

#[test]
fn workspace_with_an_older_compiler_gets_no_sdk() {
    let manifest = "[workspace]\nmembers = ['crates/*']\nexclude = ['plugins']\n";
    let root = workspace(manifest);
    for (release, version) in [("1.99.1", "1.99"), ("1.9.0", "1.9")] {
        use_release(&root, release);
        let error = new(&root, "crates/a").unwrap_err().to_string();
        assert!(error.contains("needs Rust 1.100") && error.contains(&format!("uses {version}:")), "{error}");
        assert_eq!(text(&root, MANIFEST), manifest);
        assert!(!root.path().join("crates/a").exists() && !root.path().join(".weir").exists());
    }
    assert_eq!(new(&root, "plugins/a").unwrap(), None);

    for (release, dir) in [("1.100.0", "crates/a"), ("1.102.0-nightly", "crates/b")] {
        use_release(&root, release);
        assert!(new(&root, dir).unwrap().is_some());
    }

    // A build leaves an earlier SDK, which the workspace or a standalone project may still be able to compile.
    use_release(&root, "1.99.0");
    for (dir, sdk) in [("crates/a", ".weir/sdk/src/lib.rs"), ("plugins/a", "plugins/a/.weir/sdk/src/lib.rs")]
    {
        fs::write(root.path().join(sdk), "// earlier").unwrap();
        let error = build(&root.path().join(dir), &BuildOptions::default(), &|_| {}).unwrap_err().to_string();
        assert!(error.contains("needs Rust 1.100") && error.contains("rust-toolchain.toml"), "{error}");
        assert_eq!(text(&root, sdk), "// earlier");
    }
}

#[test]
fn workspace_that_declares_an_older_rust_gets_a_warning() {
    for (shared, own, oldest) in
        [("1.99", "1.100", Some("1.99")), ("1.100", "1.85.1", Some("1.85")), ("1.100", "1.100.0", None)]
    {
        let root =
            workspace(&format!("[workspace]\nmembers = ['crates/*']\npackage.rust-version = '{shared}'\n"));
        let model = text(&root, "crates/model/Cargo.toml") + &format!("rust-version = '{own}'\n");
        fs::write(root.path().join("crates/model/Cargo.toml"), model).unwrap();
        let (joined, reports) = new_in("rust", &root, "crates/a").unwrap();
        assert!(joined.is_some());
        match oldest {
            Some(oldest) => assert!(reports.contains(&format!("its rust-version {oldest};")), "{reports}"),
            None => assert_eq!(reports, ""),
        }
    }
}

#[test]
fn excluded_project_stands_alone() {
    let manifest = "[workspace]\nmembers = ['crates/*']\nexclude = ['plugins']\n";
    let root = workspace(manifest);
    assert_eq!(new(&root, "plugins/a").unwrap(), None);
    assert_eq!(text(&root, MANIFEST), manifest);
    assert_eq!(Metadata::load(&root.path().join("plugins/a")).unwrap().packages.len(), 1);
}

#[test]
fn project_that_would_break_the_workspace_leaves_no_trace() {
    for (manifest, dir, cause) in [
        ("[workspace]\nmembers = ['crates/*']\n", "filters/model", "two packages named `model`"),
        ("[workspace]\nmembers = ['crates/*']\n", "crates/filters/a", "crates/filters/Cargo.toml"),
        ("[workspace]\nexclude = 1\n", "a", "workspace.exclude must be an array"),
        ("[workspace]\ndependencies = 1\n", "a", "workspace.dependencies must be a table"),
        ("[workspace\n", "a", "Cargo.toml: TOML parse error at line 1"),
    ] {
        let root = workspace(manifest);
        let error = new(&root, dir).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(text(&root, MANIFEST), manifest);
        let count = |dir| fs::read_dir(root.path().join(dir)).unwrap().count();
        assert_eq!((count(""), count("crates")), (2, 1), "{dir}");
    }
}

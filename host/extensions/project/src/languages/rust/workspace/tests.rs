//! New projects in Cargo workspaces. Cargo itself says who the members are.

use std::fs;

use tempfile::TempDir;

use super::*;
use crate::{Kind, Language, Manifest, create};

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

fn new(root: &TempDir, dir: &str) -> Result<Option<PathBuf>, Error> {
    let name = dir.rsplit('/').next().unwrap();
    create(&root.path().join(dir), &Manifest::new(name, Language::named("rust")?, Kind::Filter)?)
}

fn text(root: &TempDir, file: &str) -> String {
    fs::read_to_string(root.path().join(file)).unwrap()
}

#[test]
fn project_in_another_language_leaves_the_workspace_loadable() {
    let root = workspace("[workspace]\nresolver = '3'\nmembers = ['crates/*']\n");
    for dir in ["crates/script", "tools/script"] {
        let manifest = Manifest::new("script", Language::named("python").unwrap(), Kind::Filter).unwrap();
        assert_eq!(create(&root.path().join(dir), &manifest).unwrap(), None);
    }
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

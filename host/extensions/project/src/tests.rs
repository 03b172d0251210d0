//! Tests that need no compiler. The integration tests build projects.

use std::cell::{Cell, OnceCell, RefCell};
use std::fs;
use std::path::{Path, PathBuf};

use crate::project::refresh_sdk;
use crate::snapshots::{Inputs, reuse_or_compile};
use crate::{Build, Error, Kind, Language, Manifest, create, embedded, files};

fn rust_filter(name: &str) -> Result<Manifest, Error> {
    Manifest::new(name, Language::named("rust")?, Kind::Filter)
}

fn build_in<'a>(dir: &'a Path, manifest: &'a Manifest, tools: PathBuf) -> Build<'a> {
    let [sdk, wit, scratch] = ["sdk", "wit", "build"].map(|name| dir.join(".weir").join(name));
    Build {
        manifest,
        dir,
        sdk,
        wit,
        scratch,
        tools,
        progress: &|_| {},
        warnings: RefCell::default(),
        cache_lock: OnceCell::new(),
        is_debug: false,
    }
}

#[test]
fn project_name_is_validated_and_becomes_the_class() {
    for (name, class) in [("a", "my.A"), ("big-orders", "my.BigOrders"), ("EU__only-2", "my.EUOnly2")] {
        assert_eq!(rust_filter(name).unwrap().initial_class(), class);
    }
    for name in ["", "2nd", "a b", "a/../b", "a.b", "größe", "a\"", &"a".repeat(65)] {
        assert!(rust_filter(name).unwrap_err().to_string().contains("invalid project name"), "{name}");
    }
}

#[test]
fn every_project_template_is_complete() {
    let filters = Language::ALL.map(|language| (language, Kind::Filter));
    let listers =
        ["rust", "python", "typescript", "java"].map(|name| (Language::named(name).unwrap(), Kind::Lister));
    let transforms = ["rust", "python"].map(|name| (Language::named(name).unwrap(), Kind::Transform));
    for (language, kind) in filters.into_iter().chain(listers).chain(transforms) {
        let (dir, manifest) = (tempfile::tempdir().unwrap(), Manifest::new("a-b", language, kind).unwrap());
        create(dir.path(), &manifest, &|_| {}).unwrap();
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).expect(name);
        assert!(read(&manifest.source()).contains("\"my.AB\""), "{manifest:?}");
        assert!(read("README.md").contains("dist/a-b.wasm") && !read("README.md").contains("{{"));
        assert!(read(".gitignore").starts_with("/.weir/*\n/dist/\n"));
        assert!(read("messages.jsonl").contains("expect") && !read(".weir/sdk/README.md").is_empty());
        let saved = Manifest::read(dir.path()).unwrap();
        assert_eq!((&*saved.name, saved.language.name, saved.kind), ("a-b", language.name, kind));
    }
}

#[test]
fn rust_projects_pin_the_toolchain_of_weir() {
    let channel =
        |file: &[u8]| toml::from_slice::<toml::Table>(file).unwrap()["toolchain"]["channel"].clone();
    let template = embedded::template(&rust_filter("a").unwrap()).unwrap();
    let own = include_bytes!("../../../../rust-toolchain.toml");
    assert_eq!(channel(&template[Path::new("rust-toolchain.toml")]), channel(own));
}

#[test]
fn project_sdk_is_rewritten_only_if_it_differs() {
    let (dir, manifest) = (tempfile::tempdir().unwrap(), rust_filter("a").unwrap());
    create(dir.path(), &manifest, &|_| {}).unwrap();
    let (file, obsolete) = (dir.path().join(".weir/sdk/src/lib.rs"), dir.path().join(".weir/sdk/src/old.rs"));
    let content = fs::read(&file).unwrap();

    fs::File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    refresh_sdk(dir.path(), &manifest, &|_| {}).unwrap();
    assert_eq!(file.metadata().unwrap().modified().unwrap(), std::time::UNIX_EPOCH);

    for changed in [&file, &obsolete] {
        fs::write(changed, "from an older weir").unwrap();
        refresh_sdk(dir.path(), &manifest, &|_| {}).unwrap();
        assert!(fs::read(&file).unwrap() == content && !obsolete.exists());
    }
}

#[test]
fn project_tool_is_installed_again_after_a_failure_an_upgrade_or_a_move() {
    let root = tempfile::tempdir().unwrap();
    let installs = |project: &str, version: &str, succeeds: bool| {
        let dir = root.path().join(project);
        let manifest = rust_filter("a").unwrap();
        let build = build_in(&dir, &manifest, dir.join(".weir/tools"));
        let was_called = Cell::new(false);
        let result = build.tool("tool", version, |empty| {
            was_called.set(true);
            fs::File::create_new(empty.join(version)).unwrap();
            if succeeds { Ok(()) } else { Err(Error::Invalid("interrupted".into())) }
        });
        assert_eq!(result.is_ok(), succeeds);
        assert_eq!(dir.join(".weir/tools/tool").join(version).exists(), succeeds);
        was_called.get()
    };
    assert!(installs("a", "1", false));
    assert!(installs("a", "1", true));
    assert!(!installs("a", "1", true));
    assert!(installs("a", "2", true));
    fs::rename(root.path().join("a"), root.path().join("b")).unwrap();
    assert!(installs("b", "2", true));
}

#[test]
fn project_snapshot_is_reused_only_for_the_same_inputs() {
    let (root, manifest) = (tempfile::tempdir().unwrap(), rust_filter("a").unwrap());
    let compilations = Cell::new(0);
    // Returns the number of the compilation that made the component.
    let build = |project: &str, tool: &str, sources: &[(&str, &str)]| {
        let dir = root.path().join(project);
        let build = build_in(&dir, &manifest, root.path().join("tools"));
        files::remove(&dir).unwrap();
        files::create_dir(&build.sdk).unwrap();
        sources.iter().for_each(|(name, text)| files::write(&dir.join(name), text.as_bytes()).unwrap());
        let mut inputs = Inputs::new(&build, tool);
        inputs.add(&dir, &|path| path.ends_with(".weir"));
        let component = reuse_or_compile(&build, &inputs, |output| {
            compilations.update(|count| count + 1);
            files::write(output, &[compilations.get()])
        });
        let component = fs::read(component.unwrap()).unwrap();
        assert_eq!(component[1..], *format!("\0\x4c\x0bweir-source{:64}", inputs.fingerprint()).as_bytes());
        component[0]
    };
    assert_eq!(build("a", "1", &[("x/y", "1")]), 1);
    assert_eq!(build("b", "1", &[("x/y", "1"), (".weir/skipped", "")]), 1);
    assert_eq!(build("a", "2", &[("x/y", "1")]), 2);
    assert_eq!(build("a", "1", &[("x/y", "2")]), 3);
    assert_eq!(build("a", "1", &[("x/z", "1")]), 4);
    assert_eq!(build("a", "1", &[("x/y", "1"), (".weir/sdk/new", "")]), 5);
    for tool in 10..20 {
        assert_eq!(build("a", "1", &[("x/y", "1")]), 1);
        build("a", &tool.to_string(), &[]);
    }
    assert_eq!(fs::read_dir(root.path().join("tools/snapshots/a")).unwrap().count(), 8);
}

#[test]
fn project_snapshot_depends_on_what_links_point_to() {
    let root = tempfile::tempdir().unwrap();
    let (project, shared) = (root.path().join("project"), root.path().join("shared"));
    files::create_dir(&project).unwrap();
    std::os::unix::fs::symlink("../shared", project.join("shared")).unwrap();
    std::os::unix::fs::symlink(".", project.join("cycle")).unwrap();
    let fingerprint = |text: &str| {
        files::write(&shared.join("rules.py"), text.as_bytes()).unwrap();
        let mut inputs = Inputs::default();
        inputs.add(&project, &|_| false);
        inputs.fingerprint()
    };
    assert_eq!(fingerprint("1"), fingerprint("1"));
    assert_ne!(fingerprint("1"), fingerprint("2"));
}

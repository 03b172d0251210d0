//! Tests of files as a source: change detection, which file provides a class, and the effect of deleting a
//! file.

use weir_types::{Form, Kind};

use crate::ClassRequests as _;
use crate::errors::RegisterError;
use crate::fixture::{RegistryFixture, class, component, native, with_crc_of};
use crate::source::Source;

/// Returns a registry with version 1 of `demo.F` loaded from `f.wasm`.
fn with_file() -> RegistryFixture {
    let fixture = RegistryFixture::new();
    fixture.register_file("f.wasm", &component("demo.F", "1")).unwrap();
    fixture
}

#[test]
fn every_content_change_is_activated_including_a_revert() {
    let fixture = RegistryFixture::new();
    for version in ["1", "2", "3", "1"] {
        let registered = fixture.register_file("f.so", &native("demo.F", version)).unwrap();
        assert!(!registered.unchanged);
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some(version));
        assert_eq!(fixture.extensions.info(&class("demo.F")).unwrap().summary.sha256, registered.sha256);
    }
    assert_eq!(fixture.extensions.info(&class("demo.F")).unwrap().summary.form, Form::Native.as_str());
}

#[test]
fn unchanged_file_is_not_reloaded() {
    let fixture = with_file();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert!(fixture.register_file("f.wasm", &component("demo.F", "1")).unwrap().unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    fixture.register_file("f.wasm", &component("demo.F", "3")).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("3"));
}

#[test]
fn file_of_removed_class_is_listed_with_a_remedy() {
    let mut fixture = with_file();
    let path = fixture.plugins().join("f.wasm");
    assert!(fixture.extensions.rejected_files().is_empty());
    fixture.extensions.remove(&class("demo.F"), false).unwrap();
    let listed = |fixture: &RegistryFixture| {
        let rejected = fixture.extensions.rejected_files();
        assert_eq!(
            (rejected.len(), &rejected[0].path, &rejected[0].class),
            (1, &path, &Some(class("demo.F")))
        );
        assert!(rejected[0].reason.contains("demo.F was removed; to restore it"), "{rejected:?}");
    };
    listed(&fixture);
    fixture.restart();
    assert!(fixture.extensions.register(Source::File(path.clone())).unwrap().unchanged);
    listed(&fixture);
    // The operator rewrites the same bytes while weir is watching.
    fixture.extensions.file_rewritten(&path);
    assert!(!fixture.extensions.register(Source::File(path.clone())).unwrap().unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    assert!(fixture.extensions.rejected_files().is_empty());
}

#[test]
fn rewritten_file_does_not_revert_an_upload() {
    let fixture = with_file();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    let path = fixture.plugins().join("f.wasm");
    fixture.extensions.file_rewritten(&path);
    assert!(fixture.extensions.register(Source::File(path)).unwrap().unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    let rejected = fixture.extensions.rejected_files();
    assert!(rejected[0].reason.contains("replaced by an upload (PUT from a test)"), "{rejected:?}");
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert!(fixture.extensions.rejected_files().is_empty(), "the file's artifact is active again");
}

#[test]
fn deleting_a_file_unregisters_only_its_own_version() {
    let fixture = with_file();
    let path = fixture.plugins().join("f.wasm");
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!(fixture.extensions.file_deleted(&path), []);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));

    fixture.register_file("f.wasm", &component("demo.F", "3")).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!(fixture.extensions.file_deleted(&path), [class("demo.F")]);
    assert_eq!(fixture.active_version("demo.F"), None);
    assert!(fixture.artifacts().is_empty());
    assert_eq!(fixture.extensions.file_deleted(&path), []);
}

#[test]
fn file_with_a_new_class_unregisters_its_old_class() {
    let mut fixture = with_file();
    fixture.register_file("f.wasm", &component("demo.G", "2")).unwrap();
    for _ in 0..2 {
        assert_eq!(
            (fixture.active_version("demo.F"), fixture.active_version("demo.G").as_deref()),
            (None, Some("2"))
        );
        assert_eq!(fixture.artifacts().len(), 1);
        fixture.restart();
    }
    let path = fixture.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    assert_eq!(fixture.extensions.file_deleted(&path), [class("demo.G")]);
    assert!(fixture.artifacts().is_empty());
}

/// For example, the file was overwritten by mistake.
#[test]
fn file_cannot_change_class_while_old_class_is_in_use() {
    let mut fixture = with_file();
    for start in 0..2 {
        fixture.extensions.set_usage(|queried| (*queried == class("demo.F")).then(|| Kind::Filter.into()));
        let error = fixture.register_file("f.wasm", &component("demo.G", "2")).unwrap_err();
        assert!(matches!(error, RegisterError::ClassChanged { .. }), "{error}");
        assert_eq!(
            (fixture.active_version("demo.F").as_deref(), fixture.active_version("demo.G")),
            (Some("1"), None)
        );
        let opened = fixture.opener.opened.lock().0;
        assert_eq!(opened, 2 + start, "startup loads the active artifact but not the rejected one");
        fixture.restart();
    }
    assert!(
        !fixture.register_file("f.wasm", &component("demo.G", "2")).unwrap().unchanged,
        "the old class is no longer in use"
    );
    assert_eq!(fixture.active_version("demo.F"), None);
}

#[test]
fn rejected_file_no_longer_provides_its_class() {
    let fixture = with_file();
    fixture.register_file("g.wasm", &component("demo.F", "2")).unwrap_err();
    fixture.register_file("f.wasm", b"<html>").unwrap_err();
    assert_eq!(
        fixture.active_version("demo.F").as_deref(),
        Some("1"),
        "the version remains active until a valid one replaces it"
    );
    let second = fixture.plugins().join("g.wasm");
    assert!(!fixture.extensions.register(Source::File(second)).unwrap().unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    let error = fixture.register_file("f.wasm", &component("demo.F", "1")).unwrap_err();
    assert!(matches!(error, RegisterError::SourceConflict { .. }), "{error}");
}

/// Deleting an invalid file must not remove the valid version that it contained earlier.
#[test]
fn deleting_a_rejected_file_keeps_its_last_valid_version() {
    let mut fixture = with_file();
    fixture.register_file("f.wasm", &component("demo.F", "2")).unwrap();
    fixture.register_file("f.wasm", b"<html>").unwrap_err();
    let path = fixture.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    assert_eq!(fixture.extensions.file_deleted(&path), []);
    for _ in 0..2 {
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
        assert!(fixture.extensions.rejected_files().is_empty());
        fixture.restart();
    }
    fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"), "previous versions are retained too");
}

#[test]
fn conflicting_file_takes_over_from_a_deleted_file() {
    let fixture = with_file();
    fixture.register_file("g.wasm", &component("demo.F", "2")).unwrap_err();
    let path = fixture.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    let generation = fixture.extensions.generation();
    assert_eq!(fixture.extensions.file_deleted(&path), []);
    assert_eq!(
        fixture.active_version("demo.F").as_deref(),
        Some("1"),
        "the class stays active during the handover"
    );
    assert!(fixture.extensions.generation() > generation, "the conflicting file is retried");
    let successor = fixture.plugins().join("g.wasm");
    assert!(fixture.extensions.register(Source::File(successor.clone())).unwrap().replaced);
    assert_eq!(fixture.extensions.info(&class("demo.F")).unwrap().previous.len(), 1);
    std::fs::remove_file(&successor).unwrap();
    assert_eq!(fixture.extensions.file_deleted(&successor), [class("demo.F")]);

    // If both files are deleted, the class is unregistered.
    fixture.register_file("f.wasm", &component("demo.F", "3")).unwrap();
    fixture.register_file("g.wasm", &component("demo.F", "4")).unwrap_err();
    [&path, &successor].iter().for_each(|path| std::fs::remove_file(path).unwrap());
    assert_eq!(fixture.extensions.file_deleted(&path), [class("demo.F")]);
}

#[test]
fn conflicting_file_does_not_revert_an_upload() {
    let fixture = with_file();
    fixture.register_file("g.wasm", &component("demo.F", "2")).unwrap_err();
    fixture.upload("demo.F", &component("demo.F", "3")).unwrap();
    let [path, waiting] = ["f.wasm", "g.wasm"].map(|name| fixture.plugins().join(name));
    std::fs::remove_file(&path).unwrap();
    assert_eq!(fixture.extensions.file_deleted(&path), []);
    assert!(fixture.extensions.register(Source::File(waiting)).unwrap().unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("3"));
    let rejected = fixture.extensions.rejected_files();
    assert!(rejected[0].reason.contains("replaced by an upload"), "{rejected:?}");
}

#[test]
fn missing_directory_at_startup_unregisters_nothing() {
    let mut fixture = with_file();
    fixture.restart();
    fixture.extensions.directory_was_missing(&fixture.plugins());
    assert!(fixture.extensions.known_files().is_empty());
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    // Once the file is back, it is the source of the class again.
    assert!(fixture.register_file("f.wasm", &component("demo.F", "1")).unwrap().unchanged);
    let path = fixture.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    assert_eq!(fixture.extensions.file_deleted(&path), [class("demo.F")]);
}

#[test]
fn deletion_is_detected_without_a_stored_digest() {
    let mut fixture = with_file();
    std::fs::remove_file(fixture.options.directory.join("files.json")).unwrap();
    fixture.restart();
    let path = fixture.plugins().join("f.wasm");
    assert!(fixture.extensions.known_files().contains(&path));
    assert_eq!(fixture.extensions.file_deleted(&path), [class("demo.F")]);
}

#[test]
fn recreated_file_is_reloaded() {
    let fixture = with_file();
    let path = fixture.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    fixture.extensions.file_deleted(&path);
    assert!(!fixture.register_file("f.wasm", &component("demo.F", "1")).unwrap().unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
}

#[test]
fn second_file_for_a_class_is_rejected_and_both_are_named() {
    let fixture = with_file();
    let error = fixture.register_file("g.wasm", &component("demo.F", "2")).unwrap_err();
    assert!(matches!(error, RegisterError::SourceConflict { .. }));
    let (first, second) = (fixture.plugins().join("f.wasm"), fixture.plugins().join("g.wasm"));
    assert!(error.to_string().contains(first.to_str().unwrap()), "{error}");
    let last = fixture.extensions.info(&class("demo.F")).unwrap().summary.last_error.unwrap();
    assert_eq!(last, format!("{}: {error}", second.display()), "each file is named once");
    // The same applies to identical bytes, and when an upload has replaced the first file's version.
    assert!(fixture.register_file("g.wasm", &component("demo.F", "1")).is_err());
    fixture.upload("demo.F", &component("demo.F", "3")).unwrap();
    assert!(fixture.register_file("g.wasm", &component("demo.F", "2")).is_err());
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("3"));

    let rejected = fixture.extensions.rejected_files();
    assert_eq!(rejected.len(), 2, "{rejected:?}");
    assert_eq!((&rejected[0].path, &rejected[1].path), (&first, &second));
    assert!(rejected[0].reason.contains("was replaced by an upload"), "{}", rejected[0].reason);
    assert_eq!(rejected[1].class, Some(class("demo.F")));
    assert_eq!(fixture.extensions.waiting_files(), [second]);
}

#[test]
fn renamed_file_takes_over_without_a_gap() {
    let fixture = with_file();
    let generation = fixture.extensions.generation();
    let (from, to) = (fixture.plugins().join("f.wasm"), fixture.plugins().join("g.wasm"));
    std::fs::rename(&from, &to).unwrap();
    assert!(fixture.extensions.register(Source::File(to.clone())).unwrap().unchanged);
    assert_eq!(fixture.extensions.file_deleted(&from), []);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    assert_eq!(fixture.extensions.generation(), generation, "nothing was swapped");
    assert_eq!(fixture.extensions.info(&class("demo.F")).unwrap().summary.source, to.to_str().unwrap());
    assert_eq!(fixture.extensions.file_deleted(&to), [class("demo.F")]);
}

#[test]
fn rejected_file_is_listed_until_fixed_or_deleted() {
    let fixture = with_file();
    fixture.register_file("x.wasm", b"<html>").unwrap_err();
    fixture.register_file("f.wasm", b"<html>").unwrap_err();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    let rejected = fixture.extensions.rejected_files();
    let listed: Vec<_> = rejected.iter().map(|r| (r.path.file_name().unwrap(), r.class.clone())).collect();
    assert_eq!(listed, [("f.wasm".as_ref(), Some(class("demo.F"))), ("x.wasm".as_ref(), None)]);
    assert!(rejected[1].reason.contains("not an extension"), "{}", rejected[1].reason);
    let last_error = fixture.extensions.info(&class("demo.F")).unwrap().summary.last_error.unwrap();
    assert!(last_error.contains("f.wasm: not an extension"), "{last_error}");

    fixture.register_file("f.wasm", &component("demo.F", "1")).unwrap();
    fixture.extensions.file_deleted(&fixture.plugins().join("x.wasm"));
    assert!(fixture.extensions.rejected_files().is_empty());
    assert_eq!(
        fixture.extensions.info(&class("demo.F")).unwrap().summary.last_error,
        None,
        "the file is valid again"
    );
}

#[test]
fn file_error_is_cleared_when_the_file_is_fixed_or_deleted() {
    let fixture = with_file();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    let path = fixture.plugins().join("g.so");
    let last_error = || fixture.extensions.info(&class("demo.F")).unwrap().summary.last_error;
    let rejected = || {
        fixture.register_file("g.so", &native("demo.F", "3")).unwrap_err();
        assert!(last_error().unwrap().contains("g.so: "));
    };
    rejected();
    fixture.extensions.file_deleted(&path);
    assert_eq!(last_error(), None, "the file no longer exists");
    rejected();
    fixture.extensions.forget_digest(&path);
    assert_eq!(last_error(), None, "the file was deleted");
    rejected();
    fixture.register_file("g.so", b"<html>").unwrap_err();
    assert_eq!(last_error(), None, "the file's class is now unknown");
    rejected();
    fixture.register_file("g.so", &native("demo.G", "1")).unwrap();
    assert_eq!(last_error(), None, "the file now provides another class");
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    // Deleting a file does not clear an error from another file or from an upload.
    fixture.upload("demo.F", b"<html>").unwrap_err();
    fixture.extensions.file_deleted(&path);
    assert!(last_error().is_some());
}

#[test]
fn native_allow_list_is_enforced() {
    let known = crate::checksums::Checksums::of(&native("demo.F", "1")).sha256;
    let fixture = RegistryFixture::with(|options| options.native_sha256 = Some([known].into()));
    fixture.register_file("f.so", &native("demo.F", "1")).unwrap();
    let error = fixture.register_file("f.so", &native("demo.F", "2")).unwrap_err();
    assert!(matches!(error, RegisterError::NativeNotAllowed { .. }), "{error}");
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    assert_eq!(fixture.opener.opened.lock().0, 1, "the library was not loaded");
    fixture.register_file("g.wasm", &component("demo.G", "1")).unwrap();
}

#[test]
fn file_with_colliding_crc32_is_rejected() {
    let fixture = with_file();
    let forged = with_crc_of(&component("demo.F", "2"), &component("demo.F", "1"));
    let error = fixture.register_file("f.wasm", &forged).unwrap_err();
    assert!(matches!(error, RegisterError::ChecksumConflict { .. }), "{error}");
}

#[test]
fn non_regular_file_is_not_read() {
    let fixture = RegistryFixture::new();
    let pipe = fixture.plugins().join("f.wasm");
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &pipe,
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR,
        0,
    )
    .unwrap();
    let error = fixture.extensions.register(Source::File(pipe)).unwrap_err();
    assert!(error.to_string().contains("not a regular file"), "{error}");
}

#[test]
fn file_of_a_removed_class_conflicts_with_no_later_file() {
    let mut fixture = with_file();
    let activates = |fixture: &RegistryFixture, name: &str, version: &str| {
        fixture.register_file(name, &component("demo.F", version)).unwrap();
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some(version));
    };
    fixture.extensions.remove(&class("demo.F"), false).unwrap();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    activates(&fixture, "new.wasm", "3");
    activates(&fixture, "new.wasm", "4");
    fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    activates(&fixture, "new.wasm", "5");
    fixture.upload("demo.F", &component("demo.F", "6")).unwrap();
    activates(&fixture, "new.wasm", "7");
    fixture.restart();
    std::fs::remove_file(fixture.plugins().join("new.wasm")).unwrap();
    activates(&fixture, "renamed.wasm", "8");

    let [inactive] = &fixture.extensions.rejected_files()[..] else { panic!("one file is inactive") };
    assert!(
        inactive.path.ends_with("f.wasm") && inactive.reason.contains("replaced by version 8"),
        "{inactive:?}"
    );
    let conflict = fixture.register_file("f.wasm", &component("demo.F", "9")).unwrap_err();
    assert!(conflict.to_string().contains("renamed.wasm"), "{conflict}");
}

//! Tests of files as a source: change detection, which file provides a class, and the effect of deleting a
//! file.

use super::super::fixture::{Bench, class, component, native, with_crc_of};
use super::super::{Form, Kind, RegisterError, Source};

/// Returns a registry with version 1 of `demo.F` loaded from `f.wasm`.
fn with_file() -> Bench {
    let bench = Bench::new();
    bench.drop_in("f.wasm", &component("demo.F", "1")).unwrap();
    bench
}

#[test]
fn every_content_change_is_activated_including_a_revert() {
    let bench = Bench::new();
    for version in ["1", "2", "3", "1"] {
        let registered = bench.drop_in("f.so", &native("demo.F", version)).unwrap();
        assert!(!registered.unchanged);
        assert_eq!(bench.in_force("demo.F").as_deref(), Some(version));
        assert_eq!(bench.extensions.info(&class("demo.F")).unwrap().sha256, registered.sha256);
    }
    assert_eq!(bench.extensions.info(&class("demo.F")).unwrap().form, Form::Native);
}

#[test]
fn unchanged_file_is_not_reloaded() {
    let bench = with_file();
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert!(bench.drop_in("f.wasm", &component("demo.F", "1")).unwrap().unchanged);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
    bench.drop_in("f.wasm", &component("demo.F", "3")).unwrap();
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("3"));
}

#[test]
fn file_of_removed_class_is_listed_with_a_remedy() {
    let mut bench = with_file();
    let path = bench.plugins().join("f.wasm");
    assert!(bench.extensions.refused().is_empty());
    bench.extensions.remove(&class("demo.F"), false).unwrap();
    let listed = |bench: &Bench| {
        let refused = bench.extensions.refused();
        assert_eq!((refused.len(), &refused[0].path, &refused[0].class), (1, &path, &Some(class("demo.F"))));
        assert!(refused[0].reason.contains("demo.F was removed; to restore it"), "{refused:?}");
    };
    listed(&bench);
    bench.restart();
    assert!(bench.extensions.register(Source::File(path.clone())).unwrap().unchanged);
    listed(&bench);
    // The operator rewrites the same bytes while weir is watching.
    bench.extensions.file_rewritten(&path);
    assert!(!bench.extensions.register(Source::File(path.clone())).unwrap().unchanged);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    assert!(bench.extensions.refused().is_empty());
}

#[test]
fn rewritten_file_does_not_revert_an_upload() {
    let bench = with_file();
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    let path = bench.plugins().join("f.wasm");
    bench.extensions.file_rewritten(&path);
    assert!(bench.extensions.register(Source::File(path)).unwrap().unchanged);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
    let refused = bench.extensions.refused();
    assert!(refused[0].reason.contains("replaced by an upload (PUT from a test)"), "{refused:?}");
    bench.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert!(bench.extensions.refused().is_empty(), "the file's artifact is active again");
}

#[test]
fn deleting_a_file_unregisters_only_its_own_version() {
    let bench = with_file();
    let path = bench.plugins().join("f.wasm");
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!(bench.extensions.file_gone(&path), []);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));

    bench.drop_in("f.wasm", &component("demo.F", "3")).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!(bench.extensions.file_gone(&path), [class("demo.F")]);
    assert_eq!(bench.in_force("demo.F"), None);
    assert!(bench.artifacts().is_empty());
    assert_eq!(bench.extensions.file_gone(&path), []);
}

#[test]
fn file_with_a_new_class_unregisters_its_old_class() {
    let mut bench = with_file();
    bench.drop_in("f.wasm", &component("demo.G", "2")).unwrap();
    for _ in 0..2 {
        assert_eq!((bench.in_force("demo.F"), bench.in_force("demo.G").as_deref()), (None, Some("2")));
        assert_eq!(bench.artifacts().len(), 1);
        bench.restart();
    }
    let path = bench.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    assert_eq!(bench.extensions.file_gone(&path), [class("demo.G")]);
    assert!(bench.artifacts().is_empty());
}

/// For example, the file was overwritten by mistake.
#[test]
fn file_cannot_change_class_while_old_class_is_in_use() {
    let mut bench = with_file();
    for start in 0..2 {
        bench.extensions.set_usage(|asked| (*asked == class("demo.F")).then(|| Kind::Filter.into()));
        let error = bench.drop_in("f.wasm", &component("demo.G", "2")).unwrap_err();
        assert!(matches!(error, RegisterError::ClassChanged { .. }), "{error}");
        assert_eq!((bench.in_force("demo.F").as_deref(), bench.in_force("demo.G")), (Some("1"), None));
        let opened = bench.lines.opened.lock().0;
        assert_eq!(opened, 2 + start, "startup loads the active artifact but not the rejected one");
        bench.restart();
    }
    assert!(
        !bench.drop_in("f.wasm", &component("demo.G", "2")).unwrap().unchanged,
        "the old class is no longer in use"
    );
    assert_eq!(bench.in_force("demo.F"), None);
}

#[test]
fn rejected_file_no_longer_provides_its_class() {
    let bench = with_file();
    bench.drop_in("g.wasm", &component("demo.F", "2")).unwrap_err();
    bench.drop_in("f.wasm", b"<html>").unwrap_err();
    assert_eq!(
        bench.in_force("demo.F").as_deref(),
        Some("1"),
        "the version remains active until a valid one replaces it"
    );
    let second = bench.plugins().join("g.wasm");
    assert!(!bench.extensions.register(Source::File(second)).unwrap().unchanged);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
    let error = bench.drop_in("f.wasm", &component("demo.F", "1")).unwrap_err();
    assert!(matches!(error, RegisterError::SourceConflict { .. }), "{error}");
}

/// Deleting an invalid file must not remove the valid version that it contained earlier.
#[test]
fn deleting_a_rejected_file_keeps_its_last_valid_version() {
    let mut bench = with_file();
    bench.drop_in("f.wasm", &component("demo.F", "2")).unwrap();
    bench.drop_in("f.wasm", b"<html>").unwrap_err();
    let path = bench.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    assert_eq!(bench.extensions.file_gone(&path), []);
    for _ in 0..2 {
        assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
        assert!(bench.extensions.refused().is_empty());
        bench.restart();
    }
    bench.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"), "previous versions are retained too");
}

#[test]
fn conflicting_file_takes_over_from_a_deleted_file() {
    let bench = with_file();
    bench.drop_in("g.wasm", &component("demo.F", "2")).unwrap_err();
    let path = bench.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    let generation = bench.extensions.generation();
    assert_eq!(bench.extensions.file_gone(&path), []);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"), "the class stays active during the handover");
    assert!(bench.extensions.generation() > generation, "the conflicting file is retried");
    let heir = bench.plugins().join("g.wasm");
    assert!(bench.extensions.register(Source::File(heir.clone())).unwrap().replaced);
    assert_eq!(bench.extensions.info(&class("demo.F")).unwrap().kept.len(), 1);
    std::fs::remove_file(&heir).unwrap();
    assert_eq!(bench.extensions.file_gone(&heir), [class("demo.F")]);

    // If both files are deleted, the class is unregistered.
    bench.drop_in("f.wasm", &component("demo.F", "3")).unwrap();
    bench.drop_in("g.wasm", &component("demo.F", "4")).unwrap_err();
    [&path, &heir].iter().for_each(|path| std::fs::remove_file(path).unwrap());
    assert_eq!(bench.extensions.file_gone(&path), [class("demo.F")]);
}

#[test]
fn conflicting_file_does_not_revert_an_upload() {
    let bench = with_file();
    bench.drop_in("g.wasm", &component("demo.F", "2")).unwrap_err();
    bench.upload("demo.F", &component("demo.F", "3")).unwrap();
    let [path, waiting] = ["f.wasm", "g.wasm"].map(|name| bench.plugins().join(name));
    std::fs::remove_file(&path).unwrap();
    assert_eq!(bench.extensions.file_gone(&path), []);
    assert!(bench.extensions.register(Source::File(waiting)).unwrap().unchanged);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("3"));
    let refused = bench.extensions.refused();
    assert!(refused[0].reason.contains("replaced by an upload"), "{refused:?}");
}

#[test]
fn missing_directory_at_startup_unregisters_nothing() {
    let mut bench = with_file();
    bench.restart();
    bench.extensions.folder_was_missing(&bench.plugins());
    assert!(bench.extensions.known_files().is_empty());
    bench.restart();
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    // Once the file is back, it is the source of the class again.
    assert!(bench.drop_in("f.wasm", &component("demo.F", "1")).unwrap().unchanged);
    let path = bench.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    assert_eq!(bench.extensions.file_gone(&path), [class("demo.F")]);
}

#[test]
fn deletion_is_detected_without_a_stored_digest() {
    let mut bench = with_file();
    std::fs::remove_file(bench.options.folder.join("files.json")).unwrap();
    bench.restart();
    let path = bench.plugins().join("f.wasm");
    assert!(bench.extensions.known_files().contains(&path));
    assert_eq!(bench.extensions.file_gone(&path), [class("demo.F")]);
}

#[test]
fn recreated_file_is_reloaded() {
    let bench = with_file();
    let path = bench.plugins().join("f.wasm");
    std::fs::remove_file(&path).unwrap();
    bench.extensions.file_gone(&path);
    assert!(!bench.drop_in("f.wasm", &component("demo.F", "1")).unwrap().unchanged);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
}

#[test]
fn second_file_for_a_class_is_rejected_and_both_are_named() {
    let bench = with_file();
    let error = bench.drop_in("g.wasm", &component("demo.F", "2")).unwrap_err();
    assert!(matches!(error, RegisterError::SourceConflict { .. }));
    let (first, second) = (bench.plugins().join("f.wasm"), bench.plugins().join("g.wasm"));
    assert!(error.to_string().contains(first.to_str().unwrap()), "{error}");
    let last = bench.extensions.info(&class("demo.F")).unwrap().last_error.unwrap();
    assert_eq!(last, format!("{}: {error}", second.display()), "each file is named once");
    // The same applies to identical bytes, and when an upload has replaced the first file's version.
    assert!(bench.drop_in("g.wasm", &component("demo.F", "1")).is_err());
    bench.upload("demo.F", &component("demo.F", "3")).unwrap();
    assert!(bench.drop_in("g.wasm", &component("demo.F", "2")).is_err());
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("3"));

    let refused = bench.extensions.refused();
    assert_eq!(refused.len(), 2, "{refused:?}");
    assert_eq!((&refused[0].path, &refused[1].path), (&first, &second));
    assert!(refused[0].reason.contains("was replaced by an upload"), "{}", refused[0].reason);
    assert_eq!(refused[1].class, Some(class("demo.F")));
    assert_eq!(bench.extensions.waiting_files(), [second]);
}

#[test]
fn renamed_file_takes_over_without_a_gap() {
    let bench = with_file();
    let generation = bench.extensions.generation();
    let (from, to) = (bench.plugins().join("f.wasm"), bench.plugins().join("g.wasm"));
    std::fs::rename(&from, &to).unwrap();
    assert!(bench.extensions.register(Source::File(to.clone())).unwrap().unchanged);
    assert_eq!(bench.extensions.file_gone(&from), []);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    assert_eq!(bench.extensions.generation(), generation, "nothing was swapped");
    assert_eq!(bench.extensions.info(&class("demo.F")).unwrap().source, to.to_str().unwrap());
    assert_eq!(bench.extensions.file_gone(&to), [class("demo.F")]);
}

#[test]
fn rejected_file_is_listed_until_fixed_or_deleted() {
    let bench = with_file();
    bench.drop_in("x.wasm", b"<html>").unwrap_err();
    bench.drop_in("f.wasm", b"<html>").unwrap_err();
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    let refused = bench.extensions.refused();
    let listed: Vec<_> = refused.iter().map(|r| (r.path.file_name().unwrap(), r.class.clone())).collect();
    assert_eq!(listed, [("f.wasm".as_ref(), Some(class("demo.F"))), ("x.wasm".as_ref(), None)]);
    assert!(refused[1].reason.contains("not an extension"), "{}", refused[1].reason);
    let last_error = bench.extensions.info(&class("demo.F")).unwrap().last_error.unwrap();
    assert!(last_error.contains("f.wasm: not an extension"), "{last_error}");

    bench.drop_in("f.wasm", &component("demo.F", "1")).unwrap();
    bench.extensions.file_gone(&bench.plugins().join("x.wasm"));
    assert!(bench.extensions.refused().is_empty());
    assert_eq!(bench.extensions.info(&class("demo.F")).unwrap().last_error, None, "the file is valid again");
}

#[test]
fn file_error_is_cleared_when_the_file_is_fixed_or_deleted() {
    let bench = with_file();
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    let path = bench.plugins().join("g.so");
    let last_error = || bench.extensions.info(&class("demo.F")).unwrap().last_error;
    let refused = || {
        bench.drop_in("g.so", &native("demo.F", "3")).unwrap_err();
        assert!(last_error().unwrap().contains("g.so: "));
    };
    refused();
    bench.extensions.file_gone(&path);
    assert_eq!(last_error(), None, "the file no longer exists");
    refused();
    bench.extensions.forget_digest(&path);
    assert_eq!(last_error(), None, "the file was deleted");
    refused();
    bench.drop_in("g.so", b"<html>").unwrap_err();
    assert_eq!(last_error(), None, "the file's class is now unknown");
    refused();
    bench.drop_in("g.so", &native("demo.G", "1")).unwrap();
    assert_eq!(last_error(), None, "the file now provides another class");
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
    // Deleting a file does not clear an error from another file or from an upload.
    bench.upload("demo.F", b"<html>").unwrap_err();
    bench.extensions.file_gone(&path);
    assert!(last_error().is_some());
}

#[test]
fn native_allow_list_is_enforced() {
    let known = super::super::Checksums::of(&native("demo.F", "1")).sha256;
    let bench = Bench::with(|options| options.native_sha256 = Some([known].into()));
    bench.drop_in("f.so", &native("demo.F", "1")).unwrap();
    let error = bench.drop_in("f.so", &native("demo.F", "2")).unwrap_err();
    assert!(matches!(error, RegisterError::NativeNotAllowed { .. }), "{error}");
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    assert_eq!(bench.lines.opened.lock().0, 1, "the library was not loaded");
    bench.drop_in("g.wasm", &component("demo.G", "1")).unwrap();
}

#[test]
fn file_with_colliding_crc32_is_rejected() {
    let bench = with_file();
    let forged = with_crc_of(&component("demo.F", "2"), &component("demo.F", "1"));
    let error = bench.drop_in("f.wasm", &forged).unwrap_err();
    assert!(matches!(error, RegisterError::ChecksumConflict { .. }), "{error}");
}

#[test]
fn non_regular_file_is_not_read() {
    let bench = Bench::new();
    let pipe = bench.plugins().join("f.wasm");
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &pipe,
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR,
        0,
    )
    .unwrap();
    let error = bench.extensions.register(Source::File(pipe)).unwrap_err();
    assert!(error.to_string().contains("not a regular file"), "{error}");
}

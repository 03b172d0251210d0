//! Tests of the plugin directory as operators and mounted volumes change it. Each test waits for a registry
//! change or requests a rescan.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{WatchOptions, Watcher};
use crate::extensions::fixture::{Bench, Changes, class, component, in_force, native};

/// Runs a test with file system events only, and then with polling only.
fn both(test: impl Fn(WatchOptions)) {
    let quiet = Duration::from_millis(20);
    let options = WatchOptions { quiet, ..WatchOptions::default() };
    test(WatchOptions { poll: Duration::from_secs(3600), ..options });
    test(WatchOptions { poll: Duration::from_millis(10), events: false, ..options });
}

struct Watched {
    bench: Bench,
    changes: Changes,
    watcher: Watcher,
}

impl Watched {
    fn new(options: WatchOptions) -> Self {
        Self::over(Bench::new(), options)
    }

    fn over(bench: Bench, options: WatchOptions) -> Self {
        let changes = Changes::of(&bench.extensions);
        let watcher = Watcher::start(Arc::clone(&bench.extensions), bench.plugins(), options).unwrap();
        Self { bench, changes, watcher }
    }

    /// Waits until this version of `demo.F` is active.
    #[track_caller]
    fn until(&self, version: Option<&str>) {
        let extensions = &self.bench.extensions;
        self.changes
            .until(&format!("version {version:?}"), || in_force(extensions, "demo.F").as_deref() == version);
    }

    fn opened(&self) -> usize {
        self.bench.lines.opened.lock().0
    }
}

fn rename_over(folder: &Path, name: &str, bytes: &[u8]) {
    let temporary = folder.join(format!("{name}.tmp"));
    fs::write(&temporary, bytes).unwrap();
    fs::rename(temporary, folder.join(name)).unwrap();
}

#[test]
fn existing_files_are_active_when_start_returns() {
    both(|options| {
        let bench = Bench::new();
        bench.write("f.wasm", &component("demo.F", "1"));
        bench.write("bad.wasm", b"<html>");
        let watched = Watched::over(bench, options);
        assert_eq!(watched.bench.in_force("demo.F").as_deref(), Some("1"));
        assert_eq!(watched.bench.extensions.refused().len(), 1);
    });
}

#[test]
fn each_replacement_method_causes_one_reload() {
    both(|options| {
        let watched = Watched::new(options);
        let folder = watched.bench.plugins();
        rename_over(&folder, "f.wasm", &component("demo.F", "1"));
        watched.until(Some("1"));
        rename_over(&folder, "f.wasm", &component("demo.F", "2"));
        watched.until(Some("2"));
        watched.bench.write("f.wasm", &component("demo.F", "3"));
        watched.until(Some("3"));
        fs::remove_file(folder.join("f.wasm")).unwrap();
        watched.until(None);
        watched.bench.write("f.wasm", &component("demo.F", "3"));
        watched.until(Some("3"));
        watched.watcher.rescan();
        assert_eq!((watched.opened(), watched.bench.extensions.generation()), (4, 5));
    });
}

/// A move between file systems removes the destination and then copies the file.
#[test]
fn move_from_another_file_system_causes_one_reload() {
    both(|options| {
        let (watched, elsewhere) = (Watched::new(options), tempfile::tempdir_in("/dev/shm").unwrap());
        for version in ["1", "2"] {
            let file = elsewhere.path().join("f.wasm");
            fs::write(&file, component("demo.F", version)).unwrap();
            let moved = std::process::Command::new("mv").arg(file).arg(watched.bench.plugins()).status();
            assert!(moved.unwrap().success());
            watched.until(Some(version));
        }
        watched.watcher.rescan();
        assert_eq!(watched.opened(), 2);
    });
}

/// Copying a file in again restores a removed class, but a restart does not.
#[test]
fn rewriting_a_file_restores_its_removed_class() {
    both(|options| {
        let mut watched = Watched::new(options);
        let bytes = component("demo.F", "1");
        watched.bench.write("f.wasm", &bytes);
        watched.until(Some("1"));
        for rename in [true, false] {
            watched.bench.extensions.remove(&class("demo.F"), false).unwrap();
            watched.watcher.rescan();
            assert_eq!(watched.bench.in_force("demo.F"), None);
            let refused = watched.bench.extensions.refused();
            assert!(refused[0].reason.contains("copy the file in again or touch it"), "{refused:?}");

            let Watched { mut bench, watcher, .. } = watched;
            watcher.stop();
            bench.restart();
            watched = Watched::over(bench, options);
            watched.watcher.rescan();
            assert_eq!(watched.bench.in_force("demo.F"), None, "a restart does not undo a removal");
            assert_eq!(watched.bench.extensions.refused().len(), 1);

            if rename {
                rename_over(&watched.bench.plugins(), "f.wasm", &bytes);
            } else {
                watched.bench.write("f.wasm", &bytes);
            }
            watched.until(Some("1"));
            assert!(watched.bench.extensions.refused().is_empty());
        }
    });
}

/// Size and modification time are not enough to detect a change.
#[test]
fn content_change_with_same_size_and_mtime_is_detected() {
    both(|options| {
        let watched = Watched::new(options);
        let path = watched.bench.write("f.so", &native("demo.F", "1"));
        let modified = fs::metadata(&path).unwrap().modified().unwrap();
        watched.until(Some("1"));
        for (version, rename) in [("2", true), ("3", false), ("1", true), ("2", false)] {
            let bytes = native("demo.F", version);
            let aside = watched.bench.write("f.so.new", &bytes);
            let target = if rename { &aside } else { &path };
            fs::write(target, &bytes).unwrap();
            fs::File::options().write(true).open(target).unwrap().set_modified(modified).unwrap();
            if rename {
                fs::rename(&aside, &path).unwrap();
            }
            watched.until(Some(version));
            assert_eq!(fs::metadata(&path).unwrap().modified().unwrap(), modified);
        }
    });
}

#[test]
fn leftovers_and_temporary_names_are_never_loaded() {
    let watched = Watched::new(WatchOptions::default());
    let bytes = component("demo.F", "1");
    for name in ["f.wasm~", ".f.wasm.swp", "f.wasm.tmp", ".f.wasm", "f.swp", "f", "4913"] {
        watched.bench.write(name, &bytes);
    }
    fs::create_dir(watched.bench.plugins().join("folder.wasm")).unwrap();
    watched.watcher.rescan();
    assert_eq!((watched.opened(), watched.bench.extensions.refused().len()), (0, 0));
}

#[test]
fn file_extensions_are_case_insensitive() {
    let watched = Watched::new(WatchOptions::default());
    watched.bench.write("F.WASM", &component("demo.F", "1"));
    watched.watcher.rescan();
    assert_eq!(watched.bench.in_force("demo.F").as_deref(), Some("1"));
}

/// In a mounted volume, the file is a link through another link that gets swapped.
#[test]
fn swapped_volume_link_is_followed() {
    both(|options| {
        let bench = Bench::new();
        let folder = bench.plugins();
        let fill = |name: &str, version| {
            fs::create_dir(folder.join(name)).unwrap();
            fs::write(folder.join(name).join("f.wasm"), component("demo.F", version)).unwrap();
        };
        fill("..2026_1", "1");
        std::os::unix::fs::symlink("..2026_1", folder.join("..data")).unwrap();
        std::os::unix::fs::symlink("..data/f.wasm", folder.join("f.wasm")).unwrap();
        let watched = Watched::over(bench, options);
        assert_eq!(watched.bench.in_force("demo.F").as_deref(), Some("1"));
        fill("..2026_2", "2");
        std::os::unix::fs::symlink("..2026_2", folder.join("..data_tmp")).unwrap();
        fs::rename(folder.join("..data_tmp"), folder.join("..data")).unwrap();
        fs::remove_dir_all(folder.join("..2026_1")).unwrap();
        watched.until(Some("2"));
        assert_eq!(watched.opened(), 2);
    });
}

/// The old version serves until the new file is complete, and the partial file is tried only once.
#[test]
fn partial_file_is_never_activated() {
    both(|options| {
        let watched = Watched::new(options);
        watched.bench.write("f.wasm", &component("demo.F", "1"));
        watched.until(Some("1"));
        let whole = component("demo.F", "2");
        watched.bench.write("f.wasm", &whole[..whole.len() - 1]);
        watched.watcher.rescan();
        let refused = watched.bench.extensions.refused();
        assert!(refused[0].reason.contains("is truncated"), "{}", refused[0].reason);
        for _ in 0..10 {
            watched.watcher.rescan();
        }
        assert_eq!(watched.bench.extensions.refused()[0].since, refused[0].since, "the file is not retried");
        assert_eq!(watched.bench.in_force("demo.F").as_deref(), Some("1"));
        watched.bench.write("f.wasm", &whole);
        watched.until(Some("2"));
        assert!(watched.bench.extensions.refused().is_empty());
    });
}

#[test]
fn conflicting_file_takes_over_when_the_first_is_deleted() {
    both(|options| {
        let watched = Watched::new(options);
        let first = watched.bench.write("f.wasm", &component("demo.F", "1"));
        watched.until(Some("1"));
        watched.bench.write("g.wasm", &component("demo.F", "2"));
        watched.watcher.rescan();
        assert_eq!(watched.bench.extensions.refused().len(), 1);
        fs::remove_file(first).unwrap();
        watched.until(Some("2"));
    });
}

#[test]
fn conflicting_file_takes_over_when_the_first_is_rejected() {
    both(|options| {
        let watched = Watched::new(options);
        watched.bench.write("g.wasm", &component("demo.F", "1"));
        watched.until(Some("1"));
        watched.bench.write("f.wasm", &component("demo.F", "2"));
        watched.watcher.rescan();
        watched.bench.write("g.wasm", b"<html>");
        watched.until(Some("2"));
    });
}

/// A library whose initializer hangs delays only itself.
#[test]
fn slow_load_does_not_block_other_files() {
    both(|options| {
        let watched = Watched::new(options);
        let held = watched.bench.lines.hold("demo.Slow");
        watched.bench.write("a.wasm", &component("demo.Slow", "1"));
        held.until_asked();
        for version in ["1", "2"] {
            watched.bench.write("f.wasm", &component("demo.F", version));
            watched.until(Some(version));
        }
        assert_eq!(watched.bench.in_force("demo.Slow"), None);
        drop(held);
        watched.watcher.rescan();
        assert_eq!(watched.bench.in_force("demo.Slow").as_deref(), Some("1"));
    });
}

#[test]
fn renamed_file_stays_active() {
    both(|options| {
        let watched = Watched::new(options);
        let from = watched.bench.write("f.wasm", &component("demo.F", "1"));
        watched.until(Some("1"));
        let to = watched.bench.plugins().join("g.wasm");
        fs::rename(from, &to).unwrap();
        watched.watcher.rescan();
        assert_eq!(watched.bench.extensions.generation(), 1, "the class was never unregistered");
        fs::remove_file(to).unwrap();
        watched.until(None);
    });
}

#[test]
fn changes_made_while_stopped_are_detected_at_startup() {
    let mut bench = Bench::new();
    bench.drop_in("f.wasm", &component("demo.F", "1")).unwrap();
    bench.drop_in("g.wasm", &component("demo.G", "1")).unwrap();
    bench.upload("demo.G", &component("demo.G", "5")).unwrap();
    fs::remove_file(bench.plugins().join("f.wasm")).unwrap();
    bench.restart();
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    let watched = Watched::over(bench, WatchOptions::default());
    assert_eq!(watched.bench.in_force("demo.F"), None);
    assert_eq!(watched.bench.in_force("demo.G").as_deref(), Some("5"), "the upload is not undone");
}

/// After a failure such as a full disk, the operator does not have to touch the file.
#[test]
fn transient_failure_is_retried() {
    let bench = Bench::new();
    bench.lines.breaks.store(true, Ordering::Relaxed);
    bench.write("f.wasm", &component("demo.F", "1"));
    bench.write("g.wasm", b"<html>");
    let (quiet, soon) = (Duration::ZERO, Duration::from_millis(1));
    let watched =
        Watched::over(bench, WatchOptions { quiet, poll: soon, again: soon, ..WatchOptions::default() });
    let refused = watched.bench.extensions.refused();
    assert!(refused[0].reason.ends_with("the machine is busy"), "{}", refused[0].reason);
    watched.bench.lines.breaks.store(false, Ordering::Relaxed);
    watched.until(Some("1"));
    assert_eq!(watched.bench.extensions.refused().len(), 1, "the invalid file stays rejected");
}

#[test]
fn retried_file_does_not_revert_a_later_upload() {
    let bench = Bench::new();
    bench.lines.breaks.store(true, Ordering::Relaxed);
    bench.write("f.wasm", &component("demo.F", "1"));
    let (quiet, soon) = (Duration::ZERO, Duration::from_millis(1));
    let options = WatchOptions { quiet, poll: soon, again: soon, ..WatchOptions::default() };
    let watched = Watched::over(bench, WatchOptions { again: Duration::from_secs(3600), ..options });
    watched.bench.lines.breaks.store(false, Ordering::Relaxed);
    watched.bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    let opened = watched.opened();
    let Watched { bench, watcher, .. } = watched;
    watcher.stop();
    let watched = Watched::over(bench, options);
    assert!(watched.opened() > opened, "the file is retried");
    assert_eq!(watched.bench.in_force("demo.F").as_deref(), Some("2"));
    let refused = watched.bench.extensions.refused();
    assert!(refused[0].reason.contains("was replaced by an upload"), "{}", refused[0].reason);
}

/// An unavailable mount must not be treated as a directory whose files were deleted.
#[test]
fn missing_directory_unregisters_nothing() {
    let watched = Watched::new(WatchOptions::default());
    let folder = watched.bench.plugins();
    watched.bench.write("f.wasm", &component("demo.F", "1"));
    watched.watcher.rescan();
    let away = folder.with_extension("away");
    fs::rename(&folder, &away).unwrap();
    watched.watcher.rescan();
    assert_eq!(watched.bench.in_force("demo.F").as_deref(), Some("1"));
    fs::rename(&away, &folder).unwrap();
    watched.watcher.rescan();
    assert_eq!((watched.opened(), watched.bench.in_force("demo.F").as_deref()), (1, Some("1")));
}

#[test]
fn stopped_watcher_does_not_scan() {
    let bench = Bench::new();
    let options = WatchOptions { quiet: Duration::ZERO, ..WatchOptions::default() };
    let Watched { bench, watcher, .. } = Watched::over(bench, options);
    let probe = Arc::downgrade(&bench.extensions);
    watcher.stop();
    assert_eq!(probe.strong_count(), 1, "the watcher thread has exited");
    bench.write("f.wasm", &component("demo.F", "1"));
    assert!(bench.extensions.info(&class("demo.F")).is_none());
}

#[test]
fn starting_on_a_missing_directory_fails() {
    let bench = Bench::new();
    let missing = bench.plugins().join("missing");
    let result = Watcher::start(Arc::clone(&bench.extensions), missing, WatchOptions::default());
    assert_eq!(result.err().unwrap().kind(), std::io::ErrorKind::NotFound);
}

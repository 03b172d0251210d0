//! Garbage collection of orphaned objects. Only objects written from this data directory are deleted.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use weir_tests::s3::files;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use super::{TOPIC, archive, home, publish, read, run_cli, until_local_copies_deleted, until_logged};

fn eager_offload_home() -> Home {
    home().set("offload.threshold-size=0B").set("offload.deletion-lag=0s").set("offload.sweep=1s")
}

#[test]
fn orphaned_object_is_deleted_and_logged() {
    let weir = eager_offload_home().start();
    publish(&weir, TOPIC, 0..15);
    until_local_copies_deleted(&weir, 1);
    let object = files(&archive(weir.home())).remove(0);
    assert!(run_cli(&weir, &["topic", "delete", "old"]).0);
    until_logged(&weir, "deleted objects that no ledger references any more");
    fs::write(&object, "late").unwrap();
    until_logged(&weir, "deleted orphan objects");
    assert!(!object.exists());
}

#[test]
fn restored_backup_does_not_delete_newer_objects() {
    let home = eager_offload_home().start().kill();
    let (data, backup, scratch) =
        (home.data(), home.directory().join("backup"), home.directory().join("aside"));
    assert!(Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
    let swap_directories = || {
        for (from, to) in [(&data, &scratch), (&backup, &data), (&scratch, &backup)] {
            fs::rename(from, to).unwrap();
        }
    };
    let weir = home.start();
    publish(&weir, TOPIC, 0..25);
    until_local_copies_deleted(&weir, 2);
    let home = weir.kill();
    swap_directories();
    let weir = home.start();
    until_logged(&weir, "not written from this data directory");
    let home = weir.kill();
    swap_directories();
    assert_eq!(read(&home.start(), TOPIC, 25), (0..25).collect::<Vec<_>>());
}

#[test]
fn copy_of_the_data_directory_deletes_inherited_objects_only_after_a_claim() {
    let weir = eager_offload_home().start();
    publish(&weir, TOPIC, 0..25);
    until_local_copies_deleted(&weir, 2);
    let inherited = files(&archive(weir.home()));
    let is_copy = |weir: &Weir| weir.get("/weir/v1/overview").to_string().contains("weir object claim");
    let weir = weir.kill().start();
    assert!(!is_copy(&weir));

    // As a restore does, this puts the copy at the path of the original.
    let home = weir.kill();
    let (data, original) = (home.data(), home.directory().join("original"));
    fs::rename(&data, &original).unwrap();
    assert!(Command::new("cp").arg("-a").args([&original, &data]).status().unwrap().success());
    let weir = home.start();
    assert_eq!(read(&weir, TOPIC, 25), (0..25).collect::<Vec<_>>());
    publish(&weir, TOPIC, 25..45);
    wait::until("an object of the copy", || match files(&archive(weir.home())) {
        all if all.len() > inherited.len() => Ok(()),
        all => Err(format!("{all:?}")),
    });
    assert!(run_cli(&weir, &["topic", "delete", "old"]).0);
    let until_left = |weir: &Weir, expected: &[PathBuf]| {
        wait::until("the deletions", || match files(&archive(weir.home())) {
            left if left.len() == expected.len() && left.iter().all(|it| expected.contains(it)) => Ok(()),
            left => Err(format!("{left:?}")),
        });
    };
    until_left(&weir, &inherited);
    let weir = weir.kill().start();
    until_left(&weir, &inherited);
    assert!(is_copy(&weir));

    assert!(run_cli(&weir, &["object", "claim"]).0);
    until_left(&weir, &[]);
    assert!(!is_copy(&weir) && !is_copy(&weir.kill().start()));
}

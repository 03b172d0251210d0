//! Garbage collection of orphaned objects. Only objects written from this data directory are deleted.

use std::fs;
use std::process::Command;

use super::*;

fn eager() -> Home {
    home().set("offload.threshold-size=0B").set("offload.deletion-lag=0s").set("offload.sweep=1s")
}

#[test]
fn orphaned_object_is_deleted_and_logged() {
    let weir = eager().start();
    publish(&weir, TOPIC, 0..15);
    until_only_objects_are_left(&weir, 1);
    let object = files(&archive(weir.home())).remove(0);
    assert!(said(&weir, &["topic", "delete", "old"]).0);
    until_logged(&weir, "objects that no ledger needs any more were deleted");
    fs::write(&object, "late").unwrap();
    until_logged(&weir, "objects that nothing knew of were deleted");
    assert!(!object.exists());
}

#[test]
fn restored_backup_does_not_delete_newer_objects() {
    let home = eager().start().kill();
    let (data, backup, aside) = (home.data(), home.folder().join("backup"), home.folder().join("aside"));
    assert!(Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
    let change_places = || {
        for (from, to) in [(&data, &aside), (&backup, &data), (&aside, &backup)] {
            fs::rename(from, to).unwrap();
        }
    };
    let weir = home.start();
    publish(&weir, TOPIC, 0..25);
    until_only_objects_are_left(&weir, 2);
    let home = weir.kill();
    change_places();
    let weir = home.start();
    until_logged(&weir, "not written from this data folder");
    let home = weir.kill();
    change_places();
    assert_eq!(read(&home.start(), TOPIC, 25), (0..25).collect::<Vec<_>>());
}

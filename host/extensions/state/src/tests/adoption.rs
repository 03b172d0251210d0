//! What an instance has kept in files without shared state.

use std::fs;

use tempfile::TempDir;
use weir_bucket::Bucket;

use super::{Store, directories, topic};
use crate::facts::{self, Fact};
use crate::{Directories, Mark, Record, Seek};

/// Returns a data directory with these files.
fn disk_with(files: &[(&str, &str)]) -> TempDir {
    let disk = TempDir::new().unwrap();
    files
        .iter()
        .for_each(|(name, text)| Bucket::directory(disk.path().into()).put(name, text.as_bytes()).unwrap());
    disk
}

fn stored(store: &Store, name: &str) -> Option<String> {
    fs::read_to_string(store.path(name)).ok()
}

#[tokio::test]
async fn records_and_roles_reach_an_instance_that_has_never_had_them() {
    let (store, key) = (Store::new(), facts::key(&topic("t"), "s"));
    let disk = disk_with(&[
        (&format!("state/subscription-roles/{key}"), r#""billing""#),
        (&format!("state/subscriptions/{key}/deleting-1"), ""),
    ]);
    let seek = Seek::new("c", weir_types::Position { ledger: 1, entry: 2 }, 3);
    for fact in [Fact::mark(&key, Mark::Rewritten), Fact::filter(&key, Some("cel:true")), seek.fact(&key)] {
        fact.put(&Bucket::directory(disk.path().join("state"))).unwrap();
    }
    drop(store.instance_on(disk, Vec::new()));

    let other = store.instance();
    let filter = Some(Some("cel:true".to_owned()));
    let expected = Record { marks: vec![Mark::Rewritten], filter, seeks: vec![seek], ..Record::default() };
    assert_eq!(other.record().await, expected);
    let role = other.state.records().role(&topic("t"), "s", Some(None)).await.unwrap().unwrap();
    assert_eq!(role.first.as_deref(), Some("billing"));
}

#[test]
fn adoption_waits_for_the_store_and_never_brings_back_what_was_deleted() {
    let names = ["subscription-roles/a", "rollback-notes/a/b", "audit-2027-01/1.json"];
    let disk = disk_with(&[
        ("state/subscription-roles/a", "1"),
        ("audit/rollback-notes/a/b", "1"),
        ("audit/audit-2027-01/1.json", "1"),
    ]);
    let store = Store::new();
    store.set_available(false);
    let instance = store.instance_on(disk, Vec::new());
    assert!(instance.state.unready_reason().is_some());
    store.set_available(true);
    assert_eq!(instance.poll().state.unready_reason(), None);
    names.iter().for_each(|name| fs::remove_file(store.path(name)).unwrap());
    let instance = store.restart(instance);
    assert_eq!(names.map(|name| stored(&store, name)), [None, None, None]);

    // Without the marker, the instance has joined without its audit log, and has kept copies of the store's records since.
    fs::remove_file(instance.disk.path().join("state/adopted")).unwrap();
    drop(store.restart(instance));
    assert_eq!(names.map(|name| stored(&store, name).is_some()), [false, true, true]);
}

#[test]
fn histories_and_ports_of_two_instances_are_not_mixed() {
    let store = Store::new();
    let instance = |first: &str, is_longer: bool| {
        let mut files = vec![
            ("audit/binding-history/a/1.json", first),
            ("state/rocketmq/port-0", first),
            ("state/rocketmq/own-routes-7-10921", "true"),
        ];
        if is_longer {
            files.extend([("audit/binding-history/a/2.json", first), ("state/rocketmq/port-1", first)]);
            files.extend([
                ("audit/binding-history/b/1.json", first),
                ("state/rocketmq/routes-7-10921", "true"),
            ]);
        }
        let disk = disk_with(&files);
        directories(&disk).adopt(&store.bucket()).unwrap();
        let names = ["binding-history/a/2.json", "rocketmq/port-1", "rocketmq/routes-7-10921"];
        let knows_routes = disk.path().join("state/rocketmq/own-routes-7-10921").exists();
        (names.map(|name| stored(&store, name).is_some()), knows_routes)
    };
    assert_eq!(instance("x", false), ([false; 3], true));
    assert_eq!(instance("xy", true), ([false; 3], false));
    assert_eq!(stored(&store, "binding-history/b/1.json").as_deref(), Some("xy"));
    assert_eq!(instance("x", true), ([true; 3], true));
    assert_eq!(stored(&store, "rocketmq/own-routes-7-10921"), None);
}

#[test]
fn deployment_of_the_former_registrations_wins_over_that_of_the_data_directory() {
    let (store, disk) =
        (Store::new(), disk_with(&[("state/rocketmq/deployment", "1"), ("shared/rocketmq/deployment", "2")]));
    let registrations = Some(disk.path().join("shared"));
    Directories { registrations, ..directories(&disk) }.adopt(&store.bucket()).unwrap();
    assert_eq!(stored(&store, "rocketmq/deployment").as_deref(), Some("2"));
}

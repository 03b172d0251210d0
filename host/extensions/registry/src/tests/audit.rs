//! Tests of the audit records for changes that no request causes.

use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use serde_json::json;
use weir_model::AuditRecord;
use weir_model::recording::{Evidence, Recorder};
use weir_types::Kind;
use weir_types::testing::wait_until;

use crate::audit::Recorders;
use crate::checksums::digest_of;
use crate::fixture::{RegistryFixture, class, component, label};
use crate::{ClassRequests as _, Registry};

struct Spy<A, F>(A, F);

impl<A: Fn(Evidence), F: Fn(bool)> Recorder for Spy<A, F> {
    fn announce(&self, evidence: Evidence) -> std::io::Result<()> {
        self.0(evidence);
        Ok(())
    }

    fn finish(&self, has_taken_effect: bool) {
        self.1(has_taken_effect);
    }
}

fn audited() -> (RegistryFixture, Arc<Mutex<Vec<AuditRecord>>>) {
    let records = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&records);
    let hook = Recorders(Arc::new(move |record| {
        let sink = Arc::clone(&sink);
        Box::new(Spy(drop, move |is_done: bool| sink.lock().extend(is_done.then(|| record.clone()))))
    }));
    (RegistryFixture::with(|options| options.audit = hook), records)
}

#[test]
fn changes_to_files_are_recorded_once() {
    let (mut fixture, records) = audited();
    let (first, second, other) =
        (component("demo.F", "1"), component("demo.F", "2"), component("demo.G", "1"));
    fixture.register_file("f.wasm", &first).unwrap();
    fixture.register_file("f.wasm", b"<html>").unwrap_err();
    fixture.register_file("f.wasm", &second).unwrap();
    fixture.restart();
    fixture.register_file("f.wasm", &second).unwrap();
    fixture.register_file("f.wasm", &other).unwrap();
    let path = fixture.plugins().join("f.wasm");
    fixture.extensions.file_deleted(&path);
    let records = records.lock();
    assert!(records.iter().all(|record| record.source == path.to_str().unwrap() && record.tenant.is_none()));
    let found =
        records.iter().map(|record| (&*record.action, &*record.target, record.sha256.clone().unwrap()));
    let expected = [
        ("extension.register", "demo.F", digest_of(&first)),
        ("extension.register", "demo.F", digest_of(&second)),
        ("extension.register", "demo.G", digest_of(&other)),
        ("extension.remove", "demo.F", digest_of(&second)),
        ("extension.remove", "demo.G", digest_of(&other)),
    ];
    assert_eq!(Vec::from_iter(found), expected);
}

#[test]
fn automatic_rollbacks_are_recorded_and_requests_are_not() {
    let (fixture, records) = audited();
    let owned = class("demo.F@acme");
    let fail_trial = |count: usize| {
        let (_, trial) = fixture.extensions.configured_with_trial(&owned, Kind::Filter, None).unwrap();
        trial.unwrap().count(0, 1000, None);
        wait_until("the record", || records.lock().len() == count);
    };
    for version in ["1", "2"] {
        fixture.upload(owned.as_str(), &component("demo.F", version)).unwrap();
    }
    fail_trial(1);
    fixture.extensions.set_config(&owned, json!({ "n": 1 })).unwrap();
    fail_trial(2);
    fixture.extensions.remove(&owned, false).unwrap();
    let rollback = |detail: String| AuditRecord {
        source: "trial".to_owned(),
        action: "extension.rollback".to_owned(),
        target: owned.to_string(),
        tenant: Some("acme".to_owned()),
        sha256: Some(digest_of(&component("demo.F", "1"))),
        detail: Some(detail),
        ..AuditRecord::default()
    };
    let version =
        format!("to version {} from version 2, sha256 {}", label("1"), digest_of(&component("demo.F", "2")));
    assert_eq!(*records.lock(), [version, "to the previous configuration".to_owned()].map(rollback));
}

#[test]
fn change_is_announced_before_it_takes_effect_with_the_state_that_a_restart_finds() {
    let (announced, registry) =
        (Arc::new(Mutex::new(Vec::new())), Arc::new(OnceLock::<Weak<Registry>>::new()));
    let (sink, watched) = (Arc::clone(&announced), Arc::clone(&registry));
    let announce = move |evidence| {
        let Evidence::Class { key, fingerprint: after } = evidence else {
            panic!("a restart could not decide it")
        };
        let now = watched.get().unwrap().upgrade().unwrap().fingerprints().remove(&key);
        sink.lock().push((now, after));
    };
    let hook = Recorders(Arc::new(move |_| Box::new(Spy(announce.clone(), drop))));
    let mut fixture = RegistryFixture::with(|options| options.audit = hook);
    registry.set(Arc::downgrade(&fixture.extensions)).unwrap();
    let state = |fixture: &RegistryFixture| fixture.extensions.fingerprints().remove("demo.F");
    let [first, second] = ["1", "2"].map(|version| {
        fixture.register_file("f.wasm", &component("demo.F", version)).unwrap();
        state(&fixture)
    });
    let (_, trial) = fixture.extensions.configured_with_trial(&class("demo.F"), Kind::Filter, None).unwrap();
    trial.unwrap().count(0, 1000, None);
    wait_until("the rollback", || state(&fixture) == first);
    assert_eq!(
        *announced.lock(),
        [(None, first.clone()), (first.clone(), second.clone()), (second, first.clone())]
    );
    fixture.restart();
    assert_eq!(state(&fixture), first);
}

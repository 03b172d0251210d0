//! Commits of a class together with its bindings, and the substitutes for a version that does not work.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use parking_lot::Mutex;
use weir_commit::Row;
use weir_filter::{FilterRef, OnFailure, PauseReason};
use weir_registry::ClassRequests as _;

use super::*;

/// Binds the class with its own configuration. Only a pause for a substitute stops the policy `deliver`.
pub(super) fn bound(name: &str, n: u64) -> Binding {
    let filters = vec![FilterRef { class: class(), config: Some(json!({ "n": n })) }];
    Binding { filters, on_failure: OnFailure::Deliver, ..binding(name) }
}

pub(super) fn required(name: &str) -> Binding {
    let required = Some("policy".to_owned().try_into().unwrap());
    Binding {
        required,
        ..Binding::new(Target::Topic(topic(name)), vec![FilterRef { class: class(), config: None }])
    }
}

/// Proposes a version with a class configuration of the same number, and some bindings.
pub(super) fn propose(committer: &Committer, version: u64, bindings: &[Binding]) -> Proposal {
    let (mut proposal, bytes, from) = (committer.propose(), artifact(version).into(), "a test".to_owned());
    let upload = weir_registry::Upload {
        bytes,
        crc32: None,
        sha256: None,
        signature: None,
        config: None,
        force: false,
        from,
    };
    proposal.classes.put(&class(), Some(upload), Some(&json!({ "n": version })), false).unwrap();
    proposal.change_bindings(&Vec::from_iter(bindings.iter().cloned().map(Change::set)), &[]).unwrap();
    proposal
}

impl Instance {
    pub(super) fn apply(&self, version: u64, bindings: &[Binding]) {
        let committer = &self.poll().state.0.committer;
        assert!(committer.try_commit(propose(committer, version, bindings), &()).unwrap());
    }

    pub(super) fn pause(&self, name: &str) -> Option<String> {
        let chain =
            self.bindings.chain_with(&topic(name), "s", &self.bindings.policy(&topic(name), None), None)?;
        let reason = chain.pause_reason();
        assert_eq!(chain.pin().paused().map(|it| &it.reason), reason.as_ref());
        reason.map(|reason| reason.to_string())
    }

    pub(super) fn paused<'a>(&self, names: &[&'a str]) -> Vec<&'a str> {
        names.iter().copied().filter(|name| self.pause(name).is_some()).collect()
    }
}

#[test]
fn commit_is_one_generation_and_a_stale_proposal_is_refused() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    let stale = propose(&b.state.0.committer, 2, &[bound("u", 2)]);
    a.apply(1, &[bound("t", 1)]);
    assert!(!b.state.0.committer.try_commit(stale, &()).unwrap());
    assert_eq!(
        (store.count("generations"), b.versions(), b.bindings.list()),
        (2, vec![1], vec![bound("t", 1)])
    );
}

#[test]
fn chain_of_an_earlier_commit_never_runs_with_later_classes_or_bindings() {
    let store = Store::new();
    let a = store.instance();
    a.apply(1, &[bound("same", 1), bound("changed", 1)]);
    let [same, changed] = ["same", "changed"].map(|name| a.bindings.chain(&topic(name), "s").unwrap());
    let old_policy = a.bindings.policy(&topic("r"), None);
    a.apply(2, &[bound("changed", 2), required("r")]);
    let unrestricted = a.bindings.chain_with(&topic("r"), "s", &old_policy, None).unwrap();
    let reasons = [same, changed, unrestricted].map(|chain| chain.pin().paused().map(|it| it.reason.clone()));
    assert_eq!(reasons, [None, Some(PauseReason::Outdated), Some(PauseReason::Outdated)]);
}

#[test]
fn failed_trial_pauses_changed_and_required_chains_until_its_rollback_is_accepted() {
    let (store, all) = (Store::new(), ["same", "changed", "r", "during", "unaware", "after"]);
    let (a, b) = (store.instance(), store.instance());
    a.apply(1, &[bound("same", 1), bound("changed", 1), required("r")]);
    a.apply(2, &[bound("changed", 2)]);
    b.put(bound("during", 2)).unwrap();
    a.end_trial(true);
    b.put(bound("unaware", 2)).unwrap();
    a.poll();
    b.put(bound("after", 1)).unwrap();
    let (a, new) = (store.restart(a), store.instance());
    for instance in [&a, &b, &new] {
        assert_eq!((instance.versions(), instance.config()), (vec![1], Some(json!({ "n": 1 }))));
        assert_eq!(instance.paused(&all), ["changed", "r", "during", "unaware"]);
    }
    assert!(new.pause("r").unwrap().contains("weir extension rollback demo.A --accept"));

    b.put(bound("changed", 1)).unwrap();
    b.put(bound("during", 3)).unwrap();
    b.put(Binding { on_failure: OnFailure::Pause, ..required("r") }).unwrap();
    b.put(bound("r", 7)).unwrap();
    assert_eq!(a.poll().paused(&all), ["r", "unaware"]);
    new.committer().accept_rollback(&class()).unwrap();
    assert_eq!((a.poll().paused(&all), a.versions()), (vec![], vec![1]));
}

#[test]
fn corrected_version_does_not_resume_a_required_binding_with_the_restored_configuration() {
    let store = Store::new();
    let a = store.instance();
    a.apply(1, &[bound("t", 1), required("r")]);
    a.apply(2, &[]);
    a.end_trial(true);
    a.poll().upload(3);
    assert_eq!(a.poll().paused(&["t", "r"]), ["r"]);
    a.committer().set_config(&class(), json!({ "n": 2 })).unwrap();
    assert_eq!(a.poll().pause("r"), None);
}

#[test]
fn failed_version_keeps_the_configuration_of_an_earlier_commit() {
    let store = Store::new();
    let a = store.instance();
    a.apply(1, &[Binding { filters: vec![FilterRef { class: class(), config: None }], ..binding("t") }]);
    a.committer().set_config(&class(), json!({ "n": 2 })).unwrap();
    a.upload(2);
    a.registry().configured_with_trial(&class(), Kind::Filter, None).unwrap().1.unwrap().report_hang();
    wait_until("the rollback", || a.versions() == [1]);
    assert_eq!((a.poll().config(), a.pause("t")), (Some(json!({ "n": 2 })), None));
}

#[test]
fn failed_trial_keeps_a_later_configuration_and_sees_a_removed_binding() {
    let store = Store::new();
    let a = store.instance();
    let by_class = Binding { filters: vec![FilterRef { class: class(), config: None }], ..binding("t") };
    let pattern = Binding { target: Target::Pattern("public/default/p.*".to_owned()), ..bound("p", 1) };
    a.apply(1, &[by_class, pattern, bound("p1", 5)]);
    a.apply(2, &[]);
    a.committer().set_config(&class(), json!({ "n": 3 })).unwrap();
    a.unbind("p1").unwrap();
    a.registry().configured_with_trial(&class(), Kind::Filter, None).unwrap().1.unwrap().report_hang();
    wait_until("the rollback", || a.versions() == [1]);
    assert_eq!((a.poll().config(), a.paused(&["t", "p1", "p2"])), (Some(json!({ "n": 3 })), vec!["t", "p1"]));
}

#[test]
fn instance_that_cannot_load_a_version_serves_only_unchanged_chains() {
    let (store, all) = (Store::new(), ["same", "changed", "r"]);
    let (a, b) = (store.instance(), store.instance());
    a.apply(1, &[bound("same", 1), bound("changed", 1), required("r")]);
    b.poll();
    a.apply(2, &[bound("changed", 2)]);
    let path = store.path(&format!("artifacts/{}", digest_of(&artifact(2))));
    fs::remove_file(&path).unwrap();
    assert_eq!(b.poll().paused(&all), ["changed", "r"]);
    store.set_available(false);
    let b = store.restart(b);
    assert_eq!((b.versions(), b.paused(&all)), (vec![1], vec!["changed", "r"]));
    store.set_available(true);
    fs::write(path, artifact(2)).unwrap();
    assert_eq!((b.poll().versions(), b.paused(&all)), (vec![2, 1], vec![]));
}

#[test]
fn rollback_of_a_file_holds_on_every_instance() {
    let store = Store::new();
    let [a, b, only_new, empty] = [(); 4].map(|()| store.instance());
    for (instance, version) in [(&a, 1), (&a, 2), (&b, 1), (&b, 2), (&only_new, 2)] {
        instance.install_file(version).unwrap();
    }
    a.put(bound("t", 1)).unwrap();
    a.committer().rollback(&class(), "a test", false).unwrap();
    assert_eq!((b.poll().versions(), b.pause("t")), (vec![1], None));
    assert!(only_new.poll().pause("t").unwrap().contains("lacks the previous version"));
    for instance in [&a, &b, &only_new] {
        assert!(instance.poll().install_file(2).unwrap_err().contains("rolled back"));
    }
    empty.poll().install_file(2).unwrap();
    assert!(empty.pause("t").unwrap().contains("lacks the previous version"));
    assert!(empty.poll().pause("t").unwrap().contains("lacks the previous version"));
    only_new.install_file(1).unwrap();
    assert_eq!((only_new.poll().versions(), only_new.pause("t")), (vec![1], None));
}

#[test]
fn upload_through_an_instance_without_the_class_keeps_its_rollbacks() {
    let store = Store::new();
    let a = store.instance();
    for version in [1, 2] {
        a.install_file(version).unwrap();
    }
    a.committer().rollback(&class(), "a test", false).unwrap();
    let empty = store.instance();
    empty.upload(3);
    for instance in [&a, &empty] {
        let error = instance.poll().committer().register(upload(2)).unwrap_err();
        assert!(error.to_string().contains("rolled back"), "{error}");
    }
    a.committer().rollback(&class(), "a test", false).unwrap();
    assert!(a.install_file(2).unwrap_err().contains("rolled back"));
    assert_eq!(a.versions(), [1]);
    store.instance().apply(4, &[]);
    assert_eq!((a.poll().versions()[0], a.info().rolled_back.len()), (4, 2));
}

#[test]
fn instance_whose_disk_fails_during_a_commit_restarts_with_one_state() {
    for (blocked, expected) in [("extensions/commit.json", 1), ("state/generation.json.tmp", 2)] {
        let store = Store::new();
        let (a, b) = (store.instance(), store.instance());
        a.apply(1, &[bound("t", 1)]);
        let blocked = b.poll().disk.path().join(blocked);
        fs::create_dir(&blocked).unwrap();
        a.apply(2, &[bound("t", 2)]);
        b.poll().assert_error("cannot write to the data directory");
        fs::remove_dir(blocked).unwrap();
        store.set_available(false);
        let b = store.restart(b);
        assert_eq!((b.versions()[0], b.bindings.list()), (expected, vec![bound("t", expected)]));
    }
}

/// Tables that outlive a host, and a fault that precedes each write.
struct Tables(Arc<Mutex<BTreeMap<String, Option<Value>>>>, fn() -> io::Result<()>);

impl Storage for Tables {
    fn scan(&self, table: &str, prefix: &str) -> io::Result<Vec<Value>> {
        Ok(self
            .0
            .lock()
            .iter()
            .filter(|(key, _)| key.starts_with(&format!("{table} {prefix}")))
            .filter_map(|(_, it)| it.clone())
            .collect())
    }

    fn write(&self, rows: &[Row]) -> io::Result<()> {
        self.1()?;
        self.0
            .lock()
            .extend(rows.iter().map(|row| (format!("{} {}", row.table, row.key), row.value.clone())));
        Ok(())
    }
}

#[test]
fn unshared_commit_is_withdrawn_after_an_error_and_completed_after_a_crash() {
    let (disk, tables) = (TempDir::new().unwrap(), Arc::default());
    let faults: [fn() -> io::Result<()>; 3] =
        [|| Ok(()), || Err(io::Error::other("full")), || panic!("crash")];
    let open = |fault| open_committer(&disk, Some(Box::new(Tables(Arc::clone(&tables), fault))));
    for ((version, fault), expected) in (1..).zip(faults).zip([1, 1, 3]) {
        let host = open(fault);
        let proposal = propose(&host, version, &[bound("t", version)]);
        let result = catch_unwind(AssertUnwindSafe(move || host.try_commit(proposal, &())));
        assert_eq!(matches!(result, Ok(Ok(true))), version == 1);
        let host = open(faults[0]);
        let info = host.bindings().extensions().info(&class()).unwrap();
        assert_eq!(
            (info.summary.sha256, info.config),
            (digest_of(&artifact(expected)), Some(json!({ "n": expected })))
        );
        assert_eq!(host.bindings().list(), [bound("t", expected)]);
    }
}

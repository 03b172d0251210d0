//! Instances that are behind, cut off, or of an earlier release.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{DAY, Instance, Store, backdate, binding, class, object_name};
use crate::contents::Contents;
use crate::format::{self, Addition};
use crate::instances::{Instances, UNREACHABLE_PERIOD};
use crate::peers::LEVEL;
use crate::{Needed, Options};

impl Instance {
    /// Waits for the others to have this instance's generation.
    async fn confirm(&self, limit: Duration) -> Result<Option<String>, String> {
        self.state.confirm(self.generation().unwrap(), &Needed::default(), limit).await
    }

    /// Reports, and then makes the report that of a release with this level.
    pub(super) fn report_as(&self, store: &Store, level: u32) {
        self.state.0.report().unwrap();
        let path = store.path(&format!("instances/{}.json", self.state.instance().name));
        let mut report: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        report["details"]["level"] = level.into();
        fs::write(&path, report.to_string()).unwrap();
    }
}

#[test]
fn instance_that_starts_behind_a_live_one_is_not_ready() {
    let store = Store::new();
    let (ahead, restarted) = (store.instance(), store.instance());
    restarted.bind("t").unwrap();
    ahead.bind("u").unwrap();
    ahead.state.0.report().unwrap();
    let path = store.path(&object_name(3));
    let lost = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    let late = [store.restart(restarted), store.instance()];
    for instance in &late {
        assert!(
            instance.state.unready_reason().unwrap().contains("does not follow generation 3, which instance")
        );
        assert!(instance.bind("v").is_err() && instance.unbind("t").is_err());
    }
    // The same number with another history does not help.
    let mut other: Value = serde_json::from_slice(&lost).unwrap();
    other["history"][0] = 7.into();
    fs::write(&path, other.to_string()).unwrap();
    assert!(late.iter().all(|instance| instance.poll().state.unready_reason().is_some()));
    fs::write(&path, lost).unwrap();
    assert!(late.iter().all(|it| it.poll().state.unready_reason().is_none() && it.is_bound("u")));
}

#[test]
fn running_instance_serves_during_an_outage_up_to_its_limit() {
    let (store, limit, disk) = (Store::new(), DAY / 2, TempDir::new().unwrap());
    let limited = Instance::open(Options { max_outage: Some(limit), ..store.options(&disk) }, disk);
    let unlimited = store.instance();
    store.set_available(false);
    assert!([&limited, &unlimited].iter().all(|it| it.poll().state.unready_reason().is_none()));
    let expires = |it: &Instance| it.state.0.status.borrow().stale_reason(Instant::now() + limit).is_some();
    assert_eq!([&limited, &unlimited].map(expires), [true, false]);
}

#[tokio::test]
async fn silent_instance_with_a_limit_has_paused_before_changes_ignore_it() {
    let (store, limit) = (Store::new(), Duration::from_secs(600));
    let disk = TempDir::new().unwrap();
    let silent = Instance::open(Options { max_outage: Some(limit), ..store.options(&disk) }, disk);
    let other = store.instance();
    other.bind("t").unwrap();
    assert!(other.confirm(Duration::from_millis(200)).await.is_err());
    let report = store.path(&format!("instances/{}.json", silent.state.instance().name));
    backdate(&report);
    assert_eq!(other.confirm(limit).await, Ok(None));

    // It can read the store, but not report.
    fs::remove_file(&report).unwrap();
    fs::create_dir(&report).unwrap();
    *silent.state.0.instances.reported.lock() = None;
    assert!(silent.poll().is_bound("t") && silent.state.stale_reason().is_some());
    silent.assert_error("cannot report itself");
    fs::remove_dir(&report).unwrap();
    silent.state.0.report().unwrap();
    assert!(silent.state.stale_reason().is_some(), "a change may have been made before that report");
    assert_eq!(silent.poll().state.stale_reason(), None);
}

#[test]
fn peer_has_stopped_only_if_both_clocks_say_so() {
    let (store, limit) = (Store::new(), Duration::from_secs(60));
    let disk = TempDir::new().unwrap();
    let peer = Instance::open(Options { max_outage: Some(limit), ..store.options(&disk) }, disk);
    let own = store.instance();
    let instances = &own.state.0.instances;
    let view = |local: SystemTime| {
        let seen = instances.others(local).unwrap().remove(0);
        (seen.is_live(), seen.has_paused(), instances.wrong_clock.reason().unwrap_or_default())
    };
    assert_eq!(view(SystemTime::now()), (true, false, String::new()));
    assert!(
        matches!(view(SystemTime::now() + limit * 3), (true, false, warning) if warning.contains("s ahead of"))
    );

    backdate(&store.path(&format!("instances/{}.json", peer.state.instance().name)));
    assert!(matches!(view(SystemTime::now() - DAY), (true, false, warning) if warning.contains("s behind")));
    assert_eq!(view(SystemTime::now()), (false, true, String::new()));
    // A process that writes no report does not know the store's time.
    let unseen = Instances::new(Arc::clone(&own.state.0.bucket), String::new()).others(SystemTime::now());
    assert!(unseen.unwrap().iter().all(|peer| !peer.has_paused()));
}

#[tokio::test]
async fn change_fails_only_for_an_instance_that_lacks_it() {
    let (store, limit) = (Store::new(), Duration::from_secs(1));
    let (a, b) = (store.instance(), store.instance());
    let name = b.state.instance().name;
    a.upload(1);
    fs::remove_dir_all(store.path("artifacts")).unwrap();
    b.poll().state.0.report().unwrap();
    let (upload, needed) = (a.generation().unwrap(), Needed { classes: vec![class()], tables: Vec::new() });
    let cannot_load = format!("{name} (cannot load it)");
    assert!(a.state.confirm(upload, &needed, limit).await.unwrap_err().contains(&cannot_load));
    a.bind("t").unwrap();
    b.poll().state.0.report().unwrap();
    let repeated = a.state.confirm(upload + 1, &needed, limit).await;
    assert!(repeated.unwrap_err().contains(&cannot_load), "another change in between confirms nothing");
    assert!(a.confirm(DAY).await.unwrap().unwrap().contains(&format!("report an error: {name}")));
    a.bind("u").unwrap();
    backdate(&store.path(&format!("instances/{name}.json")));
    a.state.0.clean_up(SystemTime::now()).unwrap();
    assert!(a.confirm(DAY).await.unwrap_err().contains(&format!("{name} (unreachable)")));
    a.state.0.clean_up(SystemTime::now() + UNREACHABLE_PERIOD).unwrap();
    assert_eq!(a.confirm(DAY).await, Ok(None));
    store.set_available(false);
    assert!(a.confirm(DAY).await.unwrap_err().contains("does not say whether"));
}

#[tokio::test]
async fn change_waits_beyond_its_limit_for_an_instance_that_is_busy() {
    let (store, limit) = (Store::new(), Duration::from_secs(1));
    let (a, b) = (store.instance(), store.instance());
    a.bind("t").unwrap();
    b.state.0.status.send_modify(|status| {
        status.poll_began = Some(Instant::now());
        assert!(status.check_progress(Instant::now() + Duration::from_secs(5)));
    });
    b.state.0.report().unwrap();
    let finish = async {
        tokio::time::sleep(2 * limit).await;
        b.poll().state.0.report().unwrap();
    };
    assert_eq!(tokio::join!(a.confirm(limit), finish).0, Ok(None));
}

#[test]
fn first_addition_waits_for_the_upgrade() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    let name = b.state.instance().name;
    let additions = [Addition { name: "a binding", is_in: |contents| !contents.bindings.is_empty() }];
    let (without, mut with) = (Contents::default(), Contents::default());
    with.bindings.push(binding("t"));
    let check = |newest, next| format::check(&additions, newest, next, || a.state.0.instances.serving());

    b.report_as(&store, LEVEL - 1);
    // One that is unreachable may still be filtering.
    backdate(&store.path(&format!("instances/{name}.json")));
    let refusal = check(&without, &with).unwrap_err().to_string();
    assert!(refusal.contains("would misread a binding") && refusal.contains(&name), "{refusal}");
    for (newest, next) in [(&without, &without), (&with, &with), (&with, &without)] {
        check(newest, next).unwrap();
    }
    b.state.0.report().unwrap();
    check(&without, &with).unwrap();
}

#[test]
fn pause_is_stored_beside_the_previous_release_in_a_format_that_it_follows() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    b.report_as(&store, LEVEL - 1);
    let control = json!({ "subscriber": [{ "group": "T@G" }, ""], "pause": { "by": "ops", "since": 1 } });
    let mut proposal = a.committer().propose();
    proposal.set_controls(vec![serde_json::from_value(control).unwrap()]);
    a.committer().check(&proposal).unwrap();
    assert!(a.committer().try_commit(proposal, &()).unwrap());
    let stored = fs::read(store.path(&object_name(a.generation().unwrap()))).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&stored).unwrap()["format"], 7);
    assert!(b.poll().bindings.group_pause("T@G").is_some());
}

#[test]
fn earlier_instance_is_named_while_it_may_filter() {
    let (store, disk) = (Store::new(), TempDir::new().unwrap());
    let limit = Some(Duration::from_secs(600));
    let limited = Instance::open(Options { max_outage: limit, ..store.options(&disk) }, disk);
    let (unlimited, own) = (store.instance(), store.instance());
    for (peer, may_filter_when_silent) in [(&limited, false), (&unlimited, true)] {
        let name = peer.state.instance().name;
        assert_eq!(own.state.earlier_instance().unwrap(), None);
        peer.report_as(&store, LEVEL - 1);
        assert_eq!(own.state.earlier_instance().unwrap().as_ref(), Some(&name));
        backdate(&store.path(&format!("instances/{name}.json")));
        assert_eq!(own.state.earlier_instance().unwrap(), may_filter_when_silent.then_some(name));
    }
    store.set_available(false);
    assert!(own.state.earlier_instance().is_err());
}

#[test]
fn new_instance_learns_that_a_role_was_once_exempt() {
    let store = Store::new();
    let a = store.instance();
    let required = |roles: &[&str]| -> weir_filter::Binding {
        let binding = json!({ "topic": "t", "required": "pii", "except-roles": roles, "filters": ["a.B"], "origin": "rest" });
        serde_json::from_value(binding).unwrap()
    };
    a.put(required(&[])).unwrap();
    assert!(!a.poll().bindings.had_exemptions() && !store.instance().bindings.had_exemptions());
    a.put(required(&["billing"])).unwrap();
    a.put(required(&[])).unwrap();
    assert!(a.poll().bindings.had_exemptions() && store.instance().bindings.had_exemptions());
}

#[tokio::test]
async fn change_does_not_wait_for_a_later_one() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    let ((), first) = a.committer().commit(|_| Ok::<_, ()>(((), ()))).unwrap().unwrap();
    b.poll().state.0.report().unwrap();
    a.bind("t").unwrap();
    assert_eq!(a.state.confirm(first.generation.unwrap(), &Needed::default(), DAY).await, Ok(None));
}

#[tokio::test]
async fn peer_that_is_too_old_is_reported() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    let name = b.state.instance().name;
    for (level, is_too_old) in [(LEVEL, false), (LEVEL - 1, false), (LEVEL - 2, true)] {
        b.report_as(&store, level);
        let listed = a.state.instances().await.into_iter().find(|it| it.name == name).unwrap();
        let warning = a.confirm(Duration::from_secs(60)).await.unwrap();
        let reports = [listed.last_error, warning, a.state.0.instances.too_old.reason()];
        assert_eq!(reports.map(|it| it.is_some_and(|it| it.contains("too old"))), [is_too_old; 3], "{level}");
    }
    backdate(&store.path(&format!("instances/{name}.json")));
    a.state.0.survey().unwrap();
    assert!(a.state.0.instances.too_old.reason().is_none());
}

#[test]
fn fuzz_report() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    b.state.0.assess_bindings();
    b.state.0.report().unwrap();
    let path = store.path(&format!("instances/{}.json", b.state.instance().name));
    weir_fuzz::fuzz(&[fs::read(&path).unwrap()], |bytes, _| {
        fs::write(&path, bytes).unwrap();
        assert!(a.state.0.survey().unwrap().len() <= 1);
    });
}

#[test]
fn panic_or_stall_while_following_is_the_error_of_the_instance_until_it_follows_again() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    let is_broken = Arc::new(AtomicBool::new(true));
    let seen = Arc::clone(&is_broken);
    b.registry().on_change(move || assert!(!seen.load(Ordering::Relaxed), "a bug"));
    a.upload(1);
    assert!(!b.state.0.poll());
    b.assert_error("an internal error ended the loading");
    assert_eq!((b.generation(), b.state.unready_reason()), (Some(1), None));
    is_broken.store(false, Ordering::Relaxed);
    b.poll().assert_error("");
    assert_eq!(b.versions(), [1]);

    b.state.0.status.send_modify(|status| {
        status.poll_began = Some(Instant::now());
        assert!(!status.check_progress(Instant::now()) && status.check_progress(Instant::now() + DAY));
    });
    b.assert_error("check that gateway.state answers");
    b.poll().assert_error("");
}

#[test]
fn name_from_a_report_is_quoted_in_commands() {
    assert_eq!(crate::error::forget_command("-$(id)").to_string(), "weir gateway forget -- '-$(id)'");
}

#[tokio::test]
async fn copies_of_a_data_directory_get_their_own_names() {
    let (store, disk) = (Store::new(), TempDir::new().unwrap());
    let original = store.instance();
    let name = original.state.instance().name;
    let path = store.path(&format!("instances/{name}.json"));
    let mut earlier: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    earlier["process"] = 1.into();
    earlier["instance"]["reported-at"] = 1.into();
    fs::write(&path, earlier.to_string()).unwrap();
    assert!(!original.state.0.avoid_namesake().unwrap(), "a restored report is no other instance");

    fs::create_dir(disk.path().join("state")).unwrap();
    fs::write(disk.path().join("state/name"), &name).unwrap();
    let copy = store.instance_on(disk, Vec::new());
    assert_eq!([&copy, &original].map(|it| it.state.0.avoid_namesake().unwrap()), [false, true]);
    original.state.0.report().unwrap();
    let new_name = original.state.instance().name;
    assert_ne!(new_name, name);

    copy.bind("t").unwrap();
    let error = copy.confirm(Duration::from_millis(200)).await.unwrap_err();
    assert!(error.contains(&new_name), "{error}");
    assert_eq!(store.restart(original).state.instance().name, new_name);
}

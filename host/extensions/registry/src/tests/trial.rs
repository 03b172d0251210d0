//! Trial tests. A new version either passes or is automatically rolled back to the last good version.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use serde_json::json;
use weir_types::testing::wait_until;
use weir_types::{CallFailure, CallFailureKind, Kind};

use crate::ClassRequests as _;
use crate::errors::RegisterError;
use crate::fixture::{
    ChangeWaiter, RegistryFixture, artifact, class, component, configurable, label, upload,
};
use crate::info::ExtensionInfo;
use crate::source::Source;
use crate::stats::CallStats;
use crate::trial::{Trial, reject_rate_change};

/// Returns a registry in which version 2 has replaced version 1 and is on trial.
fn with_version_2_on_trial() -> RegistryFixture {
    let fixture = RegistryFixture::new();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert!(trial(&fixture).is_none(), "the first version has no rollback target");
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    fixture
}

fn trial(fixture: &RegistryFixture) -> Option<Trial> {
    fixture.extensions.configured_with_trial(&class("demo.F"), Kind::Filter, None).unwrap().1
}

fn info(fixture: &RegistryFixture) -> ExtensionInfo {
    fixture.extensions.info(&class("demo.F")).unwrap()
}

fn trap() -> CallFailure {
    CallFailure::new(CallFailureKind::Trap, "unreachable")
}

/// Records results, waits for the trial to end, and asserts that `version` is active.
#[track_caller]
fn ends_with(fixture: &RegistryFixture, verdicts: u64, failed: u64, version: &str) {
    let changes = ChangeWaiter::of(&fixture.extensions);
    trial(fixture).unwrap().count(verdicts, failed, Some(&trap()));
    changes.until("the end of the trial", || info(fixture).trial.is_none());
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some(version));
}

#[test]
fn lister_trial_is_a_tenth_as_long() {
    let lister = |version: &str| {
        artifact("\0asm", &json!({ "class": "demo.L", "version": version, "kinds": ["lister"] }))
    };
    let fixture = RegistryFixture::new();
    let trial = || fixture.extensions.configured_with_trial(&class("demo.L"), Kind::Lister, None).unwrap().1;
    let info = || fixture.extensions.info(&class("demo.L")).unwrap();
    fixture.upload("demo.L", &lister("1")).unwrap();
    assert!(trial().is_none());
    for (version, answered, failed, expected_version) in
        [("2", 9, 1, "1"), ("3", 100, 0, "3"), ("4", 99, 1, "4")]
    {
        fixture.upload("demo.L", &lister(version)).unwrap();
        assert_eq!(info().trial.unwrap().messages, 100);
        let changes = ChangeWaiter::of(&fixture.extensions);
        trial().unwrap().count(answered, failed, Some(&trap()));
        changes.until("the end of the trial", || info().trial.is_none());
        assert_eq!(info().summary.version, expected_version, "{version}");
    }
    assert!(info().rolled_back[0].reason.starts_with("failed on 1 of its first 10 listings"));
}

#[test]
fn version_that_fails_too_often_is_rolled_back_permanently() {
    let mut fixture = with_version_2_on_trial();
    ends_with(&fixture, 98, 2, "1");
    assert_eq!(fixture.extensions.auto_rollbacks(), 1);
    for _ in 0..2 {
        let rolled_back = &info(&fixture).rolled_back;
        assert_eq!((rolled_back.len(), rolled_back[0].version.as_str()), (1, "2"));
        assert_eq!(
            rolled_back[0].reason,
            format!(
                "failed on 2 of its first 100 messages, which version {} handled; last failure: trap: unreachable",
                label("1")
            )
        );
        let error = fixture.upload("demo.F", &component("demo.F", "2")).unwrap_err();
        assert!(matches!(error, RegisterError::RolledBack { .. }), "{error}");
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
        fixture.restart();
    }
}

#[test]
fn version_that_hangs_is_rolled_back_immediately() {
    let fixture = with_version_2_on_trial();
    let changes = ChangeWaiter::of(&fixture.extensions);
    trial(&fixture).unwrap().report_hang();
    changes.until("the end of the trial", || info(&fixture).trial.is_none());
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    assert_eq!(info(&fixture).rolled_back[0].reason, "a call did not return");
    // A version with a hung call cannot be the fallback for its successor.
    let configured = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    configured.begin_hung_call();
    assert_eq!(info(&fixture).counts.hung_calls, 1);
    fixture.upload("demo.F", &component("demo.F", "3")).unwrap();
    assert!(trial(&fixture).is_none());
    configured.end_hung_call();
}

#[test]
fn version_that_rarely_fails_passes() {
    let mut fixture = with_version_2_on_trial();
    let on_trial = info(&fixture).trial.unwrap();
    assert_eq!((on_trial.last_good.as_str(), on_trial.messages), ("1", 1000));
    assert_eq!(on_trial.last_good_sha256, info(&fixture).previous[0].sha256);
    trial(&fixture).unwrap().count(980, 0, None);
    ends_with(&fixture, 10, 10, "2");
    assert_eq!((fixture.extensions.auto_rollbacks(), info(&fixture).previous_count), (0, 1));
    fixture.restart();
    assert!(info(&fixture).trial.is_none(), "the trial was passed");
}

#[test]
fn no_rollback_before_the_minimum_message_count() {
    let fixture = with_version_2_on_trial();
    let on_trial = trial(&fixture).unwrap();
    on_trial.count(0, 99, Some(&trap()));
    assert_eq!(info(&fixture).trial.map(|trial| (trial.evaluated, trial.failed)), Some((99, 99)));
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    ends_with(&fixture, 1, 0, "1");
}

#[test]
fn restart_resets_the_trial() {
    let mut fixture = with_version_2_on_trial();
    trial(&fixture).unwrap().count(0, 99, Some(&trap()));
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    assert!(trial(&fixture).unwrap().last_good().is_some(), "the last good version is loaded again");
    assert_eq!(info(&fixture).trial.unwrap().evaluated, 0);
    ends_with(&fixture, 0, 100, "1");
}

#[test]
fn last_good_version_is_the_last_that_passed() {
    let fixture = RegistryFixture::with(|options| options.keep_versions = 1);
    for version in ["1", "2", "3"] {
        fixture.upload("demo.F", &component("demo.F", version)).unwrap();
    }
    let previous: Vec<String> =
        info(&fixture).previous.into_iter().map(|previous| previous.version).collect();
    assert_eq!(previous, ["1"], "the last good version is retained in preference to a newer one");
    ends_with(&fixture, 0, 100, "1");
    // Registering the last good version during another version's trial needs no trial.
    fixture.upload("demo.F", &component("demo.F", "4")).unwrap();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert!(trial(&fixture).is_none());
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
}

#[test]
fn version_past_the_minimum_without_failures_counts_as_good() {
    let mut fixture = with_version_2_on_trial();
    trial(&fixture).unwrap().count(100, 0, None);
    fixture.upload("demo.F", &component("demo.F", "3")).unwrap();
    assert_eq!(info(&fixture).trial.unwrap().last_good, "2");
    fixture.restart();
    ends_with(&fixture, 0, 100, "2");
}

#[test]
fn swap_ends_the_running_trial() {
    let fixture = with_version_2_on_trial();
    let before = trial(&fixture).unwrap();
    fixture.upload("demo.F", &component("demo.F", "3")).unwrap();
    before.count(0, 1000, Some(&trap()));
    ends_with(&fixture, 1000, 0, "3");
    assert_eq!(fixture.extensions.auto_rollbacks(), 0);
}

#[test]
fn forced_version_has_no_trial() {
    let fixture = with_version_2_on_trial();
    ends_with(&fixture, 0, 100, "1");
    let mut source = upload("demo.F", &component("demo.F", "2"));
    if let Source::Upload { force, .. } = &mut source {
        *force = true;
    }
    fixture.extensions.register(source).unwrap();
    assert!(trial(&fixture).is_none());
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
}

#[test]
fn trials_are_disabled_without_messages_or_previous_versions() {
    for (messages, keep_versions) in [(0, 2), (1000, 0)] {
        let fixture = RegistryFixture::with(|options| {
            options.trial.messages = messages;
            options.keep_versions = keep_versions;
        });
        fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
        fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
        assert!(trial(&fixture).is_none());
    }
}

#[test]
fn last_good_version_keeps_its_configuration() {
    let fixture = RegistryFixture::new();
    let minutes = |n: u32| json!({ "minutes": n });
    fixture.upload_with("demo.F", &configurable("demo.F", "1"), minutes(1)).unwrap();
    let good = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap().id();
    let last_good = || trial(&fixture).unwrap().last_good().unwrap().id();
    fixture.upload_with("demo.F", &component("demo.F", "2"), minutes(2)).unwrap();
    assert_eq!(last_good(), good);
    fixture.extensions.set_config(&class("demo.F"), minutes(3)).unwrap();
    assert_eq!(last_good(), good);
    // A rollback also reverts a configuration that the last good version rejects.
    fixture.extensions.set_config(&class("demo.F"), json!({ "hours": 1 })).unwrap();
    assert_eq!(last_good(), good);
    ends_with(&fixture, 0, 100, "1");
    assert_eq!(info(&fixture).config, Some(minutes(1)));
}

#[test]
fn new_version_and_new_configuration_get_consecutive_trials() {
    let changes = |fixture: &RegistryFixture| ChangeWaiter::of(&fixture.extensions);
    let fail_trial = |fixture: &RegistryFixture| trial(fixture).unwrap().count(0, 100, Some(&trap()));
    let config = |fixture: &RegistryFixture| info(fixture).config.unwrap()["minutes"].as_u64().unwrap();
    // Change the configuration first, the version first, or both together.
    let orders: [fn(&RegistryFixture); 3] = [
        |fixture| {
            fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
            fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
        },
        |fixture| {
            fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
            fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
        },
        |fixture| {
            fixture.upload_with("demo.F", &component("demo.F", "2"), json!({ "minutes": 2 })).unwrap();
        },
    ];
    for (order, configuration_is_bad) in orders.into_iter().flat_map(|order| [(order, false), (order, true)])
    {
        let mut fixture = RegistryFixture::new();
        fixture.upload_with("demo.F", &component("demo.F", "1"), json!({ "minutes": 1 })).unwrap();
        order(&fixture);
        fixture.restart();
        assert!(!info(&fixture).trial.unwrap().is_config_trial);
        let waiter = changes(&fixture);
        fail_trial(&fixture);
        waiter.until("the previous version", || info(&fixture).summary.version == "1");
        assert_eq!(config(&fixture), 2, "the new configuration has not failed yet");
        assert!(info(&fixture).trial.unwrap().is_config_trial);
        if configuration_is_bad {
            fail_trial(&fixture);
        } else {
            trial(&fixture).unwrap().count(1000, 0, None);
        }
        waiter.until("the end of both trials", || info(&fixture).trial.is_none());
        assert_eq!(config(&fixture), if configuration_is_bad { 1 } else { 2 });
        // Version 2 is accepted again only with a configuration other than the one that it failed with.
        let again = fixture.upload("demo.F", &component("demo.F", "2"));
        assert_eq!(again.is_ok(), configuration_is_bad);
    }
}

#[test]
fn restart_resets_a_configuration_trial() {
    for is_bad in [true, false] {
        let mut fixture = RegistryFixture::new();
        let minutes = |n: u32| json!({ "minutes": n });
        fixture.upload_with("demo.F", &component("demo.F", "1"), minutes(1)).unwrap();
        fixture.extensions.set_config(&class("demo.F"), minutes(2)).unwrap();
        fixture.restart();
        assert!(info(&fixture).trial.unwrap().is_config_trial);
        let waiter = ChangeWaiter::of(&fixture.extensions);
        match is_bad {
            true => trial(&fixture).unwrap().count(0, 100, Some(&trap())),
            false => trial(&fixture).unwrap().count(1000, 0, None),
        }
        waiter.until("the end of the trial", || info(&fixture).trial.is_none());
        fixture.restart();
        assert_eq!(info(&fixture).config, Some(minutes(if is_bad { 1 } else { 2 })));
        assert!(info(&fixture).trial.is_none(), "the trial has ended");
    }
}

#[test]
fn configuration_change_resets_the_trial_counts() {
    let fixture = with_version_2_on_trial();
    trial(&fixture).unwrap().count(0, 60, Some(&trap()));
    fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
    assert_eq!(info(&fixture).trial.unwrap().evaluated, 0);
    trial(&fixture).unwrap().count(990, 0, None);
    fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": 3 })).unwrap();
    ends_with_configuration(&fixture, 90, 10, "1", true);
}

/// Like [`ends_with`], for a version trial that is followed by a configuration trial.
#[track_caller]
fn ends_with_configuration(
    fixture: &RegistryFixture,
    verdicts: u64,
    failed: u64,
    version: &str,
    is_on_trial: bool,
) {
    let changes = ChangeWaiter::of(&fixture.extensions);
    trial(fixture).unwrap().count(verdicts, failed, Some(&trap()));
    changes.until("the other version", || info(fixture).summary.version == version);
    assert_eq!(info(fixture).trial.is_some_and(|trial| trial.is_config_trial), is_on_trial);
}

#[test]
fn configuration_trial_outlives_the_version_it_came_with() {
    let minutes = |n: u32| json!({ "minutes": n });
    let set = |fixture: &RegistryFixture, n: u32| {
        fixture.extensions.set_config(&class("demo.F"), minutes(n)).unwrap();
    };
    // The last good version is registered again while the configuration is still unproven.
    let fixture = RegistryFixture::new();
    fixture.upload_with("demo.F", &component("demo.F", "1"), minutes(1)).unwrap();
    fixture.upload_with("demo.F", &component("demo.F", "2"), minutes(2)).unwrap();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert!(info(&fixture).trial.unwrap().is_config_trial);
    ends_with(&fixture, 0, 100, "1");
    assert_eq!(info(&fixture).config, Some(minutes(1)));

    // The operator rolls back manually during a configuration trial.
    fixture.upload("demo.F", &component("demo.F", "3")).unwrap();
    ends_with(&fixture, 1000, 0, "3");
    set(&fixture, 2);
    fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    assert_eq!((info(&fixture).summary.version.as_str(), info(&fixture).config), ("1", Some(minutes(1))));
    assert!(info(&fixture).trial.is_none());
}

/// Returns a registry in which `minutes` was changed from 1 to 2 and the change is on trial.
fn with_two_configurations() -> RegistryFixture {
    let fixture = RegistryFixture::new();
    fixture.upload_with("demo.F", &configurable("demo.F", "1"), json!({ "minutes": 1 })).unwrap();
    assert!(trial(&fixture).is_none());
    fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
    fixture
}

#[test]
fn configuration_that_fails_too_often_is_rolled_back() {
    let mut fixture = with_two_configurations();
    let on_trial = trial(&fixture).unwrap();
    let active_id = || fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap().id();
    let before = on_trial.last_good().unwrap().id();
    assert_ne!(before, active_id());
    let own = json!({ "minutes": 7 });
    let others =
        fixture.extensions.configured_with_trial(&class("demo.F"), Kind::Filter, Some(&own)).unwrap().1;
    assert!(others.is_none(), "a binding with its own configuration is not part of the trial");
    ends_with(&fixture, 98, 2, "1");
    assert_eq!((active_id(), fixture.extensions.auto_rollbacks()), (before, 1));
    let reason = info(&fixture).summary.last_error.unwrap();
    let expected = "the configuration was rolled back: failed on 2 of its first 100 messages, which the previous \
         configuration handled";
    assert!(reason.starts_with(expected), "{reason}");
    fixture.restart();
    assert_eq!(info(&fixture).config, Some(json!({ "minutes": 1 })));
}

#[test]
fn working_configuration_passes_its_trial() {
    let fixture = with_two_configurations();
    assert!(info(&fixture).trial.unwrap().is_config_trial);
    // The original configuration is still the last good one.
    let good = trial(&fixture).unwrap().last_good().unwrap().id();
    fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": 3 })).unwrap();
    assert_eq!(trial(&fixture).unwrap().last_good().unwrap().id(), good);
    // Setting the same configuration again does not restart the trial.
    trial(&fixture).unwrap().count(500, 0, None);
    fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": 3 })).unwrap();
    assert_eq!(info(&fixture).trial.unwrap().evaluated, 500);
    ends_with(&fixture, 500, 0, "1");
    assert_eq!(info(&fixture).config, Some(json!({ "minutes": 3 })));
    for (n, is_on_trial) in [(4, true), (3, false)] {
        fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": n })).unwrap();
        assert_eq!(
            trial(&fixture).is_some(),
            is_on_trial,
            "returning to the last good configuration needs no trial"
        );
    }
}

#[test]
fn detects_large_changes_in_reject_rate() {
    let counts = |messages, rejected| CallStats { messages, rejected, ..CallStats::default() };
    assert_eq!(reject_rate_change(&counts(1000, 500), &counts(100, 100), 100), Some([0.5, 1.0]));
    assert_eq!(reject_rate_change(&counts(1000, 500), &counts(100, 0), 100), Some([0.5, 0.0]));
    assert_eq!(reject_rate_change(&counts(1000, 500), &counts(100, 60), 100), None, "a small change");
    assert_eq!(reject_rate_change(&counts(1000, 500), &counts(99, 99), 100), None, "too few messages");
    assert_eq!(reject_rate_change(&counts(0, 0), &counts(100, 100), 1), None, "no baseline");
}

#[test]
fn requests_cannot_starve_an_automatic_rollback() {
    let fixture = RegistryFixture::new();
    for (name, version) in [("demo.G", "1"), ("demo.F", "1"), ("demo.F", "2")] {
        fixture.upload(name, &component(name, version)).unwrap();
    }
    let registry = Arc::downgrade(&fixture.extensions);
    let requests = AtomicU64::new(0);
    // A request overtakes each attempt, unless it has to wait.
    fixture.extensions.set_outliner(false, move |outlined, _| {
        if *outlined == class("demo.F") {
            let (done, finished) = mpsc::channel();
            let registry = registry.upgrade().unwrap();
            let config = json!({ "n": requests.fetch_add(1, Ordering::Relaxed) });
            std::thread::spawn(move || done.send(registry.set_config(&class("demo.G"), config).is_ok()));
            assert_ne!(finished.recv_timeout(Duration::from_millis(500)), Ok(false));
        }
        crate::Outline::default()
    });
    let (_, trial) = fixture.extensions.configured_with_trial(&class("demo.F"), Kind::Filter, None).unwrap();
    trial.unwrap().count(0, 1000, None);
    wait_until("the rollback", || fixture.extensions.auto_rollbacks() == 1);
}

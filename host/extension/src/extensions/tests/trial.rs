//! Trial tests. A new version either passes or is automatically rolled back to the last good version.

use serde_json::json;

use super::super::fixture::{Bench, Changes, artifact, class, component, configurable, upload};
use super::super::trial::shift_of_rejects;
use super::super::{Counts, ExtensionInfo, Kind, RegisterError, Source, Trial};
use crate::filter::{Broke, BrokeKind};

/// Returns a registry in which version 2 has replaced version 1 and is on trial.
fn with_two() -> Bench {
    let bench = Bench::new();
    bench.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert!(trial(&bench).is_none(), "the first version has no rollback target");
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    bench
}

fn trial(bench: &Bench) -> Option<Trial> {
    bench.extensions.on_trial(&class("demo.F"), Kind::Filter, None).unwrap().1
}

fn info(bench: &Bench) -> ExtensionInfo {
    bench.extensions.info(&class("demo.F")).unwrap()
}

fn trap() -> Broke {
    Broke { kind: BrokeKind::Trap, reason: "unreachable".to_owned() }
}

/// Records results, waits for the trial to end, and asserts that `version` is active.
#[track_caller]
fn ends_with(bench: &Bench, verdicts: u64, broke: u64, version: &str) {
    let changes = Changes::of(&bench.extensions);
    trial(bench).unwrap().count(verdicts, broke, Some(&trap()));
    changes.until("the end of the trial", || info(bench).trial.is_none());
    assert_eq!(bench.in_force("demo.F").as_deref(), Some(version));
}

#[test]
fn lister_trial_is_a_tenth_as_long() {
    let lister = |version: &str| {
        artifact("\0asm", &json!({ "class": "demo.L", "version": version, "kinds": ["lister"] }))
    };
    let bench = Bench::new();
    let trial = || bench.extensions.on_trial(&class("demo.L"), Kind::Lister, None).unwrap().1;
    let info = || bench.extensions.info(&class("demo.L")).unwrap();
    bench.upload("demo.L", &lister("1")).unwrap();
    assert!(trial().is_none());
    for (version, answered, broke, then) in [("2", 9, 1, "1"), ("3", 100, 0, "3"), ("4", 99, 1, "4")] {
        bench.upload("demo.L", &lister(version)).unwrap();
        assert_eq!(info().trial.unwrap().messages, 100);
        let changes = Changes::of(&bench.extensions);
        trial().unwrap().count(answered, broke, Some(&trap()));
        changes.until("the end of the trial", || info().trial.is_none());
        assert_eq!(info().version, then, "{version}");
    }
    assert!(info().taken_back[0].reason.starts_with("failed on 1 of its first 10 listings"));
}

#[test]
fn version_that_fails_too_often_is_rolled_back_permanently() {
    let mut bench = with_two();
    ends_with(&bench, 98, 2, "1");
    assert_eq!(bench.extensions.taken_back(), 1);
    for _ in 0..2 {
        let taken_back = &info(&bench).taken_back;
        assert_eq!((taken_back.len(), taken_back[0].version.as_str()), (1, "2"));
        assert_eq!(
            taken_back[0].reason,
            "failed on 2 of its first 100 messages, which version 1 handled; last failure: trap: \
                 unreachable"
        );
        let error = bench.upload("demo.F", &component("demo.F", "2")).unwrap_err();
        assert!(matches!(error, RegisterError::TakenBack { .. }), "{error}");
        assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
        bench.restart();
    }
}

#[test]
fn version_that_hangs_is_rolled_back_immediately() {
    let bench = with_two();
    let changes = Changes::of(&bench.extensions);
    trial(&bench).unwrap().stays_away();
    changes.until("the end of the trial", || info(&bench).trial.is_none());
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    assert_eq!(info(&bench).taken_back[0].reason, "a call did not return");
    // A version with a hung call cannot be the fallback for its successor.
    let configured = bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    configured.stays_away();
    assert_eq!(info(&bench).counts.calls_away, 1);
    bench.upload("demo.F", &component("demo.F", "3")).unwrap();
    assert!(trial(&bench).is_none());
    configured.came_back();
}

#[test]
fn version_that_rarely_fails_passes() {
    let mut bench = with_two();
    let on_trial = info(&bench).trial.unwrap();
    assert_eq!((on_trial.last_good.as_str(), on_trial.messages), ("1", 1000));
    assert_eq!(on_trial.last_good_sha256, info(&bench).kept[0].sha256);
    trial(&bench).unwrap().count(980, 0, None);
    ends_with(&bench, 10, 10, "2");
    assert_eq!((bench.extensions.taken_back(), info(&bench).versions_kept), (0, 1));
    bench.restart();
    assert!(info(&bench).trial.is_none(), "the trial was passed");
}

#[test]
fn no_rollback_before_the_minimum_message_count() {
    let bench = with_two();
    let on_trial = trial(&bench).unwrap();
    on_trial.count(0, 99, Some(&trap()));
    assert_eq!(info(&bench).trial.map(|trial| (trial.judged, trial.broke)), Some((99, 99)));
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
    ends_with(&bench, 1, 0, "1");
}

#[test]
fn restart_resets_the_trial() {
    let mut bench = with_two();
    trial(&bench).unwrap().count(0, 99, Some(&trap()));
    bench.restart();
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
    assert!(trial(&bench).unwrap().last_good().is_some(), "the last good version is loaded again");
    assert_eq!(info(&bench).trial.unwrap().judged, 0);
    ends_with(&bench, 0, 100, "1");
}

#[test]
fn last_good_version_is_the_last_that_passed() {
    let bench = Bench::with(|options| options.keep_versions = 1);
    for version in ["1", "2", "3"] {
        bench.upload("demo.F", &component("demo.F", version)).unwrap();
    }
    let kept: Vec<String> = info(&bench).kept.into_iter().map(|kept| kept.version).collect();
    assert_eq!(kept, ["1"], "the last good version is retained in preference to a newer one");
    ends_with(&bench, 0, 100, "1");
    // Registering the last good version during another version's trial needs no trial.
    bench.upload("demo.F", &component("demo.F", "4")).unwrap();
    bench.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert!(trial(&bench).is_none());
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
}

#[test]
fn version_past_the_minimum_without_failures_counts_as_good() {
    let mut bench = with_two();
    trial(&bench).unwrap().count(100, 0, None);
    bench.upload("demo.F", &component("demo.F", "3")).unwrap();
    assert_eq!(info(&bench).trial.unwrap().last_good, "2");
    bench.restart();
    ends_with(&bench, 0, 100, "2");
}

#[test]
fn swap_ends_the_running_trial() {
    let bench = with_two();
    let before = trial(&bench).unwrap();
    bench.upload("demo.F", &component("demo.F", "3")).unwrap();
    before.count(0, 1000, Some(&trap()));
    ends_with(&bench, 1000, 0, "3");
    assert_eq!(bench.extensions.taken_back(), 0);
}

#[test]
fn forced_version_has_no_trial() {
    let bench = with_two();
    ends_with(&bench, 0, 100, "1");
    let mut source = upload("demo.F", &component("demo.F", "2"));
    if let Source::Upload { force, .. } = &mut source {
        *force = true;
    }
    bench.extensions.register(source).unwrap();
    assert!(trial(&bench).is_none());
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
}

#[test]
fn trials_are_disabled_without_messages_or_previous_versions() {
    for (messages, keep_versions) in [(0, 2), (1000, 0)] {
        let bench = Bench::with(|options| {
            options.trial.messages = messages;
            options.keep_versions = keep_versions;
        });
        bench.upload("demo.F", &component("demo.F", "1")).unwrap();
        bench.upload("demo.F", &component("demo.F", "2")).unwrap();
        assert!(trial(&bench).is_none());
    }
}

#[test]
fn last_good_version_keeps_its_configuration() {
    let bench = Bench::new();
    let minutes = |n: u32| json!({ "minutes": n });
    bench.upload_with("demo.F", &configurable("demo.F", "1"), minutes(1)).unwrap();
    let good = bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap().id();
    let last_good = || trial(&bench).unwrap().last_good().unwrap().id();
    bench.upload_with("demo.F", &component("demo.F", "2"), minutes(2)).unwrap();
    assert_eq!(last_good(), good);
    bench.extensions.set_config(&class("demo.F"), minutes(3)).unwrap();
    assert_eq!(last_good(), good);
    // A rollback also reverts a configuration that the last good version rejects.
    bench.extensions.set_config(&class("demo.F"), json!({ "hours": 1 })).unwrap();
    assert_eq!(last_good(), good);
    ends_with(&bench, 0, 100, "1");
    assert_eq!(info(&bench).config, Some(minutes(1)));
}

#[test]
fn new_version_and_new_configuration_get_consecutive_trials() {
    let changes = |bench: &Bench| Changes::of(&bench.extensions);
    let breaks = |bench: &Bench| trial(bench).unwrap().count(0, 100, Some(&trap()));
    let config = |bench: &Bench| info(bench).config.unwrap()["minutes"].as_u64().unwrap();
    // Change the configuration first, the version first, or both together.
    let orders: [fn(&Bench); 3] = [
        |bench| {
            bench.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
            bench.upload("demo.F", &component("demo.F", "2")).unwrap();
        },
        |bench| {
            bench.upload("demo.F", &component("demo.F", "2")).unwrap();
            bench.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
        },
        |bench| {
            bench.upload_with("demo.F", &component("demo.F", "2"), json!({ "minutes": 2 })).unwrap();
        },
    ];
    for (order, configuration_is_bad) in orders.into_iter().flat_map(|order| [(order, false), (order, true)])
    {
        let mut bench = Bench::new();
        bench.upload_with("demo.F", &component("demo.F", "1"), json!({ "minutes": 1 })).unwrap();
        order(&bench);
        bench.restart();
        assert!(!info(&bench).trial.unwrap().of_configuration);
        let seen = changes(&bench);
        breaks(&bench);
        seen.until("the previous version", || info(&bench).version == "1");
        assert_eq!(config(&bench), 2, "the new configuration has not failed yet");
        assert!(info(&bench).trial.unwrap().of_configuration);
        if configuration_is_bad {
            breaks(&bench);
        } else {
            trial(&bench).unwrap().count(1000, 0, None);
        }
        seen.until("the end of both trials", || info(&bench).trial.is_none());
        assert_eq!(config(&bench), if configuration_is_bad { 1 } else { 2 });
        // Version 2 is accepted again only with a configuration other than the one that it failed with.
        let again = bench.upload("demo.F", &component("demo.F", "2"));
        assert_eq!(again.is_ok(), configuration_is_bad);
    }
}

#[test]
fn restart_resets_a_configuration_trial() {
    for is_bad in [true, false] {
        let mut bench = Bench::new();
        let minutes = |n: u32| json!({ "minutes": n });
        bench.upload_with("demo.F", &component("demo.F", "1"), minutes(1)).unwrap();
        bench.extensions.set_config(&class("demo.F"), minutes(2)).unwrap();
        bench.restart();
        assert!(info(&bench).trial.unwrap().of_configuration);
        let seen = Changes::of(&bench.extensions);
        match is_bad {
            true => trial(&bench).unwrap().count(0, 100, Some(&trap())),
            false => trial(&bench).unwrap().count(1000, 0, None),
        }
        seen.until("the end of the trial", || info(&bench).trial.is_none());
        bench.restart();
        assert_eq!(info(&bench).config, Some(minutes(if is_bad { 1 } else { 2 })));
        assert!(info(&bench).trial.is_none(), "the trial has ended");
    }
}

#[test]
fn configuration_change_resets_the_trial_counts() {
    let bench = with_two();
    trial(&bench).unwrap().count(0, 60, Some(&trap()));
    bench.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
    assert_eq!(info(&bench).trial.unwrap().judged, 0);
    trial(&bench).unwrap().count(990, 0, None);
    bench.extensions.set_config(&class("demo.F"), json!({ "minutes": 3 })).unwrap();
    ends_with_configuration(&bench, 90, 10, "1", true);
}

/// Like [`ends_with`], for a version trial that is followed by a configuration trial.
#[track_caller]
fn ends_with_configuration(bench: &Bench, verdicts: u64, broke: u64, version: &str, is_tried: bool) {
    let changes = Changes::of(&bench.extensions);
    trial(bench).unwrap().count(verdicts, broke, Some(&trap()));
    changes.until("the other version", || info(bench).version == version);
    assert_eq!(info(bench).trial.is_some_and(|trial| trial.of_configuration), is_tried);
}

#[test]
fn configuration_trial_outlives_the_version_it_came_with() {
    let minutes = |n: u32| json!({ "minutes": n });
    let set = |bench: &Bench, n: u32| bench.extensions.set_config(&class("demo.F"), minutes(n)).unwrap();
    // The last good version is registered again while the configuration is still unproven.
    let bench = Bench::new();
    bench.upload_with("demo.F", &component("demo.F", "1"), minutes(1)).unwrap();
    bench.upload_with("demo.F", &component("demo.F", "2"), minutes(2)).unwrap();
    bench.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert!(info(&bench).trial.unwrap().of_configuration);
    ends_with(&bench, 0, 100, "1");
    assert_eq!(info(&bench).config, Some(minutes(1)));

    // The operator rolls back manually during a configuration trial.
    bench.upload("demo.F", &component("demo.F", "3")).unwrap();
    ends_with(&bench, 1000, 0, "3");
    set(&bench, 2);
    bench.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    assert_eq!((info(&bench).version.as_str(), info(&bench).config), ("1", Some(minutes(1))));
    assert!(info(&bench).trial.is_none());
}

/// Returns a registry in which `minutes` was changed from 1 to 2 and the change is on trial.
fn with_two_configurations() -> Bench {
    let bench = Bench::new();
    bench.upload_with("demo.F", &configurable("demo.F", "1"), json!({ "minutes": 1 })).unwrap();
    assert!(trial(&bench).is_none());
    bench.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
    bench
}

#[test]
fn configuration_that_fails_too_often_is_rolled_back() {
    let mut bench = with_two_configurations();
    let on_trial = trial(&bench).unwrap();
    let in_force = || bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap().id();
    let before = on_trial.last_good().unwrap().id();
    assert_ne!(before, in_force());
    let own = json!({ "minutes": 7 });
    let others = bench.extensions.on_trial(&class("demo.F"), Kind::Filter, Some(&own)).unwrap().1;
    assert!(others.is_none(), "a binding with its own configuration is not part of the trial");
    ends_with(&bench, 98, 2, "1");
    assert_eq!((in_force(), bench.extensions.taken_back()), (before, 1));
    let reason = info(&bench).last_error.unwrap();
    let said = "the configuration was rolled back: failed on 2 of its first 100 messages, which the previous \
         configuration handled";
    assert!(reason.starts_with(said), "{reason}");
    bench.restart();
    assert_eq!(info(&bench).config, Some(json!({ "minutes": 1 })));
}

#[test]
fn working_configuration_passes_its_trial() {
    let bench = with_two_configurations();
    assert!(info(&bench).trial.unwrap().of_configuration);
    // The original configuration is still the last good one.
    let good = trial(&bench).unwrap().last_good().unwrap().id();
    bench.extensions.set_config(&class("demo.F"), json!({ "minutes": 3 })).unwrap();
    assert_eq!(trial(&bench).unwrap().last_good().unwrap().id(), good);
    // Setting the same configuration again does not restart the trial.
    trial(&bench).unwrap().count(500, 0, None);
    bench.extensions.set_config(&class("demo.F"), json!({ "minutes": 3 })).unwrap();
    assert_eq!(info(&bench).trial.unwrap().judged, 500);
    ends_with(&bench, 500, 0, "1");
    assert_eq!(info(&bench).config, Some(json!({ "minutes": 3 })));
    for (n, is_tried) in [(4, true), (3, false)] {
        bench.extensions.set_config(&class("demo.F"), json!({ "minutes": n })).unwrap();
        assert_eq!(
            trial(&bench).is_some(),
            is_tried,
            "returning to the last good configuration needs no trial"
        );
    }
}

#[test]
fn detects_large_changes_in_reject_rate() {
    let counts = |messages, rejected| Counts { messages, rejected, ..Counts::default() };
    assert_eq!(shift_of_rejects(&counts(1000, 500), &counts(100, 100), 100), Some([0.5, 1.0]));
    assert_eq!(shift_of_rejects(&counts(1000, 500), &counts(100, 0), 100), Some([0.5, 0.0]));
    assert_eq!(shift_of_rejects(&counts(1000, 500), &counts(100, 60), 100), None, "a small change");
    assert_eq!(shift_of_rejects(&counts(1000, 500), &counts(99, 99), 100), None, "too few messages");
    assert_eq!(shift_of_rejects(&counts(0, 0), &counts(100, 100), 1), None, "no baseline");
}

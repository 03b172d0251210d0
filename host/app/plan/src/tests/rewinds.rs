//! The rules for rewinds in `docs/recover.md` and `DESIGN.md`.

use std::time::SystemTime;

use serde_json::{Value, json};
use weir_filter::observations::Behaviour;
use weir_filter::revision;
use weir_inspect::own_reader;
use weir_model::{Recovery, timestamp};
use weir_types::{ClassName, Position, SeekTo};

use super::fake_cluster::{GROUP_BACKLOG_TIME, name};
use super::{Site, TOPIC, assert_mentions, binding, bound, cel, mask, with};
use crate::recovery::{self, ConfigHistory, PreviousConfig, RewindCheck, RewindRecord, Subject, Undone};

type Event = fn(&mut Site);

impl Site {
    /// Publishes messages, which the subscription `s` then acknowledges.
    fn pass(&self, topic: &str, messages: u64) {
        let mut partition = self.cluster.topic(topic);
        (0..messages).for_each(|_| partition.publish("k", "eu", &json!({})));
        partition.subscription("s").cursor += messages;
    }

    pub(super) fn observe(&self, behaviour: Behaviour, topic: &str, subscription: &str) {
        self.instance().bindings.observations().add(behaviour, &name(topic), subscription);
    }

    /// Stores a note in its released format. Without a time, it cannot be read.
    fn store_note(&self, behaviour: &str, topic: &str, subscription: &str, time: Option<u64>) {
        let fields =
            format!(r#""behaviour":"{behaviour}","topic":"{topic}","subscription":"{subscription}""#);
        let note = format!(r#"{{{fields},"time":{}}}"#, json!(time));
        let (group, key) = (format!(r#""{behaviour}""#), format!("{{{fields}}}"));
        self.instance().audit.set_note(&group, &key, Some(note.as_bytes())).unwrap();
    }

    fn delete_and_create_again(&self) {
        self.instance().bindings.observations().forget(&name(TOPIC), "s");
    }

    pub(super) fn record_rewind(&self, to: SeekTo) {
        let moves = [(name(TOPIC), to)].into();
        let record =
            self.runtime.block_on(RewindRecord::of_full_rewind(self.instance(), "s", &moves)).unwrap();
        self.runtime.block_on(record.finish(self.instance()));
    }

    fn recover(&self, undone: Undone, recovers: bool) -> Recovery {
        self.runtime
            .block_on(recovery::after_rollback(&self.requester, undone, None, false, recovers))
            .unwrap()
    }

    fn undo_mistake(&mut self, right: &Value, meanwhile: impl FnOnce(&mut Self)) -> Recovery {
        self.roll_back_mistake(right, false, meanwhile)
    }

    /// Replaces the active binding `right` with one that rejects everything, and rolls that back after `meanwhile`.
    pub(super) fn roll_back_mistake(
        &mut self,
        right: &Value,
        recovers: bool,
        meanwhile: impl FnOnce(&mut Self),
    ) -> Recovery {
        self.bind(&with(right.clone(), "filters", vec![cel("false")]));
        let since = timestamp(SystemTime::now());
        meanwhile(self);
        let state = self.instance().bindings.draft(None);
        self.bind(right);
        let right = binding(right);
        let (subject, restored) = (Subject::Binding(right.id()), revision(Some(&right)));
        self.recover(Undone { subject, restored, since, state, is_removal: false }, recovers)
    }

    pub(super) fn configure(&self, expression: &str) {
        let config = json!({ "expression": expression });
        self.commit(|proposal| {
            proposal.classes.put(&cel_class(), None, Some(&config), false).unwrap();
            Ok(())
        })
        .unwrap();
    }

    fn previous_config(&self) -> Option<PreviousConfig> {
        let active = self.instance().extensions.info(&cel_class()).unwrap().config;
        ConfigHistory::of(self.instance(), &cel_class(), active.as_ref()).unwrap().previous().cloned()
    }
}

fn cel_class() -> ClassName {
    ClassName::new("weir.Cel").unwrap()
}

/// Returns each rewind as `SUBSCRIPTION POSITION`.
fn rewinds(recovery: &Recovery) -> Vec<String> {
    let all = recovery.rewinds.iter();
    all.map(|rewind| format!("{} {}", rewind.subscription, rewind.position)).collect()
}

/// Returns whatever is left to do, apart from a start that is unknown.
fn doubts(recovery: &Recovery) -> Vec<String> {
    let mut doubts = [&recovery.warnings[..], &recovery.commands].concat();
    doubts.extend(recovery.may_reveal.then(|| "may reveal".to_owned()));
    for rewind in &recovery.rewinds {
        doubts.extend_from_slice(&rewind.missing);
        doubts.extend(rewind.busy.then(|| format!("busy, cumulative: {}", rewind.cumulative)));
    }
    doubts
}

#[test]
fn rewind_starts_at_the_backlog_before_the_mistake_and_lists_what_is_not_established() {
    const EXACT: &[&str] = &["s 5:1:-1"];
    let cases: [(Event, &[&str], Option<&str>); 25] = [
        (|_| {}, EXACT, None),
        // Where it starts
        (|site| site.cluster.topic(TOPIC).subscription("s").cursor = 0, &["s 5:0:-1"], None),
        (|site| site.record_rewind(SeekTo::Position(Position::start_of(5))), &["s 5:0:-1"], None),
        (|site| site.record_rewind(SeekTo::Position(Position { ledger: 5, entry: 2 })), EXACT, None),
        (|site| site.record_rewind(SeekTo::PublishTime(1000)), &["s earliest"], None),
        (|site| site.cluster.topic(TOPIC).subscription("t").cursor = 3, &["s 5:1:-1", "t earliest"], None),
        (|site| site.delete_and_create_again(), &["s earliest"], None),
        (
            |site| site.instance().bindings.observations().add_deleted_in(&name(TOPIC).namespace(), "s"),
            &["s earliest"],
            None,
        ),
        (|site| site.store_note("deleted", TOPIC, "s", Some(1000)), EXACT, None),
        (|site| site.store_note("deleted", TOPIC, "s", Some(1 << 45)), &["s earliest"], None),
        (|site| site.store_note("deleted", "acme/shop", "s", Some(1 << 45)), &["s earliest"], None),
        (|site| site.observe(Behaviour::Deleted, TOPIC, "t"), EXACT, None),
        // What is left to do
        (
            |site| site.store_note("acked-cumulatively", TOPIC, "s", Some(1000)),
            EXACT,
            Some("cumulative: true"),
        ),
        (|site| site.store_note("sought", TOPIC, "s", None), EXACT, Some("cannot read what consumers")),
        (|site| site.cluster.topic(TOPIC).subscription("r").is_reader = true, EXACT, Some("has had readers")),
        (
            |site| site.cluster.topic(TOPIC).subscription(&own_reader::name("reader")).is_reader = true,
            EXACT,
            None,
        ),
        (|site| site.observe(Behaviour::AckedCumulatively, TOPIC, "s"), EXACT, Some("cumulative: true")),
        (|site| site.observe(Behaviour::Sought, TOPIC, "s"), EXACT, Some("by a seek")),
        (|site| site.observe(Behaviour::Sought, "acme/shop/other", "s"), EXACT, None),
        (|site| site.observe(Behaviour::ReadWithoutCursor, TOPIC, ""), EXACT, Some("has had readers")),
        (|site| site.bind(&with(bound(cel("false")), "subscription", "s")), EXACT, Some("differ from those")),
        (|site| site.cluster.topic(TOPIC).ledger = 9, &["s 9:0:-1"], Some("no longer stored")),
        (|site| site.cluster.topic(TOPIC).subscriptions.clear(), &[], Some("create-subscription")),
        (|site| site.cluster.delete(TOPIC), &[], Some("messages are gone")),
        (|site| *site.cluster.is_down.lock() = true, &[], Some("the cluster is down")),
    ];
    for (index, (meanwhile, expected, doubt)) in cases.into_iter().enumerate() {
        let right = bound(cel("true"));
        let mut site = Site::with_bindings(&[binding(&right)]);
        site.pass(TOPIC, 1);
        let recovery = site.undo_mistake(&right, |site| {
            site.pass(TOPIC, 2);
            meanwhile(site);
        });
        assert_eq!(rewinds(&recovery), expected, "case {index}");
        assert_mentions(&doubts(&recovery), doubt);
    }
}

#[test]
fn subscription_that_was_created_again_is_rewound_if_its_topic_was_empty_before_the_mistake() {
    let right = bound(cel("true"));
    let mut site = Site::with_bindings(&[binding(&right)]);
    site.pass(TOPIC, 0);
    let recovery = site.undo_mistake(&right, |site| {
        site.delete_and_create_again();
        site.pass(TOPIC, 2);
    });
    assert_eq!(rewinds(&recovery), ["s 5:0:-1"]);
    assert_mentions(&doubts(&recovery), None);
}

#[test]
fn reader_in_the_checkpoint_counts_unless_it_is_that_of_a_preview() {
    for (reader, doubt) in [("reader-weir-1903b2c4d5e6f708", None), ("my-weir-1", Some("has had readers"))] {
        let right = bound(cel("true"));
        let mut site = Site::with_bindings(&[binding(&right)]);
        site.pass(TOPIC, 1);
        site.cluster.topic(TOPIC).subscription(reader).is_reader = true;
        let recovery = site.undo_mistake(&right, |site| {
            site.cluster.topic(TOPIC).subscriptions.remove(reader);
        });
        assert_mentions(&doubts(&recovery), doubt);
    }
}

#[test]
fn notes_of_unrelated_subscriptions_are_not_read() {
    // With many subscriptions, the notes are listed first.
    for idle in [0, 600] {
        let right = bound(cel("true"));
        let own = with(bound(cel("true")), "subscription", "own");
        let mut site = Site::with_bindings(&[binding(&right), binding(&own)]);
        site.pass(TOPIC, 1);
        for name in (0..idle).map(|number| format!("t{number}")).chain(["own".to_owned()]) {
            site.cluster.topic(TOPIC).subscription(&name).cursor = 1;
        }
        let other = "persistent://acme/shop/other";
        for behaviour in ["acked-cumulatively", "sought", "deleted", "read-without-cursor"] {
            for (topic, subscription) in [(TOPIC, "own"), (TOPIC, "job"), (other, "s"), (other, "")] {
                site.store_note(behaviour, topic, subscription, None);
            }
        }
        site.observe(Behaviour::AckedCumulatively, TOPIC, "s");
        let recovery = site.undo_mistake(&right, |site| site.pass(TOPIC, 1));
        assert_eq!(doubts(&recovery), ["busy, cumulative: true"]);
    }
}

#[test]
fn each_partition_has_its_own_start_and_other_bindings_are_unaffected() {
    let partition = |index| format!("{TOPIC}-partition-{index}");
    let right = bound(cel("true"));
    let own = with(bound(cel("true")), "subscription", "own");
    let mut site = Site::with_bindings(&[binding(&right), binding(&own)]);
    site.pass(&partition(0), 4);
    site.pass(&partition(1), 2);
    site.pass(&partition(2), 1);
    // The backlog is older than the mistake.
    site.cluster.topic(&partition(0)).subscription("s").cursor = 3;
    site.cluster.topic(&partition(0)).subscription("own");
    let recovery = site.undo_mistake(&right, |site| (0..2).for_each(|index| site.pass(&partition(index), 2)));
    assert_eq!(rewinds(&recovery), ["s 5:3:0,5:2:1"]);
    assert_eq!(recovery.rewinds[0].to, 1002);
    assert_mentions(&doubts(&recovery), None);
}

#[test]
fn start_is_known_only_if_the_topic_could_be_read_before_the_mistake() {
    let cases: [(Event, &str); 3] = [
        (|site| site.cluster.topic(TOPIC).entries.clear(), "s 5:0:-1"),
        (|_| {}, "s earliest"),
        (
            |site| {
                site.pass(TOPIC, 1);
                *site.cluster.is_down.lock() = true;
            },
            "s earliest",
        ),
    ];
    for (before, expected) in cases {
        let right = bound(cel("true"));
        let mut site = Site::with_bindings(&[binding(&right)]);
        before(&mut site);
        let recovery = site.undo_mistake(&right, |site| {
            *site.cluster.is_down.lock() = false;
            site.pass(TOPIC, 2);
        });
        assert_eq!(rewinds(&recovery), [expected]);
    }
}

#[test]
fn rewind_may_reveal_if_a_required_binding_is_affected_or_has_changed() {
    let cases: [(Value, Event, bool); 3] = [
        (bound(cel("true")), |_| {}, false),
        (bound(cel("true")), |site| site.bind(&mask("email", 3)), true),
        (mask("email", 2), |_| {}, true),
    ];
    for (right, meanwhile, may_reveal) in cases {
        let mut site = Site::with_bindings(&[binding(&bound(cel("true"))), binding(&mask("email", 2))]);
        site.pass(TOPIC, 1);
        let recovery = site.undo_mistake(&right, |site| {
            site.pass(TOPIC, 1);
            meanwhile(site);
        });
        assert_eq!(recovery.may_reveal, may_reveal, "{right}");
    }
}

#[test]
fn non_persistent_topic_has_nothing_to_rewind() {
    let topic = "non-persistent://acme/shop/orders";
    for (key, target) in [("topic", topic), ("pattern", "acme/shop/.*")] {
        let right = json!({ key: target, "filters": [cel("true")] });
        let mut site = Site::with_bindings(&[binding(&right)]);
        let recovery =
            site.undo_mistake(&right, |site| site.observe(Behaviour::ReadWithoutCursor, topic, ""));
        assert_eq!(recovery.rewinds, []);
        assert_mentions(&recovery.warnings, Some("publish them again"));
    }
}

#[test]
fn rocketmq_group_is_reset_to_before_its_oldest_unconsumed_message() {
    let right = json!({ "group": "T@G", "filters": [cel("true")] });
    let recovery = Site::with_bindings(&[binding(&right)]).undo_mistake(&right, |_| {});
    let [reset] = &recovery.resets[..] else { panic!("{recovery:#?}") };
    assert_eq!((&*reset.topic, &*reset.group, reset.to), ("T", "G", GROUP_BACKLOG_TIME - 1));
    assert!(reset.command.contains("resetOffsetByTime"), "{reset:?}");
}

#[test]
fn rollback_of_a_configuration_restores_the_previous_one_unless_an_earlier_one_was_set_again() {
    for (history, expected) in [
        (&[][..], None),
        (&["1 == 1"], Some(None)),
        (&["1 == 1", "2 == 2"], Some(Some("1 == 1"))),
        (&["1 == 1", "2 == 2", "3 == 3"], Some(Some("2 == 2"))),
        (&["1 == 1", "2 == 2", "1 == 1"], Some(Some("1 == 1"))),
        (&["1 == 1", "2 == 2", "3 == 3", "1 == 1"], Some(Some("1 == 1"))),
        (&["1 == 1", "2 == 2", "1 == 1", "2 == 2"], Some(Some("1 == 1"))),
    ] {
        let site = Site::new();
        history.iter().for_each(|expression| site.configure(expression));
        let expected = expected.map(|config| config.map(|text| json!({ "expression": text })));
        assert_eq!(site.previous_config().map(|previous| previous.config), expected, "{history:?}");
    }
}

#[test]
fn rollback_of_a_configuration_rewinds_only_the_subscriptions_that_use_it() {
    let site = Site::new();
    site.configure("true");
    site.bind(&bound(json!("weir.Cel")));
    site.bind(&with(bound(cel("true")), "subscription", "own"));
    site.cluster.topic(TOPIC).subscription("own");
    site.pass(TOPIC, 1);
    site.configure("false");
    site.pass(TOPIC, 2);
    site.configure("true");
    let previous = site.previous_config().unwrap();
    let recovery = site.recover(
        Undone {
            subject: Subject::Config(cel_class()),
            restored: previous.version(),
            since: previous.until,
            state: site.instance().bindings.draft(None),
            is_removal: false,
        },
        false,
    );
    assert_eq!(rewinds(&recovery), ["s 5:1:-1"]);
    assert_mentions(&doubts(&recovery), None);
}

#[test]
fn rewind_lasts_only_if_no_cumulative_acknowledgement_can_undo_it() {
    // Whether a consumer is connected and shares the subscription, its backlog, and how it has acknowledged.
    for (is_connected, is_shared, backlog, observed, doubt) in [
        (false, false, 1, None, None),
        (true, true, 1, None, None),
        (true, false, 0, None, None),
        (true, false, 1, Some(Behaviour::AckedIndividually), None),
        (true, false, 1, None, Some("acknowledged nothing yet")),
        (true, false, 0, Some(Behaviour::AckedCumulatively), Some("acknowledge cumulatively")),
    ] {
        let site = Site::new();
        site.pass(TOPIC, 2);
        let mut topic = site.cluster.topic(TOPIC);
        let subscription = topic.subscription("s");
        subscription.cursor -= backlog;
        subscription.is_shared = is_shared;
        subscription.consumers.extend(is_connected.then_some(("one", None)));
        drop(topic);
        if let Some(behaviour) = observed {
            site.observe(behaviour, TOPIC, "s");
        }
        let left = site.runtime.block_on(async {
            let check = RewindCheck::begin(site.instance(), &[name(TOPIC)], "s").await.unwrap();
            check.finish(site.instance()).await.unwrap()
        });
        assert_mentions(left.map(str::to_owned).as_slice(), doubt);
    }
}

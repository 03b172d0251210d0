//! Model test of recoveries. To the steps of the model it adds verdicts that change at any moment, mistakes, clean restarts,
//! dropped messages, and recoveries that skip what was done before the mistake or is remembered since.
//!
//! A client may keep its deliveries and its cumulative acknowledgement across a recovery, and so undo it. The last recovery has
//! new clients, and must bring them every wanted message that has not reached the application.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use weir_filter::Spans;
use weir_filter::recovery::{PartitionRecovery, Phase, RunningRecovery, SavedAcks, Since};
use weir_types::position::next;
use weir_types::{MessagePosition, Position, SeekTo};

use super::{AckStyle, Step, World, ack_styles, classes, step};
use crate::tests::harness::{ALL_KINDS, TEST_TIMEOUT, is_wanted, until};
use crate::{QuarantineSelection, SubscriptionType};

#[derive(Clone, Debug)]
enum Event {
    Step(Step),
    /// From now on, `test.Words` accepts the `no…` messages that these bits select.
    Verdicts(u64),
    /// The same, as the change that later recoveries undo.
    Mistake(u64),
    DropQuarantined,
    CleanRestart,
    Recover {
        clients_keep_state: bool,
    },
}

impl Event {
    /// Returns whether it is free of the things after which a recovery may repeat an acknowledged message.
    fn is_healthy(&self) -> bool {
        match self {
            Self::Step(Step::Restart | Step::Seek { .. } | Step::Redeliver(_)) | Self::Recover { .. } => {
                false
            }
            Self::Step(Step::Bind(class)) => *class != Some("test.Regions"),
            _ => true,
        }
    }
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let words =
        prop::collection::vec(prop::sample::select(&["no", "no", "no", "yes", "later", "bad"][..]), 1..6);
    let publish =
        (prop::bool::weighted(0.8), words).prop_map(|(batched, words)| Step::Publish { batched, words });
    let others = step().prop_filter("it skips by another rule", |step| !matches!(step, Step::Recover { .. }));
    let event = prop_oneof![
        4 => publish.prop_map(Event::Step),
        30 => others.prop_map(Event::Step),
        3 => any::<u64>().prop_map(Event::Verdicts),
        1 => Just(Event::DropQuarantined),
        1 => Just(Event::CleanRestart),
        2 => any::<bool>().prop_map(|clients_keep_state| Event::Recover { clients_keep_state }),
    ];
    (prop::collection::vec(event, 20..50), 0..8_usize, any::<u64>()).prop_map(|(mut events, at, verdicts)| {
        events.insert(at, Event::Mistake(verdicts));
        events
    })
}

struct Mistake {
    generation: u64,
    done: BTreeSet<String>,
    is_followed_by_seek: bool,
}

struct Incident {
    world: World,
    /// Whether each consumer acknowledges only what its connection has delivered, and no acknowledgement is lost.
    is_healthy: bool,
    mistake: Option<Mistake>,
    /// The memories of the brokers that have stopped cleanly.
    saved: Vec<SavedAcks>,
    dropped: BTreeSet<String>,
    /// The messages that the running recovery waits for.
    awaited: BTreeSet<String>,
}

impl Incident {
    fn messages(&self) -> impl Iterator<Item = (&String, MessagePosition)> {
        let published = self.world.published.iter();
        published.map(|(text, &(position, index))| (text, MessagePosition { position, index }))
    }

    fn texts_where(&self, predicate: impl Fn(MessagePosition) -> bool) -> BTreeSet<String> {
        self.messages().filter(|(_, message)| predicate(*message)).map(|(text, _)| text.clone()).collect()
    }

    fn acknowledged(&self) -> BTreeSet<String> {
        let acknowledged = self.world.topic.acknowledged("s").unwrap();
        self.texts_where(|message| acknowledged.contains(message))
    }

    async fn quarantined(&self) -> BTreeSet<String> {
        let items = self.world.topic.quarantined("s", None, usize::MAX).await.unwrap();
        self.texts_where(|message| items.iter().any(|item| item.location == message))
    }

    async fn done(&self) -> BTreeSet<String> {
        &self.acknowledged() - &self.quarantined().await
    }

    fn remembered(&self, generation: u64) -> BTreeSet<String> {
        let since = Since::Generation(generation);
        let mut all =
            self.world.harness.bindings.acknowledgements().recall(self.world.topic.name(), "s", since);
        for saved in &self.saved {
            all.extend(&saved.recall(since));
        }
        self.texts_where(|message| all.contains(message))
    }

    async fn make_mistake(&mut self, verdicts: u64) {
        let done = self.done().await;
        self.world.generation += 1;
        let generation = self.world.generation;
        self.world.harness.bindings.acknowledgements().begin_period(Some(generation));
        self.world.harness.evaluated.set_wanted(verdicts);
        self.world.bind(Some("test.Words"));
        self.mistake = Some(Mistake { generation, done, is_followed_by_seek: false });
    }

    async fn drop_quarantined(&mut self) {
        let texts = self.quarantined().await;
        let ids = texts.iter().map(|text| self.world.published[text]);
        let selection = QuarantineSelection::Messages(ids.map(|(at, index)| (at, Some(index))).collect());
        self.world.topic.drop_quarantined("s", selection).await.unwrap();
        self.dropped.extend(texts);
    }

    fn store_recovery(&mut self, recovery: Option<RunningRecovery>) {
        self.world.control.recovery = recovery.map(Arc::new);
        self.world.store_control();
    }

    /// Returns the messages that a recovery skips.
    async fn skipped(&self, mistake: &Mistake) -> BTreeSet<String> {
        let remembered = match mistake.is_followed_by_seek {
            true => BTreeSet::new(),
            false => self.remembered(mistake.generation),
        };
        let done = self.done().await;
        let skipped = &done & &(&mistake.done | &remembered);
        if self.is_healthy {
            let repeated = &(&done & &(&self.world.intended | &self.dropped)) - &skipped;
            assert!(repeated.is_empty(), "{repeated:?} are repeated");
        }
        skipped
    }

    async fn recover(&mut self, clients_keep_state: bool) {
        let holding =
            RunningRecovery { phase: Phase::Moving, ..RunningRecovery::delivering(0, BTreeMap::new()) };
        self.store_recovery(Some(holding));
        let skipped = self.skipped(self.mistake.as_ref().unwrap()).await;
        let returned = self.messages().filter(|(text, _)| !skipped.contains(*text));
        let Some(start) = returned.map(|(_, message)| message.position).min() else {
            return self.store_recovery(None);
        };
        let end = self.messages().map(|(_, message)| next(message.position)).max().unwrap_or(Position::MIN);
        let ids = skipped.iter().map(|text| self.world.published[text]);
        let spans = Spans::of_messages(ids.map(|(position, index)| (position, Some(index))));
        self.awaited = self.acknowledged();
        self.world.topic.seek("s", SeekTo::Position(start)).await.unwrap();
        let partitions = [(self.world.topic.name().clone(), PartitionRecovery::new(start, end, spans))];
        self.store_recovery(Some(RunningRecovery::delivering(0, partitions.into())));
        let world = &mut self.world;
        world.completed = skipped;
        let handles = std::mem::take(&mut world.handles);
        let positions = Vec::from_iter(world.apps.iter().map(|app| app.acknowledged));
        world.start_again().await;
        if clients_keep_state {
            world.handles = handles;
            world.handles.iter_mut().for_each(|handle| handle.is_current = false);
            world.apps.iter_mut().zip(positions).for_each(|(app, position)| app.acknowledged = position);
        }
    }

    fn end_recovery_if_done(&mut self) {
        let Some(recovery) = &self.world.control.recovery else { return };
        assert!(!recovery.partitions.values().any(PartitionRecovery::was_reset));
        if self.awaited.is_subset(&self.acknowledged()) {
            self.store_recovery(None);
            // A crash can now lose the record that a message was skipped.
            self.world.completed.clear();
        }
    }

    /// Gives a step of a healthy run to the consumer that has the delivery.
    fn make_healthy(&mut self, step: Step) -> Step {
        let world = &mut self.world;
        let owner = |delivery: usize| {
            world.handles.get(delivery % world.handles.len().max(1)).map_or(0, |it| it.owner)
        };
        match step {
            Step::Acknowledge { delivery, bits, .. } => {
                Step::Acknowledge { by: owner(delivery), delivery, bits }
            }
            Step::AcknowledgeUpTo { delivery, message, .. } => {
                Step::AcknowledgeUpTo { by: owner(delivery), delivery, message, is_lost: false }
            }
            Step::Replace(which, _) | Step::Reconnect(which) => {
                let which = which % world.apps.len();
                world.handles.retain(|handle| handle.owner != which);
                step
            }
            // Nothing is remembered of a subscription that has lost its filter before it has read a message with it.
            Step::Bind(None) if !world.topic.subscription("s").unwrap().state.lock().is_filtered() => {
                Step::Read
            }
            _ => step,
        }
    }

    async fn apply(mut self, event: Event) -> Self {
        if matches!(event, Event::CleanRestart | Event::Step(Step::Replace(..) | Step::Reconnect(_))) {
            // A client that has not sent its acknowledgement gets the message again, unless a filter now rejects it.
            self.world.intended = &self.world.intended & &self.acknowledged();
        }
        match event {
            Event::Step(step) => {
                let step = if self.is_healthy { self.make_healthy(step) } else { step };
                let seeks = self.world.seeks;
                self.world = self.world.step(step).await;
                if let Some(mistake) = &mut self.mistake {
                    mistake.is_followed_by_seek |= self.world.seeks > seeks;
                }
            }
            Event::Verdicts(verdicts) => self.world.harness.evaluated.set_wanted(verdicts),
            Event::Mistake(verdicts) => self.make_mistake(verdicts).await,
            Event::DropQuarantined => self.drop_quarantined().await,
            Event::CleanRestart => {
                self.world.harness.broker.drain().await;
                self.saved.extend(self.world.harness.bindings.acknowledgements().save());
                self.world = self.world.step(Step::Restart).await;
                if self.is_healthy {
                    self.world.handles.clear();
                }
            }
            Event::Recover { clients_keep_state } if self.mistake.is_some() => {
                self.recover(clients_keep_state).await;
            }
            Event::Recover { .. } => {}
        }
        self.end_recovery_if_done();
        self
    }

    /// Corrects the filter, recovers for new consumers, and checks that they get what the application lacks.
    async fn finish(mut self, verdicts: u64) {
        self.world.harness.evaluated.set_wanted(verdicts);
        self.world.bind(Some("test.Words"));
        self.world.pause(false).await;
        for which in 0..self.world.apps.len() {
            self.world.replace(which, AckStyle::Modern).await;
        }
        // This shows that the filter works, so that it is not paused for its failures.
        self.world.publish(false, &["yes"]).await;
        self.recover(false).await;
        let Self { mut world, mistake, dropped, .. } = self;
        let exempt = &mistake.unwrap().done | &dropped;
        let is_due =
            |text: &&String| !text.starts_with("bad") && is_wanted(text, verdicts) && !exempt.contains(*text);
        let due = BTreeSet::from_iter(world.published.keys().filter(is_due).cloned());
        let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
        while !due.is_subset(&world.reached) {
            let backlog = until(&world.topic, |_| true).await.msg_backlog;
            assert!(
                backlog > 0 && tokio::time::Instant::now() < deadline,
                "{:?} are lost",
                &due - &world.reached
            );
            world.read().await;
            for which in 0..world.handles.len() {
                world.acknowledge(world.handles[which].owner, which, u8::MAX).await;
            }
            world.handles.clear();
        }
    }
}

fn run(
    start: (SubscriptionType, Option<&str>, AckStyle),
    is_healthy: bool,
    events: Vec<Event>,
    verdicts: u64,
) {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let (kind, class, ack_style) = start;
        let mut incident = Incident {
            world: World::new(kind, class, ack_style).await,
            is_healthy,
            mistake: None,
            saved: Vec::new(),
            dropped: BTreeSet::new(),
            awaited: BTreeSet::new(),
        };
        for event in events {
            incident = incident.apply(event).await;
        }
        incident.finish(verdicts).await;
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(37), ..ProptestConfig::default() })]

    #[test]
    fn recovery_returns_every_wanted_message(
        start in (prop::sample::select(ALL_KINDS), classes(), ack_styles()),
        events in events(),
        // Most messages are wanted in the end, so that a wrong skip shows.
        verdicts in any::<(u64, u64)>().prop_map(|(one, other)| one | other),
    ) {
        run(start, false, events, verdicts);
    }

    #[test]
    fn recovery_of_a_healthy_run_repeats_nothing(
        start in (prop::sample::select(ALL_KINDS), prop::option::of(Just("test.Words")), ack_styles()),
        mut events in events(),
        verdicts in any::<u64>(),
    ) {
        events.retain(Event::is_healthy);
        run(start, true, events, verdicts);
    }
}

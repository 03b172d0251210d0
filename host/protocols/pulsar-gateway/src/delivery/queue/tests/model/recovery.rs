//! Recoveries that follow the rule: a message is skipped if the cursor has it acknowledged, and it was either done before the
//! mistake or an instance remembers a consumer's acknowledgement since then.

use weir_filter::Spans;
use weir_filter::recovery::{AckMemory, PartitionRecovery, Since};
use weir_types::MessagePosition;

use super::*;

#[derive(Clone, Copy, Debug)]
pub(super) enum RecoveryStep {
    /// From now on the filter rejects the disputed messages that have their bit set. The gateway may not notice, as when
    /// a verdict depends on the time.
    Judge { rejected: u64, is_noticed: bool },
    /// A change takes its checkpoint. Recoveries return what has been missed since.
    Mistake,
    /// The consumer's instance is killed.
    Kill(PendingAcks),
    /// The cursor moves back, while the application runs or is stopped.
    Rewind { restarts: bool },
}

#[derive(Default)]
pub(super) struct Recoveries {
    /// One for each instance that is running or has stopped cleanly. The consumer is connected to the last.
    memories: Vec<Arc<AckMemory>>,
    rejected: u64,
    /// The generation of the mistake, the messages that were done before it, and whether a seek has followed.
    generation: u64,
    done: HashSet<Id>,
    pub(super) has_sought: bool,
    /// The messages that the cursor must acknowledge again before the running recovery ends.
    awaited: Option<HashSet<Id>>,
    /// The messages that have reached the application, or its own dead-letter topic.
    pub(super) arrived: HashSet<Id>,
    /// Those that the client has acknowledged unseen, in a [known] difference.
    pub(super) lost_by_client: HashSet<Id>,
    /// Those that a connection has shown outside a recovery, although an earlier one had given the same client their entry
    /// without them. The client's acknowledgement may be for that copy, and no instance can tell.
    ambiguous: HashSet<Id>,
}

impl Recoveries {
    pub(super) fn rejects(&self, (entry, index): Id) -> bool {
        self.rejected >> ((entry * 6 + index as usize) % 64) & 1 == 1
    }

    pub(super) fn start_instance(&mut self) {
        self.memories.push_mut(Arc::default()).begin_period(Some(self.generation));
    }

    pub(super) fn memory(&self) -> &Arc<AckMemory> {
        self.memories.last().unwrap()
    }
}

impl World {
    pub(super) fn recovery_step(&mut self, step: RecoveryStep) {
        match step {
            RecoveryStep::Judge { rejected, is_noticed } => {
                self.recoveries.rejected = rejected;
                self.connection.is_outdated |= is_noticed;
            }
            RecoveryStep::Mistake => {
                let done = self.acknowledged();
                let recoveries = &mut self.recoveries;
                recoveries.generation += 1;
                recoveries.done = done;
                recoveries.has_sought = false;
                recoveries.memories.iter().for_each(|it| it.begin_period(Some(recoveries.generation)));
            }
            RecoveryStep::Kill(pending) => {
                self.recoveries.memories.pop();
                self.reconnect(pending);
            }
            RecoveryStep::Rewind { restarts } => self.rewind(restarts),
        }
    }

    fn acknowledged(&self) -> HashSet<Id> {
        all_ids(&self.case.fates).filter(|id| !self.unacked.contains(id)).collect()
    }

    fn rewind(&mut self, restarts: bool) {
        let (acknowledged, recoveries) = (self.acknowledged(), &self.recoveries);
        let memories = if recoveries.has_sought { &[][..] } else { &recoveries.memories };
        let since = Since::Generation(recoveries.generation);
        let recalled =
            Vec::from_iter(memories.iter().map(|it| it.recall(&self.pipeline.context.topic, "s", since)));
        let is_skipped = |&(entry, index): &Id| {
            let message = MessagePosition { position: at(entry), index };
            recoveries.done.contains(&(entry, index)) || recalled.iter().any(|set| set.contains(message))
        };
        let skipped = acknowledged.iter().copied().filter(is_skipped).collect();
        let end = acknowledged.iter().map(|(entry, _)| entry + 1).max().unwrap_or(0);
        self.skip(skipped, Some(at(end)));
        self.recoveries.awaited = Some(acknowledged);
        if restarts {
            self.replace_client();
            self.resume_points.clear();
        }
        self.unacked = all_ids(&self.case.fates).collect();
        self.withheld.extend(&self.skipped);
        self.reported.clear();
        self.setting.is_bound = true;
        self.reconnect(PendingAcks::Lost);
    }

    /// Starts a recovery of the entries before `end`, or without that ends it.
    pub(super) fn skip(&mut self, skipped: HashSet<Id>, end: Option<Position>) {
        let messages = Spans::of_messages(skipped.iter().map(|(entry, index)| (at(*entry), Some(*index))));
        self.pipeline.recover(end.map(|end| PartitionRecovery::new(Position::MIN, end, messages)));
        self.has_skipped |= !skipped.is_empty();
        self.skipped = skipped;
        self.recoveries.awaited = None;
    }

    pub(super) fn end_complete_recovery(&mut self) {
        if self
            .recoveries
            .awaited
            .as_ref()
            .is_some_and(|awaited| awaited.iter().all(|id| !self.unacked.contains(id)))
        {
            self.skip(HashSet::new(), None);
        }
    }

    /// Notes the client's latest copy.
    pub(super) fn note_ambiguity(&mut self) {
        let (copy, earlier) = self.client.copies.split_last().unwrap();
        if self.pipeline.chain.recovery().is_some_and(|recovery| at(copy.entry) < recovery.end) {
            return;
        }
        for (other, origin) in earlier.iter().zip(&self.history.origins) {
            if other.entry == copy.entry && origin.connection != self.connections {
                let added = copy.shown_ids().filter(|id| other.shown_ids().all(|old| old != *id));
                self.recoveries.ambiguous.extend(added);
            }
        }
    }

    /// Recovers, and asserts that every message which the filter now wants has arrived. Returns the messages that have
    /// come again, although the application had processed them and the cursor had them acknowledged.
    pub(super) fn recover_and_settle(&mut self) -> Vec<Id> {
        let mut processed = self.acknowledged();
        processed.retain(|id| self.done.contains(id));
        self.step(Step::Recovery(RecoveryStep::Rewind { restarts: true }));
        let is_wanted = |id: &Id| match self.case.fates[id.0][id.1 as usize] {
            Fate::Disputed => !self.recoveries.rejects(*id),
            fate => fate == Fate::Accept,
        };
        let wanted = Vec::from_iter(all_ids(&self.case.fates).filter(is_wanted));
        self.settle();
        let Recoveries { arrived, done, ambiguous, lost_by_client, .. } = &self.recoveries;
        for id in wanted {
            assert!(
                [arrived, done, ambiguous, lost_by_client].iter().any(|set| set.contains(&id)),
                "{id:?} is missed"
            );
        }
        self.seen.iter().map(|message| self.client.id(*message)).filter(|id| processed.contains(id)).collect()
    }
}

//! Per-consumer verdicts, for filters that read the consumer's name, metadata or role.
//!
//! An entry is evaluated for the consumer that would receive it: the only consumer, the owner of its key, or
//! the next one in round-robin order. If that consumer becomes unavailable and another is available, the
//! entry is evaluated again for the other.
//!
//! On a Shared subscription, rescheduling means "not this consumer". The entry is evaluated for the next
//! consumer immediately, and waits only after all have been tried. On other subscription types it waits for
//! another consumer to take over. It is never quarantined for this, and is evaluated again whenever a consumer
//! connects.
//!
//! Cost: a message that is declined for all consumers is evaluated once per consumer between two backoffs,
//! and records their ids in the meantime. If any message is rescheduled, connecting a consumer visits all
//! open entries.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_pipeline::{TaskAction, WaitReason};

use super::DispatchState;
use super::chunks::ChunkAffinity;
use super::consumer_set::ConsumerSet;
use super::open_part::{OpenPart, PartState};
use crate::delivery_budget::ConnectionBudget;
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::part::Part;
use crate::subscription::task::{EntryTask, TaskResult};
use crate::subscription::types::SubscriptionType;

/// Retry delay for an entry whose eligible consumers are all unavailable. It grows by this amount per
/// `MESSAGES_PER_DELAY_STEP` waiting messages, because each retry reads them again.
const NO_CONSUMER_DELAY: Duration = Duration::from_millis(50);
const MESSAGES_PER_DELAY_STEP: usize = 256;

/// Minimum number of messages assigned to each consumer regardless of its permits, because a filter may
/// reject most of them.
const MIN_ASSIGNED_MESSAGES: i64 = 32;

impl DispatchState {
    /// Assigns a target consumer to each task, and truncates `tasks` when no consumer can accept more.
    /// Returns the results for entries that have no eligible consumer now. `charged` is the connection budget
    /// to which the read is already charged.
    pub(crate) fn assign_consumers(
        &self,
        tasks: &mut Vec<EntryTask>,
        charged: &ConnectionBudget,
    ) -> Vec<TaskResult> {
        let has_capacity =
            |consumer: &ConsumerState| consumer.budget.id() == charged.id() || consumer.budget.has_capacity();
        let available = self.consumers.available().filter(|(_, consumer)| has_capacity(consumer));
        let mut available: Vec<(u64, &ConsumerState, i64)> = available
            .map(|(id, consumer)| (id, consumer, consumer.permits.max(MIN_ASSIGNED_MESSAGES)))
            .collect();
        let is_alone = available.len() == 1;
        let delay = NO_CONSUMER_DELAY
            * u32::try_from(1 + self.waiting.rescheduled() / MESSAGES_PER_DELAY_STEP).unwrap_or(u32::MAX);
        let (mut assigned, mut unassigned) = (Vec::with_capacity(tasks.len()), Vec::new());
        for mut task in std::mem::take(tasks) {
            let part = task.tag.part;
            let target = match (self.affinity(part), &self.keys) {
                (ChunkAffinity::Consumer(id), _) => self.consumers.get(id).map(|consumer| (id, consumer)),
                (_, Some(keys)) => keys.owner_of(part).and_then(|id| Some((id, self.consumers.get(id)?))),
                _ if available.is_empty() => break,
                (_, None) => {
                    let open = self.parts.get(part).filter(|open| self.has_untried_consumer(open));
                    let is_eligible = |id: &u64| open.is_none_or(|open| !open.declined.contains(id));
                    let next = available.iter().enumerate().filter(|(_, (id, ..))| is_eligible(id));
                    let next = next.min_by_key(|(_, (_, consumer, _))| consumer.priority).map(|(i, _)| i);
                    next.map(|next| {
                        let (id, consumer, permits) = available.remove(next);
                        let permits = permits - i64::from(task.messages);
                        available.extend((is_alone || permits > 0).then_some((id, consumer, permits)));
                        (id, consumer)
                    })
                }
            };
            match target {
                Some((id, consumer)) => task.target.consumer = Some((id, Arc::clone(&consumer.identity))),
                None if matches!(task.action, TaskAction::Evaluate(_)) => {
                    unassigned.push(task.wait(&WaitReason::NotEvaluated(delay)));
                    continue;
                }
                None => {}
            }
            assigned.push(task);
        }
        *tasks = assigned;
        unassigned
    }

    /// Returns whether this is a shared subscription with a consumer for which the part has not been
    /// declined.
    fn has_untried_consumer(&self, open: &OpenPart) -> bool {
        self.consumers.is_shared() && self.consumers.ids().any(|id| !open.declined.contains(&id))
    }

    /// Schedules parts that were prepared for an unavailable consumer for another evaluation, if a different
    /// consumer is available.
    pub(super) fn reassign_prepared(&mut self) {
        if self.parts.prepared().values().all(|prepared| prepared.outbound.only_for_consumer.is_none()) {
            return;
        }
        let available: Vec<(u64, &ConsumerState, bool)> = self
            .consumers
            .available()
            .map(|(id, consumer)| (id, consumer, consumer.budget.has_capacity()))
            .collect();
        if !available.iter().any(|(.., has_capacity)| *has_capacity) {
            return;
        }
        let others = self.parts.prepared().iter().filter(|(_, prepared)| {
            let is_charged =
                |consumer: &ConsumerState| consumer.budget.id() == prepared.reservation.connection().id();
            let accepts = |id| {
                available.iter().any(|(available_id, consumer, fits)| {
                    *available_id == id && (*fits || is_charged(consumer))
                })
            };
            prepared.outbound.only_for_consumer.is_some_and(|id| !accepts(id))
        });
        let others: Vec<Part> = others.map(|(part, _)| *part).collect();
        others.into_iter().for_each(|part| self.set_state(part, PartState::Ready));
    }

    /// Makes declined parts due immediately, so that they are evaluated for a newly connected consumer.
    pub(super) fn retry_declined(&mut self) {
        if self.waiting.rescheduled() == 0 {
            return;
        }
        // On Key_Shared subscriptions, withheld messages are included, because nothing can overtake them.
        for part in self.parts.expedite_declined(Instant::now(), self.is_key_shared()) {
            self.set_state(part, PartState::Ready);
        }
    }
}

/// Records the consumer for which a part was rescheduled. Returns whether the part should be evaluated for
/// another of the connected `consumers` immediately.
pub(super) fn record_decline(consumers: &ConsumerSet, open: &mut OpenPart, result: &TaskResult) -> bool {
    let has = |predicate: fn(&WaitReason) -> bool| result.waits.iter().any(|(_, wait)| predicate(wait));
    let declined_for =
        result.only_for_consumer.filter(|_| has(|wait| matches!(wait, WaitReason::Reschedule(..))));
    let Some(id) = declined_for else {
        if !has(|wait| matches!(wait, WaitReason::NotEvaluated(_))) {
            open.declined.clear();
        }
        return false;
    };
    let has_untried = |open: &OpenPart| consumers.ids().any(|id| !open.declined.contains(&id));
    if !has_untried(open) {
        // All consumers have been tried and the backoff has passed, so start a new pass.
        open.declined.clear();
    }
    open.declined.insert(id);
    consumers.kind() == Some(SubscriptionType::Shared) && has_untried(open)
}

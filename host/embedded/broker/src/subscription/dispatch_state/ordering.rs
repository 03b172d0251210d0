//! Order on a non-durable Exclusive or Failover subscription, such as a reader's.
//!
//! A reader's client drops a message that comes after a later one. So nothing overtakes a message that waits for a retry or has
//! been rescheduled, as on a gateway. Its batch is not split either: the accepted messages keep their verdicts, and wait in the
//! same part until all the others have a final outcome.

use weir_filter::PauseReason;
use weir_pipeline::WithholdCause;

use super::DispatchState;
use super::halt::describe;
use crate::subscription::part::Part;
use crate::subscription::task::TaskResult;

impl DispatchState {
    /// Returns whether the subscription is of that kind.
    pub(super) fn keeps_order(&self) -> bool {
        self.limits.asks_for_order && !self.consumers.is_shared()
    }

    /// Returns the part that later ones must not overtake.
    pub(super) fn awaited_part(&self) -> Option<Part> {
        if !(self.keeps_order() && self.has_waiting_messages()) {
            return None;
        }
        self.parts.iter().find(|(_, open)| !open.waiting.is_empty()).map(|(part, _)| part)
    }

    /// Notes why a part waits, once its verdicts have been applied.
    pub(super) fn record_wait(&mut self, result: &TaskResult) {
        let part = result.tag.part;
        let Some(open) = self.parts.get(part).filter(|_| self.keeps_order()) else { return };
        let mut waits = result.waits.iter().filter(|(index, _)| open.contains(*index));
        if let Some((index, cause)) =
            waits.find_map(|(index, wait)| Some((*index, WithholdCause::for_quarantine(wait)?)))
        {
            let (message, cause) = describe(part, index, &cause);
            self.wait_reason = Some(PauseReason::Ordered { message, cause }.to_string());
        }
    }
}

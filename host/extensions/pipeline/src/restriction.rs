//! The entry as required bindings and a view leave it. It takes the place of the stored bytes before anything is prepared for a
//! consumer, so that no later step can fall back to the original.

use std::cell::LazyCell;
use std::sync::Arc;

use bytes::Bytes;
use weir_filter::{Failure, Outcome, Pinned};
use weir_types::{CallFailure, CallFailureKind, Rewrite};

use crate::decoder::DecodeError;
use crate::indexes::Indexes;
use crate::selection::{Selection, count};

impl<T> Selection<T> {
    /// Returns the entry with only the accepted messages, and with their `rewrites`. Returns `None` if no message is
    /// accepted, or nothing has to change. A message that has grown too much fails, which changes its outcome.
    pub(crate) fn restrict(
        &self,
        chain: &Pinned,
        rewrites: &[&Rewrite],
        (outcomes, decided_by): (&mut [Outcome], &mut [u8]),
    ) -> Result<Option<Bytes>, DecodeError> {
        let whole = self.messages.whole();
        let limit = whole.room().saturating_add(self.task.bytes.len());
        let sizes = LazyCell::new(|| self.decoded().payload_sizes());
        let growth = |i: usize| {
            rewrites[i].size().saturating_sub(rewrites[i].payload.as_ref().map_or(0, |_| sizes[i]))
        };
        // Compression must not hide an output that is over the limit by itself.
        if !(0..rewrites.len()).any(|i| rewrites[i].size() > limit && growth(i) > whole.room()) {
            let entry = self.encode(rewrites, outcomes)?;
            if entry.as_ref().is_none_or(|entry| entry.len() <= limit) {
                return Ok(entry);
            }
        }
        let mut room = whole.room();
        for i in 0..rewrites.len() {
            match (is_accepted(&outcomes[i]), room.checked_sub(growth(i)), chain.last_transform()) {
                (true, Some(rest), _) => room = rest,
                (true, None, Some((step, class, identity))) => {
                    let reason = format!("its output would make the entry larger than {limit} bytes");
                    let cause = CallFailure::new(CallFailureKind::InvalidResponse, reason);
                    outcomes[i] = Outcome::Withhold(Arc::new(Failure::Failed { class, identity, cause }));
                    decided_by[i] = step;
                }
                _ => {}
            }
        }
        match self.encode(rewrites, outcomes)? {
            Some(entry) if entry.len() > limit => Err(DecodeError(format!(
                "the transformed entry has {} bytes, the limit is {limit}",
                entry.len()
            ))),
            entry => Ok(entry),
        }
    }

    fn encode(&self, rewrites: &[&Rewrite], outcomes: &[Outcome]) -> Result<Option<Bytes>, DecodeError> {
        let whole = self.messages.whole();
        let mut slots = vec![None; whole.len()];
        for (i, (rewrite, _)) in rewrites.iter().zip(outcomes).enumerate().filter(|(_, it)| is_accepted(it.1))
        {
            let index = self.indexes().stored_index(count(i)).and_then(|index| slots.get_mut(index as usize));
            index.into_iter().for_each(|slot| *slot = Some(*rewrite));
        }
        let is_unchanged = |slot: &Option<&Rewrite>| slot.is_some_and(|it| *it == Rewrite::default());
        let is_whole = *self.indexes() == Indexes::All && slots.iter().all(is_unchanged);
        (!is_whole && slots.iter().any(Option::is_some)).then(|| whole.rewrite(&slots)).transpose()
    }
}

pub(crate) fn is_accepted(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Accept | Outcome::Deliver(_))
}

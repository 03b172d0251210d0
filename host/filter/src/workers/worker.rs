//! One judging thread, as the work that runs on it sees it.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use weir_extension::{Configured, MessageFilter, Messages};

use super::seat::Seat;
use crate::chain::Pinned;
use crate::judge::ONE_BY_ONE;
use crate::judge::pace::Paces;
use crate::shadow::Asked;

/// The most cells that a view keeps from one batch to the next, 16 bytes each: a thousand messages of 64
/// fields.
const MAX_SPARE_CELLS: usize = 1 << 16;

/// The most instances that one thread keeps warm. One more, and the one not used for longest goes.
const MAX_INSTANCES: usize = 256;

/// One judging thread, as the work that runs on it sees it: its warm instances.
///
/// Instances are shared by all chains that use the same version with the same configuration, so their
/// number is that of the versions in use, not of topics.
pub struct Worker {
    /// By [`Configured::id`].
    instances: HashMap<u64, Warm>,
    /// Counts uses, to tell which is the oldest.
    uses: u64,
    /// The memory of the last view, for the next one of the same fields.
    spare: Option<Messages<'static>>,
    /// How many messages a call of a slow filter gets.
    pub(crate) paces: Paces,
    /// How long a batch may take a filter in calls that break.
    patience: Duration,
    /// What the filters of the last batch said that have a candidate.
    asked: Vec<Asked>,
    /// See [`Worker::decided_by`].
    decided_by: Vec<u8>,
    /// Of its thread; none in tests without one.
    seat: Option<Arc<Seat>>,
}

struct Warm {
    /// `None` during a call, and after one that broke.
    instance: Option<Box<dyn MessageFilter>>,
    of: Weak<Configured>,
    last_use: u64,
}

impl Default for Worker {
    fn default() -> Self {
        Self {
            instances: HashMap::new(),
            uses: 0,
            spare: None,
            paces: Paces::default(),
            patience: ONE_BY_ONE,
            asked: Vec::new(),
            decided_by: Vec::new(),
            seat: None,
        }
    }
}

impl Worker {
    /// A view without messages, with the fields that a chain reads: in the memory of the last one that was
    /// [given back](Self::give_back), and with what it learned, if that had the same fields.
    pub fn view<'a>(&mut self, chain: &Pinned) -> Messages<'a> {
        match self.spare.take() {
            Some(spare) if Arc::ptr_eq(spare.fields(), chain.reads()) => spare.recycle(),
            _ => chain.view(),
        }
    }

    /// Keeps the memory of a view for the next one, unless it is much.
    pub fn give_back(&mut self, view: Messages<'_>) {
        if view.len() * view.fields().len() <= MAX_SPARE_CELLS {
            self.spare = Some(view.recycle());
        }
    }

    /// How long a batch may take a filter in calls that break.
    pub(crate) fn patience(&self) -> Duration {
        self.patience
    }

    /// One that judges for nobody, by [`ask_aside`](Self::ask_aside): each filter has that long for a batch, and as long
    /// again in calls that break.
    pub(crate) fn aside(patience: Duration) -> Self {
        Self { patience, ..Self::default() }
    }

    /// One that tells the watch what it is at.
    pub(super) fn on(seat: &Arc<Seat>) -> Self {
        Self { seat: Some(Arc::clone(seat)), ..Self::default() }
    }

    /// The work in hand is done.
    pub(super) fn rest(&self) {
        if let Some(seat) = &self.seat {
            seat.rest();
        }
    }

    #[cfg(test)]
    pub(crate) fn with_patience(patience: Duration) -> Self {
        Self { patience, ..Self::default() }
    }

    /// What the filters of the batch that was judged last said that have a candidate: to be offered to it, with
    /// the messages. Empty mostly.
    pub fn asked(&mut self) -> Vec<Asked> {
        std::mem::take(&mut self.asked)
    }

    /// Which filter of the chain, counted from 0, had the last word about each message of the batch that was judged
    /// last. Shorter where it was the first one for the others: empty mostly. Of a message that all filters accepted
    /// it says nothing.
    pub fn decided_by(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.decided_by)
    }

    pub(crate) fn note_decided_by(&mut self, decided_by: Vec<u8>) {
        self.decided_by = decided_by;
    }

    /// Keeps what a filter said of a batch, if its candidate wants it.
    pub(crate) fn note(&mut self, asked: Option<Asked>) {
        self.asked.extend(asked);
    }

    /// What was said of the messages from `end` on will be said again.
    pub(crate) fn forget_asked_from(&mut self, end: u32) {
        self.asked.iter_mut().for_each(|asked| asked.end_at(end));
    }

    pub(crate) fn forget_asked(&mut self) {
        self.asked.clear();
        self.decided_by.clear();
    }

    /// Tells the watch that a call of this filter begins.
    pub(crate) fn beat(&self, filter: &Configured) {
        if let Some(seat) = &self.seat {
            seat.beat(filter.id());
        }
    }

    pub(super) fn forget_instances(&mut self) {
        self.instances.clear();
    }

    /// The warm instance of that id, if there is one; it is the caller's.
    pub(crate) fn take(&mut self, id: u64) -> Option<Box<dyn MessageFilter>> {
        self.instances.get_mut(&id)?.instance.take()
    }

    /// Keeps an instance for the next batch, and lets those go whose version has gone.
    pub(crate) fn keep(&mut self, of: &Arc<Configured>, instance: Box<dyn MessageFilter>) {
        self.uses += 1;
        // Its place stays between calls: the count of references is shared by all threads.
        let new = || Warm { instance: None, of: Arc::downgrade(of), last_use: 0 };
        let warm = self.instances.entry(of.id()).or_insert_with(new);
        (warm.instance, warm.last_use) = (Some(instance), self.uses);
        self.forget_gone();
        if self.instances.len() > MAX_INSTANCES {
            let oldest = self.instances.iter().min_by_key(|(_, warm)| warm.last_use).map(|(id, _)| *id);
            oldest.and_then(|id| self.instances.remove(&id));
        }
    }

    /// Lets the instances go whose version has gone.
    pub(super) fn forget_gone(&mut self) {
        self.instances.retain(|_, warm| warm.of.strong_count() > 0);
    }
}

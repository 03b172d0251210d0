//! Clearance to send an entry as it is stored, without evaluating it.

use weir_filter::Pinned;

use crate::outbound::OutboundEntry;

/// Proof that no required binding or view has to see an entry. [`EntryTask::accept`](crate::EntryTask::accept) needs one.
///
/// It holds for the required bindings under which it was obtained, and must be dropped when those change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clearance(());

impl Clearance {
    /// Clears the entries of a subscription that has no chain, or one without required bindings and a view.
    pub fn unrestricted(chain: Option<&Pinned>) -> Option<Self> {
        chain.is_none_or(|chain| !chain.may_rewrite()).then_some(Self(()))
    }

    /// Clears the later chunks of a message whose first chunk has been accepted. A chunked message cannot be
    /// transformed, so it was accepted unchanged.
    pub fn after_first_chunk(_accepted: &OutboundEntry) -> Self {
        Self(())
    }
}

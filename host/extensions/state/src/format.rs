//! The format of a generation, and the check that keeps a rolling upgrade safe.
//!
//! 2.0.0 drops the fields that it does not know, and stops following a newer format. What it would misread to someone's
//! harm is an [`Addition`]. A change that makes one is refused while such an instance may run, and a generation that holds
//! one has a format that 2.0.0 refuses. Any other generation keeps the format of 2.0.0, so that users can go back.

use std::io;

use weir_commit::UpgradeUnfinished;
use weir_filter::Binding;

use crate::contents::Contents;
use crate::peers::Peer;

/// The format that 2.0.0 writes, and the newest that it follows.
const RELEASED: u64 = 6;

/// The format of a generation with an addition.
pub(crate) const NEWEST: u64 = 7;

/// Something in a generation that 2.0.0 would misread to someone's harm.
struct Addition {
    /// What it is, as the object of "would misread".
    name: &'static str,
    is_in: fn(&Contents) -> bool,
}

const ADDITIONS: &[Addition] = &[
    // Without `sees`, its filters would judge hashes.
    Addition {
        name: "a binding that sees the original",
        is_in: |contents| contents.bindings.iter().any(Binding::sees_original),
    },
    // It would go on delivering and rejecting, and its next change would drop them.
    Addition { name: "a pause or a recovery", is_in: |contents| !contents.controls.is_empty() },
];

fn addition_in(contents: &Contents) -> Option<&'static str> {
    ADDITIONS.iter().find(|addition| (addition.is_in)(contents)).map(|addition| addition.name)
}

/// Returns the oldest format that holds a generation.
pub(crate) fn of(contents: &Contents) -> u64 {
    if addition_in(contents).is_some() { NEWEST } else { RELEASED }
}

/// Returns what `next` adds to `newest` that 2.0.0 would misread, but that it has stored too, and so can go back to.
fn new_meaning(newest: &Contents, next: &Contents) -> Option<&'static str> {
    let is_new = |binding: &&Binding| {
        !newest.bindings.iter().any(|it| it.filters == binding.filters && it.id() == binding.id())
    };
    let mut changed = next.bindings.iter().filter(|it| it.has_changed_topic_comparison());
    changed.find(is_new).map(|_| "this comparison of topic (topic.matches means the same to both)")
}

/// Fails with [`UpgradeUnfinished`] if `next` has the first addition or a new meaning, and an instance of 2.0.0 may be
/// filtering. Once `newest` has an addition, such an instance follows no change anyway.
pub(crate) fn check<E: Into<io::Error>>(
    newest: &Contents,
    next: &Contents,
    serving: impl FnOnce() -> Result<Vec<Peer>, E>,
) -> io::Result<()> {
    let Some(addition) =
        addition_in(next).or_else(|| new_meaning(newest, next)).filter(|_| of(newest) == RELEASED)
    else {
        return Ok(());
    };
    match serving().map_err(Into::into)?.into_iter().find(Peer::is_earlier) {
        Some(peer) => Err(io::Error::other(UpgradeUnfinished { instance: peer.instance.name, addition })),
        None => Ok(()),
    }
}

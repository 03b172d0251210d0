//! The format of a generation, and the check that keeps a rolling upgrade safe.
//!
//! The previous release drops the fields that it does not know, and stops following a newer format. What it would misread
//! to someone's harm is an [`Addition`]. A change that makes one is refused while such an instance may run, and a generation
//! that holds one has a format that the previous release refuses. Any other keeps its format, so that users can go back.

use std::io;

use weir_commit::UpgradeUnfinished;

use crate::contents::Contents;
use crate::peers::Peer;

/// The newest format that the previous release follows.
const RELEASED: u64 = 7;

/// The newest format that this release follows, and that of a generation with an addition.
pub(crate) const NEWEST: u64 = 8;

/// Something in a generation that the previous release would misread to someone's harm.
pub(crate) struct Addition {
    /// What it is, as the object of "would misread".
    pub name: &'static str,
    pub is_in: fn(&Contents) -> bool,
}

/// The additions of this release.
pub(crate) const ADDITIONS: &[Addition] = &[
    // It takes every class of such a binding for a filter.
    Addition { name: "a transform for one subscription", is_in: |contents| contents.has_views },
];

fn addition_in(additions: &[Addition], contents: &Contents) -> Option<&'static str> {
    additions.iter().find(|addition| (addition.is_in)(contents)).map(|addition| addition.name)
}

/// Returns the format in which a generation is stored.
pub(crate) fn of(contents: &Contents) -> u64 {
    if addition_in(ADDITIONS, contents).is_some() { NEWEST } else { RELEASED }
}

/// Fails with [`UpgradeUnfinished`] if `next` has the first of these additions, and an instance of an earlier release may be
/// filtering. Once `newest` has an addition, such an instance follows no change anyway.
pub(crate) fn check<E: Into<io::Error>>(
    additions: &[Addition],
    newest: &Contents,
    next: &Contents,
    serving: impl FnOnce() -> Result<Vec<Peer>, E>,
) -> io::Result<()> {
    let (None, Some(addition)) = (addition_in(additions, newest), addition_in(additions, next)) else {
        return Ok(());
    };
    match serving().map_err(Into::into)?.into_iter().find(Peer::is_earlier) {
        Some(peer) => Err(io::Error::other(UpgradeUnfinished { instance: peer.instance.name, addition })),
        None => Ok(()),
    }
}

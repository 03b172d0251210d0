//! The commit: versions, configurations, bindings and the lister change in one step, or not at all.
//!
//! 1. [`Committer::propose`] returns a private copy of the state. The caller changes that [`Proposal`], which validates each
//!    change, and can evaluate messages with it.
//! 2. [`Committer::commit`] stores it, unless the state has changed since the copy was made. With a [`SharedStore`], it
//!    becomes one generation, which every instance then [follows](Committer::follow).
//! 3. Every route ends in the same swap. A chain reads the classes and the bindings from before it, or both from after it.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `proposal` | The private copy |
//! | `stored` | The bindings and the lister of an instance without shared state, behind [`Storage`] |
//! | `shared` | What a commit needs of the shared state, and how commits are identified |
//! | `committer` | The entry point |
//! | `requests` | Uploads, rollbacks and the other changes of one class |

mod committer;
mod proposal;
mod requests;
mod shared;
mod stored;

#[cfg(test)]
mod tests;

pub use committer::{Committed, Committer, FollowError, Generation};
pub use proposal::Proposal;
pub use requests::Recorded;
pub use shared::{CommitId, HISTORY, Outcome, SharedStore, UpgradeUnfinished};
pub use stored::{Choices, ChosenLister, Row, Storage, key};

//! The interface to the shared state, and the identity of commits.

use std::io;

use serde::{Deserialize, Serialize};
use weir_model::recording::{Evidence, Recorder};

use crate::Proposal;

/// Number of recent commits whose ids are kept.
pub const HISTORY: usize = 128;

/// Identifies one attempt to store a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitId {
    /// Its place in the sequence: the generation, if the state is shared.
    pub number: u64,
    /// Tells apart the attempts that compete for that place.
    pub nonce: u64,
}

/// What has become of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has taken effect.
    Committed,
    /// Another commit has its number.
    Abandoned,
    /// No commit has its number yet.
    Undecided,
    /// More than [`HISTORY`] commits have followed.
    Forgotten,
}

/// The refusal of a change that a running instance of the previous release would misread to someone's harm. It is the
/// inner error of an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error(
    "instance {instance} runs an earlier release, which would misread {addition}, so that was not stored; finish the \
     upgrade first. If that instance has stopped, remove it with `weir gateway forget`"
)]
pub struct UpgradeUnfinished {
    /// The name of that instance.
    pub instance: String,
    /// What it would misread.
    pub addition: &'static str,
}

/// The state that several instances share. All methods block.
pub trait SharedStore: Send + Sync {
    /// Makes this instance follow the newest generation.
    fn refresh(&self) -> io::Result<()>;

    /// Returns the generation that this instance follows.
    fn generation(&self) -> u64;

    /// Fails with [`UpgradeUnfinished`] if [`store`](Self::store) would.
    fn check(&self, proposal: &Proposal) -> io::Result<()>;

    /// Stores a proposal as the next generation, follows that, and returns its number. Returns `None` if the newest
    /// generation is not what the proposal was made from. Each attempt to write is announced to `recorder`.
    fn store(&self, proposal: Proposal, recorder: &dyn Recorder) -> io::Result<Option<u64>>;

    /// Looks an attempt up in the newest generation.
    fn outcome(&self, id: CommitId) -> io::Result<Outcome>;
}

impl From<CommitId> for Evidence {
    fn from(CommitId { number, nonce }: CommitId) -> Self {
        Self::Commit { number, nonce }
    }
}

impl CommitId {
    /// Returns the outcome, given the number of the newest commit, and the nonce of the commit with this number.
    pub fn outcome(self, newest: u64, stored_nonce: Option<u64>) -> Outcome {
        match stored_nonce {
            Some(nonce) if nonce == self.nonce => Outcome::Committed,
            Some(_) => Outcome::Abandoned,
            None if self.number > newest => Outcome::Undecided,
            None => Outcome::Forgotten,
        }
    }
}

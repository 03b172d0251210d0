//! How a change and its audit records stay together. This is internal to weir, and no part of the REST API.

use std::io;

/// How to find out after a crash whether a change has taken effect.
pub enum Evidence {
    /// The sequence of commits has this attempt.
    Commit {
        /// Its place in the sequence.
        number: u64,
        /// Tells apart the attempts that compete for that place.
        nonce: u64,
    },
    /// The instance restarts with a class in a certain state.
    Class {
        /// The class, and its group if it has one.
        key: String,
        /// Its fingerprint, or `None` if it is removed.
        fingerprint: Option<String>,
    },
    /// Nothing can prevent it any more.
    Certain,
    /// There is no way, so the records would say that the outcome is unknown.
    None,
}

/// Keeps the audit records of one change. All methods block.
pub trait Recorder {
    /// Stores them before an attempt, so that they survive a crash. It may run under the registry's lock.
    ///
    /// # Errors
    /// Fails if they cannot be stored. A requested change must not be made then.
    fn announce(&self, evidence: Evidence) -> io::Result<()>;

    /// Reports whether the last attempt is known to have taken effect. Call it without a lock.
    fn finish(&self, has_taken_effect: bool);
}

/// Keeps no records.
impl Recorder for () {
    fn announce(&self, _: Evidence) -> io::Result<()> {
        Ok(())
    }

    fn finish(&self, _: bool) {}
}

impl<R: Recorder> Recorder for Option<R> {
    fn announce(&self, evidence: Evidence) -> io::Result<()> {
        self.as_ref().map_or(Ok(()), |recorder| recorder.announce(evidence))
    }

    fn finish(&self, has_taken_effect: bool) {
        if let Some(recorder) = self {
            recorder.finish(has_taken_effect);
        }
    }
}

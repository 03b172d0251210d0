//! Requests that change one class, such as an upload or a rollback. They are commits like any other.

use std::io;

use weir_model::recording::Recorder;
use weir_registry::{ClassChange, ClassRequests, Draft, Registry};

use crate::Committer;

/// A committer that keeps an audit record of each request.
pub struct Recorded<'a, R> {
    committer: &'a Committer,
    recorder: &'a dyn Fn(&ClassChange) -> R,
}

impl Committer {
    /// Returns the requests for which `recorder` keeps the records.
    pub fn recorded<'a, R>(&'a self, recorder: &'a dyn Fn(&ClassChange) -> R) -> Recorded<'a, R> {
        Recorded { committer: self, recorder }
    }
}

impl<R: Recorder> ClassRequests for Recorded<'_, R> {
    fn registry(&self) -> &Registry {
        self.committer.registry()
    }

    fn commit_draft<T, E>(
        &self,
        mut edit: impl FnMut(&mut Draft) -> Result<T, E>,
    ) -> io::Result<Result<T, E>> {
        let committed = self.committer.commit(|proposal| {
            let value = edit(&mut proposal.classes)?;
            Ok((value, proposal.classes.class_change().as_ref().map(self.recorder)))
        })?;
        Ok(committed.map(|(value, _)| value))
    }
}

/// Keeps no audit records.
impl ClassRequests for Committer {
    fn registry(&self) -> &Registry {
        self.bindings().extensions()
    }

    fn commit_draft<T, E>(&self, edit: impl FnMut(&mut Draft) -> Result<T, E>) -> io::Result<Result<T, E>> {
        self.recorded(&|_| ()).commit_draft(edit)
    }
}

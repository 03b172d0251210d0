//! The one function that previews or commits a change of classes, tables, bindings or the lister.

use std::io;

use weir_commit::{Proposal, UpgradeUnfinished};
use weir_model::recording::Recorder;

use crate::context::Instance;
use crate::error::{PlanError, PlanResult};
use crate::listings::Side;
use crate::recovery::Checkpoint;

/// What becomes of an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// It is checked as for a commit, on the state that this instance has. Nothing is stored.
    Preview,
    /// It is committed, with a checkpoint for its rollback.
    Commit,
    /// Like `Commit`. A configuration that it undoes does not become the previous one, so that repeating the rollback cannot
    /// restore the mistake.
    Rollback,
}

/// An edit that has been previewed or committed.
pub struct Made<T> {
    /// What the edit has returned.
    pub value: T,
    /// The generation that the other instances need. `None` for a preview, and without shared state.
    pub generation: Option<u64>,
    /// The lister before and after, if the edit has changed a class, a table or the choice of the lister.
    pub listers: Option<[Side; 2]>,
    /// Why a rollback of the commit will not know where to rewind to.
    pub warning: Option<String>,
    /// The state after a preview.
    proposal: Option<Proposal>,
}

/// Lets `edit` change a proposal, and previews or commits that. `edit` also returns the audit records, and is called again
/// if someone else commits first. Blocks, and needs a thread of the runtime.
///
/// # Errors
/// The outer error is that of the store.
pub fn make<T, R: Recorder, E: From<PlanError>>(
    instance: &Instance,
    intent: Intent,
    mut edit: impl FnMut(&mut Proposal) -> Result<(T, R), E>,
) -> io::Result<Result<Made<T>, E>> {
    let mut plan = |proposal: &mut Proposal| -> Result<_, E> {
        let (value, recorder) = edit(proposal)?;
        if intent != Intent::Rollback {
            crate::conflicts::check(instance, proposal)?;
        }
        let may_concern_lister = proposal.changes_lister() || !proposal.classes.is_empty();
        let listers =
            may_concern_lister.then(|| [Side::current(instance), Side::planned(instance, proposal)]);
        Ok((Made { value, generation: None, listers, warning: None, proposal: None }, recorder))
    };
    let made = match intent {
        Intent::Preview => {
            let mut proposal = instance.committer.propose();
            match plan(&mut proposal) {
                Ok((made, _)) => instance
                    .committer
                    .check(&proposal)
                    .map(|()| Ok(Made { proposal: Some(proposal), ..made })),
                Err(error) => Ok(Err(error)),
            }
        }
        Intent::Commit | Intent::Rollback => {
            let mut checkpoint = Checkpoint::default();
            let committed = instance
                .committer
                .commit(|proposal| plan(proposal).inspect(|_| checkpoint.prepare(instance, proposal)));
            committed.map(|planned| {
                let (made, committed) = planned?;
                let warning = checkpoint.store(instance, intent, committed.generation);
                Ok(Made { generation: committed.generation, warning, ..made })
            })
        }
    };
    made.or_else(|error| {
        let refusal = error.downcast::<UpgradeUnfinished>()?;
        Ok(Err(PlanError::conflict(refusal.to_string()).into()))
    })
}

/// Previews an edit, and also returns the state afterwards. Blocks.
pub(crate) fn propose<T>(
    instance: &Instance,
    mut edit: impl FnMut(&mut Proposal) -> PlanResult<T>,
) -> PlanResult<(T, Proposal)> {
    let made = make(instance, Intent::Preview, |proposal| edit(proposal).map(|value| (value, ())));
    let made = made.map_err(|error| PlanError::internal(error.to_string()))??;
    Ok((made.value, made.proposal.expect("a preview keeps its proposal")))
}

//! Changes that no request causes. They never wait for the shared state, and are never given up because of a race.

use std::convert::Infallible;
use std::io;

use weir_model::recording::Recorder;

use super::change::Cause;
use super::draft::Draft;
use crate::retry::{Patience, retry};
use crate::state::State;

/// Lets `edit` change a draft, and commits that on this instance. Call it without the lock. The inner error is that of `edit`.
pub(crate) fn commit<T, E>(
    state: &State,
    cause: Cause,
    mut edit: impl FnMut(&mut Draft) -> Result<T, E>,
) -> io::Result<Result<T, E>> {
    let registry = state.owner.upgrade().expect("the caller holds the registry");
    let mut is_repeated = false;
    retry(Patience::Endless, || {
        // Otherwise a stream of quick requests could overtake a rollback forever.
        let precedence = if is_repeated { state.take_precedence() } else { None };
        is_repeated = true;
        let mut draft = registry.draft();
        draft.staged.cause = cause;
        let result = edit(&mut draft);
        if result.is_err() || (draft.is_empty() && draft.staged.loaded_file.is_none()) {
            return Ok(Some(result));
        }
        let recorder: Box<dyn Recorder> = match (draft.record.take(), &state.loader) {
            (Some(record), Some(loader)) => (loader.options.audit.0)(record),
            _ => Box::new(()),
        };
        let committed = draft.try_commit(&*recorder);
        drop(precedence);
        recorder.finish(matches!(committed, Ok(true)));
        Ok(committed?.then_some(result))
    })
}

/// Commits a change of [`Cause::Upkeep`].
pub(super) fn keep_up<T>(state: &State, mut edit: impl FnMut(&mut Draft) -> T) -> T {
    let committed = commit(state, Cause::Upkeep, |draft| Ok::<_, Infallible>(edit(draft)));
    let Ok(value) = committed.expect("upkeep takes effect even if the disk fails");
    value
}

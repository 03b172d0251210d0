//! Errors in reading and writing the shared state.

use std::io;

use weir_text::ShellCommand;

/// The remedy for a store that has lost what an instance still runs.
const SAVE: &str = "before you stop that instance, save its state with `weir export --running DIR`; then restore the \
                    store as docs/recover.md describes";

#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error(
        "cannot {action} {name}: {source}; check the store's mount or credentials, and that weir may read and write there"
    )]
    Store { action: &'static str, name: String, source: io::Error },
    #[error(
        "{name} is corrupt: {reason}; save a running instance's state with `weir export --running DIR`, and then delete the object to return to the generation before it"
    )]
    Corrupt { name: String, reason: String },
    #[error("{name} has format {format}, which a newer weir wrote; upgrade this instance")]
    NewerFormat { name: String, format: u64 },
    #[error(
        "the store's newest generation, {newest}, does not follow generation {applied}, which this instance has \
         applied; {SAVE}"
    )]
    Replaced { applied: u64, newest: u64 },
    #[error(
        "the store has no generations, but instance {instance} has applied generation {generation}; {SAVE}"
    )]
    Emptied { instance: String, generation: u64 },
    #[error(
        "the store's newest generation, {newest}, does not follow generation {generation}, which instance \
         {instance} has applied; {SAVE}"
    )]
    Behind { instance: String, generation: u64, newest: u64 },
    #[error(
        "the store is empty, or was never initialised; check the address or the mount, or run `weir gateway init` if this \
         is a new installation or has no shared bindings. If the store was lost, first save a running \
         instance's state with `weir export --running DIR`"
    )]
    Uninitialized,
    #[error("the state would have {size} bytes; the limit is {limit}")]
    TooLarge { size: usize, limit: u64 },
    #[error("the store overwrites an object despite If-None-Match, so concurrent changes would be lost")]
    Unconditional,
    #[error("the change was sent, but whether it was stored is unknown: {0}")]
    Unconfirmed(String),
    #[error("{0}. Report this, and undo the last change on an instance that still follows the state")]
    Panicked(String),
    #[error(
        "cannot write to the data directory: {0}; check the permissions and the free space of storage.data"
    )]
    Disk(#[source] io::Error),
}

/// Returns the command that removes an instance from the list. Any writer of the store can choose the name.
pub fn forget_command(instance: &str) -> ShellCommand {
    ShellCommand::new("weir gateway forget").arg(instance)
}

impl StateError {
    /// Returns a function that adds the request to a failure of the store.
    pub(crate) fn store(action: &'static str, name: &str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Store { action, name: name.to_owned(), source }
    }
}

/// A [`StateError`] inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("shared state (gateway.state): {0}")]
struct Reported(StateError);

impl From<StateError> for io::Error {
    fn from(error: StateError) -> Self {
        Self::other(Reported(error))
    }
}

/// Returns whether an error of this crate reports lost or damaged generations. It then advises an export itself.
pub fn reports_loss(error: &io::Error) -> bool {
    use StateError::{Behind, Corrupt, Emptied, Replaced, Uninitialized};
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref()),
        Some(Reported(Corrupt { .. } | Replaced { .. } | Emptied { .. } | Behind { .. } | Uninitialized))
    )
}

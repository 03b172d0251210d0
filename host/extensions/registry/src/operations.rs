//! The operations of the registry. Each is a transaction over the shared [`State`](crate::state::State).
//!
//! An operation loads and configures an artifact without a lock, then takes the writer lock to persist the
//! change and swap the table. Concurrent changes to one key are both applied, and the later swap wins. If the
//! state that a change was validated against has changed by then, it is validated again.
//!
//! Reading order, bottom-up: `checks`, `config`, `rollback` and `end_trial`; then `commit`, `register`, `files`
//! and `candidates`. The other modules depend on none of these. A function that is named like a method of
//! [`Registry`](crate::Registry) implements that method and is documented there.
//!
//! With shared state, each change goes through `publish`, and `adopt` loads the changes of other instances.
//! Those, and the changes in a `draft`, take effect in a `transaction`, together with the bindings and the lister.

pub(crate) mod adopt;
pub(crate) mod baselines;
pub(crate) mod builtins;
pub(crate) mod candidates;
pub(crate) mod checks;
mod commit;
pub(crate) mod config;
pub(crate) mod config_check;
pub(crate) mod draft;
pub(crate) mod end_trial;
pub(crate) mod files;
pub(crate) mod inspect;
pub(crate) mod publish;
pub(crate) mod recovery;
pub(crate) mod register;
pub(crate) mod reload;
pub(crate) mod relocate;
pub(crate) mod remove;
pub(crate) mod restore;
pub(crate) mod rollback;
mod sources;
pub(crate) mod status;
mod successor;
pub(crate) mod transaction;

/// Maximum number of validation attempts if the active version or the class configuration keeps changing.
const MAX_ATTEMPTS: usize = 16;

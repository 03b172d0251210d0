//! The operations of the registry. An operation edits a `draft`, and only a `transaction` writes. What is not stored,
//! such as a built-in or the last error, is swapped in directly.
//!
//! These writes need no transaction, because they change no registration:
//!
//! - `files` and `relocate` save the record of the plugin files, as a transaction also does.
//! - `adopt` downloads artifacts from the shared state, and `lookup::loading` the rows of tables.
//! - The `Committer` of `weir-commit` stores the digest of the configuration file, and a local copy of the shared bindings.
//!
//! An operation loads, configures and checks without a lock. If the state has changed by the time its draft is committed,
//! it runs again. A request is committed by an implementation of [`ClassRequests`](crate::ClassRequests), and a change that
//! weir makes by itself by `automatic`. With shared state, `adopt` loads the changes of other instances.
//!
//! Reading order, bottom-up: `transaction`, `draft` and `automatic`; `checks`, `config`, `rollback` and `end_trial`; then
//! `admission`, `activation`, `register`, `files` and `candidates`. A function that is named like a public method implements that
//! method and is documented there.

mod activation;
mod admission;
pub(crate) mod adopt;
pub(crate) mod automatic;
pub(crate) mod builtins;
pub(crate) mod candidates;
pub(crate) mod change;
pub(crate) mod checks;
pub(crate) mod config;
pub(crate) mod config_check;
pub(crate) mod draft;
pub(crate) mod end_trial;
pub(crate) mod files;
pub(crate) mod inspect;
mod manifest;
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

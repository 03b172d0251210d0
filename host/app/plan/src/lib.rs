//! Planning of changes: their checks, their previews, manifests, and the recovery of missed messages. It knows nothing of HTTP.
//!
//! Reading order, bottom-up:
//!
//! 1. `error`, `cluster` and `context`: what every function gets and returns.
//! 2. `reader`, `recent` and `topics`: the messages and topics that a caller may examine.
//! 3. `ownership`, `schemas`, `table_uses`, `bindings`, `tables` and `lister`: the checks of one item. `audit` has its records.
//! 4. `recovery`, and `change`, through which every edit is previewed or committed.
//! 5. `preview`, and `manifest`, which uses all of them.
//!
//! `stops` stands apart. It stores which filters have stopped accepting.

pub mod audit;
pub mod bindings;
pub mod change;
pub mod class_uses;
mod cluster;
pub mod conflicts;
mod context;
mod error;
pub mod expressions;
pub mod lister;
pub mod listings;
pub mod manifest;
pub mod ownership;
pub mod preview;
pub mod reader;
pub mod recent;
pub mod recovery;
mod schemas;
pub mod stops;
pub mod table_uses;
pub mod tables;
mod topics;

#[cfg(test)]
mod tests;

pub use cluster::{Cluster, Groups, Quarantined, Reply};
pub use context::{Instance, Requester};
pub use error::{ErrorKind, PlanError, PlanResult};

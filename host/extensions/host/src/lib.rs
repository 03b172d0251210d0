//! weir's plugin host as a library. It loads filters, transforms and listers from WebAssembly components and native
//! libraries, calls them, and replaces them while they are in use.
//!
//! ```no_run
#![doc = include_str!("tests/example.rs")]
//! ```
//!
//! Start with [`Host`]. Every call blocks, and none needs an async runtime or conflicts with one. The host and its
//! extensions log through `tracing`.

mod artifact;
mod builder;
mod chain;
mod child;
mod error;
mod host;
mod lister;
mod message;
mod opening;
mod stack;
mod tables;
#[cfg(test)]
mod tests;
mod topics;

pub use artifact::{Artifact, Counters, Extension, Registration};
pub use builder::Builder;
pub use chain::{Chain, Outcome, Step};
pub use child::run_child_if_requested;
pub use error::{Error, ErrorKind};
pub use host::Host;
pub use lister::{Lister, Query};
pub use message::Message;
#[doc(no_inline)]
pub use serde_json::json;
pub use tables::TableFile;
pub use topics::Topics;

/// Access for weir's own server and command line. It exposes internal crates, and may change in any release.
#[doc(hidden)]
pub mod unstable {
    pub use crate::message::{Delivery, MessageFields, RocketmqFields};
    pub use crate::opening::{Loaded, Opening, Parts, Settings, builtins};
}

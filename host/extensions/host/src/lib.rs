//! weir's plugin host as a library. It loads filters, transforms and listers from WebAssembly components and native
//! libraries, calls them, and replaces them while they are in use.
//!
//! ```no_run
#![doc = include_str!("tests/example.rs")]
//! ```
//!
//! Start with [`Host`]. Every call blocks, and none needs an async runtime or conflicts with one. The host and its
//! extensions log through `tracing`.
//!
//! # Classes
//!
//! | To | Call |
//! | --- | --- |
//! | Load `.so` and `.wasm` files, and follow their changes | [`Builder::plugins`]. [`Host::rejected_files`] says why a file is not active |
//! | Register or replace a component | [`Host::register`]. Native libraries load only from the plugin directory |
//! | Verify its class and checksum, or configure it in the same step | [`Host::register`] with an [`Artifact`] |
//! | Fix a class's configuration and limits | [`Builder::configure`], [`Builder::deadline`], [`Builder::memory`] and [`Builder::grant_clock`] |
//! | Change any other class's configuration | [`Host::configure`] and [`Host::clear_config`] |
//! | Find a misspelt class in the builder's options | [`Host::missing_classes`] |
//! | Read how many messages a class has accepted, rejected or failed on | [`Host::counters`] |
//! | Set the key of the action `hash` in `weir.Redact` | [`Builder::hash_key`] |
//! | List, roll back or remove classes | [`Host::extensions`], [`Host::rollback`] and [`Host::remove`] |
//!
//! Changes through [`Host`] are stored in the data directory, and survive a restart. Chains and listers follow them.
//! Limits that the [`Builder`] cannot set are the server's defaults.
//!
//! # Tables and binary payloads
//!
//! Put a lookup table before you create a chain that reads it. A later put replaces its rows between two batches.
//! [`Host::tables`], [`Host::rollback_table`] and [`Host::remove_table`] manage the stored tables.
//!
//! ```no_run
//! # use weir_host::{Host, Step, TableFile, json};
//! # fn example(host: &Host) -> Result<(), Box<dyn std::error::Error>> {
//! let warnings = host.put_table("plans", &TableFile::new(std::fs::read("plans.csv")?, "id"))?;
//! let gold = json!({"expression": "table('plans')[payload.customer].tier == 'gold'"});
//! let mut chain = host
//!     .chain([Step::new("weir.Cel").config(gold)])?
//!     .protobuf(&std::fs::read("orders.binpb")?, "shop.Order")?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Chain::protobuf`], [`Chain::big_endian`] and [`Chain::little_endian`] are the server's payload settings. For Avro and
//! the other types, give each message its schema with [`Message::schema`]. Without either, a payload is read as JSON.
//!
//! # Threads and async code
//!
//! Threads can share a [`Host`] and a [`Lister`], but each needs its own [`Chain`]. A chain runs on the calling thread, so a
//! native library that hangs blocks that thread. A component is stopped at its deadline. A call is safe inside an async
//! runtime, but holds up other tasks, so use `spawn_blocking` or a thread of your own.
//!
//! # What the host needs of your process
//!
//! - **Child processes.** Call [`run_child_if_requested`] first in `main`.
//! - **Stack.** Extensions run on a separate stack of 16 MiB for each calling thread. The host itself needs 128 KiB of yours.
//! - **Address space.** Each instance of a component reserves a little over 4 GiB, which costs no memory. Do not limit the
//!   address space with `ulimit -v`; limit memory with a cgroup instead.
//! - **Signals.** The sandbox handles `SIGSEGV`, `SIGILL` and `SIGFPE`, and passes other faults to the handlers that were
//!   there before. Install yours before [`Builder::open`], and do not block these signals. Do not ignore `SIGCHLD`, because
//!   the host waits for its children.
//! - **Trust.** A native library runs inside your program and can crash it. Unlike the server, the host loads it again after
//!   a restart.
//!
//! # Compatibility
//!
//! The documented API keeps working in later releases. Enums and result types can gain variants and fields; treat an outcome
//! that you do not know as a failure. The hidden module `unstable` is for weir's own server, and can change at any time.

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

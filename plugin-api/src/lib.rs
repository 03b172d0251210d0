//! The API for writing weir extensions: message filters, transforms and topic listers. One crate builds as both a native
//! library and a WebAssembly component.
//!
//! This is a complete filter:
//!
//! ```
//! use weir_plugin_api::*;
//!
//! #[derive(Config)]
//! struct LateFlights {
//!     minutes: i64,
//! }
//!
//! impl MessageFilter for LateFlights {
//!     type Config = Self;
//!     const CLASS: &'static str = "demo.LateFlights";
//!     const READS: Fields = Fields::property("delay");
//!
//!     fn new(config: Self) -> Result<Self, Error> {
//!         Ok(config)
//!     }
//!
//!     fn judge(&mut self, message: &Message) -> Result<Verdict, Error> {
//!         let delay = message.property_as::<i64>("delay").ok_or_else(|| Error::new("no delay"))?;
//!         Ok(Verdict::accept_if(delay > self.minutes))
//!     }
//! }
//!
//! export!(LateFlights);
//! # fn main() {}
//! ```
//!
//! Set `crate-type = ["cdylib"]` and build either artifact. weir treats both as the same extension.
//!
//! | Artifact | Command |
//! | --- | --- |
//! | Native library (`.so`) | `cargo build --release` |
//! | Component (`.wasm`) | `cargo build --release --target wasm32-wasip2` |
//!
//! Panics must unwind, which is the default. A native library that aborts on panic would terminate the host.
//!
//! A lister implements [`TopicLister`], whose documentation has an example, and is exported with
//! `export!(lister MyLister)`. A transform implements [`MessageTransform`].
//!
//! [`Message::json`] decodes a payload into your own type, and so does `Message::avro` with the feature `avro`.
//! A [`Table`] has data from outside the message. The module `testing` runs filters and listers in unit tests.

// The modules are listed in reading order.
mod config;
mod field;
mod filter;
mod lister;
pub mod log;
mod message;
mod schema;
mod table;
#[cfg(not(target_family = "wasm"))]
pub mod testing;
mod transform;
mod verdict;

#[cfg(feature = "avro")]
mod avro;
mod export;
mod json;

#[cfg(any(target_family = "wasm", test))]
#[doc(hidden)]
pub mod component;
#[cfg(not(target_family = "wasm"))]
pub mod native;

pub use config::Config;
pub use field::{Field, Fields};
pub use filter::MessageFilter;
pub use lister::{Mode, Request, Set, TopicLister, Topics};
pub use message::{Message, RocketmqMessage};
pub use schema::MessageSchema;
pub use table::{Table, TableKey};
pub use transform::{Changes, MessageTransform};
pub use verdict::{Error, Verdict};
pub use weir_plugin_derive::Config;

/// Support code for the macros. It is not part of the public API.
#[doc(hidden)]
pub mod private {
    #[cfg(not(target_family = "wasm"))]
    pub use abi_stable;
    pub use serde;
    pub use serde_json;

    pub use crate::config::{Schema, as_text, joined, joined_len, open};
}

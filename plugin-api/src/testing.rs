//! Unit test support: runs a filter on a hand-made message, or a lister on hand-made topics, without weir.
//!
//! ```
//! use weir_plugin_api::testing::TestMessage;
//! use weir_plugin_api::*;
//!
//! struct Urgent;
//!
//! impl MessageFilter for Urgent {
//!     type Config = ();
//!     const CLASS: &'static str = "demo.Urgent";
//!     const READS: Fields = Fields::number("priority");
//!
//!     fn new((): ()) -> Result<Self, Error> {
//!         Ok(Self)
//!     }
//!
//!     fn judge(&mut self, message: &Message) -> Result<Verdict, Error> {
//!         let priority = message.number("priority").ok_or_else(|| Error::new("no priority"))?;
//!         Ok(Verdict::accept_if(priority > 5))
//!     }
//! }
//!
//! assert_eq!(TestMessage::new().property("priority", "7").evaluate(&mut Urgent)?, Verdict::Accept);
//! # Ok::<(), Error>(())
//! ```

mod listing;
mod message;
mod path;
mod table;
#[cfg(test)]
mod tests;

pub use listing::TestListing;
pub use message::TestMessage;
pub use table::TestTable;

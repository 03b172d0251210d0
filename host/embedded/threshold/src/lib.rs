//! Offload thresholds: parsing a size and converting it to an offload position.
//!
//! The client, the CLI and the broker all use this crate, so that they apply the same rule. It works on
//! numbers and text only and does no I/O.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`size`] | Parsing and formatting of sizes such as `10M` |
//! | [`ledgers`] | The offload boundary for a size threshold, and the ledgers due for automatic offloading |
//! | [`status`] | Offload status, with Pulsar's wording |
//!
//! Source: Pulsar PIP-416 and its `topics offload` command. Cases where weir is stricter are documented.

pub mod ledgers;
pub mod size;
pub mod status;

pub use ledgers::{
    Before, LedgerSize, LedgerState, OffloadThresholds, Plan, candidates, due, offload_boundary, plan,
};
pub use size::{SizeError, parse_size, show_size};
pub use status::Status;

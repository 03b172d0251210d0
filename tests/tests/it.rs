//! The integration tests that need only Rust: a real `weir` process, its command line, and raw protocol connections.
//!
//! `tiers.rs` has the others.

#![expect(clippy::unwrap_used, reason = "tests and their helpers report failures by panicking")]

mod issuer;
mod rust_only;

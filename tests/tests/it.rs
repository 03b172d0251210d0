//! The integration tests that need only Rust: a real `weir` process, its command line, and raw protocol connections.
//!
//! `tiers.rs` has the others.

mod issuer;
mod rust_only;

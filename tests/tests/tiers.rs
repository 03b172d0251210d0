//! The integration tests of all tiers. `tests/tiers.mk` installs what a tier needs, and selects it by its module's name.
//!
//! A tier has a directory for each part of the product, and may use the helpers of the tiers that need less. A module
//! named `full` repeats a test with another version, language, size or mode, and runs only in `make test-full`.

mod driver;
mod full;
mod issuer;
mod rust_only;
mod with_brokers;
mod with_clients;
mod with_tools;

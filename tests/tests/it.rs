//! The integration tests, by part of the product and then by feature.
//!
//! A test needs only Rust, unless it is in a module named after another tier: `with_clients`, `with_brokers` or `with_tools`.
//! A feature with tests in several tiers has those modules inside it. One with a single tier is inside that tier's module.
//! `tests/tiers.mk` installs what a tier needs, and selects it by that name. A module named `full` repeats a test with another
//! version, language, size or mode, and runs only in `make test-full`.

mod admin;
mod cli;
mod driver;
mod embedded;
mod extensions;
mod issuer;
mod project;
mod pulsar_gateway;
mod rocketmq;
mod security;

//! Integration tests with a real `weir` process, stock clients, real data and raw protocol connections.
//!
//! All tests are in one binary, with a directory for each part of the product. `driver` and `issuer` are shared helpers.

#![expect(clippy::unwrap_used, reason = "tests and their helpers report failures by panicking")]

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

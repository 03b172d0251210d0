//! The tier that needs only Rust, which `cargo test` and `make test` run.

pub(crate) mod admin;
pub(crate) mod cli;
pub(crate) mod embedded;
pub(crate) mod extensions;
pub(crate) mod project;
pub(crate) mod pulsar_gateway;
pub(crate) mod rocketmq;
pub(crate) mod security;

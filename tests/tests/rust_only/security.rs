//! TLS, authentication, permissions, tenants and signed extensions.

mod admin;
pub(crate) mod clients;
pub(crate) mod pulsar;
mod read_only;
pub(crate) mod rocketmq;
pub(crate) mod signatures;
pub(crate) mod tenants;
pub(crate) mod tokens;

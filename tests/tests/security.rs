//! TLS, authentication, permissions, tenants and signed extensions.

mod admin;
pub(crate) mod clients;
pub(crate) mod pulsar;
pub(crate) mod read_only;
pub(crate) mod rocketmq;
pub(crate) mod signatures;
pub(crate) mod tenants;
pub(crate) mod tokens;
pub(crate) mod with_brokers;
pub(crate) mod with_clients;

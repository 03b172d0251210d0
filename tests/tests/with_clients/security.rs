//! TLS, authentication, permissions, tenants and signed extensions.

mod caller_role;
pub(crate) mod clients;
mod pulsar;
mod read_only;
pub(crate) mod rocketmq;
mod tenant_limits;
mod tenants;
mod tokens;

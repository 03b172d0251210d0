//! TLS, authentication, permissions, tenants and signed extensions.

mod admin;
mod caller_role;
mod clients;
mod pulsar;
mod pulsar_gateway;
mod read_only;
mod rocketmq;
mod signatures;
mod tenant_limits;
mod tenants;
mod tokens;

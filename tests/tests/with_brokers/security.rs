//! TLS, authentication, permissions, tenants and signed extensions.

mod pulsar;
mod pulsar_gateway;
mod rocketmq;
mod tokens;

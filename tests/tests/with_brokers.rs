//! The tier that needs real Pulsar and RocketMQ servers, which `make test-brokers` runs.

mod admin;
pub(crate) mod cli;
mod extensions;
mod project;
pub(crate) mod pulsar_gateway;
pub(crate) mod rocketmq;
mod security;

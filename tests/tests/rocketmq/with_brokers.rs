//! RocketMQ's protocol, with real brokers and their admin tool.

pub(crate) mod damaged;
mod differential;
pub(crate) mod gateway;
mod name_servers;
mod proxied;

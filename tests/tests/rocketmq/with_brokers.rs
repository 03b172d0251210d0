//! RocketMQ's protocol, with real brokers and their admin tool.

mod damaged;
mod differential;
pub(crate) mod gateway;
mod name_servers;
mod proxied;

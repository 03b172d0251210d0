//! RocketMQ's protocol, with real brokers and their admin tool.

mod clients;
mod damaged;
mod diagnosis;
mod differential;
mod embedded;
pub(crate) mod gateway;
mod group_bindings;
mod name_servers;
mod proxied;
mod requests;

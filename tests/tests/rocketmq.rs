//! RocketMQ's protocol.

pub(crate) mod class_filters;
pub(crate) mod clients;
pub(crate) mod diagnosis;
pub(crate) mod embedded;
pub(crate) mod group_bindings;
mod memory;
mod ports;
mod pulls;
pub(crate) mod registering;
mod remoting;
pub(crate) mod requests;
pub(crate) mod retry;
pub(crate) mod with_brokers;
pub(crate) mod with_clients;
pub(crate) mod with_tools;

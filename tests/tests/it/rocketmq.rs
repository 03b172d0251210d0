//! RocketMQ's protocol, on the embedded broker and in front of real brokers.

mod class_filters;
mod clients;
mod diagnosis;
mod differential;
mod embedded;
pub(crate) mod gateway;
mod group_bindings;
mod java_source;
mod memory;
mod pause;
mod pulls;
mod registering;
mod remoting;
mod requests;
mod retry;

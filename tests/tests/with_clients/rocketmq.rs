//! RocketMQ's protocol, with stock clients.

mod class_filters;
mod clients;
mod embedded;
pub(crate) mod group_bindings;
mod pause;
mod retry;

//! Bindings that cover every consumer of a RocketMQ group.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

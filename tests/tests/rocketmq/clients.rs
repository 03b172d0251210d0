//! Stock RocketMQ clients.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

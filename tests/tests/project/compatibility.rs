//! Client compatibility matrix.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

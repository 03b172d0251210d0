//! Every message is evaluated by a state that someone chose.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

//! Required bindings and transforms, with authentication.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

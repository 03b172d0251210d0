//! `weir.Cel` on the payloads of stock clients.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;
pub(crate) mod with_tools;

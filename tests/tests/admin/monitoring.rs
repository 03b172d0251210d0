//! Backlog, rate and storage metrics.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;
pub(crate) mod with_tools;

//! A gateway in Pulsar Proxy's place.

pub(crate) mod with_brokers;
pub(crate) mod with_tools;

//! Filters agree with what a stock consumer decodes, for each schema type of the Java, Go and Python clients.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

//! The gateway of a real Pulsar cluster, with a load balancer or a compiled entry filter.

mod entry_filters;
mod proxy_duties;

//! The gateway of a real Pulsar cluster, with a load balancer, a compiled entry filter or a Node.js client.

mod entry_filters;
mod node_client;

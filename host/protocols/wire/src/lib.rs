//! Wire protocol codecs for Pulsar and RocketMQ, with no I/O, no tokio and no topic semantics.
//!
//! There is one module per protocol. Nothing here blocks, locks or logs, so every function can be called from
//! any context.

pub mod pulsar;
pub mod rocketmq;

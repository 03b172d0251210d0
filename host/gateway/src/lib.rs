//! Gateway that applies weir's filters to stock RocketMQ brokers, as their filter server or as a proxy.
//!
//! All filtering decisions are made by [`weir_filter`]. The gateway holds no state that a second instance
//! would need: durable state is stored in the brokers.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`rocketmq`] | Discovers the brokers of a cluster and acts as filter server and proxy for each |
//! | [`memory`] | Limits on the requests and responses in memory, for each connection and in total |
//! | [`outbox`] | Outbound queue of a connection, used by all of weir's listeners |

pub mod memory;
mod metrics;
pub mod outbox;
pub mod rocketmq;

pub use metrics::{GaugeGuard, Metrics};

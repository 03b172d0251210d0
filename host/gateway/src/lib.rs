//! weir's judgements for brokers that are not weir: beside real RocketMQ brokers, and in front of them.
//!
//! Nothing is decided here that [`weir_filter`] decides, and nothing is kept that a second instance would need: what
//! has to be kept is kept by the brokers.
//!
//! | module | does |
//! | --- | --- |
//! | [`rocketmq`] | finds the brokers of a cluster, is the filter server of each, and stands in front of them |
//! | [`memory`] | limits on the requests and responses in memory, for each connection and in total |
//! | [`outbox`] | what one connection has still to be sent, for every listener of weir |

pub mod memory;
mod metrics;
pub mod outbox;
pub mod rocketmq;

pub use metrics::{Counted, Metrics};

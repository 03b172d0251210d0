//! RocketMQ's remoting protocol: an embedded broker, and a gateway to a real cluster.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`config`] | The `[rocketmq]` section of the configuration |
//! | `frames` | Reading requests within a memory budget |
//! | [`acl`] | Signatures, accounts and the rights that each request needs |
//! | [`group_filters`] | The filters that groups register, and the choice of a chain for each group |
//! | `class_filter` | Registration of class filters by consumers |
//! | `inquiry`, `locks` | What a pull does not say about its consumer: the class, and whether it is orderly |
//! | `pull` | Limits and response codes of pulls |
//! | `evaluate` | Evaluation of stored messages with a group's filter |
//! | `retry_properties`, `retry` | Retry state in message properties, and where a message without a verdict goes |
//! | [`sample`] | A group's recent messages, for the preview of a change |
//! | [`gateway`] | Filter server and proxy for real brokers. It stores no messages |
//! | [`server`] | The embedded name server and broker |

pub mod acl;
mod class_filter;
pub mod config;
mod evaluate;
mod frames;
pub mod gateway;
pub mod group_filters;
mod inquiry;
mod locks;
mod pull;
mod retry;
mod retry_properties;
pub mod sample;
pub mod server;
#[cfg(test)]
mod testing;

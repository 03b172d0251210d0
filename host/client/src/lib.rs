//! The Rust client for weir and Apache Pulsar. It produces, consumes and lists topics over the Pulsar binary
//! protocol, and makes admin calls over REST.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`client`] | [`Client`]: connecting, lookup, partition metadata, topic listing with properties (PIP-452) |
//! | [`producer`] | [`Producer`]: batching, compression, and resending after a reconnect |
//! | [`consumer`] | [`Consumer`]: subscribing, receiving and acknowledging |
//! | [`discovery`] | [`Discovery`]: tracks the topics that match a pattern, by watching or polling |
//! | [`pattern`] | [`PatternConsumer`]: consumes all topics that match patterns, including new ones |
//! | `connection` | One connection: handshake, requests and responses, keep-alive |
//! | `security` | [`Security`]: TLS, client certificates and tokens |
//! | [`admin`] | [`Admin`]: Pulsar's admin REST API and weir's own |
//! | [`blocking`] | The admin client for synchronous code |
//!
//! Every request has a timeout, and errors name the request and the cause.

// The modules are listed bottom-up: each group uses only the groups before it.
pub mod error;
mod message;
mod security;

pub mod admin;
mod connection;

pub mod blocking;
pub mod client;

pub mod consumer;
pub mod discovery;
pub mod producer;

pub mod pattern;

#[cfg(test)]
mod testing;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

pub use admin::{Admin, AdminError};
pub use client::{Client, ClientOptions, TopicList};
pub use consumer::{Consumer, ConsumerOptions};
pub use discovery::{Discovery, DiscoveryOptions, TopicChange};
pub use error::Error;
pub use message::{MessageId, OutgoingMessage, ReceivedMessage};
pub use pattern::{PatternConsumer, PatternOptions, TopicEvent, TopicListener};
pub use producer::{BatchOptions, Producer, ProducerOptions, Receipt};
pub use security::{Security, SecurityError};
pub use weir_threshold::{Plan, SizeError, Status as OffloadStatus, parse_size, show_size};
pub use weir_wire::pulsar::command::{CompressionType, InitialPosition, ServerError, SubType, TopicsMode};

//! Listener metrics for the Prometheus `/metrics` endpoint.
//!
//! No label has a value chosen by a client, such as a topic or client name, so the number of series is
//! bounded. Topic and extension metrics are collected from their owners at scrape time.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Counters and gauges of the listeners. Clones are cheap and share their values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics {
    /// Open Pulsar connections.
    pub(crate) connections: Gauge,
    /// Total Pulsar connections opened.
    pub(crate) connections_opened: Counter,
    /// Pulsar connections rejected because of the connection limit.
    pub(crate) connections_refused: Counter,
    /// Pulsar connections closed because of a protocol error or a timeout.
    pub(crate) protocol_errors: Counter,
    /// Open RocketMQ connections.
    pub(crate) rocketmq_connections: Gauge,
    /// RocketMQ connections rejected because of the connection limit.
    pub(crate) rocketmq_connections_refused: Counter,
    /// RocketMQ connections closed because of a protocol error or a timeout.
    pub(crate) rocketmq_protocol_errors: Counter,
    /// RocketMQ pulls waiting for a message.
    pub(crate) rocketmq_waiting_pulls: Gauge,
    /// RocketMQ pulls waiting because their group has no usable filter.
    pub(crate) rocketmq_unfiltered_pulls: Gauge,
    /// External RocketMQ brokers with which weir is registered as a filter server.
    pub(crate) rocketmq_registrations: Gauge,
    /// Messages published and persisted.
    pub(crate) published_messages: Counter,
    /// Stored size of the published messages, in bytes.
    pub(crate) published_bytes: Counter,
    /// Messages passed to consumer connections.
    pub(crate) delivered_messages: Counter,
    /// Size of the delivered messages, in bytes.
    pub(crate) delivered_bytes: Counter,
    /// Topic listings served.
    pub(crate) listings: Counter,
    /// Failed topic listings.
    pub(crate) listings_failed: Counter,
}

impl Metrics {
    /// Returns the subset of metrics that the gateway also updates.
    pub(crate) fn for_gateway(&self) -> weir_gateway::Metrics {
        weir_gateway::Metrics {
            connections: self.rocketmq_connections.clone(),
            connections_refused: self.rocketmq_connections_refused.clone(),
            protocol_errors: self.rocketmq_protocol_errors.clone(),
            unfiltered_pulls: self.rocketmq_unfiltered_pulls.clone(),
            registrations: self.rocketmq_registrations.clone(),
            delivered_messages: self.delivered_messages.clone(),
            delivered_bytes: self.delivered_bytes.clone(),
        }
    }

    /// Registers all metrics in `registry`.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let pulsar = registry.sub_registry_with_prefix("weir_pulsar");
        pulsar.register("connections", "Open connections", self.connections.clone());
        pulsar.register("connections_opened", "Connections opened", self.connections_opened.clone());
        pulsar.register(
            "connections_refused",
            "Connections rejected because of the connection limit",
            self.connections_refused.clone(),
        );
        pulsar.register(
            "protocol_errors",
            "Connections closed because of a protocol error or a timeout",
            self.protocol_errors.clone(),
        );
        let rocketmq = registry.sub_registry_with_prefix("weir_rocketmq");
        rocketmq.register("connections", "Open connections", self.rocketmq_connections.clone());
        rocketmq.register(
            "connections_refused",
            "Connections rejected because of the connection limit",
            self.rocketmq_connections_refused.clone(),
        );
        rocketmq.register(
            "protocol_errors",
            "Connections closed because of a protocol error or a timeout",
            self.rocketmq_protocol_errors.clone(),
        );
        rocketmq.register(
            "waiting_pulls",
            "Pulls waiting for a message",
            self.rocketmq_waiting_pulls.clone(),
        );
        rocketmq.register(
            "unfiltered_pulls",
            "Pulls waiting because their consumer group has no usable filter",
            self.rocketmq_unfiltered_pulls.clone(),
        );
        rocketmq.register(
            "registrations",
            "External brokers with which weir is registered as a filter server",
            self.rocketmq_registrations.clone(),
        );
        let weir = registry.sub_registry_with_prefix("weir");
        weir.register(
            "published_messages",
            "Messages published and persisted",
            self.published_messages.clone(),
        );
        weir.register(
            "published_bytes",
            "Bytes of published messages, as stored",
            self.published_bytes.clone(),
        );
        weir.register("delivered_messages", "Messages sent to consumers", self.delivered_messages.clone());
        weir.register("delivered_bytes", "Bytes of messages sent to consumers", self.delivered_bytes.clone());
        weir.register("listings", "Topic listings served", self.listings.clone());
        weir.register("listings_failed", "Failed topic listings", self.listings_failed.clone());
    }
}

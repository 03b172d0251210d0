//! Listener metrics for the Prometheus `/metrics` endpoint.
//!
//! No label has a value chosen by a client, such as a topic or client name, so the number of series is
//! bounded. Topic and extension metrics are collected from their owners at scrape time.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Increments a gauge for as long as it lives.
pub struct GaugeGuard(Gauge);

impl GaugeGuard {
    /// Increments the gauge.
    pub fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Connection counters of one protocol.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMetrics {
    pub(crate) open: Gauge,
    pub(crate) opened: Counter,
    pub(crate) rejected: Counter,
    /// Connections closed because of a protocol error or a timeout.
    pub protocol_errors: Counter,
}

impl ConnectionMetrics {
    /// Returns the number of open connections.
    pub fn open(&self) -> u64 {
        self.open.get().unsigned_abs()
    }

    fn register(&self, registry: &mut Registry) {
        registry.register("connections", "Open connections", self.open.clone());
        registry.register("connections_opened", "Connections opened", self.opened.clone());
        let help = "Connections rejected because of the connection limit";
        registry.register("connections_refused", help, self.rejected.clone());
        let help = "Connections closed because of a protocol error or a timeout";
        registry.register("protocol_errors", help, self.protocol_errors.clone());
    }
}

/// Counters and gauges of the listeners. Clones are cheap and share their values.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Pulsar connections.
    pub pulsar: ConnectionMetrics,
    /// RocketMQ connections, to the embedded broker or the gateway.
    pub rocketmq: ConnectionMetrics,
    /// RocketMQ pulls waiting for a message.
    pub rocketmq_waiting_pulls: Gauge,
    /// RocketMQ pulls waiting because their group has no usable filter.
    pub rocketmq_unfiltered_pulls: Gauge,
    /// External RocketMQ brokers with which weir is registered as a filter server.
    pub rocketmq_registrations: Gauge,
    /// Messages published and persisted.
    pub published_messages: Counter,
    /// Stored size of the published messages, in bytes.
    pub published_bytes: Counter,
    /// Messages passed to consumer connections.
    pub delivered_messages: Counter,
    /// Size of the delivered messages, in bytes.
    pub delivered_bytes: Counter,
    /// Topic listings served.
    pub listings: Counter,
    /// Failed topic listings.
    pub listings_failed: Counter,
}

impl Metrics {
    /// Registers all metrics in `registry`.
    pub fn register(&self, registry: &mut Registry) {
        crate::expiry::register(registry);
        self.pulsar.register(registry.sub_registry_with_prefix("weir_pulsar"));
        let rocketmq = registry.sub_registry_with_prefix("weir_rocketmq");
        self.rocketmq.register(rocketmq);
        let help = "Pulls waiting for a message";
        rocketmq.register("waiting_pulls", help, self.rocketmq_waiting_pulls.clone());
        let help = "Pulls waiting because their consumer group has no usable filter";
        rocketmq.register("unfiltered_pulls", help, self.rocketmq_unfiltered_pulls.clone());
        let help = "External brokers with which weir is registered as a filter server";
        rocketmq.register("registrations", help, self.rocketmq_registrations.clone());
        let weir = registry.sub_registry_with_prefix("weir");
        let help = "Messages published and persisted";
        weir.register("published_messages", help, self.published_messages.clone());
        let help = "Bytes of published messages, as stored";
        weir.register("published_bytes", help, self.published_bytes.clone());
        weir.register("delivered_messages", "Messages sent to consumers", self.delivered_messages.clone());
        weir.register("delivered_bytes", "Bytes of messages sent to consumers", self.delivered_bytes.clone());
        weir.register("listings", "Topic listings served", self.listings.clone());
        weir.register("listings_failed", "Failed topic listings", self.listings_failed.clone());
    }
}

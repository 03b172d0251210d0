//! Gateway metrics. The binary registers and names them together with the metrics of its own listeners.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

/// Gateway counters and gauges. Cheap to clone; clones share their values.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Open client connections.
    pub connections: Gauge,
    /// Connections rejected because the connection limit was reached.
    pub connections_refused: Counter,
    /// Connections closed because of a protocol error.
    pub protocol_errors: Counter,
    /// Pulls that are waiting because their group has no usable filter.
    pub unfiltered_pulls: Gauge,
    /// Brokers with which weir is registered as a filter server.
    pub registrations: Gauge,
    /// Messages delivered to consumers with a class filter.
    pub delivered_messages: Counter,
    /// Bytes delivered to consumers with a class filter.
    pub delivered_bytes: Counter,
}

/// Guard that increments a gauge and decrements it when dropped.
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

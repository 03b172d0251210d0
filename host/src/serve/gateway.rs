//! weir as a gateway: from the configuration to what `weir-gateway` takes.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use weir_filter::GroupFilters;
use weir_gateway::rocketmq::{Gateway, Limits, Listeners, Options};

use super::House;
use crate::config::Config;
use crate::metrics::Metrics;
use crate::pulsar::{Advertised, MOST_UNPACKED};

/// What a frame may have beyond the largest message that weir takes: its header, and others beside it in an answer.
const FRAME_PADDING: usize = 1024 * 1024;

/// A client from which no whole frame came for so many times `limits.keep-alive` is closed, as by RocketMQ.
const IDLE_KEEP_ALIVES: u32 = 4;

/// Binds the addresses of a gateway; `None` if weir is none.
///
/// # Errors
/// When one cannot be listened on.
pub(super) async fn bind(config: &Config) -> anyhow::Result<Option<Listeners>> {
    if !config.is_gateway() {
        return Ok(None);
    }
    let name_server = Some(config.listen.rocketmq_name_server.as_str()).filter(|address| !address.is_empty());
    let door = &config.listen.rocketmq_filter_server;
    let bound = Listeners::bind(name_server, door).await;
    bound.map(Some).map_err(|(address, error)| {
        anyhow::Error::from(error).context(format!(
            "{address} cannot be listened on for RocketMQ clients; is the real name server there? (--set \
             listen.rocketmq-name-server=HOST:PORT chooses another, and nothing there leaves clients to it; \
             listen.rocketmq-filter-server is the other address)"
        ))
    })
}

/// Serves until `stop`.
pub(super) fn serve(
    house: &House,
    config: &Config,
    advertised: &Advertised,
    metrics: &Metrics,
    listeners: Listeners,
    stop: CancellationToken,
) -> impl Future<Output = ()> + Send + 'static {
    let uploads = config.rocketmq.upload.is_allowed(listeners.are_loopback());
    let filters = GroupFilters::new(Arc::clone(&house.bindings), uploads);
    let (limits, advertised) = (&config.limits, advertised.clone());
    let largest = limits.max_message_size.bytes();
    let options = Options {
        name_servers: config.gateway.rocketmq_name_servers.clone(),
        limits: Limits {
            connections: limits.connections,
            pulls: limits.handles_per_connection,
            frame: largest.saturating_add(FRAME_PADDING),
            filter: config.plugins.max_artifact_size.bytes(),
            pending_output: limits.pending_output.bytes(),
            pending_requests: limits.pending_publish.bytes(),
            pending_deliveries: limits.pending_deliveries.bytes(),
            all_deliveries: limits.all_deliveries.bytes(),
            largest_unpacked: largest.saturating_mul(MOST_UNPACKED),
            idle: limits.keep_alive.saturating_mul(IDLE_KEEP_ALIVES),
        },
        advertise: Box::new(move |local| advertised.with_port(local.port()).address(local)),
        delay_levels: config.rocketmq.delay_levels.0.clone(),
        tries: config.broker.quarantine_after,
        registrations: Some(config.gateway.registrations.clone())
            .filter(|folder| !folder.as_os_str().is_empty()),
        on_verdicts: crate::rocketmq::trace_gateway(house.broker.group_decisions()),
        metrics: metrics.of_gateway(),
    };
    Gateway::serve(filters, Arc::clone(&house.workers), options, listeners, stop)
}

//! Gateway mode: builds the `weir_rocketmq::gateway` listeners and options from the configuration.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use weir_rocketmq::gateway::{Connector, Gateway, Limits, Listeners, Options, Sampler};

use super::security::Security;
use super::server::Server;
use crate::config::Config;
use weir_net::{AdvertisedAddress, MAX_DECOMPRESSION_RATIO};

/// Bytes that a frame may have beyond the maximum message size, for its header and other messages in the same
/// response.
const FRAME_PADDING: usize = 1024 * 1024;

/// Multiple of `limits.keep-alive` after which a client that has sent no complete frame is disconnected, as
/// in RocketMQ.
const IDLE_KEEP_ALIVES: u32 = 4;

/// Binds the gateway's listeners, or returns `None` if gateway mode is off.
///
/// # Errors
/// Fails if an address cannot be bound.
pub(super) async fn bind(config: &Config) -> anyhow::Result<Option<Listeners>> {
    if !config.is_gateway() {
        return Ok(None);
    }
    let name_server = Some(config.listen.rocketmq_name_server.as_str()).filter(|address| !address.is_empty());
    let filter_server = &config.listen.rocketmq_filter_server;
    let bound = Listeners::bind(name_server, filter_server).await;
    bound.map(Some).map_err(|(address, error)| {
        anyhow::Error::from(error).context(format!(
            "cannot listen on {address} for RocketMQ clients; is the real name server using it? \
                 (choose another address with --set listen.rocketmq-name-server=HOST:PORT, or leave that \
                 key empty so that clients use the real name server; the other gateway address is \
                 listen.rocketmq-filter-server)"
        ))
    })
}

/// Runs the gateway until `stop` is cancelled.
pub(super) fn serve(
    server: &Server,
    config: &Config,
    advertised: &AdvertisedAddress,
    listeners: Listeners,
    has_used_directory: bool,
    unready_reason: watch::Sender<Option<String>>,
    stop: CancellationToken,
) -> (impl Future<Output = ()> + Send + use<>, Sampler) {
    unready_reason.send_replace(Some("connecting to gateway.rocketmq-name-servers".to_owned()));
    let filters = super::group_filters::open(&server.committer, config, listeners.are_loopback());
    let advertised = advertised.clone();
    let state = server.shared_state.clone().expect(super::shared_state::REQUIRED);
    let sampler = Sampler::default();
    let options = Options {
        sampler: sampler.clone(),
        name_servers: config.gateway.rocketmq_name_servers.clone(),
        connector: connector(config, &server.security),
        security: server.security.for_rocketmq(config, &server.audit),
        limits: limits(config),
        advertise: Box::new(move |local| advertised.with_port(local.port()).address(local)),
        delay_levels: config.rocketmq.delay_levels.0.clone(),
        max_attempts: config.broker.quarantine_after,
        registrations: config.gateway.former_registrations().map(Into::into),
        stores: state.stores(),
        has_used_directory,
        // `weir gateway init` writes the first generation.
        has_new_state: state.instance().generation == Some(1),
        unready_reason,
        stale_reason: Box::new(move || state.stale_reason()),
        on_verdicts: weir_rocketmq::server::trace_gateway(server.pulsar.inspector().group_decisions()),
        metrics: server.metrics.clone(),
    };
    (Gateway::serve(filters, Arc::clone(&server.workers), options, listeners, stop), sampler)
}

pub(super) fn connector(config: &Config, security: &Security) -> Arc<Connector> {
    let tls = security.client_tls.clone().filter(|_| config.gateway.rocketmq_tls);
    Arc::new(Connector::new(tls, security.rocketmq_credentials.clone()))
}

pub(super) fn limits(config: &Config) -> Limits {
    let limits = &config.limits;
    let max_message_size = limits.max_message_size.bytes();
    Limits {
        connections: limits.connections,
        pulls: limits.handles_per_connection,
        frame: max_message_size.saturating_add(FRAME_PADDING),
        filter: config.plugins.max_artifact_size.bytes(),
        pending_output: limits.pending_output.bytes(),
        pending_requests: limits.pending_publish.bytes(),
        pending_deliveries: limits.pending_deliveries.bytes(),
        total_pending_deliveries: limits.total_pending_deliveries.bytes(),
        max_decompressed_size: max_message_size.saturating_mul(MAX_DECOMPRESSION_RATIO),
        idle_timeout: limits.keep_alive.saturating_mul(IDLE_KEEP_ALIVES),
        keep_alive: limits.keep_alive,
    }
}

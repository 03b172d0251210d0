//! The tasks that serve Pulsar and RocketMQ clients, as a gateway or from the embedded broker.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::error;
use weir_admin::PulsarBackend;
use weir_net::{AdvertisedAddress, Listener, ServiceUrls};
use weir_rocketmq::gateway::Sampler;
use weir_tasks::essential;

use super::endpoint::Endpoint;
use super::listeners::{ClientListeners, RocketmqListeners};
use super::server::{PulsarMode, Server};
use super::shared_state::once_loaded;
use super::startup::Opened;
use super::supervision::spawn_until;
use super::{gateway, pulsar_gateway, rocketmq};
use crate::config::Config;

pub(super) struct ClientTasks {
    pub(super) stop: CancellationToken,
    pulsar: JoinHandle<()>,
    rocketmq: Option<JoinHandle<()>>,
}

/// What the admin API needs of the services that clients use.
pub(super) struct ClientServices {
    pub(super) pulsar_endpoint: Endpoint,
    pub(super) advertised: AdvertisedAddress,
    pub(super) urls: ServiceUrls,
    pub(super) pulsar: PulsarBackend,
    pub(super) rocketmq: RocketmqServices,
}

pub(super) struct RocketmqServices {
    pub(super) embedded: Option<Arc<weir_rocketmq::server::Service>>,
    pub(super) gateway: Option<Sampler>,
    pub(super) unready_reason: watch::Receiver<Option<String>>,
}

impl ClientTasks {
    pub(super) fn spawn(
        opened: &Opened,
        config: &Config,
        listeners: ClientListeners,
    ) -> anyhow::Result<(Self, ClientServices)> {
        let stop = CancellationToken::new();
        let pulsar_endpoint = listeners.pulsar_endpoint;
        let advertised = AdvertisedAddress::new(&config.listen.advertised, pulsar_endpoint.first().port());
        let urls = service_urls(config, pulsar_endpoint, &advertised);
        let (rocketmq, rocketmq_task) =
            spawn_rocketmq(opened, config, &advertised, listeners.rocketmq, &stop)?;
        let (pulsar, pulsar_task) = spawn_pulsar(&opened.server, config, &urls, listeners.pulsar, &stop)?;
        let tasks = Self { stop, pulsar: pulsar_task, rocketmq: rocketmq_task };
        Ok((tasks, ClientServices { pulsar_endpoint, advertised, urls, pulsar, rocketmq }))
    }

    /// Stops the listeners, and waits until they have disconnected their clients.
    pub(super) async fn disconnect(self) {
        self.stop.cancel();
        if let Err(error) = self.pulsar.await {
            error!(%error, "the Pulsar listener failed");
        }
        if let Some(rocketmq) = self.rocketmq
            && let Err(error) = rocketmq.await
        {
            error!(%error, "the RocketMQ listeners failed");
        }
    }
}

fn service_urls(config: &Config, pulsar: Endpoint, advertised: &AdvertisedAddress) -> ServiceUrls {
    ServiceUrls {
        plain: pulsar.plain.map(|_| advertised.clone()),
        tls: pulsar.tls.map(|address| match config.listen.advertised_tls.as_str() {
            "" => advertised.with_port(address.port()),
            configured => AdvertisedAddress::new(configured, address.port()),
        }),
    }
}

fn spawn_rocketmq(
    Opened { server, has_used_directory, .. }: &Opened,
    config: &Config,
    advertised: &AdvertisedAddress,
    listeners: Option<RocketmqListeners>,
    stop: &CancellationToken,
) -> anyhow::Result<(RocketmqServices, Option<JoinHandle<()>>)> {
    const NAME: &str = "the RocketMQ listener";
    let state = server.shared_state.as_ref();
    let (unready, unready_reason) = watch::channel(None);
    let mut services = RocketmqServices { embedded: None, gateway: None, unready_reason };
    let task = match listeners {
        None => None,
        Some(RocketmqListeners::Gateway(listeners)) => {
            let (serving, sampler) = gateway::serve(
                server,
                config,
                advertised,
                listeners,
                *has_used_directory,
                unready,
                stop.clone(),
            );
            services.gateway = Some(sampler);
            Some(spawn_until(stop, NAME, once_loaded(state, stop, serving)))
        }
        Some(RocketmqListeners::Embedded(listeners)) => {
            let service = rocketmq::service(server, config, advertised, &listeners)?;
            services.embedded = Some(Arc::clone(&service));
            let serving = weir_rocketmq::server::serve(listeners, service, stop.clone());
            Some(spawn_until(stop, NAME, once_loaded(state, stop, serving)))
        }
    };
    Ok((services, task))
}

fn spawn_pulsar(
    server: &Server,
    config: &Config,
    urls: &ServiceUrls,
    listeners: Vec<Listener>,
    stop: &CancellationToken,
) -> anyhow::Result<(PulsarBackend, JoinHandle<()>)> {
    const NAME: &str = "the Pulsar listener";
    match &server.pulsar {
        // The gateway refuses clients, with the reason, until the state is loaded.
        PulsarMode::Gateway(gateway) => {
            let verifying = Arc::clone(gateway).verify(pulsar_gateway::survey(config, &server.security)?);
            let verifying = stop.clone().run_until_cancelled_owned(verifying);
            tokio::spawn(essential("the check of the Pulsar cluster", verifying));
            let serving = Arc::clone(gateway).serve(listeners, stop.clone());
            Ok((PulsarBackend::gateway(Arc::clone(gateway)), spawn_until(stop, NAME, serving)))
        }
        PulsarMode::Embedded(broker) => {
            let service = Arc::new(weir_pulsar::Service {
                broker: Arc::clone(broker),
                listing: Arc::clone(&server.listing),
                limits: config.limits.clone(),
                urls: urls.clone(),
                authenticator: Arc::clone(&server.security.authenticator),
                metrics: server.metrics.clone(),
            });
            let serving = weir_pulsar::serve(listeners, service, stop.clone());
            let backend = PulsarBackend::embedded(
                Arc::clone(broker),
                Arc::clone(&server.listing),
                config.storage.retention(),
            );
            Ok((backend, spawn_until(stop, NAME, once_loaded(server.shared_state.as_ref(), stop, serving))))
        }
    }
}

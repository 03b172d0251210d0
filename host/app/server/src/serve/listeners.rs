//! The server's sockets. They are bound first, so that an address in use fails the startup before it creates anything.

use std::net::SocketAddr;

use weir_net::Listener;
use weir_net::tls::ServerTls;

use super::endpoint::Endpoint;
use super::{gateway, rocketmq};
use crate::config::Config;

/// Bound sockets that nothing serves yet.
pub(super) struct Listeners {
    pub(super) addresses: Addresses,
    pub(super) admin: Vec<Listener>,
    pub(super) clients: ClientListeners,
}

#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) pulsar: Endpoint,
    pub(super) admin: Endpoint,
    /// The RocketMQ name server, if there is one.
    pub(super) rocketmq: Option<SocketAddr>,
}

pub(super) struct ClientListeners {
    pub(super) pulsar_endpoint: Endpoint,
    pub(super) pulsar: Vec<Listener>,
    pub(super) rocketmq: Option<RocketmqListeners>,
}

pub(super) enum RocketmqListeners {
    Gateway(weir_rocketmq::gateway::Listeners),
    Embedded(weir_rocketmq::server::Listeners),
}

impl Listeners {
    pub(super) async fn bind(config: &Config, tls: Option<&ServerTls>) -> anyhow::Result<Self> {
        let listen = &config.listen;
        let proxies = listen.trusted_proxies();
        let (pulsar_endpoint, pulsar) =
            Endpoint::bind("listen.pulsar", [&listen.pulsar, &listen.pulsar_tls], tls, &proxies).await?;
        let (admin_endpoint, admin) =
            Endpoint::bind("listen.admin", [&listen.admin, &listen.admin_tls], tls, &proxies).await?;
        let rocketmq = match gateway::bind(config).await? {
            Some(listeners) => Some(RocketmqListeners::Gateway(listeners)),
            // A Pulsar gateway stores no messages.
            None if config.is_pulsar_gateway() => None,
            None => rocketmq::bind(config).await?.map(RocketmqListeners::Embedded),
        };
        let name_server = match &rocketmq {
            Some(RocketmqListeners::Gateway(listeners)) => listeners.name_server()?,
            Some(RocketmqListeners::Embedded(listeners)) => Some(listeners.name_server()?),
            None => None,
        };
        Ok(Self {
            addresses: Addresses { pulsar: pulsar_endpoint, admin: admin_endpoint, rocketmq: name_server },
            admin,
            clients: ClientListeners { pulsar_endpoint, pulsar, rocketmq },
        })
    }
}

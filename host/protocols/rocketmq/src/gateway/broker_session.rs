//! Broker session: weir's own connection to a broker. It renews the filter server registration and processes
//! the messages that wait for a retry at that broker.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tracing::{info, warn};
use weir_net::GaugeGuard;
use weir_tasks::contain_async;
use weir_wire::rocketmq::header::{Header, RegisterFilterServer};
use weir_wire::rocketmq::{RequestCode, ResponseCode};

use super::Gateway;
use super::broker_proxies::BrokerProxy;
use super::connector::lacks_filter_servers;
use super::upstream::{ServerKind, Upstream};

/// Interval between registrations. The broker drops a filter server after 30 seconds, or when its connection
/// closes.
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(10);

/// Timeout for a broker request. RocketMQ also uses three seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

const RECONNECT_DELAY: Duration = Duration::from_secs(1);

impl Gateway {
    /// Maintains a connection to a broker, following changes of its address.
    pub(super) async fn maintain_session(self: Arc<Self>, proxy: Arc<BrokerProxy>) {
        let (name, id) = (&proxy.broker.0, proxy.broker.1);
        let mut address = proxy.address.subscribe();
        let mut logged_reason = String::new();
        loop {
            let current_address = address.borrow_and_update().clone();
            let session = contain_async(
                "the session with a RocketMQ broker",
                self.run_session(&proxy, &current_address),
            );
            let reason = tokio::select! {
                () = proxy.closed.cancelled() => return,
                _moved = address.changed() => continue,
                ended = session => ended.unwrap_or_else(|panic| panic.to_string()),
            };
            self.proxies.broker_unreachable.notify_one();
            self.explain_unready(&format!("broker {name} at {current_address}: {reason}"));
            if reason != logged_reason {
                warn!(
                    broker = name,
                    id,
                    address = current_address,
                    reason,
                    "broker is unreachable or refuses weir; retrying"
                );
                logged_reason = reason;
            }
            tokio::select! {
                () = proxy.closed.cancelled() => return,
                () = tokio::time::sleep(RECONNECT_DELAY) => {}
            }
        }
    }

    /// Runs one session and returns the reason why it ended.
    async fn run_session(self: &Arc<Self>, proxy: &Arc<BrokerProxy>, address: &str) -> String {
        let connection = match Upstream::connect_dedicated(ServerKind::Broker, address, &self.options).await {
            Ok(connection) => connection,
            Err(error) => return error.to_string(),
        };
        proxy.set_session(&connection.upstream);
        tokio::select! {
            reason = self.register(proxy, &connection.upstream) => reason,
            reason = self.process_retries(proxy, &connection.upstream) => reason,
            () = connection.upstream.closed.cancelled() => "the connection is closed".to_owned(),
        }
    }

    /// Registers the proxy address as a filter server of the broker and renews the registration. Returns the
    /// reason when a registration fails.
    async fn register(&self, proxy: &BrokerProxy, upstream: &Upstream) -> String {
        let (name, id) = (&proxy.broker.0, proxy.broker.1);
        // With a wildcard listen address, advertise the local address of the connection to the broker.
        let ip = if proxy.local.ip().is_unspecified() { upstream.local.ip() } else { proxy.local.ip() };
        let filter_server_addr = (self.options.advertise)(SocketAddr::new(ip, proxy.local.port()));
        let fields = RegisterFilterServer { filter_server_addr: filter_server_addr.clone() }.write();
        let mut registered = None;
        loop {
            let code = RequestCode::RegisterFilterServer;
            let response = match upstream
                .request_among_writes(code, fields.clone(), Bytes::new(), REQUEST_TIMEOUT)
                .await
            {
                Ok(response) => response,
                Err(error) => return error.to_string(),
            };
            self.set_ready();
            if lacks_filter_servers(&response) {
                info!(
                    broker = name,
                    id,
                    "the broker does not support filter servers (removed in RocketMQ 4.9.6 and 5.1.1); its \
                     consumers are filtered only if they use weir as their name server"
                );
                return pending().await;
            }
            match ResponseCode::of(response.code) {
                Some(ResponseCode::Success) => {
                    registered.get_or_insert_with(|| {
                        info!(
                            broker = name,
                            id,
                            at = filter_server_addr,
                            "registered as a filter server of the broker"
                        );
                        GaugeGuard::new(&self.options.metrics.rocketmq_registrations)
                    });
                }
                // The connector has logged it. Proxy mode and retries work without the registration.
                Some(ResponseCode::NoPermission) => {}
                _ => {
                    let fallback = || format!("the broker responded with code {}", response.code);
                    return response.remark.unwrap_or_else(fallback);
                }
            }
            tokio::time::sleep(REGISTRATION_INTERVAL).await;
        }
    }
}

//! Broker session: weir's own connection to a broker. It renews the filter server registration and processes
//! the messages that wait for a retry at that broker.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tracing::{info, warn};
use weir_wire::rocketmq::header::{Header, RegisterFilterServer};
use weir_wire::rocketmq::{RequestCode, ResponseCode};

use super::Gateway;
use super::doors::Door;
use super::remote::Remote;
use crate::metrics::Counted;

/// Interval between registrations. The broker drops a filter server after 30 seconds, or when its connection
/// closes.
const PERIOD: Duration = Duration::from_secs(10);

/// Timeout for a broker request. RocketMQ also uses three seconds.
const PATIENCE: Duration = Duration::from_secs(3);

/// Delay before reconnecting to an unreachable broker.
const AGAIN: Duration = Duration::from_secs(1);

impl Gateway {
    /// Maintains a connection to a broker, following changes of its address.
    pub(super) async fn keep(self: Arc<Self>, door: Arc<Door>) {
        let (name, id) = (&door.broker.0, door.broker.1);
        let mut address = door.address.subscribe();
        let mut told = String::new();
        loop {
            let at = address.borrow_and_update().clone();
            let reason = tokio::select! {
                () = door.closed.cancelled() => return,
                _moved = address.changed() => continue,
                reason = self.kept(&door, &at) => reason,
            };
            self.doors.away.notify_one();
            if reason != told {
                warn!(broker = name, id, address = at, reason, "broker is unreachable; retrying");
                told = reason;
            }
            tokio::select! {
                () = door.closed.cancelled() => return,
                () = tokio::time::sleep(AGAIN) => {}
            }
        }
    }

    /// Runs one session and returns the reason why it ended.
    async fn kept(self: &Arc<Self>, door: &Arc<Door>, address: &str) -> String {
        let own = match Remote::alone(address, &self.options.limits).await {
            Ok(own) => own,
            Err(error) => return error.to_string(),
        };
        door.is_kept_by(&own.remote);
        tokio::select! {
            reason = self.register(door, &own.remote) => reason,
            reason = self.attend(door, &own.remote) => reason,
            () = own.remote.ended() => "the broker closed the connection".to_owned(),
        }
    }

    /// Registers the proxy address as a filter server of the broker and renews the registration. Returns the
    /// reason when a registration fails.
    async fn register(&self, door: &Door, remote: &Remote) -> String {
        let (name, id) = (&door.broker.0, door.broker.1);
        // With a wildcard listen address, advertise the local address of the connection to the broker.
        let ip = if door.local.ip().is_unspecified() { remote.local.ip() } else { door.local.ip() };
        let filter_server_addr = (self.options.advertise)(SocketAddr::new(ip, door.local.port()));
        let fields = RegisterFilterServer { filter_server_addr: filter_server_addr.clone() }.write();
        let mut registered = None;
        loop {
            let asked =
                remote.request(RequestCode::RegisterFilterServer, fields.clone(), Bytes::new(), PATIENCE);
            let response = match asked.await {
                Ok(response) => response.frame,
                Err(unanswered) => return unanswered.to_string(),
            };
            match ResponseCode::of(response.code) {
                Some(ResponseCode::Success) => {
                    registered.get_or_insert_with(|| {
                        info!(
                            broker = name,
                            id,
                            at = filter_server_addr,
                            "registered as a filter server of the broker"
                        );
                        Counted::new(&self.options.metrics.registrations)
                    });
                }
                Some(ResponseCode::RequestCodeNotSupported) => {
                    info!(
                        broker = name,
                        id,
                        "the broker does not support filter servers (removed in RocketMQ 4.9.6 and \
                             5.1.1); its consumers are filtered only if they use weir as their name \
                             server"
                    );
                    return pending().await;
                }
                _ => {
                    return response
                        .remark
                        .unwrap_or_else(|| format!("the broker responded with code {}", response.code));
                }
            }
            tokio::time::sleep(PERIOD).await;
        }
    }
}

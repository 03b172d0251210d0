//! Handler for CONNECT.

use tracing::{debug, info};
use weir_wire::pulsar::PROTOCOL_VERSION;
use weir_wire::pulsar::command::{CommandConnect, CommandConnected, FeatureFlags};

use super::Connection;
use crate::client_kind::ClientKind;
use crate::errors::ConnectionError;
use crate::frames;

/// Clients log this version, and the C++ client fails without it.
const SERVER_VERSION: &str = concat!("Pulsar Server (weir ", env!("CARGO_PKG_VERSION"), ")");

/// Maximum number of characters of the client version that are logged.
const MAX_CLIENT_VERSION_CHARS: usize = 100;

impl Connection<'_> {
    /// Handles CONNECT. There is no authentication: any client that reaches the port is served.
    pub(super) async fn connect(&mut self, request: CommandConnect) -> Result<(), ConnectionError> {
        if self.is_connected {
            return Err(ConnectionError::Violation("received a second CONNECT".into()));
        }
        let protocol = request.protocol_version.unwrap_or(0).min(PROTOCOL_VERSION);
        let client: String = request.client_version.chars().take(MAX_CLIENT_VERSION_CHARS).collect();
        info!(client, protocol, "connected");
        (self.protocol, self.kind) = (protocol, ClientKind::of(&request));
        self.origin.client_version.clone_from(&client);
        self.client.version = client;
        if let Some(broker) = request.proxy_to_broker_url {
            // There is only one broker, and the client has already reached it.
            debug!(broker, "the client asked to be proxied to a broker");
        }
        let max_message_size = self.service.limits.max_message_size.bytes();
        let connected = CommandConnected {
            server_version: SERVER_VERSION.to_owned(),
            protocol_version: Some(protocol),
            max_message_size: Some(i32::try_from(max_message_size).unwrap_or(i32::MAX)),
            feature_flags: Some(FeatureFlags {
                supports_topic_watchers: Some(self.service.listing.offers_watches()),
                supports_topic_watcher_reconcile: Some(self.service.listing.offers_watches()),
                supports_get_partitioned_metadata_without_auto_creation: Some(true),
                ..FeatureFlags::default()
            }),
        };
        self.is_connected = true;
        // Bypass the response queue: CONNECTED must be the first frame, and PONG also bypasses the queue.
        Ok(self.outbox.send(frames::simple(connected)).await?)
    }
}

//! Handlers for CONNECT and AUTH_RESPONSE.

use tracing::{debug, info};
use weir_auth::{Caller, Credentials};
use weir_pulsar_common::{ClientKind, ConnectionError, RequestError, frames};
use weir_wire::pulsar::command::{CommandAuthResponse, CommandConnect, CommandConnected, FeatureFlags};
use weir_wire::pulsar::{NO_REQUEST, PROTOCOL_VERSION, ServerError};

use super::Connection;
use super::session::Login;

/// Clients log this version, and the C++ client fails without it.
const SERVER_VERSION: &str = concat!("Pulsar Server (weir ", env!("CARGO_PKG_VERSION"), ")");

/// Maximum number of characters of the client version that are logged.
const MAX_CLIENT_VERSION_CHARS: usize = 100;

impl Connection<'_> {
    /// Handles CONNECT.
    pub(super) async fn connect(&mut self, request: CommandConnect) -> Result<(), ConnectionError> {
        if self.is_connected {
            return Err(ConnectionError::Violation("received a second CONNECT".into()));
        }
        let protocol = request.protocol_version.unwrap_or(0).min(PROTOCOL_VERSION);
        let client: String = request.client_version.chars().take(MAX_CLIENT_VERSION_CHARS).collect();
        let caller = self.authenticate(request.auth_method_name(), request.auth_data()).await?;
        // A proxy's clients would otherwise have the proxy's permissions.
        if caller.role.is_some() && request.original_principal.is_some() {
            let reason = "the embedded broker has no proxy roles, so it does not accept original_principal";
            return Err(self.refuse(ServerError::AuthorizationError, reason.to_owned()).await);
        }
        info!(client, protocol, role = caller.role.as_deref(), "connected");
        (self.client.role, self.origin.role) = (caller.role.clone(), caller.role.clone());
        let can_refresh = request.feature_flags.as_ref().is_some_and(FeatureFlags::supports_auth_refresh);
        self.session.login.send_replace(Some(Login { caller, can_refresh }));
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

    /// Handles AUTH_RESPONSE, which carries a new token. Success has no reply.
    pub(super) async fn refresh(&self, response: CommandAuthResponse) -> Result<(), ConnectionError> {
        let data = response.response.unwrap_or_default();
        let caller = self.authenticate(data.auth_method_name(), data.auth_data()).await?;
        if caller.role != self.client.role {
            let reason = "the new token has another role than the connection".to_owned();
            return Err(self.refuse(ServerError::AuthenticationError, reason).await);
        }
        self.session.login.send_modify(|login| login.iter_mut().for_each(|it| it.caller = caller.clone()));
        Ok(())
    }

    async fn authenticate(&self, method: &str, data: &[u8]) -> Result<Caller, ConnectionError> {
        let token = (method == "token").then(|| String::from_utf8_lossy(data));
        let credentials =
            Credentials { token: token.as_deref().map(str::trim), certificate: self.certificate.as_deref() };
        let error = match self.service.authenticator.authenticate(credentials, self.peer.ip()).await {
            Ok(caller) => return Ok(caller),
            Err(error) => error,
        };
        let text = format!("Failed to authenticate: {error}");
        let error = RequestError::classified(error.is_temporary(), ServerError::AuthenticationError, text);
        Err(self.refuse(error.code, error.text).await)
    }

    /// Tells the client why its connection is about to be closed.
    async fn refuse(&self, code: ServerError, reason: String) -> ConnectionError {
        let _closed = self.outbox.send(frames::error(NO_REQUEST, code, reason.clone())).await;
        ConnectionError::Unauthorized(reason)
    }
}

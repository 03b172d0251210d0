//! Authentication of a relayed connection: the client's role, the credentials that brokers receive for it, and the
//! refresh of its token.
//!
//! | Settings | Who verifies the client | What brokers receive |
//! | --- | --- | --- |
//! | Authentication off | The broker | The client's credentials, of any method |
//! | Authentication on | Both | The client's token |
//! | `gateway.pulsar-proxy-role` | The gateway | The gateway's credentials, and the client's role |

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};
use weir_auth::{AuthError, Authenticator, Caller};
use weir_pulsar_common::RequestError;
use weir_wire::pulsar::command::{
    AuthData, CommandAuthChallenge, CommandAuthResponse, CommandConnect, FeatureFlags,
};
use weir_wire::pulsar::{PROTOCOL_VERSION, ServerError};

use crate::cluster::Cluster;
use crate::cluster::credentials::{Credentials, NO_METHOD, OWN_PRINCIPAL, Presenter, TOKEN_METHOD, VERSION};

/// The challenge that makes a client fetch a new token.
const REFRESH_CHALLENGE: &[u8] = b"PulsarAuthRefresh";

/// Replaces the admin token while authentication is off. Unlike a refusal, this does not confirm a guess.
const WITHHELD: &[u8] = b"(withheld by weir)";

/// How clients are authenticated.
pub(super) struct Policy {
    pub(super) authenticator: Arc<Authenticator>,
    /// `gateway.pulsar-verifies-tokens`.
    pub(super) brokers_verify_tokens: bool,
    /// Time allowed for a client to replace an expired token.
    pub(super) refresh_timeout: Duration,
}

type Verification = Pin<Box<dyn Future<Output = Result<Caller, AuthError>> + Send>>;

/// The authentication state of one client.
pub(super) struct Login {
    policy: Arc<Policy>,
    peer: IpAddr,
    /// While authentication is off, this is only a claim until the broker has accepted the connection.
    pub(super) role: Option<Arc<str>>,
    /// The credentials for brokers, with the client's latest token.
    pub(super) credentials: Credentials,
    /// A copy of them, for tasks that outlast a token.
    published: watch::Sender<Credentials>,
    /// Ends when the token expires, or when the answer to the gateway's challenge is overdue.
    timer: Option<Pin<Box<Sleep>>>,
    is_challenged: bool,
    /// Whether the broker has sent a challenge. It must get no other responses, because they would replace the
    /// credentials that it has accepted.
    broker_is_waiting: bool,
    /// A response from the client that has not been passed on yet.
    response: Option<(CommandAuthResponse, Verification)>,
}

/// A frame that the refresh of a token requires.
pub(super) enum Refresh {
    ToClient(CommandAuthChallenge),
    ToBroker(CommandAuthResponse),
}

impl Policy {
    /// Authenticates a client. `certificate` is the one that its TLS handshake has verified.
    pub(super) async fn admit(
        self: &Arc<Self>,
        cluster: &Cluster,
        connect: CommandConnect,
        certificate: Option<&[u8]>,
        peer: IpAddr,
    ) -> Result<Login, RequestError> {
        let mut connect = CommandConnect { proxy_to_broker_url: None, ..connect };
        let token = (connect.auth_method_name() == TOKEN_METHOD).then(|| text(connect.auth_data()));
        if !self.authenticator.is_enabled() {
            // Brokers ignore the data of a method that they do not know, so only this one proves a role.
            let claimed =
                token.filter(|token| self.brokers_verify_tokens && !self.authenticator.is_admin_token(token));
            let role = claimed.and_then(|token| self.authenticator.unverified_role(&token));
            connect.auth_data = connect.auth_data.map(|data| self.without_admin_token(data));
            let credentials = Credentials { presenter: Presenter::Client, connect };
            return Ok(self.login(Caller { role, ..Caller::UNRESTRICTED }, credentials, peer));
        }
        let certificate = certificate.filter(|_| token.is_none());
        let presented = weir_auth::Credentials { token: token.as_deref(), certificate };
        let caller = self.verify(presented, peer).await.map_err(|error| refusal(&error))?;
        let credentials = match (cluster.identity.is_proxy, certificate) {
            (true, _) if caller.name() == OWN_PRINCIPAL => {
                return Err(self.refuse(peer, &format!("the role {OWN_PRINCIPAL:?} is the gateway's own")));
            }
            (true, _) => proxied(cluster.own_credentials().await?, connect, &caller, token),
            (false, Some(_)) => {
                let reason = "the gateway cannot pass a client certificate on to the cluster; use a token, or \
                              have the operator set gateway.pulsar-proxy-role";
                return Err(self.refuse(peer, reason));
            }
            (false, None) => passed_through(connect, token),
        };
        Ok(self.login(caller, credentials, peer))
    }

    fn login(self: &Arc<Self>, caller: Caller, credentials: Credentials, peer: IpAddr) -> Login {
        Login {
            policy: Arc::clone(self),
            peer,
            timer: expiry_timer(&caller),
            role: caller.role,
            published: watch::Sender::new(credentials.clone()),
            credentials,
            is_challenged: false,
            broker_is_waiting: false,
            response: None,
        }
    }

    async fn verify(&self, presented: weir_auth::Credentials<'_>, peer: IpAddr) -> Result<Caller, AuthError> {
        let caller = self.authenticator.authenticate(presented, peer).await?;
        if self.authenticator.is_enabled()
            && presented.token.is_some_and(|token| self.authenticator.is_admin_token(token))
        {
            let reason =
                "the admin token is valid only for weir's admin API; the cluster needs a role's token";
            return Err(self.unacceptable(peer, reason));
        }
        Ok(caller)
    }

    fn without_admin_token(&self, data: Bytes) -> Bytes {
        if self.authenticator.is_admin_token(&text(&data)) { Bytes::from_static(WITHHELD) } else { data }
    }

    /// Logs a failure that the authenticator cannot detect.
    fn unacceptable(&self, peer: IpAddr, reason: &str) -> AuthError {
        let error = AuthError::Unacceptable(reason.to_owned());
        self.authenticator.record_failure(peer, &error);
        error
    }

    fn refuse(&self, peer: IpAddr, reason: &str) -> RequestError {
        refusal(&self.unacceptable(peer, reason))
    }
}

impl Login {
    /// Returns the credentials in a form that follows each refresh of the token.
    pub(super) fn watch_credentials(&self) -> watch::Receiver<Credentials> {
        self.published.subscribe()
    }

    /// Records that the broker has challenged the client.
    pub(super) fn broker_challenged(&mut self) {
        self.broker_is_waiting = true;
    }

    /// Takes a client's AUTH_RESPONSE. It is dropped unless a challenge is open.
    pub(super) fn receive(&mut self, response: CommandAuthResponse) {
        if self.response.is_some() || !(self.is_challenged || self.broker_is_waiting) {
            return;
        }
        let token = text(response.response.as_ref().map_or(&[][..], AuthData::auth_data));
        let (policy, peer) = (Arc::clone(&self.policy), self.peer);
        let verification = async move {
            policy.verify(weir_auth::Credentials { token: Some(&token), certificate: None }, peer).await
        };
        self.response = Some((response, Box::pin(verification)));
    }

    /// Waits for the next frame to send. After an error, the connection must close. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Refresh, RequestError> {
        if let Some((_, verification)) = &mut self.response {
            let verified = verification.await;
            let (response, _) = self.response.take().expect("it has just been verified");
            let response = self.refreshed(&verified.map_err(|error| refusal(&error))?, response)?;
            if std::mem::take(&mut self.broker_is_waiting) {
                return Ok(Refresh::ToBroker(response));
            }
        }
        let Some(timer) = &mut self.timer else { return std::future::pending().await };
        timer.await;
        let flags = self.credentials.connect.feature_flags.as_ref();
        if self.is_challenged || !flags.is_some_and(FeatureFlags::supports_auth_refresh) {
            return Err(self
                .policy
                .refuse(self.peer, "the token has expired, and the client has not replaced it"));
        }
        (self.is_challenged, self.timer) = (true, Some(Box::pin(sleep(self.policy.refresh_timeout))));
        Ok(Refresh::ToClient(CommandAuthChallenge {
            server_version: Some(VERSION.to_owned()),
            challenge: Some(AuthData {
                auth_method_name: Some(TOKEN_METHOD.to_owned()),
                auth_data: Some(Bytes::from_static(REFRESH_CHALLENGE)),
            }),
            protocol_version: Some(PROTOCOL_VERSION),
        }))
    }

    /// Adopts a verified response, and returns it as the broker may see it.
    fn refreshed(
        &mut self,
        caller: &Caller,
        mut response: CommandAuthResponse,
    ) -> Result<CommandAuthResponse, RequestError> {
        // While authentication is off, the broker checks this.
        if self.policy.authenticator.is_enabled() && caller.role != self.role {
            return Err(self.policy.refuse(self.peer, "the role cannot change when a token is refreshed"));
        }
        (self.is_challenged, self.timer) = (false, expiry_timer(caller));
        if let Some(AuthData { auth_data, .. }) = &mut response.response {
            *auth_data = auth_data.take().map(|data| self.policy.without_admin_token(data));
            let Credentials { presenter, connect } = &mut self.credentials;
            match presenter {
                Presenter::Client => connect.auth_data.clone_from(auth_data),
                Presenter::Gateway => connect.original_auth_data = auth_data.as_deref().map(text),
            }
            self.published.send_replace(self.credentials.clone());
        }
        Ok(response)
    }
}

/// Returns a client's CONNECT with no credentials but the token that the gateway has verified.
fn passed_through(client: CommandConnect, token: Option<String>) -> Credentials {
    let connect = CommandConnect {
        auth_method: None,
        auth_method_name: Some(if token.is_some() { TOKEN_METHOD } else { NO_METHOD }.to_owned()),
        auth_data: token.map(Into::into),
        ..client
    };
    Credentials { presenter: Presenter::Client, connect }
}

/// Returns the gateway's credentials on behalf of a client, of whose CONNECT only the capabilities remain.
fn proxied(own: Credentials, client: CommandConnect, caller: &Caller, token: Option<String>) -> Credentials {
    let connect = CommandConnect {
        client_version: client.client_version,
        protocol_version: client.protocol_version,
        feature_flags: client.feature_flags,
        proxy_version: Some(VERSION.to_owned()),
        original_principal: Some(caller.name().to_owned()),
        // For brokers with `authenticateOriginalAuthData`. With the method "tls", they would take the gateway's
        // certificate for the client's.
        original_auth_method: token.as_ref().map(|_| TOKEN_METHOD.to_owned()),
        original_auth_data: token,
        ..own.connect
    };
    Credentials { connect, ..own }
}

fn expiry_timer(caller: &Caller) -> Option<Pin<Box<Sleep>>> {
    Some(Box::pin(sleep(caller.expires?.duration_since(SystemTime::now()).unwrap_or_default())))
}

/// Decodes a token. One that a client has read from a file may end with a line break.
fn text(data: &[u8]) -> String {
    String::from_utf8_lossy(data).trim().to_owned()
}

fn refusal(error: &AuthError) -> RequestError {
    let text = format!("Failed to authenticate: {error}");
    RequestError::classified(error.is_temporary(), ServerError::AuthenticationError, text)
}

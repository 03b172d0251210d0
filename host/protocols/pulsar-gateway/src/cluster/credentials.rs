//! Credentials that the gateway presents to brokers: its own, or those of a client.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use weir_pulsar_common::RequestError;
use weir_wire::pulsar::PROTOCOL_VERSION;
use weir_wire::pulsar::command::CommandConnect;

use super::unavailable;

/// Pulsar's name for authentication with a JWT.
pub(crate) const TOKEN_METHOD: &str = "token";

/// Pulsar's name for authentication with the certificate of the TLS handshake.
const TLS_METHOD: &str = "tls";

/// The method that clients without credentials name.
pub(crate) const NO_METHOD: &str = "none";

/// The role on whose behalf a gateway with a proxy role makes its own requests. Brokers accept no request that a
/// proxy role makes for itself.
///
/// Source: Pulsar `AuthorizationService.isValidOriginalPrincipal`.
pub(crate) const OWN_PRINCIPAL: &str = "weir-gateway";

pub(crate) const VERSION: &str = concat!("weir-", env!("CARGO_PKG_VERSION"));

/// Whose identity a connection to a broker has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Presenter {
    /// The gateway's. The handshake presents `gateway.tls-cert-file`.
    Gateway,
    /// A client's. The handshake presents no certificate, because the client could name it as its credentials.
    Client,
}

/// What opens a connection to a broker.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) presenter: Presenter,
    pub(crate) connect: CommandConnect,
}

/// All that a broker authorizes a client by. Equal ones get the same decisions.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Identity {
    presenter: Presenter,
    role: Option<Arc<str>>,
    data: Option<Bytes>,
    texts: [Option<String>; 4],
}

impl Credentials {
    /// Returns whether a request to the admin API can present them: as a token, or as the role for which the gateway acts.
    pub(crate) fn can_use_admin_api(&self) -> bool {
        self.presenter == Presenter::Gateway || self.connect.auth_method_name() == TOKEN_METHOD
    }

    pub(crate) fn identity(&self, role: Option<Arc<str>>) -> Identity {
        let connect = &self.connect;
        let texts = [
            &connect.auth_method_name,
            &connect.original_principal,
            &connect.original_auth_data,
            &connect.original_auth_method,
        ];
        Identity {
            presenter: self.presenter,
            role,
            data: connect.auth_data.clone(),
            texts: texts.map(Clone::clone),
        }
    }
}

/// The gateway's own identity in the cluster.
#[derive(Clone, Debug, Default)]
pub struct OwnIdentity {
    /// `gateway.pulsar-token-file`.
    pub token_file: Option<PathBuf>,
    /// Whether `gateway.tls-cert-file` is set.
    pub has_certificate: bool,
    /// `gateway.pulsar-proxy-role`.
    pub is_proxy: bool,
}

impl OwnIdentity {
    /// Returns the token, if there is one. The file is read each time, so that it can be rotated.
    pub(crate) async fn token(&self) -> Result<Option<String>, RequestError> {
        let Some(file) = &self.token_file else { return Ok(None) };
        match tokio::fs::read(file).await.and_then(|bytes| Ok(weir_text::decode(&bytes)?.into_owned())) {
            Ok(token) => Ok(Some(token.trim().to_owned())),
            Err(error) => {
                Err(unavailable(format!("cannot read gateway.pulsar-token-file {}: {error}", file.display())))
            }
        }
    }

    /// Returns the original principal of the gateway's own requests, if they need one.
    pub(crate) fn principal(&self) -> Option<&'static str> {
        self.is_proxy.then_some(OWN_PRINCIPAL)
    }

    /// Returns the credentials for the gateway's own connections, which use TLS or not.
    pub(crate) async fn credentials(&self, is_tls: bool) -> Result<Credentials, RequestError> {
        let token = self.token().await?;
        let method = match token {
            Some(_) => TOKEN_METHOD,
            None if self.has_certificate && is_tls => TLS_METHOD,
            None => NO_METHOD,
        };
        let connect = CommandConnect {
            client_version: VERSION.to_owned(),
            protocol_version: Some(PROTOCOL_VERSION),
            auth_method_name: Some(method.to_owned()),
            auth_data: token.map(Into::into),
            original_principal: self.principal().map(str::to_owned),
            ..CommandConnect::default()
        };
        Ok(Credentials { presenter: Presenter::Gateway, connect })
    }
}

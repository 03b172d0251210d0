//! The TLS settings of weir's clients: rustls with ring, and the authorities that they trust.
//!
//! Every HTTP client starts here. reqwest's own settings panic without a process-wide cryptography provider, and fail
//! on a host without CA certificates, even for plain HTTP.

use std::sync::Arc;

use rustls::client::WantsClientCert;
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

/// Returns the cryptography of every TLS connection.
#[must_use]
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but aws-lc takes minutes to compile")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Reads the authorities that the system trusts, which may be none.
#[must_use]
pub fn system_authorities() -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    store
}

/// Starts the settings of a client that trusts these authorities.
pub fn trusting(authorities: impl Into<Arc<RootCertStore>>) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default protocol versions")
        .with_root_certificates(authorities)
}

/// Starts an HTTP client with these settings. The builder's own TLS options have no effect.
#[expect(clippy::disallowed_methods, reason = "this is the function to use instead")]
pub fn http_with(tls: ClientConfig) -> reqwest::ClientBuilder {
    reqwest::Client::builder().tls_backend_preconfigured(tls)
}

/// Starts an HTTP client that trusts these authorities, and presents no certificate.
pub fn http(authorities: RootCertStore) -> reqwest::ClientBuilder {
    http_with(trusting(authorities).with_no_client_auth())
}

/// Starts an HTTP client that accepts any certificate. reqwest offers that only with the process-wide provider, so this
/// installs one if there is none.
#[expect(clippy::disallowed_methods, reason = "there is a provider, and no authority is read")]
pub fn http_without_verification() -> reqwest::ClientBuilder {
    let _already_installed = provider().install_default();
    reqwest::Client::builder().tls_danger_accept_invalid_certs(true)
}

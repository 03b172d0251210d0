//! TLS settings and credentials, for [`Client`](crate::Client) and [`Admin`](crate::Admin).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore};

/// What a client trusts and presents. The default trusts the system's authorities and has no credentials.
///
/// PEM text and token files may be UTF-8, or UTF-16 with a byte order mark.
///
/// The URL decides whether TLS is used. With TLS, the server's certificate and host name are always verified.
///
/// ```no_run
/// # async fn connect() -> Result<(), Box<dyn std::error::Error>> {
/// use weir_client::{Client, ClientOptions, Security};
///
/// let security = Security::default().authorities(std::fs::read("ca.pem")?)?.token_file("app.token");
/// let client = Client::connect_with("pulsar+ssl://weir:6651", ClientOptions::default(), security).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct Security {
    authorities: Option<Arc<RootCertStore>>,
    certificate: Option<Arc<CertifiedKey>>,
    pub(crate) token: Option<TokenSource>,
}

impl std::fmt::Debug for Security {
    /// Omits the credentials, because debug output may end up in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Security").finish_non_exhaustive()
    }
}

/// A certificate or key that cannot be used. No message quotes a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecurityError {
    /// There is no certificate, or one is malformed.
    #[error("expected an X.509 version 3 certificate in PEM (\"-----BEGIN CERTIFICATE-----\")")]
    Certificate,
    /// There is no private key, or it is encrypted, malformed or of an unsupported type.
    #[error("expected an unencrypted RSA, ECDSA or Ed25519 key in PEM (\"-----BEGIN PRIVATE KEY-----\")")]
    Key,
    /// The private key belongs to another certificate.
    #[error("the key does not belong to the first certificate")]
    KeyMismatch,
}

impl Security {
    /// Trusts the PEM certificates in `pem` instead of the system's authorities.
    ///
    /// # Errors
    /// Fails if there is no certificate, or one is malformed.
    pub fn authorities(self, pem: impl AsRef<[u8]>) -> Result<Self, SecurityError> {
        let mut store = RootCertStore::empty();
        match store.add_parsable_certificates(certificates(pem.as_ref())?) {
            (_, 0) => Ok(Self { authorities: Some(store.into()), ..self }),
            _ => Err(SecurityError::Certificate),
        }
    }

    /// Presents a client certificate. `chain` has the certificate followed by its intermediates, and `key` its
    /// private key, both in PEM. If there is also a token, the token decides the role.
    ///
    /// # Errors
    /// Fails if either is malformed, or they do not belong together.
    pub fn certificate(self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Result<Self, SecurityError> {
        let chain = certificates(chain.as_ref())?;
        let key = weir_text::decode(key.as_ref()).map_err(|_not_text| SecurityError::Key)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_may_quote| SecurityError::Key)?;
        match CertifiedKey::from_der(chain, key, &weir_tls::provider()) {
            Ok(certificate) => Ok(Self { certificate: Some(certificate.into()), ..self }),
            Err(rustls::Error::InconsistentKeys(_)) => Err(SecurityError::KeyMismatch),
            Err(rustls::Error::InvalidCertificate(_)) => Err(SecurityError::Certificate),
            Err(_) => Err(SecurityError::Key),
        }
    }

    /// Sends a token that never changes.
    #[must_use]
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(TokenSource::Fixed(token.into())), ..self }
    }

    /// Sends no token.
    #[must_use]
    pub fn without_token(self) -> Self {
        Self { token: None, ..self }
    }

    /// Sends the token in a file, without surrounding white space. The file is read each time that a
    /// [supplier](Self::token_supplier) would be called.
    #[must_use]
    pub fn token_file(self, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        self.token_supplier(move || match weir_text::read(&path) {
            Ok(text) => Ok(text.trim().to_owned()),
            Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
        })
    }

    /// Sends the token that `supplier` returns. It is called for each connection, for each admin request, and
    /// when a server reports that the token of an open connection has expired. It may block.
    #[must_use]
    pub fn token_supplier(self, supplier: impl Fn() -> io::Result<String> + Send + Sync + 'static) -> Self {
        Self { token: Some(TokenSource::Supplier(Arc::new(supplier))), ..self }
    }

    pub(crate) fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }

    /// Builds the TLS settings. Without own authorities, this reads the system's.
    pub(crate) fn tls_config(&self) -> ClientConfig {
        let authorities = self.authorities.clone().unwrap_or_else(|| weir_tls::system_authorities().into());
        let builder = weir_tls::trusting(authorities);
        match self.certificate.clone() {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        }
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let text = weir_text::decode(pem).map_err(|_not_text| SecurityError::Certificate)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or(SecurityError::Certificate)
}

#[derive(Clone)]
pub(crate) enum TokenSource {
    Fixed(String),
    Supplier(Arc<dyn Fn() -> io::Result<String> + Send + Sync>),
}

impl TokenSource {
    /// Returns the current token.
    pub(crate) async fn get(&self) -> io::Result<String> {
        match self.clone() {
            Self::Fixed(token) => Ok(token),
            Self::Supplier(supplier) => tokio::task::spawn_blocking(move || supplier()).await?,
        }
    }
}

/// Explains an error if its cause is that one side did not accept the other's certificate.
pub(crate) fn certificate_refusal(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    // The `source` of an I/O error skips the error that it wraps.
    let mut causes = std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    });
    match causes.find_map(|cause| cause.downcast_ref::<rustls::Error>())? {
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => Some("the server's certificate is not issued by a trusted authority".to_owned()),
        rustls::Error::InvalidCertificate(reason) => {
            Some(format!("the server's certificate is invalid: {reason}"))
        }
        rustls::Error::AlertReceived(
            alert @ (AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRequired
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::UnsupportedCertificate),
        ) => Some(format!("the server refused the client certificate ({alert:?})")),
        _ => None,
    }
}

//! TLS for listeners and for connections to a cluster. Certificates follow their files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use weir_tls::{provider, system_authorities};

use crate::expiry;
use crate::reloading::{FileError, KeyFile, Reloading};
use crate::socket::{Socket, Transport};

/// The first byte of a TLS handshake. As the first byte of a frame, it would declare 369 MB.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The `[tls]` section. An empty path is not set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct TlsConfig {
    /// The listeners' certificate, followed by its intermediates.
    pub cert_file: PathBuf,
    /// The private key of that certificate.
    pub key_file: PathBuf,
    /// The authorities whose client certificates are accepted.
    pub client_ca_file: PathBuf,
}

/// The listeners' certificate and the authorities of their clients. Cheap to clone.
#[derive(Clone)]
pub struct ServerTls {
    config: Arc<Reloading<ServerConfig>>,
    handshake_timeout: Duration,
}

impl ServerTls {
    /// Loads the files. Returns `None` unless both a certificate and a key are configured.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or if the key does not belong to the certificate.
    pub fn open(section: &TlsConfig, handshake_timeout: Duration) -> Result<Option<Self>, FileError> {
        let TlsConfig { cert_file, key_file, client_ca_file } = section;
        if cert_file.as_os_str().is_empty() || key_file.as_os_str().is_empty() {
            return Ok(None);
        }
        let files = [
            ("tls.cert-file", &**cert_file),
            ("tls.key-file", key_file),
            ("tls.client-ca-file", client_ca_file),
        ];
        let config = Reloading::open(files, |[chain, key, client_authorities]| {
            let (chain, key) = chain.zip(key).expect("both paths are set");
            let verifier = match client_authorities {
                None => WebPkiClientVerifier::no_client_auth(),
                // As in Pulsar, clients with tokens and with certificates share a port.
                Some(file) => {
                    WebPkiClientVerifier::builder_with_provider(authorities(file)?.into(), provider().into())
                        .allow_unauthenticated()
                        .build()
                        .map_err(|error| file.error(error))?
                }
            };
            ServerConfig::builder_with_provider(provider().into())
                .with_safe_default_protocol_versions()
                .expect("ring supports the default protocol versions")
                .with_client_cert_verifier(verifier)
                .with_single_cert(certificates(chain)?, private_key(key)?)
                .map_err(|error| pair_error(&error, chain, key))
                .inspect(|_| expiry::record(Some(chain), client_authorities))
        })?;
        Ok(Some(Self { config: Arc::new(config), handshake_timeout }))
    }
}

/// Whether a listener's clients use TLS.
#[derive(Clone, Default)]
pub enum Encryption {
    /// Never.
    #[default]
    Off,
    /// If they start with a TLS handshake.
    Optional(ServerTls),
    /// Always.
    Required(ServerTls),
}

impl Encryption {
    /// Performs the handshake of an accepted connection, if there is one.
    ///
    /// # Errors
    /// Fails if the handshake fails or times out, or the peer disconnects. See [`is_refusal`].
    pub async fn accept(&self, tcp: TcpStream) -> io::Result<Socket> {
        // Responses are small and latency-sensitive, so disable Nagle's algorithm.
        tcp.set_nodelay(true)?;
        let (Self::Optional(tls) | Self::Required(tls)) = self else { return Ok(tcp.into()) };
        let handshake = async {
            let mut first = [0];
            match (tcp.peek(&mut first).await?, first, self) {
                (0, ..) => Err(io::ErrorKind::UnexpectedEof.into()),
                (_, [HANDSHAKE_RECORD], _) => {
                    let accepted = TlsAcceptor::from(tls.config.get()).accept(Transport(tcp)).await;
                    accepted.map(Socket::encrypted).map_err(explain)
                }
                (.., Self::Optional(_)) => Ok(tcp.into()),
                _ => Err(io::Error::other("the client does not use TLS, which this address requires")),
            }
        };
        tokio::time::timeout(tls.handshake_timeout, handshake).await.unwrap_or_else(|_elapsed| {
            Err(io::Error::new(io::ErrorKind::TimedOut, "no handshake within limits.handshake-timeout"))
        })
    }
}

fn explain(error: io::Error) -> io::Error {
    match error.to_string().contains("UnsupportedCertVersion") {
        true => io::Error::other(
            "the client's certificate must be X.509 version 3; issue it with an extension, such as a subjectAltName",
        ),
        false => error,
    }
}

/// Returns whether an error of [`Encryption::accept`] is worth logging. Health checks just connect and disconnect.
pub fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::TimedOut | io::ErrorKind::Other)
}

/// The authorities that a gateway trusts, and its own certificate. Cheap to clone.
#[derive(Clone)]
pub struct ClientTls(Arc<Reloading<ClientConfig>>);

impl ClientTls {
    /// Loads the files of the `gateway.tls-*` keys. Without `ca_file`, the system's authorities are trusted. Without
    /// `cert_file` and `key_file`, no certificate is presented.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or if the key does not belong to the certificate.
    pub fn open(ca_file: &Path, cert_file: &Path, key_file: &Path) -> Result<Self, FileError> {
        let files = [
            ("gateway.tls-ca-file", ca_file),
            ("gateway.tls-cert-file", cert_file),
            ("gateway.tls-key-file", key_file),
        ];
        let config = Reloading::open(files, |[trusted, chain, key]| {
            let builder = weir_tls::trusting(trusted.map_or_else(|| Ok(system_authorities()), authorities)?);
            let config = match chain.zip(key) {
                None => builder.with_no_client_auth(),
                Some((chain, key)) => builder
                    .with_client_auth_cert(certificates(chain)?, private_key(key)?)
                    .map_err(|error| pair_error(&error, chain, key))?,
            };
            expiry::record(chain, trusted);
            Ok(config)
        })?;
        Ok(Self(Arc::new(config)))
    }

    /// Returns the current settings, for HTTP clients. The pointer changes when the files do.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.0.get()
    }

    /// Performs the handshake, and verifies that the server's certificate is valid for `host`, a name or an IP address.
    ///
    /// # Errors
    /// Fails if the handshake fails.
    pub async fn connect(&self, host: &str, tcp: TcpStream) -> io::Result<Socket> {
        let name =
            ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(self.config()).connect(name, Transport(tcp)).await.map(Socket::encrypted)
    }
}

/// Parses the PEM certificates of a file.
///
/// # Errors
/// Fails if there is none, or one is malformed.
pub fn certificates(file: &KeyFile) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let expected = || file.error("expected a PEM certificate (\"-----BEGIN CERTIFICATE-----\")");
    let text = pem_text(file)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or_else(expected)
}

fn private_key(file: &KeyFile) -> Result<PrivateKeyDer<'static>, FileError> {
    let text = pem_text(file)?;
    // The parser's errors can quote the file.
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_may_quote: pem::Error| {
        file.error(match text.contains("ENCRYPTED") {
            true => "the key is encrypted; decrypt it with `openssl pkey`",
            false => "expected a PEM private key (\"-----BEGIN PRIVATE KEY-----\")",
        })
    })
}

/// Returns the text of a file without the indentation that pasting adds.
///
/// # Errors
/// Fails if the file is not text.
pub fn pem_text(file: &KeyFile) -> Result<String, FileError> {
    let text = file.text().map_err(|error| file.error(format!("expected PEM text, but {}", error.reason)))?;
    Ok(Vec::from_iter(text.lines().map(str::trim).filter(|line| !line.is_empty())).join("\n"))
}

/// Parses the PEM certificates of a file as authorities.
///
/// # Errors
/// Fails if there is none, or one is malformed.
pub fn authorities(file: &KeyFile) -> Result<RootCertStore, FileError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(file)? {
        store.add(certificate).map_err(|error| file.error(error))?;
    }
    Ok(store)
}

fn pair_error(error: &rustls::Error, chain: &KeyFile, key: &KeyFile) -> FileError {
    match error {
        rustls::Error::InconsistentKeys(_) => key.error("the key does not belong to the first certificate"),
        rustls::Error::InvalidCertificate(reason) => {
            chain.error(format!("invalid certificate ({reason}); it must be X.509 version 3"))
        }
        rustls::Error::General(reason) if reason.contains("private key") => key.error(
            "unsupported key; expected RSA with 2048 to 4096 bits, ECDSA on P-256 or P-384, or Ed25519",
        ),
        other => key.error(other),
    }
}

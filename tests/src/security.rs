//! Certificates, keys and tokens for tests. None of them comes from weir's own code.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
    KeyUsagePurpose,
};
use ring::hmac;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::http::HttpResponse;
use crate::weir::{Home, Weir};

/// The role that [`Secrets::secure`] makes a superuser.
pub const SUPERUSER: &str = "admin";

/// A directory with a new certificate authority (`ca.pem`), a certificate for `localhost` and `127.0.0.1`
/// (`server.pem`, `server.key`), and a secret key for tokens (`secret.key`).
pub struct Secrets {
    directory: TempDir,
    authority: CertifiedIssuer<'static, KeyPair>,
    secret: [u8; 32],
}

/// What a stock client trusts and presents. The drivers read it from their environment.
#[derive(Clone, Debug, Default)]
pub struct Login {
    /// The authority of the server's certificate. The host name is verified too.
    pub authority: Option<PathBuf>,
    /// A file with a token. Clients read it again when they are asked to refresh.
    pub token_file: Option<PathBuf>,
    /// A client certificate and its key.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

impl Login {
    pub(crate) fn apply(&self, command: &mut Command) {
        let (certificate, key) = self.certificate.clone().unzip();
        let files =
            [("CA", &self.authority), ("TOKEN", &self.token_file), ("CERT", &certificate), ("KEY", &key)];
        for (name, file) in files {
            command.envs(file.as_ref().map(|file| (format!("LOGIN_{name}_FILE"), file)));
        }
    }
}

impl Default for Secrets {
    fn default() -> Self {
        Self::new()
    }
}

impl Secrets {
    /// Creates the files.
    #[must_use]
    pub fn new() -> Self {
        let mut params = named("weir test authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let authority = CertifiedIssuer::self_signed(params, new_key()).expect("the authority is created");
        let secret = ring::rand::generate(&ring::rand::SystemRandom::new()).expect("random bytes").expose();
        let secrets =
            Self { directory: tempfile::tempdir().expect("a directory is created"), authority, secret };
        secrets.write("ca.pem", secrets.authority.pem());
        secrets.write("secret.key", secret);
        secrets.issue("server");
        secrets
    }

    /// Returns the path of a file in the directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Creates or replaces a file in the directory, atomically, and returns its path.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let (temporary, path) = (self.path(&format!("{name}.new")), self.path(name));
        fs::write(&temporary, contents)
            .and_then(|()| fs::rename(&temporary, &path))
            .expect("the file is written");
        path
    }

    /// Issues `NAME.pem` and `NAME.key`, with `name` as the common name, and returns their paths. The certificate
    /// is valid for clients and for loopback servers.
    pub fn issue(&self, name: &str) -> (PathBuf, PathBuf) {
        let key = new_key();
        let certificate = named(name).signed_by(&key, &self.authority).expect("the certificate is issued");
        (
            self.write(&format!("{name}.pem"), certificate.pem()),
            self.write(&format!("{name}.key"), key.serialize_pem()),
        )
    }

    /// Returns a token for `role` that never expires.
    #[must_use]
    pub fn token(&self, role: &str) -> String {
        self.sign(&json!({ "sub": role }))
    }

    /// Returns a token with these claims, signed with `secret.key`.
    #[must_use]
    pub fn sign(&self, claims: &Value) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.secret);
        jwt(&json!({ "alg": "HS256" }), claims, |message| hmac::sign(&key, message).as_ref().to_vec())
    }

    /// Returns a login that trusts the authority and presents nothing.
    #[must_use]
    pub fn anonymous(&self) -> Login {
        Login { authority: Some(self.path("ca.pem")), ..Login::default() }
    }

    /// Returns a login with a token for `role`, in the file `ROLE.token`.
    #[must_use]
    pub fn token_login(&self, role: &str) -> Login {
        Login { token_file: Some(self.write(&format!("{role}.token"), self.token(role))), ..self.anonymous() }
    }

    /// Returns a login with a certificate for `role`.
    #[must_use]
    pub fn certificate_login(&self, role: &str) -> Login {
        Login { certificate: Some(self.issue(role)), ..self.anonymous() }
    }

    /// Adds the server's certificate, and TLS listeners beside the plain ones.
    #[must_use]
    pub fn with_tls(&self, home: Home) -> Home {
        home.set(&setting("tls.cert-file", &self.path("server.pem")))
            .set(&setting("tls.key-file", &self.path("server.key")))
            .set("listen.pulsar-tls=127.0.0.1:0")
            .set("listen.admin-tls=127.0.0.1:0")
    }

    /// Also requires a token or a client certificate. The harness acts as [`SUPERUSER`].
    #[must_use]
    pub fn secure(&self, home: Home) -> Home {
        self.with_tls(home)
            .set(&setting("tls.client-ca-file", &self.path("ca.pem")))
            .set(&setting("auth.token-secret-key", &self.path("secret.key")))
            .set(&format!("auth.superuser-roles=[\"{SUPERUSER}\"]"))
            .acting_with(&self.token(SUPERUSER))
    }
}

/// Returns `KEY=PATH` for [`Home::set`].
#[must_use]
pub fn setting(key: &str, path: &Path) -> String {
    format!("{key}={}", path.display())
}

/// Encodes a JWT. `sign` returns the signature of its argument.
pub fn jwt(header: &Value, claims: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(sign(message.as_bytes())))
}

fn new_key() -> KeyPair {
    KeyPair::generate().expect("a key is generated")
}

fn named(name: &str) -> CertificateParams {
    let mut params =
        CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()]).expect("valid names");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

impl Weir {
    /// Returns the address that the banner shows after `scheme`, which is `pulsar+ssl` or `https`.
    #[must_use]
    pub fn tls_address(&self, scheme: &str) -> SocketAddr {
        let address =
            self.banner.lines().find_map(|line| line.split_once(&format!(" {scheme}://"))?.1.parse().ok());
        address.unwrap_or_else(|| panic!("no {scheme} address in {}", self.banner))
    }

    /// Returns the `pulsar+ssl://` or `https://` URL.
    #[must_use]
    pub fn tls_url(&self, scheme: &str) -> String {
        format!("{scheme}://{}", self.tls_address(scheme))
    }

    /// Sends a request with this token in place of the harness's own.
    #[track_caller]
    #[must_use]
    pub fn call_as(&self, token: &str, method: &str, path: &str, body: &[u8]) -> HttpResponse {
        let headers = [("Content-Type", "application/json"), ("Authorization", &format!("Bearer {token}"))];
        self.try_call(method, path, &headers, body).unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Waits until a line of the log contains `text`.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        crate::wait::until(&format!("{text:?} in the log"), || {
            match self.log().iter().any(|line| line.contains(text)) {
                true => Ok(()),
                false => Err("no such line"),
            }
        });
    }
}

//! HTTP client options of `object_store` (`AWS_PROXY_URL`, `AZURE_TIMEOUT`, …). Each is either applied to
//! weir's HTTP client or rejected.

use std::time::Duration;

use object_store::ClientConfigKey as Key;
use reqwest::header::HeaderValue;
use reqwest::{Client, NoProxy, Proxy, Url};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, TrustAnchor};

use crate::address::OffloadAddress;
use crate::variables::{IDENTITY_ENDPOINT, IDENTITY_HEADER, Variable, VariableRole};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The configured options. It does not implement `Debug`, because the proxy URL may contain a password.
#[derive(Clone, Default)]
pub(super) struct HttpOptions {
    /// Plain HTTP is allowed unless `…_ALLOW_HTTP` is false.
    pub(super) https_only: bool,
    /// Timeout for a whole request. It replaces weir's own limits.
    pub(super) timeout: Option<Duration>,
    connect_timeout: Option<Duration>,
    read_timeout: Option<Duration>,
    pool_idle_timeout: Option<Duration>,
    pool_max_idle: Option<usize>,
    allow_invalid_certificates: bool,
    no_system_certificates: bool,
    proxy_authorities: Vec<TrustAnchor<'static>>,
    proxy: Option<Proxy>,
    proxy_excludes: Option<NoProxy>,
    user_agent: Option<HeaderValue>,
    /// The secret of Azure's identity endpoint.
    pub(super) identity_header: Option<HeaderValue>,
}

impl HttpOptions {
    /// Parses the options in `variables`. Later values take precedence. An error names the variable.
    pub(super) fn from_variables(address: &OffloadAddress, variables: &[Variable]) -> Result<Self, String> {
        let mut options = Self::default();
        for (name, value) in variables {
            let applied = match (address.role(name), name.as_str()) {
                (Some(VariableRole::Client(key)), _) => options.set(key, value.trim()),
                (Some(_), IDENTITY_ENDPOINT) => http_url(value).map(drop),
                (Some(_), IDENTITY_HEADER) => options.set_identity_header(value),
                _ => Ok(()),
            };
            applied.map_err(|reason| format!("{name} cannot be used: {reason}"))?;
        }
        // offload.endpoint comes last and overrides the other endpoint variables.
        let mut endpoints =
            variables.iter().filter(|(name, _)| address.role(name) == Some(VariableRole::Endpoint));
        if let Some((name, endpoint)) = endpoints.next_back() {
            let url = http_url(endpoint).map_err(|reason| format!("{name} cannot be used: {reason}"))?;
            if options.https_only && url.scheme() == "http" {
                return Err("the endpoint uses plain HTTP, but ALLOW_HTTP is false".to_owned());
            }
        }
        Ok(options)
    }

    fn set_identity_header(&mut self, value: &str) -> Result<(), String> {
        let header = HeaderValue::from_str(value).map_err(|error| error.to_string())?;
        self.identity_header.insert(header).set_sensitive(true);
        Ok(())
    }

    fn set(&mut self, key: Key, value: &str) -> Result<(), String> {
        let duration = || weir_units::duration::parse(value).map(Some).map_err(|error| error.to_string());
        let header = || HeaderValue::from_str(value).map_err(|error| error.to_string());
        match key {
            Key::AllowHttp => self.https_only = !flag(value)?,
            Key::AllowInvalidCertificates => self.allow_invalid_certificates = flag(value)?,
            Key::NoSystemCertificates => self.no_system_certificates = flag(value)?,
            Key::Timeout => self.timeout = duration()?,
            Key::ConnectTimeout => self.connect_timeout = duration()?,
            Key::ReadTimeout => self.read_timeout = duration()?,
            Key::PoolIdleTimeout => self.pool_idle_timeout = duration()?,
            Key::PoolMaxIdlePerHost => {
                self.pool_max_idle =
                    Some(value.parse().map_err(|error| format!("{error}; expected a number"))?);
            }
            Key::ProxyUrl => {
                // A proxy is commonly written as host:port.
                let url = if value.contains("://") { value.to_owned() } else { format!("http://{value}") };
                self.proxy =
                    Some(Proxy::all(http_url(&url)?).map_err(|error| error.without_url().to_string())?);
            }
            Key::ProxyExcludes => self.proxy_excludes = NoProxy::from_string(value),
            Key::ProxyCaCertificate => {
                self.proxy_authorities =
                    authorities(value).ok_or("expected the text of a PEM certificate")?;
            }
            Key::UserAgent => self.user_agent = Some(header()?),
            // `object_store` adds this header to requests itself.
            Key::DefaultContentType => drop(header()?),
            // A value of false permits HTTP/2 but does not require it.
            Key::Http1Only => drop(flag(value)?),
            Key::Http2Only | Key::Http2KeepAliveWhileIdle | Key::RandomizeAddresses if !flag(value)? => {}
            _ if key.as_ref().starts_with("http2") => return Err("weir does not support HTTP/2".to_owned()),
            _ => return Err("weir does not support this option".to_owned()),
        }
        Ok(())
    }

    pub(super) fn client(&self) -> reqwest::Result<Client> {
        let mut trusted =
            if self.no_system_certificates { RootCertStore::empty() } else { weir_tls::system_authorities() };
        trusted.extend(self.proxy_authorities.iter().cloned());
        let builder = match self.allow_invalid_certificates {
            true => weir_tls::http_without_verification(),
            false => weir_tls::http(trusted),
        };
        let mut client = builder
            .user_agent(concat!("weir/", env!("CARGO_PKG_VERSION")))
            .https_only(self.https_only)
            .connect_timeout(self.connect_timeout.unwrap_or(CONNECT_TIMEOUT))
            .pool_max_idle_per_host(self.pool_max_idle.unwrap_or(usize::MAX));
        if let Some(timeout) = self.read_timeout {
            client = client.read_timeout(timeout);
        }
        if let Some(timeout) = self.pool_idle_timeout {
            client = client.pool_idle_timeout(timeout);
        }
        if let Some(proxy) = &self.proxy {
            client = client.proxy(proxy.clone().no_proxy(self.proxy_excludes.clone()));
        }
        if let Some(user_agent) = &self.user_agent {
            client = client.user_agent(user_agent);
        }
        client.build()
    }
}

/// Parses one or more PEM certificates.
fn authorities(pem: &str) -> Option<Vec<TrustAnchor<'static>>> {
    let mut store = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        store.add(certificate.ok()?).ok()?;
    }
    (!store.is_empty()).then_some(store.roots)
}

/// Parses a boolean as `object_store` does.
fn flag(value: &str) -> Result<bool, String> {
    match &*value.to_ascii_lowercase() {
        "1" | "true" | "on" | "yes" | "y" => Ok(true),
        "0" | "false" | "off" | "no" | "n" => Ok(false),
        _ => Err(format!("{value:?} is neither true nor false")),
    }
}

/// The error does not quote the URL, which may contain a password.
fn http_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.filter(|_| text.bytes().all(|byte| byte.is_ascii_graphic()))
        .ok_or_else(|| "expected http://host:port or https://host:port".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::tests::variables;

    fn options(to: &str, assignments: &str) -> Result<HttpOptions, String> {
        HttpOptions::from_variables(&to.parse().unwrap(), &variables(assignments))
    }

    #[test]
    fn only_options_of_the_addressed_provider_apply() {
        let all =
            "AWS_TIMEOUT=1s AZURE_TIMEOUT=2s GOOGLE_TIMEOUT=3s AWS_HTTP1_ONLY=true AWS_HTTP2_ONLY=false";
        for (to, seconds) in [("s3://b", 1), ("azure://c", 2), ("gs://b", 3)] {
            assert_eq!(options(to, all).unwrap().timeout, Some(Duration::from_secs(seconds)));
        }
    }

    #[test]
    fn unsupported_or_invalid_options_are_rejected() {
        for (assignments, expected) in [
            ("AWS_HTTP2_ONLY=true", "AWS_HTTP2_ONLY cannot be used: weir does not support HTTP/2"),
            ("AWS_HTTP2_MAX_FRAME_SIZE=16384", "weir does not support HTTP/2"),
            ("AWS_RANDOMIZE_ADDRESSES=true", "weir does not support this option"),
            ("AWS_ALLOW_HTTP=maybe", "\"maybe\" is neither true nor false"),
            ("AWS_ALLOW_HTTP=false AWS_ENDPOINT=http://127.0.0.1:1", "ALLOW_HTTP is false"),
            ("AWS_ENDPOINT=127.0.0.1:1", "AWS_ENDPOINT cannot be used: expected http://host:port"),
            ("AWS_TIMEOUT=10M", "write min or months"),
            ("AWS_POOL_MAX_IDLE_PER_HOST=many", "expected a number"),
            ("AWS_PROXY_URL=socks5://me:secret@127.0.0.1:1", "expected http://host:port"),
            ("AWS_PROXY_CA_CERTIFICATE=ca.pem", "expected the text of a PEM certificate"),
        ] {
            let error = options("s3://b", assignments).err().unwrap();
            assert!(error.contains(expected) && !error.contains("secret"), "{assignments}: {error}");
        }
    }
}

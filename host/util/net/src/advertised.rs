//! The address that clients are told to connect to.

use std::net::SocketAddr;

/// The address that is advertised to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedAddress {
    /// `host`, `host:port`, or empty.
    configured: String,
    /// The port of the listener.
    port: u16,
}

impl AdvertisedAddress {
    /// Creates the address from the value of `listen.advertised` and the bound port.
    pub fn new(configured: &str, port: u16) -> Self {
        Self { configured: configured.to_owned(), port }
    }

    /// Returns the same host with another port. A port in `listen.advertised` applies only to the Pulsar
    /// listener.
    pub fn with_port(&self, port: u16) -> Self {
        Self::new(without_port(&self.configured).unwrap_or(&self.configured), port)
    }

    /// Returns `host:port` for a client that connected to `local`, an address known to work for that client.
    pub fn address(&self, local: SocketAddr) -> String {
        match self.configured.as_str() {
            "" => SocketAddr::new(local.ip(), self.port).to_string(),
            host if without_port(host).is_some() => host.to_owned(),
            host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{}", self.port),
            host => format!("{host}:{}", self.port),
        }
    }
}

/// The addresses that Pulsar lookups return. A listener that is off has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceUrls {
    /// The address of `listen.pulsar`.
    pub plain: Option<AdvertisedAddress>,
    /// The address of `listen.pulsar-tls`.
    pub tls: Option<AdvertisedAddress>,
}

impl ServiceUrls {
    /// Returns the `pulsar://` URL for a client that connected to `local`.
    pub fn plain_url(&self, local: SocketAddr) -> Option<String> {
        self.plain.as_ref().map(|address| format!("pulsar://{}", address.address(local)))
    }

    /// Returns the `pulsar+ssl://` URL for a client that connected to `local`.
    pub fn tls_url(&self, local: SocketAddr) -> Option<String> {
        self.tls.as_ref().map(|address| format!("pulsar+ssl://{}", address.address(local)))
    }
}

/// Returns the host of `host:port`, or `None` if there is no port.
fn without_port(address: &str) -> Option<&str> {
    let (host, port) = address.rsplit_once(':')?;
    // An IPv6 address without brackets has colons and no port.
    (port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']'))).then_some(host)
}

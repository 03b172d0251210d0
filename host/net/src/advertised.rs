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
        let host = match self.configured.rsplit_once(':') {
            Some((host, end))
                if end.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')) =>
            {
                host
            }
            _ => &self.configured,
        };
        Self { configured: host.to_owned(), port }
    }

    /// Returns `host:port` for a client that connected to `local`, an address known to work for that client.
    pub fn address(&self, local: SocketAddr) -> String {
        let has_port = |text: &str| {
            let port = text.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>()));
            // An IPv6 address without brackets has colons and no port.
            matches!(port, Some((host, Ok(_))) if !host.contains(':') || host.ends_with(']'))
        };
        match self.configured.as_str() {
            "" => SocketAddr::new(local.ip(), self.port).to_string(),
            host if has_port(host) => host.to_owned(),
            host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{}", self.port),
            host => format!("{host}:{}", self.port),
        }
    }
}

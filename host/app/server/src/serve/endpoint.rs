//! The plain and TLS listeners of one protocol.

use std::io;
use std::net::SocketAddr;

use anyhow::Context as _;
use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpListener;
use weir_net::tls::{Encryption, ServerTls};
use weir_net::{Listener, TrustedProxies};

/// The bound addresses of a protocol. The configuration requires at least one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Endpoint {
    pub(super) plain: Option<SocketAddr>,
    pub(super) tls: Option<SocketAddr>,
}

impl Endpoint {
    /// Binds the addresses of `key` and of the same key with `-tls`, unless they are empty.
    pub(super) async fn bind(
        key: &str,
        [plain, encrypted]: [&str; 2],
        tls: Option<&ServerTls>,
        proxies: &TrustedProxies,
    ) -> anyhow::Result<(Self, Vec<Listener>)> {
        let (mut endpoint, mut listeners) = (Self { plain: None, tls: None }, Vec::new());
        if !plain.is_empty() {
            let tcp = bind(key, plain).await?;
            endpoint.plain = Some(tcp.local_addr()?);
            listeners.push(Listener::new(tcp, Encryption::Off, proxies.clone()));
        }
        if let Some(tls) = tls.filter(|_| !encrypted.is_empty()) {
            let tcp = bind(&format!("{key}-tls"), encrypted).await?;
            endpoint.tls = Some(tcp.local_addr()?);
            listeners.push(Listener::new(tcp, Encryption::Required(tls.clone()), proxies.clone()));
        }
        Ok((endpoint, listeners))
    }

    /// Returns the plain address, or else the one with TLS.
    pub(super) fn first(self) -> SocketAddr {
        self.plain.or(self.tls).expect("the configuration has been validated")
    }

    pub(super) fn is_loopback(self) -> bool {
        self.plain.iter().chain(&self.tls).all(|address| address.ip().is_loopback())
    }
}

async fn bind(key: &str, address: &str) -> anyhow::Result<TcpListener> {
    let tcp = TcpListener::bind(address).await.with_context(|| {
        format!(
            "{key}: cannot listen on {address}; is another weir running? (choose another address with \
             --set {key}=HOST:PORT)"
        )
    })?;
    // With too few descriptors, the listener still works where it is.
    Ok(above_connections(&tcp).unwrap_or(tcp))
}

/// Returns the same socket under a descriptor above those that connections will get.
///
/// Linux closes the descriptors of a killed process from the highest down, and some take milliseconds. A listener that outlasts
/// the connections accepts an immediate reconnect and then resets it, at which the Rust client gives up.
fn above_connections(tcp: &TcpListener) -> io::Result<TcpListener> {
    /// The kernel's table takes eight bytes for each lower number.
    const MAX_DESCRIPTORS: u16 = u16::MAX;
    const MAX_LISTENERS: u16 = 4;
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| u16::try_from(limit).ok());
    let lowest = limit.unwrap_or(MAX_DESCRIPTORS).saturating_sub(MAX_LISTENERS);
    TcpListener::from_std(fcntl_dupfd_cloexec(tcp, lowest.into())?.into())
}

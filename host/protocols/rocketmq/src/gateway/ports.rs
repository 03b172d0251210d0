//! The gateway's listening sockets, and the assignment of ports to brokers.
//!
//! Slot 0 is the configured port, and each further slot is four ports higher. Clients before 4.5.1 also connect to a
//! broker's port minus two (the VIP channel). A slot is recorded before it is used, and never goes to another broker.

use std::io;
use std::net::{SocketAddr, TcpListener as Socket};

use weir_state::Stores;

use super::broker_proxies::BrokerKey;

/// Distance between the ports of consecutive slots.
const PORT_STEP: u16 = 4;

/// Maximum number of slots, including those of brokers that are gone.
/// Further brokers are ignored, with an error in the log.
const MAX_PORT_SLOTS: u16 = 2_048;

/// Maximum number of attempts to find a free pair of ports.
const MAX_BIND_ATTEMPTS: usize = 100;

pub(super) struct SocketPair {
    pub(super) socket: Socket,
    /// Listens on the main port minus two.
    pub(super) vip_socket: Socket,
}

/// The listening sockets that are bound before any broker is discovered.
pub struct Listeners {
    pub(super) name_server: Option<Socket>,
    pub(super) ports: Ports,
}

pub(super) struct Ports {
    /// The address of slot 0. With port 0, each proxy gets any free port, and nothing is recorded.
    pub(super) configured_address: SocketAddr,
    /// The sockets of slot 0, until the first assignment.
    first: Option<SocketPair>,
    /// The broker of each slot whose record has been read. `None` if another process had the port.
    owners: Vec<Option<BrokerKey>>,
}

impl Ports {
    /// Binds the broker's recorded slot. If it has none, or another process has taken the port, it gets the next one.
    pub(super) async fn assign(&mut self, broker: &BrokerKey, stores: &Stores) -> io::Result<SocketPair> {
        let address = self.configured_address;
        if address.port() == 0 {
            return self.first.take().map_or_else(|| SocketPair::find(address), Ok);
        }
        // If slot 0 belongs to a broker that is down, its clients must be refused instead of waiting in the backlog.
        let mut first = self.first.take();
        for slot in 0..MAX_PORT_SLOTS {
            let Some(port) = address.port().checked_add(slot * PORT_STEP) else { break };
            let (bound, index) = (first.take(), usize::from(slot));
            if self.owners.get(index).is_some_and(|owner| owner.as_ref() != Some(broker)) {
                continue;
            }
            let sockets =
                match bound.map_or_else(|| SocketPair::bind(SocketAddr::new(address.ip(), port)), Ok) {
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse => None,
                    result => Some(result?),
                };
            if index == self.owners.len() {
                let proposal = sockets.as_ref().map(|_| broker.clone());
                self.owners
                    .push(stores.claim(format!("rocketmq/port-{slot}"), Some(proposal)).await?.flatten());
            }
            if let Some(sockets) = sockets.filter(|_| self.owners[index].as_ref() == Some(broker)) {
                return Ok(sockets);
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrInUse, "all ports for broker proxies are assigned or in use"))
    }
}

impl SocketPair {
    fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::bind(address)?;
        let port = socket.local_addr()?.port().checked_sub(2).ok_or(io::ErrorKind::AddrNotAvailable)?;
        let vip_socket = Socket::bind(SocketAddr::new(address.ip(), port))?;
        socket.set_nonblocking(true)?;
        vip_socket.set_nonblocking(true)?;
        Ok(Self { socket, vip_socket })
    }

    /// Binds a pair of ports. With port 0, retries until both ports of a pair are free.
    fn find(address: SocketAddr) -> io::Result<Self> {
        let attempts = if address.port() == 0 { MAX_BIND_ATTEMPTS } else { 1 };
        (1..attempts).fold(Self::bind(address), |found, _| found.or_else(|_taken| Self::bind(address)))
    }
}

impl Listeners {
    /// Binds the listeners. Without a name server address, weir acts only as a filter server.
    ///
    /// # Errors
    /// When an address cannot be bound. The error includes that address.
    pub async fn bind(name_server: Option<&str>, first: &str) -> Result<Self, (String, io::Error)> {
        async fn resolved(address: &str) -> io::Result<SocketAddr> {
            let mut found = tokio::net::lookup_host(address).await?;
            found.next().ok_or_else(|| {
                io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to any address")
            })
        }
        let name_server = match name_server {
            None => None,
            Some(address) => {
                let bound = resolved(address).await.and_then(|resolved| {
                    let socket = Socket::bind(resolved)?;
                    socket.set_nonblocking(true)?;
                    Ok(socket)
                });
                Some(bound.map_err(|error| (address.to_owned(), error))?)
            }
        };
        let configured_address = resolved(first).await.map_err(|error| (first.to_owned(), error))?;
        let first = SocketPair::find(configured_address).map_err(|error| (first.to_owned(), error))?;
        Ok(Self { name_server, ports: Ports { configured_address, first: Some(first), owners: Vec::new() } })
    }

    /// Returns the address of the name server listener, if there is one.
    ///
    /// # Errors
    /// When the operating system cannot report the address.
    pub fn name_server(&self) -> io::Result<Option<SocketAddr>> {
        self.name_server.as_ref().map(Socket::local_addr).transpose()
    }

    /// Returns whether all listeners are bound to loopback addresses.
    pub fn are_loopback(&self) -> bool {
        let name_server = self.name_server.as_ref().and_then(|socket| socket.local_addr().ok());
        name_server.is_none_or(|address| address.ip().is_loopback())
            && self.ports.configured_address.ip().is_loopback()
    }
}

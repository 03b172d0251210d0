//! Broker discovery and broker proxies. Each broker gets its own local address, because RocketMQ requests do
//! not name the target broker.
//!
//! The first proxy listens on the configured port, and each further proxy four ports higher. Clients before
//! 4.5.1 also connect to a broker's port minus two (the VIP channel).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpListener as Socket};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use weir_wire::rocketmq::body::ClusterInfo;
use weir_wire::rocketmq::json::from_body;
use weir_wire::rocketmq::{Fields, RequestCode, ResponseCode};

use super::Gateway;
use super::upstream::Upstream;

/// Interval between broker list queries to the name server. RocketMQ: `pollNameServerInterval`.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Retry interval when the name server did not respond or listed no brokers, or a broker is unreachable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of proxies. Each uses two ports.
const MAX_PROXIES: usize = 256;

/// A proxy is closed once its broker has been unreachable and unlisted by the name server for this long.
const UNLISTED_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Distance between the ports of consecutive proxies.
const PORT_STEP: u16 = 4;

/// Maximum number of attempts to find a free pair of ports.
const MAX_BIND_ATTEMPTS: usize = 100;

/// Broker name and broker ID, independent of the address. ID 0 is the master.
type BrokerKey = (String, i64);

struct SocketPair {
    socket: Socket,
    /// Listens on the main port minus two.
    vip_socket: Socket,
}

/// The listening sockets that are bound before any broker is discovered.
pub struct Listeners {
    name_server: Option<Socket>,
    first: SocketPair,
    /// The configured address of the first proxy. Port 0 selects a free port.
    configured_address: SocketAddr,
}

pub(super) struct BrokerProxies {
    configured_address: SocketAddr,
    /// Notified when a broker is unreachable, since its address may have changed.
    pub(super) broker_unreachable: Notify,
    /// Locked only briefly.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    proxies: BTreeMap<BrokerKey, Arc<BrokerProxy>>,
    /// The time since which each broker has been both unreachable and unlisted.
    unlisted_since: BTreeMap<BrokerKey, Instant>,
    /// The sockets of the first proxy, until they are assigned to a broker.
    first: Option<SocketPair>,
    /// Number of port slots after the first that have been tried.
    slots_tried: u16,
}

pub(super) struct BrokerProxy {
    pub(super) broker: BrokerKey,
    /// The address that clients connect to.
    pub(super) local: SocketAddr,
    pub(super) address: watch::Sender<String>,
    /// weir's own connection to the broker, if any. Locked only briefly.
    session: Mutex<Weak<Upstream>>,
    /// Cancelled when the proxy stops accepting connections.
    pub(super) closed: CancellationToken,
}

/// The server that a client wants to reach.
#[derive(Clone)]
pub(super) enum Target {
    NameServer,
    Broker(Arc<BrokerProxy>),
}

impl BrokerProxy {
    pub(super) fn broker_address(&self) -> String {
        self.address.borrow().clone()
    }

    /// Returns weir's own connection to the broker, if it is open.
    pub(super) fn session(&self) -> Option<Arc<Upstream>> {
        self.session.lock().upgrade().filter(|session| !session.closed.is_cancelled())
    }

    pub(super) fn set_session(&self, session: &Arc<Upstream>) {
        *self.session.lock() = Arc::downgrade(session);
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
        Ok(Self { name_server, first, configured_address })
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
            && self.configured_address.ip().is_loopback()
    }

    pub(super) fn split(self) -> (Option<Socket>, BrokerProxies) {
        let Self { name_server, first, configured_address } = self;
        let state = Mutex::new(State { first: Some(first), ..State::default() });
        (name_server, BrokerProxies { configured_address, broker_unreachable: Notify::new(), state })
    }
}

impl BrokerProxies {
    /// Binds the sockets of the next proxy.
    fn bind_next(&self, state: &mut State) -> io::Result<SocketPair> {
        if let Some(first) = state.first.take() {
            return Ok(first);
        }
        if self.configured_address.port() == 0 {
            return SocketPair::find(self.configured_address);
        }
        loop {
            state.slots_tried += 1;
            let port = self.configured_address.port().checked_add(state.slots_tried * PORT_STEP);
            let port = port.filter(|_| usize::from(state.slots_tried) <= 2 * MAX_PROXIES);
            let port = port
                .ok_or_else(|| io::Error::new(io::ErrorKind::AddrInUse, "no free port for a broker proxy"))?;
            // Another process may be using the port.
            if let Ok(pair) = SocketPair::find(SocketAddr::new(self.configured_address.ip(), port)) {
                return Ok(pair);
            }
        }
    }

    /// Closes the proxies of brokers that have been unreachable and not `listed` for [`UNLISTED_TIMEOUT`].
    fn close_expired(&self, listed: &BTreeSet<BrokerKey>) {
        let mut state = self.state.lock();
        for broker in state.expired_brokers(listed, Instant::now()) {
            if let Some(proxy) = state.proxies.remove(&broker) {
                info!(broker = broker.0, id = broker.1, at = %proxy.local, "broker removed; releasing its proxy address");
                proxy.closed.cancel();
            }
            // Restart the port search, so that the released ports are reused.
            state.slots_tried = 0;
        }
    }
}

impl State {
    /// Records which brokers are unreachable and not `listed`, and returns those that have been so for
    /// [`UNLISTED_TIMEOUT`]. A reachable broker is never returned, because another name server may list it.
    fn expired_brokers(&mut self, listed: &BTreeSet<BrokerKey>, now: Instant) -> Vec<BrokerKey> {
        let is_gone =
            |broker: &BrokerKey, proxy: &BrokerProxy| !listed.contains(broker) && proxy.session().is_none();
        let unlisted_since = self.proxies.iter().filter(|(broker, proxy)| is_gone(broker, proxy));
        let since = |broker: &BrokerKey| self.unlisted_since.get(broker).copied().unwrap_or(now);
        self.unlisted_since = unlisted_since.map(|(broker, _)| (broker.clone(), since(broker))).collect();
        let expired =
            self.unlisted_since.iter().filter(|(_, since)| now.duration_since(**since) >= UNLISTED_TIMEOUT);
        expired.map(|(broker, _)| broker.clone()).collect()
    }
}

impl Gateway {
    /// Polls the name server for brokers and opens a proxy for each.
    pub(super) async fn discover_brokers(self: &Arc<Self>) {
        let mut failing = false;
        loop {
            let found = self.refresh_brokers().await;
            if let Err(reason) = &found
                && !failing
            {
                let name_servers = self.options.name_servers.join(";");
                warn!(name_servers, reason, "cannot get the broker list from the name server");
            }
            failing = found.is_err();
            tokio::time::sleep(RETRY_INTERVAL).await;
            if found.is_ok_and(|n| n > 0) {
                tokio::select! {
                    () = tokio::time::sleep(POLL_INTERVAL) => {}
                    () = self.proxies.broker_unreachable.notified() => {}
                }
            }
        }
    }

    /// Queries the broker list and updates the proxies. Returns the number of listed brokers that have a
    /// proxy.
    async fn refresh_brokers(self: &Arc<Self>) -> Result<usize, String> {
        let connection = self.name_server().await.map_err(|error| error.to_string())?;
        let code = RequestCode::GetBrokerClusterInfo;
        let request = connection.upstream.request(code, Fields::new(), Bytes::new(), REQUEST_TIMEOUT);
        let response = request.await.map_err(|unanswered| unanswered.to_string())?;
        if response.code != ResponseCode::Success.number() {
            return Err(response.remark.unwrap_or_default());
        }
        let info: ClusterInfo = from_body(&response.body).map_err(|error| error.to_string())?;
        let (mut listed, mut skipped) = (BTreeSet::new(), Vec::new());
        for (name, broker) in info.broker_addr_table {
            for (id, address) in broker.broker_addrs {
                if self.proxy(&name, id, &address).is_none() {
                    skipped.push(address);
                }
                listed.insert((name.clone(), id));
            }
        }
        if let Some(first) = skipped.first() {
            let n = skipped.len();
            error!(n, first, max = MAX_PROXIES, "skipping brokers for which no proxy address is available");
        }
        self.proxies.close_expired(&listed);
        Ok(listed.len() - skipped.len())
    }

    /// Returns the proxy for a broker at `address`, opening or updating it as needed. Returns `None` if no
    /// proxy can be opened.
    pub(super) fn proxy(self: &Arc<Self>, name: &str, id: i64, address: &str) -> Option<Arc<BrokerProxy>> {
        let mut state = self.proxies.state.lock();
        let broker = (name.to_owned(), id);
        if let Some(proxy) = state.proxies.get(&broker) {
            // The lock on the state keeps others from changing the address in between.
            if *proxy.address.borrow() != address {
                proxy.address.send_replace(address.to_owned());
                info!(broker = name, id, address, "broker address changed");
            }
            return Some(Arc::clone(proxy));
        }
        if state.proxies.len() >= MAX_PROXIES {
            return None;
        }
        let opened = self.proxies.bind_next(&mut state).and_then(|SocketPair { socket, vip_socket }| {
            let local = socket.local_addr()?;
            Ok((local, TcpListener::from_std(socket)?, TcpListener::from_std(vip_socket)?))
        });
        let log = |error: &_| error!(broker = name, id, %error, "cannot open a proxy address for the broker");
        let (local, socket, vip_socket) = opened.inspect_err(log).ok()?;
        info!(broker = name, id, address, at = %local, "broker discovered");
        let proxy = Arc::new(BrokerProxy {
            broker: broker.clone(),
            local,
            address: watch::Sender::new(address.to_owned()),
            session: Mutex::default(),
            closed: self.stop.child_token(),
        });
        state.proxies.insert(broker, Arc::clone(&proxy));
        for listener in [socket, vip_socket] {
            self.tasks.spawn(Arc::clone(self).accept(listener, Target::Broker(Arc::clone(&proxy))));
        }
        self.tasks.spawn(Arc::clone(self).maintain_session(Arc::clone(&proxy)));
        Some(proxy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_expires_after_unlisted_timeout() {
        let [one, other] = ["one", "other"].map(|name| (name.to_owned(), 0));
        let proxy = |broker: &BrokerKey| BrokerProxy {
            broker: broker.clone(),
            local: SocketAddr::from(([127, 0, 0, 1], 1)),
            address: watch::Sender::new(String::new()),
            session: Mutex::default(),
            closed: CancellationToken::new(),
        };
        let proxies = [&one, &other].map(|broker| (broker.clone(), Arc::new(proxy(broker)))).into();
        let mut state = State { proxies, unlisted_since: BTreeMap::new(), first: None, slots_tried: 0 };
        let start = Instant::now();
        let mut check = |listed: &[&BrokerKey], after: Duration, gone: &[&BrokerKey]| {
            let listed = listed.iter().map(|broker| (*broker).clone()).collect();
            let found = state.expired_brokers(&listed, start + after);
            assert_eq!(found.iter().collect::<Vec<_>>(), gone, "{after:?}");
        };
        check(&[&one], Duration::ZERO, &[]);
        check(&[&one, &other], UNLISTED_TIMEOUT / 2, &[]);
        check(&[&one], UNLISTED_TIMEOUT, &[]);
        check(&[&one], UNLISTED_TIMEOUT * 2 - Duration::from_secs(1), &[]);
        check(&[&one], UNLISTED_TIMEOUT * 2, &[&other]);
    }
}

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
use super::relay::Counterpart;
use super::remote::Remote;

/// Interval between broker list queries to the name server. RocketMQ: `pollNameServerInterval`.
const LOOK: Duration = Duration::from_secs(30);

/// Retry interval when the name server did not respond or listed no brokers, or a broker is unreachable.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Timeout for a name server request.
const PATIENCE: Duration = Duration::from_secs(5);

/// Maximum number of proxies. Each uses two ports.
const MAX_DOORS: usize = 256;

/// A proxy is closed once its broker has been unreachable and unlisted by the name server for this long.
const UNLISTED: Duration = Duration::from_secs(10 * 60);

/// Distance between the ports of consecutive proxies.
const STEP: u16 = 4;

/// Maximum number of attempts to find a free pair of ports.
const TRIES: usize = 100;

/// Broker name and broker ID, independent of the address. ID 0 is the master.
type Broker = (String, i64);

/// The listening sockets of a proxy.
struct Pair {
    socket: Socket,
    /// Listens on the main port minus two.
    second: Socket,
}

/// The listening sockets that are bound before any broker is discovered.
pub struct Listeners {
    name_server: Option<Socket>,
    first: Pair,
    /// The configured address of the first proxy. Port 0 selects a free port.
    asked: SocketAddr,
}

/// The proxies of all brokers.
pub(super) struct Doors {
    asked: SocketAddr,
    /// Notified when a broker is unreachable, since its address may have changed.
    pub(super) away: Notify,
    /// Locked only briefly.
    state: Mutex<State>,
}

struct State {
    doors: BTreeMap<Broker, Arc<Door>>,
    /// The time since which each broker has been both unreachable and unlisted.
    unlisted: BTreeMap<Broker, Instant>,
    /// The sockets of the first proxy, until they are assigned to a broker.
    first: Option<Pair>,
    /// Number of port slots after the first that have been tried.
    tried: u16,
}

/// Proxy for one broker.
pub(super) struct Door {
    pub(super) broker: Broker,
    /// The address that clients connect to.
    pub(super) local: SocketAddr,
    /// The broker's current address.
    pub(super) address: watch::Sender<String>,
    /// weir's own connection to the broker, if any. Locked only briefly.
    kept: Mutex<Weak<Remote>>,
    /// Cancelled when the proxy stops accepting connections.
    pub(super) closed: CancellationToken,
}

impl Door {
    pub(super) fn broker_address(&self) -> String {
        self.address.borrow().clone()
    }

    /// Returns weir's own connection to the broker, if it is open.
    pub(super) fn remote(&self) -> Option<Arc<Remote>> {
        self.kept.lock().upgrade().filter(|remote| !remote.has_ended())
    }

    pub(super) fn is_kept_by(&self, remote: &Arc<Remote>) {
        *self.kept.lock() = Arc::downgrade(remote);
    }
}

impl Pair {
    fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::bind(address)?;
        let port = socket.local_addr()?.port().checked_sub(2).ok_or(io::ErrorKind::AddrNotAvailable)?;
        let second = Socket::bind(SocketAddr::new(address.ip(), port))?;
        socket.set_nonblocking(true)?;
        second.set_nonblocking(true)?;
        Ok(Self { socket, second })
    }

    /// Binds a pair of ports. With port 0, retries until both ports of a pair are free.
    fn find(address: SocketAddr) -> io::Result<Self> {
        let tries = if address.port() == 0 { TRIES } else { 1 };
        let mut found = Self::bind(address);
        for _ in 1..tries {
            if found.is_ok() {
                break;
            }
            found = Self::bind(address);
        }
        found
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
        let asked = resolved(first).await.map_err(|error| (first.to_owned(), error))?;
        let first = Pair::find(asked).map_err(|error| (first.to_owned(), error))?;
        Ok(Self { name_server, first, asked })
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
        name_server.is_none_or(|address| address.ip().is_loopback()) && self.asked.ip().is_loopback()
    }

    pub(super) fn split(self) -> (Option<Socket>, Doors) {
        let state =
            State { doors: BTreeMap::new(), unlisted: BTreeMap::new(), first: Some(self.first), tried: 0 };
        (self.name_server, Doors { asked: self.asked, away: Notify::new(), state: Mutex::new(state) })
    }
}

impl Doors {
    /// Binds the sockets of the next proxy.
    fn next(&self, state: &mut State) -> io::Result<Pair> {
        if let Some(first) = state.first.take() {
            return Ok(first);
        }
        if self.asked.port() == 0 {
            return Pair::find(self.asked);
        }
        loop {
            state.tried += 1;
            let port = self.asked.port().checked_add(state.tried * STEP);
            let port = port.filter(|_| usize::from(state.tried) <= 2 * MAX_DOORS);
            let port = port
                .ok_or_else(|| io::Error::new(io::ErrorKind::AddrInUse, "no free port for a broker proxy"))?;
            // Another process may be using the port.
            if let Ok(pair) = Pair::find(SocketAddr::new(self.asked.ip(), port)) {
                return Ok(pair);
            }
        }
    }

    /// Closes the proxies of brokers that have been unreachable and not `listed` for [`UNLISTED_TIMEOUT`].
    fn close(&self, listed: &BTreeSet<Broker>) {
        let mut state = self.state.lock();
        for broker in state.long_unlisted(listed, Instant::now()) {
            if let Some(door) = state.doors.remove(&broker) {
                info!(broker = broker.0, id = broker.1, at = %door.local, "broker removed; releasing its proxy address");
                door.closed.cancel();
            }
            // Restart the port search, so that the released ports are reused.
            state.tried = 0;
        }
    }
}

impl State {
    /// Records which brokers are unreachable and not `listed`, and returns those that have been so for
    /// [`UNLISTED_TIMEOUT`]. A reachable broker is never returned, because another name server may list it.
    fn long_unlisted(&mut self, listed: &BTreeSet<Broker>, now: Instant) -> Vec<Broker> {
        let is_gone = |broker: &Broker, door: &Door| !listed.contains(broker) && door.remote().is_none();
        let unlisted = self.doors.iter().filter(|(broker, door)| is_gone(broker, door));
        let since = |broker: &Broker| self.unlisted.get(broker).copied().unwrap_or(now);
        self.unlisted = unlisted.map(|(broker, _)| (broker.clone(), since(broker))).collect();
        let long = self.unlisted.iter().filter(|(_, since)| now.duration_since(**since) >= UNLISTED);
        long.map(|(broker, _)| broker.clone()).collect()
    }
}

impl Gateway {
    /// Polls the name server for brokers and opens a proxy for each.
    pub(super) async fn look_for_brokers(self: &Arc<Self>) {
        let mut failing = false;
        loop {
            let found = self.brokers().await;
            if let Err(reason) = &found
                && !failing
            {
                warn!(
                    name_servers = self.options.name_servers.join(";"),
                    reason, "cannot get the broker list from the name server"
                );
            }
            failing = found.is_err();
            tokio::time::sleep(LOOK_AGAIN).await;
            if found.is_ok_and(|n| n > 0) {
                tokio::select! {
                    () = tokio::time::sleep(LOOK) => {}
                    () = self.doors.away.notified() => {}
                }
            }
        }
    }

    /// Queries the broker list and updates the proxies. Returns the number of listed brokers that have a
    /// proxy.
    async fn brokers(self: &Arc<Self>) -> Result<usize, String> {
        let own = self.name_server().await.map_err(|error| error.to_string())?;
        let asked =
            own.remote.request(RequestCode::GetBrokerClusterInfo, Fields::new(), Bytes::new(), PATIENCE);
        let response = asked.await.map_err(|unanswered| unanswered.to_string())?;
        if response.frame.code != ResponseCode::Success.number() {
            return Err(response.frame.remark.unwrap_or_default());
        }
        let info: ClusterInfo = from_body(&response.frame.body).map_err(|error| error.to_string())?;
        let (mut listed, mut left_out) = (BTreeSet::new(), Vec::new());
        for (name, broker) in info.broker_addr_table {
            for (id, address) in broker.broker_addrs {
                if self.door(&name, id, &address).is_none() {
                    left_out.push(address);
                }
                listed.insert((name.clone(), id));
            }
        }
        if let Some(first) = left_out.first() {
            let n = left_out.len();
            error!(n, first, max = MAX_DOORS, "skipping brokers for which no proxy address is available");
        }
        self.doors.close(&listed);
        Ok(listed.len() - left_out.len())
    }

    /// Returns the proxy for a broker at `address`, opening or updating it as needed. Returns `None` if no
    /// proxy can be opened.
    pub(super) fn door(self: &Arc<Self>, name: &str, id: i64, address: &str) -> Option<Arc<Door>> {
        let mut state = self.doors.state.lock();
        let broker = (name.to_owned(), id);
        if let Some(door) = state.doors.get(&broker) {
            let moved = door.address.send_if_modified(|known| {
                let moves = known != address;
                if moves {
                    address.clone_into(known);
                }
                moves
            });
            if moved {
                info!(broker = name, id, address, "broker address changed");
            }
            return Some(Arc::clone(door));
        }
        if state.doors.len() >= MAX_DOORS {
            return None;
        }
        let opened = self.doors.next(&mut state).and_then(|Pair { socket, second }| {
            let local = socket.local_addr()?;
            Ok((local, TcpListener::from_std(socket)?, TcpListener::from_std(second)?))
        });
        let (local, socket, second) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                error!(broker = name, id, %error, "cannot open a proxy address for the broker");
                return None;
            }
        };
        info!(broker = name, id, address, at = %local, "broker discovered");
        let door = Arc::new(Door {
            broker: broker.clone(),
            local,
            address: watch::Sender::new(address.to_owned()),
            kept: Mutex::default(),
            closed: self.stop.child_token(),
        });
        state.doors.insert(broker, Arc::clone(&door));
        for listener in [socket, second] {
            self.tasks.spawn(Arc::clone(self).accept(listener, Counterpart::Broker(Arc::clone(&door))));
        }
        self.tasks.spawn(Arc::clone(self).keep(Arc::clone(&door)));
        Some(door)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_expires_after_unlisted_timeout() {
        let [one, other] = ["one", "other"].map(|name| (name.to_owned(), 0));
        let door = |broker: &Broker| Door {
            broker: broker.clone(),
            local: SocketAddr::from(([127, 0, 0, 1], 1)),
            address: watch::Sender::new(String::new()),
            kept: Mutex::default(),
            closed: CancellationToken::new(),
        };
        let doors = [&one, &other].map(|broker| (broker.clone(), Arc::new(door(broker)))).into();
        let mut state = State { doors, unlisted: BTreeMap::new(), first: None, tried: 0 };
        let start = Instant::now();
        let mut check = |listed: &[&Broker], after: Duration, gone: &[&Broker]| {
            let listed = listed.iter().map(|broker| (*broker).clone()).collect();
            let found = state.long_unlisted(&listed, start + after);
            assert_eq!(found.iter().collect::<Vec<_>>(), gone, "{after:?}");
        };
        check(&[&one], Duration::ZERO, &[]);
        check(&[&one, &other], UNLISTED / 2, &[]);
        check(&[&one], UNLISTED, &[]);
        check(&[&one], UNLISTED * 2 - Duration::from_secs(1), &[]);
        check(&[&one], UNLISTED * 2, &[&other]);
    }
}

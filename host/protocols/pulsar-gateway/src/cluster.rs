//! The cluster behind the gateway: its addresses, and connections to its brokers.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `allow_list`, `probe` | Which brokers may be reached, and whether one answers |
//! | `alias` | The names that clients get for brokers |
//! | `credentials` | What brokers are told about the gateway and its clients |
//! | `side_connection`, `side_producer`, `reader`, `rest`, `lookup`, `schema_lookups`, `schemas` | The gateway's own requests |
//! | `policies`, `broker_settings`, `index_acks` | The settings and policies that matter |

mod alias;
pub(crate) mod allow_list;
pub(crate) mod broker_settings;
pub(crate) mod credentials;
pub(crate) mod index_acks;
pub(crate) mod lookup;
pub(crate) mod policies;
pub(crate) mod probe;
pub(crate) mod reader;
pub(crate) mod rest;
mod retention;
pub(crate) mod schema_lookups;
pub(crate) mod schema_reuse;
mod schema_watch;
pub(crate) mod schemas;
pub(crate) mod side_connection;
pub(crate) mod side_producer;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use weir_model::GatewayBroker;
use weir_net::Socket;
use weir_net::tls::ClientTls;
use weir_pulsar_common::RequestError;

use self::allow_list::{AddressError, AllowList, is_name, split_port};
use self::credentials::{Credentials, OwnIdentity, Presenter};
use self::rest::{AdminUrl, Rest};

/// Time allowed for a TCP connection to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Time allowed for the TLS handshake with a broker.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

const PLAIN_SCHEME: &str = "pulsar://";
const TLS_SCHEME: &str = "pulsar+ssl://";

/// Number of brokers in the status at which those without a connection are forgotten.
const MAX_KNOWN_BROKERS: usize = 1000;

/// How a gateway reaches its cluster.
pub struct ClusterAccess {
    /// `gateway.pulsar-service-url`.
    pub service_url: ServiceUrl,
    /// `gateway.pulsar-admin-url`.
    pub admin_url: Option<AdminUrl>,
    /// `gateway.pulsar-allowed-brokers`.
    pub allowed_brokers: AllowList,
    /// `gateway.pulsar-listener-name`.
    pub listener_name: Option<String>,
    /// The gateway's own credentials.
    pub identity: OwnIdentity,
    /// `gateway.tls-*`.
    pub tls: ClusterTls,
}

/// A service URL: `pulsar://host:port` or `pulsar+ssl://host:port`, with further addresses after commas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceUrl {
    addresses: Vec<String>,
    is_tls: bool,
}

impl FromStr for ServiceUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected pulsar://host:port or pulsar+ssl://host:port, with further host:port pairs after commas";
        let is_tls = text.starts_with(TLS_SCHEME);
        let address = |text: &str| {
            let (host, port) = split_port(text.trim())?;
            let port = port.unwrap_or(if is_tls { 6651 } else { 6650 });
            match host.parse::<IpAddr>() {
                Ok(ip) => Some(SocketAddr::new(ip, port).to_string()),
                Err(_) => is_name(host).then(|| format!("{host}:{port}")),
            }
        };
        let addresses = without_scheme(text).ok_or(EXPECTED)?.split(',').map(address);
        Ok(Self { addresses: addresses.collect::<Option<_>>().ok_or(EXPECTED)?, is_tls })
    }
}

impl ServiceUrl {
    /// Returns each `host:port`. There is at least one.
    pub(super) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Takes the plain and the TLS URL of a broker, and returns the `host:port` that the gateway must use.
    pub(super) fn broker<'u>(&self, plain: &'u str, tls: &'u str) -> Result<&'u str, RequestError> {
        let (url, scheme) = if self.is_tls { (tls, TLS_SCHEME) } else { (plain, PLAIN_SCHEME) };
        without_scheme(url).ok_or_else(|| {
            unavailable(format!(
                "a broker has no {scheme} address, which gateway.pulsar-service-url requires"
            ))
        })
    }

    /// Makes both URLs of a broker name the [`alias`] of the address that the gateway uses, or removes them if there is none.
    /// A client reads the URL for its own protocol, and passes that address back to the gateway.
    pub(super) fn align(&self, plain: &mut Option<String>, tls: &mut Option<String>) {
        let broker = self.broker(plain.as_deref().unwrap_or_default(), tls.as_deref().unwrap_or_default());
        let broker = broker.ok().map(alias::encode);
        (*plain, *tls) =
            broker.map(|at| (format!("{PLAIN_SCHEME}{at}"), format!("{TLS_SCHEME}{at}"))).unzip();
    }
}

/// Returns the broker that a client has named. A client that was set up with its address names that.
pub(super) fn named_by_client(target: &str) -> String {
    alias::decode(without_scheme(target).unwrap_or(target)).unwrap_or_else(|| target.to_owned())
}

fn without_scheme(url: &str) -> Option<&str> {
    Some(url.strip_prefix(PLAIN_SCHEME).or(url.strip_prefix(TLS_SCHEME))?.trim_end_matches('/'))
}

/// The TLS settings for connections to the cluster.
#[derive(Clone)]
pub struct ClusterTls {
    /// With `gateway.tls-cert-file`, for connections that have the gateway's identity.
    pub own: ClientTls,
    /// Without a certificate, for those that have a client's. It must not share sessions with `own`, because a
    /// resumed session keeps its certificate.
    pub anonymous: ClientTls,
}

/// A Pulsar cluster.
pub(super) struct Cluster {
    /// The operator chose these addresses, so the allow list does not apply to them.
    pub(super) url: ServiceUrl,
    next_seed: AtomicUsize,
    pub(super) allowed: AllowList,
    pub(super) identity: OwnIdentity,
    pub(super) tls: ClusterTls,
    /// `gateway.pulsar-listener-name`.
    pub(super) listener_name: Option<String>,
    /// Set once the service URL is known not to be that of a Pulsar Proxy.
    pub(super) is_direct: AtomicBool,
    /// Each open connection to a broker holds a clone of its value.
    brokers: Mutex<BTreeMap<SocketAddr, Arc<()>>>,
}

/// A connection to a broker.
pub(super) struct BrokerSocket {
    pub(super) socket: Socket,
    pub(super) address: SocketAddr,
    _counted: Arc<()>,
}

impl ClusterAccess {
    /// Creates the clients for the brokers and for the admin API. Neither connects until it is used.
    pub(crate) fn into_clients(self) -> (Arc<Cluster>, Rest) {
        let cluster = Arc::new(Cluster {
            url: self.service_url,
            next_seed: AtomicUsize::new(0),
            allowed: self.allowed_brokers,
            identity: self.identity,
            tls: self.tls,
            listener_name: self.listener_name,
            is_direct: AtomicBool::new(false),
            brokers: Mutex::default(),
        });
        (Arc::clone(&cluster), Rest::new(cluster, self.admin_url))
    }
}

impl Cluster {
    /// Connects to a broker that a client or a lookup has named, as `host:port` or as a URL, if it is allowed.
    pub(super) async fn connect_to(
        &self,
        broker: &str,
        presenter: Presenter,
    ) -> Result<BrokerSocket, RequestError> {
        let broker = without_scheme(broker).unwrap_or(broker);
        let connected = self.connect(broker, self.allowed.resolve(broker).await?, presenter).await;
        connected.map_err(|cause| unavailable(format!("cannot connect to the broker {broker}: {cause}")))
    }

    /// Connects to one of the addresses of the service URL, taking them in turn.
    pub(super) async fn connect_to_any(&self, presenter: Presenter) -> Result<BrokerSocket, RequestError> {
        let seeds = &self.url.addresses;
        let first = self.next_seed.fetch_add(1, Ordering::Relaxed) % seeds.len();
        let mut causes = Vec::new();
        for seed in seeds[first..].iter().chain(&seeds[..first]) {
            let connect = async {
                let addresses = tokio::net::lookup_host(seed).await?.collect();
                self.connect(seed, addresses, presenter).await
            };
            match connect.await {
                Ok(socket) => return Ok(socket),
                Err(cause) => causes.push(format!("{seed}: {cause}")),
            }
        }
        Err(unavailable(format!(
            "cannot reach the Pulsar cluster (gateway.pulsar-service-url): {}",
            causes.join("; ")
        )))
    }

    /// Connects to `broker`, a `host:port` that resolves to `addresses`. Its certificate must be valid for the host.
    pub(super) async fn connect(
        &self,
        broker: &str,
        addresses: Vec<SocketAddr>,
        presenter: Presenter,
    ) -> io::Result<BrokerSocket> {
        let (tcp, address) = connect_to_first(addresses).await?;
        tcp.set_nodelay(true)?;
        let socket = if self.url.is_tls {
            let tls = match presenter {
                Presenter::Gateway => &self.tls.own,
                Presenter::Client => &self.tls.anonymous,
            };
            let host = split_port(broker).map_or(broker, |(host, _)| host);
            let handshake = async { timeout(HANDSHAKE_TIMEOUT, tls.connect(host, tcp)).await? };
            handshake.await.map_err(|cause| io::Error::other(format!("TLS handshake failed: {cause}")))?
        } else {
            tcp.into()
        };
        let mut brokers = self.brokers.lock();
        if brokers.len() >= MAX_KNOWN_BROKERS {
            brokers.retain(|_, connections| Arc::strong_count(connections) > 1);
        }
        Ok(BrokerSocket { socket, address, _counted: Arc::clone(brokers.entry(address).or_default()) })
    }

    /// Returns the brokers that the gateway has connected to.
    pub(super) fn brokers(&self) -> Vec<GatewayBroker> {
        let broker = |(address, connections): (&SocketAddr, &Arc<()>)| GatewayBroker {
            address: address.to_string(),
            connections: Arc::strong_count(connections) as u64 - 1,
        };
        self.brokers.lock().iter().map(broker).collect()
    }

    /// Returns the credentials for connections that the gateway makes on its own behalf.
    pub(super) async fn own_credentials(&self) -> Result<Credentials, RequestError> {
        self.identity.credentials(self.url.is_tls).await
    }
}

async fn connect_to_first(addresses: Vec<SocketAddr>) -> io::Result<(TcpStream, SocketAddr)> {
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        let connect = async { timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await? };
        match connect.await {
            Ok(tcp) => return Ok((tcp, address)),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Returns an error that clients retry.
pub(super) fn unavailable(text: impl Into<String>) -> RequestError {
    RequestError::temporary(text)
}

/// Waits for work on the cluster until a deadline.
pub(super) async fn until<T>(
    deadline: Instant,
    work: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    timeout_at(deadline, work).await.map_err(|_elapsed| unavailable("the cluster did not answer in time"))?
}

impl From<AddressError> for RequestError {
    fn from(error: AddressError) -> Self {
        // Clients name only the brokers that lookups have given them, and a topic can move on.
        unavailable(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_service_urls() {
        let parsed: ServiceUrl = "pulsar://a,b.example:1,[::1]/".parse().unwrap();
        assert_eq!(parsed.addresses, ["a:6650", "b.example:1", "[::1]:6650"]);
        assert_eq!("pulsar+ssl://a,b:1".parse::<ServiceUrl>().unwrap().addresses, ["a:6651", "b:1"]);
        for text in ["a:6650", "http://a:8080", "pulsar://", "pulsar://a,", "pulsar://a:x", "pulsar+ssl://"] {
            assert!(text.parse::<ServiceUrl>().is_err(), "{text}");
        }
    }

    #[test]
    fn both_urls_of_a_broker_name_the_address_that_the_gateway_uses() {
        for (service_url, tls_url, expected) in [
            ("pulsar://a", Some("pulsar+ssl://b:2"), Some("b:1")),
            ("pulsar://a", None, Some("b:1")),
            ("pulsar+ssl://a", Some("pulsar+ssl://b:2"), Some("b:2")),
            ("pulsar+ssl://a", None, None),
        ] {
            let (mut plain, mut tls) = (Some("pulsar://b:1".to_owned()), tls_url.map(str::to_owned));
            service_url.parse::<ServiceUrl>().unwrap().align(&mut plain, &mut tls);
            let expected = expected.map(alias::encode);
            assert_eq!(plain, expected.as_ref().map(|at| format!("pulsar://{at}")), "{service_url}");
            assert_eq!(tls, expected.map(|at| format!("pulsar+ssl://{at}")), "{service_url}");
        }
    }
}

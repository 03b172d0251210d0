//! The Pulsar client: connection pool, topic lookup and metadata requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use weir_wire::pulsar::Command;
use weir_wire::pulsar::command::{
    CommandGetTopicsOfNamespace, CommandLookupTopic, CommandLookupTopicResponse,
    CommandPartitionedTopicMetadata, KeyValue, LookupType, MetadataLookupType, TopicsMode,
};

use crate::admin::is_host_and_port;
use crate::connection::{ConnectOptions, Connection};
use crate::error::Error;
use crate::security::{Security, TokenSource, certificate_refusal};

/// Connection options for a [`Client`].
#[derive(Clone)]
pub struct ClientOptions {
    /// The authentication token, if the server requires one. A token in [`Security`] takes precedence.
    /// Default: none.
    pub token: Option<String>,
    /// The timeout for connecting and for each request. Default: 30 s.
    pub timeout: Duration,
    /// The idle time after which the client pings the server. It closes the connection after twice this time
    /// without data. Default: 30 s, as in other Pulsar clients.
    pub keep_alive: Duration,
    /// The interval at which producers and consumers check partitioned topics for new partitions. Default: 60
    /// s, as in other Pulsar clients.
    pub partitions_period: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        let thirty_seconds = Duration::from_secs(30);
        let partitions_period = Duration::from_secs(60);
        Self { token: None, timeout: thirty_seconds, keep_alive: thirty_seconds, partitions_period }
    }
}

impl std::fmt::Debug for ClientOptions {
    /// Omits the token, because debug output may end up in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientOptions")
            .field("timeout", &self.timeout)
            .field("keep_alive", &self.keep_alive)
            .field("partitions_period", &self.partitions_period)
            .finish_non_exhaustive()
    }
}

/// A client of one cluster. Clones share its connections, one per server.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    options: ClientOptions,
    security: Security,
    /// Set if the service URL asks for TLS. Every connection then uses it, whatever a lookup returns.
    tls: Option<Arc<ClientConfig>>,
    service: String,
    /// One connection per server that serves a topic in use. A closed connection is replaced on its next use.
    connections: Mutex<HashMap<Target, Connection>>,
    /// The next producer or consumer id. Ids are unique across all connections.
    next_id: AtomicU64,
}

/// The destination of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Target {
    /// Host and port.
    address: String,
    /// The broker to reach through the proxy at the service address, if brokers are not directly reachable.
    proxy_to: Option<String>,
}

/// The topic list of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicList {
    /// The full topic names. Each partition is listed separately.
    pub topics: Vec<String>,
    /// Whether the server applied the pattern. If not, `topics` holds all topics and the caller must apply
    /// it.
    pub filtered: bool,
    /// The hash of the list, to pass with the next request.
    pub hash: Option<String>,
    /// False if the list still has the hash that was passed. `topics` is then empty.
    pub changed: bool,
}

/// Maximum number of lookup redirects. More than this indicates a loop.
const MAX_REDIRECTS: u32 = 20;

const PLAIN_SCHEME: &str = "pulsar://";
const TLS_SCHEME: &str = "pulsar+ssl://";

impl Client {
    /// Connects to a service URL, `pulsar://host:port`, `pulsar+ssl://host:port` or `host:port`. Several hosts
    /// can be given, separated by commas.
    ///
    /// # Errors
    /// Fails if the URL is invalid or none of its hosts accepts the connection.
    pub async fn connect(service_url: &str, options: ClientOptions) -> Result<Self, Error> {
        Self::connect_with(service_url, options, Security::default()).await
    }

    /// Like [`connect`](Self::connect), with TLS settings and credentials.
    ///
    /// # Errors
    /// Fails if the URL is invalid or none of its hosts accepts the connection.
    pub async fn connect_with(
        service_url: &str,
        options: ClientOptions,
        mut security: Security,
    ) -> Result<Self, Error> {
        let hosts = hosts(service_url)?;
        let tls = service_url.starts_with(TLS_SCHEME).then(|| Arc::new(security.tls_config()));
        security.token = security.token.or_else(|| options.token.clone().map(TokenSource::Fixed));
        let mut last_error = Error::Url { url: service_url.to_owned(), reason: "it has no host" };
        for service in hosts {
            let client = Self {
                inner: Arc::new(Inner {
                    options: options.clone(),
                    security: security.clone(),
                    tls: tls.clone(),
                    service,
                    connections: Mutex::default(),
                    next_id: AtomicU64::new(0),
                }),
            };
            match client.service().await {
                Ok(_) => return Ok(client),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Returns the names of a topic's partitions (`…-partition-0` and so on), or the topic's own name if it
    /// is not partitioned. With `create`, the server may auto-create a missing topic.
    ///
    /// # Errors
    /// Fails if the server rejects the request.
    pub async fn partitions(&self, topic: &str, create: bool) -> Result<Vec<String>, Error> {
        let service = self.service().await?;
        let response = service
            .request(|request_id| CommandPartitionedTopicMetadata {
                topic: topic.to_owned(),
                request_id,
                metadata_auto_creation_enabled: Some(create),
                ..Default::default()
            })
            .await?;
        let Command::PartitionedTopicMetadataResponse(response) = response else {
            return Err(Error::Answer { request: "PARTITIONED_METADATA", answer: response.name() });
        };
        // A missing field means failure. The getter would hide that, because its default of zero means
        // success.
        let succeeded = response.response == Some(MetadataLookupType::Success.into());
        if !succeeded || response.error.is_some() {
            return Err(Error::Server {
                request: "PARTITIONED_METADATA",
                error: response.error(),
                message: response.message.unwrap_or_else(|| topic.to_owned()),
            });
        }
        Ok(match response.partitions() {
            0 => vec![topic.to_owned()],
            number => (0..number).map(|partition| format!("{topic}-partition-{partition}")).collect(),
        })
    }

    /// Lists the topics of the namespace `tenant/name` through the server's lister (PIP-452).
    ///
    /// The server applies `pattern` if it can; see [`TopicList::filtered`]. `hash` is the hash of a list that
    /// the caller already has.
    ///
    /// # Errors
    /// Fails if the server rejects the request or its lister fails. A partial list is never returned.
    pub async fn topics_of_namespace(
        &self,
        namespace: &str,
        mode: TopicsMode,
        pattern: Option<&str>,
        properties: &[(String, String)],
        hash: Option<&str>,
    ) -> Result<TopicList, Error> {
        let service = self.service().await?;
        let response = service
            .request(|request_id| CommandGetTopicsOfNamespace {
                request_id,
                namespace: namespace.to_owned(),
                mode: Some(mode.into()),
                topics_pattern: pattern.map(str::to_owned),
                topics_hash: hash.map(str::to_owned),
                properties: pairs(properties),
            })
            .await?;
        match response {
            Command::GetTopicsOfNamespaceResponse(response) => Ok(TopicList {
                filtered: response.filtered(),
                changed: response.changed(),
                topics: response.topics,
                hash: response.topics_hash,
            }),
            other => Err(Error::Answer { request: "GET_TOPICS_OF_NAMESPACE", answer: other.name() }),
        }
    }

    /// Returns a connection to the server that serves `topic`, which must be a non-partitioned topic or a
    /// single partition.
    ///
    /// # Errors
    /// Fails if the lookup fails or the server is unreachable.
    pub(crate) async fn connection_for(&self, topic: &str) -> Result<Connection, Error> {
        let mut lookup_connection = self.service().await?;
        let mut authoritative = false;
        for _ in 0..MAX_REDIRECTS {
            let response = lookup(&lookup_connection, topic, authoritative).await?;
            let (scheme, url) = match self.inner.tls {
                Some(_) => (TLS_SCHEME, response.broker_service_url_tls()),
                None => (PLAIN_SCHEME, response.broker_service_url()),
            };
            if url.is_empty() {
                return Err(Error::NoListener { topic: topic.to_owned(), scheme });
            }
            let broker = hosts(url)?.remove(0);
            let target = if response.proxy_through_service_url() {
                Target { address: self.inner.service.clone(), proxy_to: Some(broker) }
            } else {
                Target { address: broker, proxy_to: None }
            };
            let connection = self.connection(target).await?;
            if response.response == Some(LookupType::Connect.into()) {
                return Ok(connection);
            }
            authoritative = response.authoritative();
            lookup_connection = connection;
        }
        Err(Error::Redirects { topic: topic.to_owned(), redirects: MAX_REDIRECTS })
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.inner.next_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.inner.options.timeout
    }

    pub(crate) fn partitions_period(&self) -> Duration {
        self.inner.options.partitions_period
    }

    /// Returns the connection to the service address.
    pub(crate) async fn service(&self) -> Result<Connection, Error> {
        self.connection(Target { address: self.inner.service.clone(), proxy_to: None }).await
    }

    /// Returns the connection to `target`, opening a new one if there is no open one.
    async fn connection(&self, target: Target) -> Result<Connection, Error> {
        let open = self.inner.connections.lock().get(&target).filter(|open| !open.is_closed()).cloned();
        if let Some(open) = open {
            return Ok(open);
        }
        let opened = self.open(&target).await?;
        // Two tasks may have connected concurrently. Keep the first connection and drop the other.
        let mut connections = self.inner.connections.lock();
        if let Some(first) = connections.get(&target).filter(|open| !open.is_closed()) {
            return Ok(first.clone());
        }
        connections.insert(target, opened.clone());
        Ok(opened)
    }

    async fn open(&self, target: &Target) -> Result<Connection, Error> {
        let Inner { options, security, tls, .. } = &*self.inner;
        let failed = |source| Error::Connect { address: target.address.clone(), source: Arc::new(source) };
        let Ok(connected) = timeout(options.timeout, TcpStream::connect(&target.address)).await else {
            return Err(failed(std::io::ErrorKind::TimedOut.into()));
        };
        let stream = connected.map_err(failed)?;
        // Requests are small, and the caller waits for each response.
        stream.set_nodelay(true).map_err(failed)?;
        let hello = ConnectOptions {
            token: security.token.clone(),
            has_certificate: tls.is_some() && security.has_certificate(),
            proxy_to: target.proxy_to.clone(),
            timeout: options.timeout,
            keep_alive: options.keep_alive,
        };
        let Some(tls) = tls else { return Connection::open(stream, hello).await };
        let handshake = TlsConnector::from(tls.clone()).connect(server_name(&target.address)?, stream);
        let secured = timeout(options.timeout, handshake).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let stream = secured.map_err(|error| match certificate_refusal(&error) {
            Some(reason) => Error::Certificate(reason),
            None => failed(std::io::Error::new(
                error.kind(),
                format!("no TLS handshake ({error}); is this the server's {TLS_SCHEME} port?"),
            )),
        })?;
        Connection::open(stream, hello).await
    }
}

/// Returns the name that the certificate of `host:port` must have.
fn server_name(address: &str) -> Result<ServerName<'static>, Error> {
    let host = address.rsplit_once(':').map_or(address, |(host, _port)| host).trim_matches(['[', ']']);
    ServerName::try_from(host.to_owned()).map_err(|_invalid| Error::Url {
        url: format!("{TLS_SCHEME}{address}"),
        reason: "the host is neither a DNS name nor an IP address",
    })
}

async fn lookup(
    connection: &Connection,
    topic: &str,
    authoritative: bool,
) -> Result<CommandLookupTopicResponse, Error> {
    let response = connection
        .request(|request_id| CommandLookupTopic {
            topic: topic.to_owned(),
            request_id,
            authoritative: Some(authoritative),
            ..Default::default()
        })
        .await?;
    let Command::LookupTopicResponse(response) = response else {
        return Err(Error::Answer { request: "LOOKUP", answer: response.name() });
    };
    let found = [LookupType::Connect, LookupType::Redirect].map(|found| Some(i32::from(found)));
    if !found.contains(&response.response) {
        return Err(Error::Server {
            request: "LOOKUP",
            error: response.error(),
            message: response.message.unwrap_or_else(|| topic.to_owned()),
        });
    }
    Ok(response)
}

/// Converts properties to their wire format.
pub(crate) fn pairs(properties: &[(String, String)]) -> Vec<KeyValue> {
    properties.iter().map(|(name, value)| KeyValue::new(name, value)).collect()
}

/// Returns the partition index in a topic name, or −1 if there is none.
pub(crate) fn partition_of(topic: &str) -> i32 {
    topic.rsplit_once("-partition-").and_then(|(_, number)| number.parse().ok()).unwrap_or(-1)
}

/// Parses a service URL into at least one `host:port`.
fn hosts(url: &str) -> Result<Vec<String>, Error> {
    let invalid = |reason| Error::Url { url: url.to_owned(), reason };
    let malformed = || invalid("expected pulsar://host:port or pulsar+ssl://host:port");
    if url.starts_with("http://") || url.starts_with("https://") {
        return Err(invalid("this is an admin URL; expected pulsar://host:port or pulsar+ssl://host:port"));
    }
    let bare = url.split(',').all(|host| is_host_and_port(host.trim())).then_some(url);
    let (rest, default_port) = match url.strip_prefix(TLS_SCHEME) {
        Some(rest) => (rest, 6651),
        None => (url.strip_prefix(PLAIN_SCHEME).or(bare).ok_or_else(malformed)?, 6650),
    };
    let rest = rest.trim_end_matches('/');
    let hosts: Vec<_> = rest.split(',').map(|host| with_port(host.trim(), default_port)).collect();
    if hosts.iter().any(|host| host.starts_with(':') || host.contains('/')) {
        return Err(malformed());
    }
    Ok(hosts)
}

fn with_port(host: &str, default_port: u16) -> String {
    // Ignore the colons of an IPv6 address, which are inside brackets.
    let after = host.rsplit(']').next().unwrap_or(host);
    if after.contains(':') { host.to_owned() } else { format!("{host}:{default_port}") }
}

#[cfg(test)]
mod tests;

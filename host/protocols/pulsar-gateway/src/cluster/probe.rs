//! The readiness probe. The kernel accepts connections for a stopped process, so only an answer counts.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::select_ok;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use weir_wire::pulsar::command::{Command, CommandPing};
use weir_wire::pulsar::{Decoder, frame};

use super::Cluster;
use super::credentials::Presenter;
use super::side_connection::SideConnection;
use crate::stream::BROKER_LIMITS;

/// Time allowed for an answer. The chart's readiness probe waits five seconds.
const TIMEOUT: Duration = Duration::from_secs(4);

const PROXY_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of addresses of one host name that are tried.
const MAX_ADDRESSES: usize = 8;

/// Returns why no broker of the service URL answers. All are asked at once, so that a frozen one hides no other.
pub(crate) async fn error(cluster: &Cluster) -> Option<String> {
    let ask = async |seed: &str| {
        let answer = timeout(TIMEOUT, ask_seed(cluster, seed)).await;
        let answer = answer.map_err(|_elapsed| io::Error::other(format!("no answer within {TIMEOUT:?}")));
        answer.flatten().map_err(|cause| format!("{seed}: {cause}"))
    };
    let mut asking = Vec::new();
    for seed in cluster.url.addresses() {
        asking.push(Box::pin(ask(seed)));
    }
    if let Err(cause) = select_ok(asking).await {
        return Some(format!("cannot reach the Pulsar cluster (gateway.pulsar-service-url): {cause}"));
    }
    let is_proxy = !cluster.is_direct.load(Ordering::Relaxed)
        && timeout(PROXY_TIMEOUT, is_proxy(cluster)).await == Ok(true);
    is_proxy.then(|| "gateway.pulsar-service-url is that of a Pulsar Proxy, through which the gateway cannot work; name the brokers instead".to_owned())
}

/// Asks to be connected to a port that no proxy allows. A broker ignores that part of the request.
///
/// Source: Pulsar `ProxyConnection.completeConnect` and `BrokerProxyValidator`.
async fn is_proxy(cluster: &Cluster) -> bool {
    let Ok(mut credentials) = cluster.own_credentials().await else { return false };
    let Ok(broker) = cluster.connect_to_any(Presenter::Gateway).await else { return false };
    credentials.connect.proxy_to_broker_url = Some("weir.invalid:0".to_owned());
    let refusal = SideConnection::open(broker, &credentials).await.err();
    // Asking again without valid credentials would only fill the broker's log.
    let is_settled = refusal.as_ref().is_none_or(|error| error.text.to_lowercase().contains("authenticat"));
    cluster.is_direct.store(is_settled, Ordering::Relaxed);
    refusal.is_some_and(|error| error.text.contains("Target broker"))
}

async fn ask_seed(cluster: &Cluster, seed: &str) -> io::Result<()> {
    let addresses = tokio::net::lookup_host(seed).await?.collect();
    ask_any(cluster, seed, addresses, Presenter::Gateway).await
}

/// Waits until one of the addresses of `seed`, a `host:port`, answers.
pub(crate) async fn ask_any(
    cluster: &Cluster,
    seed: &str,
    addresses: Vec<SocketAddr>,
    presenter: Presenter,
) -> io::Result<()> {
    let addresses = addresses.into_iter().take(MAX_ADDRESSES);
    let asking =
        Vec::from_iter(addresses.map(|address| Box::pin(ask_broker(cluster, seed, address, presenter))));
    if asking.is_empty() {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    select_ok(asking).await.map(drop)
}

/// Pulsar answers a PING without credentials, which the gateway may not have. Other servers insist on CONNECT first.
async fn ask_broker(
    cluster: &Cluster,
    seed: &str,
    address: SocketAddr,
    presenter: Presenter,
) -> io::Result<()> {
    if exchange(cluster, seed, address, presenter, CommandPing {}.into()).await.is_ok() {
        return Ok(());
    }
    let credentials = cluster.own_credentials().await.map_err(|error| io::Error::other(error.text))?;
    exchange(cluster, seed, address, presenter, credentials.connect.into()).await
}

/// Sends a command on a new connection, and waits for any frame. A refusal is an answer too.
async fn exchange(
    cluster: &Cluster,
    seed: &str,
    address: SocketAddr,
    presenter: Presenter,
    command: Command,
) -> io::Result<()> {
    let mut broker = cluster.connect(seed, vec![address], presenter).await?;
    let mut buffer = BytesMut::new();
    frame::encode_with_payload(&command, &[], &mut buffer);
    broker.socket.write_all_buf(&mut buffer).await?;
    broker.socket.flush().await?;
    while Decoder::new(BROKER_LIMITS).decode(&mut buffer).map_err(io::Error::other)?.is_none() {
        if broker.socket.read_buf(&mut buffer).await? == 0 {
            return Err(io::Error::other("it closed the connection without an answer"));
        }
    }
    Ok(())
}

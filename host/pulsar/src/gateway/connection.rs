//! The I/O of a relayed connection: the handshake, the loop over both sockets, and closing.
//!
//! Each client connection has its own connection to a broker. When either closes, so does the other.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};
use weir_listing::Client;
use weir_net::memory::SMALL_BUFFER_BYTES;
use weir_net::{Incoming, Socket};
use weir_state::SharedState;
use weir_wire::pulsar::command::{Command, CommandConnect, CommandError, CommandPing};
use weir_wire::pulsar::{Frame, Limits, NO_REQUEST};

use super::Gateway;
use super::cluster::{BrokerSocket, unavailable};
use super::relay::Relay;
use super::stream::{BROKER_LIMITS, Inbound, Outbound, Route};
use crate::errors::{ConnectionError, RequestError};

/// Limits on a client's frames until the broker has accepted it: just enough for a CONNECT with a token.
const HANDSHAKE_LIMITS: Limits = Limits { frame: SMALL_BUFFER_BYTES, fields: Limits::MAX_REQUEST_FIELDS };

/// A peer is not read while this many bytes wait to be written to the other.
const MAX_RELAYED_BYTES: usize = 256 << 10;

/// Time allowed for the last frames of a closing connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves a connection until it ends.
pub(super) async fn run(
    incoming: Incoming,
    peer: SocketAddr,
    gateway: Arc<Gateway>,
    stop: CancellationToken,
) {
    let Some((mut socket, _local)) = incoming.establish().await else { return };
    match serve(&mut socket, peer, &gateway, &stop).await {
        Ok(()) => debug!("closed"),
        Err(ConnectionError::Violation(reason)) => {
            gateway.metrics.pulsar.protocol_errors.inc();
            info!(%reason, "closing the connection");
        }
        Err(error) => debug!(%error, "a peer disconnected"),
    }
}

async fn serve(
    socket: &mut Socket,
    peer: SocketAddr,
    gateway: &Arc<Gateway>,
    stop: &CancellationToken,
) -> Result<(), ConnectionError> {
    let mut from_client = Inbound::new(HANDSHAKE_LIMITS);
    let handshake = timeout(gateway.limits.handshake_timeout, read_connect(socket, &mut from_client));
    let Some(connect) = stop.run_until_cancelled(handshake).await else { return Ok(()) };
    let connect = connect.map_err(|_elapsed| violation("no CONNECT within the handshake timeout"))?;
    let Some(connect) = connect? else { return Ok(()) };
    let mut broker = match connect_to_broker(gateway, &connect).await {
        Ok(broker) => broker,
        Err(error) => {
            info!(reason = error.text, "refusing a connection");
            let mut to_client = Outbound::default();
            to_client.send(CommandError {
                request_id: NO_REQUEST,
                error: error.code.into(),
                message: error.text,
            });
            close(socket, &mut to_client).await;
            return Ok(());
        }
    };
    let client = Client {
        role: None,
        connection: crate::connection::next_id(),
        peer: peer.ip().to_string(),
        version: connect.client_version.chars().take(100).collect(),
    };
    info!(client = client.version, "connected");
    let mut relay = Relay::new(Arc::clone(gateway), connect, client, broker.socket.peer_addr()?);
    let ended = pump(socket, &mut broker.socket, from_client, &mut relay, gateway, stop).await;
    // The last acknowledgements, receipts and errors still matter to the side that remains.
    tokio::join!(close(&mut broker.socket, &mut relay.to_broker), close(socket, &mut relay.to_client));
    ended
}

/// Returns the client's CONNECT, or `None` if it disconnects first, as a health check does.
async fn read_connect(
    socket: &mut Socket,
    inbound: &mut Inbound,
) -> Result<Option<CommandConnect>, ConnectionError> {
    while inbound.read(socket).await? {
        match inbound
            .next(&mut Outbound::default(), |_| Route::Decode)
            .map_err(|error| violation(&error.to_string()))?
        {
            Some((Frame::Simple(Command::Connect(connect)), _)) => return Ok(Some(connect)),
            Some(_) => return Err(violation("received another command before CONNECT")),
            None => {}
        }
    }
    Ok(None)
}

async fn connect_to_broker(
    gateway: &Gateway,
    connect: &CommandConnect,
) -> Result<BrokerSocket, RequestError> {
    // Without its bindings, this instance would deliver unfiltered.
    if let Some(reason) = gateway.shared_state.as_ref().and_then(SharedState::unready_reason) {
        return Err(unavailable(format!("the gateway is not ready: {reason}")));
    }
    match connect.proxy_to_broker_url() {
        "" => gateway.cluster.connect_to_any().await,
        broker => gateway.cluster.connect_to(broker).await,
    }
}

/// Relays frames until a peer disconnects. After `stop`, no further requests are read, and the connection ends
/// once the broker has answered all sends.
async fn pump(
    client: &mut Socket,
    broker: &mut TcpStream,
    mut from_client: Inbound,
    relay: &mut Relay,
    gateway: &Gateway,
    stop: &CancellationToken,
) -> Result<(), ConnectionError> {
    let ((mut client_in, mut client_out), (mut broker_in, mut broker_out)) =
        (tokio::io::split(client), broker.split());
    let (mut from_broker, limits) = (Inbound::new(BROKER_LIMITS), &gateway.limits);
    let mut keep_alive = tokio::time::interval_at(Instant::now() + limits.keep_alive, limits.keep_alive);
    keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stopped = std::pin::pin!(stop.cancelled());
    let (mut silent_intervals, mut is_draining, mut large_frame) = (0, false, None);
    relay.read_client(&mut from_client)?;
    loop {
        relay.advance()?;
        if is_draining && relay.unconfirmed == 0 && !from_broker.is_inside_frame() {
            return Ok(());
        }
        // A peer's frames also cause frames to itself, but far fewer, so that limit is the larger one.
        let (to_client, to_broker) = (relay.to_client.len(), relay.to_broker.len());
        let has_room =
            |other: usize, own: usize| other < MAX_RELAYED_BYTES && own < limits.pending_output.bytes();
        // The gateway's own frames cannot be written until a partly relayed frame is complete.
        let reads_client = match from_client.is_inside_frame() {
            true => !relay.to_broker.is_writable() || to_broker < MAX_RELAYED_BYTES,
            false => !is_draining && has_room(to_broker, to_client),
        };
        let reads_broker = match from_broker.is_inside_frame() {
            true => !relay.to_client.is_writable() || to_client < MAX_RELAYED_BYTES,
            false => has_room(to_client, to_broker) && !relay.memory.must_wait(),
        };
        tokio::select! {
            written = relay.to_client.write(&mut client_out), if relay.to_client.is_writable() => written?,
            written = relay.to_broker.write(&mut broker_out), if relay.to_broker.is_writable() => written?,
            is_open = from_client.read(&mut client_in), if reads_client => {
                if !is_open? {
                    return Ok(());
                }
                silent_intervals = 0;
                from_client.set_limits(relay.client_limits.unwrap_or(HANDSHAKE_LIMITS));
                relay.read_client(&mut from_client)?;
                reserve(gateway, from_client.collecting(), &mut large_frame)?;
            }
            is_open = from_broker.read(&mut broker_in), if reads_broker => {
                if !is_open? {
                    return Ok(());
                }
                relay.read_broker(&mut from_broker)?;
            }
            Some(event) = relay.jobs.join_next() => relay.handle(event.map_err(|error| violation(&format!("a job failed: {error}")))?)?,
            _ = keep_alive.tick() => {
                silent_intervals += 1;
                match silent_intervals {
                    _ if is_draining => return Ok(()),
                    _ if relay.client_limits.is_none() => return Err(violation("the broker did not accept the connection in time")),
                    1 => {}
                    2 => relay.to_client.send(CommandPing {}),
                    _ => return Err(violation("keep-alive timeout: the peer did not respond to PING")),
                }
            }
            () = &mut stopped, if !is_draining => {
                is_draining = true;
                keep_alive.reset_after(limits.drain_timeout / 2);
            }
        }
    }
}

/// Reserves memory for a large command that a client is sending. Entries need none, because they are streamed.
fn reserve<'g>(
    gateway: &'g Gateway,
    bytes: usize,
    reservation: &mut Option<SemaphorePermit<'g>>,
) -> Result<(), ConnectionError> {
    if reservation.as_ref().is_some_and(|permit| permit.num_permits() == bytes) {
        return Ok(());
    }
    *reservation = None;
    if bytes > SMALL_BUFFER_BYTES {
        let permit = gateway.large_commands.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
        *reservation =
            Some(permit.map_err(|_exhausted| violation("too many clients are sending large commands"))?);
    }
    Ok(())
}

/// Writes the remaining frames and closes the connection in an orderly way. Closing with unread input would
/// reset it, and the peer could lose those frames.
async fn close(
    socket: &mut (impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin),
    outbound: &mut Outbound,
) {
    let close = async {
        outbound.flush(socket).await?;
        socket.shutdown().await?;
        tokio::io::copy(socket, &mut tokio::io::sink()).await
    };
    // The peer may be gone already.
    let _ = timeout(CLOSE_TIMEOUT, close).await;
}

fn violation(reason: &str) -> ConnectionError {
    ConnectionError::Violation(reason.to_owned())
}

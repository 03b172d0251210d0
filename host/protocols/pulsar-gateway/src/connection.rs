//! The I/O of a relayed connection: the handshake, the loop over both sockets, and closing.
//!
//! Each client connection has its own connection to a broker. When either closes, so does the other. The client
//! cannot tell that a broker is gone while the gateway still sends it frames, so the gateway pings both peers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, MissedTickBehavior, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use weir_listing::Client;
use weir_net::memory::SMALL_BUFFER_BYTES;
use weir_net::watchdog::{Silence, Watchdog};
use weir_net::{Incoming, ReadHalf, Socket, WriteHalf};
use weir_pulsar_common::{ClientKind, ConnectionError, RequestError};
use weir_wire::pulsar::command::{Command, CommandConnect, CommandError, CommandPing};
use weir_wire::pulsar::{Frame, Limits, NO_REQUEST, ServerError};

use crate::Gateway;
use crate::cluster::{BrokerSocket, named_by_client, unavailable};
use crate::login::{Login, Refresh};
use crate::relay::Relay;
use crate::stream::{BACKED_UP_BYTES, BROKER_LIMITS, Inbound, Outbound, Route};

/// Limits on a client's frames until the broker has accepted it: just enough for a CONNECT with a token.
const HANDSHAKE_LIMITS: Limits = Limits { frame: SMALL_BUFFER_BYTES, fields: Limits::MAX_REQUEST_FIELDS };

/// Time allowed for the last frames of a closing connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest time for which a CONNECT is left unanswered. The Rust client waits for ten seconds by default.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// Longest time for which the gateway's own frames wait for the client to answer a broker's PING. A broker allows five
/// seconds (`connectionLivenessCheckTimeoutMillis`).
const MAX_PONG_WAIT: Duration = Duration::from_secs(6);

/// Serves a connection until it ends.
pub(super) async fn run(
    incoming: Incoming,
    peer: SocketAddr,
    gateway: Arc<Gateway>,
    stop: CancellationToken,
) {
    let Some((socket, _local)) = incoming.establish().await else { return };
    match serve(socket, peer, &gateway, &stop).await {
        Ok(()) => debug!("closed"),
        Err(ConnectionError::Violation(reason)) => {
            gateway.metrics.pulsar.protocol_errors.inc();
            info!(%reason, "closing the connection");
        }
        Err(error) => debug!(%error, "a peer disconnected"),
    }
}

async fn serve(
    mut socket: Socket,
    peer: SocketAddr,
    gateway: &Arc<Gateway>,
    stop: &CancellationToken,
) -> Result<(), ConnectionError> {
    let mut from_client = Inbound::new(HANDSHAKE_LIMITS);
    let handshake = timeout(gateway.limits.handshake_timeout, read_connect(&mut socket, &mut from_client));
    let Some(connect) = stop.run_until_cancelled(handshake).await else { return Ok(()) };
    let connect = connect.map_err(|_elapsed| violation("no CONNECT within the handshake timeout"))?;
    let Some(connect) = connect? else { return Ok(()) };
    let client = Client {
        role: None,
        connection: weir_pulsar_common::next_connection_id(),
        peer: peer.ip().to_string(),
        version: connect.client_version.chars().take(100).collect(),
    };
    let needs_silence = ClientKind::of(&connect).retries_only_unanswered_connect();
    let admitted = admit(gateway, connect, socket.peer_certificate(), peer).await;
    let mut client_socket = socket.into_split();
    let (login, broker) = match admitted {
        Ok(admitted) => admitted,
        Err(error) if needs_silence && error.is_temporary() => {
            info!(reason = error.text, "leaving a connection unanswered, so that its client tries again");
            await_hang_up(&mut client_socket, &mut Outbound::default(), gateway, stop).await;
            return Ok(());
        }
        Err(error) => {
            let mut to_client = Outbound::default();
            refuse(&mut to_client, error);
            close(&mut client_socket, &mut to_client).await;
            return Ok(());
        }
    };
    let mut relay = Relay::new(Arc::clone(gateway), login, client, broker.address);
    let mut broker_socket = broker.socket.into_split();
    let ended = pump(&mut client_socket, &mut broker_socket, from_client, &mut relay, gateway, stop).await;
    if needs_silence && relay.client_limits.is_none() {
        drop(broker_socket);
        await_hang_up(&mut client_socket, &mut relay.to_client, gateway, stop).await;
        return ended;
    }
    // The last acknowledgements, receipts and errors still matter to the side that remains.
    tokio::join!(
        close(&mut broker_socket, &mut relay.to_broker),
        close(&mut client_socket, &mut relay.to_client)
    );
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

/// Authenticates a client, and connects to the broker that it asks for.
async fn admit(
    gateway: &Gateway,
    connect: CommandConnect,
    certificate: Option<&[u8]>,
    peer: SocketAddr,
) -> Result<(Login, BrokerSocket), RequestError> {
    let target = named_by_client(connect.proxy_to_broker_url());
    let login = gateway.logins.admit(&gateway.cluster, connect, certificate, peer.ip()).await?;
    let presenter = login.credentials.presenter;
    // Without its bindings, this instance would deliver unfiltered.
    let broker = match gateway.shared_state.unready_reason() {
        Some(reason) => Err(unavailable(format!("the gateway is not ready: {reason}"))),
        None if target.is_empty() => gateway.cluster.connect_to_any(presenter).await,
        None => gateway.cluster.connect_to(&target, presenter).await,
    };
    Ok((login, broker?))
}

/// Tells a client why its connection is about to close.
fn refuse(to_client: &mut Outbound, error: RequestError) {
    // The authenticator has logged these, within its rate limit.
    if error.code != ServerError::AuthenticationError {
        info!(reason = error.text, "refusing a connection");
    }
    to_client.send(CommandError { request_id: NO_REQUEST, error: error.code.into(), message: error.text });
}

/// Writes the remaining frames, and leaves it to the client to close the connection.
async fn await_hang_up(
    (reader, writer): &mut (ReadHalf, WriteHalf),
    outbound: &mut Outbound,
    gateway: &Gateway,
    stop: &CancellationToken,
) {
    let hang_up = async {
        outbound.flush(writer).await?;
        tokio::io::copy(reader, &mut tokio::io::sink()).await
    };
    let drained = async {
        stop.cancelled().await;
        sleep(gateway.limits.drain_timeout / 2).await;
    };
    tokio::select! {
        _closed = timeout(MAX_SILENCE, hang_up) => {}
        () = drained => {}
    }
}

/// Relays frames until a peer disconnects. After `stop`, no further requests are read, and the connection ends
/// once the broker has answered all sends.
async fn pump(
    (client_in, client_out): &mut (ReadHalf, WriteHalf),
    (broker_in, broker_out): &mut (ReadHalf, WriteHalf),
    mut from_client: Inbound,
    relay: &mut Relay,
    gateway: &Gateway,
    stop: &CancellationToken,
) -> Result<(), ConnectionError> {
    let (mut from_broker, limits) = (Inbound::new(BROKER_LIMITS), &gateway.limits);
    let mut keep_alive = tokio::time::interval_at(Instant::now() + limits.keep_alive, limits.keep_alive);
    keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut watchdog = Watchdog::new(limits.keep_alive);
    let mut stopped = std::pin::pin!(stop.cancelled());
    let (mut silent_intervals, mut is_draining, mut large_frame) = (0, false, None);
    let mut changes = gateway.bindings.urgent_changes();
    relay.read_client(&mut from_client)?;
    loop {
        relay.advance()?;
        if is_draining && relay.unconfirmed == 0 && !from_broker.is_inside_frame() {
            return Ok(());
        }
        // A peer's frames also cause frames to itself, but far fewer, so that limit is the larger one.
        let (to_client, to_broker) = (relay.to_client.len(), relay.to_broker.len());
        relay.memory.set_buffered(to_client + to_broker + from_client.len() + from_broker.len());
        let has_room =
            |other: usize, own: usize| other < BACKED_UP_BYTES && own < limits.pending_output.bytes();
        // The gateway's own frames cannot be written until a partly relayed frame is complete.
        let reads_client = match from_client.is_inside_frame() {
            true => !relay.to_broker.is_writable() || to_broker < BACKED_UP_BYTES,
            false => !is_draining && has_room(to_broker, to_client),
        };
        let reads_broker = match from_broker.is_inside_frame() {
            true => !relay.to_client.is_writable() || to_client < BACKED_UP_BYTES,
            false => has_room(to_client, to_broker) && !relay.memory.must_wait(to_client),
        };
        // A broker takes any frame for the answer to its PING, so the gateway's own would keep a dead client in its place.
        let pinged_at = relay.pinged_at.filter(|_| reads_client && relay.to_broker.has_only_own());
        let writes_broker = relay.to_broker.is_writable() && pinged_at.is_none();
        // A PING to the broker is among the frames that wait for the client to answer, or to complete its own frame.
        let waits_for_client = to_broker > 0 && !writes_broker;
        // A broker throttles producers by not reading, and the client's PONG is then stuck behind its sends.
        let is_throttled = reads_broker && !reads_client && to_broker >= BACKED_UP_BYTES;
        tokio::select! {
            written = relay.to_client.write(client_out), if relay.to_client.is_writable() => written?,
            written = relay.to_broker.write(broker_out), if writes_broker => written?,
            Some(()) = pong_overdue(pinged_at) => relay.pinged_at = None,
            is_open = from_client.read(client_in), if reads_client => {
                if !is_open? {
                    return Ok(());
                }
                silent_intervals = 0;
                relay.pinged_at = None;
                from_client.set_limits(relay.client_limits.unwrap_or(HANDSHAKE_LIMITS));
                relay.read_client(&mut from_client)?;
                reserve(gateway, from_client.collecting(), &mut large_frame)?;
            }
            heard = watchdog.watch(from_broker.read(broker_in)), if reads_broker => match heard {
                Ok(is_open) => {
                    if !is_open? {
                        return Ok(());
                    }
                    relay.read_broker(&mut from_broker)?;
                }
                Err(Silence::ProbeDue) => relay.ping_broker(),
                Err(Silence::Unanswered(_)) if waits_for_client => {}
                Err(Silence::Unanswered(waited)) => {
                    gateway.metrics.pulsar.protocol_errors.inc();
                    warn!(
                        broker = %relay.broker,
                        "closing the connection: the broker has not answered a PING within {waited:?} (limits.keep-alive)"
                    );
                    return Ok(());
                }
            },
            Some(event) = relay.jobs.join_next() => relay.handle(event.map_err(|error| violation(&format!("a job failed: {error}")))?)?,
            refresh = relay.login.next() => match refresh {
                Ok(Refresh::ToClient(challenge)) => relay.to_client.send(challenge),
                Ok(Refresh::ToBroker(response)) => relay.to_broker.send(response),
                Err(error) => {
                    refuse(&mut relay.to_client, error);
                    return Ok(());
                }
            },
            Ok(()) = changes.changed() => relay.review_consumers(),
            _ = keep_alive.tick() => {
                silent_intervals = if is_throttled { 1 } else { silent_intervals + 1 };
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
        if waits_for_client {
            watchdog.postpone();
        }
    }
}

/// Waits until the client has had its time to answer a broker's PING. Returns `None` at once if there is no such PING.
async fn pong_overdue(pinged_at: Option<Instant>) -> Option<()> {
    sleep_until(pinged_at? + MAX_PONG_WAIT).await;
    Some(())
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
async fn close((reader, writer): &mut (ReadHalf, WriteHalf), outbound: &mut Outbound) {
    let close = async {
        outbound.flush(writer).await?;
        writer.shutdown().await?;
        tokio::io::copy(reader, &mut tokio::io::sink()).await
    };
    // The peer may be gone already.
    let _ = timeout(CLOSE_TIMEOUT, close).await;
}

fn violation(reason: &str) -> ConnectionError {
    ConnectionError::Violation(reason.to_owned())
}

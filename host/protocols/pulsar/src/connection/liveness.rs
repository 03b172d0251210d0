//! Detection of dead connections: the keep-alive, and the probe of a connection whose place another one asks for.
//!
//! A client whose connection has been cut may be back long before the keep-alive notices, and finds its own consumer or
//! producer in the way. Some clients give up at that refusal.
//!
//! Source: Pulsar `ServerCnx.checkConnectionLiveness`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use weir_pulsar_common::{RequestError, frames};
use weir_wire::pulsar::command::CommandPing;

use crate::outbox::Outbox;

/// A probe counts its time in steps, so that a stall of this process is not held against the peer.
const PROBE_STEP: Duration = Duration::from_millis(20);

/// Number of steps for which a peer may be silent: five seconds, as Pulsar's `connectionLivenessCheckTimeoutMillis`.
const MAX_SILENT_STEPS: u32 = 250;

/// Number of steps for which a probe waits for a connection that does not read, because it is processing a command.
const MAX_BUSY_STEPS: u32 = 50;

/// The signs of life of one connection.
#[derive(Default)]
pub(crate) struct Liveness {
    /// A command was received since the last check of the keep-alive.
    received: AtomicBool,
    /// The handshake is complete.
    is_connected: AtomicBool,
    /// A read from the socket is waiting.
    is_listening: AtomicBool,
    /// The number of completed reads.
    reads: AtomicU64,
    /// Cancelled when a probe has gone unanswered.
    evicted: CancellationToken,
    /// Cancelled once the producers and consumers of the connection are closed.
    released: CancellationToken,
}

/// The open connections of a listener, by id.
#[derive(Default)]
pub(crate) struct Peers(Mutex<HashMap<u64, (Arc<Liveness>, Outbox)>>);

/// A connection's entry in [`Peers`]. Drop it once the connection's producers and consumers are closed.
pub(super) struct Registration<'p> {
    peers: &'p Peers,
    id: u64,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probed {
    Alive,
    /// It has ended, and holds nothing any more.
    Gone,
    /// It has not been reading, so an answer would have gone unnoticed.
    Unknown,
}

impl Liveness {
    pub(super) fn record_command(&self) {
        self.received.store(true, Ordering::Relaxed);
    }

    pub(super) fn record_handshake(&self) {
        self.is_connected.store(true, Ordering::Relaxed);
    }

    /// Waits for a read from the peer. If this is cancelled, the caller must go on reading, or end the connection.
    pub(crate) async fn listen<T>(&self, read: impl Future<Output = T>) -> T {
        self.is_listening.store(true, Ordering::Relaxed);
        let result = read.await;
        self.is_listening.store(false, Ordering::Relaxed);
        self.reads.fetch_add(1, Ordering::Relaxed);
        result
    }

    /// Returns the reason to close the connection, once its peer counts as dead.
    pub(super) async fn watch(&self, limits: &weir_net::Limits, outbox: Outbox) -> &'static str {
        let reason = self.evicted.run_until_cancelled(self.keep_alive(limits, outbox)).await;
        reason.unwrap_or("another connection asks for its place, and the peer did not respond to PING")
    }

    /// Pings a silent peer. Returns when the peer does not respond or does not complete the handshake in time. Only
    /// complete commands count as activity.
    async fn keep_alive(&self, limits: &weir_net::Limits, outbox: Outbox) -> &'static str {
        tokio::time::sleep(limits.handshake_timeout).await;
        if !self.is_connected.load(Ordering::Relaxed) {
            return "no CONNECT within the handshake timeout";
        }
        loop {
            let received = self.received.swap(false, Ordering::Relaxed);
            let interval = tokio::time::sleep(limits.keep_alive);
            if received {
                interval.await;
                continue;
            }
            with_ping(&outbox, interval).await;
            if !self.received.load(Ordering::Relaxed) {
                return "keep-alive timeout: the peer did not respond to PING";
            }
        }
    }

    /// Waits for the peer to send anything, and ends the connection if it does not.
    async fn probe(&self) -> Probed {
        let reads = self.reads.load(Ordering::Relaxed);
        let observe = async {
            let (mut silent_steps, mut busy_steps) = (0, 0);
            while silent_steps < MAX_SILENT_STEPS {
                tokio::time::sleep(PROBE_STEP).await;
                if self.reads.load(Ordering::Relaxed) != reads {
                    return Probed::Alive;
                }
                match self.is_listening.load(Ordering::Relaxed) {
                    true => silent_steps += 1,
                    false if busy_steps == MAX_BUSY_STEPS => return Probed::Unknown,
                    false => busy_steps += 1,
                }
            }
            self.evicted.cancel();
            std::future::pending().await
        };
        self.released.run_until_cancelled(observe).await.unwrap_or(Probed::Gone)
    }
}

/// Sends a PING while `wait` runs. The PING blocks if the peer is not reading.
async fn with_ping<T>(outbox: &Outbox, wait: impl Future<Output = T>) -> T {
    let mut wait = std::pin::pin!(wait);
    tokio::select! {
        biased;
        result = &mut wait => result,
        _closed = outbox.send(frames::simple(CommandPing {})) => wait.await,
    }
}

impl Peers {
    pub(super) fn register(&self, id: u64, liveness: Arc<Liveness>, outbox: Outbox) -> Registration<'_> {
        self.0.lock().insert(id, (liveness, outbox));
        Registration { peers: self, id }
    }

    /// Pings the `holders` of what the connection `own` asks for, and closes those that stay silent. The request can then be
    /// repeated, and its result stands.
    ///
    /// # Errors
    /// Tells the client to try again if a holder could not be checked.
    pub(super) async fn evict_dead(
        &self,
        own: u64,
        holders: impl IntoIterator<Item = u64>,
    ) -> Result<(), RequestError> {
        let others =
            holders.into_iter().filter(|id| *id != own).filter_map(|id| self.0.lock().get(&id).cloned());
        let probes =
            others.map(|(liveness, outbox)| async move { with_ping(&outbox, liveness.probe()).await });
        match join_all(probes).await.contains(&Probed::Unknown) {
            true => Err(RequestError::temporary(
                "another connection holds this place, and is too busy to be checked",
            )),
            false => Ok(()),
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        if let Some((liveness, _)) = self.peers.0.lock().remove(&self.id) {
            liveness.released.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Probes a connection that processes a command for `busy` ms, and whose peer then stays silent for `silent` ms.
    async fn probed(busy: u64, silent: u64) -> Probed {
        let liveness = Liveness::default();
        let connection = async {
            sleep(Duration::from_millis(busy)).await;
            let read = liveness.listen(sleep(Duration::from_millis(silent)));
            if liveness.evicted.run_until_cancelled(read).await.is_none() {
                liveness.released.cancel();
            }
        };
        let (result, ()) = tokio::join!(liveness.probe(), connection);
        assert_eq!(liveness.evicted.is_cancelled(), result == Probed::Gone);
        result
    }

    #[tokio::test(start_paused = true)]
    async fn only_five_seconds_of_silence_while_listening_evict_a_peer() {
        for (busy, silent, expected) in [
            (0, 4900, Probed::Alive),
            (0, 5100, Probed::Gone),
            (900, 4900, Probed::Alive),
            (900, 5100, Probed::Gone),
            (60_000, 0, Probed::Unknown),
        ] {
            assert_eq!(probed(busy, silent).await, expected, "{busy} {silent}");
        }
    }
}

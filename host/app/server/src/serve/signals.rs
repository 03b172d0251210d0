//! Signal handling.

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;
use tracing::info;

/// Handlers for SIGTERM and SIGINT.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// SIGXFSZ, raised by a write beyond `ulimit -f`. Handling it makes the write fail instead of killing the
    /// process, and the store then waits for space.
    _file_size: Signal,
}

/// The number of SIGXFSZ on all supported platforms.
const FILE_SIZE_SIGNAL: i32 = 25;

impl Signals {
    pub(super) fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            _file_size: signal(SignalKind::from_raw(FILE_SIZE_SIGNAL))?,
        })
    }

    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Returns the first signal that arrives after `time`.
    pub(super) async fn next_after(&mut self, time: Instant) -> &'static str {
        loop {
            let name = self.next().await;
            if Instant::now() >= time {
                return name;
            }
            info!(signal = name, "already stopping");
        }
    }
}

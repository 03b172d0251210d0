//! The parts of Pulsar's protocol that the embedded broker and the gateway have in common.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `decoder`, `message_view`, `rest_entry` | Entries as filters, operators and REST clients see them |
//! | `client_kind`, `resuming` | How each client treats a partly filtered batch, and one in which it starts |
//! | `errors`, [`frames`] | Error codes, and encoded commands |
//! | [`topic_list`], [`watch_frames`] | Topic listings, and their updates |
//! | `unsubscribe` | Keeps the subscription of a client from which a listing hides a topic |

mod client_kind;
mod decoder;
mod errors;
pub mod frames;
mod message_view;
mod rest_entry;
mod resuming;
mod rows;
pub mod topic_list;
mod unsubscribe;
pub mod watch_frames;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use weir_net::{Acceptor, Limits, Metrics};
use weir_wire::pulsar::NO_REQUEST;

pub use client_kind::{BatchSupport, ClientKind, Masking};
pub use decoder::PulsarEntryDecoder;
pub use errors::{ConnectionError, RequestError};
pub use message_view::view_message;
pub use rest_entry::as_http;
pub use unsubscribe::UnsubscribeGuard;

/// Returns an acceptor that tells clients when it refuses them because of the connection limit.
pub fn acceptor(limits: &Limits, metrics: &Metrics) -> Acceptor {
    let error = RequestError::temporary(format!("too many connections; the limit is {}", limits.connections));
    let rejection = frames::error(NO_REQUEST, error.code, error.text);
    Acceptor::new(limits.connections, metrics.pulsar.clone()).with_rejection(&rejection.head)
}

/// Returns the time in which a client must replace an expired token. Its answer can wait behind throttled sends, so it
/// gets at least the minute that a broker allows (`authenticationRefreshCheckSeconds`).
pub fn token_refresh_timeout(limits: &Limits) -> Duration {
    limits.handshake_timeout.max(Duration::from_secs(60))
}

/// Returns the ID for a new connection.
pub fn next_connection_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

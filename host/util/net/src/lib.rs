//! Networking that all listeners share. It knows no protocol.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `limits` | The `[limits]` section of the configuration |
//! | `advertised` | The address that clients are told to connect to |
//! | `metrics` | Connection and traffic counters |
//! | [`memory`] | Memory budgets for requests and responses |
//! | [`eviction`] | Closes a connection that stalls while others wait for its memory |
//! | [`outbox`] | The outbound queue of a connection |
//! | `reloading` | Certificates and keys that follow their files |
//! | `socket`, [`tls`] | Connections with and without TLS |
//! | `accept` | The accept loop |

mod accept;
mod advertised;
pub mod eviction;
mod limits;
pub mod memory;
mod metrics;
pub mod outbox;
mod reloading;
mod socket;
pub mod tls;

pub use accept::{Acceptor, Incoming, Listener};
pub use advertised::{AdvertisedAddress, ServiceUrls};
pub use limits::{Limits, MAX_DECOMPRESSION_RATIO};
pub use metrics::{ConnectionMetrics, GaugeGuard, Metrics};
pub use reloading::{FileError, KeyFile, Reloading};
pub use socket::{ReadHalf, Socket, WriteHalf};

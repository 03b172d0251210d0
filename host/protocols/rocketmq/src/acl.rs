//! RocketMQ's access control: every request carries an access key and a signature, and needs rights of that account.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `signature` | Signing and verifying requests |
//! | `document` | TOML files that hold secrets |
//! | `accounts`, `credentials` | The clients' accounts, and the gateway's own key |
//! | `rules` | The rights that each request needs |
//! | `guard` | The checks on one connection |

mod accounts;
mod credentials;
mod document;
mod guard;
mod rules;
mod signature;

use std::sync::Arc;

use weir_auth::{AuditLog, Authenticator};
use weir_net::tls::Encryption;

pub use accounts::Accounts;
pub use credentials::Credentials;
pub(crate) use guard::{Guard, Refusal, Requester};

/// How the listeners of the embedded broker or the gateway are secured.
#[derive(Clone)]
pub struct Security {
    /// Whether clients use TLS.
    pub encryption: Encryption,
    /// `listen.proxy-protocol-from`.
    pub proxies: weir_net::TrustedProxies,
    /// The clients' accounts. `None` allows every request.
    pub accounts: Option<Accounts>,
    /// Keeps the limits on wrong signatures and on uploads.
    pub authenticator: Arc<Authenticator>,
    /// Records changes to the groups' filters.
    pub audit: AuditLog,
}

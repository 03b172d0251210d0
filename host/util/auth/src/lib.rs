//! Authentication, and the audit log. Permissions are in `weir_types::access`.
//!
//! Start with [`Authenticator`], which turns a client's credentials into a [`Caller`].
//!
//! | Module | Contents |
//! | --- | --- |
//! | `config` | The `[auth]` section |
//! | [`admin_token`] | The shared secret that acts as a superuser |
//! | [`keys`], `provider` | Key files, and the signature algorithms of ring for `jsonwebtoken` |
//! | `token`, `oidc`, `certificate` | Roles from JWTs, the keys of OpenID Connect issuers, and roles from certificates |
//! | `sign_in` | The console's sign-in at an issuer |
//! | `rate_limit` | Limits on failed authentication and on uploads |
//! | `audit` | The audit log and the histories of bindings |

pub mod admin_token;
mod audit;
mod authenticator;
mod certificate;
mod config;
pub mod keys;
mod oidc;
mod provider;
mod rate_limit;
mod sign_in;
mod token;

pub use audit::AuditLog;
pub use audit::announcer::Announcer;
pub use audit::history::Revisions;
pub use audit::pending::Outcome;
pub use authenticator::{AuthError, Authenticator, Caller, Credentials};
pub use config::Config;
pub use oidc::check_issuer_url;
pub use rate_limit::RateLimited;
pub use sign_in::Grant;
pub use token::create_token;

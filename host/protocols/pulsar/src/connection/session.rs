//! A connection's caller: checks the permissions of its commands, and ends the connection when its token expires or
//! a permission that it uses is revoked.

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::info;
use weir_auth::Caller;
use weir_pulsar_common::{RequestError, frames};
use weir_types::access::Permission;
use weir_wire::pulsar::command::{AuthData, Command, CommandAuthChallenge};
use weir_wire::pulsar::{PROTOCOL_VERSION, ServerError};

use crate::outbox::Outbox;
use crate::{Service, permissions};

/// Only exactly this challenge makes the Java client fetch a new token.
const REFRESH_CHALLENGE: &[u8] = b"PulsarAuthRefresh";

/// Maximum time between two looks at the system clock, which can be stepped.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A permission in use. It is checked again after every change of grants, until it is dropped.
pub(super) type Lease = Option<Arc<Permission>>;

#[derive(Clone)]
pub(super) struct Login {
    pub(super) caller: Caller,
    /// Whether the client answers AUTH_CHALLENGE.
    pub(super) can_refresh: bool,
}

#[derive(Default)]
pub(super) struct Session {
    /// `None` until CONNECT.
    pub(super) login: watch::Sender<Option<Login>>,
    leases: Mutex<Vec<Weak<Permission>>>,
}

impl Session {
    /// Checks a command. One with an invalid name passes, and is rejected by its handler.
    pub(super) fn authorize(&self, service: &Service, command: &Command) -> Result<Lease, RequestError> {
        let login = self.login.borrow();
        let caller = &login.as_ref().expect("the handshake is complete").caller;
        if caller.is_superuser {
            return Ok(None);
        }
        let required = permissions::required(command).unwrap_or_default();
        if let Some(missing) = required.iter().find(|it| !service.broker.is_granted(caller.name(), it)) {
            info!(role = caller.name(), command = command.name(), needs = ?missing, "not authorized");
            return Err(RequestError::new(ServerError::AuthorizationError, missing.refusal(caller.name())));
        }
        let Some(lease) = required.into_iter().next().map(Arc::new) else { return Ok(None) };
        let mut leases = self.leases.lock();
        if leases.len() == leases.capacity() {
            leases.retain(|lease| lease.strong_count() > 0);
            let alive = leases.len();
            leases.reserve(alive);
        }
        leases.push(Arc::downgrade(&lease));
        Ok(Some(lease))
    }

    /// Returns the reason to close the connection, once there is one. It must run in the same task as
    /// [`authorize`](Self::authorize), so that no revocation falls between a check and its lease.
    pub(super) async fn watch(&self, service: &Service, outbox: Outbox) -> &'static str {
        tokio::select! {
            reason = self.expiry(service, outbox) => reason,
            () = self.revocation(service) => "a permission that the connection uses was revoked",
        }
    }

    async fn revocation(&self, service: &Service) {
        let mut changes = service.broker.grant_changes();
        while changes.changed().await.is_ok() {
            let Some(Login { caller, .. }) = self.login.borrow().clone() else { continue };
            let leases = self.leases.lock();
            if leases
                .iter()
                .filter_map(Weak::upgrade)
                .any(|it| !service.broker.is_granted(caller.name(), &it))
            {
                return;
            }
        }
    }

    async fn expiry(&self, service: &Service, outbox: Outbox) -> &'static str {
        let mut logins = self.login.subscribe();
        loop {
            let login = logins.borrow_and_update().clone();
            let Some((expires, can_refresh)) =
                login.and_then(|it| Some((it.caller.expires?, it.can_refresh)))
            else {
                let _sender_lives = logins.changed().await;
                continue;
            };
            if let Ok(remaining) = expires.duration_since(SystemTime::now()) {
                let _elapsed =
                    tokio::time::timeout(remaining.min(CLOCK_CHECK_INTERVAL), logins.changed()).await;
                continue;
            }
            if !can_refresh {
                return "the token has expired, and the client cannot refresh it";
            }
            let refresh = async {
                let _closed = outbox.send(frames::simple(challenge())).await;
                logins.changed().await
            };
            if tokio::time::timeout(weir_pulsar_common::token_refresh_timeout(&service.limits), refresh)
                .await
                .is_err()
            {
                return "the token has expired, and the client did not refresh it in time";
            }
        }
    }
}

fn challenge() -> CommandAuthChallenge {
    let challenge = AuthData {
        auth_method_name: Some("token".to_owned()),
        auth_data: Some(Bytes::from_static(REFRESH_CHALLENGE)),
    };
    CommandAuthChallenge {
        server_version: None,
        challenge: Some(challenge),
        protocol_version: Some(PROTOCOL_VERSION),
    }
}

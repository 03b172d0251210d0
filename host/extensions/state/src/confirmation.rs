//! The wait until the other instances have a change. One that is unreachable may still filter with an earlier generation,
//! unless its `gateway.state-max-outage` has passed.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;
use weir_types::ClassName;

use crate::handle::SharedState;
use crate::peers::{Details, Peer};
use crate::stores::blocking;

/// Interval at which a change reads the reports while it waits for them.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(100);

/// Time that a change waits for a live instance which reports that it is busy, as with a compilation.
const BUSY_TIMEOUT: Duration = Duration::from_secs(240);

/// Maximum number of instances that one list names.
const MAX_NAMED: usize = 20;

/// Where a change stands on another instance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Pending,
    /// It has applied the generation, but cannot load what has changed. It soon tries again.
    Failed,
    Active,
}

/// What an instance must load before it has a change. A request names these even if they are stored already, because it may
/// repeat one that an instance could not load.
#[derive(Clone, Debug, Default)]
pub struct Needed {
    /// Installed classes, with their versions and configurations.
    pub classes: Vec<ClassName>,
    /// Lookup tables.
    pub tables: Vec<String>,
}

impl Needed {
    fn is_lacking(&self, details: &Details) -> bool {
        self.classes.iter().any(|class| details.unusable_classes.contains(class))
            || self.tables.iter().any(|table| details.lacking_tables.contains(table))
    }

    fn progress(&self, peer: &Peer, generation: u64) -> Progress {
        match &peer.details {
            _ if peer.lacks(generation) => Progress::Pending,
            Some(details) if self.is_lacking(details) => Progress::Failed,
            _ => Progress::Active,
        }
    }
}

pub(crate) fn list(names: impl Iterator<Item = String>) -> Option<String> {
    let all = Vec::from_iter(names);
    let more = if all.len() > MAX_NAMED { " and more" } else { "" };
    (!all.is_empty()).then(|| format!("{}{more}", all[..all.len().min(MAX_NAMED)].join(", ")))
}

/// Says where a change is active and where it may not be, unless that is everywhere. It quotes no errors of the instances,
/// which can concern other tenants.
fn describe(own: &str, peers: &[Peer], progress: &impl Fn(&Peer) -> Progress) -> Option<String> {
    let lacking = list(peers.iter().filter_map(|peer| {
        let name = &peer.instance.name;
        match progress(peer) {
            Progress::Active => None,
            _ if !peer.is_live() => Some(format!("{name} (unreachable)")),
            Progress::Failed => Some(format!("{name} (cannot load it)")),
            Progress::Pending => Some(name.clone()),
        }
    }))?;
    let active =
        peers.iter().filter(|peer| peer.instance.generation.is_some() && progress(peer) == Progress::Active);
    let others = list(active.map(|peer| peer.instance.name.clone())).map(|names| format!(", {names}"));
    Some(format!(
        "it is active on {own}{}, but has not been confirmed by {lacking}; see `weir gateway status`, and run \
         `weir gateway forget NAME` for an instance that has stopped, or changes will keep failing",
        others.unwrap_or_default()
    ))
}

/// Names the instances that have a change, but on which something else is wrong.
fn warning(peers: &[Peer]) -> Option<String> {
    let part = |text: &str, is_meant: fn(&Peer) -> bool| {
        let meant = peers.iter().filter(|peer| peer.is_live() && is_meant(peer));
        list(meant.map(|peer| peer.instance.name.clone())).map(|names| format!("{text}: {names}; "))
    };
    let parts = [
        part("instances whose release is too old", Peer::is_too_old),
        part("instances that report an error", |peer| peer.instance.last_error.is_some()),
    ];
    let parts = String::from_iter(parts.into_iter().flatten());
    (!parts.is_empty()).then(|| format!("{parts}see `weir gateway status`"))
}

impl SharedState {
    /// Returns a warning for a preview if the change is bound to stay unconfirmed. It does not wait for the store.
    pub fn warning_of_lost_peers(&self) -> Option<String> {
        Some(format!(
            "a change will be stored, but fail as unconfirmed, while these instances are unreachable: {}; run \
             `weir gateway forget NAME` for one that has stopped",
            list(self.lost_peers().into_iter())?
        ))
    }

    /// Waits until every known instance has the generation of a change, and has loaded what it needs: for `limit`, or longer
    /// for one that is compiling. Returns a warning about instances that have it, but need attention.
    ///
    /// # Errors
    /// Says where the change is active.
    pub async fn confirm(
        &self,
        generation: u64,
        needed: &Needed,
        limit: Duration,
    ) -> Result<Option<String>, String> {
        if needed.is_lacking(&self.0.status.borrow().details) {
            return Err(format!(
                "instance {} cannot load it; see `weir gateway status`",
                self.instance().name
            ));
        }
        let peers = self.await_change(limit, |peer| needed.progress(peer, generation)).await?;
        Ok(warning(&peers))
    }

    /// Returns the other instances, once the change is active on all of them.
    async fn await_change(
        &self,
        limit: Duration,
        progress: impl Fn(&Peer) -> Progress,
    ) -> Result<Vec<Peer>, String> {
        let started = Instant::now();
        let (mut deadline, mut last) = (started + limit, None);
        loop {
            let read = blocking(&self.0, |replica| Ok(replica.instances.serving()?));
            let peers = match timeout_at(deadline, read).await.map_err(io::Error::from).flatten() {
                Ok(peers) => last.insert(peers),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => break,
                Err(error) => {
                    warn!(%error, "cannot read the reports of the other instances");
                    break;
                }
            };
            let awaited = || peers.iter().filter(|peer| peer.is_live() && progress(peer) != Progress::Active);
            if awaited().next().is_none() || Instant::now() >= deadline {
                break;
            }
            if awaited().any(|peer| peer.details.as_ref().is_some_and(|details| details.is_busy)) {
                deadline = deadline.max((Instant::now() + limit).min(started + BUSY_TIMEOUT));
            }
            sleep(CONFIRM_INTERVAL).await;
        }
        let peers = last.ok_or_else(|| self.unknown())?;
        describe(&self.instance().name, &peers, &progress).map_or(Ok(peers), Err)
    }

    fn unknown(&self) -> String {
        let name = self.instance().name;
        format!("it is active on {name}, but the store does not say whether the other instances have it")
    }
}

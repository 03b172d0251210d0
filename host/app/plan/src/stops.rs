//! The stored stops: the filters that used to accept messages and now reject all. A stop thereby survives a restart, and
//! follows its consumers to another instance.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};
use tracing::debug;
use weir_auth::AuditLog;
use weir_filter::{Bindings, SavedStop};
use weir_types::millis;

/// The group of the notes.
const GROUP: &str = "stopped-filters";

/// Interval at which an instance looks for stops that have begun or ended on it.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which it otherwise compares its stops with the stored ones.
const SYNC_INTERVAL: Duration = Duration::from_secs(10);

/// The serde names are the stored format.
#[derive(Serialize, Deserialize)]
struct Note {
    stop: SavedStop,
    #[serde(with = "millis")]
    saved: SystemTime,
}

struct Keeper {
    audit: AuditLog,
    bindings: Arc<Bindings>,
    /// The stops of this instance that the store had after the last comparison, by key. `None` before the first.
    held: Option<BTreeMap<String, SavedStop>>,
    /// When it last tried to compare them, and which stops it had then.
    attempt: Option<(Instant, Vec<String>)>,
}

/// Restores the stored stops, and keeps them current. The bindings must have been loaded. Returns only after a panic.
pub async fn keep_stops(audit: AuditLog, bindings: Arc<Bindings>) {
    let mut keeper = Keeper { audit, bindings, held: None, attempt: None };
    while let Ok(returned) = tokio::task::spawn_blocking(move || keeper.step()).await {
        keeper = returned;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

impl Keeper {
    fn current(&self) -> BTreeMap<String, SavedStop> {
        self.bindings.stops().into_iter().map(|stop| (stop.key(), stop)).collect()
    }

    fn step(mut self) -> Self {
        let keys = Vec::from_iter(self.current().into_keys());
        if self.attempt.as_ref().is_none_or(|(at, known)| at.elapsed() >= SYNC_INTERVAL || *known != keys) {
            self.attempt = Some((Instant::now(), keys));
            if let Err(error) = self.synchronize() {
                // The stops stay in memory, and the status reports an outage of the store.
                debug!(%error, "cannot store which filters have stopped accepting");
            }
        }
        self
    }

    fn synchronize(&mut self) -> io::Result<()> {
        let (before, mut stored) = (self.current(), BTreeMap::new());
        // A later release may write other notes.
        let notes =
            self.audit.all_notes(GROUP)?.into_iter().filter_map(|json| serde_json::from_slice(&json).ok());
        for Note { stop, saved } in notes {
            let key = stop.key();
            let has_ended = self.holds(&key).is_some() && !before.contains_key(&key);
            if has_ended || SavedStop::has_expired(saved) || !self.bindings.continue_stop(&stop, saved) {
                self.audit.set_note(GROUP, &key, None)?;
                continue;
            }
            if self.held.is_none() {
                self.bindings.restore_stop(&stop);
            }
            stored.insert(key, stop);
        }
        let mut held = BTreeMap::new();
        for (key, stop) in self.current() {
            let is_unchanged = self.holds(&key).or(stored.get(&key)) == Some(&stop);
            let is_deleted = !stored.contains_key(&key);
            // It has expired, or another instance has seen the filter accept.
            if is_unchanged && is_deleted && self.bindings.end_idle_stop(&stop) {
                continue;
            }
            if !is_unchanged || is_deleted {
                let note = serde_json::to_vec(&Note { stop: stop.clone(), saved: SystemTime::now() })?;
                self.audit.set_note(GROUP, &key, Some(&note))?;
            }
            held.insert(key, stop);
        }
        self.held = Some(held);
        Ok(())
    }

    fn holds(&self, key: &str) -> Option<&SavedStop> {
        self.held.as_ref()?.get(key)
    }
}

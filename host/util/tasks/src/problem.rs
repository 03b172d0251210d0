//! Problems: lasting conditions under which a part of weir cannot do its job. The log and the status show each one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing::{info, warn};

/// The reason of each raised problem, by its id.
static RAISED: Mutex<BTreeMap<u64, String>> = Mutex::new(BTreeMap::new());

/// One thing that can be wrong with this process. It is listed from [`raise`](Self::raise) until it is cleared or dropped.
#[derive(Debug)]
pub struct Problem {
    id: u64,
}

impl Default for Problem {
    fn default() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed) }
    }
}

impl Problem {
    /// Lists the problem, and logs it unless it is listed already. `reason` gives the cause, the consequence and the
    /// remedy, and replaces the previous one.
    pub fn raise(&self, reason: impl Into<String>) {
        let reason = reason.into();
        let previous = RAISED.lock().insert(self.id, reason.clone());
        if previous.is_none() {
            warn!("{reason}");
        }
    }

    /// Ends the problem, and logs that if it was listed.
    pub fn clear(&self) {
        let previous = RAISED.lock().remove(&self.id);
        if let Some(problem) = previous {
            info!(problem, "a problem has ended");
        }
    }

    /// Raises the problem if there is a reason, and clears it otherwise.
    pub fn set(&self, reason: Option<String>) {
        match reason {
            Some(reason) => self.raise(reason),
            None => self.clear(),
        }
    }

    /// Returns the reason, if the problem is raised.
    pub fn reason(&self) -> Option<String> {
        RAISED.lock().get(&self.id).cloned()
    }
}

impl Drop for Problem {
    fn drop(&mut self) {
        RAISED.lock().remove(&self.id);
    }
}

/// Returns the distinct reasons of this process's raised problems.
pub fn problems() -> BTreeSet<String> {
    RAISED.lock().values().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_is_listed_with_its_last_reason_until_it_is_cleared_or_dropped() {
        let listed = || Vec::from_iter(problems().into_iter().filter(|reason| reason.starts_with("test ")));
        let [cleared, dropped] = [(); 2].map(|()| Problem::default());
        cleared.raise("test a");
        cleared.raise("test b");
        dropped.set(Some("test c".to_owned()));
        assert_eq!(listed(), ["test b", "test c"]);
        cleared.clear();
        assert_eq!((listed(), cleared.reason()), (vec!["test c".to_owned()], None));
        drop(dropped);
        assert!(listed().is_empty());
    }
}

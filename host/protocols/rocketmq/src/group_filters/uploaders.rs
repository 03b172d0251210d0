//! The groups whose consumers upload a filter of their own. No other filter may take its place, even if it is not active
//! yet or has been rejected.
//!
//! A group counts from the arrival of an upload until its consumers have stopped repeating it. Each process posts its
//! groups, so that other instances and its own successor know them too.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use weir_filter::MEMBER_TIMEOUT;
use weir_registry::{MAX_GROUPS, digest_of};
use weir_state::Stores;
use weir_tasks::contain_async;

const FOLDER: &str = "rocketmq/uploading-groups";

/// Interval at which a post is renewed. It expires after [`MEMBER_TIMEOUT`].
const RENEWAL_INTERVAL: Duration = Duration::from_secs(25);

/// Minimum interval between two posts.
const POST_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum interval between two reads of the posts. A pull waits longer than both intervals for its consumer's upload.
const READ_INTERVAL: Duration = Duration::from_secs(3);

/// Maximum number of groups. It exceeds that of the registrations, because rejected uploads count too.
const MAX_UPLOADERS: usize = 10 * MAX_GROUPS;

/// Groups are known by the digest of `topic@group`, which bounds the size of a post.
pub(super) struct Uploaders {
    /// Held briefly.
    local: Mutex<HashMap<String, Activity>>,
    /// Notified when a group is missing from this process's post.
    unposted: Notify,
    /// Where the posts are, and since when this process serves.
    stores: OnceLock<(Stores, Instant)>,
    /// The groups of all processes, as of the last successful read. Held briefly.
    posted: Mutex<HashSet<String>>,
    /// Locked during a read, because other pulls would make the same one.
    read_at: tokio::sync::Mutex<Option<Instant>>,
}

struct Activity {
    in_progress: usize,
    last_ended: Instant,
}

impl Activity {
    fn is_current(&self) -> bool {
        self.in_progress > 0 || self.last_ended.elapsed() < MEMBER_TIMEOUT
    }
}

/// An upload, from its arrival until it is registered or rejected.
pub(super) struct Arrival<'a> {
    uploaders: &'a Uploaders,
    key: String,
}

fn key_of(group: &str) -> String {
    digest_of(group.as_bytes())[..16].to_owned()
}

impl Uploaders {
    pub(super) fn new() -> Self {
        Self {
            local: Mutex::default(),
            unposted: Notify::new(),
            stores: OnceLock::new(),
            posted: Mutex::default(),
            read_at: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn arrive(&self, group: &str) -> Option<Arrival<'_>> {
        let (key, mut local) = (key_of(group), self.local.lock());
        if !local.get(&key).is_some_and(Activity::is_current) {
            if local.len() >= MAX_UPLOADERS {
                return None;
            }
            self.unposted.notify_one();
        }
        let new = Activity { in_progress: 0, last_ended: Instant::now() };
        local.entry(key.clone()).or_insert(new).in_progress += 1;
        Some(Arrival { uploaders: self, key })
    }

    /// Returns whether the group uploads to this process.
    pub(super) fn is_local(&self, group: &str) -> bool {
        self.local.lock().get(&key_of(group)).is_some_and(Activity::is_current)
    }

    /// Returns whether the group uploads to any process, as far as the last [read](Self::read_posts) shows.
    pub(super) fn contains(&self, group: &str) -> bool {
        self.is_local(group) || self.posted.lock().contains(&key_of(group))
    }

    pub(super) fn share_through(&self, stores: &Stores) {
        self.stores.get_or_init(|| (stores.clone(), Instant::now()));
    }

    /// Reads the posts, unless that has just been done. After a failure, those of the previous read still apply.
    pub(super) async fn read_posts(&self) {
        let Some((stores, started)) = self.stores.get() else { return };
        let mut read_at = self.read_at.lock().await;
        if read_at.is_some_and(|at| at.elapsed() < READ_INTERVAL) {
            return;
        }
        // Consumers could not repeat their uploads while weir was down, however long that lasted.
        let lifetime = if started.elapsed() < MEMBER_TIMEOUT { Duration::MAX } else { MEMBER_TIMEOUT };
        match stores.posted::<Vec<String>>(FOLDER, lifetime).await {
            Ok(posts) => *self.posted.lock() = posts.into_iter().flatten().collect(),
            Err(error) => debug!(%error, "cannot read the groups that upload filters"),
        }
        *read_at = Some(Instant::now());
    }

    /// Forgets the groups that have stopped uploading, and returns the others.
    fn expire(&self) -> Vec<String> {
        let mut local = self.local.lock();
        local.retain(|_, activity| activity.is_current());
        local.keys().cloned().collect()
    }

    /// Never returns.
    pub(super) async fn keep_posting(&self) {
        let name = format!("{:016x}", RandomState::new().hash_one(std::process::id()));
        let mut is_post_empty = true;
        loop {
            let _renewal_is_due = timeout(RENEWAL_INTERVAL, self.unposted.notified()).await;
            let groups = self.expire();
            if groups.is_empty() && is_post_empty {
                continue;
            }
            match contain_async("a post of the groups that upload filters", self.post(&name, &groups)).await {
                Ok(true) => is_post_empty = groups.is_empty(),
                Ok(false) | Err(_) => self.unposted.notify_one(),
            }
            sleep(POST_INTERVAL).await;
        }
    }

    /// Returns whether the post is stored.
    async fn post(&self, name: &str, groups: &[String]) -> bool {
        let Some((stores, _)) = self.stores.get() else { return false };
        if let Err(error) = stores.post(FOLDER, name, groups).await {
            debug!(%error, "cannot record the groups that upload filters");
            return false;
        }
        // Only a read deletes the posts of processes that have ended.
        self.read_posts().await;
        true
    }
}

impl Drop for Arrival<'_> {
    fn drop(&mut self) {
        if let Some(activity) = self.uploaders.local.lock().get_mut(&self.key) {
            activity.in_progress -= 1;
            activity.last_ended = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn group_counts_until_its_consumers_stop_uploading() {
        let uploaders = Uploaders::new();
        let arrival = uploaders.arrive("T@G");
        advance(2 * MEMBER_TIMEOUT).await;
        assert_eq!(uploaders.expire().len(), 1, "the upload is still being compiled");
        drop(arrival);
        advance(MEMBER_TIMEOUT / 2).await;
        assert!(uploaders.contains("T@G") && !uploaders.contains("T@H"));
        advance(MEMBER_TIMEOUT / 2).await;
        assert!(!uploaders.contains("T@G") && uploaders.expire().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn post_outlasts_any_downtime_until_consumers_could_have_uploaded_again() {
        let directory = tempfile::tempdir().unwrap();
        let stores = Stores::local(directory.path().to_owned()).unwrap();
        let [before, after] = [Uploaders::new(), Uploaders::new()];
        before.share_through(&stores);
        drop(before.arrive("T@G"));
        assert!(before.post("before", &before.expire()).await);
        let post = directory.path().join(FOLDER).join("before.json");
        fs::File::open(&post).unwrap().set_modified(SystemTime::now() - 100 * MEMBER_TIMEOUT).unwrap();

        after.share_through(&stores);
        after.read_posts().await;
        assert!(after.contains("T@G") && !after.contains("T@H"));
        advance(MEMBER_TIMEOUT).await;
        after.read_posts().await;
        assert!(!after.contains("T@G") && !post.exists());
    }
}

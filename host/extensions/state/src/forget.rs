//! Deleting the record of a deleted subscription, which may be created again at any moment.
//!
//! A consumer that has read a mark does not write it again, so no mark may be deleted under a consumer. The deleter
//! therefore sets a fence, then asks the cluster whether the subscription is gone, then deletes the facts, and the fence
//! last. A consumer reads the record only after the broker has accepted it. So either the deleter finds the
//! subscription, or the consumer finds the fence and waits, or the deletion is over.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use weir_bucket::{Bucket, ListedObject};
use weir_types::TopicName;

use crate::contents::is_within;
use crate::facts::{self, FOLDER, Mark};
use crate::records::Records;
use crate::stores::{READ_TIMEOUT, blocking, store_is_down};

/// The start of a fence's name. Each deleter has its own.
pub(crate) const FENCE: &str = "deleting-";

/// A deleter starts no deletion later than this after its fence.
const DELETION_TIME: Duration = Duration::from_secs(15);

/// Age at which the fence of a deleter that has crashed is ignored. It allows for slow requests and wrong clocks.
const FENCE_LIFETIME: Duration = Duration::from_secs(300);

/// Returns whether a record with these objects is being deleted.
pub(crate) fn is_fenced(objects: &[ListedObject]) -> bool {
    let is_current = |object: &ListedObject| is_within(FENCE_LIFETIME, object.modified, SystemTime::now());
    objects.iter().any(|object| object.name.starts_with(FENCE) && is_current(object))
}

fn delete(bucket: &Bucket, key: &str, names: &[String], deadline: Instant) -> io::Result<()> {
    for name in names {
        if Instant::now() > deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        bucket.delete(&format!("{FOLDER}/{key}/{name}"))?;
    }
    bucket.delete_empty_folder(&format!("{FOLDER}/{key}"));
    Ok(())
}

impl Records {
    /// Deletes the record of a subscription that has been deleted, and returns whether nothing is left. Its marks are
    /// deleted only if `is_gone` confirms that again. If it has had rewritten batches, they also stay while a client
    /// `may_hold_batches`.
    ///
    /// # Errors
    /// Fails if the store or the data directory does.
    pub async fn forget(
        &self,
        (topic, subscription): (&TopicName, &str),
        may_hold_batches: bool,
        is_gone: impl Future<Output = bool>,
    ) -> io::Result<bool> {
        let replica = &self.replica;
        if replica.status.borrow().failure.is_some() || replica.outbox.is_store_down() {
            return Err(store_is_down());
        }
        let (key, store) = (facts::key(topic, subscription), &replica.bucket);
        if replica.outbox.has_any(&key) {
            return Ok(false);
        }
        let list = async |bucket| {
            let key = key.clone();
            let objects = blocking(bucket, move |bucket: &Bucket| facts::list(bucket, &key)).await?;
            let is_left = |object: &ListedObject| !is_fenced(std::slice::from_ref(object));
            io::Result::Ok(Vec::from_iter(objects.into_iter().filter(is_left).map(|object| object.name)))
        };
        let (mut stored, mut copied) = (list(store).await?, list(&self.stores.local).await?);
        let has = |wanted: &dyn Fn(&str) -> bool| stored.iter().chain(&copied).any(|name| wanted(name));
        let mut keeps_marks = may_hold_batches && has(&|name| name == Mark::Rewritten.name());
        let needs_fence = !keeps_marks && has(&|name| name != facts::FILTER);
        if keeps_marks {
            [&mut stored, &mut copied]
                .into_iter()
                .for_each(|names| names.retain(|name| name == facts::FILTER));
        }
        let (deadline, mut fence) = (Instant::now() + DELETION_TIME, None);
        // Without its filter, a record says that the filter is unknown. That is always safe.
        if needs_fence {
            let name = format!("{FOLDER}/{key}/{FENCE}{:016x}", getrandom::u64()?);
            let mut unused = UnusedFence(Some((Arc::clone(store), name.clone())));
            fence = Some(name.clone());
            blocking(store, move |store| store.put(&name, b"")).await?;
            if !tokio::time::timeout_at(deadline.into(), is_gone).await.unwrap_or(false) {
                (copied, stored, keeps_marks) = (Vec::new(), Vec::new(), true);
            }
            unused.0 = None;
        }
        // One blocking task does the rest, so that a shutdown does not interrupt it.
        let local = Arc::clone(&self.stores.local);
        blocking(store, move |store| {
            // The copy goes first, because a reader would restore the store's marks from it. After a failure the fence
            // stays until it expires, because a deletion may still be on its way.
            delete(&local, &key, &copied, deadline)?;
            delete(store, &key, &stored, deadline)?;
            fence.iter().try_for_each(|fence| store.delete(fence))?;
            store.delete_empty_folder(&format!("{FOLDER}/{key}"));
            Ok(!keeps_marks)
        })
        .await
    }
}

/// A fence behind which nothing has been deleted yet. It is removed if the deleter is cancelled, as at a shutdown.
struct UnusedFence(Option<(Arc<Bucket>, String)>);

impl Drop for UnusedFence {
    fn drop(&mut self) {
        let Some((store, name)) = self.0.take() else { return };
        let (done, finished) = std::sync::mpsc::channel();
        let _detached = std::thread::Builder::new().spawn(move || drop(done.send(store.delete(&name))));
        let _expires_anyway = finished.recv_timeout(READ_TIMEOUT);
    }
}

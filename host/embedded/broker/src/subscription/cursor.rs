//! Cursor persistence: the writer task and durable seeks. `cursor_recovery.rs` restores what is written here.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_inspect::log_quarantined;
use weir_store::{CursorFilterState, CursorState, QuarantineChanges};

use super::Subscription;
use crate::error::BrokerError;
use crate::failure_log::FailureSource;
use crate::fault_points::FaultPoint;
use crate::position::SeekTarget;
use crate::tasks::{blocking, sleep_unless_stopped};

/// Minimum time between cursor writes. Acknowledgements that arrive in between share one write; the first one
/// after an idle period is written immediately.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default)]
pub(crate) struct WriteProgress {
    version: u64,
    failed: Option<(u64, BrokerError)>,
    ended: bool,
}

/// Persists the cursor whenever it changes, and once more when the subscription stops.
pub(crate) async fn run_writer(subscription: Arc<Subscription>) {
    let mut persisted = 0;
    let mut failure_tracker = FailureSource::new(&subscription.topic.context.cursor_failures);
    loop {
        let stopping = tokio::select! {
            () = subscription.dirty.notified() => false,
            () = subscription.stop.cancelled() => true,
        };
        let has_failed = subscription.state.lock().pause.failure().is_some();
        if has_failed || subscription.topic.context.abandoned.load(Ordering::Acquire) {
            break;
        }
        if stopping {
            // A drain cancels the tasks before it closes the topics. With consumers, the cursor would look like that of a crash.
            subscription.stop();
            subscription.state.lock().record_idle_checkpoint();
        }
        if subscription.state.lock().version() > persisted {
            match write(&subscription).await {
                (version, Ok(())) => {
                    if let Some(summary) = failure_tracker.record_success() {
                        tracing::info!(failures = summary.failures, "cursor writes have recovered");
                    }
                    persisted = version;
                    subscription.written.send_modify(|state| state.version = version);
                }
                (version, Err(error)) => {
                    if let Some(summary) = failure_tracker.record_failure(Instant::now()) {
                        tracing::warn!(
                            topic = %subscription.topic.name, subscription = subscription.name, %error,
                            cursors = summary.failing_sources, failures = summary.failures,
                            "failed to persist cursor; retrying (logged once a minute while any \
                                 cursor fails)"
                        );
                    }
                    subscription.written.send_modify(|state| state.failed = Some((version, error)));
                    subscription.dirty.notify_one();
                    sleep_unless_stopped(RETRY_DELAY, &subscription.stop).await;
                }
            }
        }
        if stopping {
            break;
        }
        sleep_unless_stopped(WRITE_INTERVAL, &subscription.stop).await;
    }
}

/// Releases the callers that wait for a write, after [`run_writer`] has ended.
pub(super) fn mark_ended(subscription: &Subscription) {
    subscription.written.send_modify(|state| state.ended = true);
}

/// Persists the current cursor and returns its version.
async fn write(subscription: &Arc<Subscription>) -> (u64, Result<(), BrokerError>) {
    let this = Arc::clone(subscription);
    let write = move || {
        let deleted = this.deleted.lock();
        // Take the snapshot only under `deleted`, or it could overwrite a concurrent seek with older state.
        let (version, required_version, cursor, rows) = {
            let state = this.state.lock();
            (state.version(), state.required_version(), state.cursor(), state.quarantine.unwritten())
        };
        let mut done = if *deleted { Ok(()) } else { this.put(&cursor, &rows) };
        if done.is_ok() && required_version > this.written.borrow().version {
            // Sync this version: a lost acknowledgement only causes a duplicate, but losing the state that
            // gives acknowledgements their meaning could lose a message.
            done = this.topic.context.records.sync().map_err(BrokerError::from);
        }
        if done.is_ok() {
            this.state.lock().quarantine.mark_persisted(version);
        }
        (version, done)
    };
    let done = tokio::task::spawn_blocking(write).await;
    done.unwrap_or_else(|_panicked| {
        (subscription.state.lock().version(), Err(BrokerError::aborted("writing a cursor")))
    })
}

/// Moves the cursor. The store is updated first, so that a failure leaves the cursor unchanged.
///
/// # Errors
/// Fails if the cursor cannot be written or the subscription is closed.
pub(crate) async fn move_to(subscription: Arc<Subscription>, target: SeekTarget) -> Result<(), BrokerError> {
    let work = move || {
        let deleted = subscription.deleted.lock();
        if *deleted || subscription.stop.is_cancelled() {
            return Err(subscription.closed());
        }
        let (records, topic) = (&subscription.topic.context.records, subscription.topic.id);
        let mut on_disk = BTreeSet::from_iter(records.quarantined_positions(topic, &subscription.name)?);
        let (version, mut rows, mut cursor) = {
            let state = subscription.state.lock();
            (state.version(), state.quarantine.unwritten(), state.cursor_at(target.mark_delete))
        };
        // Messages that the seek reopens leave quarantine. Their persisted rows are deleted afterwards; until
        // then, the cursor takes precedence over them.
        rows.retain(|location, row| row.is_none() || target.skips(*location));
        cursor.filtered =
            cursor.filtered.map(|filtered| CursorFilterState { deferred_up_to: None, ..filtered });
        cursor.partly_acked.extend(target.partial_batch.clone());
        let done = subscription.put(&cursor, &rows);
        if done.is_ok() {
            subscription.topic.context.fault_hook.trigger(FaultPoint::AfterSeek);
        }
        {
            let mut state = subscription.state.lock();
            match done {
                Ok(()) => {
                    state.quarantine.mark_persisted(version);
                    for (location, row) in rows {
                        match row {
                            Some(_) => on_disk.insert(location),
                            None => on_disk.remove(&location),
                        };
                    }
                    state.seek(&target, on_disk);
                }
                // A failed write may still have reached the disk.
                Err(_) => state.force_rewrite(),
            }
        }
        subscription.wake.notify_one();
        subscription.dirty.notify_one();
        done
    };
    blocking("a seek", work).await
}

impl Subscription {
    /// Writes the cursor and its row changes. The caller must hold `deleted`. Blocks on disk I/O.
    fn put(&self, cursor: &CursorState, rows: &QuarantineChanges) -> Result<(), BrokerError> {
        let (context, topic) = (&self.topic.context, &self.topic);
        if !rows.is_empty() {
            context.fault_hook.trigger(FaultPoint::BeforeRows);
        }
        context.records.put_cursor_and_rows(topic.id, &self.name, cursor, rows)?;
        if !rows.is_empty() {
            context.fault_hook.trigger(FaultPoint::AfterRows);
        }
        let quarantined = rows.iter().filter_map(|(location, row)| Some((*location, row.as_ref()?)));
        log_quarantined(&topic.name, &self.name, quarantined);
        Ok(())
    }

    pub(super) fn closed(&self) -> BrokerError {
        BrokerError::Closing(format!("subscription {} is closed", self.name))
    }
}

/// Resolves once the cursor state that must be durable before further deliveries has been persisted. It
/// nearly always resolves immediately.
pub(crate) async fn persist_before_sending(subscription: &Arc<Subscription>) -> Result<(), BrokerError> {
    let version = subscription.state.lock().record_sending();
    if !subscription.durable || subscription.written.borrow().version >= version {
        return Ok(());
    }
    subscription.dirty.notify_one();
    wait_until_persisted(Arc::clone(subscription), version).await
}

/// Resolves when the cursor writer task has ended.
pub(crate) async fn closed(subscription: &Subscription) {
    // The subscription owns the sender, so the channel cannot close.
    let mut states = subscription.written.subscribe();
    let _never_closed = states.wait_for(|state| state.ended).await;
}

/// Resolves when the cursor has been persisted at `version` or later, or immediately if it is not durable.
pub(crate) async fn wait_until_persisted(
    subscription: Arc<Subscription>,
    version: u64,
) -> Result<(), BrokerError> {
    if !subscription.durable {
        return Ok(());
    }
    let mut states = subscription.written.subscribe();
    let reached = |state: &WriteProgress| {
        state.ended || state.version >= version || state.failed.as_ref().is_some_and(|(at, _)| *at >= version)
    };
    let state = states.wait_for(reached).await;
    let state = state.map_err(|_closed| BrokerError::aborted("writing a cursor"))?;
    match &state.failed {
        _ if state.version >= version => Ok(()),
        Some((at, error)) if *at >= version => Err(error.clone()),
        // The writer has ended: the subscription was deleted or drained before this acknowledgement.
        _ => Err(subscription.closed()),
    }
}

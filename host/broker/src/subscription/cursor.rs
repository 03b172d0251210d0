//! Cursor persistence: the writer task and durable seeks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_store::{CursorState, Filtered, MessagePlace, Position, RowChanges};

use super::steps::Step;
use super::{Subscription, naming};
use crate::error::BrokerError;
use crate::trouble::Troubled;

/// Minimum time between cursor writes. Acknowledgements that arrive in between share one write; the first one
/// after an idle period is written immediately.
const WRITE_PAUSE: Duration = Duration::from_millis(10);

/// Delay before a failed write is retried.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// Returns the position at which to continue reading after an entry. The store skips to the next existing
/// entry.
pub(crate) fn next(position: Position) -> Position {
    match position.entry.checked_add(1) {
        Some(entry) => Position { entry, ..position },
        None => Position { ledger: position.ledger.saturating_add(1), entry: 0 },
    }
}

/// Returns the mark-delete position at which `position` is read next, or `None` for the start of the topic.
pub(crate) fn before(position: Position) -> Option<Position> {
    match position.entry.checked_sub(1) {
        Some(entry) => Some(Position { entry, ..position }),
        None => Some(Position { ledger: position.ledger.checked_sub(1)?, entry: u64::MAX }),
    }
}

/// The cursor state after a seek.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub mark_delete: Option<Position>,
    /// If the seek targets a message within a batch, that entry and its indexes from the target onwards.
    pub within: Option<(Position, Vec<u32>)>,
}

impl Target {
    /// Returns whether a message precedes the target.
    pub(crate) fn skips(&self, place: MessagePlace) -> bool {
        let is_skipped_within = |(position, rest): &(Position, Vec<u32>)| {
            *position == place.position && !rest.contains(&place.index)
        };
        Some(place.position) <= self.mark_delete || self.within.as_ref().is_some_and(is_skipped_within)
    }
}

/// The progress of the cursor writer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Written {
    version: u64,
    failed: Option<(u64, BrokerError)>,
    ended: bool,
}

/// Persists the cursor whenever it changes, and once more when the subscription stops.
pub(crate) async fn keep_written(subscription: Arc<Subscription>) {
    let mut written = 0;
    let mut trouble = Troubled::new(&subscription.topic.engine.unwritten_cursors);
    loop {
        let stopping = tokio::select! {
            () = subscription.dirty.notified() => false,
            () = subscription.stop.cancelled() => true,
        };
        if subscription.topic.engine.abandoned.load(Ordering::Acquire) {
            subscription.written.send_modify(|state| state.ended = true);
            return;
        }
        if stopping {
            subscription.window.lock().note_rest();
        }
        if subscription.window.lock().version() > written {
            match write(&subscription).await {
                (version, Ok(())) => {
                    if let Some(stood) = trouble.worked() {
                        tracing::info!(failures = stood.failures, "cursor writes have recovered");
                    }
                    written = version;
                    subscription.written.send_modify(|state| state.version = version);
                }
                (version, Err(error)) => {
                    if let Some(stands) = trouble.failed(Instant::now()) {
                        tracing::warn!(
                            topic = %subscription.topic.name, subscription = subscription.name, %error,
                            cursors = stands.troubled, failures = stands.failures,
                            "failed to persist cursor; retrying (logged once a minute while any \
                                 cursor fails)"
                        );
                    }
                    subscription.written.send_modify(|state| state.failed = Some((version, error)));
                    subscription.dirty.notify_one();
                    pause(&subscription, FAILURE_PAUSE, stopping).await;
                }
            }
        }
        if stopping {
            subscription.written.send_modify(|state| state.ended = true);
            return;
        }
        pause(&subscription, WRITE_PAUSE, stopping).await;
    }
}

async fn pause(subscription: &Subscription, how_long: Duration, stopping: bool) {
    if stopping {
        return;
    }
    tokio::select! {
        () = tokio::time::sleep(how_long) => {}
        () = subscription.stop.cancelled() => {}
    }
}

/// Persists the current cursor and returns its version.
async fn write(subscription: &Arc<Subscription>) -> (u64, Result<(), BrokerError>) {
    let writing = Arc::clone(subscription);
    let write = move || {
        let deleted = writing.deleted.lock();
        // Take the snapshot only under `deleted`, or it could overwrite a concurrent seek with older state.
        let (version, needed, cursor, rows) = {
            let window = writing.window.lock();
            (window.version(), window.needed(), window.cursor(), window.unwritten_rows())
        };
        let mut done = if *deleted { Ok(()) } else { writing.put(&cursor, &rows) };
        if done.is_ok() && needed > writing.written.borrow().version {
            // Sync this version: a lost acknowledgement only causes a duplicate, but losing the state that
            // gives acknowledgements their meaning could lose a message.
            done = writing.topic.engine.records.sync().map_err(BrokerError::from);
        }
        if done.is_ok() {
            writing.window.lock().written(version);
        }
        (version, done)
    };
    let done = tokio::task::spawn_blocking(write).await;
    done.unwrap_or_else(|_panicked| {
        (subscription.window.lock().version(), Err(BrokerError::lost("writing a cursor")))
    })
}

/// Moves the cursor. The store is updated first, so that a failure leaves the cursor unchanged.
///
/// # Errors
/// Fails if the cursor cannot be written or the subscription is closed.
pub(crate) async fn move_to(subscription: Arc<Subscription>, target: Target) -> Result<(), BrokerError> {
    let work = move || {
        let deleted = subscription.deleted.lock();
        if *deleted || subscription.stop.is_cancelled() {
            return Err(subscription.ended());
        }
        let mut on_disk = subscription.row_places()?;
        let (version, mut rows, mut cursor) = {
            let window = subscription.window.lock();
            (window.version(), window.unwritten_rows(), window.cursor_at(target.mark_delete))
        };
        // Messages that the seek reopens leave quarantine. Their persisted rows are deleted afterwards; until
        // then, the cursor takes precedence over them.
        rows.retain(|place, row| row.is_none() || target.skips(*place));
        cursor.filtered = cursor.filtered.map(|filtered| Filtered { deferred_up_to: None, ..filtered });
        cursor.partly.extend(target.within.clone());
        let done = subscription.put(&cursor, &rows);
        if done.is_ok() {
            subscription.topic.engine.steps.at(Step::SeekWritten);
        }
        {
            let mut window = subscription.window.lock();
            match done {
                Ok(()) => {
                    window.written(version);
                    for (place, row) in rows {
                        match row {
                            Some(_) => on_disk.insert(place),
                            None => on_disk.remove(&place),
                        };
                    }
                    window.seek(&target, on_disk);
                }
                // A failed write may still have reached the disk.
                Err(_) => window.rewrite(),
            }
        }
        subscription.wake.notify_one();
        subscription.dirty.notify_one();
        done
    };
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_panicked| BrokerError::lost("a seek"))?
}

impl Subscription {
    /// Writes the cursor and its row changes. The caller must hold `deleted`. Blocks on disk I/O.
    fn put(&self, cursor: &CursorState, rows: &RowChanges) -> Result<(), BrokerError> {
        let (engine, topic) = (&self.topic.engine, &self.topic);
        if !rows.is_empty() {
            engine.steps.at(Step::RowsUnwritten);
        }
        engine.records.put_cursor_and_rows(topic.id, &self.name, cursor, rows)?;
        if !rows.is_empty() {
            engine.steps.at(Step::RowsWritten);
        }
        let set_aside = rows.iter().filter_map(|(place, row)| Some((*place, row.as_ref()?)));
        naming::set_aside(&topic.name, &self.name, set_aside);
        Ok(())
    }

    /// Returns the positions of the messages that have persisted quarantine rows. Blocks on disk I/O.
    fn row_places(&self) -> Result<BTreeSet<MessagePlace>, BrokerError> {
        let places = self.topic.engine.records.row_places(self.topic.id, &self.name)?;
        Ok(places.into_iter().collect())
    }

    pub(super) fn ended(&self) -> BrokerError {
        BrokerError::Closing(format!("subscription {} is closed", self.name))
    }
}

/// Resolves once the cursor state that must be durable before further deliveries has been persisted. It
/// nearly always resolves immediately.
pub(crate) async fn before_sending(subscription: &Arc<Subscription>) -> Result<(), BrokerError> {
    let version = subscription.window.lock().note_sending();
    if !subscription.durable || subscription.written.borrow().version >= version {
        return Ok(());
    }
    subscription.dirty.notify_one();
    written(Arc::clone(subscription), version).await
}

/// Resolves when the cursor writer task has ended.
pub(crate) async fn ended(subscription: &Subscription) {
    // The subscription owns the sender, so the channel cannot close.
    let mut states = subscription.written.subscribe();
    let _never_closed = states.wait_for(|state| state.ended).await;
}

/// Resolves when the cursor has been persisted at `version` or later.
pub(crate) async fn written(subscription: Arc<Subscription>, version: u64) -> Result<(), BrokerError> {
    let mut states = subscription.written.subscribe();
    let reached = |state: &Written| {
        state.ended || state.version >= version || state.failed.as_ref().is_some_and(|(at, _)| *at >= version)
    };
    let state = states.wait_for(reached).await;
    let state = state.map_err(|_closed| BrokerError::lost("writing a cursor"))?;
    match &state.failed {
        _ if state.version >= version => Ok(()),
        Some((at, error)) if *at >= version => Err(error.clone()),
        // The writer has ended: the subscription was deleted or drained before this acknowledgement.
        _ => Err(subscription.ended()),
    }
}

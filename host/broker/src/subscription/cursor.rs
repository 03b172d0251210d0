//! The cursor's lasting part: writing it down, and moving it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_store::{CursorState, Filtered, MessagePlace, Position, RowChanges};

use super::steps::Step;
use super::{Subscription, naming};
use crate::error::BrokerError;
use crate::trouble::Troubled;

/// Between two writes of a cursor: acknowledgements that come meanwhile share one. An acknowledgement
/// after a quiet time is written at once.
const WRITE_PAUSE: Duration = Duration::from_millis(10);

/// After a write that failed.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// Where reading goes on behind an entry. The store gives the next one that there is.
pub(crate) fn next(position: Position) -> Position {
    match position.entry.checked_add(1) {
        Some(entry) => Position { entry, ..position },
        None => Position { ledger: position.ledger.saturating_add(1), entry: 0 },
    }
}

/// The position that a cursor stands at when `position` is the next to be read; `None`: at the beginning.
pub(crate) fn before(position: Position) -> Option<Position> {
    match position.entry.checked_sub(1) {
        Some(entry) => Some(Position { entry, ..position }),
        None => Some(Position { ledger: position.ledger.checked_sub(1)?, entry: u64::MAX }),
    }
}

/// Where a seek puts a cursor.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub mark_delete: Option<Position>,
    /// The next entry and its messages from the seek's index on, if the seek ends within a batch.
    pub within: Option<(Position, Vec<u32>)>,
}

impl Target {
    /// Whether a message lies before the target.
    pub(crate) fn skips(&self, place: MessagePlace) -> bool {
        let is_skipped_within = |(position, rest): &(Position, Vec<u32>)| {
            *position == place.position && !rest.contains(&place.index)
        };
        Some(place.position) <= self.mark_delete || self.within.as_ref().is_some_and(is_skipped_within)
    }
}

/// How far the cursor has been written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Written {
    version: u64,
    failed: Option<(u64, BrokerError)>,
    ended: bool,
}

/// Writes the subscription's cursor down whenever it has changed, until the subscription stops; then once
/// more.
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
                        tracing::info!(failures = stood.failures, "cursors are written again");
                    }
                    written = version;
                    subscription.written.send_modify(|state| state.version = version);
                }
                (version, Err(error)) => {
                    if let Some(stands) = trouble.failed(Instant::now()) {
                        tracing::warn!(
                            topic = %subscription.topic.name, subscription = subscription.name, %error,
                            cursors = stands.troubled, failures = stands.failures,
                            "cursor not written; trying again, and telling once a minute while any fails"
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

/// Writes the cursor as it is; gives back its version.
async fn write(subscription: &Arc<Subscription>) -> (u64, Result<(), BrokerError>) {
    let writing = Arc::clone(subscription);
    let write = move || {
        let deleted = writing.deleted.lock();
        // Not before: a seek that is written meanwhile would be written over with what was before it.
        let (version, needed, cursor, rows) = {
            let window = writing.window.lock();
            (window.version(), window.needed(), window.cursor(), window.unwritten_rows())
        };
        let mut done = if *deleted { Ok(()) } else { writing.put(&cursor, &rows) };
        if done.is_ok() && needed > writing.written.borrow().version {
            // Losing an acknowledgement causes a duplicate; losing what decides its meaning could lose a message.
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

/// Moves the cursor: on disk first, so that a failure leaves it where it was.
///
/// # Errors
/// When it cannot be written, or the subscription has ended.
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
        // What comes again by itself is not set aside any more. Rows of it that the disk has are taken away
        // afterwards: until then the cursor is what counts.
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
                // A write that failed may be found later all the same.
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
    /// Blocks on the disk; `deleted` is to be held.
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

    /// Where the messages lie that the disk has rows of. Blocks on the disk.
    fn row_places(&self) -> Result<BTreeSet<MessagePlace>, BrokerError> {
        let places = self.topic.engine.records.row_places(self.topic.id, &self.name)?;
        Ok(places.into_iter().collect())
    }

    pub(super) fn ended(&self) -> BrokerError {
        BrokerError::Closing(format!("subscription {} is closed", self.name))
    }
}

/// Resolves when the cursor on disk says what it has to before clients get more: at once, nearly always.
pub(crate) async fn before_sending(subscription: &Arc<Subscription>) -> Result<(), BrokerError> {
    let version = subscription.window.lock().note_sending();
    if !subscription.durable || subscription.written.borrow().version >= version {
        return Ok(());
    }
    subscription.dirty.notify_one();
    written(Arc::clone(subscription), version).await
}

/// Resolves when the task that writes the cursor has come to its end.
pub(crate) async fn ended(subscription: &Subscription) {
    // The sender is the subscription's, so it is there.
    let mut states = subscription.written.subscribe();
    let _never_closed = states.wait_for(|state| state.ended).await;
}

/// Resolves when the cursor has been written at least as of `version`.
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
        // It ended: deleted, or drained before this acknowledgement came.
        _ => Err(subscription.ended()),
    }
}

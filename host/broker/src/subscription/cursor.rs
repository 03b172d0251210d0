//! The cursor's lasting part: what it knew when it was loaded, and writing it down.

use std::collections::{BTreeMap, BTreeSet};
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

/// What a loaded cursor says of entries that have not been read since.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    done: Vec<(Position, Position)>,
    partly: BTreeMap<Position, Arc<[u32]>>,
}

impl Snapshot {
    pub(crate) fn of(cursor: CursorState) -> Self {
        let partly = cursor.partly.into_iter().map(|(position, rest)| (position, rest.into()));
        Self { done: cursor.done, partly: partly.collect() }
    }

    pub(crate) fn is_done(&self, position: Position) -> bool {
        let runs = self.done.partition_point(|(_, up_to)| *up_to < position);
        self.done.get(runs).is_some_and(|(after, _)| *after < position)
    }

    /// Whether one message is.
    pub(crate) fn is_message_done(&self, place: MessagePlace) -> bool {
        match self.partly.get(&place.position) {
            Some(rest) => rest.binary_search(&place.index).is_err(),
            None => self.is_done(place.position),
        }
    }

    /// These messages, ascending, are not done any more; with each, how many its entry holds.
    pub(crate) fn reopen(&mut self, messages: &[(MessagePlace, u32)]) {
        for (place, of) in messages {
            let position = place.position;
            if let Some(rest) = self.partly.get_mut(&position) {
                let mut all = rest.to_vec();
                if let Err(at) = all.binary_search(&place.index) {
                    all.insert(at, place.index);
                    *rest = all.into();
                }
            } else if self.is_done(position) && *of > 1 {
                self.partly.insert(position, Arc::new([place.index]));
            }
        }
        // Each run is cut where a message of it is not done: once over all of them, however many there are.
        let mut opened = messages.iter().map(|(place, _)| place.position).peekable();
        let mut done = Vec::with_capacity(self.done.len() + messages.len());
        for (after, up_to) in std::mem::take(&mut self.done) {
            let mut from = after;
            while let Some(position) = opened.next_if(|position| *position <= up_to) {
                if position <= from {
                    continue;
                }
                if let Some(end) = before(position).filter(|end| *end > from) {
                    done.push((from, end));
                }
                from = position;
            }
            if from < up_to {
                done.push((from, up_to));
            }
        }
        self.done = done;
    }

    /// The messages of a batch that are still to be acknowledged, if some are.
    pub(crate) fn rest(&self, position: Position) -> Option<Arc<[u32]>> {
        self.partly.get(&position).cloned()
    }

    pub(crate) fn done(&self) -> &[(Position, Position)] {
        &self.done
    }

    /// The batches of which a part is done, with how many messages are left of each.
    pub(crate) fn partly(&self) -> impl Iterator<Item = (Position, u64)> {
        self.partly.iter().map(|(position, rest)| (*position, rest.len() as u64))
    }

    /// What was read is known better elsewhere.
    pub(crate) fn forget_up_to(&mut self, frontier: Position) {
        let runs = self.done.partition_point(|(_, up_to)| *up_to <= frontier);
        self.done.drain(..runs);
        if self.partly.first_key_value().is_some_and(|(first, _)| *first <= frontier) {
            self.partly = self.partly.split_off(&next(frontier));
        }
    }

    /// Adds what lies behind the frontier.
    pub(crate) fn append_to(&self, cursor: &mut CursorState, frontier: Option<Position>) {
        for (after, up_to) in &self.done {
            if Some(*up_to) > frontier {
                cursor.done.push((frontier.map_or(*after, |frontier| frontier.max(*after)), *up_to));
            }
        }
        let partly = self.partly.iter().filter(|(position, _)| Some(**position) > frontier);
        cursor.partly.extend(partly.map(|(position, rest)| (*position, rest.to_vec())));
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
        let (version, cursor, rows) = {
            let window = writing.window.lock();
            (window.version(), window.cursor(), window.unwritten_rows())
        };
        let done = if *deleted { Ok(()) } else { writing.put(&cursor, &rows) };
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
pub(crate) async fn move_to(
    subscription: Arc<Subscription>,
    mark_delete: Option<Position>,
) -> Result<(), BrokerError> {
    let work = move || {
        let deleted = subscription.deleted.lock();
        if *deleted || subscription.stop.is_cancelled() {
            return Err(subscription.ended());
        }
        let mut on_disk = subscription.row_places()?;
        let (version, mut rows, filtered) = {
            let window = subscription.window.lock();
            (window.version(), window.unwritten_rows(), window.filtered())
        };
        // What comes again by itself is not set aside any more. Rows of it that the disk has are taken away
        // afterwards: until then the cursor is what counts.
        rows.retain(|place, row| row.is_none() || Some(place.position) <= mark_delete);
        let filtered = filtered.map(|filtered| Filtered { cumulative: None, ..filtered });
        let cursor = CursorState { mark_delete, filtered, ..CursorState::default() };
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
                    window.seek(mark_delete, on_disk);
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const ENTRIES: u64 = 24;

    fn at(entry: u64) -> Position {
        Position { ledger: 1, entry }
    }

    /// How many messages an entry holds.
    fn messages(entry: u64) -> u32 {
        if entry.is_multiple_of(3) { 3 } else { 1 }
    }

    /// The cursor that knows these messages as done.
    fn cursor(done: &BTreeMap<(u64, u32), bool>) -> CursorState {
        let mut cursor = CursorState { mark_delete: None, ..CursorState::default() };
        for entry in 0..ENTRIES {
            let rest: Vec<u32> = (0..messages(entry)).filter(|index| !done[&(entry, *index)]).collect();
            match (rest.len(), cursor.done.last_mut()) {
                (0, Some((_, up_to))) if Some(*up_to) == before(at(entry)) => *up_to = at(entry),
                (0, _) => {
                    let after = before(at(entry)).unwrap_or(at(0));
                    cursor.done.push((after, at(entry)));
                }
                (left, _) if left < messages(entry) as usize => cursor.partly.push((at(entry), rest)),
                _ => {}
            }
        }
        cursor
    }

    proptest! {
        #[test]
        fn what_is_reopened_is_not_done_and_all_else_is_as_before(
            done in prop::collection::vec(any::<bool>(), 3 * ENTRIES as usize),
            reopened in prop::collection::btree_set((0..ENTRIES, 0_u32..3), 0..20),
        ) {
            let all = (0..ENTRIES).flat_map(|entry| (0..messages(entry)).map(move |index| (entry, index)));
            let mut done: BTreeMap<(u64, u32), bool> = all.zip(done).collect();
            let mut snapshot = Snapshot::of(cursor(&done));
            let reopened: Vec<(u64, u32)> =
                reopened.into_iter().filter(|(entry, index)| *index < messages(*entry)).collect();
            let place = |(entry, index)| MessagePlace { position: at(entry), index };
            let told: Vec<_> = reopened.iter().map(|one| (place(*one), messages(one.0))).collect();
            snapshot.reopen(&told);
            done.extend(reopened.into_iter().map(|one| (one, false)));
            for (one, done) in done {
                prop_assert_eq!(snapshot.is_message_done(place(one)), done, "{:?} of {:?}", one, snapshot);
            }
            prop_assert!(snapshot.done.is_sorted() && snapshot.done.iter().all(|(after, up_to)| after < up_to));
        }
    }
}

//! Quarantine state of a subscription: the cause recorded for each message, and the row changes that are not
//! persisted yet.
//!
//! The cursor treats a quarantined message as acknowledged. Its row is written atomically with the cursor
//! that moves past it, and deleted atomically with the cursor that reopens it. Until such a write succeeds,
//! the row change stays here and is included in every attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_filter::{Failure, FilterVersion};
use weir_store::{MessagePlace, Position, Row, RowChanges};

use super::cursor::Target;
use super::window::Wait;

/// Maximum number of unpersisted row changes. A row takes about 300 bytes and at most 2.5 KiB. At the limit,
/// no further message is quarantined until the store accepts writes again.
const MAX_UNWRITTEN: usize = 8192;

/// The reason why a message is withheld or quarantined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A filter failed on the message when it was evaluated alone.
    Broke(Arc<Failure>),
    /// The entry cannot be decoded or rewritten.
    Unreadable(Arc<str>),
    /// This filter rescheduled the message repeatedly.
    PutOff(FilterVersion),
    /// The filter was not called, for example because other messages of the batch used up the time.
    NotTried,
}

/// Row kind for an entry that cannot be decoded. Other rows hold the kind of filter failure.
const UNREADABLE: &str = "unreadable";

/// Row kind for a message that was rescheduled too often.
const PUT_OFF: &str = "rescheduled";

impl Cause {
    /// Classifies the failure for which a chain withheld a message.
    pub(crate) fn of(failure: &Arc<Failure>) -> Self {
        match **failure {
            Failure::Broke { .. } => Self::Broke(Arc::clone(failure)),
            Failure::NotReached { .. }
            | Failure::Unavailable(_)
            | Failure::Resting { .. }
            | Failure::Away { .. } => Self::NotTried,
        }
    }

    /// Returns the cause to record if a waiting message is quarantined, or `None` if this kind of wait never
    /// leads to quarantine.
    pub(crate) fn to_set_aside(wait: &Wait) -> Option<Self> {
        match wait {
            Wait::Early(_) | Wait::Unasked(_) | Wait::Behind => None,
            Wait::Reschedule(_, by) => Some(Self::PutOff(by.clone())),
            Wait::Withhold(cause) | Wait::Aside(cause) => Some(cause.clone()),
        }
    }

    /// Returns whether the message itself failed, so that the attempt counts towards quarantine.
    pub(crate) fn is_a_try(&self) -> bool {
        !matches!(self, Self::NotTried)
    }

    /// Builds the row for a message that is being quarantined. Times are in milliseconds since the Unix
    /// epoch.
    pub(crate) fn row(&self, messages: u32, since: u64, at: u64, times: u32) -> Row {
        let mut row = Row {
            messages,
            since,
            at,
            times,
            kind: String::new(),
            class: String::new(),
            version: String::new(),
            sha256: String::new(),
            reason: String::new(),
        };
        match self {
            Self::Broke(failure) => {
                row.reason = failure.to_string();
                if let Failure::Broke { class, identity, broke } = &**failure {
                    row.kind = broke.kind.as_str().to_owned();
                    row.class = class.to_string();
                    row.version.clone_from(&identity.version);
                    row.sha256.clone_from(&identity.sha256);
                    row.reason.clone_from(&broke.reason);
                }
            }
            Self::Unreadable(reason) => {
                row.kind = UNREADABLE.to_owned();
                row.reason = reason.to_string();
            }
            Self::PutOff(by) => {
                row.kind = PUT_OFF.to_owned();
                row.class = by.class.to_string();
                if let Some(identity) = &by.identity {
                    row.version.clone_from(&identity.version);
                    row.sha256.clone_from(&identity.sha256);
                }
                row.reason = "the filter rescheduled the message again".to_owned();
            }
            Self::NotTried => {}
        }
        row
    }
}

/// The number of quarantine rows, and their unpersisted changes.
#[derive(Debug, Default)]
pub(crate) struct Aside {
    rows: usize,
    /// The pending change of each row, with the cursor version that it belongs to.
    changes: BTreeMap<MessagePlace, (u64, Option<Row>)>,
}

impl Aside {
    /// Restores the state from the number of valid rows on disk. The `stale` rows are scheduled for deletion.
    pub(crate) fn resume(rows: usize, stale: impl IntoIterator<Item = MessagePlace>, version: u64) -> Self {
        Self { rows, changes: stale.into_iter().map(|place| (place, (version, None))).collect() }
    }

    /// Returns the number of quarantined messages.
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Returns whether another message can be quarantined.
    pub(crate) fn has_room(&self, most: usize) -> bool {
        self.rows < most && self.changes.len() < MAX_UNWRITTEN
    }

    pub(crate) fn put(&mut self, place: MessagePlace, row: Row, version: u64) {
        self.rows += 1;
        self.changes.insert(place, (version, Some(row)));
    }

    /// Schedules a row for deletion.
    pub(crate) fn remove(&mut self, place: MessagePlace, version: u64) {
        self.rows = self.rows.saturating_sub(1);
        self.changes.insert(place, (version, None));
    }

    /// Returns the row changes that the next cursor write must include.
    pub(crate) fn unwritten(&self) -> RowChanges {
        self.changes.iter().map(|(place, (_, row))| (*place, row.clone())).collect()
    }

    /// Records that the cursor has been persisted at `version`.
    pub(crate) fn written(&mut self, version: u64) {
        self.changes.retain(|_, (of, _)| *of > version);
    }

    /// Applies the pending changes to a page of at most `limit` rows that was read from disk after `after`.
    pub(crate) fn overlay(
        &self,
        read: Vec<(MessagePlace, Row)>,
        after: Option<MessagePlace>,
        limit: usize,
    ) -> Vec<(MessagePlace, Row)> {
        // Rows after the end of a full page were not read, so ignore the changes there.
        let end = read.last().filter(|_| read.len() >= limit).map(|(last, _)| *last);
        let mut rows: BTreeMap<MessagePlace, Row> = read.into_iter().collect();
        for (place, (_, row)) in &self.changes {
            if Some(*place) <= after || end.is_some_and(|end| *place > end) {
                continue;
            }
            match row {
                Some(row) => rows.insert(*place, row.clone()),
                None => rows.remove(place),
            };
        }
        rows.into_iter().collect()
    }

    /// Applies the pending changes to the rows of one entry.
    pub(crate) fn overlay_entry(
        &self,
        read: Vec<(MessagePlace, Row)>,
        position: Position,
    ) -> Vec<(MessagePlace, Row)> {
        let mut rows: BTreeMap<MessagePlace, Row> = read.into_iter().collect();
        let [first, last] = [0, u32::MAX].map(|index| MessagePlace { position, index });
        for (place, (_, row)) in self.changes.range(first..=last) {
            match row {
                Some(row) => rows.insert(*place, row.clone()),
                None => rows.remove(place),
            };
        }
        rows.into_iter().collect()
    }

    /// Handles a seek to `target`: messages from there onwards leave quarantine and are delivered again.
    /// `on_disk` lists the persisted rows.
    pub(crate) fn seek(&mut self, target: &Target, on_disk: BTreeSet<MessagePlace>, version: u64) {
        let mut all = on_disk;
        for (place, (_, row)) in &self.changes {
            match row {
                Some(_) => all.insert(*place),
                None => all.remove(place),
            };
        }
        let reopened = |place: &MessagePlace| !target.skips(*place);
        self.rows = all.iter().filter(|place| !reopened(place)).count();
        for place in all.into_iter().filter(reopened) {
            self.changes.insert(place, (version, None));
        }
    }
}

//! Messages that are set aside for a subscription because they were tried in vain too often: what is said of
//! each, and which of them the disk does not know yet.
//!
//! Set aside, a message is done as far as the cursor is concerned. Its row is written in one batch with the
//! cursor that goes past it, and taken away in one batch with the cursor that holds it open again; until such a
//! batch is written, what is to become of the row is remembered here, and each further try brings it along.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_filter::{Failure, FilterVersion};
use weir_store::{MessagePlace, Position, Row, RowChanges};

use super::cursor::Target;
use super::window::Wait;

/// So many rows wait to be written, at most, of some 300 bytes each and never more than 2.5 KiB: while the disk
/// takes nothing, no further message is set aside.
const MAX_UNWRITTEN: usize = 8192;

/// Why a message is withheld.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A filter broke on it, judged alone.
    Broke(Arc<Failure>),
    /// Its entry cannot be opened, or not be cut.
    Unreadable(Arc<str>),
    /// This filter has put it off again and again.
    PutOff(FilterVersion),
    /// It was not its turn: others of its batch took all the time that there was.
    NotTried,
}

/// What a row says of an entry that cannot be read, where others name how a filter broke.
const UNREADABLE: &str = "unreadable";

/// … and of one that is put off.
const PUT_OFF: &str = "rescheduled";

impl Cause {
    /// Of what a chain withholds.
    pub(crate) fn of(failure: &Arc<Failure>) -> Self {
        match **failure {
            Failure::Broke { .. } => Self::Broke(Arc::clone(failure)),
            Failure::NotReached { .. }
            | Failure::Unavailable(_)
            | Failure::Resting { .. }
            | Failure::Away { .. } => Self::NotTried,
        }
    }

    /// Of a message that has waited too often; `None` if it waits for its time only.
    pub(crate) fn to_set_aside(wait: &Wait) -> Option<Self> {
        match wait {
            Wait::Early(_) | Wait::Unasked(_) | Wait::Behind => None,
            Wait::Reschedule(_, by) => Some(Self::PutOff(by.clone())),
            Wait::Withhold(cause) | Wait::Aside(cause) => Some(cause.clone()),
        }
    }

    /// Whether the message itself has failed.
    pub(crate) fn is_a_try(&self) -> bool {
        !matches!(self, Self::NotTried)
    }

    /// The row of a message that is set aside at this moment; times are in milliseconds since 1970.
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
                row.reason = "it has put the message off once more".to_owned();
            }
            Self::NotTried => {}
        }
        row
    }
}

/// How many rows there are, and what of them is not written.
#[derive(Debug, Default)]
pub(crate) struct Aside {
    rows: usize,
    /// What is to become of a row, and the cursor's version that it belongs to.
    changes: BTreeMap<MessagePlace, (u64, Option<Row>)>,
}

impl Aside {
    /// With the rows on the disk that count, and those that do not.
    pub(crate) fn resume(rows: usize, stale: impl IntoIterator<Item = MessagePlace>, version: u64) -> Self {
        Self { rows, changes: stale.into_iter().map(|place| (place, (version, None))).collect() }
    }

    /// How many messages are set aside.
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Whether one more may be.
    pub(crate) fn has_room(&self, most: usize) -> bool {
        self.rows < most && self.changes.len() < MAX_UNWRITTEN
    }

    pub(crate) fn put(&mut self, place: MessagePlace, row: Row, version: u64) {
        self.rows += 1;
        self.changes.insert(place, (version, Some(row)));
    }

    /// The row is to go.
    pub(crate) fn remove(&mut self, place: MessagePlace, version: u64) {
        self.rows = self.rows.saturating_sub(1);
        self.changes.insert(place, (version, None));
    }

    /// What the next write of the cursor has to bring along.
    pub(crate) fn unwritten(&self) -> RowChanges {
        self.changes.iter().map(|(place, (_, row))| (*place, row.clone())).collect()
    }

    /// The cursor is written as of this version.
    pub(crate) fn written(&mut self, version: u64) {
        self.changes.retain(|_, (of, _)| *of > version);
    }

    /// Of rows that were read from the disk behind `after`, at most `limit`: those that are still to be there,
    /// with those that are not written yet.
    pub(crate) fn overlay(
        &self,
        read: Vec<(MessagePlace, Row)>,
        after: Option<MessagePlace>,
        limit: usize,
    ) -> Vec<(MessagePlace, Row)> {
        // Beyond the last one of a full page nothing was read, so nothing is said.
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

    /// The same of the rows of one entry.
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

    /// The cursor was moved to `target`: messages from there on leave quarantine and are delivered again.
    /// `on_disk` are the rows that the disk has.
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

//! A stock client: how it tracks, merges and sends acknowledgements, and which messages it drops as duplicates.
//!
//! Sources: Pulsar `PersistentAcknowledgmentsGroupingTracker`, `timedAckGroupingTracker` in pulsar-client-go, and
//! `AckGroupingTrackerEnabled` in pulsar-client-cpp.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use weir_pulsar_common::{BatchSupport, ClientKind};
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::{AckType, CommandAck, MessageIdData};
use weir_wire::pulsar::entry::Entry;

use super::super::{Fate, Received, at};
use super::Id;
use crate::delivery::acks::{individual, whole};

/// The index with which a client compares the id of a whole entry.
const WHOLE: u32 = u32::MAX;

/// A client library with its consumer's options.
#[derive(Clone, Copy, Debug)]
pub(super) struct Library {
    pub(super) kind: ClientKind,
    pub(super) has_index_acks: bool,
    /// The property `weir.batch-index-ack`.
    pub(super) declares: Option<bool>,
}

/// One delivery of an entry.
pub(super) struct Copy {
    pub(super) entry: usize,
    /// The stored index of the message in each slot that is not empty.
    pub(super) slots: Vec<Option<u32>>,
    /// The slots that its ack set does not hide.
    pub(super) shown: Vec<u32>,
    is_batch: bool,
    /// The slots that have yet to be acknowledged.
    open: BTreeSet<u32>,
}

/// A message, as its place in [`Client::copies`] and its slot.
pub(super) type Message = (usize, u32);

/// An acknowledgement that waits to be sent.
#[derive(Clone, PartialEq)]
enum Pending {
    Whole,
    /// One set of open slots, whichever copies they belong to.
    Merged(BTreeSet<u32>),
    /// The open slots of each of these copies, at the time of sending.
    Copies(BTreeSet<usize>),
}

pub(super) struct Client {
    pub(super) library: Library,
    pub(super) copies: Vec<Copy>,
    pub(super) incoming: VecDeque<Message>,
    /// The entry and the index that it has sought. It drops the indexes up to there.
    pub(super) start: Option<(usize, u32)>,
    individual: BTreeMap<usize, Pending>,
    /// The entry and index of the highest cumulative acknowledgement. It outlasts a connection.
    last_cumulative: Option<(usize, u32)>,
    cumulative: Option<Pending>,
}

impl Library {
    pub(super) fn support(self) -> BatchSupport {
        let property = self.declares.map(|value| ("weir.batch-index-ack".to_owned(), value.to_string()));
        self.kind.batch_support(&property.into_iter().collect(), false).unwrap()
    }
}

impl Copy {
    pub(super) fn shown_ids(&self) -> impl Iterator<Item = Id> {
        self.shown.iter().filter_map(|slot| Some((self.entry, self.slots[*slot as usize]?)))
    }
}

impl Client {
    pub(super) fn new(library: Library) -> Self {
        Self {
            library,
            copies: Vec::new(),
            incoming: VecDeque::new(),
            start: None,
            individual: BTreeMap::new(),
            last_cumulative: None,
            cumulative: None,
        }
    }

    pub(super) fn id(&self, (copy, slot): Message) -> Id {
        (self.copies[copy].entry, self.copies[copy].slots[slot as usize].expect("an empty slot is shown"))
    }

    /// Queues the messages of an entry, and returns how many it has dropped. Go acknowledges those before its start.
    pub(super) fn receive(&mut self, delivered: &Received) -> u32 {
        let batch = Entry::parse(&delivered.bytes).unwrap().open(1 << 20).unwrap();
        let mut slots = Vec::new();
        for message in batch.messages() {
            let index = message.payload().first().map(|index| u32::from(*index));
            let is_rejected =
                [Fate::Reject, Fate::Never].map(|it| it as u64).contains(&message.sequence_id());
            assert!(index.is_none() || !is_rejected, "a client received rejected content");
            slots.push(index);
        }
        let ack_set = &delivered.command.ack_set;
        let all = 0..slots.len() as u32;
        let shown = Vec::from_iter(
            all.clone().filter(|slot| ack_set.is_empty() || ack_set::is_unacked(ack_set, *slot)),
        );
        // The other clients track hidden slots too, and so never complete a masked batch by themselves.
        let open = match self.library.kind {
            ClientKind::Java(version) if version >= [4, 2, 4] => shown.iter().copied().collect(),
            ClientKind::Go(version) if version >= [0, 22, 0] => shown.iter().copied().collect(),
            _ => all.collect(),
        };
        let entry = delivered.position().entry as usize;
        let copy = Copy { entry, slots, shown, is_batch: batch.is_batch(), open };
        let (skipped, rest): (Vec<u32>, Vec<u32>) =
            copy.shown.iter().partition(|slot| self.is_before_start(&copy, **slot));
        let new = Vec::from_iter(rest.into_iter().filter(|slot| !self.is_duplicate(&copy, *slot)));
        let (number, dropped) = (self.copies.len(), copy.shown.len() - new.len());
        self.incoming.extend(new.into_iter().map(|slot| (number, slot)));
        self.copies.push(copy);
        if matches!(self.library.kind, ClientKind::Go(_)) {
            skipped.into_iter().for_each(|slot| drop(self.acknowledge((number, slot))));
        }
        dropped as u32
    }

    pub(super) fn is_before_start(&self, copy: &Copy, slot: u32) -> bool {
        self.start.is_some_and(|(entry, index)| entry == copy.entry && (slot <= index || !copy.is_batch))
    }

    /// Returns the id in its SEEK. The application's id is from a batch of this size.
    pub(super) fn seek_id(&self, size: u32) -> MessageIdData {
        let (entry, index) = self.start.unwrap();
        match self.library.kind {
            ClientKind::Java(_) => {
                MessageIdData { ack_set: ack_set::from_unacked(index..size), ..whole(at(entry)) }
            }
            ClientKind::Go(_) => MessageIdData { batch_index: Some(index.cast_signed()), ..whole(at(entry)) },
            _ => whole(at(entry)),
        }
    }

    fn is_duplicate(&self, copy: &Copy, slot: u32) -> bool {
        let is_by_entry = match self.library.kind {
            ClientKind::Java(_) => !copy.is_batch,
            ClientKind::Go(_) => false,
            _ => true,
        };
        let index = if is_by_entry { WHOLE } else { slot };
        match self.individual.get(&copy.entry) {
            _ if Some((copy.entry, index)) <= self.last_cumulative => true,
            Some(Pending::Whole) => true,
            Some(Pending::Merged(open)) => !is_by_entry && !open.contains(&slot),
            Some(Pending::Copies(_)) | None => false,
        }
    }

    /// Acknowledges a message, and returns the messages that this tells the broker of.
    pub(super) fn acknowledge(&mut self, message @ (number, slot): Message) -> Vec<Id> {
        let copy = &mut self.copies[number];
        copy.open.remove(&slot);
        if copy.open.is_empty() {
            return self.acknowledge_entry(number);
        }
        if !self.library.has_index_acks {
            return Vec::new();
        }
        let pending = self.individual.entry(copy.entry).or_insert_with(|| match self.library.kind {
            ClientKind::Java(_) => Pending::Merged(copy.open.clone()),
            ClientKind::Go(_) => Pending::Merged((0..copy.slots.len() as u32).collect()),
            _ => Pending::Copies(BTreeSet::new()),
        });
        match pending {
            Pending::Whole => {}
            Pending::Merged(open) => _ = open.remove(&slot),
            Pending::Copies(copies) => _ = copies.insert(number),
        }
        vec![self.id(message)]
    }

    /// Acknowledges the entry of a copy, and returns the messages that it shows.
    pub(super) fn acknowledge_entry(&mut self, copy: usize) -> Vec<Id> {
        self.individual.insert(self.copies[copy].entry, Pending::Whole);
        self.copies[copy].shown.iter().map(|slot| self.id((copy, *slot))).collect()
    }

    pub(super) fn acknowledge_up_to(&mut self, (number, slot): Message) {
        let copy = &mut self.copies[number];
        copy.open.retain(|open| *open > slot);
        let (id, pending) = match self.library.kind {
            ClientKind::Go(_) if copy.open.is_empty() => (Some((copy.entry, slot)), Pending::Whole),
            _ if copy.open.is_empty() => (Some((copy.entry, WHOLE)), Pending::Whole),
            _ if !self.library.has_index_acks => {
                (copy.entry.checked_sub(1).map(|previous| (previous, WHOLE)), Pending::Whole)
            }
            ClientKind::Java(_) => {
                (Some((copy.entry, slot)), Pending::Merged((slot + 1..copy.slots.len() as u32).collect()))
            }
            _ => (Some((copy.entry, slot)), Pending::Copies([number].into())),
        };
        if id > self.last_cumulative {
            self.last_cumulative = id;
            self.cumulative = Some(pending);
        }
    }

    /// Returns the acknowledgements that it has collected, as it does every 100 ms.
    pub(super) fn flush(&mut self) -> Vec<CommandAck> {
        let (cumulative, pending) = (self.cumulative.take(), std::mem::take(&mut self.individual));
        let cumulative = self.last_cumulative.zip(cumulative).map(|((entry, _), pending)| CommandAck {
            ack_type: AckType::Cumulative.into(),
            ..individual(0, self.ids(entry, &pending))
        });
        let ids = Vec::from_iter(pending.iter().flat_map(|(entry, pending)| self.ids(*entry, pending)));
        cumulative.into_iter().chain((!ids.is_empty()).then(|| individual(0, ids))).collect()
    }

    fn ids(&self, entry: usize, pending: &Pending) -> Vec<MessageIdData> {
        let id = |open: &BTreeSet<u32>| MessageIdData {
            ack_set: ack_set::from_unacked(open.iter().copied()),
            ..whole(at(entry))
        };
        match pending {
            Pending::Whole => vec![whole(at(entry))],
            Pending::Merged(open) => vec![id(open)],
            Pending::Copies(copies) => copies.iter().map(|copy| id(&self.copies[*copy].open)).collect(),
        }
    }
}

//! Release of quarantined messages to a topic.
//!
//! A message is published once, however many dead letters it has. They are acknowledged after its receipt, so an
//! interrupted release can cause duplicates but no loss.

use std::collections::{BTreeSet, HashMap, HashSet};

use weir_filter::Bindings;
use weir_inspect::ToolError;
use weir_model::QuarantineChanged;
use weir_types::{Domain, TopicName};

use super::target::Target;
use super::{Acknowledger, not_quarantined};
use crate::Gateway;
use crate::cluster::side_producer::{EntryParts, chunk_of};
use crate::delivery::dead_letter::parts_of;
use crate::tools::backlog::{Backlog, Letter, LetterSelection, Origin};

/// Limit on the chunks that wait for the rest of their messages, in bytes.
const MAX_CHUNK_BYTES: usize = 128 << 20;

/// The topic to release messages to, and what the caller allows.
#[derive(Debug)]
pub struct Destination {
    /// A topic that the caller may produce to.
    pub topic: TopicName,
    /// Whether it may be the topic that the messages came from, or lack that topic's required bindings.
    pub is_forced: bool,
    /// Whether a subscription may be created if it has none.
    pub may_subscribe: bool,
}

impl Gateway {
    /// Publishes quarantined messages to a topic and removes them from the quarantine.
    ///
    /// # Errors
    /// As for [`drop_quarantined`](Self::drop_quarantined), and if the destination is unsuitable or refuses a
    /// message. The error says how many messages have been released; the others stay in quarantine.
    pub async fn release_quarantined(
        &self,
        topic: &TopicName,
        subscription: &str,
        selection: &LetterSelection,
        destination: &Destination,
    ) -> Result<QuarantineChanged, ToolError> {
        destination.check(topic, &self.bindings)?;
        self.run_tool(Box::pin(async {
            let letters = Backlog::open(self, topic, subscription).await?.into_topic();
            let released = match letters {
                Some(letters) => {
                    // Subscribing before reading keeps a concurrent request from releasing the same messages.
                    let acknowledger = Acknowledger::open(&self.cluster, letters).await?;
                    let backlog = Backlog::open(self, topic, subscription).await?;
                    let target = Target::new(self, destination).await?;
                    let remember = |source| self.remember_dropped(subscription, source);
                    release(backlog, selection, target, acknowledger, remember).await?
                }
                None => self
                    .ensure_exists(topic, Some(subscription))
                    .await
                    .map(|()| QuarantineChanged::default())?,
            };
            match selection {
                LetterSelection::Message(message) if released.messages == 0 => {
                    Err(not_quarantined(topic, subscription, *message))
                }
                _ => Ok(released),
            }
        }))
        .await
    }
}

impl Destination {
    fn check(&self, source: &TopicName, bindings: &Bindings) -> Result<(), ToolError> {
        let refusal = |reason: &str| format!("cannot release messages to {}: {reason}", self.topic);
        let reason = if self.topic.is_system() {
            "it is a system topic or a quarantine"
        } else if self.topic.domain() != Domain::Persistent {
            "a non-persistent topic could lose them"
        } else if self.is_forced {
            return Ok(());
        } else if self.topic.base() == source.base() {
            return Err(ToolError::NeedsForce(refusal(
                "they came from there, and every subscription would get them again; use --force (force=true) to do it anyway",
            )));
        } else if let Some(binding) = bindings.required_only_of(source, &self.topic) {
            return Err(ToolError::NeedsForce(refusal(&format!(
                "they are originals, and {binding} does not cover that topic; give it a required binding with the same \
                 filters and no further exempt role, or use --force (force=true) to show them to all its readers"
            ))));
        } else {
            return Ok(());
        };
        Err(ToolError::NotAllowed(refusal(reason)))
    }
}

async fn release(
    mut backlog: Backlog<'_>,
    selection: &LetterSelection,
    mut target: Target<'_>,
    acknowledger: Acknowledger,
    on_dropped: impl Fn((TopicName, Origin)),
) -> Result<QuarantineChanged, ToolError> {
    let (mut assembly, mut letters, mut sent) = (Assembly::default(), Vec::new(), Ok(()));
    let mut damaged = BTreeSet::new();
    // Reading continues after a failure, to find the other dead letters of the messages that have been sent.
    let read = loop {
        match backlog.next().await {
            Ok(Some(letter)) if !letter.is_in(selection) => {}
            Ok(Some(letter)) if letter.is_damaged() => {
                damaged.insert(letter.record.id);
            }
            Ok(Some(letter)) => {
                letters.push((letter.origin, letter.entry.position, letter.source.clone()));
                if sent.is_ok()
                    && let Some(entries) = assembly.add(&letter)
                {
                    sent = target.send(&letter, entries).await;
                }
            }
            Ok(None) => break backlog.ensure_complete(),
            Err(error) => break Err(error),
        }
    };
    let confirmed = target.finish().await;
    letters.retain(|(origin, ..)| target.stored.contains(origin));
    let positions: Vec<_> = letters.iter().map(|(_, position, _)| *position).collect();
    let messages = target.stored.len() as u64;
    acknowledger.acknowledge(&positions).await.map_err(|error| {
        ToolError::Cluster(format!("published {messages} messages, but they are still quarantined: {error}"))
    })?;
    letters.into_iter().for_each(|(.., source)| on_dropped(source));
    let warnings = Vec::from_iter(target.warning);
    let partly = |error: &dyn std::fmt::Display| {
        [&[format!("released {messages} messages, but {error}")], &warnings[..]].concat().join("; ")
    };
    match sent.and(confirmed).and(read).and(ensure_none_damaged(&damaged)).and(assembly.ensure_complete()) {
        Ok(()) => Ok(QuarantineChanged { messages, warnings }),
        Err(error @ (ToolError::Cluster(_) | ToolError::TooSlow(_))) => {
            Err(ToolError::Cluster(partly(&error)))
        }
        Err(error) => Err(ToolError::Invalid(partly(&error))),
    }
}

fn ensure_none_damaged(ids: &BTreeSet<String>) -> Result<(), ToolError> {
    let Some(id) = ids.first() else { return Ok(()) };
    Err(ToolError::Invalid(format!(
        "damaged entries ({}, such as {id}) stay in quarantine until they are dropped, because a release would hide the \
         damage behind a new checksum",
        ids.len()
    )))
}

/// Collects one copy of each message. The chunks of several copies and messages may be interleaved.
#[derive(Default)]
pub(super) struct Assembly {
    complete: HashSet<Origin>,
    /// The id of each incomplete message, its first chunks and their size.
    partial: HashMap<Origin, (String, Vec<EntryParts>, usize)>,
    bytes: usize,
}

impl Assembly {
    /// Returns the entries of the letter's message if the letter completes it.
    pub(super) fn add(&mut self, letter: &Letter) -> Option<Vec<EntryParts>> {
        if self.complete.contains(&letter.origin) {
            return None;
        }
        let (entry, size) = (parts_of(&letter.entry.bytes), letter.entry.bytes.len());
        let (index, total) = chunk_of(&entry.0).unwrap_or((0, 1));
        let (_, entries, bytes) =
            self.partial.entry(letter.origin).or_insert_with(|| (letter.record.id.clone(), Vec::new(), 0));
        let is_last = index + 1 == total;
        if index != entries.len() || (!is_last && self.bytes + size > MAX_CHUNK_BYTES) {
            return None;
        }
        entries.push(entry);
        if !is_last {
            *bytes += size;
            self.bytes += size;
            return None;
        }
        self.bytes -= *bytes;
        self.complete.insert(letter.origin);
        self.partial.remove(&letter.origin).map(|(_, entries, _)| entries)
    }

    fn ensure_complete(&self) -> Result<(), ToolError> {
        let Some(id) = self.partial.values().map(|(id, ..)| id).min() else { return Ok(()) };
        Err(ToolError::Invalid(format!(
            "{} chunked messages, such as {id}, lack chunks or together exceed {MAX_CHUNK_BYTES} bytes; they stay \
             in quarantine until they are dropped",
            self.partial.len()
        )))
    }
}

//! The entries that the cluster stores, read with the gateway's own credentials for the operator's tools.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use tokio::runtime::Handle;
use weir_inspect::{EntrySource, Start, ToolError};
use weir_model::timestamp;
use weir_pulsar_common::RequestError;
use weir_types::{Domain, Position, StoredEntry, TopicName};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::entry::Entry;

use crate::cluster::Cluster;
use crate::cluster::reader::Reader;

/// The position before which no topic has entries.
pub(crate) const EARLIEST: Position = Position { ledger: 0, entry: 0 };

/// Time allowed for each entry.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// A broker finds a start time by its own clock, in whole seconds, so it is asked for this much more.
const CLOCK_MARGIN: Duration = Duration::from_secs(10);

/// Limit on the entries that are kept while looking for the chunks of a message, which may have 64 MiB.
const MAX_KEPT_BYTES: usize = 80 << 20;

/// One pass over the entries that a topic had when the pass began.
pub(crate) struct StoredEntries {
    reader: Reader,
    runtime: Handle,
    /// The topic's last entry.
    pub(crate) last: Option<Position>,
    has_unread: bool,
    /// Entries that have been read and are still needed.
    kept: VecDeque<StoredEntry>,
    kept_bytes: usize,
}

impl StoredEntries {
    /// Opens a non-partitioned topic or a partition.
    pub(crate) async fn open(cluster: &Cluster, topic: &TopicName, start: Start) -> Result<Self, ToolError> {
        if topic.domain() != Domain::Persistent {
            return Err(ToolError::NotAllowed(format!("{topic} is non-persistent and stores no messages")));
        }
        let (from, since) = match start {
            // Pulsar's ids are signed.
            Start::At(Position { ledger, entry }) => {
                let [ledger, entry] = [ledger, entry].map(|id| id.min(i64::MAX.cast_unsigned()));
                (Position { ledger, entry }, None)
            }
            Start::Since(time) => (EARLIEST, Some(time)),
        };
        let age = |time| Duration::from_millis(timestamp(SystemTime::now()).saturating_sub(time));
        let open = async {
            let credentials = cluster.own_credentials().await?;
            let mut reader = Reader::connect(cluster, &credentials, topic, "reader", false).await?;
            reader.start(from, since.map(|time| age(time) + CLOCK_MARGIN)).await?;
            Ok((reader.last().await?, reader))
        };
        let (last, reader) = open.await.map_err(|error| open_error(topic, &error))?;
        let mut entries = Self {
            reader,
            runtime: Handle::current(),
            last: last.map(|(last, _)| last),
            has_unread: last.is_some_and(|(last, is_ahead)| is_ahead && from <= last),
            kept: VecDeque::new(),
            kept_bytes: 0,
        };
        while let Some(entry) = entries.receive().await? {
            let is_due = |time| Entry::parse(&entry.bytes).is_ok_and(|entry| entry.publish_time() >= time);
            if entry.position >= from && since.is_none_or(is_due) {
                entries.keep(entry);
                break;
            }
        }
        Ok(entries)
    }

    /// Returns the first entry until it is taken or released.
    pub(crate) fn first(&self) -> Option<&StoredEntry> {
        self.kept.front()
    }

    /// Takes the next entry.
    pub(crate) async fn next(&mut self) -> Result<Option<StoredEntry>, ToolError> {
        match self.take_kept() {
            Some(entry) => Ok(Some(entry)),
            None => self.receive().await,
        }
    }

    async fn receive(&mut self) -> Result<Option<StoredEntry>, ToolError> {
        let Some(last) = self.last.filter(|_| self.has_unread) else { return Ok(None) };
        let entry = tokio::time::timeout(READ_TIMEOUT, self.reader.next()).await.map_err(|_elapsed| {
            ToolError::TooSlow(format!(
                "the cluster sent no entry for {} s, although the topic ends at {}:{}",
                READ_TIMEOUT.as_secs(),
                last.ledger,
                last.entry
            ))
        })??;
        let position = entry.position();
        self.has_unread = position < last;
        Ok((position <= last).then_some(StoredEntry {
            position,
            messages: entry.messages,
            bytes: entry.bytes,
        }))
    }

    fn keep(&mut self, entry: StoredEntry) {
        self.kept_bytes += entry.bytes.len();
        self.kept.push_back(entry);
    }

    fn take_kept(&mut self) -> Option<StoredEntry> {
        self.kept.pop_front().inspect(|entry| self.kept_bytes -= entry.bytes.len())
    }
}

impl EntrySource for StoredEntries {
    fn read(&mut self, from: Position, entries: usize, bytes: usize) -> Result<Vec<StoredEntry>, ToolError> {
        let first = self.kept.partition_point(|entry| entry.position < from);
        let (runtime, mut read, mut size) = (self.runtime.clone(), Vec::new(), 0);
        while read.len() < entries && size < bytes {
            if first + read.len() == self.kept.len()
                && self.kept_bytes < MAX_KEPT_BYTES
                && let Some(entry) = runtime.block_on(self.receive())?
            {
                self.keep(entry);
            }
            let Some(entry) = self.kept.get(first + read.len()) else { break };
            size += entry.bytes.len();
            read.push(entry.clone());
        }
        Ok(read)
    }

    fn release(&mut self, before: Position) {
        while self.first().is_some_and(|entry| entry.position < before) {
            self.take_kept();
        }
    }
}

fn open_error(topic: &TopicName, error: &RequestError) -> ToolError {
    match error.code {
        ServerError::TopicNotFound => ToolError::MessageNotFound(format!(
            "topic {topic} does not exist in the cluster; if it is partitioned, name one of its partitions"
        )),
        _ => ToolError::Cluster(format!("cannot read {topic}: {}", error.text)),
    }
}

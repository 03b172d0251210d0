//! A producer on a side connection, which sends without waiting for each receipt. It fails when nothing has moved for
//! a while, however long all its entries take.

use std::collections::VecDeque;
use std::time::SystemTime;

use bytes::Bytes;
use weir_model::timestamp;
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::command::{Command, CommandCloseProducer, CommandProducer, CommandSend, Schema};
use weir_wire::pulsar::{MessageMetadata, entry};

use super::side_connection::{SideConnection, unexpected};
use super::{unavailable, until};

/// Maximum number of entries without a receipt. Their receipts must fit in the socket's buffers.
const MAX_UNCONFIRMED: usize = 256;

/// Nothing is sent while entries of this size lack a receipt. A write would block, and the receipts would go unnoticed.
const MAX_UNCONFIRMED_BYTES: usize = 256 << 10;

/// Keeps a message out of geo-replication. Other clusters have the original, and quarantines of their own.
const LOCAL_CLUSTER: &str = "__local__";

/// The metadata and the payload of an entry.
pub(crate) type EntryParts = (MessageMetadata, Bytes);

/// A producer of a non-partitioned topic or a partition.
pub(crate) struct SideProducer {
    connection: SideConnection,
    /// The broker chooses a new name each time, so deduplication drops nothing.
    name: String,
    schema_version: Option<Bytes>,
    sequence_id: u64,
    /// The sequence ids and sizes of the entries without a receipt.
    unconfirmed: VecDeque<(u64, usize)>,
}

impl SideProducer {
    /// Opens a producer on a connection to the topic's owner.
    pub(crate) async fn open(
        mut connection: SideConnection,
        topic: &TopicName,
        schema: Option<Schema>,
        is_encrypted: bool,
    ) -> Result<Self, RequestError> {
        let request = CommandProducer {
            topic: topic.to_string(),
            schema,
            encrypted: Some(is_encrypted),
            ..CommandProducer::default()
        };
        match connection.request(request).await? {
            Command::ProducerSuccess(success) => Ok(Self {
                connection,
                name: success.producer_name,
                schema_version: success.schema_version.filter(|version| !version.is_empty()),
                sequence_id: 0,
                unconfirmed: VecDeque::new(),
            }),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the connection, for other requests while no entry is unconfirmed. If one of them consumes the notice that
    /// the producer is closed, its own response makes the next [`confirm`](Self::confirm) fail.
    pub(crate) fn connection(&mut self) -> &mut SideConnection {
        &mut self.connection
    }

    /// Returns a `uuid` for the chunks of the next message.
    pub(crate) fn next_uuid(&self) -> String {
        format!("{}-{}", self.name, self.sequence_id)
    }

    /// Returns how many of the last entries have no receipt. An entry counts even if sending it failed.
    pub(crate) fn unconfirmed(&self) -> usize {
        self.unconfirmed.len()
    }

    /// Sends a copy of an entry as this producer's own: undelayed, outside transactions, and with its schema.
    pub(crate) async fn send(&mut self, (metadata, payload): EntryParts) -> Result<(), RequestError> {
        let (sequence_id, chunk) = (self.sequence_id, chunk_of(&metadata));
        // Key_Shared subscriptions keep the chunks of a message without a key together by their sequence id.
        self.sequence_id += u64::from(chunk.is_none_or(|(index, total)| index + 1 >= total));
        let metadata = MessageMetadata {
            producer_name: self.name.clone(),
            sequence_id,
            highest_sequence_id: None,
            publish_time: timestamp(SystemTime::now()),
            schema_version: self.schema_version.clone(),
            deliver_at_time: None,
            replicated_from: None,
            replicate_to: vec![LOCAL_CLUSTER.to_owned()],
            txnid_least_bits: None,
            txnid_most_bits: None,
            ..metadata
        };
        let entry = entry::write(&metadata, &payload);
        self.unconfirmed.push_back((sequence_id, entry.len()));
        let num_messages = entry::declared_messages(&entry).map(u32::cast_signed);
        let send = CommandSend {
            sequence_id,
            num_messages,
            is_chunk: Some(chunk.is_some()),
            ..CommandSend::default()
        };
        self.connection.write(&send.into(), &entry).await?;
        while self.unconfirmed.len() > MAX_UNCONFIRMED
            || self.unconfirmed.iter().map(|(_, bytes)| bytes).sum::<usize>() > MAX_UNCONFIRMED_BYTES
        {
            self.confirm_next().await?;
        }
        Ok(())
    }

    /// Waits until the broker has stored all entries.
    pub(crate) async fn confirm(&mut self) -> Result<(), RequestError> {
        while !self.unconfirmed.is_empty() {
            self.confirm_next().await?;
        }
        Ok(())
    }

    async fn confirm_next(&mut self) -> Result<(), RequestError> {
        let receipt = match until(self.connection.stall_deadline(), self.connection.response()).await? {
            Command::SendReceipt(receipt) => receipt,
            other => return Err(unexpected(&other)),
        };
        // The receipt of a duplicate has the id -1.
        let is_stored = receipt.message_id.is_some_and(|id| id.entry_id != u64::MAX);
        let confirmed = self.unconfirmed.pop_front_if(|(id, _)| is_stored && *id == receipt.sequence_id);
        let (_, bytes) = confirmed.ok_or_else(|| unavailable("the broker did not store a message"))?;
        self.connection.recent_bytes = bytes;
        Ok(())
    }

    /// Answers the broker's pings, and returns when the producer can no longer be used.
    pub(crate) async fn idle(&mut self) {
        // An idle producer gets a command only if it is closed, or its credentials have expired.
        drop(self.connection.response().await);
    }

    /// Closes the producer, so that it no longer counts towards the topic's limit.
    pub(crate) async fn close(mut self) -> Result<(), RequestError> {
        self.connection.request(CommandCloseProducer::default()).await.map(drop)
    }
}

/// Returns a chunk's index and the number of chunks of its message.
pub(crate) fn chunk_of(metadata: &MessageMetadata) -> Option<(usize, usize)> {
    let total = usize::try_from(metadata.num_chunks_from_msg?).ok().filter(|total| *total > 1)?;
    Some((metadata.chunk_id?.try_into().ok()?, total))
}

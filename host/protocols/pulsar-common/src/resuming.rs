//! Where clients start: which requests are a reader's, and which indexes a client drops after a seek or a reconnect.
//!
//! Sources: `ConsumerImpl` and `ReaderImpl` in Pulsar's Java and C++ clients, and `partitionConsumer` and `newReader` in
//! pulsar-client-go.

use weir_pipeline::{Fill, ResumePoint};
use weir_types::Position;
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::{CommandSeek, CommandSubscribe, MessageIdData, SubType};

use crate::ClientKind;

impl ClientKind {
    /// Returns whether a request is a reader's.
    ///
    /// An Exclusive non-durable consumer that resumes sends the same request. Older Go and Java would not complete a
    /// reader's masked batches, so for them only a name that the client generates for readers counts.
    pub fn is_reader(self, request: &CommandSubscribe) -> bool {
        let has_generated_name = |length: usize, is_allowed: fn(&u8) -> bool| {
            request.subscription.rsplit_once('-').is_some_and(|(prefix, random)| {
                (prefix.ends_with("reader") || prefix.ends_with("Reader"))
                    && random.len() == length
                    && random.as_bytes().iter().all(is_allowed)
            })
        };
        !request.durable()
            && request.sub_type() == SubType::Exclusive
            && request.start_message_id.is_some()
            && match self {
                Self::Java(version) if version < [4, 1, 0] => has_generated_name(10, u8::is_ascii_hexdigit),
                Self::Go(_) => has_generated_name(5, u8::is_ascii_lowercase),
                _ => true,
            }
    }

    /// Returns the entry whose first indexes a non-durable consumer drops, because its request starts there. Go never states
    /// the index.
    pub fn start_point(self, request: &CommandSubscribe) -> Option<ResumePoint> {
        let id = request.start_message_id.as_ref().filter(|_| !request.durable())?;
        let unstated = if matches!(self, Self::Go(_) | Self::Unknown) { Fill::ALL } else { 0 };
        self.point(id, id.batch_index.map_or(unstated, slots_up_to))
    }

    /// Returns whether the client still drops the indexes of an earlier seek after this one, as Go does after a seek by time.
    pub fn keeps_earlier_seek(self, request: &CommandSeek) -> bool {
        request.message_id.is_none() && matches!(self, Self::Go(_) | Self::Unknown)
    }

    /// Returns the entry whose first indexes a consumer drops after a seek to `id`.
    ///
    /// Go states the index, and Java the indexes from there on. C++ states nothing, so a filled batch would repeat many
    /// messages. It leaves the entry unacknowledged on any broker, and so loses nothing by a mask.
    pub fn seek_point(self, id: &MessageIdData) -> Option<ResumePoint> {
        let first_wanted = || ack_set::first_unacked(&id.ack_set).map(|index| index.saturating_add(1));
        let point =
            self.point(id, id.batch_index.map(slots_up_to).or_else(first_wanted).unwrap_or(Fill::ALL))?;
        Some(ResumePoint {
            prefers_mask: matches!(self, Self::Cpp(version) if version >= [3, 2, 0]),
            ..point
        })
    }

    fn point(self, id: &MessageIdData, slots: u32) -> Option<ResumePoint> {
        let drops = !matches!(self, Self::Rust | Self::DotPulsar | Self::Flex);
        // The ids of the earliest and the latest message are -1 and the highest signed number.
        let is_entry = [id.ledger_id, id.entry_id].iter().all(|it| (0..i64::MAX).contains(&it.cast_signed()));
        let position = Position { ledger: id.ledger_id, entry: id.entry_id };
        (drops && is_entry).then_some(ResumePoint { position, slots, prefers_mask: false })
    }
}

/// Returns the number of slots up to and including an index, which is -1 for a whole entry.
fn slots_up_to(index: i32) -> u32 {
    u32::try_from(index).map_or(0, |index| index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const JAVA: ClientKind = ClientKind::Java([4, 0, 9]);
    const GO: ClientKind = ClientKind::Go([0, 19, 0]);
    const CPP: ClientKind = ClientKind::Cpp([4, 2, 0]);

    fn id(batch_index: Option<i32>, ack_set: &[i64]) -> MessageIdData {
        MessageIdData {
            ledger_id: 3,
            entry_id: 5,
            batch_index,
            ack_set: ack_set.into(),
            ..Default::default()
        }
    }

    fn non_durable(subscription: &str, start: MessageIdData) -> CommandSubscribe {
        CommandSubscribe {
            subscription: subscription.to_owned(),
            durable: Some(false),
            start_message_id: Some(start),
            ..CommandSubscribe::default()
        }
    }

    #[test]
    fn only_generated_names_are_readers_where_a_consumer_could_not_complete_masked_batches() {
        for (client, name, expected) in [
            (JAVA, "reader-0a1b2c3d4e", true),
            (JAVA, "role-multiTopicsReader-0a1b2c3d4e", true),
            (JAVA, "reader-service", false),
            (GO, "role-reader-qwert", true),
            (GO, "orders-reader-1", false),
            (ClientKind::Java([4, 1, 0]), "orders", true),
            (CPP, "orders", true),
        ] {
            let request = non_durable(name, id(None, &[]));
            assert_eq!(client.is_reader(&request), expected, "{name}");
            assert!(!client.is_reader(&CommandSubscribe { start_message_id: None, ..request }));
        }
    }

    #[test]
    fn point_covers_every_index_that_the_client_may_drop() {
        let earliest = MessageIdData { ledger_id: u64::MAX, entry_id: u64::MAX, ..MessageIdData::default() };
        for (client, id, after_seek, at_start) in [
            (GO, id(Some(4), &[]), Some((5, false)), Some(5)),
            (GO, id(Some(-1), &[]), Some((0, false)), Some(0)),
            (GO, id(None, &[]), Some((Fill::ALL, false)), Some(Fill::ALL)),
            (JAVA, id(Some(4), &[]), Some((5, false)), Some(5)),
            (JAVA, id(None, &[0b11_0000]), Some((5, false)), Some(0)),
            (JAVA, id(None, &[]), Some((Fill::ALL, false)), Some(0)),
            (CPP, id(None, &[]), Some((Fill::ALL, true)), Some(0)),
            (ClientKind::Unknown, id(None, &[]), Some((Fill::ALL, false)), Some(Fill::ALL)),
            (ClientKind::Rust, id(Some(4), &[]), None, None),
            (GO, earliest, None, None),
        ] {
            assert_eq!(
                client.seek_point(&id).map(|it| (it.slots, it.prefers_mask)),
                after_seek,
                "{client:?}"
            );
            assert_eq!(client.start_point(&non_durable("s", id)).map(|it| it.slots), at_start, "{client:?}");
        }
    }
}

//! SEEK on a relayed connection.
//!
//! The broker closes the consumer, and the client subscribes again, perhaps through another instance. From then on it drops
//! the first indexes of the entry that it has sought. So a seek waits until it is in the subscription's record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use weir_filter::observations::Behaviour;
use weir_pipeline::ResumePoint;
use weir_pulsar_common::{ClientKind, RequestError};
use weir_state::Seek;
use weir_types::{Position, TopicName};
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::CommandSeek;

use super::{Event, Relay, Request, encode};
use crate::Gateway;
use crate::cluster::credentials::Credentials;
use crate::cluster::reader::Reader;
use crate::cluster::unavailable;
use crate::delivery::acks::{MAX_ACK_SET_BITS, position};
use crate::delivery::advice;
use crate::delivery::consumer::Consumer;

/// Time allowed for reading the size of the sought entry.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of consumers whose seeks a connection remembers, and of seeks for each. The record has the others.
const MAX_CONSUMERS: usize = 10_000;
const MAX_SEEKS: usize = 16;

/// The seeks that have been made on one connection, by the consumer's id.
#[derive(Default)]
pub(super) struct Seeks(BTreeMap<u64, Sought>);

struct Sought {
    subscription: (TopicName, String),
    /// The recorded seeks that may be in effect, each with [`ResumePoint::prefers_mask`].
    own: Vec<(Seek, bool)>,
    /// Whether a seek has succeeded, which ends those that the consumer has made on other connections.
    has_succeeded: bool,
}

/// A seek on its way to the broker.
pub(super) struct PendingSeek {
    consumer_id: u64,
    /// The seeks that it ends if it succeeds.
    replaced: Vec<Seek>,
}

/// A seek after the job that it has waited for.
pub(super) struct HeldSeek {
    command: CommandSeek,
    /// `None` if the client keeps its earlier seek.
    pending: Result<Option<PendingSeek>, RequestError>,
}

impl Sought {
    fn is_of(&self, consumer: &Consumer) -> bool {
        self.subscription.0 == consumer.topic && self.subscription.1 == consumer.subscription()
    }
}

impl Seeks {
    /// Returns the entries whose first indexes a consumer that subscribes may drop.
    pub(super) fn points(&self, consumer: &Consumer) -> Vec<ResumePoint> {
        let sought = self.0.get(&consumer.id).filter(|sought| sought.is_of(consumer));
        let is_known = sought.is_some_and(|sought| sought.has_succeeded);
        let recorded = consumer.recorded_seeks().filter(|_| !is_known).map(|seek| (*seek, false));
        let all = recorded.chain(sought.iter().flat_map(|sought| sought.own.iter().copied()));
        all.map(|(Seek { position, slots, .. }, prefers_mask)| ResumePoint { position, slots, prefers_mask })
            .collect()
    }

    /// Forgets a consumer that its client has closed. Its seeks stay in the record, because a client also does that before
    /// it tries again to subscribe.
    pub(super) fn forget(&mut self, consumer_id: u64) {
        self.0.remove(&consumer_id);
    }

    fn begin(&mut self, consumer: &Consumer, new: Option<(Seek, bool)>) -> PendingSeek {
        let known = self.0.remove(&consumer.id).filter(|sought| sought.is_of(consumer));
        let mut sought = known.unwrap_or_else(|| Sought {
            subscription: (consumer.topic.clone(), consumer.subscription().to_owned()),
            own: Vec::new(),
            has_succeeded: false,
        });
        let replaced = sought.own.iter().map(|(seek, _)| *seek).collect();
        sought.own.extend(new);
        if sought.own.len() > MAX_SEEKS {
            sought.own.remove(0);
            sought.has_succeeded = false;
        }
        // Clients count their ids up.
        if self.0.len() >= MAX_CONSUMERS {
            self.0.pop_first();
        }
        self.0.insert(consumer.id, sought);
        PendingSeek { consumer_id: consumer.id, replaced }
    }
}

impl Relay {
    pub(super) fn seek(&mut self, mut command: CommandSeek) {
        let point = command.message_id.as_ref().and_then(|id| self.kind.seek_point(id));
        let first_wanted = self.take_ack_set(&mut command);
        let consumer = self.consumers.get(&command.consumer_id);
        let is_recovering =
            consumer.is_some_and(|it| self.gateway.bindings.recovery(&it.topic, it.subscription()).is_some());
        let keeps_earlier = self.kind.keeps_earlier_seek(&command);
        let Some(consumer) = consumer.filter(|_| is_recovering || !keeps_earlier) else {
            return self.to_broker.send(command);
        };
        let new = point
            .filter(|_| consumer.records_seeks() && !keeps_earlier)
            .map(|point| (Seek::new(consumer.name(), point.position, point.slots), point.prefers_mask));
        let pending = (!keeps_earlier).then(|| self.seeks.begin(consumer, new));
        // Without room, `request` refuses it.
        if (new.is_none() && first_wanted.is_none() && !is_recovering) || !self.has_room_for_request() {
            return self.release_seek(HeldSeek { command, pending: Ok(pending) });
        }
        let (gateway, credentials) = (Arc::clone(&self.gateway), self.login.credentials.clone());
        let (topic, name) = (consumer.topic.clone(), consumer.subscription().to_owned());
        let side_connections = Arc::clone(&self.side_connections);
        self.answering += 1;
        self.jobs.spawn(async move {
            if let Some((first, id)) = first_wanted.zip(command.message_id.as_mut()) {
                let read =
                    batch_size(&gateway, &credentials, &side_connections, (&topic, &name), position(id));
                // Without an ack set, the client skips the earlier messages itself, and leaves them in the backlog.
                if let Ok(Some(size)) = tokio::time::timeout(READ_TIMEOUT, read).await {
                    id.ack_set = ack_set::from_unacked(first..size.min(MAX_ACK_SET_BITS));
                }
            }
            let recorded = match new {
                Some((seek, _)) => gateway.records.add_seek(&topic, &name, seek).await,
                None => Ok(()),
            };
            let pending = recorded.map(|()| pending).map_err(|error| {
                unavailable(format!(
                    "cannot record the seek: {error}; check that storage.data can be written"
                ))
            });
            let pending =
                gateway.bindings.end_recovery(&topic, &name).await.map_err(unavailable).and(pending);
            Event { seek: Some(Box::new(HeldSeek { command, pending })), ..Event::default() }
        });
    }

    /// Removes the ack set, which ends with the batch in which the id was received. The stored batch may be longer, and the
    /// broker would acknowledge its end. Returns the first index of the set that should take its place, if any.
    fn take_ack_set(&mut self, command: &mut CommandSeek) -> Option<u32> {
        let is_go = matches!(self.kind, ClientKind::Go(_));
        let mut has_stored_batches = true;
        if let Some(filtered) = self.filtered(command.consumer_id) {
            let forms = filtered.acks.forms();
            has_stored_batches = !(forms.usual().is_rewritten() || forms.trims());
            let is_to_id = command.message_id.as_ref().is_some_and(|id| id.ledger_id.cast_signed() >= 0);
            if is_go && is_to_id && filtered.evaluator.own_properties.is_none() {
                filtered.evaluator.subscription.warn(advice::GO_SEEK);
            }
            self.consumers[&command.consumer_id].observe(&self.gateway, Behaviour::Sought);
        }
        let ack_set = std::mem::take(&mut command.message_id.as_mut()?.ack_set);
        ack_set::first_unacked(&ack_set).filter(|first| has_stored_batches && *first > 0)
    }

    /// Forwards a seek, or refuses it.
    pub(super) fn release_seek(&mut self, HeldSeek { command, pending }: HeldSeek) {
        match pending.transpose() {
            Some(pending) => self.request(command.request_id, pending.map(Request::Seek), &encode(command)),
            None => self.to_broker.send(command),
        }
    }

    /// Handles the broker's SUCCESS.
    pub(super) fn sought(&mut self, PendingSeek { consumer_id, replaced }: PendingSeek) {
        let Some(sought) = self.seeks.0.get_mut(&consumer_id) else { return };
        sought.has_succeeded = true;
        sought.own.retain(|(seek, _)| !replaced.contains(seek));
        let (records, (topic, name)) = (self.gateway.records.clone(), sought.subscription.clone());
        let removal = async move { records.remove_seeks(&topic, &name, replaced).await };
        tokio::spawn(weir_tasks::contain_async("the update of a record", removal));
    }
}

/// Returns the number of messages in a stored entry, if it can be read.
async fn batch_size(
    gateway: &Gateway,
    credentials: &Credentials,
    side_connections: &Semaphore,
    (topic, subscription): (&TopicName, &str),
    position: Position,
) -> Option<u32> {
    let _permit = side_connections.acquire().await;
    let mut reader = Reader::connect(&gateway.cluster, credentials, topic, subscription, false).await.ok()?;
    reader.start(position, None).await.ok()?;
    reader.next().await.ok().filter(|entry| entry.position() == position).map(|entry| entry.messages)
}

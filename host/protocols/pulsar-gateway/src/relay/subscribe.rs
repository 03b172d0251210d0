//! SUBSCRIBE on a relayed connection: consumer ids, and the frames that wait during an admission.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use weir_filter::Applicant;
use weir_filter::consumer_filter::PROPERTY;
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::command::{
    Command, CommandCloseConsumer, CommandError, CommandLookupTopic, CommandSubscribe, LookupType,
    ServerError,
};

use super::{Event, OWN_REQUEST, Relay, Request, encode};
use crate::FilterBringer;
use crate::cluster::unavailable;
use crate::delivery::admission::Admitted;
use crate::delivery::consumer::Consumer;

/// Time after which a SUBSCRIBE that another consumer was in the way of is repeated.
const REPEAT_DELAY: Duration = Duration::from_secs(1);

/// The frame that is forwarded when a step of the admission succeeds.
pub(super) enum HeldFrame {
    Subscribe(Bytes),
    RepeatedSubscribe(Bytes),
    Success(Bytes),
}

/// The ids of consumers that have acknowledged cumulatively into a batch while they were not open.
///
/// A client keeps a consumer's id when it reconnects, and sends a pending acknowledgement without waiting for SUCCESS.
/// The subscription's record must not be changed until the broker has accepted the consumer.
#[derive(Default)]
pub(super) struct StrayAcks(BTreeSet<u64>);

impl StrayAcks {
    /// A consumer may never return to this connection. Clients count their ids up, so the lowest is forgotten first.
    const MAX_IDS: usize = 10_000;

    pub(super) fn add(&mut self, id: u64) {
        if self.0.insert(id) && self.0.len() > Self::MAX_IDS {
            self.0.pop_first();
        }
    }

    fn take(&mut self, id: u64) -> bool {
        self.0.remove(&id)
    }
}

impl Relay {
    pub(super) fn subscribe(&mut self, mut request: CommandSubscribe, bytes: &[u8]) {
        let request_id = request.request_id;
        let consumer = Consumer::new(
            &self.gateway,
            request.clone(),
            self.kind,
            self.client.role.clone(),
            self.client_limits.unwrap_or_default(),
            Arc::clone(&self.index_acks),
        );
        if let (Err(error), Ok(topic)) = (&consumer, TopicName::new(&request.topic)) {
            let applicant = Applicant::new(&topic, &request.subscription, self.client.role.as_deref());
            self.gateway.bindings.refusals().refused(applicant, &error.text);
        }
        match consumer.and_then(|consumer| self.check_id(consumer)) {
            // Without room, `request` refuses it.
            Ok(consumer) if consumer.admission.needs_first_step() && self.has_room_for_request() => {
                let permitted = self.ask_permission(&consumer.topic);
                let check = consumer.admission.clone().before_subscribe(Arc::clone(&self.gateway), permitted);
                let (gateway, topic, name) =
                    (Arc::clone(&self.gateway), consumer.topic.clone(), request.subscription.clone());
                // If both sets have a filter, it is the same, or one is empty.
                let stated = [&request.subscription_properties, &request.metadata].into_iter().flatten();
                let text =
                    stated.filter(|it| it.key == PROPERTY).map(|it| it.value.trim()).max().map(str::to_owned);
                let bringer = if request.durable == Some(false) {
                    FilterBringer::Reader
                } else {
                    FilterBringer::Consumer
                };
                let check = async move {
                    let admitted = check.await?;
                    if let Some(text) = text {
                        gateway.check_new_filter(&topic, &name, &text, bringer).await?;
                    }
                    Ok(admitted)
                };
                let frame = match consumer.admission.properties_to_store() {
                    Some(added) => {
                        request
                            .subscription_properties
                            .retain(|it| added.iter().all(|new| new.key != it.key));
                        request.subscription_properties.extend(added);
                        encode(request)
                    }
                    None => Bytes::copy_from_slice(bytes),
                };
                self.hold(consumer, HeldFrame::Subscribe(frame), check);
            }
            Ok(consumer) => self.forward_subscribe(consumer, &Bytes::copy_from_slice(bytes), true),
            Err(error) => self.refuse(request_id, error),
        }
    }

    fn forward_subscribe(&mut self, consumer: Consumer, frame: &Bytes, may_repeat: bool) {
        let request_id = consumer.request_id();
        let request = Request::Subscribe(Box::new(consumer), may_repeat.then(|| frame.clone()));
        self.request(request_id, Ok(request), frame);
    }

    /// Handles the broker's refusal.
    ///
    /// Before it refuses a rival, the broker pings the holder, and takes any frame for the answer. If that is the client's own
    /// dead connection, its gateway sends nothing once it has seen the PING, but frames may have been on their way. The
    /// request is therefore repeated once.
    pub(super) fn subscribe_failed(&mut self, consumer: Consumer, frame: Option<Bytes>, error: CommandError) {
        let has_rival = matches!(error.error(), ServerError::ConsumerBusy | ServerError::ConsumerAssignError);
        let Some(frame) = frame.filter(|_| has_rival) else {
            self.release_id(consumer.id);
            return self.to_client.send(error);
        };
        let filter = consumer.filter.clone();
        self.hold(consumer, HeldFrame::RepeatedSubscribe(frame), async move {
            tokio::time::sleep(REPEAT_DELAY).await;
            Ok((filter, None))
        });
    }

    /// Looks up a topic on the client's connection. Any answer but a failure shows that the client may use it.
    fn ask_permission(&mut self, topic: &TopicName) -> oneshot::Receiver<Result<(), RequestError>> {
        // A client that could guess the id could have the answer for another topic taken as this one.
        let ((sender, permitted), request_id) = (oneshot::channel(), RandomState::new().hash_one(topic) >> 1);
        self.permissions.retain(|_, waiting| !waiting.is_closed());
        self.permissions.insert(request_id, sender);
        self.to_broker.send(CommandLookupTopic {
            request_id,
            topic: topic.to_string(),
            advertised_listener_name: self.gateway.cluster.listener_name.clone(),
            ..CommandLookupTopic::default()
        });
        permitted
    }

    /// Takes a broker's command if it answers such a lookup, and otherwise returns it.
    pub(super) fn offer_to_admissions(&mut self, command: Command) -> Option<Command> {
        let (request_id, failure) = match &command {
            Command::LookupTopicResponse(it) => {
                (it.request_id, (it.response() == LookupType::Failed).then(|| (it.error(), it.message())))
            }
            Command::Error(it) => (it.request_id, Some((it.error(), &*it.message))),
            _ => return Some(command),
        };
        let Some(waiting) = self.permissions.remove(&request_id) else { return Some(command) };
        let refuse = |(code, text)| Err(RequestError::of_lookup(code, text));
        let _timed_out = waiting.send(failure.map_or(Ok(()), refuse));
        None
    }

    /// Handles the broker's SUCCESS.
    pub(super) fn subscribed(&mut self, mut consumer: Consumer, bytes: &[u8]) {
        consumer.admission.accept(&self.gateway, self.login.watch_credentials());
        if !consumer.admission.has_record && !consumer.admission.needs_role() {
            return self.accept(consumer, bytes);
        }
        consumer.unsubscribe_guard = self.unsubscribe_guard(&consumer);
        let visibility = consumer.unsubscribe_guard.as_ref().map(|guard| guard.visibility().clone());
        let (gateway, stated) = (Arc::clone(&self.gateway), consumer.filter.clone());
        let check = consumer.admission.clone().after_subscribe(gateway, stated, visibility);
        self.hold(consumer, HeldFrame::Success(Bytes::copy_from_slice(bytes)), check);
    }

    fn hold(
        &mut self,
        consumer: Consumer,
        frame: HeldFrame,
        step: impl Future<Output = Admitted> + Send + 'static,
    ) {
        let serial = consumer.serial;
        self.admitting.insert(serial, (consumer, frame));
        self.answering += 1;
        self.jobs.spawn(async move { Event { admitted: Some((serial, step.await)), ..Event::default() } });
    }

    /// Handles the result of a step, unless the consumer has been closed.
    pub(super) fn admitted(&mut self, serial: u64, result: Admitted) {
        self.answering -= 1;
        let Some((mut consumer, frame)) = self.admitting.remove(&serial) else { return };
        let (id, request_id) = (consumer.id, consumer.request_id());
        match (result.map(|(filter, record)| consumer.admit(filter, record)), frame) {
            (Ok(()), HeldFrame::Subscribe(bytes)) => self.forward_subscribe(consumer, &bytes, true),
            (Ok(()), HeldFrame::RepeatedSubscribe(bytes)) => self.forward_subscribe(consumer, &bytes, false),
            (Ok(()), HeldFrame::Success(bytes)) => self.accept(consumer, &bytes),
            (Err(error), _) => {
                self.gateway.bindings.refusals().refused(consumer.admission.applicant(), &error.text);
                self.refuse(request_id, error);
            }
        }
        self.release_id(id);
    }

    fn accept(&mut self, mut consumer: Consumer, success: &[u8]) {
        consumer.resume_at(self.seeks.points(&consumer));
        if self.stray_acks.take(consumer.id) {
            consumer.acknowledged_into_batch(&self.gateway);
        }
        self.gateway.bindings.refusals().admitted(&consumer.admission.applicant());
        self.gateway.listing.record_subscription(&self.client, consumer.subscription_properties());
        if consumer.needs_topic_end() {
            self.request_positions(consumer.id, consumer.serial);
        }
        self.consumers.entry(consumer.id).or_insert(Box::new(consumer));
        self.to_client.forward(success);
    }

    /// Forgets a consumer that either side has closed. Returns false if the client was still waiting for it, and
    /// has now been told to try again.
    pub(super) fn close_consumer(&mut self, id: u64) -> bool {
        let waiting: Vec<_> = self.admitting.extract_if(|_, (consumer, _)| consumer.id == id).collect();
        for (_, (consumer, _)) in &waiting {
            self.refuse(consumer.request_id(), unavailable("the consumer was closed while it subscribed"));
        }
        self.consumers.remove(&id).is_some() || waiting.is_empty()
    }

    /// The broker accepts a SUBSCRIBE for an id that is in use without looking at its topic.
    fn check_id(&self, new: Consumer) -> Result<Consumer, RequestError> {
        match self.with_id(new.id) {
            Some(old) if !old.is_same(&new) => {
                Err(RequestError::not_allowed(format!("consumer id {} is in use", new.id)))
            }
            _ => Ok(new),
        }
    }

    /// Returns the consumer that has this id or is asking for it.
    pub(super) fn with_id(&self, id: u64) -> Option<&Consumer> {
        let subscribing = self.requests.values().filter_map(|request| match request {
            Request::Subscribe(consumer, _) => Some(&**consumer),
            _ => None,
        });
        let mut pending = subscribing.chain(self.admitting.values().map(|(consumer, _)| consumer));
        self.consumers.get(&id).map(Box::as_ref).or_else(|| pending.find(|consumer| consumer.id == id))
    }

    /// Makes sure that the broker has no consumer with an id that the gateway has forgotten. A client that reuses
    /// request ids could otherwise have that consumer mistaken for one of another topic.
    pub(super) fn release_id(&mut self, consumer_id: u64) {
        if self.with_id(consumer_id).is_none() {
            self.to_broker.send(CommandCloseConsumer {
                consumer_id,
                request_id: OWN_REQUEST,
                ..Default::default()
            });
        }
    }
}

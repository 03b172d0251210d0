//! A consumer on a relayed connection.
//!
//! Until a filter covers it, its frames are relayed and only its permits are counted. From then on it is
//! filtered until it closes, even if the binding is removed, because the client may still hold rewritten
//! batches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tracing::{info, warn};
use weir_filter::retry::Backoff;
use weir_filter::{Chain, RetryPolicy};
use weir_pipeline::{ConsumerIdentity, EntryDecoder as _, PartialBatches};
use weir_types::{Domain, TopicName};
use weir_wire::pulsar::command::{
    CommandFlow, CommandRedeliverUnacknowledgedMessages, CommandSubscribe, SubType,
};

use super::acks::{Acks, individual, whole};
use super::admission::{Admission, SubscriptionFilter};
use super::credentials::Credentials;
use super::evaluation::Evaluator;
use super::memory::Memory;
use super::queue::{Evaluated, Queue, Received, Rules};
use super::schemas::SchemaCache;
use super::stream::Outbound;
use super::subscriptions::ConsumerStatus;
use super::tail::{Search, Tail};
use super::{Gateway, dead_letter};
use crate::client_kind::ClientKind;
use crate::errors::RequestError;
use crate::frames::properties;

/// Interval at which a consumer that waits for a timer checks whether its filters have changed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of ids in one acknowledgement or redelivery request.
const MAX_IDS: usize = 1000;

static NEXT_SERIAL: AtomicU64 = AtomicU64::new(0);

/// A consumer that the broker has accepted, or is being asked to.
pub(super) struct Consumer {
    pub(super) id: u64,
    /// Distinguishes it from earlier consumers with the same id.
    pub(super) serial: u64,
    pub(super) topic: TopicName,
    pub(super) form: PartialBatches,
    pub(super) admission: Admission,
    pub(super) filter: Option<Arc<SubscriptionFilter>>,
    request: Box<CommandSubscribe>,
    role: Option<Arc<str>>,
    /// The generation of the bindings when they were last consulted.
    generation: Option<u64>,
    /// The permits that the broker has, while the consumer is not filtered.
    pub(super) relayed_permits: i64,
    filtered: Option<Box<Filtered>>,
}

/// The state of a filtered consumer.
pub(super) struct Filtered {
    pub(super) queue: Queue,
    pub(super) acks: Acks,
    serial: u64,
    rules: Rules,
    evaluator: Arc<Evaluator>,
    chain: Option<Arc<Chain>>,
    /// The generations of the bindings and the extensions when `chain` was last used.
    generations: (u64, u64),
    tail: Option<Tail>,
    has_timer: bool,
    /// What the connection's memory accounting knows of the queue: its bytes, and whether it is evaluating.
    accounted: (usize, bool),
    memory: Arc<Memory>,
    status: ConsumerStatus,
}

/// The result of a job for one consumer.
pub(super) enum ConsumerEvent {
    Evaluated(Evaluated),
    Published(Result<(), String>),
    Timer,
    /// The result of a search, with the generations that it holds for.
    Tail(Tail, (u64, u64)),
}

impl Consumer {
    pub(super) fn new(
        gateway: &Gateway,
        mut request: CommandSubscribe,
        client: ClientKind,
        role: Option<Arc<str>>,
    ) -> Result<Self, RequestError> {
        // Bindings cannot be matched against a name that weir cannot parse.
        let topic = TopicName::new(&request.topic)?;
        let form = client.partial_batches(&properties(request.metadata.clone()), !request.durable())?;
        (request.schema, request.key_shared_meta) = (None, None);
        let (id, serial) = (request.consumer_id, NEXT_SERIAL.fetch_add(1, Ordering::Relaxed));
        Ok(Self {
            id,
            serial,
            admission: Admission::new(gateway, &topic, &request)?,
            filter: None,
            topic,
            form,
            request: Box::new(request),
            role,
            generation: None,
            relayed_permits: 0,
            filtered: None,
        })
    }

    /// Returns the properties that the client gave its subscription.
    pub(super) fn subscription_properties(&self) -> BTreeMap<String, String> {
        properties(self.request.subscription_properties.clone())
    }

    /// Returns the id of its SUBSCRIBE.
    pub(super) fn request_id(&self) -> u64 {
        self.request.request_id
    }

    /// Returns whether both are for the same subscription.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.topic == other.topic && self.request.subscription == other.request.subscription
    }

    /// Consults the bindings if they have changed, and returns the consumer's state if it is filtered.
    pub(super) fn filtered(&mut self, gateway: &Arc<Gateway>, memory: &Arc<Memory>) -> Option<&mut Filtered> {
        let generation = gateway.bindings.generation();
        let filter = self.filter.as_ref().and_then(|filter| filter.current());
        let applied = self.filtered.as_ref().and_then(|filtered| filtered.chain.as_ref()?.consumer_filter());
        let has_new_filter = applied.map(Arc::as_ptr) != filter.as_ref().map(Arc::as_ptr);
        if self.generation.replace(generation) != Some(generation) || has_new_filter {
            let name = &self.request.subscription;
            let chain = gateway.bindings.chain_with(&self.topic, name, filter);
            // After a reconnect, the client may still acknowledge batches that were rewritten.
            let was_bound = || {
                gateway.subscriptions.get(&self.topic, name).is_some()
                    || gateway.shared_state.as_ref().is_some_and(|state| state.was_bound(&self.topic, name))
            };
            if self.filtered.is_none() && (chain.is_some() || self.filter.is_some() || was_bound()) {
                self.filtered = Some(Box::new(Filtered::new(self, gateway, memory)));
            }
            if let Some(filtered) = &mut self.filtered {
                filtered.chain = chain.map(|chain| filtered.evaluator.subscription.share(chain));
                if has_new_filter {
                    filtered.restart(Instant::now());
                }
            }
        }
        self.filtered.as_deref_mut()
    }
}

impl Filtered {
    fn new(consumer: &Consumer, gateway: &Arc<Gateway>, memory: &Arc<Memory>) -> Self {
        let (request, options) = (&consumer.request, gateway.broker.options());
        let backoff = Backoff::Exponential {
            initial: options.withhold_initial_backoff,
            max: options.withhold_max_backoff,
        };
        let rules = Rules {
            is_shared: request.sub_type() == SubType::Shared,
            form: consumer.form,
            // As in the embedded broker, a non-durable subscription has no quarantine.
            retry: RetryPolicy::new(if request.durable() { options.quarantine_after } else { 0 }, backoff),
            max_waiting: options.max_withheld,
            max_bytes: gateway.limits.pending_deliveries.bytes(),
        };
        let subscription =
            gateway.subscriptions.get_or_create(&consumer.topic, &request.subscription, &gateway.broker);
        subscription.consumers.lock().insert(consumer.serial, ConsumerStatus::default());
        let identity = ConsumerIdentity {
            role: consumer.role.clone(),
            name: request.consumer_name().to_owned(),
            metadata: properties(request.metadata.clone()),
        };
        let is_stored = request.durable() && consumer.topic.domain() == Domain::Persistent;
        let evaluator = Evaluator {
            gateway: Arc::clone(gateway),
            subscription,
            consumer: (consumer.id, Arc::new(identity)),
            own_properties: (!is_stored)
                .then(|| Arc::new(properties(request.subscription_properties.clone()))),
            stored_properties: parking_lot::Mutex::default(),
            schemas: SchemaCache::new(gateway),
            filter: consumer.filter.clone(),
            reads_compacted: request.read_compacted(),
        };
        Self {
            queue: Queue::new(rules, consumer.relayed_permits),
            acks: Acks::new(consumer.form),
            serial: consumer.serial,
            rules,
            evaluator: Arc::new(evaluator),
            chain: None,
            generations: gateway.bindings.generations(),
            tail: None,
            has_timer: false,
            accounted: (0, false),
            memory: Arc::clone(memory),
            status: ConsumerStatus::default(),
        }
    }

    pub(super) fn receive(&mut self, entry: Received) {
        let chunk = self.evaluator.gateway.decoder.delivery_metadata(&entry.bytes).chunk;
        self.queue.receive(entry, chunk, Instant::now());
    }

    pub(super) fn handle(&mut self, event: ConsumerEvent) {
        match event {
            ConsumerEvent::Evaluated(evaluated) => self.queue.evaluated(evaluated, Instant::now()),
            ConsumerEvent::Published(result) => self.queue.published(result, Instant::now()),
            ConsumerEvent::Timer => self.has_timer = false,
            ConsumerEvent::Tail(tail, generations) => {
                self.tail = Some(tail).filter(|_| generations == self.generations);
            }
        }
    }

    /// Returns a search for the last deliverable message, and the generations that it holds for. Returns `None` if
    /// no filter applies.
    pub(super) fn search(&mut self, credentials: &Credentials) -> Option<(Search, (u64, u64))> {
        self.notice_changes(Instant::now());
        let (evaluator, chain) = (Arc::clone(&self.evaluator), self.chain.clone()?);
        let search = Search {
            evaluator,
            chain,
            rules: self.rules,
            credentials: credentials.clone(),
            known: self.tail,
        };
        Some((search, self.generations))
    }

    fn notice_changes(&mut self, now: Instant) {
        let generations = self.evaluator.gateway.bindings.generations();
        if std::mem::replace(&mut self.generations, generations) != generations {
            self.restart(now);
        }
    }

    /// Forgets what depends on filters that have changed.
    fn restart(&mut self, now: Instant) {
        self.queue.retry_now(now);
        self.tail = None;
    }

    /// Starts the jobs and sends the frames that are due. `event` wraps the result of a job.
    pub(super) fn advance<E: Send + 'static>(
        &mut self,
        (to_client, to_broker): (&mut Outbound, &mut Outbound),
        credentials: &Credentials,
        jobs: &mut JoinSet<E>,
        event: impl Fn(ConsumerEvent) -> E + Copy + Send + Sync + 'static,
    ) {
        let now = Instant::now();
        self.notice_changes(now);
        if let Some(work) = self.queue.work(now) {
            let run = Arc::clone(&self.evaluator).run(self.chain.clone(), work);
            jobs.spawn(async move { event(ConsumerEvent::Evaluated(run.await)) });
        }
        if let Some(letters) = self.queue.dead_letters() {
            let evaluator = Arc::clone(&self.evaluator);
            // A client that chooses the filter also chooses what fails, so it must not borrow the gateway's rights.
            let has_own_filter = self.chain.as_ref().is_some_and(|chain| chain.consumer_filter().is_some());
            let client = has_own_filter.then(|| credentials.clone());
            jobs.spawn(async move {
                event(ConsumerEvent::Published(quarantine(&evaluator, client, &letters).await))
            });
        }
        if let Some(due) = self.queue.next_timer().filter(|_| !self.has_timer) {
            self.has_timer = true;
            jobs.spawn(async move {
                tokio::time::sleep_until(due.min(now + POLL_INTERVAL).into()).await;
                event(ConsumerEvent::Timer)
            });
        }
        self.send(to_client, to_broker, now);
        let accounted = (self.queue.bytes(), self.queue.is_evaluating());
        self.memory.update(std::mem::replace(&mut self.accounted, accounted), accounted);
        self.publish_status();
    }

    fn send(&mut self, to_client: &mut Outbound, to_broker: &mut Outbound, now: Instant) {
        let (consumer_id, metrics) = (self.evaluator.consumer.0, &self.evaluator.gateway.metrics);
        let output = self.queue.output(self.memory.shortage(), now);
        for delivery in output.deliveries {
            let entry = delivery.entry;
            metrics.delivered_messages.inc_by(delivery.shown.count(entry.messages).into());
            metrics.delivered_bytes.inc_by(entry.bytes.len() as u64);
            self.acks.delivered(entry.position(), entry.messages, delivery.offered, delivery.shown);
            to_client.send_with(entry.command, &entry.bytes);
        }
        for rejected in output.rejected.chunks(MAX_IDS) {
            to_broker.send(individual(consumer_id, rejected.to_vec()));
        }
        for returned in output.returned.chunks(MAX_IDS) {
            let message_ids = returned.iter().copied().map(whole).collect();
            to_broker.send(CommandRedeliverUnacknowledgedMessages {
                consumer_id,
                message_ids,
                consumer_epoch: None,
            });
        }
        if output.permits > 0 {
            to_broker.send(CommandFlow { consumer_id, message_permits: output.permits });
        }
    }

    fn publish_status(&mut self) {
        let status =
            ConsumerStatus { paused: self.queue.pause_reason(), withheld: self.queue.waiting_messages() };
        if status != self.status {
            let subscription = &self.evaluator.subscription;
            if let (None, Some(reason)) = (&self.status.paused, &status.paused) {
                info!(topic = %subscription.topic, subscription = &*subscription.name, reason, "delivery paused");
            }
            subscription.consumers.lock().insert(self.serial, status.clone());
            self.status = status;
        }
    }
}

impl Drop for Filtered {
    fn drop(&mut self) {
        self.memory.update(self.accounted, (0, false));
        self.evaluator.subscription.remove_consumer(self.serial);
    }
}

async fn quarantine(
    evaluator: &Evaluator,
    client: Option<Credentials>,
    letters: &[super::queue::DeadLetters],
) -> Result<(), String> {
    let (topic, subscription) = (&evaluator.subscription.topic, &*evaluator.subscription.name);
    let messages: usize = letters.iter().map(|letters| letters.messages.len()).sum();
    if let Err(error) = dead_letter::publish(&evaluator.gateway, client, topic, subscription, letters).await {
        warn!(%topic, subscription, messages, error = error.text, "cannot publish to the dead-letter topic");
        return Err(error.text);
    }
    warn!(%topic, subscription, messages, "quarantined messages in the dead-letter topic");
    evaluator.subscription.stats.lock().quarantined += messages as u64;
    evaluator.gateway.quarantined.fetch_add(messages, Ordering::Relaxed);
    Ok(())
}

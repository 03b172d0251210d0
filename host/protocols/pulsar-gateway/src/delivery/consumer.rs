//! A consumer on a relayed connection.
//!
//! Until a filter covers it, its frames are relayed, and only its permits and cumulative acknowledgements are noted.
//! From then on it is filtered until it closes, even if the binding is removed, because the client may still hold rewritten
//! batches. For the same reason, it is filtered from the start if its subscription has ever had such batches. It also is if
//! this instance remembers acknowledgements of its subscription, so that a recovery after an unbind repeats nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use weir_filter::observations::Behaviour;
use weir_filter::{Policy, TopicSchedule};
use weir_pipeline::{ConsumerIdentity, ResumePoint};
use weir_pulsar_common::frames::properties;
use weir_pulsar_common::{ClientKind, Masking, RequestError};
use weir_state::{Record, Seek};
use weir_types::{Domain, Position, TopicName};
use weir_wire::pulsar::command::{CommandGetLastMessageIdResponse, CommandSubscribe, SubType};
use weir_wire::pulsar::{FRAME_PADDING, Limits};

use super::acks::{Acks, Event, position};
use super::admission::Admission;
use super::batch_form::Subscriber;
use super::compaction::PassedOver;
use super::evaluation::Evaluator;
use super::filtered::Filtered;
use super::memory::Memory;
use super::queue::{Dispatch, Rules};
use super::stored_filter::SubscriptionFilter;
use crate::Gateway;
use crate::cluster::index_acks::IndexAckSupport;
use crate::cluster::schemas::SchemaCache;

static NEXT_SERIAL: AtomicU64 = AtomicU64::new(0);

/// A consumer that the broker has accepted, or is being asked to.
pub(crate) struct Consumer {
    pub(crate) id: u64,
    /// Distinguishes it from earlier consumers with the same id.
    pub(crate) serial: u64,
    pub(crate) topic: TopicName,
    schedule: Arc<TopicSchedule>,
    pub(crate) admission: Admission,
    pub(crate) filter: Option<Arc<SubscriptionFilter>>,
    _listed: weir_inspect::RosterEntry,
    pub(crate) unsubscribe_guard: Option<weir_pulsar_common::UnsubscribeGuard>,
    client: ClientKind,
    subscriber: Subscriber,
    index_acks: Arc<IndexAckSupport>,
    /// Moves to `filtered` when that starts.
    acks: Acks,
    request: Box<CommandSubscribe>,
    /// Whether the required bindings have changed since its admission, or its filter or a recovery needs that. It then gets nothing until it is admitted again.
    pub(crate) is_outdated: bool,
    /// Whether that [check](Self::recheck) is running.
    is_rechecking: bool,
    /// The generation of the bindings when they were last consulted.
    generation: Option<u64>,
    /// The permits that the broker has, while the consumer is not filtered.
    pub(crate) relayed_permits: i64,
    /// Whether an individual and a cumulative acknowledgement have been [observed](Self::observe).
    observed_acks: [bool; 2],
    /// Whether the broker passes over only those entries that compaction has removed. It also would for key ranges.
    follows_compaction: bool,
    /// The id of the recovery that was delivering when such a consumer subscribed.
    first_recovery: Option<u64>,
    filtered: Option<Box<Filtered>>,
}

impl Consumer {
    pub(crate) fn new(
        gateway: &Gateway,
        mut request: CommandSubscribe,
        client: ClientKind,
        role: Option<Arc<str>>,
        limits: Limits,
        index_acks: Arc<IndexAckSupport>,
    ) -> Result<Self, RequestError> {
        // Bindings cannot be matched against a name that weir cannot parse.
        let topic = TopicName::new(&request.topic)?;
        let max_entry_bytes =
            limits.frame.saturating_sub(FRAME_PADDING).min(gateway.limits.max_message_size.bytes());
        let is_reader = client.is_reader(&request);
        let metadata = properties(request.metadata.clone());
        // A non-durable subscription has no record, so the form must follow from each request. Only the clients that cannot
        // complete masked batches at their defaults differ from a reader.
        let needs_rewriting = client.batch_support(&metadata, false)?.masking == Masking::WithIndexAcks;
        let subscriber = Subscriber {
            client: client.batch_support(&metadata, is_reader || (!request.durable() && !needs_rewriting))?,
            shares_subscription: matches!(request.sub_type(), SubType::Shared | SubType::KeyShared),
            is_reader,
            is_ordered: request.sub_type() != SubType::Shared,
            resume_points: client.start_point(&request).into_iter().collect(),
            max_entry_bytes: u32::try_from(max_entry_bytes).unwrap_or(u32::MAX),
            reads_compacted: request.read_compacted(),
            record: None,
        };
        let follows_compaction = request.read_compacted() && request.key_shared_meta.is_none();
        let recovery = follows_compaction.then(|| gateway.bindings.recovery(&topic, &request.subscription));
        let first_recovery = recovery.flatten().filter(|it| !it.holds_delivery()).map(|it| it.id);
        (request.schema, request.key_shared_meta) = (None, None);
        let (id, serial) = (request.consumer_id, NEXT_SERIAL.fetch_add(1, Ordering::Relaxed));
        Ok(Self {
            id,
            serial,
            _listed: gateway.roster.enter(
                &topic,
                &request.subscription,
                serial,
                request.consumer_name(),
                role.as_deref(),
            ),
            admission: Admission::new(gateway, &topic, &request, (role, client))?,
            filter: None,
            unsubscribe_guard: None,
            schedule: gateway.workers.schedule_of(&topic),
            topic,
            client,
            acks: Acks::subscribed(subscriber.clone()),
            subscriber,
            index_acks,
            request: Box::new(request),
            is_outdated: false,
            is_rechecking: false,
            generation: None,
            relayed_permits: 0,
            observed_acks: [false; 2],
            follows_compaction,
            first_recovery,
            filtered: None,
        })
    }

    /// Applies the result of a step of its admission.
    pub(crate) fn admit(&mut self, filter: Option<Arc<SubscriptionFilter>>, record: Option<Record>) {
        self.filter = filter;
        self.subscriber.record = record;
        self.acks = Acks::subscribed(self.subscriber.clone());
    }

    /// Returns whether its seeks to ids must be in its subscription's record. A non-durable consumer repeats them in SUBSCRIBE.
    pub(crate) fn records_seeks(&self) -> bool {
        self.admission.has_record && self.subscriber.may_get_rewritten()
    }

    /// Returns the recorded seeks of consumers with its name.
    pub(crate) fn recorded_seeks(&self) -> impl Iterator<Item = &Seek> {
        self.subscriber.record.iter().flat_map(|record| &record.seeks).filter(|seek| seek.is_of(self.name()))
    }

    /// Takes note of the entries that it may have sought. It must not have received anything.
    pub(crate) fn resume_at(&mut self, points: Vec<ResumePoint>) {
        self.subscriber.resume_points.extend(points);
        self.acks = Acks::subscribed(self.subscriber.clone());
    }

    /// Returns the job that admits an outdated consumer under the current required bindings, unless that is running.
    pub(crate) fn recheck(
        &mut self,
        gateway: &Arc<Gateway>,
    ) -> Option<impl Future<Output = Option<Policy>> + use<>> {
        let is_new = !std::mem::replace(&mut self.is_rechecking, true);
        is_new.then(|| self.admission.clone().recheck(Arc::clone(gateway)))
    }

    /// Continues after that job. Its queue may hold the results of the earlier bindings.
    pub(crate) fn readmit(&mut self, policy: Policy) {
        if let Some(filtered) =
            self.filtered.as_mut().filter(|_| !policy.has_same_effect(&self.admission.policy))
        {
            filtered.evaluate_again();
        }
        self.admission.policy = policy;
        (self.is_outdated, self.is_rechecking, self.generation) = (false, false, None);
    }

    /// Returns whether the topic's end would bound what the client holds in other numberings. A compacted read
    /// reports an end that may be too early.
    pub(crate) fn needs_topic_end(&self) -> bool {
        self.subscriber.depends_on_record() && !self.request.read_compacted()
    }

    /// Handles the answer to the gateway's own GET_LAST_MESSAGE_ID.
    pub(crate) fn positions(&mut self, response: &CommandGetLastMessageIdResponse) {
        if self.needs_topic_end() {
            let acks = self.filtered.as_mut().map_or(&mut self.acks, |filtered| &mut filtered.acks);
            acks.handle(Event::TopicEnd(position(&response.last_message_id)), Instant::now());
        }
        if let Some(filtered) = &mut self.filtered {
            filtered.positions(response);
        }
    }

    /// Records an entry that has passed unfiltered.
    pub(crate) fn relayed(&mut self, position: Position, permits: u32) {
        self.relayed_permits -= i64::from(permits);
        self.acks.relay(position);
    }

    /// Learns of a cumulative acknowledgement into a batch, before the consumer is filtered.
    pub(crate) fn acknowledged_into_batch(&mut self, gateway: &Gateway) {
        for mark in self.acks.handle(Event::RelayedAckIntoBatch, Instant::now()).detached_marks {
            gateway.records.mark_detached(&self.topic, self.subscription(), mark);
        }
    }

    /// Notes the first acknowledgement of each kind. Individual ones matter only where cumulative ones are possible.
    pub(crate) fn observe_ack(&mut self, gateway: &Gateway, is_cumulative: bool) {
        let is_single = matches!(self.request.sub_type(), SubType::Exclusive | SubType::Failover);
        let matters = is_cumulative || (is_single && self.filtered.is_some());
        if matters && !std::mem::replace(&mut self.observed_acks[usize::from(is_cumulative)], true) {
            self.observe(
                gateway,
                if is_cumulative { Behaviour::AckedCumulatively } else { Behaviour::AckedIndividually },
            );
        }
    }

    /// Notes a behaviour that a later rewind must allow for.
    pub(crate) fn observe(&self, gateway: &Gateway, behaviour: Behaviour) {
        if self.admission.has_record {
            gateway.bindings.observations().add(behaviour, &self.topic, self.subscription());
        }
    }

    /// Tells the scheduler that the consumer receives entries unfiltered.
    pub(crate) fn record_traffic(&self) {
        self.schedule.record_traffic();
        self.schedule.record_sibling();
    }

    /// Forgets a subscription that has been deleted, because the name may be used again.
    pub(crate) async fn unsubscribed(self, gateway: Arc<Gateway>) {
        let (topic, name, has_record) =
            (self.topic.clone(), self.subscription().to_owned(), self.admission.has_record);
        let needs_role = self.admission.needs_role();
        drop(self);
        if needs_role {
            gateway.forget_role(&topic, &name).await;
        }
        if has_record {
            gateway.forget_subscription(&topic, &name, true).await;
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.request.consumer_name()
    }

    pub(crate) fn subscription(&self) -> &str {
        &self.request.subscription
    }

    /// Returns the properties that the client gave its subscription.
    pub(crate) fn subscription_properties(&self) -> BTreeMap<String, String> {
        properties(self.request.subscription_properties.clone())
    }

    /// Returns the id of its SUBSCRIBE.
    pub(crate) fn request_id(&self) -> u64 {
        self.request.request_id
    }

    /// Returns whether both are for the same subscription.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.topic == other.topic && self.request.subscription == other.request.subscription
    }

    /// Consults the bindings if they have changed, and returns the consumer's state if it is filtered.
    pub(crate) fn filtered(&mut self, gateway: &Arc<Gateway>, memory: &Arc<Memory>) -> Option<&mut Filtered> {
        let generation = gateway.bindings.generation();
        let filter = self.filter.as_ref().and_then(|filter| filter.current());
        let applied = self.filtered.as_ref().and_then(|filtered| filtered.chain.as_ref()?.consumer_filter());
        let has_new_filter = applied.map(Arc::as_ptr) != filter.as_ref().map(Arc::as_ptr);
        let leaves_filter = has_new_filter && applied.is_some() && applied != filter.as_ref();
        let needs_queue = self.filtered.is_none() && self.may_have_stored_filter();
        if self.generation.replace(generation) != Some(generation) || has_new_filter || needs_queue {
            let name = &self.request.subscription;
            let current = gateway.bindings.policy(&self.topic, self.admission.role.as_deref());
            self.is_outdated |= !self.admission.keeps(current, self.filtered.is_some());
            let policy = &self.admission.policy;
            let subscription = (name.as_str(), self.admission.has_record);
            let chain = gateway.bindings.chain_to_deliver(&self.topic, subscription, policy, filter);
            if let Some(chain) = &chain {
                let subscription = self.admission.has_record.then_some(name.as_str());
                gateway.bindings.observations().add_filtered(chain, &self.topic, subscription);
            }
            // A pause alone delivers nothing, and so is no reason to remember.
            let acknowledgements = gateway.bindings.acknowledgements();
            let is_remembered = self.admission.has_record
                && (chain.as_ref().is_some_and(|chain| !chain.is_held())
                    || acknowledgements.knows(&self.topic, name));
            let needs_queue = needs_queue || chain.is_some() || is_remembered;
            if self.filtered.is_none()
                && (needs_queue || self.is_outdated || self.may_hold_rewritten(gateway))
            {
                self.start_filtering(gateway, memory);
            }
            if let Some(filtered) = &mut self.filtered {
                if is_remembered {
                    filtered
                        .acks
                        .follow(|| acknowledgements.consumer(&self.topic, &self.request.subscription));
                }
                filtered.set_chain(chain);
                self.is_outdated |=
                    self.follows_compaction && self.admission.has_record && filtered.misses_removed_entries();
                filtered.report(Event::Filtered(filtered.circumstances()));
                if leaves_filter {
                    self.is_outdated |= filtered.leave_stored_filter();
                } else if has_new_filter {
                    filtered.restart(Instant::now());
                }
            }
        }
        self.filtered.as_deref_mut()
    }

    /// Like [`filtered`](Self::filtered), unless the consumer [is outdated](Self::is_outdated).
    pub(crate) fn current(&mut self, gateway: &Arc<Gateway>, memory: &Arc<Memory>) -> Option<&mut Filtered> {
        self.filtered(gateway, memory)?;
        self.filtered.as_deref_mut().filter(|_| !self.is_outdated)
    }

    /// Makes the consumer a filtered one, because a binding that this instance does not know may cover it.
    pub(crate) fn intercept(&mut self, gateway: &Arc<Gateway>, memory: &Arc<Memory>) {
        if self.filtered(gateway, memory).is_none() {
            let filtered = self.start_filtering(gateway, memory);
            filtered.report(Event::Filtered(filtered.circumstances()));
        }
    }

    /// Returns whether its subscription had a filter at the last read, or has never been read.
    fn may_have_stored_filter(&self) -> bool {
        let (Some(filter), Some(stored)) = (&self.filter, &self.admission.stored) else { return false };
        stored.has_filter() || filter.needs_reads()
    }

    fn may_hold_rewritten(&self, gateway: &Gateway) -> bool {
        self.subscriber.may_hold_rewritten()
            || (self.subscriber.depends_on_record()
                && gateway.shared_state.was_bound(&self.topic, self.subscription()))
    }

    fn start_filtering(&mut self, gateway: &Arc<Gateway>, memory: &Arc<Memory>) -> &mut Filtered {
        let (request, options) = (&self.request, &gateway.failures);
        let rules = Rules {
            consumer_id: self.id,
            dispatch: match request.sub_type() {
                SubType::Exclusive | SubType::Failover => Dispatch::Single,
                SubType::KeyShared => Dispatch::ByKey,
                SubType::Shared => Dispatch::Shared,
            },
            is_persistent: self.topic.domain() == Domain::Persistent,
            has_quarantine: request.durable(),
            retries_final_failures: options.retries_final_failures,
            retry: options.retry,
            max_waiting: options.max_withheld,
            max_bytes: gateway.limits.pending_deliveries.bytes(),
        };
        let subscription =
            gateway
                .subscriptions
                .join((&self.topic, &request.subscription), self.serial, || gateway.evaluator());
        let identity = ConsumerIdentity {
            role: self.admission.role.clone(),
            name: request.consumer_name().to_owned(),
            metadata: properties(request.metadata.clone()),
        };
        let evaluator = Evaluator {
            gateway: Arc::clone(gateway),
            subscription,
            topic: Arc::clone(&self.schedule),
            consumer: (self.id, Arc::new(identity)),
            own_properties: (!self.admission.has_record)
                .then(|| Arc::new(properties(request.subscription_properties.clone()))),
            stored_properties: self.admission.stored.clone().map(|stored| (stored, Instant::now())),
            schemas: SchemaCache::new(gateway),
            filter: self.filter.clone(),
            reads_compacted: request.read_compacted(),
            index_acks: Arc::clone(&self.index_acks),
        };
        let mut filtered = Filtered::new(
            self.serial,
            self.client,
            evaluator,
            std::mem::take(&mut self.acks),
            rules,
            self.relayed_permits,
            Arc::clone(memory),
        );
        filtered.passed_over = self.first_recovery.map(PassedOver::new);
        // Only durable subscriptions of persistent topics have a limit of unacknowledged messages.
        if !self.admission.has_record {
            filtered.report(Event::IndexAckSupport(false));
        }
        self.filtered.insert(Box::new(filtered))
    }
}

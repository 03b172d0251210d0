//! A consumer on a relayed connection.
//!
//! Until a filter covers it, its frames are relayed, and only its permits and cumulative acknowledgements are noted.
//! From then on it is filtered until it closes, even if the binding is removed, because the client may still hold rewritten
//! batches. For the same reason, it is filtered from the start if its subscription has ever had such batches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use weir_filter::TopicSchedule;
use weir_filter::observations::Behaviour;
use weir_pipeline::ConsumerIdentity;
use weir_pulsar_common::frames::properties;
use weir_pulsar_common::{BatchSupport, ClientKind, Masking, RequestError};
use weir_state::{Mark, Record, SharedState};
use weir_types::{Domain, Position, TopicName};
use weir_wire::pulsar::Limits;
use weir_wire::pulsar::command::{CommandGetLastMessageIdResponse, CommandSubscribe, SubType};

use super::acks::{Acks, Grouping, position};
use super::admission::Admission;
use super::batch_form::FormChooser;
use super::evaluation::Evaluator;
use super::filtered::Filtered;
use super::memory::Memory;
use super::numbering::EarlierDeliveries;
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
    client: ClientKind,
    batches: BatchSupport,
    index_acks: Arc<IndexAckSupport>,
    /// The size of the largest entry that both the client and the gateway handle.
    max_entry_bytes: usize,
    record: Option<Record>,
    /// Kept until the consumer is filtered.
    earlier: EarlierDeliveries,
    request: Box<CommandSubscribe>,
    /// Whether the required bindings have changed since its admission. It then gets nothing more, and is closed.
    pub(crate) is_outdated: bool,
    /// The generation of the bindings when they were last consulted.
    generation: Option<u64>,
    /// The permits that the broker has, while the consumer is not filtered.
    pub(crate) relayed_permits: i64,
    /// Whether it has [acknowledged into a batch](Self::acknowledged_into_batch) before it was filtered, and whether
    /// all marks for that have been requested.
    has_earlier_ack: bool,
    has_marked: bool,
    /// Whether an individual and a cumulative acknowledgement have been [observed](Self::observe).
    observed_acks: [bool; 2],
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
        let batches = client.batch_support(&properties(request.metadata.clone()), !request.durable())?;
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
            admission: Admission::new(gateway, &topic, &request, role)?,
            filter: None,
            schedule: gateway.workers.schedule_of(&topic),
            topic,
            client,
            batches,
            index_acks,
            max_entry_bytes: limits.frame.min(gateway.limits.max_message_size.bytes()),
            record: None,
            earlier: EarlierDeliveries::new(batches.masking != Masking::Always),
            request: Box::new(request),
            is_outdated: false,
            generation: None,
            relayed_permits: 0,
            has_earlier_ack: false,
            has_marked: false,
            observed_acks: [false; 2],
            filtered: None,
        })
    }

    /// Applies the result of a step of its admission.
    pub(crate) fn admit(&mut self, filter: Option<Arc<SubscriptionFilter>>, record: Option<Record>) {
        if record
            .as_ref()
            .is_some_and(|record| record.is_complete && !record.marks.contains(&Mark::Rewritten))
        {
            self.earlier = EarlierDeliveries::new(false);
        }
        (self.filter, self.record) = (filter, record);
    }

    /// Returns whether the topic's end would bound what the client holds in other numberings. A compacted read
    /// reports an end that may be too early.
    pub(crate) fn needs_topic_end(&self) -> bool {
        self.record.is_some() && self.batches.masking != Masking::Always && !self.request.read_compacted()
    }

    /// Handles the answer to the gateway's own GET_LAST_MESSAGE_ID.
    pub(crate) fn positions(&mut self, response: &CommandGetLastMessageIdResponse) {
        if self.needs_topic_end() {
            let earlier =
                self.filtered.as_mut().map_or(&mut self.earlier, |filtered| &mut filtered.acks.earlier);
            earlier.end_at(position(&response.last_message_id));
        }
        if let Some(filtered) = &mut self.filtered {
            filtered.positions(response);
        }
    }

    /// Records an entry that has passed unfiltered.
    pub(crate) fn relayed(&mut self, position: Position, permits: u32) {
        self.relayed_permits -= i64::from(permits);
        self.earlier.add_stored(position);
    }

    /// Learns of a cumulative acknowledgement into a batch, before the consumer is filtered.
    ///
    /// If a later filter rewrote that batch, the client would drop the lower indexes. The client remembers the
    /// acknowledgement across reconnects, so the subscription's record gets its marks now.
    pub(crate) fn acknowledged_into_batch(&mut self, gateway: &Gateway) {
        let Some(record) = self.record.as_ref().filter(|_| !self.has_marked) else { return };
        let has_older_peers =
            gateway.shared_state.as_ref().is_some_and(SharedState::has_peers_of_earlier_releases);
        // One mark must wait until the last instance of an earlier release has left.
        self.has_marked = !has_older_peers;
        if !std::mem::replace(&mut self.has_earlier_ack, true) || self.has_marked {
            for mark in
                FormChooser::marks_for_earlier_ack(self.batches, record.marks.clone(), has_older_peers)
            {
                gateway.records.mark_detached(&self.topic, self.subscription(), mark);
            }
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
        if self.generation.replace(generation) != Some(generation) || has_new_filter {
            let name = &self.request.subscription;
            let current = gateway.bindings.policy(&self.topic, self.admission.role.as_deref());
            self.is_outdated |= !self.admission.keeps(current, self.filtered.is_some());
            let policy = &self.admission.policy;
            let chain = gateway.bindings.chain_with(&self.topic, name, policy, filter);
            if let Some(chain) = &chain {
                let subscription = self.admission.has_record.then_some(name.as_str());
                gateway.bindings.observations().add_filtered(chain, &self.topic, subscription);
            }
            if self.filtered.is_none()
                && (chain.is_some()
                    || self.is_outdated
                    || self.filter.is_some()
                    || self.may_hold_rewritten(gateway))
            {
                self.filtered = Some(Box::new(self.start_filtering(gateway, memory)));
            }
            if let Some(filtered) = &mut self.filtered {
                filtered.chain = chain.map(|chain| filtered.evaluator.subscription.share(chain));
                filtered.prepare_for_changes();
                if has_new_filter {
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
            self.filtered = Some(Box::new(self.start_filtering(gateway, memory)));
        }
    }

    fn may_hold_rewritten(&self, gateway: &Gateway) -> bool {
        let Some(record) = self.record.as_ref().filter(|_| self.batches.masking != Masking::Always) else {
            return false;
        };
        record.is_stale
            || record.marks.contains(&Mark::Rewritten)
            || gateway
                .shared_state
                .as_ref()
                .is_some_and(|state| state.was_bound(&self.topic, self.subscription()))
    }

    fn start_filtering(&self, gateway: &Arc<Gateway>, memory: &Arc<Memory>) -> Filtered {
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
        // Compaction can leave a batch that cannot be rebuilt.
        let max_padded_bytes = if request.read_compacted() { 0 } else { self.max_entry_bytes / 2 };
        let marks = self.record.as_ref().map(|record| record.marks.clone());
        let (mut batches, is_single) = (self.batches, rules.dispatch == Dispatch::Single);
        let may_meet_older_release = batches.masking != Masking::Always
            && gateway.shared_state.as_ref().is_some_and(SharedState::has_older_peers);
        // After a cumulative acknowledgement in a masked batch, the client would drop that release's rewritten one.
        if may_meet_older_release && is_single && batches.masking == Masking::ByDefault {
            batches.masking = Masking::WithIndexAcks;
        }
        let mut acks =
            Acks::new(FormChooser::new(batches, !is_single, max_padded_bytes, marks), self.earlier);
        acks.forms.is_reader = !request.durable()
            && request.sub_type() == SubType::Exclusive
            && request.start_message_id.is_some();
        if self.has_earlier_ack {
            acks.forms.observe_earlier_ack();
        }
        acks.may_meet_older_release = may_meet_older_release;
        // Only durable subscriptions of persistent topics have a limit of unacknowledged messages.
        if !self.admission.has_record {
            acks.set_index_ack_support(false);
        }
        if batches.merges_index_acks() {
            acks.grouping = Grouping::after_subscribe(Instant::now());
        }
        let mut filtered = Filtered::new(
            self.serial,
            self.client,
            evaluator,
            acks,
            rules,
            self.relayed_permits,
            Arc::clone(memory),
        );
        filtered.is_record_local =
            gateway.shared_state.is_none() || self.record.as_ref().is_some_and(|record| record.is_stale);
        filtered
    }
}

//! Admission of a consumer: finds and checks its `weir.filter`, and reads its subscription's record.
//!
//! A stated filter is checked before the broker sees the request, so that a bad one creates no subscription. The
//! stored filter is read after the broker has accepted the consumer, because another instance may be creating the
//! subscription at the same time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::warn;
use weir_filter::consumer_filter::{
    Allowed, NotAdmitted, Refusal, check_joining, is_of_consumer, stated, stored_for_consumer, text_in,
};
use weir_filter::{Applicant, Policy};
use weir_listing::Visibility;
use weir_pulsar_common::frames::properties;
use weir_pulsar_common::{ClientKind, RequestError, UnsubscribeGuard};
use weir_state::{Mark, Record};
use weir_types::{Domain, TopicName};
use weir_wire::pulsar::command::{CommandSubscribe, KeyValue, ServerError, SubType};

use super::properties::{ConsumerCredentials, PATIENCE, StoredProperties, find_properties, is_denied};
use super::stored_filter::{FilterState, SubscriptionFilter, admit, warn_of_denial};
use crate::Gateway;
use crate::cluster::{unavailable, until};

/// Time allowed for a request to the cluster, including its wait. Clients wait 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(10);

type Filter = Option<Arc<SubscriptionFilter>>;

/// The result of a step: the consumer's filter so far, and the record once it has been read.
pub(crate) type Admitted = Result<(Filter, Option<Record>), RequestError>;

/// What a SUBSCRIBE says about filters.
#[derive(Clone)]
pub(crate) struct Admission {
    topic: TopicName,
    subscription: String,
    stated: Option<String>,
    is_exclusive: bool,
    /// Whether the subscription can have a stored filter.
    reads_stored: bool,
    /// Whether the filter is only a consumer property, although others may share the subscription.
    stores: bool,
    /// Whether it is durable and on a persistent topic.
    pub(crate) has_record: bool,
    /// Present if it has a record, once the broker has accepted the consumer.
    pub(crate) stored: Option<Arc<StoredProperties>>,
    /// Keeps the consumer's credentials available to the reads of `stored`.
    credentials: Option<Arc<ConsumerCredentials>>,
    pub(crate) role: Option<Arc<str>>,
    /// The required bindings, as they applied to the role when it subscribed.
    pub(crate) policy: Policy,
    /// Whether a listing could hide the topic from a client that would then unsubscribe.
    may_be_by_name: bool,
    /// Whether the first step has found that this consumer creates its subscription. Only asked if `may_be_by_name`.
    is_new: Arc<AtomicBool>,
}

impl Admission {
    /// Fails if the role may not read the topic, or other instances could not know the stated filter.
    pub(crate) fn new(
        gateway: &Gateway,
        topic: &TopicName,
        request: &CommandSubscribe,
        (role, client): (Option<Arc<str>>, ClientKind),
    ) -> Result<Self, RequestError> {
        let policy = gateway.bindings.policy(topic, role.as_deref());
        policy
            .check_readable(topic)
            .map_err(|reason| RequestError::new(ServerError::AuthorizationError, reason))?;
        let of_subscription = properties(request.subscription_properties.clone());
        let is_on = gateway.consumer_filters.allowed() != Allowed::Off && !topic.is_system();
        let is_durable = request.durable() && topic.domain() == Domain::Persistent;
        let admission = Self {
            topic: topic.clone(),
            subscription: request.subscription.clone(),
            stated: stated(&of_subscription, &properties(request.metadata.clone()))?.map(str::to_owned),
            is_exclusive: request.sub_type() == SubType::Exclusive,
            has_record: is_durable,
            stored: None,
            credentials: None,
            role,
            policy,
            stores: false,
            may_be_by_name: is_durable && UnsubscribeGuard::is_needed(client) && gateway.listing.can_hide(),
            is_new: Arc::default(),
            // The admin API cannot address these names.
            reads_stored: is_on
                && is_durable
                && gateway.has_admin_url
                && !matches!(&*request.subscription, "." | ".."),
        };
        let problem = match () {
            () if !is_on || admission.is_exclusive || admission.stated.is_none() => return Ok(admission),
            () if !is_durable => "this subscription is not durable",
            () if !gateway.has_admin_url => "gateway.pulsar-admin-url is not set",
            () if !admission.reads_stored => "the admin API cannot address this subscription",
            () => return Ok(Self { stores: text_in(&of_subscription).is_none(), ..admission }),
        };
        Err(not_stored(problem).into())
    }

    /// Returns the subscription properties to add to the request. The broker stores them if it creates the subscription.
    pub(crate) fn properties_to_store(&self) -> Option<[KeyValue; 2]> {
        let text = self.stated.as_deref().filter(|_| self.stores)?;
        Some(stored_for_consumer(text).map(|(key, value)| KeyValue { key, value }))
    }

    pub(crate) fn applicant(&self) -> Applicant {
        Applicant::new(&self.topic, &self.subscription, self.role.as_deref())
    }

    /// Returns whether it needs the step [`before_subscribe`](Self::before_subscribe).
    pub(crate) fn needs_first_step(&self) -> bool {
        self.stated.is_some() || self.may_be_by_name
    }

    /// Checks the stated filter and whether the subscription is new, once the broker has `permitted` the client a lookup of
    /// the topic.
    pub(crate) async fn before_subscribe(
        self,
        gateway: Arc<Gateway>,
        permitted: oneshot::Receiver<Result<(), RequestError>>,
    ) -> Admitted {
        // Only a client that may use the topic may learn about its tenant's classes, or count towards its limits.
        let permitted = async {
            permitted.await.unwrap_or_else(|_| Err(unavailable("the broker did not answer the lookup")))
        };
        until(Instant::now() + TIMEOUT, permitted).await?;
        if self.may_be_by_name {
            let find = find_properties(&gateway, &self.topic, &self.subscription);
            let found = until(Instant::now() + PATIENCE, find).await;
            self.is_new.store(matches!(found, Ok(None)), Ordering::Relaxed);
        }
        let Some(text) = &self.stated else { return Ok((None, None)) };
        match admit(&gateway, &self.topic, text).await {
            Ok(filter) => Ok((Some(SubscriptionFilter::new(FilterState::Stated(filter))), None)),
            Err(error) if !error.is_temporary && self.may_pass(&gateway, text, &error).await => {
                Err(unavailable(error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether the subscription shows that the stated filter need not be a mistake, or an outage hides that.
    async fn may_pass(&self, gateway: &Gateway, text: &str, error: &NotAdmitted) -> bool {
        if !self.reads_stored {
            return false;
        }
        let find = find_properties(gateway, &self.topic, &self.subscription);
        match until(Instant::now() + TIMEOUT, find).await {
            Ok(properties) => {
                properties.is_some_and(|it| text_in(&it) == Some(text) || error.may_pass_on(&it))
            }
            Err(error) => error.is_temporary(),
        }
    }

    /// Notes that the broker has accepted the consumer.
    pub(crate) fn accept(&mut self, gateway: &Gateway, credentials: ConsumerCredentials) {
        if self.has_record {
            let stored = self.stored.insert(StoredProperties::of(gateway, &self.topic, &self.subscription));
            stored.allow_reads_as(self.credentials.insert(Arc::new(credentials)));
        }
    }

    /// Returns whether the subscription must record which role it serves. That of a reader ends with the reader.
    pub(crate) fn needs_role(&self) -> bool {
        self.policy.depends_on_role() && (self.has_record || !self.is_exclusive)
    }

    /// Returns whether the consumer can stay under the `current` policy without being admitted again. A reader takes a new
    /// one at once, unless its queue may hold the results of other bindings.
    pub(crate) fn keeps(&mut self, current: Policy, has_queue: bool) -> bool {
        let is_alone = self.is_exclusive && !self.has_record;
        let may_read = || current.check_readable(&self.topic).is_ok();
        if is_alone && (!has_queue || current.has_same_effect(&self.policy)) && may_read() {
            self.policy = current;
            return true;
        }
        current == self.policy
    }

    /// Returns the current policy if a new consumer would be admitted under it. A subscription without a record would not
    /// keep its messages while its consumer subscribed again.
    pub(crate) async fn recheck(mut self, gateway: Arc<Gateway>) -> Option<Policy> {
        self.policy = gateway.bindings.policy(&self.topic, self.role.as_deref());
        self.policy.check_readable(&self.topic).ok()?;
        if self.needs_role() {
            self.check_role(&gateway).await.ok()?;
        }
        Some(self.policy)
    }

    /// Checks the role, reads the record, and finds the filter that applies.
    pub(crate) async fn after_subscribe(
        self,
        gateway: Arc<Gateway>,
        stated: Filter,
        visibility: Option<Visibility>,
    ) -> Admitted {
        if self.needs_role() {
            self.check_role(&gateway).await?;
        }
        let Some(stored) = &self.stored else { return Ok((stated, None)) };
        let record = gateway.records.read(&self.topic, &self.subscription).await;
        let record = record.ok_or_else(|| {
            unavailable("the record of an earlier subscription with this name is being deleted")
        })?;
        let filter =
            if self.reads_stored { self.compare(&gateway, stored, stated, &record).await? } else { stated };
        if let Some(visibility) = visibility {
            self.check_by_name(&gateway, &visibility, &record).await;
        }
        Ok((filter, Some(record)))
    }

    /// Finds out whether the topic has been hidden at every SUBSCRIBE since the subscription was created, and records that.
    async fn check_by_name(&self, gateway: &Gateway, visibility: &Visibility, record: &Record) {
        let has = |mark| record.marks.contains(&mark);
        let is_new = self.is_new.load(Ordering::Relaxed);
        if !(self.may_be_by_name || has(Mark::CreatedHidden)) || (has(Mark::Visible) && !is_new) {
            return;
        }
        let is_by_name = (is_new || has(Mark::CreatedHidden))
            && !record.is_stale
            && until(Instant::now() + TIMEOUT, gateway.is_surely_hidden(visibility)).await == Ok(true);
        if is_by_name {
            visibility.set_by_name();
        }
        let mark = if is_by_name { Mark::CreatedHidden } else { Mark::Visible };
        if !has(mark) {
            gateway.records.mark(&self.topic, &self.subscription, mark).await;
        }
    }

    /// Records the consumer's role, or checks it against the one that the subscription serves.
    async fn check_role(&self, gateway: &Gateway) -> Result<(), RequestError> {
        let (Self { topic, subscription, policy, .. }, role) = (self, self.role.as_deref());
        let record = gateway.records.role(topic, subscription, Some(role.map(str::to_owned))).await;
        let record = record.and_then(|record| record.ok_or_else(|| std::io::ErrorKind::NotFound.into()));
        let record = record.map_err(|error| {
            unavailable(format!(
                "cannot record the subscription's role: {error}; restore access to gateway.state"
            ))
        })?;
        let shares = policy.check_shares_with(policy.owner(&record), topic, subscription);
        gateway
            .bindings
            .refusals()
            .record_role_check(self.applicant(), shares)
            .map_err(RequestError::not_allowed)?;
        if let Some(successors) = policy.successors_with(role, &record)
            && let Err(error) = gateway.records.set_successors(topic, subscription, successors).await
        {
            warn!(%topic, subscription, role, %error, "cannot record a further role of a subscription");
        }
        Ok(())
    }

    /// Compares the stated filter with the stored one, and returns the one that applies.
    async fn compare(
        &self,
        gateway: &Arc<Gateway>,
        properties: &Arc<StoredProperties>,
        stated: Filter,
        record: &Record,
    ) -> Result<Filter, RequestError> {
        let Self { topic, subscription, .. } = self;
        let properties = match until(Instant::now() + TIMEOUT, properties.admit(gateway)).await {
            Ok(properties) => properties,
            Err(error) => return self.last_known(gateway, stated, record, error).await,
        };
        let stored = text_in(&properties);
        if is_of_consumer(&properties) && !record.marks.contains(&Mark::FilterOfConsumer) {
            gateway.records.mark(topic, subscription, Mark::FilterOfConsumer).await;
        }
        if record.filter.as_ref().map(Option::as_deref) != Some(stored) {
            gateway.records.set_filter(topic, subscription, stored).await;
        }
        check_joining((topic, subscription), &properties, self.stated.as_deref(), !self.is_exclusive)?;
        let Some(stored) = stored else {
            return Ok(stated.or_else(|| Some(SubscriptionFilter::new(FilterState::Absent))));
        };
        // Without it, the consumer keeps trying, and its delivery pauses with the reason.
        let filter = admit(gateway, topic, stored).await.inspect_err(|error| {
            warn!(%topic, subscription, %error, "cannot use the stored filter");
        });
        Ok(Some(SubscriptionFilter::new(filter.map_or(FilterState::Unusable, FilterState::Stored))))
    }

    /// Returns the filter that applies while the stored one cannot be read. The consumer keeps trying to read it.
    async fn last_known(
        &self,
        gateway: &Gateway,
        stated: Filter,
        record: &Record,
        error: RequestError,
    ) -> Result<Filter, RequestError> {
        let Self { topic, subscription, .. } = self;
        let known = match (&record.filter, &self.stated) {
            (Some(Some(_)), None) if record.marks.contains(&Mark::FilterOfConsumer) => {
                return Err(unavailable(error.text));
            }
            (Some(Some(known)), text) if text.as_ref().is_none_or(|text| text == known) => {
                admit(gateway, topic, known).await.map_or(FilterState::Unusable, FilterState::Stored)
            }
            (Some(None) | None, _) if is_denied(&error) => {
                warn_of_denial(topic, subscription, &error);
                // The filter of a consumer that shares its subscription could reject what the others want.
                let own = stated.filter(|_| self.is_exclusive);
                return Ok(own.or_else(|| Some(SubscriptionFilter::new(FilterState::Absent))));
            }
            (Some(None), Some(_)) if self.is_exclusive => return Ok(stated),
            // The answer may be out of date, so the client must retry instead of giving up.
            (_, Some(_)) => return Err(unavailable(error.text)),
            (Some(_), None) => FilterState::Absent,
            (None, None) => FilterState::Unknown,
        };
        warn!(%topic, subscription, error = error.text, has_earlier_answer = record.filter.is_some(), "cannot read the stored filter");
        Ok(Some(SubscriptionFilter::new(known)))
    }
}

fn not_stored(problem: &str) -> Refusal {
    Refusal(format!(
        "through a gateway, a consumer that is not Exclusive needs it as a stored subscription property, but {problem}"
    ))
}

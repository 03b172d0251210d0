//! Filter chains: the ordered filters of a binding, and the versions that evaluate each batch.

pub(crate) mod absent;
mod arrangement;
pub(crate) mod copies;
mod live;
mod outcome;
mod pinned;
mod revision;
mod stopped_queues;
mod tables;
pub(crate) mod trends;
mod versions;
pub(crate) mod worth;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use serde_json::Value;
use weir_registry::{ConfiguredExtension, GroupCounters, Place, Registry, Snapshot, Trial, Unavailable};
use weir_runtime::LogContext;
use weir_schema::decode::Format;
use weir_types::{ClassName, Field, Form, Key, Kind, Scope, TopicName};

use crate::binding::{Binding, BindingId, FilterRef, OnFailure, Origin};
use crate::bindings::outline::ConsumerUse;
use crate::bindings::source::{Applicable, ChainSource};
use crate::breaker::SharedBreaker;
use crate::consumer_filter::ConsumerFilter;
use crate::footprint::{Arrangement, Link};
use crate::recovery::{PartitionRecovery, RunningRecovery};
use crate::required::Policy;
use crate::required::copies::{NAME, STEP};
use crate::retry_topic::holds_copies;
use crate::shadow::{ShadowHandle, Shadows};
pub(crate) use live::LiveChains;
pub use live::{ChainCounts, TenantActivity, add_counts};
pub use outcome::{Evaluation, Failure, Outcome, PauseReason, PauseStatus, Paused};
pub use pinned::Pinned;
pub(crate) use pinned::{FilterHealth, Step};
pub use revision::ChainRevision;
pub use stopped_queues::StoppedQueues;
pub use versions::{FilterVersion, StepSetting};

/// Delay before a subscription retries an extension that cannot be called.
const UNAVAILABLE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Delay before the owner of an outdated chain tries again, with the current one.
const OUTDATED_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Number of hung calls at which a version is disabled for all subscriptions, because each hung call blocks a
/// thread permanently. Below this limit only the affected subscriptions pause, since a single message may be
/// the cause.
const MAX_HUNG_CALLS: u64 = 4;

/// A binding and, if it came from the binding table, its entry there. The reference only shows whether the
/// entry still exists, so that a chain can detect removal of the binding.
pub(crate) type LinkedBinding = (Arc<Binding>, Option<Weak<dyn Send + Sync>>);

/// The filters of one binding, for one topic and one subscription.
///
/// The chain resolves its extensions again when the registry changes, and has a circuit breaker for each
/// filter.
// Each batch updates the reference counts of the chain and its `ResolvedFilters`. The alignment puts the
// counts on their own cache lines, which avoids false sharing with the fields that workers only read.
#[repr(align(128))]
pub struct Chain {
    binding: Arc<Binding>,
    /// See [`LinkedBinding`].
    entry: Option<Weak<dyn Send + Sync>>,
    source: ChainSource,
    pub(crate) extensions: Arc<Registry>,
    /// The scope whose own extensions take precedence over installed ones, for the first filter. A group's upload must
    /// not take the place of a class in its binding.
    pub(crate) scope: Scope,
    subscription: String,
    /// The tenant whose share of the workers the chain uses. A RocketMQ group has none.
    pub(crate) tenant: Option<Arc<str>>,
    /// The topic and subscription, for logging.
    log_context: LogContext,
    shadows: Arc<Shadows>,
    /// Set if two patterns match the topic, the consumer filter is invalid or a control stops delivery, in which case
    /// no filter is called. A change to any of them produces a new chain.
    pub(crate) blocked: Option<PauseReason>,
    pub(crate) recovery: Option<Arc<RunningRecovery>>,
    /// If set, the last filter of `binding` comes from here.
    pub(crate) consumer_filter: Option<Arc<ConsumerFilter>>,
    /// On a [retry topic](crate::retry_topic), the index of the first filter that may be waived.
    pub(crate) waivable_from: Option<usize>,
    /// The decoder of a RocketMQ topic that has settings.
    pub(crate) rocketmq_format: Option<Arc<Format>>,
    /// The required bindings of the topic.
    policy: Policy,
    /// The failure policy of each of the first filters of `binding`, which come from required bindings.
    required: Vec<OnFailure>,
    /// Whether the topic is a retry or dead-letter topic, whose messages may have been transformed before.
    has_copies: bool,
    /// See [`Chain::copies_step`].
    copies_step: Option<usize>,
    /// Whether its messages are a subscription's copies of a view, which the ordinary binding was not written for.
    pub(crate) holds_views: bool,
    /// Whether the ordinary binding has a pattern, and a subscription of this name has a view of some topic.
    pub(crate) may_meet_views: bool,
    /// Whether it delivers to a durable subscription, whose role is recorded.
    pub(crate) is_durable: bool,
    /// The ordinary binding by itself.
    pub(crate) ordinary: Option<Arc<Binding>>,
    /// Whether it lacks the step for copies, but has to notice one that brings required bindings along.
    pub(crate) watches_for_copies: bool,
    stopped_queues: StoppedQueues,
    resolved: ArcSwapOption<ResolvedFilters>,
    /// One per filter.
    breakers: Vec<SharedBreaker>,
    /// The filter ([`ConfiguredExtension::id`]) that paused the last batch, and the reason.
    last_pause: Mutex<Option<(u64, PauseReason)>>,
    /// Whether `last_pause` is set, so that a successful batch takes no lock.
    has_last_pause: AtomicBool,
    /// The filter ([`ConfiguredExtension::id`]) of each abandoned batch that is still running.
    abandoned: Mutex<Vec<u64>>,
    /// The most recent pass rate, in messages per 65,536, or 0 if unknown.
    pass_rate: AtomicU32,
    pub(crate) counts: Arc<Mutex<ChainCounts>>,
    /// Set by [`LiveChains::add`].
    membership: Option<live::Membership>,
    /// One per filter, from the first evaluation on.
    trends: OnceLock<Vec<trends::SharedTrend>>,
}

/// Snapshot of the active versions of a chain's filters.
#[repr(align(128))]
struct ResolvedFilters {
    generation: u64,
    /// Why no filter may be called, whatever the failure policy.
    obstacle: Option<PauseReason>,
    filters: Vec<Result<CallableFilter, Unavailable>>,
    versions: Arc<[FilterVersion]>,
    revisions: Arc<[String]>,
    reads: Arc<[Field]>,
    /// The part of `reads` that a message needs if it brings no bindings along.
    own_reads: Arc<[Field]>,
    /// What each step reads and changes. Empty without required bindings and a view.
    links: Vec<Link>,
    arrangement: Arrangement,
    all_components: bool,
    transforms: bool,
    /// See [`Binding::has_view`].
    has_view: bool,
    /// When to resolve again even if the registry is unchanged. Set if configuring a filter failed, or a table can expire.
    expires: Option<Instant>,
    /// One bit for each step whose [search for names](absent) has ended.
    settled_steps: AtomicU64,
}

pub(crate) struct CallableFilter {
    pub(crate) filter: Arc<ConfiguredExtension>,
    pub(crate) trial: Option<Trial>,
    pub(crate) shadow: Option<ShadowHandle>,
    /// Set if a RocketMQ group has registered the filter.
    pub(crate) group: Option<GroupCounters>,
    /// Whether every message passes without a call; see [`crate::retry_topic`].
    pub(crate) is_waived: bool,
}

impl Chain {
    pub(crate) fn new(
        (binding, entry): LinkedBinding,
        source: ChainSource,
        shadows: &Arc<Shadows>,
        scope: Scope,
        subscription: &str,
        log_context: &str,
    ) -> Self {
        let breakers = binding.filters.iter().map(|_| SharedBreaker::default()).collect();
        let counts = Arc::new(Mutex::new(ChainCounts::new(binding.filters.len())));
        Self {
            binding,
            entry,
            source,
            extensions: Arc::clone(shadows.extensions()),
            shadows: Arc::clone(shadows),
            scope,
            subscription: subscription.to_owned(),
            log_context: LogContext::new(log_context),
            tenant: None,
            blocked: None,
            recovery: None,
            rocketmq_format: None,
            consumer_filter: None,
            waivable_from: None,
            policy: Policy::default(),
            required: Vec::new(),
            has_copies: false,
            copies_step: None,
            holds_views: false,
            may_meet_views: false,
            is_durable: false,
            ordinary: None,
            watches_for_copies: false,
            stopped_queues: StoppedQueues::default(),
            resolved: ArcSwapOption::empty(),
            breakers,
            last_pause: Mutex::default(),
            has_last_pause: AtomicBool::new(false),
            abandoned: Mutex::default(),
            pass_rate: AtomicU32::new(0),
            counts,
            membership: None,
            trends: OnceLock::new(),
        }
    }

    /// Declares that the first filters are those of the bindings that `policy` applies.
    pub(crate) fn enforce(&mut self, policy: &Policy, topic: &TopicName) {
        self.required =
            policy.applied().flat_map(|binding| binding.filters.iter().map(|_| binding.on_failure)).collect();
        self.has_copies = holds_copies(topic);
        self.copies_step = policy.steps_of(&STEP).map(|steps| steps.start);
        self.policy = policy.clone();
    }

    /// Returns one filter as the last batch has called it.
    pub(crate) fn last_called(&self, step: usize) -> Option<Arc<ConfiguredExtension>> {
        Some(Arc::clone(&self.resolved.load().as_ref()?.filters.get(step)?.as_ref().ok()?.filter))
    }

    /// Returns the binding that each filter comes from, unless consumers have chosen it.
    pub(crate) fn bindings_of_steps(&self) -> impl Iterator<Item = Option<BindingId>> {
        let required =
            self.policy.applied().flat_map(|binding| binding.filters.iter().map(|_| Some(binding.id())));
        let last = self.binding.filters.len() - usize::from(self.consumer_filter.is_some());
        let is_bound = move |step: usize| {
            self.is_from_table() && step < last && (step > 0 || self.scope == Scope::Installed)
        };
        let others = self.required.len()..self.binding.filters.len();
        required.chain(others.map(move |step| is_bound(step).then(|| self.binding.id())))
    }

    /// Returns the index of the filter that consumers have chosen: Pulsar's run last, and a RocketMQ group's first.
    fn chosen_step(&self) -> Option<usize> {
        match self.consumer_filter {
            Some(_) => self.binding.filters.len().checked_sub(1),
            None => (self.scope != Scope::Installed).then_some(0),
        }
    }

    /// Returns the installed class that consumers have chosen, unless it is built in or missing.
    pub(crate) fn chosen_class(&self) -> Option<ClassName> {
        let step = self.chosen_step()?;
        let (key, _) = self.locate(&self.extensions.snapshot(), step, self.binding.filters.get(step)?);
        let is_removable = self.extensions.form_of(&key.class).is_some_and(|form| form != Form::BuiltIn);
        (key.is_installed() && is_removable).then_some(key.class)
    }

    /// Returns the subscription or RocketMQ group that the chain filters, if it is listed.
    pub(crate) fn subscriber(&self) -> Option<&live::Subscriber> {
        self.membership.as_ref().map(live::Membership::subscriber)
    }

    /// Returns the trend of each filter, or none for a chain that is not listed.
    fn trends(&self) -> &[trends::SharedTrend] {
        let adopt =
            |member: &live::Membership| member.trends(self.bindings_of_steps().zip(&self.binding.filters));
        self.trends.get_or_init(|| self.membership.as_ref().map(adopt).unwrap_or_default())
    }

    /// Returns the policy that the chain was built for.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the binding of one filter, unless Pulsar consumers have chosen that or it is a RocketMQ group's.
    fn binding_of(&self, step: usize) -> Option<&Arc<Binding>> {
        let bindings = self.policy.applied().chain(&self.ordinary);
        bindings.flat_map(|binding| binding.filters.iter().map(move |_| binding)).nth(step)
    }

    /// Returns the failure policy of one filter.
    fn on_failure_of(&self, step: usize) -> OnFailure {
        self.required.get(step).copied().unwrap_or(self.binding.on_failure)
    }

    fn place_of(&self, step: usize) -> Place {
        match self.binding_of(step).filter(|it| it.required.is_some()).map(|it| it.origin) {
            Some(Origin::File) => Place::RequiredByFile,
            Some(Origin::Rest) => Place::Required,
            None => Place::Ordinary,
        }
    }

    fn kind_of(&self, classes: &Snapshot, step: usize, class: &ClassName) -> Kind {
        if self.binding_of(step).is_some_and(|it| it.may_transform()) {
            classes.kind_of_step(class)
        } else {
            Kind::Filter
        }
    }

    pub(crate) fn is_from_table(&self) -> bool {
        self.entry.is_some()
    }

    pub(crate) fn entry_address(&self) -> Option<usize> {
        self.entry.as_ref().map(|entry| entry.as_ptr().addr())
    }

    /// Returns `false` once the binding has left the binding table.
    pub fn is_bound(&self) -> bool {
        self.entry.as_ref().is_none_or(|entry| entry.strong_count() > 0)
    }

    /// Returns the binding that the chain was built from, with the classes of required bindings first, and any consumer
    /// filter last.
    pub fn binding(&self) -> &Arc<Binding> {
        &self.binding
    }

    /// Returns the filter that the subscription's consumers have stated.
    pub fn consumer_filter(&self) -> Option<&Arc<ConsumerFilter>> {
        self.consumer_filter.as_ref()
    }

    /// Returns the failure policy for whatever concerns the whole chain. With required bindings, that is the strictest.
    pub fn on_failure(&self) -> OnFailure {
        match self.binding.on_failure {
            _ if self.required.contains(&OnFailure::Pause) => OnFailure::Pause,
            OnFailure::Deliver | OnFailure::Discard if !self.required.is_empty() => OnFailure::Withhold,
            own => own,
        }
    }

    /// Returns the RocketMQ queues that the policy `pause` has stopped.
    pub fn stopped_queues(&self) -> &StoppedQueues {
        &self.stopped_queues
    }

    /// Estimates how many messages must be evaluated for `wanted` to pass, from the most recent pass rate.
    pub fn messages_needed(&self, wanted: usize) -> usize {
        match self.pass_rate.load(Ordering::Relaxed) as usize {
            0 => wanted,
            rate => wanted.saturating_mul(1 << 16).div_ceil(rate),
        }
    }

    /// Records that `passed` of `total` messages passed.
    pub fn record_pass_rate(&self, passed: usize, total: usize) {
        if let Some(rate) = passed.saturating_mul(1 << 16).checked_div(total) {
            self.pass_rate.store(u32::try_from(rate).unwrap_or(u32::MAX).max(1), Ordering::Relaxed);
        }
    }

    /// Returns whether another chain from the binding table is equivalent, so that this one can be kept along
    /// with its circuit breaker state.
    pub fn is_same(&self, other: &Self) -> bool {
        self.has_same_filters(other)
            && self.blocked == other.blocked
            && self.recovery == other.recovery
            && self.is_durable == other.is_durable
    }

    /// Returns whether a [control](crate::control) stops delivery. Verdicts that have had no effect yet are then void.
    pub fn is_held(&self) -> bool {
        matches!(self.blocked, Some(PauseReason::ByOperator { .. } | PauseReason::Rewinding))
    }

    /// Returns the partition's recovery, once its cursor has been moved.
    pub fn recovery(&self) -> Option<&PartitionRecovery> {
        self.recovery.as_ref().filter(|it| !it.holds_delivery())?.partitions.get(self.source.topic()?)
    }

    /// Returns the id of [that recovery](Self::recovery).
    pub fn recovery_id(&self) -> Option<u64> {
        self.recovery().and(self.recovery.as_ref()).map(|recovery| recovery.id)
    }

    pub(crate) fn has_same_filters(&self, other: &Self) -> bool {
        self.entry_address() == other.entry_address()
            && self.consumer_filter == other.consumer_filter
            && self.policy == other.policy
            && self.watches_for_copies == other.watches_for_copies
            && self.holds_views == other.holds_views
            && self.may_meet_views == other.may_meet_views
    }

    /// Pins the active filter versions for one batch.
    ///
    /// Costs an atomic load if the extension registry is unchanged. Otherwise the filters are resolved again
    /// and new versions are configured, which can block.
    pub fn pin(self: &Arc<Self>) -> Pinned {
        self.pin_at(Instant::now())
    }

    /// Like [`pin`](Self::pin), but returns `None` if the filters must be resolved first. Safe to call on
    /// async threads.
    pub fn try_pin(self: &Arc<Self>) -> Option<Pinned> {
        let now = Instant::now();
        let resolved = self.cached(self.extensions.generation(), now)?;
        Some(Pinned::new(self, resolved, now))
    }

    /// Returns the reason that delivery is paused, as far as is known without evaluating a message: a filter
    /// cannot be called, or it paused the last batch and has not been replaced. Returns `None` if delivery
    /// can continue. This is for status reports; [`pin`](Self::pin) and evaluation determine how long a pause
    /// lasts.
    ///
    /// Never calls an extension. A filter that still has to be configured is assumed to be callable until a
    /// batch arrives.
    pub fn pause_reason(&self) -> Option<PauseReason> {
        let generation = self.extensions.generation();
        let cached = self.resolved.load_full().filter(|cached| cached.generation == generation);
        let (classes, bindings) = self.source.snapshot(&self.extensions);
        match cached
            .as_ref()
            .map_or_else(|| self.obstacle(&classes, &bindings), |cached| cached.obstacle.clone())
            .or_else(|| self.table_obstacle(&classes).map(PauseReason::from))
        {
            Some(PauseReason::Outdated) => return None,
            Some(reason) => return Some(reason),
            None if self.on_failure() == OnFailure::Deliver => return None,
            None => {}
        }
        let Some(resolved) = cached else {
            let mut filters = self.binding.filters.iter().enumerate().take(self.essential_steps());
            let unavailable = filters.find_map(|(index, filter)| {
                if self.copies_step == Some(index) {
                    return None;
                }
                let (key, config) = self.locate(&classes, index, filter);
                self.extensions
                    .check_key_available(&key, self.kind_of(&classes, index, &key.class), config.as_ref())
                    .err()
            });
            return unavailable.map(PauseReason::from);
        };
        if let Some(reason) = resolved.pause_reason(self.essential_steps()) {
            return Some(reason);
        }
        if let Some(reason) = self.stopped_queues.reason() {
            return Some(reason);
        }
        let last_pause = self.last_pause.lock();
        let (filter_id, reason) = last_pause.as_ref()?;
        resolved.callable().any(|filter| filter.id() == *filter_id).then(|| reason.clone())
    }

    /// Like [`pin`](Self::pin), on a blocking thread if a new version has to be configured, which can be slow.
    ///
    /// # Errors
    /// If that thread panics.
    pub async fn pin_async(self: Arc<Self>) -> Result<Pinned, tokio::task::JoinError> {
        match self.try_pin() {
            Some(pinned) => Ok(pinned),
            None => tokio::task::spawn_blocking(move || self.pin()).await,
        }
    }

    pub(crate) fn pin_at(self: &Arc<Self>, now: Instant) -> Pinned {
        Pinned::new(self, self.resolve(now), now)
    }

    fn locate(&self, classes: &Snapshot, index: usize, filter: &FilterRef) -> (Key, Option<Value>) {
        let scope = if index == 0 { &self.scope } else { &Scope::Installed };
        classes.locate(scope, &filter.class, filter.config.as_ref())
    }

    /// Returns why the chain must not run with these classes. Calls no extension.
    fn obstacle(&self, classes: &Snapshot, bindings: &Applicable<'_>) -> Option<PauseReason> {
        if self.blocked.is_some() {
            return self.blocked.clone();
        }
        if !bindings.make_up(self) {
            return Some(PauseReason::Outdated);
        }
        for (index, filter) in self.binding.filters.iter().enumerate() {
            if self.copies_step == Some(index) {
                continue;
            }
            let (key, config) = self.locate(classes, index, filter);
            let config = config.as_ref();
            if self.chosen_step() == Some(index)
                && let Err(forbidden) = classes.check_consumer_config(&key, config)
            {
                return Some(forbidden.into());
            }
            let is_of_consumer = self.consumer_filter.is_some() && index + 1 == self.binding.filters.len();
            let checked = if is_of_consumer {
                let own_revision = config.map(|config| classes.revision(&key.class, Some(config)));
                let chain = ConsumerUse { bindings, class: &key.class, own_revision };
                classes.check_chosen(&key, config, Place::Ordinary, &chain)
            } else {
                classes.check_chosen(&key, config, self.place_of(index), bindings)
            };
            if let Err(unchosen) = checked {
                return Some(unchosen.into());
            }
        }
        None
    }

    /// Returns the cached filters if they are still current.
    fn cached(&self, generation: u64, now: Instant) -> Option<Arc<ResolvedFilters>> {
        let cached = self.resolved.load();
        let cached = cached.as_ref().filter(|cached| cached.generation == generation)?;
        cached.expires.is_none_or(|expires| now < expires).then(|| Arc::clone(cached))
    }

    fn resolve(&self, now: Instant) -> Arc<ResolvedFilters> {
        if let Some(cached) = self.cached(self.extensions.generation(), now) {
            return cached;
        }
        let (classes, bindings) = self.source.snapshot(&self.extensions);
        let mut obstacle = self.obstacle(&classes, &bindings);
        let resolve_filter = |(index, filter): (usize, &FilterRef)| {
            if self.copies_step == Some(index) {
                let filter = Arc::clone(&NAME);
                return Ok(CallableFilter {
                    filter,
                    trial: None,
                    shadow: None,
                    group: None,
                    is_waived: false,
                });
            }
            let (key, config) = self.locate(&classes, index, filter);
            let found = classes.configured(
                &key,
                self.kind_of(&classes, index, &key.class),
                config.as_ref(),
                &bindings,
            );
            let shadow = match key.scope {
                Scope::Installed => self.shadows.handle_for(&key.class, config.as_ref()),
                Scope::Group(_) => None,
            };
            let own = Key { scope: self.scope.clone(), class: filter.class.clone() };
            let group = (index == 0).then(|| self.extensions.group_counters(&own)).flatten();
            found.map(|(filter, trial)| CallableFilter { filter, trial, shadow, group, is_waived: false })
        };
        let mut filters: Vec<_> = match obstacle {
            None => self.binding.filters.iter().enumerate().map(resolve_filter).collect(),
            Some(_) => Vec::new(),
        };
        // A client's configuration must not roll back a version for everyone, or stop its candidate.
        if let (Some(_), Some(Ok(last))) = (&self.consumer_filter, filters.last_mut()) {
            last.trial = None;
            last.shadow = None;
        }
        let (tables_expire, lacks_table) = self.add_tables(&classes, &mut filters, now);
        obstacle = obstacle.or(lacks_table.map(PauseReason::from));
        self.waive(&mut filters);
        let has_config_error = filters.iter().any(|found| matches!(found, Err(Unavailable::Rejected { .. })));
        let has_view = self.ordinary.as_ref().is_some_and(|binding| binding.has_view(&classes));
        let (links, arrangement) = self.arrange(&mut filters, has_view);
        let conflict = arrangement.conflicts.first();
        obstacle = obstacle.or(conflict.map(|it| PauseReason::ReadsHidden { reason: it.reason.clone() }));
        let called =
            || filters.iter().flatten().filter(|step| !step.is_waived).flat_map(CallableFilter::versions);
        let transforms = called().any(|filter| filter.is_transform());
        let own_reads = Field::union(called().map(|filter| &**filter.reads()));
        let reads = Field::union([&*own_reads, self.fields_for_copies(&own_reads)].into_iter());
        let all_components = !self.covers_copies() && called().all(|filter| filter.is_component());
        let revisions = self.step_revisions(&classes);
        let resolved = Arc::new(ResolvedFilters {
            generation: classes.generation(),
            obstacle,
            versions: self.versions_of(&filters, &revisions, &arrangement.order),
            revisions,
            settled_steps: AtomicU64::new(0),
            reads,
            own_reads,
            links,
            arrangement,
            all_components,
            has_view,
            transforms: transforms || self.covers_copies(),
            filters,
            expires: has_config_error
                .then(|| now + UNAVAILABLE_RETRY_DELAY)
                .into_iter()
                .chain(tables_expire)
                .min(),
        });
        // A later commit may restore the bindings, and the owner then keeps this chain.
        if resolved.obstacle != Some(PauseReason::Outdated) {
            self.resolved.store(Some(Arc::clone(&resolved)));
        }
        resolved
    }

    /// Returns the number of leading filters that no message may skip.
    fn essential_steps(&self) -> usize {
        if self.binding.on_failure == OnFailure::Deliver {
            self.required.len()
        } else {
            self.binding.filters.len()
        }
    }

    fn paused(&self, resolved: &ResolvedFilters, now: Instant) -> Option<Paused> {
        match resolved.obstacle.clone() {
            Some(reason @ PauseReason::Outdated) => {
                return Some(Paused { reason, retry_after: OUTDATED_RETRY_DELAY });
            }
            Some(reason) => return Some(Paused::unavailable(reason)),
            None => {}
        }
        if self.on_failure() == OnFailure::Deliver {
            return None;
        }
        if let Some(reason) = resolved.pause_reason(self.essential_steps()) {
            return Some(Paused::unavailable(reason));
        }
        let mut filters = resolved.filters.iter().take(self.essential_steps()).flatten().zip(&self.breakers);
        filters.find_map(|(CallableFilter { filter, .. }, breaker)| {
            let (retry_after, cause) = breaker.remaining_backoff(filter.id(), now)?;
            Some(Paused::circuit_open(filter.class(), cause, retry_after))
        })
    }
}

impl ResolvedFilters {
    /// Returns a reason if one of the first filters cannot be called, or is disabled because too many of its calls hang.
    fn pause_reason(&self, steps: usize) -> Option<PauseReason> {
        if let Some(unavailable) = self.filters.iter().take(steps).find_map(|found| found.as_ref().err()) {
            return Some(unavailable.clone().into());
        }
        self.callable()
            .take(steps)
            .find(|filter| filter.exceeds_hung_limit(MAX_HUNG_CALLS))
            .map(PauseReason::hung)
    }

    fn callable(&self) -> impl Iterator<Item = &ConfiguredExtension> {
        self.filters.iter().flatten().map(|called| &*called.filter)
    }
}

impl CallableFilter {
    /// Returns this version, then the last good version that serves as its fallback during a trial.
    fn versions(&self) -> impl Iterator<Item = &Arc<ConfiguredExtension>> {
        let last_good = self.trial.as_ref().and_then(Trial::last_good);
        std::iter::once(&self.filter).chain(last_good)
    }
}

//! Filter chains: the ordered filters of a binding, and the versions that evaluate each batch.

mod outcome;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use serde_json::Value;
use weir_extension::{
    ClassName, ConfiguredExtension, Field, Key, Kind, LogContext, Messages, Registry, Scope, TopicName,
    Trial, Unavailable, VersionIdentity,
};

use crate::binding::{Binding, FilterRef, OnFailure};
use crate::bindings::Entry;
use crate::breaker::SharedBreaker;
use crate::shadow::{ShadowHandle, Shadows};
pub use outcome::{Evaluation, Failure, Outcome, PauseReason, Paused};

/// Delay before a subscription retries an extension that cannot be called.
pub const UNAVAILABLE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Number of hung calls at which a version is disabled for all subscriptions, because each hung call blocks a
/// thread permanently. Below this limit only the affected subscriptions pause, since a single message may be
/// the cause.
const MAX_HUNG_CALLS: u64 = 4;

/// The filters of one binding, for one topic and one subscription.
///
/// The chain resolves its extensions again when the registry changes, and has a circuit breaker for each
/// filter.
// Each batch updates the reference counts of the chain and its `ResolvedFilters`. The alignment puts the
// counts on their own cache lines, which avoids false sharing with the fields that workers only read.
#[repr(align(128))]
pub struct Chain {
    binding: Arc<Binding>,
    /// The entry in the binding table, if the binding came from there.
    entry: Option<Weak<Entry>>,
    extensions: Arc<Registry>,
    /// The scope whose own extensions take precedence over installed ones.
    scope: Scope,
    subscription: String,
    /// The topic and subscription, for logging.
    log_context: LogContext,
    shadows: Arc<Shadows>,
    /// Set if two patterns match the topic, in which case no filter is called.
    ambiguous: Option<PauseReason>,
    resolved: ArcSwapOption<ResolvedFilters>,
    /// One per filter.
    breakers: Vec<SharedBreaker>,
    /// The filter ([`Configured::id`]) that paused the last batch, and the reason.
    last_pause: Mutex<Option<(u64, PauseReason)>>,
    /// Whether `last_pause` is set, so that a successful batch takes no lock.
    has_last_pause: AtomicBool,
    /// The filter ([`Configured::id`]) of each abandoned batch that is still running.
    abandoned: Mutex<Vec<u64>>,
    /// The most recent pass rate, in messages per 65,536, or 0 if unknown.
    pass_rate: AtomicU32,
}

/// Snapshot of the active versions of a chain's filters.
#[repr(align(128))]
struct ResolvedFilters {
    generation: u64,
    filters: Vec<Result<CallableFilter, Unavailable>>,
    versions: Arc<[FilterVersion]>,
    reads: Arc<[Field]>,
    /// Whether all filters are WebAssembly components.
    all_components: bool,
    /// When to resolve again even if the registry is unchanged. Set if configuring a filter failed.
    expires: Option<Instant>,
}

/// A filter of a chain and its version, for reporting what evaluated a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterVersion {
    /// The filter's class.
    pub class: ClassName,
    /// The version that was active, or `None` if none could be called.
    pub identity: Option<Arc<VersionIdentity>>,
}

/// A callable filter.
pub(crate) struct CallableFilter {
    pub(crate) filter: Arc<ConfiguredExtension>,
    /// Set while this version is on trial.
    pub(crate) trial: Option<Trial>,
    /// Set while the class has a shadow candidate.
    pub(crate) shadow: Option<ShadowHandle>,
}

/// A chain with its filter versions pinned for one batch. The message view is built for the fields that these
/// versions read. A version that is replaced in the meantime still finishes the batch.
#[derive(Clone)]
pub struct Pinned {
    chain: Arc<Chain>,
    resolved: Arc<ResolvedFilters>,
    paused: Option<Paused>,
    /// A filter ([`Configured::id`]) that must not be called.
    skipped_filter: Option<u64>,
}

/// The known health of a chain's filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FilterHealth {
    /// All filters work.
    Healthy,
    /// A filter has not yet returned a verdict.
    Unproven,
    /// A filter has only failed so far, hangs in its first calls, or returned no verdict for this
    /// subscription's last messages.
    Failing,
}

impl Chain {
    pub(crate) fn new(
        binding: Arc<Binding>,
        shadows: Arc<Shadows>,
        topic: &TopicName,
        subscription: &str,
    ) -> Self {
        let log_context = format!("{topic}, subscription {subscription}");
        Self::build(binding, shadows, Scope::Installed, subscription, &log_context)
    }

    /// Creates the chain of a RocketMQ group on a topic.
    pub(crate) fn for_group(binding: Arc<Binding>, shadows: Arc<Shadows>, topic: &str, group: &str) -> Self {
        let log_context = format!("RocketMQ topic {topic}, group {group}");
        Self::build(binding, shadows, Scope::of_group(topic, group), group, &log_context)
    }

    fn build(
        binding: Arc<Binding>,
        shadows: Arc<Shadows>,
        scope: Scope,
        subscription: &str,
        log_context: &str,
    ) -> Self {
        let breakers = binding.filters.iter().map(|_| SharedBreaker::default()).collect();
        Self {
            binding,
            entry: None,
            extensions: Arc::clone(shadows.extensions()),
            shadows,
            scope,
            subscription: subscription.to_owned(),
            log_context: LogContext::new(log_context),
            ambiguous: None,
            resolved: ArcSwapOption::empty(),
            breakers,
            last_pause: Mutex::default(),
            has_last_pause: AtomicBool::new(false),
            abandoned: Mutex::default(),
            pass_rate: AtomicU32::new(0),
        }
    }

    /// Links the chain to its entry in the binding table, so that it can detect removal of the binding.
    pub(crate) fn with_entry(self, entry: Option<Weak<Entry>>) -> Self {
        Self { entry, ..self }
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.entry.as_ref().is_none_or(|entry| entry.strong_count() > 0)
    }

    /// Marks the chain as permanently paused. The next change to the table produces a new chain.
    pub(crate) fn ambiguous(self, reason: PauseReason) -> Self {
        Self { ambiguous: Some(reason), ..self }
    }

    /// Returns the binding that the chain was built from.
    pub fn binding(&self) -> &Arc<Binding> {
        &self.binding
    }

    /// Returns the failure policy.
    pub fn on_failure(&self) -> OnFailure {
        self.binding.on_failure
    }

    #[cfg(test)]
    pub(crate) fn extensions(&self) -> &Arc<Registry> {
        &self.extensions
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

    /// Returns whether `other` is equivalent, so that this chain can be kept along with its circuit breaker
    /// state.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.binding, &other.binding) && self.ambiguous == other.ambiguous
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
        let paused = self.paused(&resolved, now);
        Some(Pinned { chain: Arc::clone(self), resolved, paused, skipped_filter: None })
    }

    /// Returns the reason that delivery is paused, as far as is known without evaluating a message: a filter
    /// cannot be called, or it paused the last batch and has not been replaced. Returns `None` if delivery
    /// can continue. This is for status reports; [`pin`](Self::pin) and evaluation determine how long a pause
    /// lasts.
    ///
    /// Never calls an extension. A filter that still has to be configured is assumed to be callable until a
    /// batch arrives.
    pub fn pause_reason(&self) -> Option<PauseReason> {
        if let Some(reason) = &self.ambiguous {
            return Some(reason.clone());
        }
        if self.on_failure() == OnFailure::Deliver {
            return None;
        }
        let generation = self.extensions.generation();
        let cached = self.resolved.load_full().filter(|cached| cached.generation == generation);
        let Some(resolved) = cached else {
            let mut filters = self.binding.filters.iter();
            let unavailable = filters.find_map(|filter| {
                let (key, config) = self.locate(filter);
                self.extensions.check_key_available(&key, Kind::Filter, config.as_ref()).err()
            });
            return unavailable.map(PauseReason::from);
        };
        if let Some(unavailable) = resolved.filters.iter().find_map(|found| found.as_ref().err()) {
            return Some(unavailable.clone().into());
        }
        if let Some(hung) = resolved.hung_filter() {
            return Some(PauseReason::hung(hung));
        }
        let last_pause = self.last_pause.lock();
        let (filter_id, reason) = last_pause.as_ref()?;
        let is_same = resolved.filters.iter().flatten().any(|called| called.filter.id() == *filter_id);
        is_same.then(|| reason.clone())
    }

    pub(crate) fn pin_at(self: &Arc<Self>, now: Instant) -> Pinned {
        let resolved = self.resolve(now);
        let paused = self.paused(&resolved, now);
        Pinned { chain: Arc::clone(self), resolved, paused, skipped_filter: None }
    }

    fn locate(&self, filter: &FilterRef) -> (Key, Option<Value>) {
        self.extensions.locate(&self.scope, &filter.class, filter.config.as_ref())
    }

    /// Returns the cached filters if they are still current.
    fn cached(&self, generation: u64, now: Instant) -> Option<Arc<ResolvedFilters>> {
        let cached = self.resolved.load();
        let cached = cached.as_ref().filter(|cached| cached.generation == generation)?;
        cached.expires.is_none_or(|expires| now < expires).then(|| Arc::clone(cached))
    }

    fn resolve(&self, now: Instant) -> Arc<ResolvedFilters> {
        // Read the generation first, so that the next batch detects a concurrent change.
        let generation = self.extensions.generation();
        if let Some(cached) = self.cached(generation, now) {
            return cached;
        }
        let resolve_filter = |filter: &FilterRef| {
            let (key, config) = self.locate(filter);
            let found = self.extensions.configured_with_trial_by_key(&key, Kind::Filter, config.as_ref());
            let shadow = match key.scope {
                Scope::Installed => self.shadows.handle_for(&key.class, config.as_ref()),
                Scope::Group(_) => None,
            };
            found.map(|(filter, trial)| CallableFilter { filter, trial, shadow })
        };
        let filters: Vec<_> = match self.ambiguous {
            None => self.binding.filters.iter().map(resolve_filter).collect(),
            Some(_) => Vec::new(),
        };
        let has_config_error = filters.iter().any(|found| matches!(found, Err(Unavailable::Rejected { .. })));
        let all_components =
            filters.iter().flatten().all(|called| called.versions().all(|one| one.is_component()));
        let versions = self.binding.filters.iter().zip(&filters).map(|(filter, found)| FilterVersion {
            class: filter.class.clone(),
            identity: found.as_ref().ok().map(|called| Arc::clone(called.filter.identity())),
        });
        let resolved = Arc::new(ResolvedFilters {
            generation,
            versions: versions.collect(),
            reads: union(filters.iter().flatten().flat_map(CallableFilter::reads)),
            all_components,
            filters,
            expires: has_config_error.then(|| now + UNAVAILABLE_RETRY_DELAY),
        });
        self.resolved.store(Some(Arc::clone(&resolved)));
        resolved
    }

    fn paused(&self, resolved: &ResolvedFilters, now: Instant) -> Option<Paused> {
        if let Some(reason) = &self.ambiguous {
            return Some(Paused { reason: reason.clone(), retry_after: UNAVAILABLE_RETRY_DELAY });
        }
        if self.on_failure() == OnFailure::Deliver {
            return None;
        }
        let unavailable = resolved.filters.iter().find_map(|found| found.as_ref().err());
        if let Some(unavailable) = unavailable {
            return Some(Paused::unavailable(unavailable.clone()));
        }
        if let Some(hung) = resolved.hung_filter() {
            return Some(Paused::hung(hung));
        }
        let filters = resolved.filters.iter().flatten().zip(&self.breakers);
        filters.into_iter().find_map(|(CallableFilter { filter, .. }, breaker)| {
            let (retry_after, cause) = breaker.remaining_backoff(filter.id(), now)?;
            Some(Paused::circuit_open(filter.class(), cause, retry_after))
        })
    }
}

impl ResolvedFilters {
    /// Returns a filter that is disabled because too many of its calls hang.
    fn hung_filter(&self) -> Option<&Arc<ConfiguredExtension>> {
        let mut filters = self.filters.iter().flatten().map(|called| &called.filter);
        filters.find(|filter| filter.exceeds_hung_limit(MAX_HUNG_CALLS))
    }
}

impl CallableFilter {
    /// Returns this version, then the last good version that serves as its fallback during a trial.
    fn versions(&self) -> impl Iterator<Item = &Arc<ConfiguredExtension>> {
        let last_good = self.trial.as_ref().and_then(Trial::last_good);
        std::iter::once(&self.filter).chain(last_good)
    }

    /// Returns the fields that each of those versions reads.
    fn reads(&self) -> impl Iterator<Item = &[Field]> {
        self.versions().map(|filter| &**filter.reads())
    }
}

impl Pinned {
    /// Returns the union of the fields that the filters read, in filter order. A message view must contain
    /// them.
    pub fn reads(&self) -> &Arc<[Field]> {
        &self.resolved.reads
    }

    /// Returns an empty view with the fields that the filters read, in the layout that suits them.
    pub fn view<'a>(&self) -> Messages<'a> {
        let fields = Arc::clone(&self.resolved.reads);
        if self.resolved.all_components { Messages::for_components(fields) } else { Messages::new(fields) }
    }

    /// Returns the filters and their pinned versions, in order.
    pub fn versions(&self) -> &Arc<[FilterVersion]> {
        &self.resolved.versions
    }

    /// Returns the pause that evaluation would report, if it is already known. The caller then need not read
    /// entries.
    pub fn paused(&self) -> Option<&Paused> {
        self.paused.as_ref()
    }

    /// Returns the failure policy.
    pub fn on_failure(&self) -> OnFailure {
        self.chain.on_failure()
    }

    /// Returns the subscription name.
    pub fn subscription(&self) -> &str {
        &self.chain.subscription
    }

    /// Records that filter `filter_id` paused a batch, and returns the paused evaluation.
    pub(crate) fn pause_on(&self, filter_id: u64, paused: Paused) -> Evaluation {
        self.record_pause(filter_id, paused.reason.clone());
        Evaluation::Paused(paused)
    }

    fn record_pause(&self, filter_id: u64, reason: PauseReason) {
        *self.chain.last_pause.lock() = Some((filter_id, reason));
        self.chain.has_last_pause.store(true, Ordering::Relaxed);
    }

    /// Records that a batch was evaluated.
    pub(crate) fn clear_pause(&self) {
        if self.chain.has_last_pause.load(Ordering::Relaxed) {
            *self.chain.last_pause.lock() = None;
            self.chain.has_last_pause.store(false, Ordering::Relaxed);
        }
    }

    /// Skips a filter ([`Configured::id`]). With the `deliver` policy, messages pass it without evaluation.
    #[must_use]
    pub fn without(self, filter: Option<u64>) -> Self {
        Self { skipped_filter: filter, ..self }
    }

    /// Returns whether the chain uses this filter ([`Configured::id`]).
    pub fn uses_filter(&self, filter: u64) -> bool {
        self.resolved.filters.iter().flatten().any(|called| called.filter.id() == filter)
    }

    pub(crate) fn is_disabled(&self, filter: &ConfiguredExtension) -> bool {
        self.skipped_filter == Some(filter.id()) || filter.exceeds_hung_limit(MAX_HUNG_CALLS)
    }

    /// Records that a call of this filter hangs. Returns the reason for status reports.
    pub fn record_hang(&self, filter: &ConfiguredExtension) -> PauseReason {
        let reason = PauseReason::hung(filter);
        self.record_pause(filter.id(), reason.clone());
        reason
    }

    /// Clears the state set by [`record_hang`](Self::record_hang) once the call has returned. The hang may
    /// have been recorded just after the return.
    pub fn clear_hang(&self, filter: &ConfiguredExtension) {
        let mut last_pause = self.chain.last_pause.lock();
        if matches!(&*last_pause, Some((filter_id, PauseReason::Hung { .. })) if *filter_id == filter.id()) {
            *last_pause = None;
            self.chain.has_last_pause.store(false, Ordering::Relaxed);
        }
    }

    /// Records that the caller stopped waiting for a batch in this filter. Until [that batch
    /// ends](Self::release_abandoned), the filter must get no further batch from this chain, which may
    /// evaluate several concurrently. Returns the pause to report.
    pub fn abandon(&self, filter: &ConfiguredExtension) -> Paused {
        self.chain.abandoned.lock().push(filter.id());
        let paused = Paused::hung(filter);
        match self.on_failure() {
            // Messages skip the filter from now on.
            OnFailure::Deliver => Paused { retry_after: Duration::ZERO, ..paused },
            OnFailure::Withhold | OnFailure::Discard => paused,
        }
    }

    /// Records that an [abandoned](Self::abandon) batch has ended.
    pub fn release_abandoned(&self, filter: &ConfiguredExtension) {
        let mut abandoned = self.chain.abandoned.lock();
        if let Some(at) = abandoned.iter().position(|id| *id == filter.id()) {
            abandoned.swap_remove(at);
        }
    }

    /// Checks for a filter with an [abandoned](Self::abandon) batch. With the `deliver` policy, the returned
    /// chain skips that filter.
    ///
    /// # Errors
    /// With other policies, the reason for the pause and the retry delay, for as long as the batch runs.
    pub fn check_abandoned(self) -> Result<Self, Paused> {
        let abandoned = {
            let abandoned = self.chain.abandoned.lock();
            abandoned.iter().find_map(|id| self.filter(*id).cloned())
        };
        match abandoned {
            None => Ok(self),
            Some(filter) if self.on_failure() == OnFailure::Deliver => Ok(self.without(Some(filter.id()))),
            Some(filter) => Err(Paused::hung(&filter)),
        }
    }

    /// Finds a filter, or its last good version, by [`Configured::id`].
    pub(crate) fn filter(&self, id: u64) -> Option<&Arc<ConfiguredExtension>> {
        self.resolved
            .filters
            .iter()
            .flatten()
            .flat_map(CallableFilter::versions)
            .find(|filter| filter.id() == id)
    }

    /// Fails the trial of a hung filter, if it is on trial.
    pub(crate) fn fail_trial(&self, id: u64) {
        let called = self.resolved.filters.iter().flatten().find(|called| called.filter.id() == id);
        if let Some(trial) = called.and_then(|called| called.trial.as_ref()) {
            trial.report_hang();
        }
    }

    /// Returns the worst health among the filters that would be called now. A filter after the first may
    /// never be reached, so a single failure counts for less there.
    pub(crate) fn health(&self) -> FilterHealth {
        let now = Instant::now();
        let healths = self.filters().enumerate().map(|(index, (called, breaker))| {
            let Ok(CallableFilter { filter, .. }) = called else { return FilterHealth::Healthy };
            if self.is_disabled(filter) || breaker.remaining_backoff(filter.id(), now).is_some() {
                return FilterHealth::Healthy;
            }
            let has_failed = breaker.failures(filter.id()).is_some_and(|breaker| match index {
                0 => breaker.last_batch_failed(filter.id()),
                _ => breaker.has_opened(filter.id()),
            });
            match filter.has_verdict() {
                _ if has_failed => FilterHealth::Failing,
                // A single hung call may be caused by one message.
                true if filter.hung_calls() > 1 => FilterHealth::Failing,
                true => FilterHealth::Healthy,
                false if filter.is_blocked() || filter.failures_without_verdict() > 0 => {
                    FilterHealth::Failing
                }
                false if index > 0 => FilterHealth::Healthy,
                false if filter.has_failed() => FilterHealth::Failing,
                false => FilterHealth::Unproven,
            }
        });
        healths.max().unwrap_or(FilterHealth::Healthy)
    }

    /// Returns whether a filter may fail on every message or block a batch for a long time.
    pub fn is_suspect(&self) -> bool {
        self.health() != FilterHealth::Healthy
    }

    /// Returns the class of a failing filter that is no longer active. Batches queued for it should go to its
    /// replacement instead.
    pub(crate) fn replaced_class(&self) -> Option<&ClassName> {
        let then = &self.resolved;
        let is_bound = self.chain.is_bound();
        let has_changed = then.generation != self.chain.extensions.generation();
        if (is_bound && !has_changed) || self.health() != FilterHealth::Failing {
            return None;
        }
        if !is_bound {
            return then.versions.first().map(|first| &first.class);
        }
        let now = self.chain.resolve(Instant::now());
        let id = |found: &Result<CallableFilter, Unavailable>| {
            found.as_ref().ok().map(|called| called.filter.id())
        };
        let changed = then.filters.iter().zip(&now.filters).position(|(then, now)| id(then) != id(now))?;
        Some(&then.versions[changed].class)
    }

    /// Returns the topic and subscription, for logging.
    pub(crate) fn log_context(&self) -> &LogContext {
        &self.chain.log_context
    }

    /// Returns the filters in order, each with its circuit breaker.
    pub(crate) fn filters(
        &self,
    ) -> impl Iterator<Item = (&Result<CallableFilter, Unavailable>, &SharedBreaker)> {
        self.resolved.filters.iter().zip(&self.chain.breakers)
    }
}

/// Returns the distinct fields, in order of first use.
pub(crate) fn union<'a>(filters: impl Iterator<Item = &'a [Field]>) -> Arc<[Field]> {
    let mut fields: Vec<Field> = Vec::new();
    for field in filters.flatten() {
        if !fields.contains(field) {
            fields.push(field.clone());
        }
    }
    fields.into()
}

//! A chain whose filter versions are fixed for one batch.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_cel::check_paths;
use weir_registry::{ConfiguredExtension, Unavailable, VersionIdentity};
use weir_runtime::LogContext;
use weir_schema::decode::{Format, PayloadRead};
use weir_table::scope::Lookups;
use weir_types::message::{Claims, PayloadPath, claims_in};
use weir_types::{ClassName, Field, Finding, MessageFilter, Messages, ReadName, RuleMatches, TopicSchemas};

use super::absent::Wanted;
use super::outcome::{PauseReason, Paused};
use super::trends::Sample;
use super::{
    CallableFilter, Chain, ChainCounts, ChainRevision, FilterVersion, MAX_HUNG_CALLS, ResolvedFilters,
};
use crate::binding::{OnFailure, Sees};
use crate::breaker::{RecentResults, SharedBreaker};
use crate::call::RowResult;
use crate::footprint::Footprint;
use crate::recovery::PartitionRecovery;
use crate::required::copies::NAME;

/// A chain with its filter versions pinned for one batch. The message view is built for the fields that these
/// versions read. A version that is replaced in the meantime still finishes the batch.
#[derive(Clone)]
pub struct Pinned {
    chain: Arc<Chain>,
    pub(super) resolved: Arc<ResolvedFilters>,
    paused: Option<Paused>,
    /// A filter ([`ConfiguredExtension::id`]) that must not be called.
    skipped_filter: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FilterHealth {
    Healthy,
    /// A filter has not yet returned a verdict.
    Unproven,
    /// A filter has only failed so far, hangs in its first calls, or returned no verdict for this
    /// subscription's last messages.
    Failing,
}

/// How the results of one filter of a chain are treated.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    pub(crate) on_failure: OnFailure,
    pub(crate) is_required: bool,
    /// Whether it runs the required bindings of each copy's sources, instead of an extension.
    pub(crate) is_for_copies: bool,
    /// Whether it sees what a required binding hides from some role, so that its errors must not be quoted.
    pub(crate) is_confidential: bool,
    /// Whether it gets the message as it was published.
    pub(crate) sees_original: bool,
    /// Whether a reject counts as a failure, because every message is a copy; see [`super::copies`].
    pub(crate) keeps_rejected: bool,
}

impl Pinned {
    pub(super) fn new(chain: &Arc<Chain>, resolved: Arc<ResolvedFilters>, now: Instant) -> Self {
        let paused = chain.paused(&resolved, now);
        Self { chain: Arc::clone(chain), resolved, paused, skipped_filter: None }
    }

    /// Returns the union of the fields that the filters read, in filter order. A message view must contain
    /// them.
    pub fn reads(&self) -> &Arc<[Field]> {
        &self.resolved.reads
    }

    /// Returns the fields that must be readable in an entry whose messages have these properties. Only a copy that
    /// brings required bindings along needs all of [`reads`](Self::reads).
    pub fn reads_for<'a>(&self, properties: impl FnOnce() -> Vec<Vec<(&'a str, &'a str)>>) -> &[Field] {
        if self.chain.covers_copies() && self.adds_bindings(&properties()) {
            &self.resolved.reads
        } else {
            &self.resolved.own_reads
        }
    }

    /// Returns whether a message with one of these lists of properties is a copy that brings required bindings along.
    pub fn adds_bindings(&self, properties: &[Vec<(&str, &str)>]) -> bool {
        let sources = Claims::from_iter(properties.iter().flat_map(|properties| claims_in(properties)));
        self.chain.covers_copies() && sources.iter().any(|source| self.chain.adds_bindings(source))
    }

    /// Returns whether the chain is required only because of copies, and would otherwise deliver an entry that cannot
    /// be read.
    pub fn is_required_only_for_copies(&self) -> bool {
        let Chain { binding, required, consumer_filter, .. } = &*self.chain;
        let delivers = binding.on_failure == OnFailure::Deliver && consumer_filter.is_none();
        self.chain.covers_copies() && required.len() == 1 && (binding.filters.len() == 1 || delivers)
    }

    /// Returns the part of [`reads`](Self::reads) that the filters themselves read.
    pub fn own_reads(&self) -> &[Field] {
        &self.resolved.own_reads
    }

    /// Returns the parts of the payload that a filter behind a required binding reads.
    pub(crate) fn payload_reads(&self, step: usize) -> &[PayloadRead] {
        self.resolved.links.get(step).map_or(&[], |link| link.footprint.payload())
    }

    pub(crate) fn chain(&self) -> &Chain {
        &self.chain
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

    /// Returns what the verdicts depend on.
    pub fn revision(&self) -> ChainRevision {
        ChainRevision {
            binding: Arc::clone(&self.chain.binding),
            generation: self.resolved.generation,
            steps: Arc::clone(&self.resolved.revisions),
            versions: Arc::clone(&self.resolved.versions),
        }
    }

    /// Returns the pause that evaluation would report, if it is already known. The caller then need not read
    /// entries.
    pub fn paused(&self) -> Option<&Paused> {
        self.paused.as_ref()
    }

    /// Returns why the chain has no filters to call, if that is so.
    pub(crate) fn obstacle(&self) -> Option<&PauseReason> {
        self.resolved.obstacle.as_ref()
    }

    /// Returns the partition's recovery, which skips messages before any filter sees them.
    pub fn recovery(&self) -> Option<&PartitionRecovery> {
        self.chain.recovery()
    }

    /// Returns the failure policy.
    pub fn on_failure(&self) -> OnFailure {
        self.chain.on_failure()
    }

    /// Returns whether the last filter is a consumer's. No message may then skip the chain because of the fields
    /// that it reads, or the consumer could evade the binding.
    pub fn has_consumer_filter(&self) -> bool {
        self.chain.consumer_filter.is_some()
    }

    /// Returns whether required bindings or a view apply. A verdict from before they did is then void, and no part of a
    /// message may be sent without one.
    pub fn may_rewrite(&self) -> bool {
        !self.chain.required.is_empty() || self.resolved.has_view
    }

    /// Returns whether the subscription's own binding has a transform.
    pub fn has_view(&self) -> bool {
        self.resolved.has_view
    }

    /// Returns whether the chain has a transform that it can call.
    pub fn transforms(&self) -> bool {
        self.resolved.transforms
    }

    /// Returns the index, class and version of the last transform.
    pub fn last_transform(&self) -> Option<(u8, ClassName, Arc<VersionIdentity>)> {
        let filters = (0..)
            .zip(&self.resolved.filters)
            .filter_map(|(index, it)| Some((index, &it.as_ref().ok()?.filter)));
        let is_for_copies = |index: u8| self.chain.copies_step == Some(index.into());
        let (index, filter) =
            filters.filter(|(index, filter)| filter.is_transform() || is_for_copies(*index)).last()?;
        Some((index, filter.class().clone(), Arc::clone(filter.identity())))
    }

    /// Returns how the results of the filter with this index are treated.
    pub(crate) fn step(&self, index: usize) -> Step {
        let is_required = index < self.chain.required.len();
        let link = self.resolved.links.get(index);
        let sees_original = link.is_some_and(|link| {
            link.sees == Some(Sees::Original) && matches!(link.footprint, Footprint::Reads(..))
        });
        Step {
            on_failure: self.chain.on_failure_of(index),
            is_required,
            is_for_copies: self.chain.copies_step == Some(index),
            is_confidential: is_required
                || sees_original
                || self.chain.policy.all().any(|(_, is_exempt)| is_exempt),
            sees_original,
            keeps_rejected: (is_required || sees_original) && self.chain.has_copies,
        }
    }

    /// Returns whether a component reads this field.
    pub fn is_read_by_component(&self, field: &Field) -> bool {
        self.resolved.callable().any(|filter| filter.is_component() && filter.reads().contains(field))
    }

    /// Returns the decoder for a RocketMQ group's messages, unless they are JSON.
    pub fn rocketmq_format(&self) -> Option<&Arc<Format>> {
        self.chain.rocketmq_format.as_ref()
    }

    /// Returns likely mistakes in the built-in filters and the declared paths, for messages of this format. Blocks.
    pub fn warnings(&self, format: &Format) -> Vec<Finding> {
        self.built_in()
            .flat_map(|instance| instance.warnings(format))
            .chain(check_paths(self.paths(), format).warnings)
            .collect()
    }

    /// Returns whether a built-in filter or a declared path reads a field that the schema of this format lacks. Blocks.
    pub fn reads_unknown_field(&self, format: &Format) -> bool {
        self.built_in().any(|instance| instance.reads_unknown_field(format))
            || check_paths(self.paths(), format).has_unknown_field
    }

    /// Returns the paths that its extensions declare.
    pub fn paths(&self) -> impl Iterator<Item = &PayloadPath> {
        self.resolved.filters.iter().flatten().flat_map(|called| Field::paths(called.filter.fields()))
    }

    /// Checks the built-in classes against the schemas of the topics that they will run on. Blocks.
    ///
    /// # Errors
    /// Returns why one of them cannot work there.
    pub fn check_schemas(&self, topics: &[TopicSchemas]) -> Result<(), String> {
        self.built_in().try_for_each(|instance| instance.check_schemas(topics))
    }

    fn built_in(&self) -> impl Iterator<Item = Box<dyn MessageFilter>> {
        let filters = self.resolved.filters.iter().flatten().map(|called| &called.filter);
        let is_callable =
            |filter: &&Arc<ConfiguredExtension>| filter.is_built_in() && !Arc::ptr_eq(filter, &NAME);
        filters.filter(is_callable).filter_map(|filter| filter.filter().ok())
    }

    /// Returns the subscription name.
    pub fn subscription(&self) -> &str {
        &self.chain.subscription
    }

    /// Records that filter `filter_id` paused a batch, and returns the pause.
    pub(crate) fn pause_on(&self, filter_id: u64, paused: Paused) -> Paused {
        self.record_pause(filter_id, paused.reason.clone());
        paused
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

    /// Skips a filter ([`ConfiguredExtension::id`]). With the `deliver` policy, messages pass it without evaluation.
    #[must_use]
    pub fn without(self, filter: Option<u64>) -> Self {
        Self { skipped_filter: filter, ..self }
    }

    /// Returns whether the chain uses this filter ([`ConfiguredExtension::id`]).
    pub fn uses_filter(&self, filter: u64) -> bool {
        self.resolved.callable().any(|callable| callable.id() == filter)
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
            OnFailure::Withhold | OnFailure::Discard | OnFailure::Pause => paused,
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
        let abandoned = self.chain.abandoned.lock().iter().find_map(|id| self.filter(*id).cloned());
        match abandoned {
            None => Ok(self),
            Some(filter) if self.on_failure() == OnFailure::Deliver => Ok(self.without(Some(filter.id()))),
            Some(filter) => Err(Paused::hung(&filter)),
        }
    }

    /// Finds a filter, or its last good version, by [`ConfiguredExtension::id`].
    pub(crate) fn filter(&self, id: u64) -> Option<&Arc<ConfiguredExtension>> {
        let mut versions = self.resolved.filters.iter().flatten().flat_map(CallableFilter::versions);
        versions.find(|filter| filter.id() == id)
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
        let healths = self.resolved.arrangement.order.iter().enumerate().map(|(index, step)| {
            let (called, breaker) = self.filter_at(*step);
            let Ok(CallableFilter { filter, is_waived: false, .. }) = called else {
                return FilterHealth::Healthy;
            };
            if Arc::ptr_eq(filter, &NAME)
                || self.is_disabled(filter)
                || breaker.remaining_backoff(filter.id(), now).is_some()
            {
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

    /// Returns whether the latest failures can be blamed on their messages: there has been a verdict, and each
    /// filter that has failed gave one at most a few failures ago. If not, a
    /// [probe](crate::Worker::evaluate_probe) can still show that the filters work.
    pub fn gives_verdicts(&self) -> bool {
        let worst = self.breakers().map(|(filter, breaker)| breaker.recent_results(filter.id())).max();
        matches!(worst, Some(RecentResults::Verdict | RecentResults::FewFailures))
    }

    /// Records an entry that cannot be decoded. After a run of them, as when producers begin to encrypt, the
    /// chain no longer [gives verdicts](Self::gives_verdicts).
    pub fn record_unreadable(&self) {
        if let Some((filter, breaker)) = self.breakers().next() {
            breaker.lock().record_no_verdict(filter.id(), 1);
        }
    }

    /// Returns the filters that can be called, each with its circuit breaker.
    pub(crate) fn breakers(&self) -> impl Iterator<Item = (&Arc<ConfiguredExtension>, &SharedBreaker)> {
        self.filters().filter_map(|(called, breaker)| {
            Some((&called.as_ref().ok().filter(|step| !step.is_waived)?.filter, breaker))
        })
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

    /// Adds a batch to the counts and the trends. `published` is its earliest publish time, unless it is a retry.
    pub(crate) fn record(
        &self,
        counts: &ChainCounts,
        matches: &[(usize, RuleMatches)],
        lookups: &[(usize, Lookups)],
        published: Option<u64>,
        at: Instant,
    ) {
        self.chain.counts.lock().add(counts);
        for (_, lookups) in lookups {
            self.chain.extensions.count_lookups(lookups);
        }
        let published = published.filter(|_| !self.chain.has_copies);
        let steps = self.chain.trends().iter().zip(&counts.steps).enumerate();
        let steps = steps.filter(|(index, _)| self.chain.copies_step != Some(*index));
        for (index, (trend, verdicts)) in steps.filter(|(_, (_, verdicts))| verdicts.messages > 0) {
            let matches = matches.iter().find(|(step, _)| *step == index).map(|(_, matches)| matches);
            let lookups = lookups.iter().find(|(step, _)| *step == index).map(|(_, lookups)| lookups);
            trend.lock().record(Sample { verdicts: *verdicts, matches, lookups, published, at });
        }
    }

    /// Lets `find` look for the names of a built-in filter in a batch of new messages, until each has been seen. Its
    /// argument says whether that includes the payload.
    pub(crate) fn search_names(
        &self,
        step: usize,
        results: &[RowResult],
        find: impl FnOnce(bool) -> Option<Vec<ReadName>>,
    ) {
        let (settled, bit) = (&self.resolved.settled_steps, 1_u64.checked_shl(step as u32).unwrap_or(0));
        if settled.load(Ordering::Relaxed) & bit != 0 || self.chain.has_copies {
            return;
        }
        let Some(trend) = self.chain.trends().get(step) else { return };
        let accepts = results.iter().any(|result| matches!(result, RowResult::Accept));
        let wanted = trend.lock().names.next(&self.resolved.revisions[step], accepts);
        if wanted == Wanted::Nothing {
            settled.fetch_or(bit, Ordering::Relaxed);
        } else if let Some(lacked) = find(wanted == Wanted::Everything) {
            trend.lock().names.record(wanted, results.len(), lacked);
        }
    }

    pub(crate) fn tenant(&self) -> Option<&Arc<str>> {
        self.chain.tenant.as_ref()
    }

    /// Returns the topic and subscription that the log lines of its extensions name.
    pub fn log_context(&self) -> &LogContext {
        &self.chain.log_context
    }

    pub(crate) fn filter_at(&self, step: u8) -> (&Result<CallableFilter, Unavailable>, &SharedBreaker) {
        (&self.resolved.filters[usize::from(step)], &self.chain.breakers[usize::from(step)])
    }

    pub(crate) fn filters(
        &self,
    ) -> impl Iterator<Item = (&Result<CallableFilter, Unavailable>, &SharedBreaker)> {
        self.resolved.filters.iter().zip(&self.chain.breakers)
    }

    /// Returns whether a table may have been replaced since the chain was pinned. Messages that were read meanwhile may
    /// have been published for the new version.
    pub fn may_have_old_tables(&self) -> bool {
        self.resolved.generation != self.chain.extensions.generation()
            && self.resolved.callable().any(|filter| !filter.tables().is_empty())
    }
}

//! A chain: the filters of a binding, in order, and which of their versions judge a batch.

mod outcome;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use serde_json::Value;
use weir_extension::{
    About, ClassName, Configured, Extensions, Field, Identity, Key, Kind, Messages, Scope, TopicName, Trial,
    Unavailable,
};

use crate::binding::{Binding, FilterRef, OnFailure};
use crate::bindings::Entry;
use crate::breaker::SharedBreaker;
use crate::shadow::{Beside, Shadows};
pub use outcome::{Failure, Judgement, Outcome, PauseReason, Paused};

/// After how long a subscription looks again for an extension that cannot be called.
pub const UNAVAILABLE_PAUSE: Duration = Duration::from_secs(1);

/// With so many calls of a version that do not come back, it is not called any more, for nobody: each holds a thread
/// for good. Until then only those subscriptions wait that it stays away from: one message may be to blame.
const MAX_CALLS_AWAY: u64 = 4;

/// The filters of one binding between one topic and one subscription.
///
/// It finds its extensions again when the table of extensions changes, and remembers which of them have
/// been breaking on everything.
// Each batch counts a reference to it and to its `Resolved`: those counts have lines of memory of their own, or threads that
// judge would take from each other what they only read.
#[repr(align(128))]
pub struct Chain {
    binding: Arc<Binding>,
    /// Where the table of bindings has it, if it is from there.
    entry: Option<Weak<Entry>>,
    extensions: Arc<Extensions>,
    /// Whose own extensions come before those that are installed.
    scope: Scope,
    subscription: String,
    /// The topic and the subscription, for the log.
    about: About,
    shadows: Arc<Shadows>,
    /// Set where two patterns match the topic: there are no filters to call then.
    ambiguous: Option<PauseReason>,
    resolved: ArcSwapOption<Resolved>,
    /// One a filter.
    breakers: Vec<SharedBreaker>,
    /// The filter, by [`Configured::id`], that the last batch was not judged for, and why.
    held_up: Mutex<Option<(u64, PauseReason)>>,
    /// Whether there is one: so that a batch that is judged does not lock.
    is_held_up: AtomicBool,
    /// Filters, by [`Configured::id`], that have batches which nobody waits for any more: one for each batch.
    away: Mutex<Vec<u64>>,
    /// How many of 65,536 messages it lets through, as it did last; 0 if that is not known.
    lets_through: AtomicU32,
}

/// The filters that were in force at one moment.
#[repr(align(128))]
struct Resolved {
    generation: u64,
    filters: Vec<Result<Called, Unavailable>>,
    versions: Arc<[FilterVersion]>,
    reads: Arc<[Field]>,
    /// Each filter is a component.
    components: bool,
    /// When to look again although the table has not changed: a filter broke when it was configured.
    expires: Option<Instant>,
}

/// A filter of a chain, for those who ask later what judged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterVersion {
    /// Its class.
    pub class: ClassName,
    /// The version that was in force; `None` if none could be called.
    pub identity: Option<Arc<Identity>>,
}

/// A filter that can be called.
pub(crate) struct Called {
    pub(crate) filter: Arc<Configured>,
    /// While its version is on trial.
    pub(crate) trial: Option<Trial>,
    /// While its class has a candidate.
    pub(crate) beside: Option<Beside>,
}

/// A chain with the versions that judge one batch: those whose fields the view of the messages is built
/// for. A version replaced meanwhile ends with the batch.
#[derive(Clone)]
pub struct Pinned {
    chain: Arc<Chain>,
    resolved: Arc<Resolved>,
    paused: Option<Paused>,
    /// A filter, by [`Configured::id`], that is not to be called.
    left_alone: Option<u64>,
}

/// Whether filters work, as far as is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// They do.
    Works,
    /// One has yet to give its first verdict.
    New,
    /// One has only broken so far, or does not come back from its first calls, or gave no verdict for the last messages of this
    /// subscription.
    Broke,
}

impl Chain {
    pub(crate) fn new(
        binding: Arc<Binding>,
        shadows: Arc<Shadows>,
        topic: &TopicName,
        subscription: &str,
    ) -> Self {
        let about = format!("{topic}, subscription {subscription}");
        Self::with(binding, shadows, Scope::Installed, subscription, &about)
    }

    /// Of a RocketMQ group on a topic.
    pub(crate) fn of_group(binding: Arc<Binding>, shadows: Arc<Shadows>, topic: &str, group: &str) -> Self {
        let about = format!("RocketMQ topic {topic}, group {group}");
        Self::with(binding, shadows, Scope::of_group(topic, group), group, &about)
    }

    fn with(
        binding: Arc<Binding>,
        shadows: Arc<Shadows>,
        scope: Scope,
        subscription: &str,
        about: &str,
    ) -> Self {
        let breakers = binding.filters.iter().map(|_| SharedBreaker::default()).collect();
        Self {
            binding,
            entry: None,
            extensions: Arc::clone(shadows.extensions()),
            shadows,
            scope,
            subscription: subscription.to_owned(),
            about: About::new(about),
            ambiguous: None,
            resolved: ArcSwapOption::empty(),
            breakers,
            held_up: Mutex::default(),
            is_held_up: AtomicBool::new(false),
            away: Mutex::default(),
            lets_through: AtomicU32::new(0),
        }
    }

    /// For as long as the table of bindings has this, if it is from there.
    pub(crate) fn of_entry(self, entry: Option<Weak<Entry>>) -> Self {
        Self { entry, ..self }
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.entry.as_ref().is_none_or(|entry| entry.strong_count() > 0)
    }

    /// Paused for good: the next change of the table brings another chain.
    pub(crate) fn ambiguous(self, reason: PauseReason) -> Self {
        Self { ambiguous: Some(reason), ..self }
    }

    /// The binding that it comes from.
    pub fn binding(&self) -> &Arc<Binding> {
        &self.binding
    }

    /// What becomes of messages that cannot be judged.
    pub fn on_failure(&self) -> OnFailure {
        self.binding.on_failure
    }

    #[cfg(test)]
    pub(crate) fn extensions(&self) -> &Arc<Extensions> {
        &self.extensions
    }

    /// How many messages it takes for so many to pass, if it goes on as it did last.
    pub fn enough_for(&self, wanted: usize) -> usize {
        match self.lets_through.load(Ordering::Relaxed) as usize {
            0 => wanted,
            rate => wanted.saturating_mul(1 << 16).div_ceil(rate),
        }
    }

    /// It has let so many through, `of` so many.
    pub fn let_through(&self, passed: usize, of: usize) {
        if let Some(rate) = passed.saturating_mul(1 << 16).checked_div(of) {
            self.lets_through.store(u32::try_from(rate).unwrap_or(u32::MAX).max(1), Ordering::Relaxed);
        }
    }

    /// Whether the other one stands for the same, so that this one, with what it knows of its filters'
    /// failures, may stay in its place.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.binding, &other.binding) && self.ambiguous == other.ambiguous
    }

    /// The versions in force, for one batch.
    ///
    /// Costs an atomic load, unless the table of extensions has changed: then they are found again, and
    /// those that are new are configured, which may take a while.
    pub fn pin(self: &Arc<Self>) -> Pinned {
        self.pin_at(Instant::now())
    }

    /// The same, if nothing has to be configured for it: for async threads.
    pub fn pin_if_known(self: &Arc<Self>) -> Option<Pinned> {
        let now = Instant::now();
        let resolved = self.known(self.extensions.generation(), now)?;
        let paused = self.paused(&resolved, now);
        Some(Pinned { chain: Arc::clone(self), resolved, paused, left_alone: None })
    }

    /// Why delivery waits, as far as is known without judging a message: a filter cannot be called, or held up the
    /// last batch and is the same still. `None` if it goes on with the next message. For those who ask how things
    /// stand: until when nothing is delivered, [`pin`](Self::pin) and judging say.
    ///
    /// Calls into no extension, however many ask: one that would have to be given its configuration first counts
    /// as one that can be called, until a batch comes.
    pub fn standing(&self) -> Option<PauseReason> {
        if let Some(reason) = &self.ambiguous {
            return Some(reason.clone());
        }
        if self.on_failure() == OnFailure::Deliver {
            return None;
        }
        let generation = self.extensions.generation();
        let known = self.resolved.load_full().filter(|known| known.generation == generation);
        let Some(resolved) = known else {
            let mut filters = self.binding.filters.iter();
            let unavailable = filters.find_map(|filter| {
                let (key, config) = self.locate(filter);
                self.extensions.standing_of(&key, Kind::Filter, config.as_ref()).err()
            });
            return unavailable.map(PauseReason::from);
        };
        if let Some(unavailable) = resolved.filters.iter().find_map(|found| found.as_ref().err()) {
            return Some(unavailable.clone().into());
        }
        if let Some(away) = resolved.away() {
            return Some(PauseReason::away(away));
        }
        let held_up = self.held_up.lock();
        let (by, reason) = held_up.as_ref()?;
        let is_same = resolved.filters.iter().flatten().any(|called| called.filter.id() == *by);
        is_same.then(|| reason.clone())
    }

    pub(crate) fn pin_at(self: &Arc<Self>, now: Instant) -> Pinned {
        let resolved = self.resolve(now);
        let paused = self.paused(&resolved, now);
        Pinned { chain: Arc::clone(self), resolved, paused, left_alone: None }
    }

    fn locate(&self, filter: &FilterRef) -> (Key, Option<Value>) {
        self.extensions.locate(&self.scope, &filter.class, filter.config.as_ref())
    }

    /// What was found before, if it is still what there is.
    fn known(&self, generation: u64, now: Instant) -> Option<Arc<Resolved>> {
        let known = self.resolved.load();
        let known = known.as_ref().filter(|known| known.generation == generation)?;
        known.expires.is_none_or(|expires| now < expires).then(|| Arc::clone(known))
    }

    fn resolve(&self, now: Instant) -> Arc<Resolved> {
        // Read first: a change that comes between the two is found at the next batch.
        let generation = self.extensions.generation();
        if let Some(known) = self.known(generation, now) {
            return known;
        }
        let of = |filter: &FilterRef| {
            let (key, config) = self.locate(filter);
            let found = self.extensions.on_trial_of(&key, Kind::Filter, config.as_ref());
            let beside = match key.scope {
                Scope::Installed => self.shadows.beside(&key.class, config.as_ref()),
                Scope::Group(_) => None,
            };
            found.map(|(filter, trial)| Called { filter, trial, beside })
        };
        let filters: Vec<_> = match self.ambiguous {
            None => self.binding.filters.iter().map(of).collect(),
            Some(_) => Vec::new(),
        };
        let refused = filters.iter().any(|found| matches!(found, Err(Unavailable::Refused { .. })));
        let components =
            filters.iter().flatten().all(|called| called.versions().all(|one| one.is_component()));
        let versions = self.binding.filters.iter().zip(&filters).map(|(filter, found)| FilterVersion {
            class: filter.class.clone(),
            identity: found.as_ref().ok().map(|called| Arc::clone(called.filter.identity())),
        });
        let resolved = Arc::new(Resolved {
            generation,
            versions: versions.collect(),
            reads: union(filters.iter().flatten().flat_map(Called::reads)),
            components,
            filters,
            expires: refused.then(|| now + UNAVAILABLE_PAUSE),
        });
        self.resolved.store(Some(Arc::clone(&resolved)));
        resolved
    }

    fn paused(&self, resolved: &Resolved, now: Instant) -> Option<Paused> {
        if let Some(reason) = &self.ambiguous {
            return Some(Paused { reason: reason.clone(), retry_after: UNAVAILABLE_PAUSE });
        }
        if self.on_failure() == OnFailure::Deliver {
            return None;
        }
        let unavailable = resolved.filters.iter().find_map(|found| found.as_ref().err());
        if let Some(unavailable) = unavailable {
            return Some(Paused::unavailable(unavailable.clone()));
        }
        if let Some(away) = resolved.away() {
            return Some(Paused::does_not_come_back(away));
        }
        let filters = resolved.filters.iter().flatten().zip(&self.breakers);
        filters.into_iter().find_map(|(Called { filter, .. }, breaker)| {
            let (retry_after, broke) = breaker.resting(filter.id(), now)?;
            Some(Paused::breaks_on_everything(filter.class(), broke, retry_after))
        })
    }
}

impl Resolved {
    /// A filter that nobody is to call, since too many of its calls do not come back.
    fn away(&self) -> Option<&Arc<Configured>> {
        let mut filters = self.filters.iter().flatten().map(|called| &called.filter);
        filters.find(|filter| filter.is_given_up(MAX_CALLS_AWAY))
    }
}

impl Called {
    /// It, then the last good version, which judges the same messages if it must.
    fn versions(&self) -> impl Iterator<Item = &Arc<Configured>> {
        let last_good = self.trial.as_ref().and_then(Trial::last_good);
        std::iter::once(&self.filter).chain(last_good)
    }

    /// What they read.
    fn reads(&self) -> impl Iterator<Item = &[Field]> {
        self.versions().map(|filter| &**filter.reads())
    }
}

impl Pinned {
    /// The fields that its filters read together, in their order: what a view of the messages must hold.
    pub fn reads(&self) -> &Arc<[Field]> {
        &self.resolved.reads
    }

    /// A view without messages, with the fields that its filters read, in the form that suits them.
    pub fn view<'a>(&self) -> Messages<'a> {
        let fields = Arc::clone(&self.resolved.reads);
        if self.resolved.components { Messages::for_components(fields) } else { Messages::new(fields) }
    }

    /// Its filters, in order, with the versions that judge.
    pub fn versions(&self) -> &Arc<[FilterVersion]> {
        &self.resolved.versions
    }

    /// Set if judging would say so anyway: there is no need to read entries then.
    pub fn paused(&self) -> Option<&Paused> {
        self.paused.as_ref()
    }

    /// What becomes of messages that cannot be judged.
    pub fn on_failure(&self) -> OnFailure {
        self.chain.on_failure()
    }

    /// The subscription that it judges for.
    pub fn subscription(&self) -> &str {
        &self.chain.subscription
    }

    /// A batch was not judged because of this filter.
    pub(crate) fn held_up(&self, by: u64, paused: Paused) -> Judgement {
        self.note(by, paused.reason.clone());
        Judgement::Paused(paused)
    }

    fn note(&self, by: u64, reason: PauseReason) {
        *self.chain.held_up.lock() = Some((by, reason));
        self.chain.is_held_up.store(true, Ordering::Relaxed);
    }

    /// A batch was judged.
    pub(crate) fn went_on(&self) {
        if self.chain.is_held_up.load(Ordering::Relaxed) {
            *self.chain.held_up.lock() = None;
            self.chain.is_held_up.store(false, Ordering::Relaxed);
        }
    }

    /// Has it not call a filter, by [`Configured::id`]: with the policy to deliver, messages pass it unjudged.
    #[must_use]
    pub fn without(self, filter: Option<u64>) -> Self {
        Self { left_alone: filter, ..self }
    }

    /// Whether it would judge by this filter, by [`Configured::id`].
    pub fn judges_by(&self, filter: u64) -> bool {
        self.resolved.filters.iter().flatten().any(|called| called.filter.id() == filter)
    }

    pub(crate) fn is_left_alone(&self, filter: &Configured) -> bool {
        self.left_alone == Some(filter.id()) || filter.is_given_up(MAX_CALLS_AWAY)
    }

    /// Notes that this filter has not come back from a call; gives back what those are told who ask.
    pub fn is_held_up(&self, filter: &Configured) -> PauseReason {
        let reason = PauseReason::away(filter);
        self.note(filter.id(), reason.clone());
        reason
    }

    /// The filter has come back: what [`is_held_up`](Self::is_held_up) noted, maybe a moment after that, is over.
    pub fn is_back(&self, filter: &Configured) {
        let mut held_up = self.chain.held_up.lock();
        if matches!(&*held_up, Some((by, PauseReason::Away { .. })) if *by == filter.id()) {
            *held_up = None;
            self.chain.is_held_up.store(false, Ordering::Relaxed);
        }
    }

    /// A filter has a batch that nobody waits for any more: until it [gives it back](Self::took_back), it is to get no
    /// other one of this chain, which may be judged in several batches at once. Gives back what those are told who ask.
    pub fn abandon(&self, filter: &Configured) -> Paused {
        self.chain.away.lock().push(filter.id());
        let paused = Paused::does_not_come_back(filter);
        match self.on_failure() {
            // Messages pass it from now on.
            OnFailure::Deliver => Paused { retry_after: Duration::ZERO, ..paused },
            OnFailure::Withhold | OnFailure::Discard => paused,
        }
    }

    /// A filter gave back a batch that was [abandoned](Self::abandon).
    pub fn took_back(&self, filter: &Configured) {
        let mut away = self.chain.away.lock();
        if let Some(at) = away.iter().position(|id| *id == filter.id()) {
            away.swap_remove(at);
        }
    }

    /// It, without a filter that has an [abandoned](Self::abandon) batch, if the policy is to deliver; else nothing is
    /// judged as long as there is such a filter.
    ///
    /// # Errors
    /// Why nothing is, and when to look again.
    pub fn unless_away(self) -> Result<Self, Paused> {
        let away = {
            let away = self.chain.away.lock();
            away.iter().find_map(|id| self.filter(*id).cloned())
        };
        match away {
            None => Ok(self),
            Some(filter) if self.on_failure() == OnFailure::Deliver => Ok(self.without(Some(filter.id()))),
            Some(filter) => Err(Paused::does_not_come_back(&filter)),
        }
    }

    /// A filter, or the last good version beside it, by [`Configured::id`].
    pub(crate) fn filter(&self, id: u64) -> Option<&Arc<Configured>> {
        self.resolved.filters.iter().flatten().flat_map(Called::versions).find(|filter| filter.id() == id)
    }

    /// A filter does not come back from a call: if it is on trial, it has failed.
    pub(crate) fn hangs(&self, id: u64) {
        let called = self.resolved.filters.iter().flatten().find(|called| called.filter.id() == id);
        if let Some(trial) = called.and_then(|called| called.trial.as_ref()) {
            trial.stays_away();
        }
    }

    /// How those of its filters stand that would be called now: that of the worst. One behind the first may never be asked, so
    /// a single failure says less of it.
    pub(crate) fn standing(&self) -> Standing {
        let now = Instant::now();
        let standings = self.filters().enumerate().map(|(nth, (called, breaker))| {
            let Ok(Called { filter, .. }) = called else { return Standing::Works };
            if self.is_left_alone(filter) || breaker.resting(filter.id(), now).is_some() {
                return Standing::Works;
            }
            let has_broken = breaker.failures(filter.id()).is_some_and(|breaker| match nth {
                0 => breaker.has_just_broken(filter.id()),
                _ => breaker.has_rested(filter.id()),
            });
            match filter.has_worked() {
                _ if has_broken => Standing::Broke,
                // One message may be to blame for one of them.
                true if filter.calls_away() > 1 => Standing::Broke,
                true => Standing::Works,
                false if filter.is_held_up() || filter.only_broke() > 0 => Standing::Broke,
                false if nth > 0 => Standing::Works,
                false if filter.has_broken() => Standing::Broke,
                false => Standing::New,
            }
        });
        standings.max().unwrap_or(Standing::Works)
    }

    /// Whether one of its filters may break on all that it is asked, or keep a batch for long, as far as is known.
    pub fn is_in_doubt(&self) -> bool {
        self.standing() != Standing::Works
    }

    /// A filter that does not work and is not in force any more: what waited to be judged by it is better judged by what
    /// came in its place.
    pub(crate) fn replaced(&self) -> Option<&ClassName> {
        let then = &self.resolved;
        let is_bound = self.chain.is_bound();
        let has_changed = then.generation != self.chain.extensions.generation();
        if (is_bound && !has_changed) || self.standing() != Standing::Broke {
            return None;
        }
        if !is_bound {
            return then.versions.first().map(|first| &first.class);
        }
        let now = self.chain.resolve(Instant::now());
        let id = |found: &Result<Called, Unavailable>| found.as_ref().ok().map(|called| called.filter.id());
        let changed = then.filters.iter().zip(&now.filters).position(|(then, now)| id(then) != id(now))?;
        Some(&then.versions[changed].class)
    }

    /// What judging is about, for the log.
    pub(crate) fn about(&self) -> &About {
        &self.chain.about
    }

    /// The filters, in order, with what is known of their failures.
    pub(crate) fn filters(&self) -> impl Iterator<Item = (&Result<Called, Unavailable>, &SharedBreaker)> {
        self.resolved.filters.iter().zip(&self.chain.breakers)
    }
}

/// Each field once, where it is first read.
pub(crate) fn union<'a>(filters: impl Iterator<Item = &'a [Field]>) -> Arc<[Field]> {
    let mut fields: Vec<Field> = Vec::new();
    for field in filters.flatten() {
        if !fields.contains(field) {
            fields.push(field.clone());
        }
    }
    fields.into()
}

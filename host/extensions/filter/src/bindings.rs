//! The binding table.

pub(crate) mod activity;
pub(crate) mod change;
mod conflicts;
pub(crate) mod controls;
pub(crate) mod copies;
mod entry;
pub(crate) mod groups;
pub(crate) mod missing_paths;
pub(crate) mod outline;
mod overrides;
mod policies;
pub(crate) mod shared;
pub(crate) mod source;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use weir_registry::{ClassUsage, ConfigCheck, Draft, Registry, Unavailable};
use weir_schema::decode::Format;
use weir_types::{ClassName, Kind, Scope, TopicName};

use crate::binding::{Binding, BindingError, BindingId, MAX_BINDINGS, OnFailure, Origin, Target};
use crate::chain::{Chain, LinkedBinding, LiveChains, PauseReason};
use crate::consumer_filter::ConsumerFilter;
use crate::control::{Control, Subscriber};
use crate::new_expression::NewExpression;
use crate::observations::Observations;
use crate::pattern::TopicPattern;
use crate::payload_rules::PayloadRules;
use crate::recovery::AckMemory;
use crate::refusals::Refusals;
use crate::required::Policy;
use crate::required::copies::Findings;
use crate::retry_topic::{is_named_by, is_retry_topic};
use crate::shadow::Shadows;
use change::Change;
use entry::Entry;
use shared::BindingStore;
use source::{ChainSource, Parts, Subject};

/// Default CPU budget for shadow candidates, in millionths of one CPU.
pub const DEFAULT_SHADOW_CPU_PPM: u32 = 100_000;

/// The binding table. Readers take a snapshot with one atomic load and never block.
///
/// A change copies the table (references only), which suits thousands of bindings that operators change.
/// Finding a topic's chain costs two lookups and, if no binding names the topic, one match per pattern. The
/// subscription caches its chain, so this is not on the per-message path.
///
/// A server never changes its table directly. A commit changes a [draft](Self::draft), and [installs](Self::install) that.
pub struct Bindings {
    shadows: Arc<Shadows>,
    table: Arc<ArcSwap<BindingMap>>,
    /// Serializes changes to the table. Never held across a call into an extension.
    write_lock: Mutex<()>,
    /// Set if the bindings are shared with other instances.
    store: OnceLock<Weak<dyn BindingStore>>,
    pub(crate) live: Arc<LiveChains>,
    paths: missing_paths::PathMemory,
    payload_rules: Arc<PayloadRules>,
    refusals: Refusals,
    observations: Observations,
    acknowledgements: Arc<AckMemory>,
    recovery_ender: OnceLock<controls::RecoveryEnder>,
    /// Whether its changes concern no consumer.
    is_draft: bool,
}

#[derive(Clone, Default)]
struct BindingMap {
    generation: u64,
    all: BTreeMap<BindingId, Arc<Entry>>,
    /// The bindings of the REST API that are inactive because the configuration file has the same key.
    overridden: BTreeMap<BindingId, Arc<Entry>>,
    controls: Arc<BTreeMap<Subscriber, Control>>,
    outlines: Arc<outline::Compilations>,
    findings: Arc<Findings>,
    /// See [`BindingMap::subscriptions_with_views`].
    with_views: Arc<OnceLock<BTreeSet<String>>>,
}

impl Bindings {
    /// Creates an empty table whose chains resolve their filters in `extensions`.
    pub fn new(extensions: Arc<Registry>) -> Self {
        Self::with_shadows(Shadows::new(extensions, DEFAULT_SHADOW_CPU_PPM))
    }

    /// Creates an empty table with the given shadow candidates, and uses their extension registry.
    pub fn with_shadows(shadows: Arc<Shadows>) -> Self {
        Self {
            shadows,
            payload_rules: Arc::default(),
            table: Arc::default(),
            write_lock: Mutex::default(),
            store: OnceLock::new(),
            live: Arc::default(),
            paths: missing_paths::PathMemory::default(),
            refusals: Refusals::default(),
            observations: Observations::default(),
            acknowledgements: Arc::default(),
            recovery_ender: OnceLock::new(),
            is_draft: false,
        }
    }

    /// Returns where the protocols note what a rewind must allow for.
    pub fn observations(&self) -> &Observations {
        &self.observations
    }

    /// Returns where the protocols note what consumers acknowledge.
    pub fn acknowledgements(&self) -> &Arc<AckMemory> {
        &self.acknowledgements
    }

    /// Returns the registry in which chains resolve their filters.
    pub fn extensions(&self) -> &Arc<Registry> {
        self.shadows.extensions()
    }

    /// Returns the candidates that run in shadow mode.
    pub fn shadows(&self) -> &Arc<Shadows> {
        &self.shadows
    }

    /// Returns the consumers that have recently been refused.
    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// Sets the binding for a target and subscription, replacing any existing one.
    ///
    /// Configures the filters that are registered, which can block, so do not call this on an async thread.
    /// An unregistered filter is not an error: delivery pauses until it is registered. In a binding from the
    /// configuration file, a filter that cannot be loaded is not an error either, because the file is not at
    /// fault. `known_topics` is searched for a topic that both this pattern and another one match.
    ///
    /// # Errors
    /// See [`BindingError`]. The table is left unchanged.
    pub fn put(
        &self,
        binding: Binding,
        known_topics: impl IntoIterator<Item = TopicName>,
    ) -> Result<(), BindingError> {
        let changed = self.change(&[Change::set(binding)], &Vec::from_iter(known_topics));
        changed.map(drop).map_err(|(_, error)| error)
    }

    /// Replaces the bindings of the configuration file in one step. Those that they overrode apply again.
    ///
    /// # Errors
    /// Returns the zero-based index of the rejected binding and its [`BindingError`]. The table is left
    /// unchanged.
    pub fn put_all(&self, bindings: impl IntoIterator<Item = Binding>) -> Result<(), (usize, BindingError)> {
        let validate_one = |(i, binding)| self.validate(binding).map_err(|error| (i, error));
        let entries: Vec<Entry> =
            bindings.into_iter().enumerate().map(validate_one).collect::<Result<_, _>>()?;
        let _guard = self.write_lock.lock();
        let current = self.table.load();
        let mut table = BindingMap::clone(&current);
        table.all.retain(|_, entry| entry.binding.origin != Origin::File);
        table.all.append(&mut table.overridden);
        for (i, entry) in entries.into_iter().enumerate() {
            // An unchanged binding keeps its entry, and so its subscriptions keep their chains.
            let same = current.all.get(&entry.key()).filter(|known| known.binding == entry.binding).cloned();
            table
                .check_conflicts(&entry, [])
                .and_then(|()| table.insert(same.unwrap_or_else(|| Arc::new(entry))))
                .map_err(|error| (i, error))?;
        }
        self.publish(table);
        Ok(())
    }

    /// Returns a copy of the table that is not shared. Its filters come from `extensions`, if given.
    #[must_use]
    pub fn draft(&self, extensions: Option<&Draft>) -> Self {
        let empty = match extensions {
            Some(draft) => Self::new(Arc::clone(draft.registry())),
            None => Self::with_shadows(Arc::clone(&self.shadows)),
        };
        Self {
            table: Arc::new(ArcSwap::new(self.table.load_full())),
            payload_rules: Arc::clone(&self.payload_rules),
            is_draft: true,
            ..empty
        }
    }

    /// Takes the bindings of a draft, if they differ, and logs the advice on new ones.
    pub fn install(&self, draft: &Self) {
        let present = self.table.load_full();
        for (id, entry) in &draft.table.load_full().all {
            if present.all.get(id).is_none_or(|old| old.binding != entry.binding) {
                for advice in crate::advice::of_binding(&entry.binding) {
                    tracing::warn!(binding = entry.binding.scope(), "{advice}");
                }
            }
        }
        let (_guard, current, next) = (self.write_lock.lock(), self.table.load(), draft.table.load_full());
        let entries = |table: &BindingMap| {
            [&table.all, &table.overridden].map(|it| Vec::from_iter(it.values().map(Arc::as_ptr)))
        };
        if entries(&current) != entries(&next) || current.controls != next.controls {
            self.publish(BindingMap { generation: current.generation, ..BindingMap::clone(&next) });
        }
    }

    /// Validates a new binding: its structure, its scope and its filters.
    fn validate(&self, binding: Binding) -> Result<Entry, BindingError> {
        let entry = Entry::new(binding)?;
        entry.binding.check_new()?;
        entry.check_new_patterns()?;
        for (class, new) in self.new_expressions(&entry.binding) {
            // The planner checks any other binding against the schemas of its topics.
            let lacks_schema =
                entry.binding.origin == Origin::File || matches!(entry.binding.target, Target::Group(_));
            let checked = if lacks_schema { new.check_format(Format::schemaless()) } else { new.check() };
            checked.map_err(|reason| Unavailable::Rejected { class, reason: reason.into() })?;
        }
        self.validate_filters(entry)
    }

    /// Returns the expressions of a binding that the one it replaces does not have. Blocks briefly.
    pub fn new_expressions(&self, binding: &Binding) -> Vec<(ClassName, NewExpression)> {
        let stored = self.find(&binding.id()).map(|old| old.filters).unwrap_or_default();
        let new = binding.filters.iter().filter(|filter| !stored.contains(filter));
        new.filter_map(|it| Some((it.class.clone(), NewExpression::of(&it.class, it.config.as_ref())?)))
            .collect()
    }

    /// Checks that the filters of a binding accept their configurations.
    fn validate_filters(&self, entry: Entry) -> Result<Entry, BindingError> {
        for filter in &entry.binding.filters {
            let (class, config) = (&filter.class, filter.config.as_ref());
            let kind = entry.binding.kind_of(class, self.extensions());
            if kind != self.extensions().kind_of_step(class) {
                return Err(entry.binding.refusal_of_transform(class));
            }
            match self.extensions().configured(class, kind, config) {
                // A table can be put only once the server runs.
                Ok(it) if entry.binding.origin == Origin::File => it.check_reader(&entry.binding.reader())?,
                Ok(it) => self.extensions().snapshot().check_tables(&it, &entry.binding.reader())?,
                Err(Unavailable::Missing { .. }) => {}
                Err(Unavailable::Rejected { .. })
                    if entry.binding.origin == Origin::File
                        && !matches!(
                            self.extensions().check_config(class, Some(kind), config),
                            ConfigCheck::Invalid(_)
                        ) => {}
                Err(other) => return Err(other.into()),
            }
        }
        Ok(entry)
    }

    /// Restores stored bindings in one change. Returns one result per binding, in order.
    ///
    /// Only the structure is validated. If a filter now rejects its configuration, or another pattern matches
    /// the same topic, delivery pauses; dropping the binding would let every message through. A binding is
    /// rejected if it is malformed, or if the configuration file defines the same one, which takes
    /// precedence.
    pub fn restore(&self, bindings: impl IntoIterator<Item = Binding>) -> Vec<Result<(), BindingError>> {
        let _guard = self.write_lock.lock();
        let mut table = BindingMap::clone(&self.table.load());
        let restore = |binding| {
            let entry = Arc::new(Entry::new(binding)?);
            table.insert(Arc::clone(&entry)).inspect_err(|error| {
                table.overridden.extend(
                    matches!(error, BindingError::DefinedInFile { .. }).then(|| (entry.key(), entry)),
                );
            })
        };
        let restored: Vec<_> = bindings.into_iter().map(restore).collect();
        if restored.iter().any(|result| matches!(result, Ok(()) | Err(BindingError::DefinedInFile { .. }))) {
            self.publish(table);
        }
        restored
    }

    /// Removes a binding and returns whether it existed.
    ///
    /// # Errors
    /// If the binding is defined in the configuration file.
    pub fn remove(&self, target: &Target, subscription: Option<&str>) -> Result<bool, BindingError> {
        let changed = self.change(&[Change::remove(key(target, subscription))], &[]);
        changed.map(|before| before[0].is_some()).map_err(|(_, error)| error)
    }

    /// Returns the ordinary binding with exactly this target and subscription.
    pub fn get(&self, target: &Target, subscription: Option<&str>) -> Option<Binding> {
        self.find(&key(target, subscription))
    }

    /// Returns the binding with this id.
    pub fn find(&self, id: &BindingId) -> Option<Binding> {
        self.table.load().all.get(id).map(|entry| Binding::clone(&entry.binding))
    }

    /// Returns a class for which a binding would have to wait. The consumers of a RocketMQ group may still upload theirs.
    pub fn missing_class<'a>(&self, binding: &'a Binding) -> Option<&'a ClassName> {
        let classes = binding.filters.iter().map(|filter| &filter.class);
        classes
            .filter(|_| !matches!(binding.target, Target::Group(_)))
            .find(|class| self.extensions().form_of(class).is_none())
    }

    /// Returns the bindings of the REST API that are inactive because the configuration file has the same ones.
    pub fn hidden(&self) -> Vec<Binding> {
        self.table.load().overridden.values().map(|entry| Binding::clone(&entry.binding)).collect()
    }

    /// Returns all bindings, sorted by target and subscription, and then the required ones in their order.
    pub fn list(&self) -> Vec<Binding> {
        self.table.load().all.values().map(|entry| Binding::clone(&entry.binding)).collect()
    }

    /// Returns a counter that increases with every change. Chains from an older generation must be looked up
    /// again.
    pub fn generation(&self) -> u64 {
        let table = self.table.load();
        table.generation + table.findings.count.load(Ordering::Acquire)
    }

    /// Returns the generations of the binding table and the extension registry. The applicable filters are
    /// unchanged while both stay the same.
    pub fn generations(&self) -> (u64, u64) {
        (self.generation(), self.extensions().generation())
    }

    /// Sets how the payloads of some topics are decoded.
    #[must_use]
    pub fn with_payload_rules(self, rules: PayloadRules) -> Self {
        Self { payload_rules: Arc::new(rules), ..self }
    }

    /// Returns how the payloads of some topics are decoded.
    pub fn payload_rules(&self) -> &Arc<PayloadRules> {
        &self.payload_rules
    }

    /// Returns a new chain of the ordinary binding for a topic (or partition) and subscription, if there is one.
    /// The chain holds its own circuit breaker state, so the caller should keep it until
    /// [`generation`](Self::generation) changes.
    ///
    /// A binding by topic name takes precedence over a pattern. After that, a binding that names the
    /// subscription takes precedence over one that does not. If two patterns tie, the chain is paused. System
    /// topics have no chain.
    pub fn chain(&self, topic: &TopicName, subscription: &str) -> Option<Arc<Chain>> {
        self.listed(
            topic,
            subscription,
            self.build_chain(topic, subscription, &Policy::default(), None, Parts::Ordinary),
        )
    }

    /// Like [`chain`](Self::chain), after the required bindings of `policy` and before a consumer filter. The ordinary
    /// binding's failure policy covers the consumer filter too.
    ///
    /// On the subscription's own retry topic, filters that could reject a client's copy of an accepted message
    /// are waived, unless their binding names that topic.
    ///
    /// If the required bindings have changed since `policy` was looked up, the chain pauses.
    pub fn chain_with(
        &self,
        topic: &TopicName,
        subscription: &str,
        policy: &Policy,
        consumer_filter: Option<Arc<ConsumerFilter>>,
    ) -> Option<Arc<Chain>> {
        self.listed(
            topic,
            subscription,
            self.build_chain(topic, subscription, policy, consumer_filter, Parts::All),
        )
    }

    /// Like [`chain_with`](Self::chain_with), for delivery, which obeys the subscription's [control](crate::control). A
    /// subscription without filters gets an empty chain if it has one, or if its topic has to be searched for copies.
    pub fn chain_to_deliver(
        &self,
        topic: &TopicName,
        (subscription, is_durable): (&str, bool),
        policy: &Policy,
        consumer_filter: Option<Arc<ConsumerFilter>>,
    ) -> Option<Arc<Chain>> {
        let control = self.control_of_delivery(topic, subscription);
        let empty = || {
            let binding = Binding::new(Target::Topic(topic.base()), Vec::new());
            let binding = Arc::new(Binding { on_failure: OnFailure::Deliver, ..binding });
            self.new_chain((binding, None), (topic, subscription), policy, Parts::All)
        };
        let found = self.build_chain(topic, subscription, policy, consumer_filter, Parts::All);
        let is_filtered = found.is_some();
        let mut chain = found.or_else(|| {
            let table = self.table.load();
            (!control.is_empty() || (table.findings.had_exemptions() && table.lacks_step(topic, policy)))
                .then(empty)
        })?;
        chain.blocked = control.obstacle().or(chain.blocked);
        chain.recovery = control.recovery;
        chain.is_durable = is_durable;
        if is_filtered { self.listed(topic, subscription, Some(chain)) } else { Some(Arc::new(chain)) }
    }

    fn new_chain(
        &self,
        binding: LinkedBinding,
        (topic, subscription): (&TopicName, &str),
        policy: &Policy,
        parts: Parts,
    ) -> Chain {
        let log_context = format!("{topic}, subscription {subscription}");
        let source = self.source(Subject::Subscription(topic.clone(), subscription.to_owned(), parts));
        let mut chain =
            Chain::new(binding, source, &self.shadows, Scope::Installed, subscription, &log_context);
        chain.enforce(policy, topic);
        chain.tenant = Some(crate::tenant::tenant_of(topic));
        chain.watches_for_copies = parts == Parts::All && self.table.load().lacks_step(topic, policy);
        chain
    }

    fn listed(&self, topic: &TopicName, subscription: &str, chain: Option<Chain>) -> Option<Arc<Chain>> {
        chain.map(|chain| self.live.add((Target::Topic(topic.base()), subscription.to_owned()), chain))
    }

    fn source(&self, subject: Subject) -> ChainSource {
        ChainSource { table: Arc::clone(&self.table), subject }
    }

    fn build_chain(
        &self,
        topic: &TopicName,
        subscription: &str,
        policy: &Policy,
        consumer_filter: Option<Arc<ConsumerFilter>>,
        parts: Parts,
    ) -> Option<Chain> {
        let table = self.table.load();
        let found = table.find(topic, &[Some(subscription), None]).filter(|_| parts != Parts::Required);
        let is_unrestricted = || {
            policy.applied().next().is_none()
                && (parts != Parts::All
                    || (table.has_policy(topic, policy) && table.has_sources(topic, policy)))
        };
        let empty = || Binding {
            subscription: Some(subscription.to_owned()),
            ..Binding::new(Target::Topic(topic.base()), Vec::new())
        };
        let (mut binding, entry) = match found {
            Some((entry, _)) => entry.link(),
            None if consumer_filter.is_none() && is_unrestricted() => return None,
            None => (Arc::new(empty()), None),
        };
        let is_named = is_named_by(&binding.target, topic);
        let named_filters = if is_named { binding.filters.len() } else { 0 };
        let mut blocked = found.and_then(|(first, tied)| {
            let (first, second) = (first.pattern_text().to_owned(), tied?.pattern_text().to_owned());
            Some(PauseReason::Ambiguous { topic: topic.base(), first, second })
        });
        match consumer_filter.as_ref().map(|filter| &filter.parsed) {
            Some(Ok(filter)) => Arc::make_mut(&mut binding).filters.push(filter.clone()),
            Some(Err(refusal)) => {
                blocked = Some(PauseReason::BadConsumerFilter { reason: refusal.to_string() });
            }
            None => {}
        }
        let required = Vec::from_iter(policy.applied().flat_map(|binding| binding.filters.iter().cloned()));
        let first_ordinary = required.len();
        if first_ordinary > 0 {
            Arc::make_mut(&mut binding).filters.splice(..0, required);
        }
        let blocked = policies::obstacle(policy, topic, &binding.filters).or(blocked);
        let mut chain = self.new_chain((binding, entry), (topic, subscription), policy, parts);
        chain.ordinary = found.map(|(entry, _)| Arc::clone(&entry.binding));
        chain.waivable_from = is_retry_topic(topic, subscription).then_some(first_ordinary + named_filters);
        chain.holds_views = found.is_some() && !is_named && table.holds_views(topic, self.extensions());
        chain.may_meet_views = found.is_some_and(|(entry, _)| entry.pattern.is_some())
            && table.subscriptions_with_views(self.extensions()).contains(subscription);
        (chain.blocked, chain.consumer_filter) = (blocked, consumer_filter);
        Some(chain)
    }

    /// Returns the binding for all subscriptions of exactly this target.
    pub fn for_all_subscriptions(&self, target: &Target) -> Option<Arc<Binding>> {
        self.table.load().all.get(&key(target, None)).map(|entry| Arc::clone(&entry.binding))
    }

    /// Returns the binding that applies to those subscriptions of a topic that no binding names.
    pub fn applied_to_all_subscriptions(&self, topic: &TopicName) -> Option<Arc<Binding>> {
        self.table.load().find(topic, &[None]).map(|(entry, _)| Arc::clone(&entry.binding))
    }

    /// Returns the binding of a RocketMQ group, given as `topic@group`.
    pub(crate) fn for_group(&self, group: &str) -> Option<LinkedBinding> {
        self.table.load().all.get(&key(&Target::Group(group.to_owned()), None)).map(Entry::link)
    }

    /// Returns how the bindings use a class: its kind and configurations.
    pub fn usage(&self, class: &ClassName) -> Option<ClassUsage> {
        usage_in(self.table.load().all.values().map(|entry| &*entry.binding), class)
    }

    /// Frees the replaced versions of lookup tables that idle chains still hold.
    pub fn release_replaced_tables(&self) {
        let classes = self.extensions().snapshot();
        self.live.all().iter().for_each(|chain| chain.release_replaced_tables(&classes));
    }

    /// Replaces the current table. The caller must hold `write_lock`.
    fn publish(&self, table: BindingMap) {
        let current = self.table.load_full();
        let is_same = current.required().map(|it| &it.binding).eq(table.required().map(|it| &it.binding))
            && current.controls == table.controls;
        let findings = Arc::clone(&table.findings);
        if !self.is_draft && table.required().any(|it| !it.binding.except_roles.is_empty()) {
            findings.note_exemptions();
        }
        self.table.store(Arc::new(BindingMap {
            generation: table.generation + 1,
            with_views: Arc::default(),
            ..table
        }));
        findings.changes.send_if_modified(|()| !is_same && !self.is_draft);
    }
}

/// Returns how the given bindings use a class: its kind and their own configurations for it.
pub fn usage_in<'a>(
    bindings: impl IntoIterator<Item = &'a Binding>,
    class: &ClassName,
) -> Option<ClassUsage> {
    let (mut configs, mut kind) = (Vec::new(), Kind::Transform);
    for binding in bindings {
        for filter in binding.filters.iter().filter(|filter| filter.class == *class) {
            configs.push(filter.config.clone());
            kind = if binding.may_transform() { kind } else { Kind::Filter };
        }
    }
    (!configs.is_empty()).then(|| ClassUsage {
        kind,
        needs_class_config: configs.contains(&None),
        configs: configs.into_iter().flatten().collect(),
    })
}

fn key(target: &Target, subscription: Option<&str>) -> BindingId {
    BindingId::Ordinary(target.clone(), subscription.map(str::to_owned))
}

impl BindingMap {
    fn insert(&mut self, entry: Arc<Entry>) -> Result<(), BindingError> {
        let key = entry.key();
        match self.all.get(&key) {
            Some(old) if old.binding.origin == Origin::File && entry.binding.origin == Origin::Rest => {
                return Err(BindingError::DefinedInFile { id: key });
            }
            Some(old) if old.binding.origin != entry.binding.origin => {
                self.overridden.insert(key.clone(), Arc::clone(old));
            }
            None if self.all.len() >= MAX_BINDINGS => return Err(BindingError::TooManyBindings),
            _ => {}
        }
        self.all.insert(key, entry);
        Ok(())
    }

    /// Returns the entries that target a pattern and have exactly this subscription.
    fn patterns(&self, subscription: Option<&str>) -> impl Iterator<Item = &Arc<Entry>> {
        let from_first = self.all.range(key(&Target::Pattern(String::new()), None)..).map(|(_, entry)| entry);
        let patterns =
            from_first.take_while(|entry| entry.pattern.is_some() && entry.binding.required.is_none());
        patterns.filter(move |entry| entry.binding.subscription.as_deref() == subscription)
    }

    /// Returns the entry that applies to a topic, and another one if two patterns tie. `subscriptions` are in
    /// order of precedence.
    fn find(
        &self,
        topic: &TopicName,
        subscriptions: &[Option<&str>],
    ) -> Option<(&Arc<Entry>, Option<&Arc<Entry>>)> {
        if topic.is_system() {
            return None;
        }
        let base = topic.base();
        let by_name =
            |name: &Option<&str>| Some((self.all.get(&key(&Target::Topic(base.clone()), *name))?, None));
        let by_pattern = |name: &Option<&str>| {
            let mut covering = self.patterns(*name).filter(|entry| entry.covers(&base));
            Some((covering.next()?, covering.next()))
        };
        subscriptions.iter().find_map(by_name).or_else(|| subscriptions.iter().find_map(by_pattern))
    }

    /// Rejects a pattern if another pattern for the same subscription is equivalent, or if both match an
    /// existing topic. Potential overlap is not analysed: if a topic that matches both is created later, its
    /// subscriptions pause.
    fn check_conflicts(
        &self,
        entry: &Entry,
        known_topics: impl IntoIterator<Item = TopicName>,
    ) -> Result<(), BindingError> {
        let (Some(pattern), None) = (&entry.pattern, &entry.binding.required) else { return Ok(()) };
        let subscription = entry.binding.subscription.as_deref();
        let is_rival = |other: &&Arc<Entry>| {
            other.binding.target != entry.binding.target
                // A shared binding must not prevent a startup.
                && (entry.binding.origin == Origin::Rest || other.binding.origin == Origin::File)
        };
        let conflict = |other: &TopicPattern, topic: &str| BindingError::Conflict {
            pattern: pattern.text.clone(),
            other: other.text.clone(),
            topic: topic.to_owned(),
        };
        let alike =
            pattern.spellings().filter_map(|text| self.all.get(&key(&Target::Pattern(text), subscription)));
        let mut alike = alike.filter(is_rival).filter_map(|other| other.pattern.as_ref());
        if let Some(other) = alike.find(|other| other.is_same(pattern)) {
            return Err(conflict(other, "the same topics"));
        }
        let mut known_topics = known_topics.into_iter().peekable();
        if known_topics.peek().is_none() {
            return Ok(());
        }
        let others: Vec<&TopicPattern> =
            self.patterns(subscription).filter(is_rival).filter_map(|other| other.pattern.as_ref()).collect();
        if others.is_empty() {
            return Ok(());
        }
        for topic in known_topics {
            let base = topic.base();
            if pattern.covers(&base)
                && let Some(other) = others.iter().find(|other| other.covers(&base))
            {
                return Err(conflict(other, base.as_str()));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

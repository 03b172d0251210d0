//! The binding table.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use weir_registry::{ClassUsage, ConfigCheck, Registry, Unavailable};
use weir_types::{ClassName, Kind, TopicName};

use crate::binding::{
    Binding, BindingError, MAX_BINDINGS, MAX_FILTERS, MAX_SUBSCRIPTION_BYTES, Origin, Target,
};
use crate::chain::{Chain, PauseReason, WeakEntry};
use crate::pattern::TopicPattern;
use crate::shadow::Shadows;

/// Default CPU budget for shadow candidates, in millionths of one CPU.
pub const DEFAULT_SHADOW_CPU_PPM: u32 = 100_000;

/// The binding table. Readers take a snapshot with one atomic load and never block.
///
/// A change copies the table (references only), which suits thousands of bindings that operators change.
/// Finding a topic's chain costs one lookup and, if no binding names the topic, one match per pattern. The
/// subscription caches its chain, so this is not on the per-message path.
pub struct Bindings {
    extensions: Arc<Registry>,
    shadows: Arc<Shadows>,
    table: ArcSwap<Table>,
    /// Serializes changes to the table. Never held across a call into an extension.
    write_lock: Mutex<()>,
}

#[derive(Clone, Default)]
struct Table {
    generation: u64,
    all: BTreeMap<(Target, Option<String>), Arc<Entry>>,
    /// Bindings that target a topic by name.
    topics: HashMap<TopicName, Vec<Arc<Entry>>>,
    /// Bindings that target a pattern.
    patterns: Vec<Arc<Entry>>,
    /// Bindings of RocketMQ groups, by `topic@group`.
    groups: HashMap<String, Arc<Entry>>,
}

/// A binding in the table. Dropped when the binding is removed or replaced.
struct Entry {
    binding: Arc<Binding>,
    /// The compiled pattern, if the target is a pattern.
    pattern: Option<TopicPattern>,
}

impl Bindings {
    /// Creates an empty table whose chains resolve their filters in `extensions`.
    pub fn new(extensions: Arc<Registry>) -> Self {
        let shadows = Shadows::new(extensions, DEFAULT_SHADOW_CPU_PPM);
        Self::with_shadows(shadows)
    }

    /// Creates an empty table with the given shadow candidates, and uses their extension registry.
    pub fn with_shadows(shadows: Arc<Shadows>) -> Self {
        let extensions = Arc::clone(shadows.extensions());
        Self { extensions, shadows, table: ArcSwap::default(), write_lock: Mutex::default() }
    }

    /// Returns the registry in which chains resolve their filters.
    pub fn extensions(&self) -> &Arc<Registry> {
        &self.extensions
    }

    /// Returns the candidates that run in shadow mode.
    pub fn shadows(&self) -> &Arc<Shadows> {
        &self.shadows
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
        let entry = self.validate(binding)?;
        let _guard = self.write_lock.lock();
        let mut table = Table::clone(&self.table.load());
        table.check_conflicts(&entry, known_topics)?;
        table.insert(entry)?;
        self.publish(table);
        Ok(())
    }

    /// Sets several bindings like [`put`](Self::put), but in one change, so a thousand cost little more than
    /// one. Used for the bindings of the configuration file, before any topic exists.
    ///
    /// # Errors
    /// Returns the zero-based index of the rejected binding and its [`BindingError`]. The table is left
    /// unchanged.
    pub fn put_all(&self, bindings: impl IntoIterator<Item = Binding>) -> Result<(), (usize, BindingError)> {
        let validate_one = |(i, binding)| self.validate(binding).map_err(|error| (i, error));
        let entries: Vec<Entry> =
            bindings.into_iter().enumerate().map(validate_one).collect::<Result<_, _>>()?;
        let _guard = self.write_lock.lock();
        let mut table = Table::clone(&self.table.load());
        for (i, entry) in entries.into_iter().enumerate() {
            let pattern = entry.pattern.is_some();
            let inserted = table.check_conflicts(&entry, []).and_then(|()| table.insert(entry));
            let entry = inserted.map_err(|error| (i, error))?;
            // Later bindings are checked for conflicts with this pattern.
            if pattern {
                table.patterns.push(entry);
            }
        }
        self.publish(table);
        Ok(())
    }

    /// Validates a binding's structure and checks that its filters accept their configurations.
    fn validate(&self, binding: Binding) -> Result<Entry, BindingError> {
        let entry = Entry::new(binding)?;
        entry.binding.check_new()?;
        for filter in &entry.binding.filters {
            let (class, config) = (&filter.class, filter.config.as_ref());
            match self.extensions.configured(class, Kind::Filter, config) {
                Ok(_) | Err(Unavailable::Missing { .. }) => {}
                Err(Unavailable::Rejected { .. })
                    if entry.binding.origin == Origin::File
                        && !matches!(
                            self.extensions.check_config(class, Some(Kind::Filter), config),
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
        let mut table = Table::clone(&self.table.load());
        let mut restore = |binding| table.insert(Entry::new(binding)?).map(drop);
        let restored: Vec<_> = bindings.into_iter().map(&mut restore).collect();
        if restored.iter().any(Result::is_ok) {
            self.publish(table);
        }
        restored
    }

    /// Removes a binding and returns whether it existed.
    ///
    /// # Errors
    /// If the binding is defined in the configuration file.
    pub fn remove(&self, target: &Target, subscription: Option<&str>) -> Result<bool, BindingError> {
        let _guard = self.write_lock.lock();
        let table = self.table.load();
        let key = (target.clone(), subscription.map(str::to_owned));
        match table.all.get(&key) {
            None => Ok(false),
            Some(entry) if entry.binding.origin == Origin::File => {
                Err(BindingError::DefinedInFile { target: target.clone() })
            }
            Some(_) => {
                let mut all = table.all.clone();
                all.remove(&key);
                self.table.store(Arc::new(Table::build(all, table.generation + 1)));
                Ok(true)
            }
        }
    }

    /// Returns all bindings, sorted by target and subscription.
    pub fn list(&self) -> Vec<Binding> {
        self.table.load().all.values().map(|entry| Binding::clone(&entry.binding)).collect()
    }

    /// Returns a counter that increases with every change. Chains from an older generation must be looked up
    /// again.
    pub fn generation(&self) -> u64 {
        self.table.load().generation
    }

    /// Returns the generations of the binding table and the extension registry. The applicable filters are
    /// unchanged while both stay the same.
    pub fn generations(&self) -> (u64, u64) {
        (self.generation(), self.extensions().generation())
    }

    /// Returns a new chain for a topic (or partition) and subscription, or `None` if no binding covers them.
    /// The chain holds its own circuit breaker state, so the caller should keep it until
    /// [`generation`](Self::generation) changes.
    ///
    /// A binding by topic name takes precedence over a pattern. After that, a binding that names the
    /// subscription takes precedence over one that does not. If two patterns tie, the chain is paused. System
    /// topics have no chain.
    pub fn chain(&self, topic: &TopicName, subscription: &str) -> Option<Arc<Chain>> {
        if topic.is_system() {
            return None;
        }
        let base = topic.base();
        let table = self.table.load();
        let exact = table.topics.get(&base).map_or(&[][..], Vec::as_slice);
        let by_pattern: Vec<&Arc<Entry>> =
            table.patterns.iter().filter(|entry| entry.covers(&base)).collect();
        let candidates = [
            for_subscription(exact.iter(), Some(subscription)),
            for_subscription(exact.iter(), None),
            for_subscription(by_pattern.iter().copied(), Some(subscription)),
            for_subscription(by_pattern.iter().copied(), None),
        ];
        let found = candidates.into_iter().find(|candidates| !candidates.is_empty())?;
        let build_chain = |entry: &Arc<Entry>| {
            let chain =
                Chain::new(Arc::clone(&entry.binding), Arc::clone(&self.shadows), topic, subscription);
            chain.with_entry(Some(Arc::<Entry>::downgrade(entry)))
        };
        let chain = match found[..] {
            [] => return None,
            [one] => build_chain(one),
            [first, second, ..] => {
                let reason = PauseReason::Ambiguous {
                    topic: base,
                    first: first.pattern_text().to_owned(),
                    second: second.pattern_text().to_owned(),
                };
                build_chain(first).ambiguous(reason)
            }
        };
        Some(Arc::new(chain))
    }

    /// Returns the binding for all subscriptions of exactly this target.
    pub fn for_all_subscriptions(&self, target: &Target) -> Option<Arc<Binding>> {
        self.table.load().all.get(&(target.clone(), None)).map(|entry| Arc::clone(&entry.binding))
    }

    /// Returns the binding that applies to those subscriptions of a topic that no binding names.
    pub fn applied_to_all_subscriptions(&self, topic: &TopicName) -> Option<Arc<Binding>> {
        if topic.is_system() {
            return None;
        }
        let base = topic.base();
        let table = self.table.load();
        let exact = table.topics.get(&base).into_iter().flatten();
        let by_pattern = table.patterns.iter().filter(|entry| entry.covers(&base));
        let mut found = exact.chain(by_pattern).filter(|entry| entry.binding.subscription.is_none());
        found.next().map(|entry| Arc::clone(&entry.binding))
    }

    /// Returns the binding of a RocketMQ group, given as `topic@group`.
    pub(crate) fn for_group(&self, group: &str) -> Option<(Arc<Binding>, WeakEntry)> {
        let table = self.table.load();
        let entry = table.groups.get(group)?;
        Some((Arc::clone(&entry.binding), Arc::<Entry>::downgrade(entry)))
    }

    /// Returns how the bindings use a class: its kind and configurations.
    pub fn usage(&self, class: &ClassName) -> Option<ClassUsage> {
        usage_in(self.table.load().all.values().map(|entry| &*entry.binding), class)
    }

    /// Replaces the current table. The caller must hold `write_lock`.
    fn publish(&self, table: Table) {
        self.table.store(Arc::new(Table::build(table.all, table.generation + 1)));
    }
}

/// Returns how the given bindings use a class: its kind and their own configurations for it.
pub fn usage_in<'a>(
    bindings: impl IntoIterator<Item = &'a Binding>,
    class: &ClassName,
) -> Option<ClassUsage> {
    let named = bindings.into_iter().flat_map(|binding| &binding.filters);
    let mut named = named.filter(|filter| filter.class == *class).peekable();
    named.peek()?;
    Some(ClassUsage {
        configs: named.filter_map(|filter| filter.config.clone()).collect(),
        ..Kind::Filter.into()
    })
}

/// Returns the entries for exactly this subscription, or those for all subscriptions if it is `None`.
fn for_subscription<'a>(
    entries: impl Iterator<Item = &'a Arc<Entry>>,
    subscription: Option<&str>,
) -> Vec<&'a Arc<Entry>> {
    entries.filter(|entry| entry.binding.subscription.as_deref() == subscription).collect()
}

impl Table {
    /// Adds an entry to `all` only. [`build`](Self::build) creates the indexes.
    fn insert(&mut self, entry: Entry) -> Result<Arc<Entry>, BindingError> {
        let key = (entry.binding.target.clone(), entry.binding.subscription.clone());
        match self.all.get(&key) {
            Some(old) if old.binding.origin == Origin::File && entry.binding.origin == Origin::Rest => {
                return Err(BindingError::DefinedInFile { target: key.0 });
            }
            None if self.all.len() >= MAX_BINDINGS => return Err(BindingError::TooManyBindings),
            _ => {}
        }
        let entry = Arc::new(entry);
        self.all.insert(key, Arc::clone(&entry));
        Ok(entry)
    }

    fn build(all: BTreeMap<(Target, Option<String>), Arc<Entry>>, generation: u64) -> Self {
        let mut table = Self { generation, ..Self::default() };
        for ((target, _), entry) in &all {
            match target {
                Target::Topic(topic) => {
                    table.topics.entry(topic.clone()).or_default().push(Arc::clone(entry));
                }
                Target::Pattern(_) => table.patterns.push(Arc::clone(entry)),
                Target::Group(group) => {
                    table.groups.insert(group.clone(), Arc::clone(entry));
                }
            }
        }
        table.all = all;
        table
    }

    /// Rejects a pattern if another pattern for the same subscription is equivalent, or if both match an
    /// existing topic. Potential overlap is not analysed: if a topic that matches both is created later, its
    /// subscriptions pause.
    fn check_conflicts(
        &self,
        entry: &Entry,
        known_topics: impl IntoIterator<Item = TopicName>,
    ) -> Result<(), BindingError> {
        let Some(pattern) = &entry.pattern else { return Ok(()) };
        let others: Vec<&TopicPattern> = self
            .patterns
            .iter()
            .filter(|other| other.binding.subscription == entry.binding.subscription)
            .filter(|other| other.binding.target != entry.binding.target)
            .filter_map(|other| other.pattern.as_ref())
            .collect();
        let conflict = |other: &TopicPattern, topic: &str| BindingError::Conflict {
            pattern: pattern.text().to_owned(),
            other: other.text().to_owned(),
            topic: topic.to_owned(),
        };
        if let Some(other) = others.iter().find(|other| other.is_same(pattern)) {
            return Err(conflict(other, "the same topics"));
        }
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

impl Entry {
    /// Validates the structure of a binding.
    fn new(binding: Binding) -> Result<Self, BindingError> {
        match binding.filters.len() {
            0 => return Err(BindingError::NoFilter),
            count if count > MAX_FILTERS => return Err(BindingError::TooManyFilters { count }),
            _ => {}
        }
        if let Some(length) = binding.subscription.as_ref().map(String::len)
            && !(1..=MAX_SUBSCRIPTION_BYTES).contains(&length)
        {
            return Err(BindingError::BadSubscription { length });
        }
        let pattern = match &binding.target {
            Target::Topic(topic) if topic.partition().is_some() => {
                return Err(BindingError::OnePartition { topic: topic.clone() });
            }
            Target::Topic(_) => None,
            Target::Group(group) => {
                let names = group.split_once('@');
                let is_well_formed = names.is_some_and(|(topic, name)| {
                    !topic.is_empty() && !name.is_empty() && !name.contains('@')
                });
                if !is_well_formed || binding.subscription.is_some() {
                    return Err(BindingError::BadGroup { group: group.chars().take(200).collect() });
                }
                None
            }
            Target::Pattern(text) => Some(TopicPattern::new(text)?),
        };
        Ok(Self { binding: Arc::new(binding), pattern })
    }

    fn covers(&self, base: &TopicName) -> bool {
        self.pattern.as_ref().is_some_and(|pattern| pattern.covers(base))
    }

    fn pattern_text(&self) -> &str {
        self.pattern.as_ref().map_or("", TopicPattern::text)
    }
}

#[cfg(test)]
mod tests;

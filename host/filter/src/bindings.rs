//! The table of bindings.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use weir_extension::{ClassName, Extensions, Fit, Kind, TopicName, Unavailable, Usage};

use crate::binding::{
    Binding, BindingError, MAX_BINDINGS, MAX_FILTERS, MAX_SUBSCRIPTION_BYTES, Origin, Target,
};
use crate::chain::{Chain, PauseReason};
use crate::pattern::TopicPattern;
use crate::shadow::Shadows;

/// What candidates may have of one processor where nobody says, in millionths.
const DEFAULT_SHARE: u32 = 100_000;

/// The table of bindings. Readers take it with one atomic load and never wait.
///
/// A change copies the table (references, not bindings): that is for tables of thousands, changed by
/// people. Finding a topic's chain is a look-up and, if no binding names the topic, one match a pattern;
/// the chain is kept by its subscription, so that this is not on the path of a message.
pub struct Bindings {
    extensions: Arc<Extensions>,
    shadows: Arc<Shadows>,
    table: ArcSwap<Table>,
    /// Held by whoever changes the table. Never across a call into an extension.
    changing: Mutex<()>,
}

#[derive(Clone, Default)]
struct Table {
    generation: u64,
    all: BTreeMap<(Target, Option<String>), Arc<Entry>>,
    /// The bindings of each topic that is bound by its name.
    topics: HashMap<TopicName, Vec<Arc<Entry>>>,
    /// The bindings by pattern.
    patterns: Vec<Arc<Entry>>,
    /// Those of RocketMQ groups, by `topic@group`.
    groups: HashMap<String, Arc<Entry>>,
}

/// A binding in the table. It goes when the table has it no more.
pub(crate) struct Entry {
    binding: Arc<Binding>,
    /// Of a target that is one.
    pattern: Option<TopicPattern>,
}

impl Bindings {
    /// An empty table; `extensions` is where chains find their filters.
    pub fn new(extensions: Arc<Extensions>) -> Self {
        let shadows = Shadows::new(extensions, DEFAULT_SHARE);
        Self::with_shadows(shadows)
    }

    /// As [`new`](Self::new), with these candidates, which bring the table that they are for.
    pub fn with_shadows(shadows: Arc<Shadows>) -> Self {
        let extensions = Arc::clone(shadows.extensions());
        Self { extensions, shadows, table: ArcSwap::default(), changing: Mutex::default() }
    }

    /// Where chains find their filters.
    pub fn extensions(&self) -> &Arc<Extensions> {
        &self.extensions
    }

    /// The candidates that judge beside.
    pub fn shadows(&self) -> &Arc<Shadows> {
        &self.shadows
    }

    /// Sets the binding of this target and subscription, replacing the one there was.
    ///
    /// Filters that are registered are configured, which may take a while: not for async threads. One
    /// that is not registered yet is no error; delivery pauses until it is. Nor is one of the configuration
    /// file that cannot be opened: whoever wrote the file has nothing to mend in it. `known_topics` are looked
    /// through for one that this pattern and another both match.
    ///
    /// # Errors
    /// See [`BindingError`]; the table is as it was then.
    pub fn put(
        &self,
        binding: Binding,
        known_topics: impl IntoIterator<Item = TopicName>,
    ) -> Result<(), BindingError> {
        let entry = self.checked(binding)?;
        let _changing = self.changing.lock();
        let mut table = Table::clone(&self.table.load());
        table.check_conflicts(&entry, known_topics)?;
        table.insert(entry)?;
        self.publish(table);
        Ok(())
    }

    /// Sets many, as [`put`](Self::put) sets one, in one change: a thousand cost little more than one. What the
    /// configuration file says, before there are topics.
    ///
    /// # Errors
    /// See [`BindingError`], with the number of the binding, from 0 on; the table is as it was then.
    pub fn put_all(&self, bindings: impl IntoIterator<Item = Binding>) -> Result<(), (usize, BindingError)> {
        let checked = |(i, binding)| self.checked(binding).map_err(|error| (i, error));
        let entries: Vec<Entry> = bindings.into_iter().enumerate().map(checked).collect::<Result<_, _>>()?;
        let _changing = self.changing.lock();
        let mut table = Table::clone(&self.table.load());
        for (i, entry) in entries.into_iter().enumerate() {
            let pattern = entry.pattern.is_some();
            let taken = table.check_conflicts(&entry, []).and_then(|()| table.insert(entry));
            let entry = taken.map_err(|error| (i, error))?;
            // What the next one may be in conflict with.
            if pattern {
                table.patterns.push(entry);
            }
        }
        self.publish(table);
        Ok(())
    }

    /// A binding of the right shape, whose filters take what it gives them.
    fn checked(&self, binding: Binding) -> Result<Entry, BindingError> {
        let entry = Entry::new(binding)?;
        entry.binding.check_new()?;
        for filter in &entry.binding.filters {
            let (class, config) = (&filter.class, filter.config.as_ref());
            match self.extensions.configured(class, Kind::Filter, config) {
                Ok(_) | Err(Unavailable::Missing { .. }) => {}
                Err(Unavailable::Refused { .. })
                    if entry.binding.origin == Origin::File
                        && !matches!(
                            self.extensions.fit(class, Some(Kind::Filter), config),
                            Fit::Wrong(_)
                        ) => {}
                Err(other) => return Err(other.into()),
            }
        }
        Ok(entry)
    }

    /// Takes up bindings that were taken before, in one change. For each one says what came of it, in their order.
    ///
    /// Its shape is checked and nothing else: a filter that refuses its configuration by now, or a topic
    /// that another pattern matches too, pauses delivery, where a binding left out would let every
    /// message through. It is refused when its shape is wrong, or the configuration file has this binding: then
    /// the file's stands.
    pub fn restore(&self, bindings: impl IntoIterator<Item = Binding>) -> Vec<Result<(), BindingError>> {
        let _changing = self.changing.lock();
        let mut table = Table::clone(&self.table.load());
        let mut restore = |binding| table.insert(Entry::new(binding)?).map(drop);
        let restored: Vec<_> = bindings.into_iter().map(&mut restore).collect();
        if restored.iter().any(Result::is_ok) {
            self.publish(table);
        }
        restored
    }

    /// Takes a binding away; gives back whether there was one.
    ///
    /// # Errors
    /// When the configuration file wrote it.
    pub fn remove(&self, target: &Target, subscription: Option<&str>) -> Result<bool, BindingError> {
        let _changing = self.changing.lock();
        let table = self.table.load();
        let key = (target.clone(), subscription.map(str::to_owned));
        match table.all.get(&key) {
            None => Ok(false),
            Some(entry) if entry.binding.origin == Origin::File => {
                Err(BindingError::FixedByFile { target: target.clone() })
            }
            Some(_) => {
                let mut all = table.all.clone();
                all.remove(&key);
                self.table.store(Arc::new(Table::of(all, table.generation + 1)));
                Ok(true)
            }
        }
    }

    /// All bindings, in order of target and subscription.
    pub fn list(&self) -> Vec<Binding> {
        self.table.load().all.values().map(|entry| Binding::clone(&entry.binding)).collect()
    }

    /// A number that grows whenever any binding changes: chains found under an older one are found anew.
    pub fn generation(&self) -> u64 {
        self.table.load().generation
    }

    /// That number, and that of the extensions: what may judge has not changed as long as both are the same.
    pub fn generations(&self) -> (u64, u64) {
        (self.generation(), self.extensions().generation())
    }

    /// The chain between a topic (or a partition of it) and a subscription: `None` where no binding covers
    /// them. It is the caller's own, with what is known of its filters' failures; it is to be kept until
    /// [`generation`](Self::generation) changes.
    ///
    /// A topic's own binding beats a pattern, then a binding that names the subscription beats one that
    /// does not. Where two patterns are left, the chain is one that is paused. A system topic has none.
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
            of_subscription(exact.iter(), Some(subscription)),
            of_subscription(exact.iter(), None),
            of_subscription(by_pattern.iter().copied(), Some(subscription)),
            of_subscription(by_pattern.iter().copied(), None),
        ];
        let found = candidates.into_iter().find(|candidates| !candidates.is_empty())?;
        let of = |entry: &Arc<Entry>| {
            let chain =
                Chain::new(Arc::clone(&entry.binding), Arc::clone(&self.shadows), topic, subscription);
            chain.of_entry(Some(Arc::downgrade(entry)))
        };
        let chain = match found[..] {
            [] => return None,
            [one] => of(one),
            [first, second, ..] => {
                let reason = PauseReason::Ambiguous {
                    topic: base,
                    first: first.pattern_text().to_owned(),
                    second: second.pattern_text().to_owned(),
                };
                of(first).ambiguous(reason)
            }
        };
        Some(Arc::new(chain))
    }

    /// What binds exactly this target to every subscription.
    pub fn of_all_subscriptions(&self, target: &Target) -> Option<Arc<Binding>> {
        self.table.load().all.get(&(target.clone(), None)).map(|entry| Arc::clone(&entry.binding))
    }

    /// What stands between a topic and the subscriptions that no binding names.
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

    /// The binding of a RocketMQ group, `topic@group`.
    pub(crate) fn of_group(&self, group: &str) -> Option<(Arc<Binding>, Weak<Entry>)> {
        self.table.load().groups.get(group).map(|entry| (Arc::clone(&entry.binding), Arc::downgrade(entry)))
    }

    /// What any binding names this class as, and with which configurations.
    pub fn usage(&self, class: &ClassName) -> Option<Usage> {
        usage_in(self.table.load().all.values().map(|entry| &*entry.binding), class)
    }

    /// Puts a changed table in the place of the one that there is. `changing` is to be held.
    fn publish(&self, table: Table) {
        self.table.store(Arc::new(Table::of(table.all, table.generation + 1)));
    }
}

/// What these bindings name a class as, and with which configurations of their own.
pub fn usage_in<'a>(bindings: impl IntoIterator<Item = &'a Binding>, class: &ClassName) -> Option<Usage> {
    let named = bindings.into_iter().flat_map(|binding| &binding.filters);
    let mut named = named.filter(|filter| filter.class == *class).peekable();
    named.peek()?;
    Some(Usage { configs: named.filter_map(|filter| filter.config.clone()).collect(), ..Kind::Filter.into() })
}

/// Those for exactly this subscription, or for all of them.
fn of_subscription<'a>(
    entries: impl Iterator<Item = &'a Arc<Entry>>,
    subscription: Option<&str>,
) -> Vec<&'a Arc<Entry>> {
    entries.filter(|entry| entry.binding.subscription.as_deref() == subscription).collect()
}

impl Table {
    /// Adds one to `all`; [`of`](Self::of) makes the rest of it.
    fn insert(&mut self, entry: Entry) -> Result<Arc<Entry>, BindingError> {
        let key = (entry.binding.target.clone(), entry.binding.subscription.clone());
        match self.all.get(&key) {
            Some(old) if old.binding.origin == Origin::File && entry.binding.origin == Origin::Rest => {
                return Err(BindingError::FixedByFile { target: key.0 });
            }
            None if self.all.len() >= MAX_BINDINGS => return Err(BindingError::TooManyBindings),
            _ => {}
        }
        let entry = Arc::new(entry);
        self.all.insert(key, Arc::clone(&entry));
        Ok(entry)
    }

    fn of(all: BTreeMap<(Target, Option<String>), Arc<Entry>>, generation: u64) -> Self {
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

    /// Refuses a pattern if another one, for the same subscription, is the same or matches one of the
    /// topics that there are. Whether two expressions could ever meet is not asked: a topic that comes
    /// into being later and is matched by both pauses its subscriptions.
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
    /// Checks the shape of a binding.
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
                let is_one = names.is_some_and(|(topic, name)| {
                    !topic.is_empty() && !name.is_empty() && !name.contains('@')
                });
                if !is_one || binding.subscription.is_some() {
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

//! Bindings that several instances share.
//!
//! The bindings of the REST API then live in a [`BindingStore`]. A change is validated against the store's bindings
//! and written there, and the store passes each new set to [`Bindings::replace`].

use std::io;
use std::sync::{Arc, Weak};

use weir_types::TopicName;

use super::{Bindings, Entry, Table};
use crate::binding::{Binding, BindingError, Origin, Target};
use crate::pattern::TopicPattern;

/// The store through which instances share their bindings. All methods may block.
pub trait BindingStore: Send + Sync {
    /// Applies the newest shared state to this instance.
    fn refresh(&self) -> io::Result<()>;

    /// Applies `change` to the newest bindings, stores the result and activates it. `change` is called again if
    /// another instance writes first.
    fn update(&self, change: &mut dyn FnMut(&mut Vec<Binding>)) -> io::Result<()>;

    /// Records that a RocketMQ consumer has sent this filter version to this instance.
    fn record_sent(&self, version: &str);

    /// Returns whether consumers keep sending this filter version to another instance.
    fn is_sent_elsewhere(&self, version: &str) -> bool;
}

/// Shared bindings that have been validated, for [`Bindings::replace`].
pub struct PreparedBindings(Vec<Arc<Entry>>);

/// The Pulsar subscriptions that a binding covers.
pub struct Coverage {
    target: Target,
    pattern: Option<TopicPattern>,
    subscription: Option<String>,
}

impl Coverage {
    /// Creates the coverage of a binding's target and subscription.
    ///
    /// # Errors
    /// Fails if the target is an invalid pattern.
    pub fn new(target: Target, subscription: Option<String>) -> Result<Self, BindingError> {
        let pattern = match &target {
            Target::Pattern(text) => Some(TopicPattern::new(text)?),
            Target::Topic(_) | Target::Group(_) => None,
        };
        Ok(Self { target, pattern, subscription })
    }

    /// Returns whether it covers a subscription of a topic or partition.
    pub fn covers(&self, topic: &TopicName, subscription: &str) -> bool {
        if self.subscription.as_ref().is_some_and(|name| name != subscription) || topic.is_system() {
            return false;
        }
        match &self.pattern {
            Some(pattern) => pattern.covers(&topic.base()),
            None => self.target == Target::Topic(topic.base()),
        }
    }
}

impl Bindings {
    /// Makes `store` the owner of all bindings that are not from the configuration file. A second store is ignored.
    pub fn share(&self, store: Weak<dyn BindingStore>) {
        self.store.get_or_init(|| store);
    }

    /// Returns whether a [`BindingStore`] owns the bindings.
    pub fn is_shared(&self) -> bool {
        self.store.get().is_some()
    }

    /// Validates the structure of shared bindings, as [`restore`](Self::restore) does for stored ones.
    ///
    /// # Errors
    /// Fails if a binding is malformed.
    pub fn prepare(&self, bindings: &[Binding]) -> Result<PreparedBindings, BindingError> {
        let table = self.table.load();
        let prepare = |binding: &Binding| {
            let known = table.all.get(&binding.id());
            let binding = Binding { origin: Origin::Rest, ..binding.clone() };
            // An unchanged binding keeps its entry, and so its subscriptions keep their chains.
            let unchanged = known.filter(|known| *known.binding == binding).cloned();
            unchanged.map_or_else(|| Entry::new(binding).map(Arc::new), Ok)
        };
        bindings.iter().map(prepare).collect::<Result<_, _>>().map(PreparedBindings)
    }

    /// Replaces all shared bindings in one step. A binding from the configuration file takes precedence.
    pub fn replace(&self, bindings: PreparedBindings) {
        let _guard = self.write_lock.lock();
        let (current, table) = (self.table.load(), self.table_with(bindings));
        let entries = |table: &Table| table.all.values().map(Arc::as_ptr).collect::<Vec<_>>();
        match entries(&current) == entries(&table) {
            true => self.table.store(Arc::new(table)),
            false => self.publish(table),
        }
    }

    pub(super) fn table_with(&self, PreparedBindings(shared): PreparedBindings) -> Table {
        let mut table = Table::clone(&self.table.load());
        table.all.retain(|_, entry| entry.binding.origin == Origin::File);
        table.overridden.clear();
        for entry in shared {
            let is_in_file =
                table.all.get(&entry.key()).is_some_and(|known| known.binding.origin == Origin::File);
            let place = if is_in_file { &mut table.overridden } else { &mut table.all };
            place.entry(entry.key()).or_insert(entry);
        }
        table
    }

    /// Returns the store, or `None` if the bindings are not shared.
    ///
    /// # Errors
    /// If weir is shutting down.
    pub fn shared_store(&self) -> Result<Option<Arc<dyn BindingStore>>, BindingError> {
        let upgrade =
            |store: &Weak<_>| store.upgrade().ok_or(BindingError::Store("weir is shutting down".to_owned()));
        self.store.get().map(upgrade).transpose()
    }
}

//! Bindings that several instances share.

use std::sync::{Arc, Weak};

use weir_types::TopicName;

use super::{BindingMap, Bindings, Entry};
use crate::binding::{Binding, BindingError, Origin, Target};
use crate::pattern::TopicPattern;

/// What instances tell each other about the filters that RocketMQ consumers send. All methods may block.
pub trait BindingStore: Send + Sync {
    /// Records that a RocketMQ consumer has sent this filter version to this instance.
    fn record_sent(&self, version: &str);

    /// Returns whether consumers keep sending this filter version to another instance.
    fn is_sent_elsewhere(&self, version: &str) -> bool;
}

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
    /// Connects the table to the other instances. A second store is ignored.
    pub fn share(&self, store: Weak<dyn BindingStore>) {
        self.store.get_or_init(|| store);
    }

    /// Replaces all bindings of the REST API. Only their structure is validated, as in [`restore`](Self::restore). A binding
    /// from the configuration file takes precedence.
    ///
    /// # Errors
    /// Fails if a binding is malformed. The table is left unchanged.
    pub fn replace(&self, shared: &[Binding]) -> Result<(), BindingError> {
        let (_guard, current) = (self.write_lock.lock(), self.table.load());
        let mut table = BindingMap::clone(&current);
        table.all.retain(|_, entry| entry.binding.origin == Origin::File);
        table.overridden.clear();
        for binding in shared {
            let (id, binding) = (binding.id(), Binding { origin: Origin::Rest, ..binding.clone() });
            // An unchanged binding keeps its entry, and so its subscriptions keep their chains.
            let known = current.overridden.get(&id).or_else(|| current.all.get(&id));
            let unchanged = known.filter(|known| *known.binding == binding).cloned();
            let entry = unchanged.map_or_else(|| Entry::new(binding).map(Arc::new), Ok)?;
            let is_in_file = table.all.get(&id).is_some_and(|known| known.binding.origin == Origin::File);
            let place = if is_in_file { &mut table.overridden } else { &mut table.all };
            place.entry(id).or_insert(entry);
        }
        self.publish(table);
        Ok(())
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

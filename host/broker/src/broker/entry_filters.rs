//! Pulsar entry filters: filters that apply to every subscription of a topic, or of all topics in a
//! namespace.
//!
//! They are ordinary bindings, managed through Pulsar's API. A topic's binding targets its name, and a
//! namespace's binding a pattern. Setting new classes preserves the binding's failure policy and the filters'
//! configurations.

use weir_filter::{Binding, BindingError, FilterRef, OnFailure, Origin, Target};
use weir_types::{ClassName, NamespaceName, TopicName};

use super::Broker;
use crate::error::BrokerError;

impl Broker {
    /// Returns the classes of the entry filters set for `target`, in order, or `None` if none are set.
    pub fn entry_filters(&self, target: &Target) -> Option<Vec<ClassName>> {
        Some(classes(&*self.context().bindings.for_all_subscriptions(target)?))
    }

    /// Returns the effective entry filters of a topic: its own, or else those of its namespace or of another
    /// matching pattern.
    pub fn applied_entry_filters(&self, topic: &TopicName) -> Vec<ClassName> {
        let binding = self.context().bindings.applied_to_all_subscriptions(topic);
        binding.map_or_else(Vec::new, |binding| classes(&binding))
    }

    /// Replaces the entry filters of `target`. `names` is a comma-separated list of classes.
    ///
    /// # Errors
    /// Fails if the list is empty or a class is not registered. See also [`put_binding`](Self::put_binding).
    pub async fn set_entry_filters(&self, target: Target, names: &str) -> Result<(), BrokerError> {
        let bindings = &self.context().bindings;
        let before = bindings.for_all_subscriptions(&target);
        let mut filters = Vec::new();
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let unknown = || BindingError::UnknownEntryFilter { name: name.chars().take(200).collect() };
            let class = ClassName::new(name).map_err(|_reason| unknown())?;
            if bindings.extensions().info(&class).is_none() {
                return Err(unknown().into());
            }
            let existing =
                before.iter().flat_map(|before| &before.filters).find(|filter| filter.class == class);
            filters.push(FilterRef { class, config: existing.and_then(|filter| filter.config.clone()) });
        }
        if filters.is_empty() {
            return Err(BindingError::NoEntryFilter.into());
        }
        let on_failure = before.map_or_else(OnFailure::default, |before| before.on_failure);
        let binding = Binding { target, subscription: None, filters, on_failure, origin: Origin::Rest };
        self.put_binding(binding).await
    }

    /// Removes the entry filters of `target`, and returns whether there were any.
    ///
    /// # Errors
    /// See [`remove_binding`](Self::remove_binding).
    pub async fn remove_entry_filters(&self, target: &Target) -> Result<bool, BrokerError> {
        self.remove_binding(target, None).await
    }
}

/// Returns the binding target that matches all topics of a namespace.
pub fn namespace_target(namespace: &NamespaceName) -> Target {
    Target::Pattern(format!("{}/.*", weir_filter::literal(namespace.as_str())))
}

fn classes(binding: &Binding) -> Vec<ClassName> {
    binding.filters.iter().map(|filter| filter.class.clone()).collect()
}

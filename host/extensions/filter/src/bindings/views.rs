//! Views: the transforms of a binding for one subscription. They hide nothing, because any other subscription gets the original.

use std::collections::BTreeSet;

use weir_registry::Registry;
use weir_types::{Kind, TopicName};

use super::{BindingMap, Bindings};
use crate::binding::Binding;
use crate::retry_topic::subscriptions_of;

impl Bindings {
    /// Returns whether any binding can change messages.
    pub fn may_transform(&self) -> bool {
        self.has_required() || !self.table.load().subscriptions_with_views(self.extensions()).is_empty()
    }

    /// Returns whether a subscription has a view of a topic.
    pub(crate) fn has_view(&self, topic: &TopicName, subscription: &str) -> bool {
        self.table.load().has_view(topic, subscription, self.extensions())
    }

    /// Returns whether a binding has a view whose transform is loaded.
    pub fn is_known_view(&self, binding: &Binding) -> bool {
        let is_transform = |class| binding.kind_of(class, self.extensions()) == Kind::Transform;
        binding.required.is_none() && binding.filters.iter().any(|filter| is_transform(&filter.class))
    }
}

impl BindingMap {
    /// Returns the names of the subscriptions that have a view of any topic.
    pub(super) fn subscriptions_with_views(&self, extensions: &Registry) -> &BTreeSet<String> {
        self.with_views.get_or_init(|| {
            let classes = extensions.snapshot();
            let views = self.all.values().filter(|entry| entry.binding.has_view(&classes));
            views.filter_map(|entry| entry.binding.subscription.clone()).collect()
        })
    }

    /// Returns whether a topic has the default name of a retry or dead-letter topic of a subscription with a view.
    pub(super) fn holds_views(&self, topic: &TopicName, extensions: &Registry) -> bool {
        subscriptions_of(topic)
            .iter()
            .any(|(source, subscription)| self.has_view(source, subscription, extensions))
    }

    fn has_view(&self, topic: &TopicName, subscription: &str, extensions: &Registry) -> bool {
        let found = self.find(topic, &[Some(subscription), None]);
        found.is_some_and(|(entry, _)| entry.binding.has_view(&extensions.snapshot()))
    }
}

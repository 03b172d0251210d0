//! Views: the transforms of a binding for one subscription. They hide nothing, because any other subscription gets the original.

use weir_registry::Registry;
use weir_types::{Kind, TopicName};

use super::{BindingMap, Bindings};
use crate::binding::Binding;
use crate::retry_topic::subscriptions_of;

impl Bindings {
    /// Returns whether any binding can change messages.
    pub fn may_transform(&self) -> bool {
        let classes = self.extensions().snapshot();
        self.has_required() || self.table.load().all.values().any(|entry| entry.binding.has_view(&classes))
    }

    /// Returns whether a binding has a view whose transform is loaded.
    pub fn is_known_view(&self, binding: &Binding) -> bool {
        let is_transform = |class| binding.kind_of(class, self.extensions()) == Kind::Transform;
        binding.required.is_none() && binding.filters.iter().any(|filter| is_transform(&filter.class))
    }
}

impl BindingMap {
    /// Returns whether a topic has the default name of a retry or dead-letter topic of a subscription with a view.
    pub(super) fn holds_views(&self, topic: &TopicName, extensions: &Registry) -> bool {
        subscriptions_of(topic).iter().any(|(source, subscription)| {
            let found = self.find(source, &[Some(subscription), None]);
            found.is_some_and(|(entry, _)| entry.binding.has_view(&extensions.snapshot()))
        })
    }
}

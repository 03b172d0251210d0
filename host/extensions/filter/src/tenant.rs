//! The tenant to which the work of a filter counts.

use std::sync::Arc;

use weir_types::TopicName;

/// Returns the tenant whose share a topic's filters use.
pub fn tenant_of(topic: &TopicName) -> Arc<str> {
    topic.namespace().tenant().into()
}

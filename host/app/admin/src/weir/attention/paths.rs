//! The items about paths that a topic's latest schema lacks.

use weir_filter::{MissingPaths, owner_of};

use super::steps::{place_in, required_name};
use super::{Attention, AttentionKind};
use crate::Admin;

/// Compares the filters with the latest schemas, as far as those are known without a request. Blocks.
pub(crate) fn missing_paths(admin: &Admin) -> Vec<MissingPaths> {
    admin.bindings.missing_paths(|topic| match admin.backend().gateway() {
        Some(gateway) => gateway.known_schema(topic),
        // A store that cannot be read is reported by itself.
        None => admin.backend().schema_source().latest(topic).ok(),
    })
}

pub(super) fn item(step: &MissingPaths) -> Attention {
    let item = Attention {
        class: Some(step.class.to_string()),
        required: required_name(step.binding.as_ref()),
        rule: Some(format!("{:.1000}", step.paths.join(", "))),
        is_of_tenant: step.binding.as_ref().is_none_or(|id| owner_of(id).is_some()),
        topic: Some(step.topic.to_string()),
        subscription: step.subscription.clone(),
        ..Attention::new(AttentionKind::MissingPath, String::new())
    };
    Attention { reason: describe(None, &item), ..item }
}

/// Describes that item. It has the paths only for a caller who may know them.
pub(super) fn describe(paths: Option<&str>, item: &Attention) -> String {
    format!(
        "{}{} reads {} the topic's latest schema lacks. If a producer has renamed the field, correct the filter or give the \
         field an alias, and rewind to get any messages that were rejected",
        item.class.as_deref().unwrap_or_default(),
        place_in(item.required.as_deref()),
        paths.map_or_else(|| "a path that".to_owned(), |paths| format!("{paths}, which"))
    )
}

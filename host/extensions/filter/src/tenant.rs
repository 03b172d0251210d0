//! The tenant to which a binding belongs, and to which the work of a filter counts.

use std::sync::Arc;

use regex_syntax::hir::{HirKind, Literal};
use weir_registry::Reader;
use weir_types::TopicName;

use crate::binding::{Binding, BindingId, MAX_PATTERN_BYTES, Origin, Target};
use crate::pattern::branches;

/// Returns the tenant whose share a topic's filters use.
pub fn tenant_of(topic: &TopicName) -> Arc<str> {
    topic.namespace().tenant().into()
}

/// Returns the only tenant whose topics a target can cover. A pattern must start with the literal text `TENANT/`.
pub fn tenant_of_target(target: &Target) -> Option<String> {
    let pattern = match target {
        Target::Topic(topic) => return Some(topic.namespace().tenant().to_owned()),
        Target::Pattern(pattern) if pattern.len() <= MAX_PATTERN_BYTES => pattern,
        Target::Pattern(_) | Target::Group(_) => return None,
    };
    let expression = branches::join(&branches::split(pattern).ok()?, |_, _| true);
    // The parsed form, because `a/.*|b/.*` and `a/?.*` also start with `a/`.
    let parsed = regex_syntax::parse(expression.trim_prefix('^')).ok()?;
    let first = if let HirKind::Concat(parts) = parsed.kind() { parts.first()? } else { &parsed };
    let HirKind::Literal(Literal(prefix)) = first.kind() else { return None };
    Some(str::from_utf8(prefix).ok()?.split_once('/')?.0.to_owned())
}

/// Returns the tenant whose admins may change a binding. That of a required binding is in its name.
pub fn owner_of(id: &BindingId) -> Option<String> {
    match id {
        BindingId::Ordinary(target, _) => tenant_of_target(target),
        BindingId::Required(name) => name.tenant().map(str::to_owned),
    }
}

impl Binding {
    /// Returns on whose behalf its filters read tables. No tenant can change the configuration file, or a binding that
    /// sees the original.
    pub fn reader(&self) -> Reader {
        Reader::Operator(
            owner_of(&self.id()).filter(|_| self.origin != Origin::File && !self.sees_original()),
        )
    }
}

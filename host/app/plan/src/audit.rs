//! The audit records and the history of a commit.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use weir_auth::Announcer;
use weir_commit::{Proposal, key};
use weir_filter::{Binding, BindingId, Change, Target};
use weir_model::AuditRecord;
use weir_types::ClassName;

use crate::bindings::details;
use crate::context::Requester;
use crate::ownership::owner_of;

/// The detail of an `extension.rollback` that only accepts one.
pub const ACCEPTANCE: &str = "accepts the automatic rollback";

/// A `BindingRevision` that has no number and time yet.
#[derive(Serialize)]
struct Revision<'a> {
    role: Option<&'a str>,
    source: &'a str,
    before: Option<&'a Binding>,
    after: Option<&'a Binding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    restores: Option<u64>,
}

/// Returns what a commit leaves in the audit log and in the histories of its bindings.
///
/// `others` are the records of classes and the lister, with their actions. `request` is the body that asked
/// for the changes, if there is one.
pub fn of_commit(
    requester: &Requester,
    others: Vec<AuditRecord>,
    proposal: &Proposal,
    request: Option<&[u8]>,
) -> Announcer {
    let (changes, before) = (proposal.binding_changes(), proposal.bindings_before());
    let (role, source) = (requester.caller.role.as_deref(), requester.address.to_string());
    let (mut records, mut revisions) = (others, BTreeMap::new());
    for (change, before) in changes.iter().zip(before).filter(|(change, before)| change.binding != **before) {
        let after = change.binding.as_ref();
        let action = if after.is_some() { "binding.set" } else { "binding.remove" }.to_owned();
        let binding = before.as_ref().filter(|_| after.is_none()).map(|removed| details(removed).id());
        records.push(AuditRecord { action, sha256: digest(after, request), binding, ..record(change) });
        let revision =
            Revision { role, source: &source, before: before.as_ref(), after, restores: change.restores };
        revisions.insert(
            key(&change.id),
            serde_json::to_string(&revision).expect("a binding has only string keys"),
        );
    }
    for record in &mut records {
        record.role = role.map(str::to_owned);
        record.source.clone_from(&source);
    }
    Announcer::new(&requester.instance.audit, records).with_revisions(revisions)
}

fn record(Change { id, binding, .. }: &Change) -> AuditRecord {
    let name_of = |target: &Target| match target {
        Target::Topic(topic) => topic.to_string(),
        Target::Pattern(text) | Target::Group(text) => text.clone(),
    };
    let (target, scope) = match (id, binding) {
        (BindingId::Ordinary(target, None), _) => (name_of(target), "all subscriptions".to_owned()),
        (BindingId::Ordinary(target, Some(name)), _) => (name_of(target), format!("subscription {name:?}")),
        (BindingId::Required(name), None) => (name.to_string(), "required".to_owned()),
        (BindingId::Required(name), Some(Binding { target, except_roles, copies_in, no_copies_in, .. })) => {
            let mut scope = format!("required for {}, except the roles {except_roles:?}", name_of(target));
            for (label, patterns) in [("copies in", copies_in), ("no copies in", no_copies_in)] {
                if !patterns.is_empty() {
                    scope = format!("{scope}, {label} {patterns:?}");
                }
            }
            (name.to_string(), scope)
        }
    };
    let classes = binding.iter().flat_map(|binding| &binding.filters).map(|filter| filter.class.to_string());
    let detail = Some(Vec::from_iter([scope].into_iter().chain(classes)).join(", "));
    AuditRecord { target, tenant: owner_of(id), detail, ..AuditRecord::default() }
}

/// Returns the start of a record about a class.
pub fn of_class(class: &ClassName) -> AuditRecord {
    AuditRecord {
        target: class.to_string(),
        tenant: class.tenant().map(str::to_owned),
        ..AuditRecord::default()
    }
}

/// Returns the SHA-256 of the request body that held a value, or else of the value as JSON, in hex. A removal has none.
pub fn digest(value: Option<&impl Serialize>, request: Option<&[u8]>) -> Option<String> {
    let json = serde_json::to_vec(value?).ok()?;
    Some(HEXLOWER.encode(&Sha256::digest(request.unwrap_or(&json))))
}

//! The refusal of a change after which a filter would read a redacted value, and the rights to a binding that sees the original.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::runtime::Handle;
use weir_commit::Proposal;
use weir_filter::{Binding, Change, FilterRef, Policy};
use weir_text::reason;
use weir_types::TopicName;

use crate::context::{Instance, Requester};
use crate::error::{ErrorKind, PlanError, PlanResult};

/// Time after which the role of a subscription counts as unknown, and so as restricted.
const ROLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of conflicts that a refusal names.
const MAX_NAMED: usize = 3;

/// Refuses a proposal that would pause a binding. A rollback is not refused, because a pause is better than the mistake
/// that it undoes. Blocks, and needs a thread of the runtime.
pub(crate) fn check(instance: &Instance, proposal: &Proposal) -> PlanResult<()> {
    let (changes, planned) = (proposal.binding_changes(), proposal.bindings());
    if !planned.may_transform() || changes.iter().any(|change| change.restores.is_some()) {
        return Ok(());
    }
    let [old, new] = [&instance.bindings, planned].map(|table| table.extensions().snapshot());
    let has_new_code = |FilterRef { class, config }: &FilterRef| {
        old.revision(class, config.as_ref()) != new.revision(class, config.as_ref())
    };
    // A removal can uncover a less specific binding.
    let removes = changes.iter().any(|change| change.binding.is_none());
    let is_changed = |binding: &Binding| {
        removes
            || changes.iter().any(|change| change.concerns(binding))
            || (!proposal.classes.is_empty() && binding.filters.iter().any(has_new_code))
    };
    let role_of = |topic: &TopicName, name: &str, policy: &Policy| {
        let find = async { tokio::time::timeout(ROLE_TIMEOUT, role(instance, topic, name, policy)).await };
        Handle::current().block_on(find).ok().flatten()
    };
    let topics = instance.cluster.known_topics();
    let mut conflicts = planned.conflicts(&topics, is_changed, role_of);
    if !conflicts.is_empty() {
        let known = instance.bindings.conflicts(&topics, |_| true, role_of);
        conflicts.retain(|text, _| !known.contains_key(text));
    }
    if conflicts.is_empty() {
        return Ok(());
    }
    let more = conflicts.len().checked_sub(MAX_NAMED).filter(|more| *more > 0);
    let more = more.map_or_default(|more| format!(". So do {more} more filters"));
    let named = conflicts.into_values().take(MAX_NAMED).reduce(|all, next| reason!("{all}. Also, {next}"));
    let reason = reason!("nothing was changed, because {}{more}", named.unwrap_or_default());
    Err(PlanError::of_reason(ErrorKind::Conflict, &reason))
}

/// Returns the role that a subscription is known to serve.
async fn role(instance: &Instance, topic: &TopicName, subscription: &str, policy: &Policy) -> Option<String> {
    let partitions = instance.cluster.partitions(topic).await.ok()?;
    let roles = instance.cluster.roles(partitions.first()?, subscription, true).await.ok()?;
    if let Some(record) = &roles.recorded {
        return policy.owner(record).map(str::to_owned);
    }
    let mut connected = BTreeSet::from_iter(roles.connected.into_iter().map(|(_, role)| role));
    connected.pop_first().flatten().filter(|_| connected.is_empty())
}

/// Checks that only a superuser sets, replaces, removes or previews a binding that sees the original, whose verdicts
/// reveal what is hidden.
pub fn check_rights(requester: &Requester, changes: &[Change]) -> PlanResult<()> {
    let sees_original = |change: &&Change| {
        let present = requester.instance.bindings.find(&change.id);
        change.binding.iter().chain(&present).any(Binding::sees_original)
    };
    match changes.iter().find(sees_original).filter(|_| !requester.caller.is_superuser) {
        Some(Change { id, .. }) => Err(PlanError::new(
            ErrorKind::Forbidden,
            format!("only a superuser can change or preview a binding that sees the original ({id})"),
        )),
        None => Ok(()),
    }
}

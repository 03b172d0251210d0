//! The required bindings that a chain adds for a copy: those of [each source that it claims](crate::required::copies).

use std::ops::Range;
use std::sync::Arc;

use weir_types::message::{Claims, SOURCE_PROPERTY};
use weir_types::{Field, Messages, TopicName};

use super::{Chain, OUTDATED_RETRY_DELAY, PauseReason, Paused, Pinned};
use crate::binding::{Binding, Target};
use crate::bindings::Bindings;
use crate::bindings::copies::Holding;
use crate::required::copies::FIELDS;
use crate::required::{Policy, is_of_tenant};
use crate::retry_topic::{differs_in_copy, has_suffix_of_copies};

/// Number of times that a source's chain is looked up while commits overtake it.
const MAX_LOOKUPS: usize = 8;

/// A required binding of a claimed source that the chain does not have itself.
pub(crate) struct Added {
    pub(crate) binding: Arc<Binding>,
    pub(crate) source: TopicName,
    /// Whether the topic is known to hold copies of the source. Otherwise the binding must change nothing.
    pub(crate) is_known: bool,
    /// The source's chain and the binding's steps in it, or why they cannot run here.
    pub(crate) steps: Result<(Pinned, Range<usize>), String>,
}

impl Chain {
    /// Returns the index of the step that runs the required bindings of each copy's sources.
    pub(crate) fn copies_step(&self) -> Option<usize> {
        self.copies_step
    }

    /// Returns whether it has that step.
    pub(crate) fn covers_copies(&self) -> bool {
        self.copies_step.is_some()
    }

    /// Returns whether it has that step on a topic without a default name for copies.
    pub(crate) fn has_unnamed_copies(&self) -> bool {
        self.covers_copies() && !self.has_copies
    }

    /// Returns the policy of a source for this chain's consumers.
    fn policy_of(&self, table: &Bindings, source: &TopicName) -> Policy {
        // A tenant's code must not see what a superuser's binding hides from other roles.
        let has_tenant_class = self.binding.filters.iter().any(|filter| filter.class.tenant().is_some());
        let mut policy = table.policy_of_source(source);
        for (binding, is_exempt) in &mut policy.own {
            // A chain without the step does not know its role's exemptions from other topics' bindings.
            *is_exempt = (is_of_tenant(binding) || !has_tenant_class)
                && self.policy.all().any(|(own, is_exempt)| is_exempt && own == binding);
        }
        policy
    }

    /// Returns the bindings of a source's policy that a claim adds to the chain's own.
    fn additions(
        &self,
        table: &Bindings,
        source: &TopicName,
        policy: &Policy,
    ) -> Vec<(Arc<Binding>, Holding)> {
        let Some(topic) = self.source.topic() else { return Vec::new() };
        let others = policy.own_applied().filter(|added| self.policy.own_applied().all(|own| own != *added));
        let others = others.map(|binding| (Arc::clone(binding), table.holding(binding, topic, source)));
        others.filter(|(_, holding)| *holding != Holding::NoCopies).collect()
    }

    /// Returns whether a claim of this source adds a binding.
    pub(super) fn adds_bindings(&self, source: &TopicName) -> bool {
        let table = self.source.bindings(&self.shadows);
        !self.additions(&table, source, &self.policy_of(&table, source)).is_empty()
    }

    /// Returns the bindings that some claims add, in the order in which they run: the superusers' before the tenants', and
    /// among each, those that may change the message first. Blocks.
    pub(crate) fn added(&self, claims: &Claims) -> Vec<Added> {
        let mut all = Vec::from_iter(claims.iter().flat_map(|source| self.added_by(source)));
        // A binding that covers several of the sources runs once.
        all.sort_by_cached_key(|added| (added.binding.id(), !added.is_known));
        all.dedup_by_key(|added| added.binding.id());
        all.sort_by_key(|added| (is_of_tenant(&added.binding), !added.is_known));
        all
    }

    fn added_by(&self, source: &TopicName) -> Vec<Added> {
        let mut lookups = 0;
        loop {
            let table = self.source.bindings(&self.shadows);
            let policy = self.policy_of(&table, source);
            let additions = self.additions(&table, source, &policy);
            if additions.is_empty() {
                return Vec::new();
            }
            let mut owners = policy.applied().flat_map(|it| &it.filters).filter_map(|it| it.class.tenant());
            let pinned = match owners.any(|owner| Some(owner) != self.tenant.as_deref()) {
                true => None,
                false => table.required_chain(source, &policy).map(|chain| chain.pin()),
            };
            lookups += 1;
            if pinned.as_ref().and_then(Pinned::obstacle) == Some(&PauseReason::Outdated)
                && lookups < MAX_LOOKUPS
            {
                continue;
            }
            let pinned = check_runs_on_copies(pinned);
            let added = |(binding, holding): (Arc<Binding>, Holding)| {
                let steps = policy.steps_of(&binding).expect("the policy applies it");
                let steps = pinned.clone().map(|pinned| (pinned, steps));
                Added { binding, source: source.clone(), is_known: holding == Holding::Copies, steps }
            };
            return additions.into_iter().map(added).collect();
        }
    }

    /// Returns what has to be known of copies besides the fields that the filters read.
    pub(super) fn fields_for_copies(&self, own: &[Field]) -> &'static [Field] {
        let has_pattern = self.ordinary.as_ref().is_some_and(|it| matches!(it.target, Target::Pattern(_)));
        let may_waive = (has_pattern || self.consumer_filter.is_some()) && own.iter().any(differs_in_copy);
        match () {
            () if self.covers_copies() => &FIELDS,
            () if may_waive
                || self.may_meet_views
                || self.watches_for_copies
                || !self.required.is_empty() =>
            {
                &FIELDS[..1]
            }
            () => &[],
        }
    }
}

/// Takes the chain of a source, or `None` if that has another tenant's class.
fn check_runs_on_copies(pinned: Option<Pinned>) -> Result<Pinned, String> {
    let pinned = pinned.ok_or("has another tenant's class, which cannot run here")?;
    let is_unknown = |field: &&Field| field.is_per_attempt() || field.needs_subscription_properties();
    match (pinned.paused(), pinned.reads().iter().find(is_unknown)) {
        (Some(_), _) => Err("cannot run now".to_owned()),
        (_, Some(field)) => Err(format!("reads the {field}, which a copy does not have")),
        _ => Ok(pinned),
    }
}

impl Pinned {
    /// Returns the rows of a batch that claim other topics, by those.
    ///
    /// # Errors
    /// Fails if one of them adds required bindings, and the chain has no step for that. The topic's next one has.
    pub(crate) fn copies(&self, messages: &Messages<'_>) -> Result<Vec<(Claims, Vec<u32>)>, Paused> {
        let chain = self.chain();
        let Some(topic) = chain.source.topic() else { return Ok(Vec::new()) };
        let mut copies = Vec::from_iter(messages.copies());
        let mut sources = copies.iter().flat_map(|(claims, _)| claims);
        if chain.watches_for_copies && sources.any(|source| chain.adds_bindings(source)) {
            chain.source.bindings(&chain.shadows).note_copies_in(topic);
            return Err(Paused { reason: PauseReason::Outdated, retry_after: OUTDATED_RETRY_DELAY });
        }
        copies.retain_mut(|(claims, _)| {
            claims.remove(&topic.base());
            !claims.is_empty()
        });
        Ok(copies)
    }

    /// Returns the topic or partition of a Pulsar subscription.
    pub(crate) fn topic(&self) -> Option<&TopicName> {
        self.chain().source.topic()
    }

    /// Returns whether it accepts every message that claims no source.
    pub fn only_watches_for_copies(&self) -> bool {
        self.chain().watches_for_copies
            && self.versions().is_empty()
            && self.paused().is_none()
            && self.recovery().is_none()
    }

    /// Returns whether an entry that is not evaluated could be a copy which the chain has to notice.
    pub fn may_miss_copy(&self, entry: &[u8]) -> bool {
        self.chain().watches_for_copies && memchr::memmem::find(entry, SOURCE_PROPERTY.as_bytes()).is_some()
    }

    /// Returns whether a message that claims this source is transformed, and may be a copy.
    pub fn transforms_copy_of(&self, source: &TopicName) -> bool {
        let chain = self.chain();
        let Some(topic) = self.topic().filter(|_| self.transforms()) else { return false };
        let table = chain.source.bindings(&chain.shadows);
        let expects_copies = |own: &Arc<Binding>| {
            chain.has_copies || table.stated_holding(own, topic) != Some(Holding::NoCopies)
        };
        // A view hides nothing, so it need not doubt a message with forwarded properties.
        (self.has_view() && has_suffix_of_copies(&topic.base()))
            || chain.policy.own_applied().any(expects_copies)
            || chain.adds_bindings(source)
    }
}

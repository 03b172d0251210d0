//! Likely mistakes in one binding, from its topics' schemas and from the recent messages that reach it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde::de::IgnoredAny;
use weir_filter::chain::add_counts;
use weir_filter::{Binding, BindingId, Pinned, Rewrites, StepVerdict, Target, holds_copies};
use weir_inspect::{ReplayBatch, ToolError};
use weir_model::{FilterPreview, PreviewFailure, VerdictCounts};
use weir_pipeline::SchemaSource;
use weir_schema::decode::Format;
use weir_types::Finding::{Advice, Effect};
use weir_types::{Cell, Field, Finding, RuleMatches, TopicName};

use super::comparison::Comparison;
use super::effects::Fate;
use super::extent::CONCURRENCY;
use crate::bindings::overridden;
use crate::error::{PlanError, PlanResult};
use crate::recent::with_view;
use crate::schemas::earlier_formats;

/// Maximum number of bindings that get the checks that need no message.
const MAX_REVIEWED_BINDINGS: usize = 1000;

/// Maximum number of failure reasons that are reported for one filter.
const MAX_REASONS: usize = 5;

/// What is known of a binding without its messages.
#[derive(Default)]
pub(super) struct Review {
    pub(super) findings: Vec<Finding>,
    pub(super) overrides: Vec<String>,
    /// Why the review is incomplete.
    pub(super) failure: Option<PlanError>,
}

/// Reviews the bindings that are set.
pub(super) async fn review_all(comparison: &Arc<Comparison>) -> BTreeMap<BindingId, Review> {
    let set = comparison.changes.bindings.iter().rev().filter(|(_, affected)| affected.is_set);
    let work = Vec::from_iter(set.enumerate().map(|(index, (id, affected))| {
        async move {
            let mut review = Review::default();
            review.failure = match index < MAX_REVIEWED_BINDINGS {
                true => comparison.in_time(review.check(comparison, &affected.binding).boxed()).await.err(),
                false => Some(PlanError::invalid(format!(
                    "a preview checks at most {MAX_REVIEWED_BINDINGS} bindings"
                ))),
            };
            (id.clone(), review)
        }
        .boxed()
    }));
    stream::iter(work).buffered(CONCURRENCY).collect().await
}

impl Review {
    async fn check(&mut self, comparison: &Arc<Comparison>, binding: &Binding) -> PlanResult<()> {
        let (instance, id) = (&comparison.requester.instance, binding.id());
        let local =
            comparison.blocking(move |Comparison { requester, tables: [_, planned], changes, .. }| {
                let affected = &changes.bindings[&id];
                let own =
                    affected.pin(planned).filter(|_| !matches!(affected.binding.target, Target::Group(_)));
                let mut general = own.map(|own| own.warnings(Format::schemaless())).unwrap_or_default();
                let advice = Vec::from_iter(
                    weir_filter::advice::of_binding(&affected.binding).into_iter().map(Advice),
                );
                general.retain(|warning| !advice.contains(warning));
                general.extend(advice);
                Ok((
                    general,
                    own.is_some_and(reads_consumer),
                    overridden(requester, planned, &affected.binding),
                ))
            });
        let (general, reads_consumer, others) = local.await?;
        self.findings = general;
        for other in others {
            let classes = Vec::from_iter(other.filters.iter().map(|filter| filter.class.as_str())).join(", ");
            self.overrides.push(format!(
                "it overrides the binding of {}, so {classes} would not apply here",
                other.scope()
            ));
        }
        if instance.bindings.is_known_view(binding) {
            self.findings.push(Advice(
                "a transform for one subscription protects nothing, because any other subscription gets the original; to \
                 hide fields, use a required binding"
                    .to_owned(),
            ));
        }
        if !binding.except_roles.is_empty() && !instance.has_authentication {
            self.findings.push(Advice(
                "authentication is off, so a consumer may have no role, and is then not exempt".to_owned(),
            ));
        }
        if let Some(gateway) = instance.cluster.gateway() {
            self.findings
                .extend(super::gateway::warnings(instance, gateway, binding, reads_consumer).boxed().await?);
        }
        Ok(())
    }
}

fn reads_consumer(chain: &Pinned) -> bool {
    chain.reads().iter().any(Field::is_consumer_field)
}

/// Returns what the filters find when they compare themselves with the latest schema of a topic, and the transforms with
/// all its versions. Blocks.
pub(super) fn schema_warnings(source: &dyn SchemaSource, topic: &TopicName, chain: &Pinned) -> Vec<Finding> {
    let check = || -> Result<_, String> {
        let (general, latest) = (chain.warnings(Format::schemaless()), Format::cached(source.latest(topic)?));
        let mut known = chain.warnings(&latest);
        let mut warnings = Vec::from_iter(known.iter().filter(|it| !general.contains(it)).cloned());
        let earlier = if chain.transforms() { earlier_formats(source, topic, &latest)? } else { Vec::new() };
        for (version, format) in earlier.iter().rev() {
            for warning in chain.warnings(format) {
                if !known.contains(&warning) {
                    warnings.push(warning.clone().after(&format!("schema version {version}: ")));
                    known.push(warning);
                }
            }
        }
        Ok(warnings)
    };
    if !chain.reads().contains(&Field::Encoding) {
        return Vec::new();
    }
    check().unwrap_or_else(|reason| vec![Effect(format!("the schema could not be checked: {reason}"))])
}

/// What a binding does with a message that reaches it.
pub(super) struct Observation {
    pub(super) steps: Vec<StepVerdict>,
    pub(super) is_changed: bool,
    /// For each property that it reads.
    pub(super) presence: Vec<Presence>,
}

impl Observation {
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.presence.len()
            + self.steps.iter().filter_map(StepVerdict::failure).map(str::len).sum::<usize>()
    }
}

/// The sum of a binding's observations.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) counts: VerdictCounts,
    /// For each step, its verdicts and its failures by reason.
    steps: Vec<(VerdictCounts, BTreeMap<String, PreviewFailure>)>,
    last_failure: Option<String>,
    is_changed: bool,
    presence: Vec<Presence>,
    topics: BTreeMap<TopicName, TopicTally>,
}

/// What is known of a binding on one topic, which the other topics must not drown out.
#[derive(Default)]
struct TopicTally {
    /// About names and types that do not fit the schema or the messages.
    name_warnings: Vec<Finding>,
    counts: VerdictCounts,
    last_failure: Option<String>,
    /// By the index of their step in the binding.
    matches: BTreeMap<usize, RuleMatches>,
}

impl Tally {
    pub(super) fn new(topic: &TopicName, schema_warnings: Vec<Finding>) -> Self {
        Self {
            topics: [(topic.clone(), TopicTally { name_warnings: schema_warnings, ..TopicTally::default() })]
                .into(),
            ..Self::default()
        }
    }

    /// Completes the tally of one topic.
    pub(super) fn finish(
        &mut self,
        matches: &BTreeMap<usize, RuleMatches>,
        name_warnings: &BTreeSet<Finding>,
    ) {
        for topic in self.topics.values_mut() {
            topic.name_warnings.extend(name_warnings.iter().cloned());
            (topic.counts, topic.last_failure, topic.matches) =
                (self.counts, self.last_failure.clone(), matches.clone());
        }
    }

    pub(super) fn add(&mut self, topic: &str, id: &str, observation: &Observation) {
        Fate::of(&observation.steps).count(&mut self.counts);
        self.widen(observation.steps.len(), observation.is_changed, &observation.presence);
        for ((counts, failures), verdict) in self.steps.iter_mut().zip(&observation.steps) {
            Fate::of(std::slice::from_ref(verdict)).count(counts);
            let Some(reason) = verdict.failure() else { continue };
            let new =
                || PreviewFailure { reason: reason.into(), messages: 0, topic: topic.into(), id: id.into() };
            failures.entry(reason.to_owned()).or_insert_with(new).messages += 1;
            self.last_failure = Some(reason.to_owned());
        }
    }

    /// Adds the tally of another topic, with only its most frequent failures.
    pub(super) fn merge(&mut self, other: Self) {
        add_counts(&mut self.counts, other.counts);
        self.widen(other.steps.len(), other.is_changed, &other.presence);
        for ((counts, failures), (more, reasons)) in self.steps.iter_mut().zip(other.steps) {
            add_counts(counts, more);
            for failure in most_frequent(reasons) {
                failures
                    .entry(failure.reason.clone())
                    .and_modify(|it| it.messages += failure.messages)
                    .or_insert(failure);
            }
        }
        self.last_failure = other.last_failure.or(self.last_failure.take());
        self.topics.extend(other.topics);
    }

    fn widen(&mut self, steps: usize, is_changed: bool, presence: &[Presence]) {
        self.steps.resize_with(steps.max(self.steps.len()), Default::default);
        self.is_changed |= is_changed;
        self.presence.resize(presence.len().max(self.presence.len()), Presence::Missing);
        self.presence.iter_mut().zip(presence).for_each(|(best, found)| *best = (*best).max(*found));
    }

    /// Returns the results of each filter of the binding.
    pub(super) fn into_filters(self, binding: &Binding) -> Vec<FilterPreview> {
        let steps = self.steps.into_iter().chain(std::iter::repeat_with(Default::default));
        let filters = binding.filters.iter().zip(steps).map(|(filter, (counts, failures))| FilterPreview {
            class: filter.class.to_string(),
            counts,
            failures: most_frequent(failures),
        });
        filters.collect()
    }

    /// `chain` has only the binding's own filters.
    pub(super) fn warnings(&self, chain: &Pinned) -> Vec<Finding> {
        let mut warnings = Vec::new();
        for (topic, tally) in &self.topics {
            let prefix = if self.topics.len() > 1 { format!("{topic}: ") } else { String::new() };
            let found = tally.name_warnings.iter().cloned().chain(self.topic_warnings(topic, tally));
            warnings.extend(found.map(|warning| warning.after(&prefix)));
        }
        warnings.extend(self.unmatched_anywhere());
        for (name, presence) in properties_read(chain).iter().zip(&self.presence) {
            warnings.extend(property_warning(name, *presence, self.counts.messages).map(Advice));
        }
        // Other consumers may get other verdicts, and the command line reports a class that is missing.
        if !reads_consumer(chain) && chain.versions().iter().all(|version| version.identity.is_some()) {
            warnings.extend(self.verdict_warning(chain));
        }
        warnings
    }

    /// Warns if every message of one topic fails, or a rule finds nothing. Copies are no fair sample.
    fn topic_warnings(&self, topic: &TopicName, tally: &TopicTally) -> Vec<Finding> {
        let (VerdictCounts { messages, failed, .. }, mut warnings) = (tally.counts, Vec::new());
        if holds_copies(topic) && self.topics.len() > 1 {
            return warnings;
        }
        if let Some(reason) =
            tally.last_failure.as_ref().filter(|_| failed == messages && self.counts.accepted > 0)
        {
            warnings.push(Effect(format!(
                "the binding fails on all of the recent messages ({messages}); the last failure: {reason}"
            )));
        }
        let rules = tally.matches.values().flat_map(RuleMatches::iter);
        for (rule, _) in rules.filter(|(rule, counts)| counts.is_unmatched() && !rule.is_optional) {
            let advice = if self.topics.len() > 1 {
                ", or set \"optional\": true if only other topics have it"
            } else {
                ", or set \"optional\": true if it is rare"
            };
            warnings.push(Effect(format!("{}{advice}", unmatched(&rule.text, messages))));
        }
        warnings
    }

    /// Warns of each optional rule and allowed path that finds nothing on any topic.
    fn unmatched_anywhere(&self) -> Vec<Finding> {
        let mut sums = BTreeMap::<usize, RuleMatches>::new();
        for (step, matches) in self.topics.values().flat_map(|topic| &topic.matches) {
            sums.entry(*step).or_default().add(matches);
        }
        let rules = sums.values().flat_map(RuleMatches::iter);
        let rules = rules.filter(|(rule, counts)| counts.is_unmatched() && rule.is_optional);
        rules.map(|(rule, _)| Advice(unmatched(&rule.text, self.counts.messages))).collect()
    }

    /// Warns if the filters reject or fail every message, or the transforms change none.
    fn verdict_warning(&self, chain: &Pinned) -> Option<Finding> {
        let VerdictCounts { messages, accepted, rejected, failed, .. } = self.counts;
        if accepted > 0 && chain.transforms() && !self.is_changed {
            return Some(Advice(format!(
                "the binding changes none of the recent messages ({messages}); check that its configuration matches them"
            )));
        }
        if messages == 0 || rejected + failed < messages {
            return None;
        }
        let all = format!("all of the recent messages ({messages})");
        Some(Effect(match self.last_failure.as_ref().filter(|_| failed > 0) {
            None => format!("the binding rejects {all}"),
            Some(reason) if rejected == 0 => {
                format!("the binding fails on {all}; the last failure: {reason}")
            }
            Some(reason) => format!("the binding rejects or fails on {all}; the last failure: {reason}"),
        }))
    }
}

fn unmatched(rule: &str, messages: u64) -> String {
    format!(
        "{rule} matches none of the recent messages ({messages}); use the name that `weir message peek` shows"
    )
}

fn most_frequent(failures: BTreeMap<String, PreviewFailure>) -> Vec<PreviewFailure> {
    let mut failures = Vec::from_iter(failures.into_values());
    failures.sort_by_key(|failure| Reverse(failure.messages));
    failures.truncate(MAX_REASONS);
    failures
}

/// Where a message has a name that a filter reads as a property, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Presence {
    Missing,
    InPayload,
    InProperties,
}

pub(super) fn properties_read(chain: &Pinned) -> BTreeSet<Arc<str>> {
    let name = |field: &Field| match field {
        Field::Property(name) | Field::Number(name) => Some(Arc::clone(name)),
        _ => None,
    };
    chain.own_reads().iter().filter_map(name).collect()
}

/// Returns the presence of each name in each message, after `rewrites`.
pub(super) fn find_properties(
    names: &BTreeSet<Arc<str>>,
    batch: &ReplayBatch,
    rewrites: &Rewrites,
) -> Result<Vec<Vec<Presence>>, ToolError> {
    let fields = names.iter().cloned().map(Field::Property).chain([Field::Payload]).collect();
    with_view(batch, &fields, |stored| {
        let rows = (0..).take(stored.len());
        let view = stored.rewritten(rows.clone().map(|row: u32| (row, rewrites.of(row as usize))));
        let find = |row| {
            let payload = std::cell::LazyCell::new(|| {
                serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(view.payload(row)?).ok()
            });
            let presence = names.iter().enumerate().map(|(column, name)| match view.cell(row, column) {
                Cell::Missing if payload.iter().any(|json| json.contains_key(&**name)) => Presence::InPayload,
                Cell::Missing => Presence::Missing,
                _ => Presence::InProperties,
            });
            presence.collect()
        };
        rows.map(find).collect()
    })
}

fn property_warning(name: &str, presence: Presence, messages: u64) -> Option<String> {
    let is_identifier = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(|next| next.is_ascii_alphanumeric() || next == '_');
    let path = if is_identifier { format!("payload.{name}") } else { format!("payload[{name:?}]") };
    let hint = match presence {
        Presence::InProperties => return None,
        Presence::InPayload => {
            format!("; their JSON payloads have such a field, which weir.Cel (--cel) reads as {path}")
        }
        Presence::Missing => String::new(),
    };
    Some(format!(
        "a filter reads the property {name:?}, but none of the recent messages ({messages}) has it{hint}"
    ))
}

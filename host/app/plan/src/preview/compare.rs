//! Evaluation of one topic's recent messages for all its audiences. The messages are read once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_filter::advice::UncheckedNames;
use weir_filter::{
    BindingId, MessageLocation, Pinned, Policy, Rewrites, StepVerdict, Target, Viewable as _, Worker,
    holds_copies,
};
use weir_inspect::{ReplayBatch, ToolError};
use weir_schema::decode::Format;
use weir_table::scope::{self, Lookups};
use weir_types::message::PayloadPath;
use weir_types::{Domain, Field, Finding, RuleMatches, TopicName};

use super::audiences::{Audience, Finder, Subscription, survey};
use super::binding::{Observation, Tally, find_properties, properties_read, schema_warnings};
use super::comparison::Comparison;
use super::effects::{Effect, Side, summarize};
use super::leftovers::Leftovers;
use super::names::Names;
use super::report::Examined;
use super::reveal::reveals;
use crate::error::PlanResult;
use crate::recent::{Item, Scan, with_view};

/// The chains to evaluate on a topic.
struct Chains {
    audiences: Vec<Audience>,
    /// For each audience, those of its planned chain in all batches that have been read.
    lookups: Vec<Mutex<Lookups>>,
    probes: Vec<Probe>,
    /// The required bindings that restrict the caller.
    of_caller: Option<Pinned>,
}

/// The place of an affected binding in one audience's planned chain.
struct Probe {
    id: BindingId,
    audience: usize,
    steps: Range<usize>,
    /// The required bindings before it, those up to and including it, and all of them.
    around: [Option<Pinned>; 3],
    properties: BTreeSet<Arc<str>>,
    /// The matches of its redaction rules in all batches that have been read, by the index of their step in the binding.
    matches: Mutex<BTreeMap<usize, RuleMatches>>,
    unchecked: UncheckedNames,
    /// Those of the batches that may show a mistake in a rule or an unchecked name, if the filters are new to the topic.
    names: Option<Mutex<Names>>,
    /// Set if it has transforms that are new to the topic.
    leftovers: Option<Mutex<Leftovers>>,
}

/// What is kept of a message.
struct Evaluated {
    location: MessageLocation,
    /// By audience. `None` if that does not read the partition.
    effects: Vec<Option<Effect>>,
    /// With the index of each probe that the message reaches.
    observations: Vec<(usize, Observation)>,
}

/// The verdicts of each step on each message of a batch, the changes of transforms, and the matches of their rules.
type Pass = (Vec<Vec<StepVerdict>>, Rewrites, Vec<(usize, RuleMatches)>);

/// Returns the names of a topic's subscriptions, and its results.
pub(super) async fn topic(
    comparison: &Arc<Comparison>,
    topic: &TopicName,
) -> PlanResult<(BTreeSet<String>, Examined)> {
    let (instance, name) = (&comparison.requester.instance, topic.clone());
    let partitions = instance.cluster.partitions(topic).await?;
    let existing = survey(comparison, topic, &partitions).await?;
    let names = existing.iter().filter_map(|subscription| subscription.name.clone()).collect();
    let (chains, mut examined) = comparison.blocking(move |it| Chains::find(it, &name, existing)).await?;
    let (chains, mut messages) = (Arc::new(chains), Vec::new());
    let is_stored = topic.domain() == Domain::Persistent;
    if is_stored && !topic.is_system() && !chains.audiences.is_empty() {
        // Each chain starts with the required bindings that restrict the caller.
        let scan = Scan { topics: partitions, count: comparison.extent.count, entry: None, reader: None };
        let (shared, chains) = (Arc::clone(comparison), Arc::clone(&chains));
        match scan.run(instance, move |worker, batch| chains.evaluate(&shared, worker, batch)).await {
            Ok(mut recent) => {
                messages = recent.take();
                examined.gaps.extend(recent.stopped);
                if recent.unreadable > 0 {
                    examined.gaps.insert(format!(
                        "messages that cannot be decoded were skipped: {}",
                        recent.unreadable
                    ));
                }
            }
            Err(error) => examined.failure = Some(error),
        }
    }
    let sum = move |comparison: &Comparison| {
        chains.add_up(comparison, messages, &mut examined);
        if !is_stored && examined.summaries.iter().any(|it| it.row.exists) {
            examined.gaps.insert("a non-persistent topic stores no messages".to_owned());
        }
        Ok((names, examined))
    };
    comparison.blocking(sum).await
}

impl Chains {
    /// Also returns what is known without messages, with one tally for each probe. Blocks.
    fn find(
        comparison: &Comparison,
        topic: &TopicName,
        existing: Vec<Subscription>,
    ) -> PlanResult<(Self, Examined)> {
        let mut finder = Finder::new(comparison, topic);
        let audiences = finder.find(existing)?;
        let mut examined = Examined { gaps: finder.gaps, ..Examined::default() };
        let (planned, schemas) =
            (&comparison.tables[1], comparison.requester.instance.cluster.schema_source());
        let pin = |policy: Policy| Some(planned.required_chain(topic, &policy)?.pin());
        let mut probes = Vec::<Probe>::new();
        for (index, Audience { sides: [_, side], .. }) in audiences.iter().enumerate() {
            for (first, step) in side.steps.iter().enumerate().filter(|_| side.paused.is_none()) {
                if let Some(id) = &step.binding
                    && let Some(affected) = comparison.changes.bindings.get(id)
                    && !matches!(&affected.binding.target, Target::Topic(source) if source != topic)
                    && probes.iter().all(|probe| probe.id != *id)
                    && let Some(own) = affected.pin(planned)
                {
                    let name = affected.binding.required.as_ref();
                    let before = side.policy.clone().lifting(|other| name.is_some_and(|name| other >= name));
                    let through = side.policy.clone().lifting(|other| name.is_some_and(|name| other > name));
                    let steps = first..first + affected.binding.filters.len();
                    let is_stored = comparison.tables[0].find(id).is_some_and(|old| {
                        (&old.filters, &old.target) == (&affected.binding.filters, &affected.binding.target)
                    });
                    let is_new = !is_stored && !holds_copies(topic);
                    let mut unchecked = UncheckedNames::of(&affected.binding);
                    unchecked.fields.extend(own.paths().map(PayloadPath::read));
                    // A schema has its own check, and names are collected only from redacted messages.
                    if affected.binding.sees_original()
                        || schemas.latest(topic).is_ok_and(|it| Format::cached(it).shapes()[0].is_some())
                    {
                        (unchecked.fields, unchecked.compared) = Default::default();
                    }
                    let rules = unchecked.rules.take();
                    let mut around = [before, through, side.policy.clone()].map(pin);
                    if own.has_view() {
                        around[1].clone_from(&side.pinned);
                    }
                    let hides = is_new && own.transforms() && name.is_some();
                    probes.push(Probe {
                        unchecked,
                        id: id.clone(),
                        audience: index,
                        steps,
                        around,
                        properties: properties_read(own),
                        matches: Mutex::default(),
                        names: is_new.then(Mutex::default),
                        leftovers: hides.then(|| Mutex::new(Leftovers::new(rules))),
                    });
                    examined
                        .tallies
                        .push((id.clone(), Tally::new(topic, schema_warnings(&*schemas, topic, own))));
                }
            }
        }
        let of_caller =
            pin(planned.policy(topic, None).lifting(|_| true).applying(|it| comparison.restricts_caller(it)));
        let lookups = audiences.iter().map(|_| Mutex::default()).collect();
        Ok((Self { audiences, lookups, probes, of_caller }, examined))
    }

    fn evaluate(
        &self,
        comparison: &Comparison,
        worker: &mut Worker,
        batch: &ReplayBatch,
    ) -> Result<Vec<Item<Evaluated>>, ToolError> {
        let new = |row| Evaluated {
            location: batch.location(row),
            effects: vec![None; self.audiences.len()],
            observations: Vec::new(),
        };
        let mut messages = Vec::from_iter((0..).zip(0..batch.messages()).map(|(row, _)| new(row)));
        let partition = batch.location(0).topic;
        for (index, audience) in self.audiences.iter().enumerate() {
            comparison.check_time().map_err(|late| ToolError::TooSlow(late.reason))?;
            if audience.row.exists && !audience.subscription.partitions.contains(&partition) {
                continue;
            }
            let mut run = |chain: &Option<Pinned>| pass(worker, batch, audience, chain.as_ref());
            let mut lookups = Lookups::new();
            let passes = [
                run(&audience.sides[0].pinned)?,
                scope::counting(&mut lookups, || run(&audience.sides[1].pinned))?,
            ];
            for (table, counts) in lookups {
                *self.lookups[index].lock().entry(table).or_default() += counts;
            }
            let effects = effects(comparison, batch, &audience.sides, &passes, &run(&self.of_caller)?.1)?;
            messages
                .iter_mut()
                .zip(effects)
                .for_each(|(message, effect)| message.effects[index] = Some(effect));
            for (number, probe) in self.probes.iter().enumerate().filter(|(_, probe)| probe.audience == index)
            {
                for (step, matches) in passes[1].2.iter().filter(|(step, _)| probe.steps.contains(step)) {
                    probe.matches.lock().entry(step - probe.steps.start).or_default().add(matches);
                }
                let (input, output) = (run(&probe.around[0])?.1, run(&probe.around[1])?.1);
                let lacks_match = |matches: &RuleMatches| {
                    matches.iter().any(|(rule, counts)| !rule.is_optional && counts.matches == 0)
                };
                let has_unchecked =
                    !probe.unchecked.fields.is_empty() || !probe.unchecked.allowed_properties.is_empty();
                if let Some(names) = &probe.names
                    && (has_unchecked || probe.matches.lock().values().any(lacks_match))
                {
                    names.lock().add(batch, &input)?;
                }
                if let Some(leftovers) = &probe.leftovers {
                    let (verdicts, last, _) = run(&probe.around[2])?;
                    let delivered = |row: usize| verdicts[row].iter().all(|it| *it == StepVerdict::Accepted);
                    leftovers.lock().add(batch, [&input, &output, &last], delivered)?;
                }
                for (row, presence) in
                    find_properties(&probe.properties, batch, &input)?.into_iter().enumerate()
                {
                    let steps = Vec::from_iter(
                        passes[1].0[row].iter().take(probe.steps.end).skip(probe.steps.start).cloned(),
                    );
                    if !steps.is_empty() {
                        let is_changed = input.of(row) != output.of(row);
                        messages[row]
                            .observations
                            .push((number, Observation { steps, is_changed, presence }));
                    }
                }
            }
        }
        let items = (0..).zip(messages).map(|(row, value)| {
            let observed: usize = value.observations.iter().map(|(_, observation)| observation.bytes()).sum();
            Item { row, bytes: observed + size_of_val(&value.effects[..]), value }
        });
        Ok(items.collect())
    }

    fn add_up(&self, comparison: &Comparison, messages: Vec<Evaluated>, examined: &mut Examined) {
        for (index, Audience { sides, row, target, subscription }) in self.audiences.iter().enumerate() {
            let (mut row, reads_consumer) = (row.clone(), sides.iter().any(Side::reads_consumer));
            row.lookups = comparison.visible(&self.lookups[index].lock());
            if reads_consumer && row.exists && subscription.consumers.len() != 1 {
                let count = subscription.consumers.len();
                examined.gaps.insert(format!("a filter of {} reads the consumer or its role; a preview can stand in for one connected consumer, but there are {count}", row.name));
            }
            if reads_consumer {
                row.notes.push(match &target.consumer {
                    Some((_, consumer)) => format!(
                        "a filter reads the consumer or its role, and saw only consumer {:?}",
                        consumer.name
                    ),
                    None => "a filter reads the consumer or its role, but none is connected".to_owned(),
                });
            }
            let effects =
                messages.iter().rev().filter_map(|it| Some((it.location.id.as_str(), it.effects[index]?)));
            examined.summaries.push(summarize(
                &comparison.changes,
                sides,
                row,
                !reads_consumer || target.consumer.is_some(),
                effects,
            ));
        }
        for Evaluated { location, observations, .. } in messages {
            for (probe, observation) in observations {
                examined.tallies[probe].1.add(&location.topic, &location.id, &observation);
            }
        }
        for ((_, tally), probe) in examined.tallies.iter_mut().zip(&self.probes) {
            let (matches, mut findings) = (probe.matches.lock(), BTreeSet::new());
            if let Some(names) = probe.names.as_ref().map(Mutex::lock) {
                examined.misdirected.extend(names.misspelt(matches.values()));
                findings.extend(names.misplaced(matches.values()).into_iter().map(Finding::Effect));
                findings.extend(names.findings(&probe.unchecked, matches!(probe.id, BindingId::Required(_))));
            }
            if let Some(leftovers) = &probe.leftovers {
                let [certain, doubtful] = leftovers.lock().describe();
                examined.misdirected.extend(certain);
                findings.extend(doubtful.into_iter().map(Finding::Advice));
            }
            tally.finish(&matches, &findings);
        }
    }
}

fn pass(
    worker: &mut Worker,
    batch: &ReplayBatch,
    audience: &Audience,
    chain: Option<&Pinned>,
) -> Result<Pass, ToolError> {
    let mut steps = Vec::from_iter((0..batch.messages()).map(|_| Vec::new()));
    let Some(chain) = chain else { return Ok((steps, Rewrites::default(), Vec::new())) };
    let Subscription { name, properties, .. } = &*audience.subscription;
    batch
        .view_for(name.as_deref(), properties, &audience.target, chain.reads(), &mut |view| {
            steps = worker.evaluate_steps(chain, view);
        })
        .map_err(ToolError::Invalid)?;
    Ok((steps, worker.rewrites(), worker.matches()))
}

/// `visible` makes the messages what the caller may see. Comparing with more would confirm a guess at a hidden value.
fn effects(
    comparison: &Comparison,
    batch: &ReplayBatch,
    sides: &[Side; 2],
    passes: &[Pass; 2],
    visible: &Rewrites,
) -> Result<Vec<Effect>, ToolError> {
    let [old, new] = sides;
    let rewrites = |row| [visible.of(row), passes[0].1.of(row), passes[1].1.of(row)];
    let effect = |row: usize| {
        let fates = [old.fate(&passes[0].0[row]), new.fate(&passes[1].0[row])];
        Effect { fates, changes_content: false, reveals: new.delivers(fates[1]) && !old.permits(fates[0]) }
    };
    let mut effects = Vec::from_iter((0..passes[0].0.len()).map(effect));
    if (0..effects.len()).all(|row| passes[0].1.of(row) == passes[1].1.of(row)) {
        return Ok(effects);
    }
    let properties = Vec::from_iter(batch.properties());
    // A view hides nothing.
    let may_reveal = comparison.changes.bindings.values().any(|it| it.binding.required.is_some());
    with_view(batch, &[Field::Payload, Field::Encoding].into(), |view| {
        for (number, (row, effect)) in (0..).zip(effects.iter_mut().enumerate()) {
            // Different edits can have the same result.
            let [full, before, after] = rewrites(row).map(|rewrite| {
                let all = BTreeMap::from_iter(rewrite.all_properties(properties[row].iter().copied()));
                (rewrite.payload.as_ref().or(view.payload(number)), all)
            });
            effect.changes_content = before != after;
            if may_reveal && effect.changes_content && before != full && new.delivers(effect.fates[1]) {
                effect.reveals |= reveals(view, number, &properties[row], rewrites(row));
            }
        }
    })?;
    Ok(effects)
}

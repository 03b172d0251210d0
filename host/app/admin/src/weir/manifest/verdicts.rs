//! Evaluates recent messages with the server's filters and with a plan's.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use weir_filter::{
    Binding, BindingId, Bindings, Pinned, Rewrites, StepVerdict, Target, Viewable as _, Worker,
};
use weir_inspect::{ReplayBatch, ToolError};
use weir_model::VerdictChange;
use weir_types::TopicName;

use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::weir::binding_preview::{MAX_PATTERN_TOPICS, matching_topics, outcome};
use crate::weir::extensions::blocking;
use crate::weir::recent::{Item, Scan, with_view};
use crate::weir::required::Reader;

/// Time allowed for all bindings together.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(300);

/// Compares the live table with `planned`, for the subscriptions of each affected binding.
pub(super) async fn compare(
    access: &Access,
    planned: Bindings,
    affected: Vec<Binding>,
    count: usize,
) -> Vec<VerdictChange> {
    let (tables, deadline) =
        (Arc::new([access.admin.bindings.draft(None), planned]), Instant::now() + COMPARISON_TIMEOUT);
    let mut all = Vec::new();
    for binding in affected {
        let mut change = match timeout_at(deadline, compare_one(access, &tables, &binding, count)).await {
            Ok(Ok(change)) => change,
            failed => {
                let mut change = VerdictChange::default();
                let late = || format!("comparing stopped at the limit of {} s", COMPARISON_TIMEOUT.as_secs());
                change.note = Some(failed.ok().and_then(Result::err).map_or_else(late, |error| error.reason));
                change
            }
        };
        change.name = binding.scope();
        all.push(change);
    }
    all
}

async fn compare_one(
    access: &Access,
    tables: &Arc<[Bindings; 2]>,
    binding: &Binding,
    count: usize,
) -> ApiResult<VerdictChange> {
    let (admin, id) = (&access.admin, binding.id());
    let topics = match &binding.target {
        Target::Topic(topic) => admin.backend().partitions(topic).await?,
        Target::Pattern(_) => matching_topics(admin, &binding.target).await?,
        Target::Group(_) => {
            return Err(ApiError::unsupported("the messages of a RocketMQ group are not compared"));
        }
    };
    let (tables, names, subscription) =
        (Arc::clone(tables), topics.clone(), binding.subscription.clone().unwrap_or_default());
    let chains = blocking(admin, move |_| {
        let pin = |topic: &TopicName| {
            let chain = |table: &Bindings| match &id {
                BindingId::Ordinary(..) => table.chain(topic, &subscription),
                BindingId::Required(name) => {
                    table.required_chain(topic, &table.policy(topic, None).lifting(|other| other != name))
                }
            };
            tables.each_ref().map(|table| chain(table).map(|chain| chain.pin()))
        };
        BTreeMap::from_iter(names.iter().map(|topic| (topic.to_string(), pin(topic))))
    });
    let (chains, mut change) = (chains.await?, VerdictChange::default());
    let reads_consumer = chains
        .values()
        .flatten()
        .flatten()
        .any(|chain| chain.reads().iter().any(weir_types::Field::is_consumer_field));
    let is_partial = matches!(binding.target, Target::Pattern(_)) && topics.len() == MAX_PATTERN_TOPICS;
    let versions = chains.values().flatten().flatten().flat_map(|chain| chain.versions().iter());
    let reader = Reader::new(access).through(versions.map(|version| &version.class));
    let scan = Scan { topics, subscription: binding.subscription.clone(), count, entry: None, reader };
    let mut recent = scan.run(admin, move |worker, batch| differences(worker, &chains, batch)).await?;
    for (is_different, was_accepted) in recent.take() {
        change.messages += 1;
        change.different += u64::from(is_different);
        change.no_longer_accepted += u64::from(is_different && was_accepted);
    }
    let notes = [
        recent.stopped,
        binding
            .required
            .as_ref()
            .map(|_| "for a role that is not exempt, on the topics named here".to_owned()),
        is_partial.then(|| format!("only the first {MAX_PATTERN_TOPICS} matching topics were read")),
        (recent.unreadable > 0)
            .then(|| format!("messages that cannot be decoded were skipped: {}", recent.unreadable)),
        reads_consumer
            .then(|| "a filter reads the consumer or its role, which a comparison does not have".to_owned()),
    ];
    change.note = notes.into_iter().flatten().reduce(|all, next| format!("{all}; {next}"));
    Ok(change)
}

/// Returns for each message whether its verdict or its content changes, and whether it is accepted only now.
fn differences(
    worker: &mut Worker,
    chains: &BTreeMap<String, [Option<Pinned>; 2]>,
    batch: &ReplayBatch,
) -> Result<Vec<Item<(bool, bool)>>, ToolError> {
    let Some([old, new]) = (batch.messages() > 0).then(|| &chains[&batch.location(0).topic]) else {
        return Ok(Vec::new());
    };
    let policies = [old, new].map(|chain| chain.as_ref().map(Pinned::on_failure));
    let ((old, old_changes), (new, new_changes)) =
        (verdicts(worker, old.as_ref(), batch)?, verdicts(worker, new.as_ref(), batch)?);
    let pairs = old.into_iter().zip(new);
    let item = |(row, (old, new)): (u32, (StepVerdict, StepVerdict))| {
        let is_different = discriminant(&old) != discriminant(&new)
            || (old == StepVerdict::Accepted && old_changes.of(row as usize) != new_changes.of(row as usize))
            || (old.failure().is_some() && policies[0] != policies[1]);
        Item { row, bytes: 0, value: (is_different, old == StepVerdict::Accepted && new != old) }
    };
    Ok((0..).zip(pairs).map(item).collect())
}

fn verdicts(
    worker: &mut Worker,
    chain: Option<&Pinned>,
    batch: &ReplayBatch,
) -> Result<(Vec<StepVerdict>, Rewrites), ToolError> {
    let all = |verdict: StepVerdict| {
        Ok(((0..batch.messages()).map(|_| verdict.clone()).collect(), Rewrites::default()))
    };
    match chain {
        None => all(StepVerdict::Accepted),
        Some(chain) if chain.paused().is_some() => all(StepVerdict::Failed(String::new())),
        Some(chain) => {
            let steps = with_view(batch, chain.reads(), |view| worker.evaluate_steps(chain, view))?;
            let verdicts = steps.iter().map(|steps| outcome(steps).cloned().unwrap_or(StepVerdict::Accepted));
            Ok((verdicts.collect(), worker.rewrites()))
        }
    }
}

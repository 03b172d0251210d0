//! Admin routes that try a binding on recent messages without setting it.

pub(crate) mod gateway;
mod warnings;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_filter::{
    Binding, Bindings, Coverage, MessageLocation, Pinned, StepVerdict, Target, Viewable as _, Worker,
};
use weir_inspect::{ReplayBatch, ToolError};
use weir_model::{BindingPreview, FilterPreview, PreviewFailure, VerdictCounts};
use weir_types::{Field, Mode, Rewrite, TopicName};

use self::warnings::{
    Presence, find_properties, properties_read, property_warnings, schema_warnings, verdict_warning,
};
use super::bindings;
use super::extensions::blocking;
use super::ownership::tenant_of;
use super::recent::{Item, Scan, with_view};
use super::required::Reader;
use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, RequestBody};
use crate::http::route_builder::{Api, post};

pub(crate) const DEFAULT_COUNT: usize = 1000;

/// Number of messages that a check evaluates.
const CHECK_COUNT: usize = 100;

/// Time for which a check that already has warnings looks at messages.
const SCAN_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of topics and partitions that are read for a pattern.
pub(crate) const MAX_PATTERN_TOPICS: usize = 100;

/// Maximum number of failure reasons that are reported for one filter.
const MAX_REASONS: usize = 5;

pub(crate) fn routes() -> Api {
    let preview = post(preview, "Evaluate recent messages with a binding, without setting it");
    let check = post(check, "List likely mistakes in a binding, without setting it");
    Api::new()
        .route("/bindings/preview", preview.body::<bindings::BindingRequest>("a binding"))
        .route("/bindings/check", check.body::<bindings::BindingRequest>("a binding"))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PreviewParams {
    count: Option<usize>,
}

async fn preview(
    access: Access,
    QueryParams(PreviewParams { count }): QueryParams<PreviewParams>,
    RequestBody(body): RequestBody,
) -> ApiResult<Json<BindingPreview>> {
    let binding = bindings::read(&access, &body).await?;
    let (scan, chain) = prepare(&access, &binding, count.unwrap_or(DEFAULT_COUNT)).await?;
    let is_partial = matches!(binding.target, Target::Pattern(_)) && scan.topics.len() == MAX_PATTERN_TOPICS;
    if let Some(paused) = chain.paused() {
        return Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, paused.reason.to_string()));
    }
    let (pinned, mut warnings) = (chain.clone(), schema_warnings(&access.admin, &scan.topics, &chain).await?);
    warnings.extend(required_warning(&access, &binding, &scan.topics[0]).await?);
    let mut recent = scan.run(&access.admin, move |worker, batch| evaluate(worker, &pinned, batch)).await?;
    let (evaluated, presence): (Vec<_>, Vec<_>) = recent.take().into_iter().unzip();
    warnings.extend(property_warnings(&chain, &presence));
    if chain.reads().iter().any(Field::is_consumer_field) {
        warnings.push("a filter reads the consumer or its role, which a dry run does not have".to_owned());
    }
    if recent.unreadable > 0 {
        warnings.push(format!("messages that cannot be decoded were skipped: {}", recent.unreadable));
    }
    warnings
        .extend(is_partial.then(|| format!("only the first {MAX_PATTERN_TOPICS} matching topics were read")));
    warnings.extend(recent.stopped);
    for other in bindings::overridden(&access, &binding).await? {
        let classes = Vec::from_iter(other.filters.iter().map(|filter| filter.class.as_str())).join(", ");
        warnings.push(format!(
            "it overrides the binding of {}, so {classes} would not apply here",
            other.scope()
        ));
    }
    warnings.extend(
        access
            .admin
            .backend()
            .binding_warnings(&access.admin, &binding)
            .await
            .unwrap_or_else(|error| vec![error.reason]),
    );
    let filters = binding.filters.iter().enumerate();
    Ok(Json(BindingPreview {
        counts: tally(evaluated.iter().filter_map(Evaluated::outcome)),
        filters: filters.map(|(step, filter)| summarize(filter.class.as_str(), step, &evaluated)).collect(),
        warnings,
    }))
}

async fn check(access: Access, RequestBody(body): RequestBody) -> ApiResult<Json<Vec<String>>> {
    let binding = bindings::read(&access, &body).await?;
    let mut warnings = access.admin.backend().binding_warnings(&access.admin, &binding).await?;
    let prepared = prepare(&access, &binding, CHECK_COUNT).await;
    if let Ok((scan, chain)) = &prepared {
        warnings.extend(schema_warnings(&access.admin, &scan.topics, chain).await?);
    }
    if let Ok((scan, _)) = &prepared {
        warnings.extend(required_warning(&access, &binding, &scan.topics[0]).await?);
    }
    if !binding.except_roles.is_empty() && !access.admin.authenticator.is_enabled() {
        warnings
            .push("authentication is off, so a consumer may have no role, and is then not exempt".to_owned());
    }
    let check = async {
        let (scan, chain) = prepared?;
        let pinned = chain.clone();
        let mut recent =
            scan.run(&access.admin, move |worker, batch| evaluate(worker, &pinned, batch)).await?;
        let (evaluated, presence): (Vec<_>, Vec<_>) = recent.take().into_iter().unzip();
        let mut warnings = property_warnings(&chain, &presence);
        warnings.extend(verdict_warning(&chain, &evaluated));
        ApiResult::Ok(warnings)
    };
    // A slow or failing scan must not hide those warnings.
    let limit = if warnings.is_empty() { Duration::MAX } else { SCAN_TIMEOUT };
    match tokio::time::timeout(limit, check).await {
        Ok(Ok(more)) => warnings.extend(more),
        Ok(Err(error)) if error.status == StatusCode::NOT_FOUND => warnings.push(error.reason),
        Ok(Err(error)) if warnings.is_empty() => return Err(error),
        _ => warnings.push("recent messages could not be checked; a dry run reports the cause".to_owned()),
    }
    Ok(Json(warnings))
}

/// Warns if the caller tries an ordinary binding on originals, which most of its consumers will not get.
async fn required_warning(
    access: &Access,
    binding: &Binding,
    topic: &TopicName,
) -> ApiResult<Option<String>> {
    let (all, own) = (access.admin.bindings.policy(topic, None), access.policy(topic).await?);
    let lifted =
        all.names().find(|name| binding.required.is_none() && own.names().all(|other| other != *name));
    Ok(lifted.map(|name| {
        format!("this check saw the stored messages, but the filters get those that the required binding {name} lets through, with its changes")
    }))
}

/// Validates a binding. A table of its own keeps it away from subscriptions.
pub(crate) async fn own_table(admin: &Shared, binding: Binding) -> ApiResult<Bindings> {
    let table = Bindings::with_shadows(Arc::clone(admin.bindings.shadows()));
    Ok(blocking(admin, move |_| table.put(binding, []).map(|()| table)).await??)
}

/// Validates a binding, and returns the scan of its topics and its configured filters.
async fn prepare(access: &Access, binding: &Binding, count: usize) -> ApiResult<(Scan, Pinned)> {
    let admin = &access.admin;
    let table = own_table(admin, binding.clone()).await?;
    let topics = match &binding.target {
        Target::Topic(topic) => admin.backend().partitions(topic).await?,
        Target::Pattern(_) => matching_topics(admin, &binding.target).await?,
        Target::Group(_) => {
            return Err(ApiError::unsupported(
                "a dry run needs a Pulsar topic or pattern, not a RocketMQ group",
            ));
        }
    };
    let reader = Reader::new(access).through(binding.filters.iter().map(|filter| &filter.class));
    let subscription = binding.subscription.clone();
    let first =
        topics.first().ok_or_else(|| ApiError::not_found("no persistent topic matches the pattern"))?;
    let chain = table.chain_with(
        first,
        subscription.as_deref().unwrap_or_default(),
        &table.policy(first, None),
        None,
    );
    let chain =
        chain.ok_or_else(|| ApiError::conflict(format!("the system topic {first} is never filtered")))?;
    Ok((
        Scan { topics, subscription, count, entry: None, reader },
        blocking(admin, move |_| chain.pin()).await?,
    ))
}

/// Returns the first persistent topics and partitions that a pattern covers.
pub(crate) async fn matching_topics(admin: &Shared, pattern: &Target) -> ApiResult<Vec<TopicName>> {
    let coverage = Arc::new(Coverage::new(pattern.clone(), None)?);
    let mut topics = Vec::new();
    for namespace in admin.backend().namespaces(tenant_of(pattern).as_deref()).await? {
        let (names, coverage) =
            (admin.backend().all_topics(namespace, Mode::Persistent).await?.topics, Arc::clone(&coverage));
        let room = MAX_PATTERN_TOPICS - topics.len();
        let matching = blocking(admin, move |_| {
            let names = names.iter().filter_map(|name| TopicName::new(name).ok());
            names.filter(|topic| coverage.covers(topic, "")).take(room).collect::<Vec<_>>()
        });
        topics.extend(matching.await?);
        if topics.len() == MAX_PATTERN_TOPICS {
            break;
        }
    }
    Ok(topics)
}

/// The verdicts on one message, from each filter that it reached.
struct Evaluated {
    location: MessageLocation,
    steps: Vec<StepVerdict>,
    is_changed: bool,
}

impl Evaluated {
    fn outcome(&self) -> Option<&StepVerdict> {
        outcome(&self.steps)
    }
}

/// Returns the verdict of a chain.
pub(crate) fn outcome(steps: &[StepVerdict]) -> Option<&StepVerdict> {
    steps.iter().rfind(|step| **step != StepVerdict::Accepted).or(steps.last())
}

type Observation = (Evaluated, Vec<Presence>);

fn evaluate(
    worker: &mut Worker,
    chain: &Pinned,
    batch: &ReplayBatch,
) -> Result<Vec<Item<Observation>>, ToolError> {
    let verdicts = with_view(batch, chain.reads(), |view| worker.evaluate_steps(chain, view))?;
    let messages = find_properties(&properties_read(chain), batch)?.into_iter().zip(verdicts);
    let rewrites = worker.rewrites();
    let items = messages.map(|(Item { row, bytes, value }, steps)| Item {
        row,
        bytes: bytes + steps.iter().filter_map(StepVerdict::failure).map(str::len).sum::<usize>(),
        value: (
            Evaluated {
                location: batch.location(row),
                steps,
                is_changed: *rewrites.of(row as usize) != Rewrite::default(),
            },
            value,
        ),
    });
    Ok(items.collect())
}

fn tally<'a>(verdicts: impl Iterator<Item = &'a StepVerdict>) -> VerdictCounts {
    let mut counts = VerdictCounts::default();
    for verdict in verdicts {
        counts.messages += 1;
        match verdict {
            StepVerdict::Accepted => counts.accepted += 1,
            StepVerdict::Rejected => counts.rejected += 1,
            StepVerdict::Rescheduled => counts.rescheduled += 1,
            StepVerdict::Failed(_) => counts.failed += 1,
        }
    }
    counts
}

fn summarize(class: &str, step: usize, messages: &[Evaluated]) -> FilterPreview {
    let mut failures = BTreeMap::new();
    for Evaluated { location: MessageLocation { topic, id, .. }, steps, .. } in messages {
        let Some(reason) = steps.get(step).and_then(StepVerdict::failure) else { continue };
        let new =
            || PreviewFailure { reason: reason.into(), messages: 0, topic: topic.clone(), id: id.clone() };
        failures.entry(reason).or_insert_with(new).messages += 1;
    }
    let mut failures: Vec<_> = failures.into_values().collect();
    failures.sort_by_key(|failure| Reverse(failure.messages));
    failures.truncate(MAX_REASONS);
    let counts = tally(messages.iter().filter_map(|message| message.steps.get(step)));
    FilterPreview { class: class.to_owned(), counts, failures }
}

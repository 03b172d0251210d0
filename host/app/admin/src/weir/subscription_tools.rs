//! weir's own routes for subscriptions. Unlike Pulsar's, they also work on a gateway.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use futures_util::{StreamExt as _, stream};
use schemars::JsonSchema;
use serde::Serialize;
use weir_filter::consumer_filter::{Allowed, PROPERTY};
use weir_filter::control::subscriber;
use weir_inspect::{ConsumerStats, ToolError};
use weir_model::ErrorCode;
use weir_model::SubscriptionSummary;
use weir_model::route::{Expect, NO_REVISION};
use weir_model::routes::{AssignSubscription, DeleteSubscription, ListSubscriptions};
use weir_plan::recovery::last_move;
use weir_types::{Domain, TopicName};

use super::attention::{self, Attention, AttentionKind};
use super::{audit, pause};
use crate::Admin;
use crate::console::chain::ChainView;
use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::expect;
use crate::http::extractors::{NoBody, QueryParams, parse};
use crate::http::warned::Warned;
use crate::pulsar::lookup::combine_results;

/// Number of partitions that one request works on at a time.
pub(super) const CONCURRENT_PARTITIONS: usize = 8;

/// Maximum number of consumers that are listed for one subscription.
const MAX_LISTED_CONSUMERS: usize = 1000;

/// Time allowed for reading the recorded roles. A list must work while the shared state is down.
const ROLES_TIMEOUT: Duration = Duration::from_secs(3);

/// A subscription with its filter chain.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct SubscriptionRow {
    #[serde(flatten)]
    summary: SubscriptionSummary,
    /// Messages in quarantine. Null on a gateway.
    quarantined: Option<u64>,
    chain: Option<ChainView>,
    /// The first consumers.
    connected: Vec<Connected>,
}

impl Answers<Vec<SubscriptionSummary>> for Json<Vec<SubscriptionRow>> {}

/// A consumer of one partition.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
struct Connected {
    name: String,
    /// Behind a gateway, the address that the broker sees.
    address: String,
    client_version: String,
    connected_since: String,
    unacknowledged: u64,
    partition: Option<u32>,
}

impl Connected {
    fn from_stats(stats: ConsumerStats, topic: &TopicName) -> Self {
        Self {
            name: stats.name,
            address: stats.address.unwrap_or_default().trim_start_matches('/').to_owned(),
            client_version: stats.client_version.unwrap_or_default(),
            connected_since: stats.connected_since.unwrap_or_default(),
            unacknowledged: stats.unacknowledged,
            partition: topic.partition(),
        }
    }
}

pub(super) async fn list(
    QueryParams(route): QueryParams<ListSubscriptions>,
    access: Access,
) -> ApiResult<Json<Vec<SubscriptionRow>>> {
    let (admin, topic) = (&access.admin, parse("topic", &route.topic)?);
    let partitions = admin.backend().partitions(&topic).await.map_err(|error| match error {
        ToolError::Cluster(reason) => ToolError::Cluster(format!(
            "{reason}; `weir gateway status` shows pauses and refused consumers without the cluster"
        )),
        other => other,
    })?;
    let mut all = summaries(admin, &partitions).await?;
    if let Some(name) = route.subscription {
        let mut row = all.remove(&name).ok_or_else(|| ToolError::SubscriptionNotFound(name.clone()))?;
        row.summary.revision = Some(last_move(&admin.instance(), &topic, &name).await?.to_string());
        all = BTreeMap::from([(name, row)]);
    }
    let (mut roles, base) =
        (recorded_roles(admin, &partitions, Vec::from_iter(all.keys().cloned())).await, topic.base());
    let is_listed = |item: &Attention| {
        item.kind != AttentionKind::Quarantine && item.topic.as_deref() == Some(base.as_str())
    };
    for item in attention::find(&access, is_listed).await?.1 {
        let Some(row) = item.subscription.as_ref().and_then(|name| all.get_mut(name)) else { continue };
        if item.kind == AttentionKind::Paused && topic.partition().is_none() && row.summary.paused.is_none() {
            row.summary.paused = Some(item.reason_on(admin));
            row.summary.paused_code = item.code;
        }
        row.summary.attention.push(item.try_into()?);
    }
    for (name, row) in &mut all {
        row.summary.role = roles.remove(name);
        row.summary.paused.iter_mut().for_each(|reason| access.screen_pause(row.summary.paused_code, reason));
        let role = row.summary.role.as_deref();
        row.summary.exempt_from =
            admin.bindings.policy(&topic, role).exemptions().map(ToString::to_string).collect();
        let Some(activity) = admin.bindings.activity_for(&topic, name, role) else { continue };
        let required = activity.filters.iter().take(activity.required.len());
        let bound = required.chain(activity.binding.iter().flat_map(|binding| &binding.filters));
        row.summary.filters = bound.map(|filter| filter.class.to_string()).collect();
        row.chain = Some(ChainView::new(&access, activity));
    }
    Ok(Json(all.into_values().collect()))
}

/// Returns the role that each subscription serves, as far as that can be read in time.
async fn recorded_roles(
    admin: &Admin,
    partitions: &[TopicName],
    names: Vec<String>,
) -> BTreeMap<String, String> {
    let Some(topic) = partitions.first() else { return BTreeMap::new() };
    let requests = Vec::from_iter(names.iter().map(|name| admin.backend().roles(topic, name, true)));
    let responses = stream::iter(requests).buffered(CONCURRENT_PARTITIONS);
    let responses: Vec<_> = responses.take_until(tokio::time::sleep(ROLES_TIMEOUT)).collect().await;
    let policy = admin.bindings.policy(topic, None);
    let recorded =
        names.iter().zip(responses).filter_map(|(name, roles)| Some((name, roles.ok()?.recorded?)));
    recorded
        .map(|(name, record)| (name.clone(), policy.owner(&record).unwrap_or_default().to_owned()))
        .collect()
}

/// Adds up the statistics of each subscription.
async fn summaries(admin: &Admin, partitions: &[TopicName]) -> ApiResult<BTreeMap<String, SubscriptionRow>> {
    let mut all = BTreeMap::<String, SubscriptionRow>::new();
    let requests: Vec<_> = partitions.iter().map(|partition| admin.backend().stats(partition)).collect();
    let mut responses = stream::iter(requests).buffered(CONCURRENT_PARTITIONS).enumerate();
    while let Some((index, response)) = responses.next().await {
        let stats = match response {
            // Pulsar may create a partition only when it is first used.
            Err(ToolError::TopicNotFound(_)) if partitions.len() > 1 => continue,
            stats => stats?,
        };
        for (name, mut stats) in stats.subscriptions {
            let SubscriptionRow { summary, quarantined, connected, .. } =
                all.entry(name.clone()).or_default();
            if admin.options.consumer_filters != Allowed::Off
                && let Some(filter) =
                    stats.stated_properties().find_map(|properties| properties.get(PROPERTY))
            {
                summary.consumer_filter = Some(filter.clone());
            }
            *quarantined = stats.quarantined.map(|count| count + quarantined.unwrap_or(0));
            summary.name = name;
            summary.backlog += stats.backlog;
            summary.consumers = summary.consumers.max(stats.consumers.len() as u64);
            summary.properties.append(&mut stats.properties);
            if let Some(kind) = stats.kind.filter(|kind| !["", "None"].contains(&kind.as_str())) {
                summary.kind = kind;
            }
            if let Some(pause) = stats.paused {
                summary.paused = Some(pause.reason);
                summary.paused_code = Some(pause.code);
            }
            let consumers = stats.consumers.into_iter().take(MAX_LISTED_CONSUMERS - connected.len());
            connected.extend(consumers.map(|consumer| Connected::from_stats(consumer, &partitions[index])));
        }
    }
    Ok(all)
}

/// Refuses a change if the subscription has been rewound or recovered since the caller has seen it.
pub(super) async fn check_expected(
    admin: &Admin,
    expect: &Expect,
    topic: &TopicName,
    name: &str,
) -> ApiResult<()> {
    if expect.is_none() {
        return Ok(());
    }
    let revision = last_move(&admin.instance(), topic, name).await?.to_string();
    expect::check(expect, format!("the position of the subscription {name}"), &revision)
}

pub(super) async fn find(
    admin: &Admin,
    partitions: &[TopicName],
    name: &str,
) -> ApiResult<SubscriptionSummary> {
    let found = summaries(admin, partitions).await?.remove(name).map(|row| row.summary);
    found.ok_or_else(|| ToolError::SubscriptionNotFound(name.to_owned()).into())
}

pub(super) async fn delete(
    QueryParams(DeleteSubscription { topic, subscription, force, expect }): QueryParams<DeleteSubscription>,
    access: Access,

    _: NoBody,
) -> ApiResult<Warned<StatusCode>> {
    let (admin, topic) = (&access.admin, parse("topic", &topic)?);
    check_expected(admin, &expect, &topic, &subscription).await?;
    let partitions = admin.backend().partitions(&topic).await?;
    // Checked first, so that a refusal leaves the subscription on all partitions.
    if find(admin, &partitions, &subscription).await?.consumers > 0 && !force {
        let reason =
            format!("subscription {subscription} has connected consumers; stop them, or force the deletion");
        return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, reason).with_code(ErrorCode::NeedsForce));
    }
    let changes =
        partitions.iter().map(|it| admin.backend().delete_subscription(it, &subscription, force)).collect();
    let detail = format!("subscription {subscription:?}");
    let status = apply(&access, "subscription.delete", &topic, detail, changes).await?;
    admin.bindings.forget(&topic, &subscription);
    // The other partitions still have the subscription, and so keep its pause.
    if topic.partition().is_some() {
        return Ok(Warned(status, None));
    }
    Ok(Warned(status, pause::end_after_deletion(&access, subscriber(&topic, &subscription)).await?))
}

pub(super) async fn assign(
    QueryParams(AssignSubscription { topic, subscription, role, expect }): QueryParams<AssignSubscription>,
    access: Access,

    _: NoBody,
) -> ApiResult<StatusCode> {
    let (admin, topic) = (&access.admin, parse::<TopicName>("topic", &topic)?);
    let partitions = admin.backend().partitions(&topic.base()).await?;
    if let Some(first) = partitions.first().filter(|_| expect.is_some()) {
        let record = admin.backend().roles(first, &subscription, true).await?.recorded;
        let policy = admin.bindings.policy(first, None);
        let served = record.as_ref().map_or(NO_REVISION, |it| policy.owner(it).unwrap_or_default());
        expect::check(&expect, format!("the role of the subscription {subscription}"), served)?;
    }
    let consumers = match find(admin, &partitions, &subscription).await {
        // Such a subscription exists only while it has consumers.
        Err(error) if error.status == StatusCode::NOT_FOUND && topic.domain() == Domain::NonPersistent => 0,
        found => found?.consumers,
    };
    // They would go on rejecting messages for the previous role. The first exemption closes them anyway.
    if consumers > 0 && admin.bindings.policy(&topic, None).depends_on_role() {
        return Err(ApiError::new(
            StatusCode::PRECONDITION_FAILED,
            format!("subscription {subscription} has connected consumers; stop them first"),
        ));
    }
    let changes = partitions.iter().map(|it| admin.backend().assign_role(it, &subscription, &role)).collect();
    apply(
        &access,
        "subscription.assign",
        &topic,
        format!("subscription {subscription:?}, role {role:?}"),
        changes,
    )
    .await
    .inspect(|_| admin.bindings.refusals().forget(&topic, &subscription))
}

/// Runs a change for each partition, and audits it if any partition has changed.
pub(super) async fn apply(
    access: &Access,
    action: &str,
    topic: &TopicName,
    detail: String,
    changes: Vec<impl Future<Output = Result<(), ToolError>>>,
) -> ApiResult<StatusCode> {
    let announced = access.announce(action, audit::of_topic(topic, detail)).await?;
    let results: Vec<_> = stream::iter(changes).buffered(CONCURRENT_PARTITIONS).collect().await;
    announced.finish(results.iter().any(Result::is_ok)).await;
    combine_results(results, |error| matches!(error, ToolError::SubscriptionNotFound(_)))
}

//! The routes that move a subscription: a full rewind, and the recovery of its missed messages.

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::time::SystemTime;

use axum::Json;
use axum::http::StatusCode;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use weir_inspect::{Start, ToolError};
use weir_model::routes::{RecoverSubscription, RewindSubscription};
use weir_model::{ErrorCode, Recovery, Rewind, timestamp};
use weir_plan::Instance;
use weir_plan::recovery::{
    MissedSince, RewindCheck, RewindRecord, check_full_rewind, describe_missing, publish_time, record_move,
    recover_by_hand,
};
use weir_types::{Domain, MessagePosition, Position, SeekTo, TopicName};

use super::quarantine::MessageId;
use super::recovery::screen;
use super::subscription_tools::{CONCURRENT_PARTITIONS, apply, check_expected, find};
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{self, NoBody, QueryParams};
use crate::http::warned::Warned;

/// Number of partitions that a warning describes.
const MAX_DESCRIBED: usize = 4;

pub(super) async fn recover(
    QueryParams(params): QueryParams<RecoverSubscription>,
    access: Access,

    _: NoBody,
) -> ApiResult<Json<Recovery>> {
    let RecoverSubscription { topic, subscription, since, position, ignore_quota, expect } = params;
    let topic: TopicName = extractors::parse("topic", &topic)?;
    check_expected(&access.admin, &expect, &topic, &subscription).await?;
    if topic.domain() != Domain::Persistent {
        return Err(ApiError::conflict(format!("{topic} is non-persistent and stores no messages")));
    }
    if since > timestamp(SystemTime::now()) {
        return Err(ApiError::bad_request(
            "the time is in the future; give it in UTC, or as an age such as 15m",
        ));
    }
    let all = access.admin.backend().partitions(&topic).await?;
    find(&access.admin, &all, &subscription).await?;
    let start = |to| match to {
        SeekTo::Latest => Err(ApiError::bad_request("a recovery cannot start at latest")),
        SeekTo::Earliest => Ok(Start::Since(0)),
        SeekTo::PublishTime(time) => Ok(Start::Since(time)),
        SeekTo::Position(position) | SeekTo::Message(MessagePosition { position, .. }) => {
            Ok(Start::At(position))
        }
    };
    let mut starts = BTreeMap::new();
    if let Some(position) = position {
        for (partition, to) in parse(&topic, all, &position)? {
            starts.insert(partition, start(to)?);
        }
    }
    access.peer.activity.enter("finding the messages that the subscription has missed");
    let missed = MissedSince { topic, subscription, time: since, starts, ignores_quota: ignore_quota };
    let mut recovery = recover_by_hand(&access.requester(), &missed).await?;
    screen(&access, &mut recovery);
    Ok(Json(recovery))
}

pub(super) async fn rewind(
    QueryParams(params): QueryParams<RewindSubscription>,
    access: Access,

    _: NoBody,
) -> ApiResult<Warned<StatusCode>> {
    let RewindSubscription { topic, subscription, position, expect, .. } = &params;
    let (admin, instance, topic) =
        (&access.admin, access.admin.instance(), &extractors::parse("topic", topic)?);
    check_expected(admin, expect, topic, subscription).await?;
    let moves = parse(topic, admin.backend().partitions(topic).await?, position)?;
    let partitions = Vec::from_iter(moves.keys().cloned());
    find(admin, &partitions, subscription).await?;
    let checks =
        Vec::from_iter(moves.iter().map(|(partition, to)| check(&instance, &params, partition, *to).boxed()));
    let missing: Vec<_> = stream::iter(checks).buffered(CONCURRENT_PARTITIONS).try_collect().await?;
    let mut warnings = check_full_rewind(&instance, subscription, &moves, params.ignore_quota).await?;
    for moved in if position.contains(':') { &partitions[..] } else { from_ref(topic) } {
        admin.bindings.end_recovery(moved, subscription).await.map_err(ToolError::Cluster)?;
    }
    let record = RewindRecord::of_full_rewind(&instance, subscription, &moves).await?;
    let verification = match params.verify {
        true => Some(RewindCheck::begin(&instance, &partitions, subscription).await?),
        false => None,
    };
    let changes =
        moves.iter().map(|(partition, to)| admin.backend().seek(partition, subscription, *to)).collect();
    let detail = format!("subscription {subscription:?}, to {position}");
    let status = apply(&access, "subscription.rewind", topic, detail, changes).await?;
    record.finish(&instance).await;
    record_move(&instance, topic, subscription).await;
    if let Some(verification) = verification
        && let Some(left) = verification.finish(&instance).await?
    {
        return Err(ApiError::new(
            StatusCode::PRECONDITION_FAILED,
            format!("the subscription was moved, but {left}"),
        ));
    }

    // Pulsar does not tell whether it has deleted earlier ledgers, so only a topic without any message is worth a warning.
    let is_unknown = position == Rewind::EARLIEST && instance.cluster.gateway().is_some();
    if !is_unknown || missing.iter().flatten().all(|it| !it.has_messages) {
        let mut missing = Vec::from_iter(missing.into_iter().flatten().map(|it| it.text));
        if missing.len() > MAX_DESCRIBED {
            let more = missing.split_off(MAX_DESCRIBED).len();
            missing.push(format!("Further partitions that may lack messages: {more}"));
        }
        warnings.extend(missing);
    }
    Ok(Warned(status, (!warnings.is_empty()).then(|| warnings.join(". "))))
}

/// Returns where each partition moves.
fn parse(
    topic: &TopicName,
    partitions: Vec<TopicName>,
    position: &str,
) -> ApiResult<BTreeMap<TopicName, SeekTo>> {
    let to = match (position, position.parse()) {
        ("earliest", _) => SeekTo::Earliest,
        ("latest", _) => SeekTo::Latest,
        (_, Ok(millis)) if millis > timestamp(SystemTime::now()) => {
            return Err(ApiError::bad_request("the time is in the future; use latest to skip the backlog"));
        }
        (_, Ok(millis)) => SeekTo::PublishTime(millis),
        (ids, Err(_)) => return parse_ids(topic, &partitions, ids),
    };
    Ok(partitions.into_iter().map(|partition| (partition, to)).collect())
}

fn parse_ids(
    topic: &TopicName,
    partitions: &[TopicName],
    ids: &str,
) -> ApiResult<BTreeMap<TopicName, SeekTo>> {
    let mut moves = BTreeMap::new();
    for id in ids.split(',') {
        let id: MessageId = id.parse().map_err(|reason| {
            ApiError::bad_request(format!("{reason}, or else earliest, latest or milliseconds since 1970"))
        })?;
        let (partition, position) = (id.topic_in_cluster(topic)?, id.position);
        if !partitions.contains(&partition) {
            return Err(ApiError::bad_request(format!(
                "message id {id} does not name a partition of {topic}"
            )));
        }
        let to = id
            .index
            .map_or(SeekTo::Position(position), |index| SeekTo::Message(MessagePosition { position, index }));
        if moves.insert(partition, to).is_some() {
            return Err(ApiError::bad_request(format!(
                "message id {id} is the second one for its partition"
            )));
        }
    }
    Ok(moves)
}

/// Which of the requested messages a partition may no longer store.
struct Gap {
    text: String,
    has_messages: bool,
}

/// Refuses a move that would skip messages. Returns which of the requested ones may no longer be stored.
async fn check(
    instance: &Instance,
    params: &RewindSubscription,
    partition: &TopicName,
    to: SeekTo,
) -> ApiResult<Option<Gap>> {
    let positions = match instance.cluster.positions(partition, from_ref(&params.subscription)).await {
        // Pulsar may create a partition only when it is first used.
        Err(ToolError::TopicNotFound(_)) => return Ok(None),
        positions => positions?,
    };
    let backlog = positions.backlogs.get(&params.subscription).and_then(|start| positions.first_from(*start));
    let protected = backlog.filter(|_| !params.force);
    let skips = || {
        ApiError::conflict(format!(
            "this would skip unacknowledged messages of {partition}; choose an earlier position, or force the move"
        )).with_code(ErrorCode::NeedsForce)
    };
    let check_id = |position: Position, index: Option<u32>| {
        let id = MessageId { position, partition: partition.partition(), index };
        // Seeking to a mistyped id could skip the whole backlog.
        if positions.first_from(position) != Some(position) {
            let advice = if position < positions.floor {
                "; if retention has deleted it, rewind to earliest for the rest"
            } else {
                ""
            };
            return Err(ApiError::not_found(format!("topic {partition} stores no message {id}{advice}"))
                .with_code(ErrorCode::MissingMessage));
        }
        if protected.is_some_and(|first| (first, 0) < (position, index.unwrap_or(0))) {
            Err(skips())
        } else {
            Ok(None)
        }
    };
    let since = match to {
        SeekTo::Position(position) => return check_id(position, None),
        SeekTo::Message(MessagePosition { position, index }) => return check_id(position, Some(index)),
        SeekTo::Latest => return Ok(None),
        SeekTo::Earliest => 0,
        SeekTo::PublishTime(time) => time,
    };
    if let Some(first) = protected.filter(|_| since > 0)
        && publish_time(instance, partition, first).await?.is_some_and(|published| published < since)
    {
        return Err(skips());
    }
    let oldest = positions.first_from(Position::MIN);
    let published = match oldest {
        _ if positions.floor == Position::MIN => return Ok(None),
        // The warning can name the entry instead.
        Some(entry) => publish_time(instance, partition, entry).await.unwrap_or_default(),
        None => None,
    };
    Ok(published.is_none_or(|published| published > since).then(|| Gap {
        text: describe_missing(partition, oldest, published),
        has_messages: oldest.is_some(),
    }))
}

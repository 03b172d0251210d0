//! What moving a cursor back can do to a Pulsar cluster. The embedded broker has neither hazard.
//!
//! The rewound backlog can exceed a quota, at which the broker stops the topic's producers or evicts messages. And a broker
//! sends a Shared subscription nothing from a chunk on whose first chunk it has not read.

use std::collections::{BTreeMap, HashSet};
use std::time::SystemTime;

use weir_filter::Worker;
use weir_inspect::{Replay, Start, ToolError};
use weir_model::timestamp;
use weir_pulsar_gateway::{BacklogQuotas, Gateway};
use weir_types::{Position, SeekTo, TopicName};

use super::search::positions;
use super::stored::publish_time;
use crate::context::Instance;
use crate::error::{ErrorKind, PlanError, PlanResult};

const OVERRIDE: &str = "or accept that with --ignore-quota (ignore-quota=true)";

/// How much a full rewind reads to find a chunk without its first one.
const MAX_CHECKED_ENTRIES: usize = 100;
const MAX_CHECKED_BYTES: usize = 16 << 20;

/// Refuses to move a subscription to `starts` unless its backlogs are known to stay within the quotas.
pub(super) async fn check_quotas(
    instance: &Instance,
    name: &str,
    starts: &BTreeMap<TopicName, Position>,
) -> PlanResult<()> {
    let (Some(gateway), Some(topic)) = (instance.cluster.gateway(), starts.keys().next()) else {
        return Ok(());
    };
    let Some(quotas) = gateway.backlog_quotas(topic).await? else {
        return Err(PlanError::conflict(format!(
            "the gateway may not read the backlog quota of {}, and a rewind beyond one stops the producers or loses messages; \
             make its role an admin of the tenant, {OVERRIDE}",
            topic.base()
        )));
    };
    for (partition, start) in starts {
        check_quota(instance, gateway, &quotas, (partition, name), *start).await?;
    }
    Ok(())
}

async fn check_quota(
    instance: &Instance,
    gateway: &Gateway,
    quotas: &BacklogQuotas,
    (partition, name): (&TopicName, &str),
    start: Position,
) -> PlanResult<()> {
    if quotas.size.is_none() && quotas.age.is_none() {
        return Ok(());
    }
    let now = positions(instance, partition, name).await?;
    let Some(start) = now.first_from(start).filter(|start| *start < now.backlogs[name]) else {
        return Ok(());
    };
    let refusal = |excess: String, evicts: bool| {
        let effect =
            if evicts { "evict the messages before they arrive" } else { "stop the topic's producers" };
        PlanError::conflict(format!(
            "the backlog of {partition} would {excess}, so the broker would {effect}; raise the backlog quota, {OVERRIDE}"
        ))
    };
    if let Some(quota) = quotas.size
        && let bytes = gateway.bytes_from(partition, start).await?
        && bytes >= quota.limit
    {
        return Err(refusal(format!("have {bytes} bytes, and its quota is {}", quota.limit), quota.evicts));
    }
    if let Some(quota) = quotas.age
        && let Some(published) = publish_time(instance, partition, start).await?
        && let seconds = timestamp(SystemTime::now()).saturating_sub(published) / 1000
        && seconds >= quota.limit
    {
        return Err(refusal(format!("be {seconds} s old, and its quota is {} s", quota.limit), quota.evicts));
    }
    Ok(())
}

pub(super) fn describe_open_chunks(partition: &TopicName) -> String {
    format!(
        "the rewind starts between the chunks of a message in {partition}, where Pulsar stops a Shared subscription; if no \
         messages arrive, rewind to an earlier position"
    )
}

/// Checks a full rewind, and returns its warnings.
///
/// # Errors
/// Fails if a backlog would exceed a quota, or the cluster cannot be read.
pub async fn check_full_rewind(
    instance: &Instance,
    name: &str,
    moves: &BTreeMap<TopicName, SeekTo>,
    ignores_quota: bool,
) -> PlanResult<Vec<String>> {
    let (Some(gateway), Some(topic)) = (instance.cluster.gateway(), moves.keys().next()) else {
        return Ok(Vec::new());
    };
    // Moving a cursor takes fewer rights than reading the quotas.
    let quotas = if ignores_quota { None } else { gateway.backlog_quotas(topic).await? };
    let mut warnings = Vec::new();
    for (partition, to) in moves {
        let start = match *to {
            SeekTo::Latest => continue,
            SeekTo::Earliest => Some(Position::MIN),
            SeekTo::Position(position) => {
                read_start(instance, partition, Start::At(position), &mut warnings).await
            }
            SeekTo::Message(message) => {
                read_start(instance, partition, Start::At(message.position), &mut warnings).await
            }
            SeekTo::PublishTime(time) => {
                read_start(instance, partition, Start::Since(time), &mut warnings).await
            }
        };
        if let Some((quotas, start)) = quotas.as_ref().zip(start) {
            match check_quota(instance, gateway, quotas, (partition, name), start).await {
                // Pulsar may create a partition only when it is first used.
                Err(error) if error.kind == ErrorKind::NotFound => {}
                checked => checked?,
            }
        }
    }
    warnings.truncate(1);
    Ok(warnings)
}

/// Returns the first entry of a rewind, if there is one, and warns if a chunked message is open there.
async fn read_start(
    instance: &Instance,
    partition: &TopicName,
    start: Start,
    warnings: &mut Vec<String>,
) -> Option<Position> {
    let read = async {
        let replay = instance.cluster.replay(partition, None, start).await?;
        Ok::<_, PlanError>(instance.blocking(move |_| scan_start(replay)).await??)
    };
    match (read.await, start) {
        (Ok((first, has_orphan)), _) => {
            warnings.extend(has_orphan.then(|| describe_open_chunks(partition)));
            first
        }
        (Err(_unreadable), Start::At(position)) => Some(position),
        // The quota is then checked for all stored messages.
        (Err(_unreadable), Start::Since(_)) => Some(Position::MIN),
    }
}

/// Returns the first entry, and whether a chunk soon after it lacks its first chunk.
fn scan_start(mut replay: Replay) -> Result<(Option<Position>, bool), ToolError> {
    let (mut first, mut begun, mut worker) = (None, HashSet::new(), Worker::default());
    let (mut count, mut bytes) = (0, 0);
    while count < MAX_CHECKED_ENTRIES && bytes < MAX_CHECKED_BYTES {
        let entries = replay.scan(&mut worker, None, |_| false)?;
        if entries.is_empty() {
            break;
        }
        for entry in entries {
            first = first.or(Some(entry.position));
            count += 1;
            bytes += entry.bytes;
            if entry.chunk.is_some_and(|chunk| begun.insert(chunk.message) && !chunk.is_first) {
                return Ok((first, true));
            }
        }
    }
    Ok((first, false))
}

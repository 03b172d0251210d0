//! The return of a gateway's quarantined messages to their own subscription.

use std::collections::BTreeSet;
use std::time::Instant;

use axum::http::StatusCode;
use weir_inspect::ToolError;
use weir_model::QuarantineChanged;
use weir_plan::recovery::RewindCheck;
use weir_pulsar_gateway::Origin;
use weir_types::{Domain, TopicName};

use super::search::{self, Quarantined, SEARCH_TIMEOUT, Wanted};
use super::start::{SETTLE_INTERVAL, SETTLE_TIMEOUT, start};
use crate::Admin;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::weir::subscription_tools::find;

const COPIES: &str = "publish the copies to another topic with --to TOPIC (to=TOPIC)";
const IN_USE: &str = "a consumer holds the rest of their batch; release them when it has acknowledged that";

/// Starts a recovery of one quarantined message of a topic or partition, or of all. Their dead letters stay until it ends.
pub(crate) async fn release(
    access: &Access,
    topic: TopicName,
    name: String,
    message: Option<Origin>,
) -> ApiResult<QuarantineChanged> {
    // In its own task, so that a caller which disconnects leaves no subscription held.
    tokio::spawn(run(access.clone(), topic, name, message)).await.map_err(ApiError::internal)?
}

async fn run(
    access: Access,
    topic: TopicName,
    name: String,
    message: Option<Origin>,
) -> ApiResult<QuarantineChanged> {
    let (admin, instance) = (&access.admin, access.admin.instance());
    if topic.domain() != Domain::Persistent {
        return Err(ApiError::conflict(format!(
            "{topic} is non-persistent and stores no messages; {COPIES}"
        )));
    }
    admin.refresh().await?;
    let partitions = admin.backend().partitions(&topic).await?;
    let has_consumers = find(admin, &partitions, &name).await?.consumers > 0;
    let mut selected = search::quarantined(admin, &topic, &name).await?;
    if let Some((position, index)) = message {
        selected.retain(|it| {
            it.origin.0 == position && it.origin.1.zip(index).is_none_or(|(own, wanted)| own == wanted)
        });
    }
    if selected.is_empty() {
        let reason =
            format!("that message is not quarantined for subscription {name}, or is already being released");
        return message
            .map_or(Ok(QuarantineChanged::default()), |_| Err(ToolError::NotQuarantined(reason).into()));
    }
    if has_consumers
        && RewindCheck::begin(&instance, &partitions, &name).await?.finish(&instance).await?.is_some()
    {
        return Err(ApiError::new(
            StatusCode::PRECONDITION_FAILED,
            "its consumers may acknowledge cumulatively, and would then drop these messages as duplicates; stop them, \
             release the messages, and start them again",
        ));
    }
    let count = |all: &mut dyn Iterator<Item = &Quarantined>| {
        BTreeSet::from_iter(all.map(|it| (it.partition.clone(), it.origin))).len() as u64
    };
    let (wanted, deadline) = (count(&mut selected.iter()), Instant::now() + SEARCH_TIMEOUT);
    if let Some(gateway) = admin.backend().gateway() {
        for partition in BTreeSet::from_iter(selected.iter().map(|it| &it.partition)) {
            if let Some(risk) = gateway.eviction_risk(partition).await? {
                return Err(ApiError::conflict(format!("{risk}; raise the quota, or {COPIES}")));
            }
        }
    }
    if has_consumers {
        remove_those_in_use(admin, &name, &mut selected).await?;
    }
    if selected.is_empty() {
        return Err(ApiError::conflict(format!("released no message: {IN_USE}")));
    }
    let searched = count(&mut selected.iter());
    let found = search::search(&access, topic.base(), name, Wanted::Release(selected), deadline).await?;
    let stored = found.quarantined.clone();
    let started =
        start(&access, vec![found], false).await.pop().expect("one result for each subscription")?;
    let is_released =
        |it: &&Quarantined| it.letter.and_then(|letter| started.letters.has_whole(letter)) == Some(true);
    let messages = count(&mut stored.iter().filter(is_released));
    let cause = match started.risk {
        _ if messages == wanted => return Ok(QuarantineChanged { messages, warnings: Vec::new() }),
        Some(risk) => risk,
        None if count(&mut stored.iter()) < searched => format!("the topic no longer stores them; {COPIES}"),
        None => IN_USE.to_owned(),
    };
    Err(ApiError::conflict(format!(
        "released {messages} of {wanted} messages; the rest stay in quarantine: {cause}"
    )))
}

/// Removes the messages whose batch stays unacknowledged. A consumer that holds the rest of it would acknowledge all of it.
async fn remove_those_in_use(admin: &Admin, name: &String, selected: &mut Vec<Quarantined>) -> ApiResult<()> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    for partition in BTreeSet::from_iter(selected.iter().map(|it| it.partition.clone())) {
        loop {
            let now = search::positions(admin, &partition, name).await?;
            let is_free = |it: &Quarantined| {
                it.partition != partition || now.acknowledged[name].has_whole(it.origin.0) == Some(true)
            };
            if selected.iter().all(is_free) || Instant::now() >= deadline {
                selected.retain(is_free);
                break;
            }
            tokio::time::sleep(SETTLE_INTERVAL).await;
        }
    }
    Ok(())
}

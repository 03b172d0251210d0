//! The topics that weir's own routes work on: those of the cluster behind a gateway, or else of the embedded broker.
//!
//! Except where noted, a topic is a non-partitioned topic or one partition.

use serde_json::{Value, json};
use weir_broker::{BrokerError, Replay, SeekTo};
use weir_pulsar::gateway::Start;
use weir_store::Position;
use weir_types::{Mode, NamespaceName, TopicName};

use super::Admin;
use super::errors::ApiResult;
use super::lookup::partition_names;

/// Returns the namespaces of a tenant, or of all tenants.
pub(super) async fn namespaces(
    admin: &Admin,
    tenant: Option<&str>,
) -> Result<Vec<NamespaceName>, BrokerError> {
    if let Some(gateway) = &admin.gateway {
        return gateway.namespaces(tenant).await;
    }
    let mut namespaces = Vec::new();
    for name in admin.broker.tenants().iter().filter(|name| tenant.is_none_or(|tenant| tenant == *name)) {
        namespaces.extend(admin.broker.namespaces(name)?);
    }
    Ok(namespaces)
}

/// Returns the persistent topics of a namespace, without asking the lister.
pub(super) async fn topics(admin: &Admin, namespace: NamespaceName) -> ApiResult<weir_listing::Names> {
    Ok(match &admin.gateway {
        Some(gateway) => gateway.all_topics(namespace, Mode::Persistent).await?.topics,
        None => admin.listing.all(namespace, Mode::Persistent).await?.topics,
    })
}

/// Returns the partitions of a partitioned topic, or else the name itself, which need not exist.
pub(super) async fn partitions(admin: &Admin, topic: &TopicName) -> Result<Vec<TopicName>, BrokerError> {
    let partitions = match &admin.gateway {
        Some(gateway) => gateway.partitions(topic).await?,
        None => admin.broker.partitions(topic, false)?,
    };
    Ok(partition_names(topic, partitions))
}

/// Returns the statistics in Pulsar's format.
pub(super) async fn stats(admin: &Admin, topic: &TopicName) -> Result<Value, BrokerError> {
    match &admin.gateway {
        Some(gateway) => gateway.stats(topic).await,
        None => Ok(json!(admin.broker.topic(topic, false).await?.stats().await?)),
    }
}

/// Returns the position after the last entry of each ledger, oldest first.
pub(super) async fn ledger_ends(admin: &Admin, topic: &TopicName) -> Result<Vec<Position>, BrokerError> {
    match &admin.gateway {
        Some(gateway) => gateway.ledger_ends(topic).await,
        None => admin.broker.topic(topic, false).await?.ledger_ends().await,
    }
}

/// Opens the stored messages. Filters see `subscription` and its properties.
pub(super) async fn replay(
    admin: &Admin,
    topic: &TopicName,
    subscription: Option<&str>,
    start: Start,
) -> Result<Replay, BrokerError> {
    let from = match (&admin.gateway, start) {
        (Some(gateway), _) => return gateway.replay(topic, subscription, start).await,
        (None, Start::At(position)) => SeekTo::Position(position),
        (None, Start::Since(millis)) => SeekTo::PublishTime(millis),
    };
    admin.broker.topic(topic, false).await?.replay(subscription.map(str::to_owned), from).await
}

/// Returns the first stored entry that a subscription has not acknowledged, if there is one.
pub(super) async fn first_unacknowledged(
    admin: &Admin,
    topic: &TopicName,
    subscription: &str,
) -> Result<Option<Position>, BrokerError> {
    let Some(gateway) = &admin.gateway else {
        return match admin.broker.topic(topic, false).await?.peek(subscription, 1).await {
            Err(BrokerError::MessageNotFound(_) | BrokerError::SubscriptionNotFound(_)) => Ok(None),
            entry => Ok(Some(entry?.0)),
        };
    };
    let Some(start) = gateway.backlog_start(topic, subscription).await? else { return Ok(None) };
    let end = gateway.ledger_ends(topic).await?.into_iter().find(|end| end.entry > 0 && *end > start);
    Ok(end.map(|end| start.max(Position { entry: 0, ..end })))
}

pub(super) async fn seek(
    admin: &Admin,
    topic: &TopicName,
    subscription: &str,
    to: SeekTo,
) -> Result<(), BrokerError> {
    match &admin.gateway {
        Some(gateway) => gateway.seek(topic, subscription, to).await,
        None => admin.broker.topic(topic, false).await?.seek(subscription, to).await,
    }
}

pub(super) async fn delete_subscription(
    admin: &Admin,
    topic: &TopicName,
    subscription: &str,
    force: bool,
) -> Result<(), BrokerError> {
    match &admin.gateway {
        Some(gateway) => gateway.delete_subscription(topic, subscription, force).await,
        None => admin.broker.topic(topic, false).await?.delete_subscription(subscription, force).await,
    }
}

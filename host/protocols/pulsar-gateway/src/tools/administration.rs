//! The cluster's topics and subscriptions for the operator's tools, through its admin API.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::Deserialize;
use serde_json::json;
use weir_inspect::{Positions, ToolError, TopicStats};
use weir_types::{MessagePosition, NamespaceName, Position, SeekTo, TopicName};

use super::cursor::InternalStats;
use crate::Gateway;
use crate::cluster::rest::encode;

impl Gateway {
    /// Returns the names of the tenants.
    pub async fn tenants(&self) -> Result<Vec<String>, ToolError> {
        Ok(self.rest.get_path("tenants", None).await?.unwrap_or_default())
    }

    /// Returns the namespaces of a tenant, or of all tenants.
    pub async fn namespaces(&self, tenant: Option<&str>) -> Result<Vec<NamespaceName>, ToolError> {
        let tenants: Vec<String> = match tenant {
            Some(tenant) => vec![tenant.to_owned()],
            None => self.tenants().await?,
        };
        let mut namespaces = Vec::new();
        for tenant in tenants {
            let names: Option<Vec<String>> =
                self.rest.get_path(&format!("namespaces/{}", encode(&tenant)), None).await?;
            // Names in Pulsar's old format, which includes the cluster, cannot be bound.
            namespaces.extend(names.iter().flatten().filter_map(|name| NamespaceName::new(name).ok()));
        }
        Ok(namespaces)
    }

    /// Returns the number of partitions, or `None` if the name is not that of a partitioned topic.
    pub async fn partitions(&self, topic: &TopicName) -> Result<Option<u32>, ToolError> {
        #[derive(Deserialize)]
        struct Metadata {
            partitions: u32,
        }
        let metadata: Option<Metadata> = self.rest.get(topic, &["partitions"]).await?;
        Ok(metadata.map(|metadata| metadata.partitions).filter(|partitions| *partitions > 0))
    }

    /// Returns Pulsar's statistics of a non-partitioned topic or a partition.
    pub async fn stats(&self, topic: &TopicName) -> Result<TopicStats, ToolError> {
        self.rest.get(topic, &["stats"]).await?.ok_or_else(|| ToolError::TopicNotFound(topic.to_string()))
    }

    /// Returns the ledgers of a non-partitioned topic or a partition, and the backlogs of those subscriptions that exist.
    pub async fn positions(
        &self,
        topic: &TopicName,
        subscriptions: &[String],
    ) -> Result<Positions, ToolError> {
        let stats: InternalStats = self.internal_stats(topic).await?;
        let (mut backlogs, mut acknowledged) = (BTreeMap::new(), BTreeMap::new());
        for name in subscriptions {
            if let Some(cursor) = stats.cursor(topic, name)? {
                backlogs.insert(name.clone(), cursor.start());
                acknowledged.insert(name.clone(), cursor.acknowledged());
            }
        }
        let ends = stats.ledger_ends();
        let floor = ends.first().map_or(Position::MIN, |end| Position::start_of(end.ledger));
        let compacted_before = stats.cursor(topic, "__compaction")?.map(|cursor| cursor.start());
        Ok(Positions { ends, floor, backlogs, acknowledged, compacted_before })
    }

    pub(super) async fn internal_stats(&self, topic: &TopicName) -> Result<InternalStats, ToolError> {
        let stats = self.property_budget.spend(self.rest.get(topic, &["internalStats"])).await?;
        stats.ok_or_else(|| ToolError::TopicNotFound(topic.to_string()))
    }

    /// Moves a subscription of a non-partitioned topic or a partition.
    pub async fn seek(&self, topic: &TopicName, subscription: &str, to: SeekTo) -> Result<(), ToolError> {
        let id = |Position { ledger, entry }, index: i64| json!({ "ledgerId": ledger, "entryId": entry, "batchIndex": index });
        let (time, body) = match to {
            SeekTo::PublishTime(time) => (Some(time.to_string()), None),
            SeekTo::Earliest => (None, Some(json!({ "ledgerId": -1, "entryId": -1 }))),
            SeekTo::Latest => (None, Some(json!({ "ledgerId": i64::MAX, "entryId": i64::MAX }))),
            SeekTo::Position(position) => (None, Some(id(position, -1))),
            SeekTo::Message(MessagePosition { position, index }) => (None, Some(id(position, index.into()))),
        };
        let mut path = vec!["subscription", subscription, "resetcursor"];
        path.extend(time.as_deref());
        let reset = self.rest.change(Method::POST, topic, &path, None, body.as_ref());
        let exists = self.property_budget.spend(reset).await?;
        exists.ok_or_else(|| ToolError::SubscriptionNotFound(subscription.to_owned()))
    }

    /// Deletes a subscription of a non-partitioned topic or a partition. `force` disconnects its consumers.
    pub async fn delete_subscription(
        &self,
        topic: &TopicName,
        subscription: &str,
        force: bool,
    ) -> Result<(), ToolError> {
        self.bindings.end_recovery(topic, subscription).await.map_err(ToolError::Cluster)?;
        let (path, query) = (["subscription", subscription], force.then_some("force=true"));
        if !self.rest.change(Method::DELETE, topic, &path, query, None).await? {
            return Err(ToolError::SubscriptionNotFound(subscription.to_owned()));
        }
        self.subscription_deleted(topic, subscription).await;
        Ok(())
    }
}

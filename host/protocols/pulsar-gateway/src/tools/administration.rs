//! The cluster's topics and subscriptions for the operator's tools, through its admin API.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use weir_inspect::{Positions, ToolError};
use weir_types::{MessagePosition, NamespaceName, Position, SeekTo, TopicName};

use super::cursor::InternalStats;
use crate::Gateway;
use crate::cluster::rest::{Rest, encode};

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
    pub async fn stats(&self, topic: &TopicName) -> Result<Value, ToolError> {
        self.topic_resource(topic, "stats").await
    }

    /// Returns how many messages of a subscription have expired since the broker loaded the partition.
    pub async fn expired(&self, partition: &TopicName, subscription: &str) -> Result<u64, ToolError> {
        let stats = self.stats(partition).await?;
        Ok(stats["subscriptions"][subscription]["totalMsgExpired"].as_u64().unwrap_or(0))
    }

    /// Returns why a backlog quota may skip the messages that a rewind returns to a backlog, if it may.
    pub async fn eviction_risk(&self, partition: &TopicName) -> Result<Option<String>, ToolError> {
        let quotas = match self.rest.query(&partition.base(), &["backlogQuotaMap"], "applied=true").await {
            // The cluster may have no topic policies.
            Err(error) if !Rest::is_outage(&error) => {
                let path = format!("namespaces/{}/backlogQuotaMap", partition.namespace());
                self.rest.get_path(&path, None).await
            }
            answer => answer,
        };
        let quotas: Value = match quotas {
            Ok(quotas) => quotas.unwrap_or_default(),
            Err(error) => {
                return Ok(Some(format!("cannot read the backlog quota of {partition}: {}", error.text)));
            }
        };
        let limit = |kind: &str, name: &str| {
            let quota = Some(&quotas[kind]).filter(|it| it["policy"] == "consumer_backlog_eviction")?;
            quota[name].as_u64().filter(|limit| *limit > 0)
        };
        let may_evict = match limit("destination_storage", "limitSize") {
            _ if limit("message_age", "limitTime").is_some() => true,
            Some(bytes) => self.stats(partition).await?["storageSize"].as_u64() >= Some(bytes),
            None => false,
        };
        Ok(may_evict
            .then(|| format!("the backlog quota of {partition} may evict the messages before they arrive")))
    }

    /// Returns the ledgers of a non-partitioned topic or a partition, and the backlogs of those subscriptions that exist.
    pub async fn positions(
        &self,
        topic: &TopicName,
        subscriptions: &[String],
    ) -> Result<Positions, ToolError> {
        let stats: InternalStats = self.topic_resource(topic, "internalStats").await?;
        let (mut backlogs, mut acknowledged) = (BTreeMap::new(), BTreeMap::new());
        for name in subscriptions {
            if let Some(cursor) = stats.cursor(topic, name)? {
                backlogs.insert(name.clone(), cursor.start());
                acknowledged.insert(name.clone(), cursor.acknowledged());
            }
        }
        let ends = stats.ledger_ends();
        let floor = ends.first().map_or(Position::MIN, |end| Position::start_of(end.ledger));
        Ok(Positions { ends, floor, backlogs, acknowledged })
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
        let exists = self.rest.change(Method::POST, topic, &path, None, body.as_ref()).await?;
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

    async fn topic_resource<T: DeserializeOwned>(
        &self,
        topic: &TopicName,
        name: &str,
    ) -> Result<T, ToolError> {
        self.rest.get(topic, &[name]).await?.ok_or_else(|| ToolError::TopicNotFound(topic.to_string()))
    }
}

//! Replays, and what they share with the other tools for operators: limits, and the context that filters see.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `stored`, `cursor`, `backlog` | Reading the cluster's entries, acknowledgements and dead letters |
//! | `administration`, `quarantine`, `diagnosis`, `backlog_analysis`, `roles` | The operator's requests |
//! | `storage_limits` | Backlog quotas and retention |
//! | `grants` | The cluster's grants that allow them |
//! | `broker_advice` | Warnings about the brokers' settings |
//! | `admin_relay` | Clients' requests to Pulsar's admin API |

pub(crate) mod admin_relay;
mod administration;
pub(crate) mod backlog;
mod backlog_analysis;
pub(crate) mod broker_advice;
mod cursor;
mod diagnosis;
pub(crate) mod grants;
pub(crate) mod new_filter;
pub(crate) mod quarantine;
mod roles;
pub(crate) mod storage_limits;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use weir_inspect::{Replay, Start, ToolError};
use weir_pipeline::{SchemaSource, SubscriptionContext};
use weir_types::TopicName;

use self::stored::StoredEntries;
use crate::Gateway;
use crate::cluster::schemas::SchemaCache;
use crate::delivery::properties::find_properties;

/// Maximum number of operators' requests that read from the cluster at once. Further ones wait.
pub(super) const MAX_TOOL_REQUESTS: usize = 4;

/// Time allowed for such a request. The command line waits 60 seconds.
const TIMEOUT: Duration = Duration::from_secs(50);

impl Gateway {
    /// Starts a read-only replay of a non-partitioned topic or a partition, up to its current last entry.
    /// Filters see `subscription` and its properties.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or the cluster cannot be read.
    pub async fn replay(
        &self,
        topic: &TopicName,
        subscription: Option<&str>,
        start: Start,
    ) -> Result<Replay, ToolError> {
        self.run_tool(async {
            let entries = StoredEntries::open(&self.cluster, topic, start).await?;
            let (context, last) = (self.tool_context(topic, subscription, true).await?, entries.last);
            Ok(self.evaluator().replay(context, entries, last))
        })
        .await
    }

    /// Returns the schemas of one topic, as filters see them.
    pub fn schema_source(&self) -> Arc<dyn SchemaSource> {
        SchemaCache::new(self)
    }

    /// Runs an operator's request within the limits on concurrency and time.
    pub(super) async fn run_tool<T>(
        &self,
        request: impl Future<Output = Result<T, ToolError>>,
    ) -> Result<T, ToolError> {
        let run = async {
            let _permit = self.tool_requests.acquire().await.expect("the semaphore is never closed");
            request.await
        };
        tokio::time::timeout(TIMEOUT, run).await.unwrap_or_else(|_elapsed| {
            Err(ToolError::TooSlow(format!(
                "the request timed out after {} s: the cluster or a filter is slow, or other requests are in \
                 progress",
                TIMEOUT.as_secs()
            )))
        })
    }

    /// Returns the subscription as filters see it. One that does not exist has no properties.
    pub(super) async fn tool_context(
        &self,
        topic: &TopicName,
        subscription: Option<&str>,
        needs_properties: bool,
    ) -> Result<SubscriptionContext, ToolError> {
        let properties = match subscription.filter(|_| needs_properties) {
            Some(name) => {
                find_properties(self, topic, name).await.map_err(|error| ToolError::Cluster(error.text))?
            }
            None => None,
        };
        Ok(SubscriptionContext {
            topic: topic.clone(),
            subscription: subscription.map(Arc::from),
            properties: Arc::new(properties.unwrap_or_default()),
            schemas: SchemaCache::new(self),
        })
    }
}

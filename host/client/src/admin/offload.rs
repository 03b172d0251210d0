//! Admin calls for offloading a topic's older data, either up to a message or by size threshold (PIP-416).

use reqwest::Method;
use serde_json::json;
use weir_threshold::{LedgerSize, Plan, Status, ledgers};

use super::model::{InternalStats, OffloadProgress};
use super::{Admin, AdminError};
use crate::message::MessageId;

/// The result of applying a size threshold to a topic or partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    /// The topic or partition.
    pub topic: String,
    /// The resulting plan. If it requires an offload, that offload has been triggered.
    pub plan: Plan,
}

/// The offload status of a topic or partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The topic or partition.
    pub topic: String,
    /// Whether the offload is running, or how it ended.
    pub status: Status,
    /// The bytes offloaded so far.
    pub done_bytes: u64,
    /// The total bytes to offload, or 0 if the server does not report it.
    pub total_bytes: u64,
}

impl Admin {
    /// Starts offloading a topic's data that precedes the message `before`. For a partitioned topic, this
    /// applies to the partition named in the id.
    ///
    /// Returns once the offload has started. Use [`offload_status`](Self::offload_status) to get the result.
    ///
    /// # Errors
    /// 404 if the topic does not exist. 409 if an offload is already running. See [`AdminError`].
    pub async fn trigger_offload(&self, topic: &str, before: MessageId) -> Result<(), AdminError> {
        let name = match before.partition {
            partition @ 0.. if !topic.ends_with(&format!("-partition-{partition}")) => {
                format!("{topic}-partition-{partition}")
            }
            _ => topic.to_owned(),
        };
        let id =
            json!({ "ledgerId": before.ledger, "entryId": before.entry, "partitionIndex": before.partition });
        self.execute(self.topic_call(Method::PUT, &name, Some("offload"), &[])?.json(&id)).await
    }

    /// Starts offloading a topic's oldest ledgers so that at most `threshold` bytes remain, to the extent
    /// that whole ledgers allow. For a partitioned topic, the threshold applies to each partition. Returns
    /// the plan for the topic or for each partition.
    ///
    /// # Errors
    /// Same as [`trigger_offload`](Self::trigger_offload). If the server rejects one partition's offload, the
    /// remaining partitions are still triggered.
    pub async fn trigger_offload_by_size(
        &self,
        topic: &str,
        threshold: u64,
    ) -> Result<Vec<Planned>, AdminError> {
        let (mut planned, mut first_error) = (Vec::new(), None);
        for topic in self.partition_names(topic).await? {
            let stats: InternalStats =
                self.fetch_json(self.topic_call(Method::GET, &topic, Some("internalStats"), &[])?).await?;
            let ledgers =
                stats.ledgers.iter().map(|one| LedgerSize { ledger: one.ledger_id, bytes: one.size });
            let plan = ledgers::plan(ledgers.collect(), stats.current_ledger_size, threshold);
            if let Plan::Trigger(before) = plan {
                let (partition, batch_index) = (weir_threshold::Before::PARTITION, -1);
                let entry = weir_threshold::Before::ENTRY;
                let before = MessageId { ledger: before.ledger, entry, partition, batch_index };
                if let Err(error) = self.trigger_offload(&topic, before).await {
                    first_error.get_or_insert(error);
                    continue;
                }
            }
            planned.push(Planned { topic, plan });
        }
        first_error.map_or(Ok(planned), Err)
    }

    /// Returns the status of the most recently requested offload of a topic, or of each of its partitions.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn offload_status(&self, topic: &str) -> Result<Vec<Progress>, AdminError> {
        let mut all = Vec::new();
        for topic in self.partition_names(topic).await? {
            let call = self.topic_call(Method::GET, &topic, Some("offload"), &[])?;
            let OffloadProgress {
                status,
                last_error,
                first_unoffloaded_message,
                offloaded_bytes,
                total_bytes,
            } = self.fetch_json(call).await?;
            let status = match status.as_str() {
                "RUNNING" => Status::Running,
                "SUCCESS" => {
                    Status::Success { first_unoffloaded: first_unoffloaded_message.ledger_id.cast_unsigned() }
                }
                "ERROR" => Status::Error(last_error),
                _ => Status::NotRun,
            };
            all.push(Progress { topic, status, done_bytes: offloaded_bytes, total_bytes });
        }
        Ok(all)
    }

    /// Returns the topic's partitions, or the topic itself if it is not partitioned.
    async fn partition_names(&self, topic: &str) -> Result<Vec<String>, AdminError> {
        Ok(match self.partitions(topic).await?.partitions {
            0 => vec![topic.to_owned()],
            n => (0..n).map(|partition| format!("{topic}-partition-{partition}")).collect(),
        })
    }
}

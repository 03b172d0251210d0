//! Background retention for RocketMQ topics, and data removal for deleted ones.

use std::sync::Arc;

use weir_tasks::contain;

use super::Queues;
use crate::catalogue::{PendingDeletion, complete_deletion};
use crate::error::BrokerError;
use crate::retention::Retention;

impl Queues {
    pub(super) fn maintain_all(&self) {
        let should_continue = || !self.stop.is_cancelled();
        for name in self.names() {
            let Some(topic) = self.topic(&name) else { continue };
            let retained_for = self.retained_for.lock().get(&name).cloned();
            for queue in &topic.queues {
                if !should_continue() {
                    return;
                }
                let retain_from = retained_for.as_ref().map(|group| self.offset(group, queue).unwrap_or(0));
                // Messages that this group has consumed are no longer needed.
                let retention =
                    if retain_from.is_some() { Retention::default() } else { self.options.retention };
                let maintain = || queue.run_maintenance(retention, retain_from, &should_continue);
                if let Ok(Err(error)) = contain("the maintenance of a queue", maintain) {
                    tracing::warn!(topic = name, %error, "queue maintenance failed; will retry");
                    // A store failure would affect the remaining queues too.
                    return;
                }
            }
        }
    }
}

/// Reclaims the disk space of a deleted topic. If weir stops first, the next start removes the rest.
pub(super) async fn remove(queues: Arc<Queues>, deletion: PendingDeletion) {
    let work = move || -> Result<(), BrokerError> {
        for id in &deletion.ids {
            queues.log.mark_deleted(*id)?;
            if !queues.log.remove(*id, &|| !queues.stop.is_cancelled())? {
                return Ok(());
            }
        }
        complete_deletion(&queues.records, &deletion)
    };
    match tokio::task::spawn_blocking(work).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(%error, "failed to remove the data of a deleted topic; will retry at the next start");
        }
        Err(_panicked) => {
            tracing::error!("data removal of a deleted topic panicked; will retry at the next start");
        }
    }
}

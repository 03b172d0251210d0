//! The seeks of a subscription's consumers to message ids.
//!
//! A client drops the first indexes of the entry that it has sought for as long as its consumer lives, also after a restart of
//! the broker. A durable subscription therefore stores each seek under the consumer's name before it moves the cursor. One that
//! has become obsolete only causes duplicates.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_pipeline::{PartialBatches, ResumePoint};
use weir_types::Position;

use super::Subscription;
use super::records::SubscriptionTable;
use super::types::{ConsumerOptions, LastSeek};
use crate::error::BrokerError;
use crate::tasks::blocking;

/// Number of seeks that a subscription keeps. The oldest are deleted.
const MAX_SEEKS: usize = 256;

/// The seeks of each subscription, oldest first.
pub(crate) const SEEKS: SubscriptionTable<Vec<StoredSeek>> = SubscriptionTable::new("subscription-seeks");

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSeek {
    consumer: String,
    position: Position,
    /// See [`ResumePoint::slots`].
    slots: u32,
}

/// Returns whether a consumer of these batches could miss a message because of the point.
pub(super) fn matters(point: ResumePoint, batches: PartialBatches) -> bool {
    batches == PartialBatches::Rewritten && point.slots > 0
}

impl Subscription {
    /// Returns the entries whose first indexes a new consumer may drop.
    pub(super) fn resume_points(&self, options: &ConsumerOptions) -> Vec<ResumePoint> {
        let mut points = match options.last_seek {
            LastSeek::Known(point) => Vec::from_iter(point),
            LastSeek::Unknown => (self.seeks.lock().iter())
                .filter(|seek| seek.consumer == options.consumer_name)
                .map(|seek| ResumePoint { position: seek.position, slots: seek.slots, prefers_mask: false })
                .collect(),
        };
        points.extend(options.start_point);
        points
    }

    /// Returns what to store for a consumer's seek, if anything. A non-durable consumer repeats its seek when it subscribes.
    pub(crate) fn seek_to_store(
        &self,
        consumer: &str,
        batches: PartialBatches,
        point: Option<ResumePoint>,
    ) -> Option<StoredSeek> {
        let ResumePoint { position, slots, .. } =
            point.filter(|point| self.durable && matters(*point, batches))?;
        Some(StoredSeek { consumer: consumer.to_owned(), position, slots })
    }

    pub(crate) async fn add_seek(self: &Arc<Self>, seek: StoredSeek) -> Result<(), BrokerError> {
        self.change_seeks(|seeks| {
            seeks.push(seek);
            seeks.drain(..seeks.len().saturating_sub(MAX_SEEKS));
        })
        .await
    }

    /// Removes a seek that a later one has replaced. Another consumer with the same name may have made the same one.
    pub(crate) async fn remove_seek(self: &Arc<Self>, seek: StoredSeek) {
        let removal = self.change_seeks(move |seeks| {
            if let Some(at) = seeks.iter().position(|other| *other == seek) {
                seeks.remove(at);
            }
        });
        if let Err(error) = removal.await {
            tracing::debug!(%error, "cannot delete an obsolete seek");
        }
    }

    async fn change_seeks(
        self: &Arc<Self>,
        change: impl FnOnce(&mut Vec<StoredSeek>) + Send + 'static,
    ) -> Result<(), BrokerError> {
        let this = Arc::clone(self);
        let write = move || {
            let deleted = this.deleted.lock();
            if *deleted || this.stop.is_cancelled() {
                return Err(this.closed());
            }
            let mut seeks = this.seeks.lock().clone();
            change(&mut seeks);
            SEEKS.write(&this.topic.context.records, this.topic.id, &this.name, &seeks)?;
            *this.seeks.lock() = seeks;
            Ok(())
        };
        blocking("a seek", write).await
    }
}

//! A preview in progress: its two states, and its deadline.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};
use weir_filter::Bindings;
use weir_model::LookupCounts;
use weir_table::scope::Lookups;

use super::changes::Changes;
use super::extent::Extent;
use crate::context::Requester;
use crate::error::{ErrorKind, PlanError, PlanResult};

/// A preview in progress.
pub(super) struct Comparison {
    pub(super) requester: Requester,
    /// The state now and afterwards. Every pair in this module has that order.
    pub(super) tables: [Bindings; 2],
    pub(super) changes: Changes,
    pub(super) extent: Extent,
    pub(super) deadline: Instant,
}

impl Comparison {
    pub(super) fn late(&self) -> PlanError {
        let reason = format!(
            "the preview stopped at the limit of {} s. The change may still be right; try again when weir is less busy, or leave out --strict",
            self.extent.timeout.as_secs()
        );
        PlanError::new(ErrorKind::TimedOut, reason)
    }

    /// Leaves out the tables that the caller may not read, because hits reveal keys.
    pub(super) fn visible(&self, lookups: &Lookups) -> BTreeMap<String, LookupCounts> {
        let own = lookups
            .iter()
            .filter(|(name, _)| self.requester.caller.is_superuser || self.extent.covers(name.tenant()));
        own.map(|(name, counts)| (name.to_string(), *counts)).collect()
    }

    pub(super) fn check_time(&self) -> PlanResult<()> {
        if Instant::now() < self.deadline { Ok(()) } else { Err(self.late()) }
    }

    /// Awaits `work` until the deadline, and does not start it afterwards.
    pub(super) async fn in_time<T>(&self, work: BoxFuture<'_, PlanResult<T>>) -> PlanResult<T> {
        self.check_time()?;
        timeout_at(self.deadline, work).await.unwrap_or_else(|_elapsed| Err(self.late()))
    }

    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> PlanResult<T> + Send + 'static,
    ) -> PlanResult<T> {
        let comparison = Arc::clone(self);
        self.requester.instance.blocking(move |_| work(&comparison)).await?
    }
}

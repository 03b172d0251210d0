//! The response to a rollback of a binding, a class or a table, with the recovery of the missed messages.

use axum::Json;
use weir_model::{Recovery, Rollback};
use weir_plan::recovery::{Undone, after_rollback};

use super::change::Changed;
use crate::http::access::Access;
use crate::http::errors::ApiResult;

pub(crate) type RollbackResponse<T> = ApiResult<Changed<Json<Rollback<T>>>>;

/// Adds the steps that recover messages to a stored rollback, and takes them if the request asks to `recover`.
pub(crate) async fn with_recovery<T>(
    access: &Access,
    restored: Changed<T>,
    undone: Undone,
    is_unchanged: bool,
    recover: bool,
) -> RollbackResponse<T> {
    access.peer.activity.enter("finding the messages that subscriptions have missed");
    let unconfirmed = restored.unconfirmed.clone();
    let mut recovery =
        after_rollback(&access.requester(), undone, unconfirmed, is_unchanged, recover).await?;
    screen(access, &mut recovery);
    Ok(restored.map(|restored| Json(Rollback { restored, recovery })))
}

/// Removes what the caller may not see from the result of a recovery.
pub(super) fn screen(access: &Access, recovery: &mut Recovery) {
    for rewind in &mut recovery.rewinds {
        rewind.doubt.iter_mut().chain(&mut rewind.problem).for_each(|text| access.screen(text));
    }
}

impl<T> Changed<Json<Rollback<T>>> {
    /// Makes it a success even if it is unconfirmed, with the reason as a warning.
    pub(crate) fn allow_unconfirmed(mut self) -> Self {
        self.warnings.extend(self.unconfirmed.take());
        self
    }
}

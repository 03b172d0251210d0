//! The response to a rollback of a binding, a class or a table.

use axum::Json;
use weir_model::Rollback;
use weir_plan::recovery::{self, Undone};

use super::change::Changed;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::ApiResult;

pub(crate) type RollbackResponse<T> = ApiResult<Changed<Json<Rollback<T>>>>;

/// Adds the steps that recover messages to a stored rollback. An instance that has not confirmed it would reject them again,
/// so the report names it.
pub(crate) async fn with_recovery<T>(
    access: &Access,
    restored: Changed<T>,
    undone: Undone,
    is_unchanged: bool,
) -> RollbackResponse<T> {
    access.peer.activity.enter("finding the subscriptions to rewind");
    let instance = access.admin.instance();
    let has_peers = access.admin.shared_state.as_ref().is_some_and(|state| !state.known_peers().is_empty());
    let own_broker =
        instance.own_broker.clone().filter(|_| has_peers && access.admin.rocketmq_gateway.is_none());
    let mut recovery = blocking(&access.admin, move |_| recovery::plan(&instance, &undone)).await?;
    if let Some(name) = own_broker {
        recovery
            .warnings
            .push(format!("each instance has its own topics, and only those of {name} were searched"));
    }
    recovery.unchanged = is_unchanged;
    recovery.unconfirmed.clone_from(&restored.unconfirmed);
    Ok(restored.map(|restored| Json(Rollback { restored, recovery })))
}

impl<T> Changed<Json<Rollback<T>>> {
    /// Makes it a success even if it is unconfirmed, with the reason as a warning.
    pub(crate) fn allow_unconfirmed(mut self) -> Self {
        self.warnings.extend(self.unconfirmed.take());
        self
    }
}

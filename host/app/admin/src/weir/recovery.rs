//! Recoveries: rewinds that skip what a subscription has already been given.
//!
//! This module has the response to a rollback of a binding, a class or a table.
//!
//! | Module | Job |
//! | --- | --- |
//! | `search` | Finds the messages that are to return |
//! | `start` | Stores the recovery, which holds delivery, moves the cursors, and releases it |
//! | `release` | The recovery of a gateway's quarantined messages |
//! | `supervisor` | Follows the cursors, and ends recoveries |

mod release;
mod search;
mod start;
mod supervisor;

use std::sync::Arc;
use std::time::Instant;

use axum::Json;
use futures_util::{StreamExt as _, stream};
use weir_model::{Recovery, Rewind, Rollback};
use weir_plan::Instance;
use weir_plan::recovery::{self, Former, Periods, Undone};
use weir_types::TopicName;

pub(crate) use self::release::release;
use self::search::{Found, SEARCH_TIMEOUT, Wanted};
pub(crate) use self::supervisor::supervise;
use super::change::Changed;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};

/// Number of subscriptions that are held and rewound together, and that are searched at a time.
const GROUP_SIZE: usize = 32;
const CONCURRENT_SEARCHES: usize = 2;

pub(crate) type RollbackResponse<T> = ApiResult<Changed<Json<Rollback<T>>>>;

/// Takes the states that a rollback is about to undo, if the request asks to `recover`.
pub(crate) async fn take_former(
    access: &Access,
    recover: bool,
    take: impl FnOnce(&Instance) -> Former + Send + 'static,
) -> ApiResult<Option<Former>> {
    if !recover {
        return Ok(None);
    }
    access.admin.refresh().await?;
    let instance = access.admin.instance();
    blocking(&access.admin, move |_| Some(take(&instance))).await
}

/// Adds the steps that recover messages to a stored rollback, and takes them if it has the former states. An instance that has not confirmed it would reject them again,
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
    let plan = move |_: &_| (recovery::plan(&instance, &undone), undone.former);
    let ((mut recovery, periods), former) = blocking(&access.admin, plan).await?;
    if let Some(name) = own_broker {
        recovery
            .warnings
            .push(format!("each instance has its own topics, and only those of {name} were searched"));
    }
    recovery.unchanged = is_unchanged;
    recovery.unconfirmed.clone_from(&restored.unconfirmed);
    if let Some(former) = former.filter(|_| !recovery.may_reveal && recovery.unconfirmed.is_none()) {
        // In its own task, so that a caller which disconnects leaves no subscription held.
        let recovering = recover(access.clone(), recovery, periods, Arc::new(former));
        recovery = tokio::spawn(recovering).await.map_err(ApiError::internal)?;
    }
    Ok(restored.map(|restored| Json(Rollback { restored, recovery })))
}

/// Runs each rewind whose start is known, and adds its result.
async fn recover(access: Access, mut recovery: Recovery, periods: Periods, former: Arc<Former>) -> Recovery {
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let mut all = Vec::from_iter(recovery.rewinds.iter_mut().zip(periods));
    all.retain(|(rewind, periods)| rewind.position != Rewind::EARLIEST && !periods.is_empty());
    for group in all.chunks_mut(GROUP_SIZE) {
        let mut searches = Vec::new();
        for (rewind, periods) in &mut *group {
            let topic: TopicName = periods[0].partition.base();
            let wanted = Wanted::Rollback(std::mem::take(periods), Arc::clone(&former));
            searches.push(Box::pin(search::search(
                &access,
                topic,
                rewind.subscription.clone(),
                wanted,
                deadline,
            )));
        }
        let results: Vec<_> = stream::iter(searches).buffered(CONCURRENT_SEARCHES).collect().await;
        let (mut rewinds, mut started) = (Vec::new(), Vec::new());
        for ((rewind, _), result) in group.iter_mut().zip(results) {
            match result {
                Ok(found) => {
                    (rewind.returning, rewind.doubtful) = (Some(found.messages), found.doubtful);
                    rewind.doubt.clone_from(&found.doubt);
                    started.push(Found { keeps_letters: rewind.busy, ..found });
                    rewinds.push(&mut **rewind);
                }
                Err(error) => rewind.problem = Some(error.reason),
            }
        }
        for (rewind, outcome) in rewinds.into_iter().zip(start::start(&access, started, true).await) {
            match outcome {
                Ok(start::Started { risk, full_because, .. }) => {
                    rewind.rewound = true;
                    rewind.problem = risk.filter(|_| !rewind.busy);
                    if full_because.is_some() {
                        (rewind.returning, rewind.doubtful, rewind.doubt) = (None, 0, full_because);
                    }
                }
                Err(error) => (rewind.returning, rewind.problem) = (None, Some(error.reason)),
            }
        }
    }
    for rewind in &mut recovery.rewinds {
        rewind.doubt.iter_mut().chain(&mut rewind.problem).for_each(|text| access.screen(text));
    }
    recovery
}

impl<T> Changed<Json<Rollback<T>>> {
    /// Makes it a success even if it is unconfirmed, with the reason as a warning.
    pub(crate) fn allow_unconfirmed(mut self) -> Self {
        self.warnings.extend(self.unconfirmed.take());
        self
    }
}

//! The preview of a change. It evaluates recent messages with each subscription's chain in two whole states.
//!
//! | Module | Job |
//! | --- | --- |
//! | `changes` | The bindings and classes in which the states differ |
//! | `topics` | The topics that those can concern |
//! | `audiences` | The subscriptions and roles of a topic, with their two chains |
//! | `compare`, `groups` | Evaluation of a Pulsar topic's messages, and of a RocketMQ group's |
//! | `effects`, `reveal` | What happens to each message, and which of that deserves a warning |
//! | `binding`, `gateway` | Likely mistakes in a binding |
//! | `report`, `routes` | The result, and the routes that preview a change of bindings |

mod audiences;
mod binding;
mod changes;
mod compare;
mod effects;
pub(crate) mod gateway;
mod groups;
mod report;
mod reveal;
pub(crate) mod routes;
pub(crate) mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};
use weir_filter::{BindingId, Bindings};
use weir_model::LookupCounts;
use weir_table::scope::Lookups;
use weir_types::TopicName;

use self::changes::Changes;
use self::report::Report;
use super::extensions::blocking;
use super::recent::check_count;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};

const DEFAULT_COUNT: usize = 1000;

/// The default and maximum time of a preview.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum number of Pulsar topics, and of RocketMQ groups, whose messages a preview reads.
const MAX_PREVIEW_TOPICS: usize = 1000;

/// Number of results after which a preview examines no further topic.
const MAX_PREVIEW_RESULTS: usize = 5000;

/// Number of topics or bindings that are examined at a time.
const CONCURRENCY: usize = 4;

/// How much a preview examines.
pub(crate) struct Extent {
    /// The number of recent messages of each topic.
    count: usize,
    timeout: Duration,
    /// The only tenant whose topics are examined. A caller that is not a superuser must be its admin.
    tenant: Option<String>,
    /// Bindings that are examined even if they do not change.
    focus: Vec<BindingId>,
}

impl Extent {
    /// Checks the parameters of a request.
    pub(crate) fn new(count: Option<usize>, seconds: Option<u64>, tenant: Option<String>) -> ApiResult<Self> {
        let max = COMPARISON_TIMEOUT.as_secs();
        let seconds = seconds.unwrap_or(max);
        if !(1..=max).contains(&seconds) {
            return Err(ApiError::bad_request(format!("timeout is {seconds}, expected 1 to {max} seconds")));
        }
        let count = check_count(count.unwrap_or(DEFAULT_COUNT))?;
        Ok(Self { count, timeout: Duration::from_secs(seconds), tenant, focus: Vec::new() })
    }

    fn covers(&self, tenant: Option<&str>) -> bool {
        self.tenant.is_none() || self.tenant.as_deref() == tenant
    }
}

/// A preview in progress.
struct Comparison {
    access: Access,
    /// The state now and afterwards. Every pair in this module has that order.
    tables: [Bindings; 2],
    changes: Changes,
    extent: Extent,
    deadline: Instant,
}

impl Comparison {
    fn late(&self) -> ApiError {
        let reason = format!("the preview stopped at the limit of {} s", self.extent.timeout.as_secs());
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, reason)
    }

    /// Leaves out the tables that the caller may not read, because hits reveal keys.
    fn visible(&self, lookups: &Lookups) -> BTreeMap<String, LookupCounts> {
        let own = lookups
            .iter()
            .filter(|(name, _)| self.access.caller.is_superuser || self.extent.covers(name.tenant()));
        own.map(|(name, counts)| (name.to_string(), *counts)).collect()
    }

    fn check_time(&self) -> ApiResult<()> {
        if Instant::now() < self.deadline { Ok(()) } else { Err(self.late()) }
    }

    /// Awaits `work` until the deadline, and does not start it afterwards.
    async fn in_time<T>(&self, work: BoxFuture<'_, ApiResult<T>>) -> ApiResult<T> {
        self.check_time()?;
        timeout_at(self.deadline, work).await.unwrap_or_else(|_elapsed| Err(self.late()))
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> ApiResult<T> + Send + 'static,
    ) -> ApiResult<T> {
        let comparison = Arc::clone(self);
        blocking(&self.access.admin, move |_| work(&comparison)).await?
    }
}

/// Compares the present state with the draft `planned`. What cannot be examined is part of the report.
pub(crate) fn run(access: &Access, planned: Bindings, extent: Extent) -> BoxFuture<'_, ApiResult<Report>> {
    Box::pin(async move {
        access.peer.activity.enter("comparing recent messages");
        let (own, deadline) = (access.clone(), Instant::now() + extent.timeout);
        let start = blocking(&access.admin, move |_| {
            let tables = [own.admin.bindings.draft(None), planned];
            Arc::new(Comparison {
                changes: Changes::between(&tables, &extent),
                access: own,
                tables,
                extent,
                deadline,
            })
        });
        let comparison = start.await?;
        let (mut report, reviews) =
            tokio::join!(examine(&comparison).boxed(), binding::review_all(&comparison).boxed());
        report.finish(&comparison.changes, reviews);
        Ok(report)
    })
}

/// Examines what bindings name first, so that a slow listing cannot use up its time.
async fn examine(comparison: &Arc<Comparison>) -> Report {
    let (mut report, named) = (Report::default(), comparison.changes.named_topics());
    examine_topics(comparison, &named, &mut report).await;
    groups::examine(comparison, &mut report).await;
    let others = topics::search(comparison, &named, &mut report).await;
    examine_topics(comparison, &others, &mut report).await;
    report
}

async fn examine_topics(comparison: &Arc<Comparison>, topics: &[TopicName], report: &mut Report) {
    let work = topics.iter().map(|topic| comparison.in_time(compare::topic(comparison, topic).boxed()));
    let mut results = stream::iter(Vec::from_iter(work)).buffered(CONCURRENCY);
    for topic in topics {
        let has_room =
            report.examined < MAX_PREVIEW_TOPICS && report.preview.subscriptions.len() < MAX_PREVIEW_RESULTS;
        match if has_room { results.next().await } else { None } {
            Some(Ok(examined)) => report.add(topic.as_str(), examined),
            Some(Err(error)) if error.status == StatusCode::NOT_FOUND => report.add_missing(topic, error),
            Some(Err(error)) => report.add_failure(topic.as_str(), error),
            None => report.skip(
                topic.as_str(),
                format!(
                    "a preview stops after {MAX_PREVIEW_TOPICS} topics or {MAX_PREVIEW_RESULTS} subscriptions"
                ),
            ),
        }
    }
}

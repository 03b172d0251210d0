//! How much a preview examines.

use std::time::Duration;

use weir_filter::BindingId;

use crate::error::{PlanError, PlanResult};
use crate::recent::check_count;

const DEFAULT_COUNT: usize = 1000;

/// The default and maximum time of a preview.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(300);

/// The time of the preview that checks a change of required bindings unasked.
pub(crate) const GUARD_SECONDS: u64 = 10;

/// Maximum number of Pulsar topics, and of RocketMQ groups, whose messages a preview reads.
pub(super) const MAX_PREVIEW_TOPICS: usize = 1000;

/// Number of results after which a preview examines no further topic.
pub(super) const MAX_PREVIEW_RESULTS: usize = 5000;

/// Number of topics or bindings that are examined at a time.
pub(crate) const CONCURRENCY: usize = 4;

/// How much a preview examines.
pub(crate) struct Extent {
    /// The number of recent messages of each topic.
    pub(super) count: usize,
    pub(super) timeout: Duration,
    /// The only tenant whose topics are examined. A caller that is not a superuser must be its admin.
    pub(super) tenant: Option<String>,
    /// Bindings that are examined even if they do not change.
    pub(crate) focus: Vec<BindingId>,
}

impl Extent {
    /// Checks the parameters of a request.
    pub(crate) fn new(
        count: Option<usize>,
        seconds: Option<u64>,
        tenant: Option<String>,
    ) -> PlanResult<Self> {
        let max = COMPARISON_TIMEOUT.as_secs();
        let seconds = seconds.unwrap_or(max);
        if !(1..=max).contains(&seconds) {
            return Err(PlanError::malformed(format!("timeout is {seconds}, expected 1 to {max} seconds")));
        }
        let count = check_count(count.unwrap_or(DEFAULT_COUNT))?;
        Ok(Self { count, timeout: Duration::from_secs(seconds), tenant, focus: Vec::new() })
    }

    pub(super) fn covers(&self, tenant: Option<&str>) -> bool {
        self.tenant.is_none() || self.tenant.as_deref() == tenant
    }
}

//! `weir gateway check`, and the readiness of new instances, against real brokers.

pub(crate) mod pulsar;
mod rocketmq;

use crate::cli::gateway_check::Report;

impl Report {
    /// Asserts that one of the totals is zero.
    #[track_caller]
    pub(crate) fn has_no(&self, total: &str) -> &Self {
        assert_eq!(self.0[total], 0, "{:#}", self.0);
        self
    }
}

//! The demo's operator, who empties the quarantine that the sample failures fill.
//!
//! A quarantined message retains all later messages of its topic, so the data directory would grow without it.

use std::time::Duration;

use weir_client::Admin;
use weir_client::admin::routes::DropQuarantined;

use super::rounds::{self, Rounds};

const INTERVAL: Duration = Duration::from_secs(10 * 60);

pub(super) fn start(admin: Admin) {
    rounds::repeat("the quarantine", INTERVAL, Operator(admin));
}

struct Operator(Admin);

impl Rounds for Operator {
    async fn run_round(&mut self) -> anyhow::Result<()> {
        let (topic, subscription) = ("orders".into(), "express-europe".into());
        self.0.call(DropQuarantined { topic, subscription, all: true, ..Default::default() }).await?;
        Ok(())
    }
}

//! What a subscription's filters would do with its backlog in the cluster.

use std::time::{Duration, Instant};

use weir_filter::consumer_filter::{Allowed, text_in};
use weir_filter::{OnFailure, Pinned, StepVerdict, Viewable as _, Worker};
use weir_inspect::{BacklogAnalysis, Replay, ReplayBatch, Start, ToolError};
use weir_types::{Position, TopicName};

use super::cursor::Cursor;
use crate::Gateway;
use crate::delivery::properties::find_properties;
use crate::delivery::stored_filter::admit;

/// Maximum number of entries per analysis. Pulsar: `subscriptionBacklogScanMaxEntries`.
const MAX_ANALYZED_ENTRIES: u64 = 10_000;

const ANALYSIS_TIMEOUT: Duration = Duration::from_secs(20);

impl Gateway {
    /// Evaluates the backlog of a non-partitioned topic or a partition as a dry run. The cluster does not say which
    /// messages of a batch are acknowledged, so all of them count.
    ///
    /// # Errors
    /// Fails if the subscription does not exist, the cluster cannot be read, or the filters cannot be called.
    pub async fn analyze_backlog(
        &self,
        topic: &TopicName,
        subscription: &str,
        from: Option<Position>,
    ) -> Result<BacklogAnalysis, ToolError> {
        let cursor = Cursor::fetch(&self.rest, topic, subscription).await?;
        let cursor = cursor.ok_or_else(|| ToolError::SubscriptionNotFound(subscription.to_owned()))?;
        let properties = find_properties(self, topic, subscription).await?;
        let properties =
            properties.ok_or_else(|| ToolError::SubscriptionNotFound(subscription.to_owned()))?;
        let consumer_filter = match text_in(&properties)
            .filter(|_| self.consumer_filters.allowed() != Allowed::Off)
        {
            Some(text) => {
                Some(admit(self, topic, text).await.map_err(weir_pulsar_common::RequestError::from)?)
            }
            None => self.subscriptions.get(topic, subscription).and_then(|served| served.consumer_filter()),
        };
        let policy = self.policy_of(topic, subscription).await;
        let chain = self.bindings.chain_with(topic, subscription, &policy, consumer_filter);
        let start = Start::At(cursor.start().max(from.unwrap_or(cursor.start())));
        let replay = self.replay(topic, Some(subscription), start).await?;
        let work = move |worker: &mut Worker| {
            analyze(worker, chain.map(|chain| chain.pin()).as_ref(), &cursor, replay)
        };
        self.inspector.dry_runs.run(work).await
    }
}

fn analyze(
    worker: &mut Worker,
    chain: Option<&Pinned>,
    cursor: &Cursor,
    mut replay: Replay,
) -> Result<BacklogAnalysis, ToolError> {
    if let Some(paused) = chain.and_then(Pinned::paused) {
        return Err(ToolError::NotAllowed(format!("the filters cannot be called: {}", paused.reason)));
    }
    let (mut analysis, start) = (BacklogAnalysis::default(), Instant::now());
    while let Some(batch) = replay.read()? {
        if analysis.entries >= MAX_ANALYZED_ENTRIES || start.elapsed() > ANALYSIS_TIMEOUT {
            analysis.aborted = true;
            break;
        }
        let mut verdicts = verdicts(worker, chain, &batch)?.into_iter();
        for (position, messages) in batch.entries() {
            let own = Vec::from_iter(verdicts.by_ref().take(messages));
            let count = |verdict| own.iter().filter(|it| **it == verdict).count() as u64;
            if !cursor.is_acknowledged(position) {
                analysis.add(
                    position,
                    messages as u64,
                    count(StepVerdict::Accepted),
                    count(StepVerdict::Rescheduled),
                );
            }
        }
    }
    // These messages, such as encrypted ones, have no verdict.
    analysis.messages += replay.unreadable();
    *match chain {
        Some(_) => &mut analysis.filter_rescheduled_messages,
        None => &mut analysis.filter_accepted_messages,
    } += replay.unreadable();
    Ok(analysis)
}

/// Returns what happens to each message. A failure takes the verdict that its policy amounts to.
fn verdicts(
    worker: &mut Worker,
    chain: Option<&Pinned>,
    batch: &ReplayBatch,
) -> Result<Vec<StepVerdict>, ToolError> {
    let Some(chain) = chain else {
        return Ok((0..batch.messages()).map(|_| StepVerdict::Accepted).collect());
    };
    let mut steps = Vec::new();
    batch
        .view(chain.reads(), &mut |view| steps = worker.evaluate_steps(chain, view))
        .map_err(ToolError::Cluster)?;
    let outcome = |mut steps: Vec<StepVerdict>| match (steps.pop(), chain.on_failure()) {
        (None, _) | (Some(StepVerdict::Failed(_)), OnFailure::Deliver) => StepVerdict::Accepted,
        (Some(StepVerdict::Failed(_)), OnFailure::Discard) => StepVerdict::Rejected,
        (Some(StepVerdict::Failed(_)), _) => StepVerdict::Rescheduled,
        (Some(verdict), _) => verdict,
    };
    Ok(steps.into_iter().map(outcome).collect())
}

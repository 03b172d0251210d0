//! Evaluation of a consumer's entries on the filter workers.
//!
//! A future that can ask the cluster takes over ten kilobytes. Each is boxed, so that a job without one stays small, because
//! all consumers of a topic have a job at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use weir_filter::consumer_filter::text_in;
use weir_filter::{
    Chain, OnFailure, Panicked, PauseReason, PauseStatus, Paused, Pinned, SubscriptionSchedule,
    TopicSchedule, Worker,
};
use weir_inspect::RemoteTag;
use weir_pipeline::{
    BatchResult, Clearance, ConsumerIdentity, EntryTask, EvaluationPurpose, FollowingChunks, Indexes,
    SubscriptionContext, TaskAction, WaitReason,
};
use weir_pulsar_common::RequestError;
use weir_types::{Domain, Field, Position};
use weir_wire::pulsar::codec::MAX_UNCOMPRESSED_SIZE;
use weir_wire::pulsar::entry::{self, Entry, Origin};

use super::properties::StoredProperties;
use super::queue::{ChainTraits, Evaluated, Pause, Tasks, Work};
use super::stored_filter::SubscriptionFilter;
use super::subscriptions::Subscription;
use crate::Gateway;
use crate::cluster::index_acks::IndexAckSupport;
use crate::cluster::schema_reuse::REPLACED_SCHEMA;
use crate::cluster::schemas::{Fetched, SchemaCache};

/// Delay after a failure that is not a filter's.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Interval at which an incomplete chunked message is checked for a timeout.
const CHUNK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An entry that declares more messages than this is checked before its evaluation. If it cannot be opened, it
/// counts as one message, because each waiting message takes memory and a broker does not verify the count.
const MAX_UNCHECKED_MESSAGES: u32 = 4096;

type Task = EntryTask<RemoteTag>;
type Properties = Arc<BTreeMap<String, String>>;

/// The outcome of a task that needs no evaluation.
enum Shortcut {
    Accept(Clearance),
    Reject,
    AwaitChunks,
}

/// The result of the first time slice. [`Evaluated`] describes the flags.
struct Begun {
    batch: BatchResult<RemoteTag>,
    probe_has_verdict: bool,
    was_run: bool,
}

/// A consumer, as far as filters can see it.
pub(crate) struct Evaluator {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) subscription: Arc<Subscription>,
    pub(crate) topic: Arc<TopicSchedule>,
    pub(crate) consumer: (u64, Arc<ConsumerIdentity>),
    /// The properties of a non-durable subscription. Those of a durable one come from the cluster.
    pub(crate) own_properties: Option<Properties>,
    /// With the time from which its answers count.
    pub(crate) stored_properties: Option<(Arc<StoredProperties>, Instant)>,
    pub(crate) schemas: Arc<SchemaCache>,
    pub(crate) filter: Option<Arc<SubscriptionFilter>>,
    pub(crate) reads_compacted: bool,
    pub(crate) index_acks: Arc<IndexAckSupport>,
}

impl Pause {
    fn because(reason: String) -> Self {
        Self { status: PauseStatus::unavailable(reason), delay: RETRY_DELAY, is_failing: false }
    }
}

fn check_same(is_same: bool) -> Result<(), Pause> {
    is_same.ok_or_else(|| Pause::because("the subscription's filter has changed".to_owned()))
}

impl From<Paused> for Pause {
    fn from(paused: Paused) -> Self {
        let is_failing = matches!(paused.reason, PauseReason::CircuitOpen { .. });
        Self { status: paused.reason.status(), delay: paused.retry_after, is_failing }
    }
}

impl From<Panicked> for Pause {
    fn from(panicked: Panicked) -> Self {
        Self::because(panicked.to_string())
    }
}

impl From<RequestError> for Pause {
    fn from(error: RequestError) -> Self {
        Self::because(error.text)
    }
}

impl Evaluator {
    /// Returns the properties that the cluster stores with the subscription. A consumer need not repeat them.
    async fn stored_properties(&self) -> Result<Properties, RequestError> {
        match &self.stored_properties {
            Some((stored, since)) => Box::pin(stored.fresh(&self.gateway, *since)).await,
            None => Ok(Arc::default()),
        }
    }

    /// Carries out work for delivery, when it is the consumer's turn. Without a chain, all messages are accepted.
    pub(crate) async fn deliver(
        self: Arc<Self>,
        chain: Option<Arc<Chain>>,
        work: Work,
        schedule: &mut SubscriptionSchedule,
    ) -> Evaluated {
        if chain.is_none() {
            schedule.before_evaluation(None).await;
        } else if let Some(last) =
            work.tasks.last_position().filter(|_| work.purpose == EvaluationPurpose::Delivery)
        {
            schedule.record_read(self.topic.continues_after(last));
        }
        let evaluated = Arc::clone(&self).run(chain, work, Some(schedule)).await;
        // Publishes are not decoded, so a topic's traffic is what its consumers get.
        self.topic.record_traffic();
        schedule.end_time_slice();
        evaluated
    }

    /// Carries out the work of a search. It takes no turns, and never uses the spare thread.
    pub(crate) async fn search(self: &Arc<Self>, chain: &Arc<Chain>, work: Work) -> Evaluated {
        Arc::clone(self).run(Some(Arc::clone(chain)), work, None).await
    }

    async fn run(
        self: Arc<Self>,
        chain: Option<Arc<Chain>>,
        work: Work,
        schedule: Option<&mut SubscriptionSchedule>,
    ) -> Evaluated {
        let evaluated = match (self.check_current(chain.as_deref()).await, chain) {
            (Err(pause), _) => Err(pause),
            (Ok(()), Some(chain)) => self.filter(chain, work, schedule).await,
            (Ok(()), None) => self.accept(work).await,
        };
        evaluated.unwrap_or_else(|pause| Evaluated { pause: Some(pause), ..Evaluated::default() })
    }

    /// Succeeds only if a read shows the stored filter of `chain`, and has begun when the entry `end` was known to exist.
    pub(crate) async fn confirm(&self, chain: Option<&Chain>, end: (Position, Instant)) -> Result<(), Pause> {
        let (stored, since) = self.stored_properties.as_ref().expect("a stored filter has stored properties");
        let properties = stored.confirm(&self.gateway, end, *since).await?;
        self.check_current(chain).await?;
        check_same(text_in(&properties) == chain.and_then(Chain::consumer_filter).map(|filter| filter.text()))
    }

    /// Fails if the subscription is known to have other filters than those of `chain`, or none are known.
    async fn check_current(&self, chain: Option<&Chain>) -> Result<(), Pause> {
        if let Some(reason) = self.gateway.shared_state.stale_reason() {
            return Err(Pause::because(reason));
        }
        let (Some(filter), Some((stored, since))) = (&self.filter, &self.stored_properties) else {
            return Ok(());
        };
        let current = if filter.needs_reads() || stored.has_filter() {
            let Subscription { topic, name, .. } = &*self.subscription;
            let fresh = Box::pin(stored.fresh(&self.gateway, *since)).await;
            // A slow admin API must still be followed, so an answer counts even if it is no longer fresh.
            Box::pin(filter.follow(&self.gateway, (topic, name), stored.latest(*since).unwrap_or(fresh)))
                .await?
        } else {
            filter.current()
        };
        check_same(current.as_ref() == chain.and_then(Chain::consumer_filter))
    }

    async fn accept(self: Arc<Self>, mut work: Work) -> Result<Evaluated, Pause> {
        let workers = Arc::clone(&self.gateway.workers);
        let context = self.context(Arc::default());
        let run = move |worker: &mut Worker| {
            self.subscription.evaluator.run(worker, &context, work.purpose, None, work.tasks.take())
        };
        Ok(Evaluated {
            results: workers.run(run).await?.evaluated,
            traits: Some(ChainTraits::default()),
            ..Evaluated::default()
        })
    }

    async fn filter(
        self: Arc<Self>,
        chain: Arc<Chain>,
        mut work: Work,
        mut schedule: Option<&mut SubscriptionSchedule>,
    ) -> Result<Evaluated, Pause> {
        let chain = chain.pin_async().await.map_err(Panicked::from)?.check_abandoned()?;
        // A probe without tasks is meant to close an open circuit breaker.
        if let Some(pause) = chain.paused().cloned().map(Pause::from)
            && !(pause.is_failing && work.tasks.last_position().is_none())
        {
            return Err(pause);
        }
        let properties = match &self.own_properties {
            Some(properties) => Arc::clone(properties),
            None if chain.reads().iter().any(Field::needs_subscription_properties) => {
                self.stored_properties().await?
            }
            None => Arc::default(),
        };
        let mut context = self.context(properties);
        let purpose = work.purpose;
        let mut lacks_version = false;
        if chain.reads().iter().any(Field::is_schema_field) {
            let fetched = Box::pin(self.fetch_schemas(&mut work, &chain)).await?;
            lacks_version = fetched.lacks_version;
            context.schemas = Arc::new(fetched.schemas);
        }
        let begin = {
            let this = Arc::clone(&self);
            let context = context.clone();
            let chain = chain.clone();
            move |worker: &mut Worker| this.begin(worker, &context, &chain, work)
        };
        // Only now, so that no slot is held while the cluster is asked.
        if let Some(schedule) = &mut schedule {
            schedule.before_evaluation(Some(&chain)).await;
        }
        let workers = &self.gateway.workers;
        let is_scan = schedule.as_ref().is_none_or(|schedule| schedule.is_busy());
        let job = workers.submit(is_scan, &chain, begin).await;
        let Begun { mut batch, probe_has_verdict, was_run } = job.wait_or_abandon(&chain).await??;
        while batch.has_partial_entry() {
            let this = Arc::clone(&self);
            let context = context.clone();
            let pinned = chain.clone();
            let resume = move |worker: &mut Worker| {
                this.subscription.evaluator.resume(worker, &context, purpose, &pinned, batch)
            };
            batch = workers.submit(is_scan, &chain, resume).await.wait_or_abandon(&chain).await??;
        }
        if let Some(schedule) = schedule {
            schedule.record_evaluation(batch.evaluated.len(), batch.elapsed);
        }
        // A message without a version does not show that the topic has a new schema, except by failing.
        if lacks_version
            && batch.stats.last_failure.is_some()
            && Box::pin(self.schemas.was_outdated(&context.topic, chain.reads())).await
        {
            return Err(Pause::because("the topic's schema has changed".to_owned()));
        }
        if purpose != EvaluationPurpose::DryRun {
            self.subscription.stats.lock().add(&batch.stats);
        }
        Ok(Evaluated {
            results: batch.evaluated,
            pause: batch.paused.map(Pause::from),
            traits: Some(ChainTraits {
                is_per_attempt: chain.reads().iter().any(Field::is_per_attempt),
                routes: chain.reads().iter().any(Field::is_consumer_field),
                pauses: self.pauses(chain.on_failure()),
                gives_verdicts: chain.gives_verdicts(),
            }),
            probe_has_verdict,
            was_run,
            revision: Some(chain.revision()),
        })
    }

    /// Fetches the schemas of the entries, and marks those as undecodable whose definition is in doubt.
    async fn fetch_schemas(&self, work: &mut Work, chain: &Pinned) -> Result<Fetched, Paused> {
        let all = work.tasks.entries().into_iter().chain(work.probe.as_ref().map(|probe| &*probe.bytes));
        let intact = all.enumerate().filter(|(_, bytes)| !entry::is_damaged(bytes));
        let (indexes, entries): (Vec<_>, Vec<_>) =
            intact.filter_map(|(index, bytes)| Some((index, Origin::read(bytes)?))).unzip();
        let fetched = self.schemas.fetch_for(&self.subscription.topic, &entries, chain).await;
        let fetched = fetched.map_err(|reason| Paused::unavailable(PauseReason::NoSchema { reason }))?;
        if !fetched.doubtful.is_empty() {
            let mut tasks = work.tasks.take();
            let mut all = Vec::from_iter(tasks.iter_mut().chain(&mut work.probe));
            for entry in &fetched.doubtful {
                all[indexes[*entry]].schema_doubt = Some(REPLACED_SCHEMA);
            }
            work.tasks = Tasks::Each(tasks);
        }
        Ok(fetched)
    }

    /// Returns whether a failed message stops delivery under this policy.
    fn pauses(&self, policy: OnFailure) -> bool {
        let is_persistent = self.subscription.topic.domain() == Domain::Persistent;
        let has_quarantine = self.own_properties.is_none();
        if has_quarantine { policy == OnFailure::Pause } else { !policy.may_skip(is_persistent, false) }
    }

    /// Returns whether an incomplete chunked message passes, although other failures would stop delivery.
    fn passes_abandoned(&self, policy: OnFailure) -> bool {
        self.pauses(policy) && self.own_properties.is_some() && policy.may_skip(true, true)
    }

    fn context(&self, properties: Arc<BTreeMap<String, String>>) -> SubscriptionContext {
        let Subscription { topic, name, .. } = &*self.subscription;
        let schemas = Arc::clone(&self.schemas);
        SubscriptionContext {
            topic: topic.clone(),
            subscription: Some(Arc::clone(name)),
            properties,
            schemas,
        }
    }

    /// Runs the first time slice.
    fn begin(
        &self,
        worker: &mut Worker,
        context: &SubscriptionContext,
        chain: &Pinned,
        mut work: Work,
    ) -> Begun {
        let evaluator = &self.subscription.evaluator;
        let probe_has_verdict = match &mut work.probe {
            Some(task) => {
                self.prepare(task, chain).is_none() && evaluator.probe(worker, context, chain, task)
            }
            None => false,
        };
        // No entry that can be decoded as part of a run needs any other preparation.
        if let Tasks::Run(run) = &mut work.tasks {
            run.common.target.consumer = Some(self.consumer.clone());
            if let Some(batch) = evaluator.run_together(worker, context, work.purpose, chain, run) {
                return Begun { batch, probe_has_verdict, was_run: true };
            }
        }
        let (mut tasks, mut shortcuts) = (work.tasks.take(), Vec::new());
        let needs_no_evaluation = |task: &mut Task| {
            let Some(shortcut) = self.prepare(task, chain) else { return false };
            shortcuts.push(shortcut);
            true
        };
        let decided = Vec::from_iter(tasks.extract_if(.., needs_no_evaluation));
        let mut batch = evaluator.run(worker, context, work.purpose, Some(chain), tasks);
        batch.evaluated.extend(decided.into_iter().zip(shortcuts).map(|(task, shortcut)| match shortcut {
            Shortcut::Accept(clearance) => task.accept(clearance),
            Shortcut::Reject => task.reject(),
            Shortcut::AwaitChunks => task.wait(&WaitReason::NotEvaluated(CHUNK_POLL_INTERVAL)),
        }));
        Begun { batch, probe_has_verdict, was_run: false }
    }

    /// Completes a task, and returns its outcome if it needs no evaluation.
    fn prepare(&self, task: &mut Task, chain: &Pinned) -> Option<Shortcut> {
        task.target.consumer = Some(self.consumer.clone());
        let open =
            |bytes: &Bytes| Entry::parse_verified(bytes).and_then(|entry| entry.open(MAX_UNCOMPRESSED_SIZE));
        if task.messages > MAX_UNCHECKED_MESSAGES && !open(&task.bytes).is_ok_and(|batch| batch.is_batch()) {
            task.messages = 1;
            task.action = TaskAction::Evaluate(Indexes::All);
        }
        if !chain.reads().contains(&Field::Payload) {
            task.chunks = FollowingChunks::None;
        } else if let Some(chunk) = entry::dispatch_metadata(&task.bytes).chunk {
            match (&task.chunks, Clearance::unrestricted(Some(chain))) {
                // It fails to decode, whichever other chunks there are.
                _ if entry::is_damaged(&task.bytes) => task.chunks = FollowingChunks::None,
                (FollowingChunks::Missing(_) | FollowingChunks::TooLarge, _) => {}
                // Its first chunk went elsewhere. The client cannot assemble it either, and discards it.
                (_, Some(clearance))
                    if chunk.index > 0
                        && !chain.has_consumer_filter()
                        && !chain.may_miss_copy(&task.bytes) =>
                {
                    return Some(Shortcut::Accept(clearance));
                }
                // A reader has no quarantine, and loses nothing by skipping it.
                _ if chunk.index > 0 && self.own_properties.is_some() => return Some(Shortcut::Reject),
                (FollowingChunks::Incomplete, _) => {
                    return Some(Shortcut::AwaitChunks);
                }
                // The producer has abandoned it, so it would stop a reader permanently.
                (following, _)
                    if !is_complete(following, chunk.total) && self.passes_abandoned(chain.on_failure()) =>
                {
                    return Some(Shortcut::Reject);
                }
                (FollowingChunks::None, _) => {
                    task.chunks =
                        FollowingChunks::Missing("the other chunks of the message have not arrived");
                }
                _ => {}
            }
        }
        if self.reads_compacted
            && let TaskAction::Evaluate(indexes) = &task.action
            && let Ok(batch) = open(&task.bytes)
            && batch.messages().any(|message| message.is_compacted_out())
        {
            let is_present = |index: &u32| {
                batch.message(*index as usize).is_some_and(|message| !message.is_compacted_out())
            };
            let present = Indexes::Only(indexes.iter(task.messages).filter(is_present).collect());
            if present.is_empty() {
                return Some(Shortcut::Reject);
            }
            task.action = TaskAction::Evaluate(present);
        }
        None
    }
}

/// Returns whether a client could assemble a message of `total` chunks from its first chunk and these.
fn is_complete(following: &FollowingChunks, total: u64) -> bool {
    let FollowingChunks::Complete(chunks) = following else { return false };
    let indexes = chunks.iter().filter_map(|bytes| Some(entry::dispatch_metadata(bytes).chunk?.index));
    BTreeSet::from_iter(indexes).len() as u64 + 1 >= total
}

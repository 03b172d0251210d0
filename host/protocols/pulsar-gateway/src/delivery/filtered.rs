//! A filtered consumer: starts the jobs that its queue asks for, and sends the frames that result.

mod controls;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tracing::{info, warn};
use weir_filter::PauseStatus;
use weir_filter::{Chain, ChainRevision, SubscriptionSchedule};
use weir_pipeline::{Chunk, EntryDecoder as _};
use weir_pulsar_common::ClientKind;
use weir_state::Mark;
use weir_types::Position;
use weir_wire::pulsar::command::{
    CommandAck, CommandFlow, CommandGetLastMessageIdResponse, CommandRedeliverUnacknowledgedMessages,
};

use self::controls::recovery_of;
use super::acks::{Acks, Effects, Event, MAX_IDS, individual, position, whole};
use super::batch_form::Circumstances;
use super::compaction::PassedOver;
use super::confirmation::Confirmation;
use super::evaluation::Evaluator;
use super::memory::{Memory, Shortage};
use super::queue::{DeadLetters, Dispatch, Evaluated, Form, Layout, Pause, Queue, Received, Rules};
use super::stored_filter::FilterState;
use super::subscriptions::ConsumerStatus;
use super::surplus::Surplus;
use super::tail::{Search, Tail};
use super::witness::SearchError;
use super::{advice, dead_letter, properties, witness};
use crate::cluster::broker_settings::Warning;
use crate::cluster::credentials::Credentials;
use crate::stream::Outbound;

/// Interval at which a consumer that waits for a timer checks whether its filters have changed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval at which a consumer that is busy or has waiting entries asks the broker for the cursor and the topic's end.
const POSITIONS_INTERVAL: Duration = Duration::from_secs(2);

/// Time for which dead letters may keep a connection that is short of memory from reading. Any longer, and its client could
/// miss a PONG and reconnect, which would start them again.
const MAX_WAIT_FOR_LETTERS: Duration = Duration::from_secs(10);

/// The state of a filtered consumer.
pub(crate) struct Filtered {
    pub(crate) queue: Queue,
    pub(crate) acks: Acks,
    pub(crate) evaluator: Arc<Evaluator>,
    pub(crate) chain: Option<Arc<Chain>>,
    serial: u64,
    client: ClientKind,
    rules: Rules,
    /// The generations of the bindings and the extensions when `chain` was last used.
    generations: (u64, u64),
    /// That of the last evaluation, until it is outdated.
    revision: Option<ChainRevision>,
    /// The number of times that this consumer's filters may have changed.
    restarts: u64,
    tail: Option<Tail>,
    /// Why the last search for the tail failed, if it did.
    tail_warning: Option<String>,
    /// Absent while an evaluation has it.
    schedule: Option<Box<SubscriptionSchedule>>,
    /// Whether the client has received an entry.
    has_delivered: bool,
    /// Whether the schedule was busy after the last evaluation.
    is_busy: bool,
    surplus: Surplus,
    confirmation: Confirmation,
    /// Present if it reads the compacted topic, and has subscribed during the current recovery.
    pub(super) passed_over: Option<PassedOver>,
    /// The highest epoch in the client's redelivery requests.
    epoch: Option<u64>,
    /// Whether to ask for the topic's end, so that the next confirmation or the window covers it.
    wants_end: bool,
    /// When to ask the broker for its positions next.
    positions_due: Option<Instant>,
    /// The topic's last entry, until it is used to search for a witness.
    last_entry: Option<Position>,
    /// The position up to which such searches have got, exclusive.
    searched: Option<Position>,
    running: RunningJobs,
    /// Permits that wait while the broker is tested for index acknowledgements. Those would not restart a consumer that
    /// has reached its limit of unacknowledged messages meanwhile. They also wait while `confirmation` is full.
    unsent_permits: u32,
    /// Until when the dead letters that are being published count as a job that soon frees memory.
    letters_due: Option<Instant>,
    /// What the connection's memory accounting knows of the queue: its bytes, and whether it is busy.
    accounted: (usize, bool),
    memory: Arc<Memory>,
    /// The right to complete a chunked message beyond the total limit.
    overdraft: Option<OwnedSemaphorePermit>,
    status: ConsumerStatus,
}

#[derive(Default)]
struct RunningJobs {
    timer: bool,
    mark: bool,
    witness: bool,
    index_acks: bool,
}

/// The result of a job for one consumer. Searches return the generations or the restart that they hold for.
pub(crate) enum ConsumerEvent {
    Evaluated(Evaluated, Box<SubscriptionSchedule>),
    Published(Result<(), String>),
    Recorded(Mark),
    Timer,
    Confirmed(Result<(), Pause>),
    IndexAckSupport(bool),
    Tail(Result<Tail, String>, (u64, u64)),
    Witness(Result<Box<witness::Found>, SearchError>, u64),
}

impl Filtered {
    /// `permits` are those that the broker already has.
    pub(crate) fn new(
        serial: u64,
        client: ClientKind,
        evaluator: Evaluator,
        acks: Acks,
        rules: Rules,
        permits: i64,
        memory: Arc<Memory>,
    ) -> Self {
        Self {
            queue: Queue::new(rules, permits),
            acks,
            generations: evaluator.gateway.bindings.generations(),
            schedule: Some(Box::new(SubscriptionSchedule::new(&evaluator.topic))),
            has_delivered: false,
            is_busy: false,
            evaluator: Arc::new(evaluator),
            chain: None,
            serial,
            client,
            rules,
            revision: None,
            restarts: 0,
            tail: None,
            tail_warning: None,
            surplus: Surplus::None,
            confirmation: Confirmation::default(),
            passed_over: None,
            epoch: None,
            wants_end: false,
            positions_due: None,
            last_entry: None,
            searched: None,
            running: RunningJobs::default(),
            unsent_permits: 0,
            letters_due: None,
            accounted: (0, false),
            memory,
            overdraft: None,
            status: ConsumerStatus::default(),
        }
    }

    pub(crate) fn receive(&mut self, entry: Received, now: Instant) {
        if self.acks.keeps_rewritten() {
            self.notice_changes(now);
        }
        self.note_arrival(entry.position());
        self.confirmation.exists(entry.position(), entry.messages, now);
        let (chunk, form) = self.classify(&entry);
        self.queue.receive(entry, chunk, form, now);
    }

    /// Drops the verdicts of a stored filter that has changed, unless they have had their effect. Returns whether the consumer
    /// must subscribe again, because on a Key_Shared subscription nothing shows which entries have overtaken a redelivery.
    pub(crate) fn leave_stored_filter(&mut self) -> bool {
        let rejected = self.confirmation.withdraw(self.queue.rejections());
        if !rejected.is_empty() {
            let positions = match self.rules.dispatch {
                Dispatch::ByKey => return true,
                Dispatch::Single => &[],
                Dispatch::Shared => &rejected[..],
            };
            self.report(Event::RedeliveryRequested(positions));
            self.queue.take_back(&rejected, Instant::now());
        }
        self.evaluate_again();
        false
    }

    /// Returns whether its rejections need a [`Confirmation`].
    fn has_stored_filter(&self) -> bool {
        self.chain.as_ref().is_some_and(|chain| chain.consumer_filter().is_some())
            && self.evaluator.filter.as_ref().is_some_and(|it| !matches!(it.state(), FilterState::Stated(_)))
    }

    /// Drops the results for all entries that the client has not received.
    pub(crate) fn evaluate_again(&mut self) {
        let now = Instant::now();
        self.restart(now);
        for entry in self.queue.take_entries() {
            let (chunk, form) = self.classify(&entry);
            self.queue.add(entry, chunk, form, now);
        }
    }

    #[inline]
    fn classify(&mut self, entry: &Received) -> (Option<Chunk>, Form) {
        (self.evaluator.gateway.decoder.delivery_metadata(&entry.bytes).chunk, self.acks.receive(entry))
    }

    /// Returns the commands that replace an acknowledgement.
    pub(crate) fn acknowledge(&mut self, ack: CommandAck) -> Effects {
        self.report(Event::Acknowledged(ack, self.circumstances()))
    }

    pub(crate) fn set_active(&mut self, is_active: bool) {
        self.queue.set_active(is_active);
        if !is_active {
            self.report(Event::Deactivated);
        }
    }

    /// Passes an event on, and carries out the effects that concern the subscription. Returns the others.
    pub(crate) fn report(&mut self, event: Event<'_>) -> Effects {
        let mut effects = self.acks.handle(event, Instant::now());
        let Evaluator { gateway, subscription, .. } = &*self.evaluator;
        for mark in effects.detached_marks.drain(..) {
            gateway.records.mark_detached(&subscription.topic, &subscription.name, mark);
        }
        if let Some(warning) = effects.warning.take() {
            subscription.warn(warning);
        }
        if let Some(advice) = effects.advice.take() {
            subscription.advise(advice);
        }
        if self.acks.forms().is_confirmed() {
            subscription.has_index_acks.store(true, Ordering::Relaxed);
        }
        effects
    }

    pub(crate) fn circumstances(&self) -> Circumstances {
        Circumstances {
            reads_tables: self.chain.as_ref().is_some_and(|chain| chain.may_read_tables()),
            is_confirmed_here: self.evaluator.subscription.has_index_acks.load(Ordering::Relaxed),
        }
    }

    /// Returns whether to ask the broker for its [positions](Self::positions) now.
    pub(crate) fn wants_positions(&mut self) -> bool {
        let is_waiting = self.queue.is_waiting() && self.rules.is_persistent;
        if !is_waiting {
            self.searched = None;
            self.queue.read_ahead(false);
        }
        self.wants_end |= self.queue.take_end_request();
        if std::mem::take(&mut self.wants_end) || self.surplus.held_until(Instant::now()).is_some() {
            return true;
        }
        // The scheduler needs the publish rate of a busy consumer's topic.
        if !(is_waiting || (self.is_busy && self.rules.is_persistent)) {
            self.positions_due = None;
            return false;
        }
        let now = Instant::now();
        let is_due = self.positions_due.take_if(|due| *due <= now).is_some();
        self.positions_due.get_or_insert(now + POSITIONS_INTERVAL);
        is_due
    }

    /// A reader has no durable cursor, and a compacted read can be behind its own.
    fn follows_cursor(&self) -> bool {
        self.rules.has_quarantine && self.rules.is_persistent && !self.evaluator.reads_compacted
    }

    /// Learns of entries that an operator has skipped, and of new ones.
    pub(crate) fn positions(&mut self, response: &CommandGetLastMessageIdResponse) {
        self.surplus = Surplus::None;
        if let Some(mark) = &response.consumer_mark_delete_position
            && (self.queue.is_waiting() || self.queue.has_surplus())
            && self.follows_cursor()
        {
            self.queue.skip_to(position(mark));
        }
        self.last_entry =
            Some(position(&response.last_message_id)).filter(|last| last.entry.cast_signed() >= 0);
        if let Some(last) = self.last_entry {
            self.evaluator.topic.record_end(last);
            self.queue.set_end(last);
            self.confirmation.exists(last, 0, Instant::now());
        }
    }

    pub(crate) fn handle(&mut self, event: ConsumerEvent) {
        match event {
            ConsumerEvent::Evaluated(mut evaluated, schedule) => {
                if let Some(revision) = evaluated.revision.take() {
                    self.notice_changes(Instant::now());
                    self.revision = Some(revision);
                }
                self.is_busy = schedule.is_busy();
                self.schedule = Some(schedule);
                self.queue.evaluated(evaluated, Instant::now());
            }
            ConsumerEvent::Published(result) => {
                self.letters_due = None;
                self.queue.has_slow_letters = false;
                self.queue.published(result, Instant::now());
            }
            ConsumerEvent::Recorded(mark) => {
                self.running.mark = false;
                self.report(Event::Recorded(mark));
            }
            ConsumerEvent::Timer => self.running.timer = false,
            ConsumerEvent::Confirmed(result) => self.confirmation.end_read(result, Instant::now()),
            ConsumerEvent::IndexAckSupport(is_supported) => {
                self.running.index_acks = false;
                self.report(Event::IndexAckSupport(is_supported));
                if !is_supported {
                    self.evaluator.subscription.warn(&Warning::of_index_acks("off").to_string());
                }
            }
            ConsumerEvent::Tail(Ok(tail), generations) => {
                self.tail = (generations == self.generations).then_some(tail);
                self.tail_warning = None;
            }
            ConsumerEvent::Tail(Err(warning), _) => self.tail_warning = Some(warning),
            ConsumerEvent::Witness(result, restarts) => {
                self.running.witness = false;
                match result {
                    Ok(found) if restarts == self.restarts => {
                        self.searched = Some(found.next);
                        if let Some(witness) = found.witness {
                            self.queue.witnessed(witness, Instant::now());
                        }
                    }
                    Ok(_) => {}
                    Err(SearchError::Other(error)) => {
                        let warning =
                            format!("cannot test the failing filter on newer messages: {}", error.text);
                        self.evaluator.subscription.warn(&warning);
                    }
                    Err(SearchError::NoReader(error)) => {
                        self.queue.read_ahead(true);
                        let warning = format!(
                            "cannot open a reader to test the failing filter on newer messages: {}; the consumer reads \
                             ahead instead, up to half of limits.pending-deliveries. For longer runs of bad messages, \
                             let the topic have one more consumer and subscription",
                            error.text
                        );
                        self.evaluator.subscription.warn(&warning);
                    }
                }
            }
        }
    }

    /// Returns a search for the last deliverable message, and the generations that it holds for. Returns `None` if
    /// no filter applies.
    pub(crate) fn search(&mut self, credentials: &Credentials) -> Option<(Search, (u64, u64))> {
        self.notice_changes(Instant::now());
        let search = Search {
            evaluator: Arc::clone(&self.evaluator),
            chain: self.chain.clone()?,
            rules: self.rules,
            form: self.acks.forms().usual(),
            exceptions: self.acks.forms().exceptions(),
            credentials: credentials.clone(),
            known: self.tail,
        };
        Some((search, self.generations))
    }

    /// Forgets what depends on filters that have changed.
    pub(crate) fn restart(&mut self, now: Instant) {
        self.queue.retry_now(now);
        self.revision = None;
        self.restarts += 1;
        self.tail = None;
        self.searched = None;
        self.report(Event::FiltersChanged(self.circumstances()));
    }

    /// Returns a job that adds a mark to the subscription's record.
    fn record(&self, mark: Mark) -> impl Future<Output = ()> + use<> {
        let gateway = Arc::clone(&self.evaluator.gateway);
        let subscription = Arc::clone(&self.evaluator.subscription);
        async move { gateway.records.mark(&subscription.topic, &subscription.name, mark).await }
    }

    /// Starts the jobs and sends the frames that are due. `event` wraps the result of a job.
    pub(crate) fn advance<E: Send + 'static>(
        &mut self,
        to_client: &mut Outbound,
        to_broker: &mut Outbound,
        credentials: &Credentials,
        jobs: &mut JoinSet<E>,
        event: impl Fn(ConsumerEvent) -> E + Copy + Send + Sync + 'static,
    ) {
        let now = Instant::now();
        self.notice_changes(now);
        if self.letters_due.take_if(|due| *due <= now).is_some() {
            self.queue.has_slow_letters = true;
        }
        self.account();
        self.forward_postponed(to_broker);
        self.request_redeliveries(to_broker);
        self.acknowledge_removed(to_broker);
        if let Some(work) = self.queue.work(now) {
            let evaluator = Arc::clone(&self.evaluator);
            let chain = self.chain.clone();
            let mut schedule = self.schedule.take().expect("the queue has one evaluation at a time");
            jobs.spawn(async move {
                event(ConsumerEvent::Evaluated(evaluator.deliver(chain, work, &mut schedule).await, schedule))
            });
        } else if let Some(schedule) = &mut self.schedule {
            schedule.idle();
        }
        if let Some(letters) = self.queue.dead_letters() {
            self.letters_due = Some(now + MAX_WAIT_FOR_LETTERS);
            let job = self.give_up(letters, credentials);
            jobs.spawn(async move { event(ConsumerEvent::Published(job.await)) });
        }
        if let Some(search) = self.search_witness(credentials) {
            jobs.spawn(async move { event(search.await) });
        }
        self.deliver(to_client, now);
        if let Some(end) = self.confirmation.start_read(now) {
            self.wants_end = true;
            let (evaluator, chain) = (Arc::clone(&self.evaluator), self.chain.clone());
            jobs.spawn(async move {
                event(ConsumerEvent::Confirmed(evaluator.confirm(chain.as_deref(), end).await))
            });
        }
        if let Some(test) = self.test_index_acks(credentials) {
            jobs.spawn(async move { event(test.await) });
        }
        self.answer_broker(to_broker, now);
        // A non-durable subscription ends with the connection, and only a reader that has a message says where to go on.
        let resumes = self.rules.has_quarantine || (self.has_delivered && self.acks.forms().is_reader());
        if !resumes && self.rules.is_persistent && self.queue.must_reconnect() {
            self.queue.redeliver(&[]);
            to_broker.send(self.redelivery(&[]));
            self.answer_broker(to_broker, now);
        }
        if let Some(&mark) = self.acks.forms().unrecorded().first().filter(|_| !self.running.mark) {
            self.running.mark = true;
            let job = self.record(mark);
            jobs.spawn(async move {
                job.await;
                event(ConsumerEvent::Recorded(mark))
            });
        }
        let timers = [
            self.queue.next_timer(),
            self.acks.next_timer(),
            self.confirmation.next_timer(),
            self.surplus.held_until(now),
            self.letters_due,
            self.has_deferred_commands().then(|| now + POLL_INTERVAL),
        ];
        if let Some(due) = timers.into_iter().flatten().min().filter(|_| !self.running.timer) {
            self.running.timer = true;
            jobs.spawn(async move {
                tokio::time::sleep_until(due.min(now + POLL_INTERVAL).into()).await;
                event(ConsumerEvent::Timer)
            });
        }
        self.report_memory();
        self.publish_status(now);
    }

    fn notice_changes(&mut self, now: Instant) {
        let generations = self.evaluator.gateway.bindings.generations();
        let is_new_generation = std::mem::replace(&mut self.generations, generations) != generations;
        let is_concerned = match &mut self.revision {
            Some(revision) => !revision.is_current(self.chain.as_deref()),
            None => is_new_generation,
        };
        if is_concerned {
            self.restart(now);
        } else if is_new_generation {
            // A renewed table or an accepted rollback ends a pause, and changes no verdict.
            self.queue.resume(now);
        }
    }

    fn report_memory(&mut self) {
        let accounted = (self.queue.bytes(), self.queue.is_evaluating() || self.letters_due.is_some());
        self.memory.update(std::mem::replace(&mut self.accounted, accounted), accounted);
    }

    /// Tells the queue of any shortage. If incomplete messages take all memory, they are completed one by one.
    fn account(&mut self) {
        self.report_memory();
        let shortage = self.memory.shortage();
        let acquire = || Arc::clone(&self.evaluator.gateway.overdraft).try_acquire_owned().ok();
        let held = self.overdraft.take();
        if shortage == Shortage::Total && self.queue.needs_chunks() {
            self.overdraft = held.or_else(acquire);
        }
        self.queue.set_shortage(if self.overdraft.is_some() { Shortage::Connection } else { shortage });
    }

    /// Arranges that the client gets again what it cannot acknowledge in the form that it has.
    fn request_redeliveries(&mut self, to_broker: &mut Outbound) {
        let Effects { redeliveries, resend, .. } = self.report(Event::Tick);
        for positions in redeliveries {
            self.queue.redeliver(&positions);
            to_broker.send(self.redelivery(&positions));
        }
        if let Some((delivery, form)) = resend {
            self.queue.repeat(delivery, form);
        }
    }

    fn redelivery(&self, positions: &[Position]) -> CommandRedeliverUnacknowledgedMessages {
        let consumer_id = self.evaluator.consumer.0;
        let message_ids = positions.iter().copied().map(whole).collect();
        CommandRedeliverUnacknowledgedMessages { consumer_id, message_ids, consumer_epoch: None }
    }

    /// Returns the job that quarantines these messages, or without a quarantine skips them.
    fn give_up(
        &self,
        letters: Vec<DeadLetters>,
        credentials: &Credentials,
    ) -> impl Future<Output = Result<(), String>> + use<> {
        let evaluator = Arc::clone(&self.evaluator);
        let has_quarantine = self.rules.has_quarantine;
        // A client that chooses the filter also chooses what fails, so it must not borrow the gateway's rights.
        let has_own_filter = self.chain.as_ref().is_some_and(|chain| chain.consumer_filter().is_some());
        let client = has_own_filter.then(|| credentials.clone());
        async move {
            let Evaluator { gateway, subscription: shared, .. } = &*evaluator;
            let topic = &shared.topic;
            let subscription = &*shared.name;
            let messages: usize = letters.iter().map(|letters| letters.messages.len()).sum();
            if !has_quarantine {
                let position @ Position { ledger, entry } = letters[0].entry.position();
                let id = position.message_id(topic, None);
                warn!(%topic, subscription, messages, %id, ledger, entry, "skipped failed messages, because there is no quarantine");
                shared.skipped.fetch_add(messages as u64, Ordering::Relaxed);
                gateway.skipped.fetch_add(messages, Ordering::Relaxed);
                return Ok(());
            }
            if let Err(error) = dead_letter::publish(gateway, client, topic, subscription, &letters).await {
                warn!(%topic, subscription, messages, error = error.text, "cannot publish to the dead-letter topic");
                return Err(error.text);
            }
            warn!(%topic, subscription, messages, "quarantined messages in the dead-letter topic");
            let messages = dead_letter::count_new(gateway, topic, subscription, &letters);
            shared.stats.lock().quarantined += messages as u64;
            gateway.quarantined.fetch_add(messages, Ordering::Relaxed);
            gateway.quarantines.add(topic, subscription, messages as u64);
            Ok(())
        }
    }

    fn search_witness(
        &mut self,
        credentials: &Credentials,
    ) -> Option<impl Future<Output = ConsumerEvent> + use<>> {
        let last = self.last_entry.take().filter(|_| !self.running.witness)?;
        let start = self.searched.max(Some(self.queue.needs_witness()?)).filter(|start| *start <= last)?;
        let search = witness::find(
            Arc::clone(&self.evaluator),
            self.chain.clone()?,
            credentials.clone(),
            (start, last),
            self.queue.candidates(start),
        );
        let restarts = self.restarts;
        self.running.witness = true;
        Some(async move { ConsumerEvent::Witness(search.await, restarts) })
    }

    fn test_index_acks(
        &mut self,
        credentials: &Credentials,
    ) -> Option<impl Future<Output = ConsumerEvent> + use<>> {
        if self.running.index_acks || !self.acks.needs_index_ack_support() {
            return None;
        }
        self.running.index_acks = true;
        let evaluator = Arc::clone(&self.evaluator);
        let credentials = credentials.clone();
        Some(async move {
            let Evaluator { gateway, subscription, index_acks, .. } = &*evaluator;
            let subscription = (&subscription.topic, &*subscription.name);
            ConsumerEvent::IndexAckSupport(index_acks.get(gateway, &credentials, subscription).await)
        })
    }

    fn deliver(&mut self, to_client: &mut Outbound, now: Instant) {
        let (has_stored_filter, is_ordered) = (self.has_stored_filter(), self.queue.is_ordered());
        if has_stored_filter {
            self.confirmation.screen(self.queue.rejections());
        }
        if self.surplus.is_outdated(now) && self.queue.has_permits() {
            self.surplus = Surplus::Asked(now);
        }
        if self.surplus.held_until(now).is_some() {
            return;
        }
        let (metrics, recovery) = (&self.evaluator.gateway.metrics, recovery_of(self.chain.as_ref()));
        self.queue.deliver(|delivery| {
            // An entry in the output no longer counts towards the limits.
            if to_client.is_backed_up() {
                return None;
            }
            if has_stored_filter
                && !self.confirmation.allows(delivery.entry.position(), delivery.is_whole(), is_ordered)
            {
                return None;
            }
            let (command, permits) = self.acks.deliver(delivery, now)?;
            self.acks.show(delivery, recovery);
            if let (ClientKind::Cpp(_), Layout::Masked { .. }, 1..) =
                (self.client, delivery.layout, command.redelivery_count())
            {
                self.evaluator.subscription.warn(advice::EMPTY_DEAD_LETTERS);
            }
            metrics.delivered_messages.inc_by(delivery.shown().count(delivery.entry.messages).into());
            metrics.delivered_bytes.inc_by(delivery.bytes.len() as u64);
            self.has_delivered = true;
            to_client.deliver(command, &delivery.bytes);
            Some(permits)
        });
        let waits_for_client = self.queue.has_surplus() && !self.queue.has_permits();
        self.surplus.update(waits_for_client && self.follows_cursor(), now);
    }

    fn answer_broker(&mut self, to_broker: &mut Outbound, now: Instant) {
        let consumer_id = self.evaluator.consumer.0;
        let mut output = self.queue.output(now);
        self.note_finished(&output.rejected);
        output.rejected.append(&mut self.acks.take_rejections());
        let mut rejected = output.rejected.into_iter();
        while !rejected.as_slice().is_empty() {
            to_broker.send(individual(consumer_id, rejected.by_ref().take(MAX_IDS).collect()));
        }
        for returned in output.returned.chunks(MAX_IDS).chain(output.rewinds.then_some(&[][..])) {
            to_broker.send(self.redelivery(returned));
        }
        self.unsent_permits = self.unsent_permits.saturating_add(output.permits);
        let must_wait = self.running.index_acks || self.confirmation.is_full() || self.queue.is_suspended();
        if self.unsent_permits > 0 && !must_wait {
            to_broker
                .send(CommandFlow { consumer_id, message_permits: std::mem::take(&mut self.unsent_permits) });
        }
    }

    fn publish_status(&mut self, now: Instant) {
        if self.queue.take_queue_advice() {
            self.evaluator.subscription.advise(advice::SMALL_QUEUE);
        }
        let risk = self.acks.risk();
        let mut failure =
            self.confirmation.failure(now, || properties::unanswered(&self.evaluator.gateway).text);
        let stopped = failure.take_if(|_| self.confirmation.stops_delivery());
        let held = failure.map(|it| format!("rejected messages stay unacknowledged: {}", it.reason));
        let status = ConsumerStatus {
            paused: self.queue.pause_status().or(stopped),
            withheld: self.queue.waiting_messages(),
            warning: advice::join(
                self.tail_warning.clone().into_iter().chain(risk.map(str::to_owned)).chain(held),
            ),
        };
        if status != self.status {
            let subscription = &self.evaluator.subscription;
            if let (None, Some(PauseStatus { reason, .. })) = (&self.status.paused, &status.paused) {
                info!(topic = %subscription.topic, subscription = &*subscription.name, reason, "delivery paused");
            }
            if let (None, Some(warning)) = (&self.status.warning, &status.warning) {
                warn!(topic = %subscription.topic, subscription = &*subscription.name, "{warning}");
            }
            subscription.consumers.lock().insert(self.serial, status.clone());
            self.status = status;
        }
    }
}

impl Drop for Filtered {
    fn drop(&mut self) {
        self.memory.update(self.accounted, (0, false));
        self.report(Event::Dropped);
        let Evaluator { gateway, subscription, stored_properties, .. } = &*self.evaluator;
        subscription.remove_consumer(self.serial);
        // Only a durable subscription of a persistent topic outlives its consumers.
        if stored_properties.is_none() {
            gateway.subscriptions.remove_unused(&subscription.topic, &subscription.name);
        }
    }
}

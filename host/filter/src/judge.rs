//! Batch evaluation: runs a chain, isolates poison messages and applies the failure policy.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_extension::clock::Stopwatch;
use weir_extension::{
    About, Broke, BrokeKind, Configured, MessageFilter, Messages, Tally, Trial, Unavailable, Verdict,
    give_way, last_words,
};

use crate::binding::OnFailure;
use crate::breaker::{Breaker, MESSAGES as ENOUGH};
use crate::chain::{Called, Failure, Judgement, Outcome, Paused, Pinned};
use crate::judge::pace::{A_MOMENT, Clock};
use crate::shadow::Said;
use crate::workers::{Worker, panic_text};

/// Time that a filter may spend in failed calls for one batch before the remaining messages are deferred.
/// Each message can take a full deadline, and as long again to recreate the instance, while other
/// subscriptions wait for the thread.
pub(crate) const ONE_BY_ONE: Duration = Duration::from_secs(2);

/// Time slice of one subscription on a filter worker, per filter.
const TURN: Duration = Duration::from_millis(200);

/// If time ran out before the whole batch was evaluated, each failed message counts as this many. A filter
/// that loops on every message then opens the breaker quickly, while one that loops only on the first message
/// does not.
const STANDS_FOR: usize = 8;

/// One filter's result for one message.
pub(crate) enum Answer {
    Accept,
    Reject,
    Reschedule(Duration),
    Broke(Broke),
    /// Other messages of the batch failed and used up the isolation budget.
    NotReached,
}

/// Parameters of one batch evaluation.
struct Asking {
    /// The first message to evaluate.
    first: u32,
    /// If set, messages left when the time slice ends wait for the next slice. Otherwise every message is
    /// evaluated or withheld.
    in_turn: bool,
    /// The messages are being retried, so their failures do not count towards opening the circuit breaker.
    is_again: bool,
}

/// The state of a batch as it passes through a chain.
struct Batch {
    /// The binding's failure policy.
    policy: OnFailure,
    outcomes: Vec<Outcome>,
    /// The rows still to be evaluated: those that every filter so far has let through.
    rows: Vec<u32>,
    /// See [`Worker::decided_by`].
    decided_by: Vec<u8>,
}

impl Worker {
    /// Evaluates a batch. Each filter receives the messages that the previous filters accepted. If a call
    /// fails, its messages are evaluated individually on a fresh instance of the same version. The failure
    /// policy applies only to messages that fail individually or for which the filter returned an error.
    ///
    /// A correct but slow filter gets fewer messages per call, so that each call meets its deadline. The
    /// policy never applies to a message that passes individually.
    ///
    /// `messages` must contain the fields of [`Pinned::reads`]. After two seconds in failed calls, the
    /// remaining messages are withheld regardless of the policy. The circuit breaker opens after three
    /// batches in which every message failed. Before a filter's first verdict, and after several consecutive
    /// failures, messages are withheld instead of discarded, because the filter itself may be faulty.
    pub fn judge(&mut self, chain: &Pinned, messages: &Messages<'_>) -> Judgement {
        self.judge_at(chain, messages, Instant::now())
    }

    /// Like [`evaluate`](Self::evaluate), for one time slice that starts at message `first`. Stops after
    /// about 200 ms per filter and returns the outcomes of the messages evaluated so far, in order, and at
    /// least one. A failing filter is no longer called once another version is active.
    pub fn judge_turn(&mut self, chain: &Pinned, messages: &Messages<'_>, first: u32) -> Judgement {
        let asking = Asking { first, in_turn: true, is_again: false };
        self.judge_with(chain, messages, Instant::now(), &asking)
    }

    /// Like [`evaluate_slice`](Self::evaluate_slice), for messages that failed or were rescheduled earlier.
    /// Repeated failures of these messages are no evidence about others, so they do not open the circuit
    /// breaker. They do count while the breaker is half-open.
    pub fn judge_turn_again(&mut self, chain: &Pinned, messages: &Messages<'_>, first: u32) -> Judgement {
        let asking = Asking { first, in_turn: true, is_again: true };
        self.judge_with(chain, messages, Instant::now(), &asking)
    }

    pub(crate) fn judge_at(&mut self, chain: &Pinned, messages: &Messages<'_>, began: Instant) -> Judgement {
        let asking = Asking { first: 0, in_turn: false, is_again: false };
        self.judge_with(chain, messages, began, &asking)
    }

    fn judge_with(
        &mut self,
        chain: &Pinned,
        messages: &Messages<'_>,
        began: Instant,
        asking: &Asking,
    ) -> Judgement {
        if let Some(paused) = chain.paused() {
            return Judgement::Paused(paused.clone());
        }
        if let Some(class) = chain.replaced().filter(|_| asking.in_turn) {
            return Judgement::Paused(Paused::replaced(class.clone()));
        }
        chain.about().begin();
        let clock = Instant::now();
        self.forget_asked();
        let mut batch = Batch::new(messages.len(), chain.on_failure());
        batch.rows.drain(..(asking.first as usize).min(messages.len()));
        for (nth, (filter, breaker)) in (0..).zip(chain.filters()) {
            if batch.rows.is_empty() {
                break;
            }
            let Called { filter, trial, beside } = match filter {
                Ok(called) => called,
                Err(unavailable) => {
                    if let Some(paused) = batch.pass_over(unavailable.clone()) {
                        return Judgement::Paused(paused);
                    }
                    continue;
                }
            };
            let (id, class) = (filter.id(), filter.class());
            if chain.is_left_alone(filter) {
                if batch.policy != OnFailure::Deliver {
                    return chain.held_up(id, Paused::does_not_come_back(filter));
                }
                batch.deliver_all(Failure::Away { class: class.clone() });
                continue;
            }
            if let Some((left, broke)) = breaker.resting(id, began) {
                if batch.policy != OnFailure::Deliver {
                    return Judgement::Paused(Paused::breaks_on_everything(class, broke, left));
                }
                batch.deliver_all(Failure::Resting { class: class.clone(), broke });
                continue;
            }
            // Each subscription has its own circuit breaker. If the filter has only failed for others, a few
            // samples are enough here. Evaluating the whole batch would take threads from subscriptions with
            // working filters.
            let is_suspect = asking.in_turn
                && trial.is_none()
                && batch.policy != OnFailure::Deliver
                && filter.only_broke() >= ENOUGH as u64
                && (!asking.is_again || breaker.lock().has_rested(id));
            // The breaker must not be locked across a call.
            let sample = if is_suspect { breaker.lock().sample(id, &batch.rows) } else { None };
            if let Some(broke) = sample.and_then(|sample| self.breaks_on_each(filter, messages, sample)) {
                let rest = breaker.lock().broke(id, ENOUGH, &broke, began + clock.elapsed());
                if let Some(rest) = rest {
                    tracing::warn!(
                        %class, about = %chain.about(), %broke, ?rest,
                        "circuit breaker opened: filter failed on sample messages of this \
                             subscription and on all messages of others"
                    );
                    return chain.held_up(id, Paused::breaks_on_everything(class, broke, rest));
                }
            }
            let asked = beside.as_ref().map(|beside| (beside, Stopwatch::start(!filter.is_component())));
            let n_asked = batch.rows.len();
            let answers =
                match self.ask_on_trial(filter, trial.as_ref(), messages, &batch.rows, asking.in_turn) {
                    Ok(answers) => answers,
                    Err(unavailable) => {
                        if let Some(paused) = batch.pass_over(unavailable) {
                            return chain.held_up(id, paused);
                        }
                        continue;
                    }
                };
            if let Some(end) = batch.rows.get(answers.len()).copied() {
                batch.end_at(end);
                self.forget_asked_from(end);
            }
            if let Some((beside, mut asked)) = asked {
                let said = batch.rows.iter().copied().zip(answers.iter().map(Answer::said));
                self.note(beside.asked(said, asked.lap()));
            }
            let mut policy = batch.policy;
            match every_one_broke(&answers) {
                None => breaker.worked(id),
                Some(broke) => {
                    let n_broke = answers.iter().filter_map(Answer::broke).count();
                    let n_failed = n_asked.min(n_broke * STANDS_FOR);
                    let note = if asking.is_again { Breaker::broke_again } else { Breaker::broke };
                    let (rest, doubts) = {
                        let mut breaker = breaker.lock();
                        let rest = note(&mut breaker, id, n_failed, broke, began + clock.elapsed());
                        (rest, breaker.doubts())
                    };
                    if doubts && policy == OnFailure::Discard {
                        policy = OnFailure::Withhold;
                    }
                    if let Some(rest) = rest {
                        tracing::warn!(
                            %class, about = %chain.about(), %broke, ?rest,
                            "circuit breaker opened: filter failed on every message"
                        );
                        if batch.policy != OnFailure::Deliver {
                            return chain
                                .held_up(id, Paused::breaks_on_everything(class, broke.clone(), rest));
                        }
                    }
                }
            }
            batch.apply(filter, nth, policy, answers);
        }
        chain.went_on();
        batch.begin_at(asking.first);
        self.note_decided_by(batch.decided_by);
        Judgement::Judged(batch.outcomes)
    }

    /// Evaluates the sample rows. Returns the last failure if none of them got a verdict.
    fn breaks_on_each(
        &mut self,
        filter: &Arc<Configured>,
        messages: &Messages<'_>,
        rows: [u32; 3],
    ) -> Option<Broke> {
        let (answers, _) = self.ask_aside(filter, messages, &rows);
        every_one_broke(&answers).cloned()
    }

    /// Evaluates rows with one filter. While its version is on trial, the last good version evaluates the
    /// rows that it fails on or is too slow for. In a time slice, rows beyond the returned results are left
    /// for the next slice.
    fn ask_on_trial(
        &mut self,
        filter: &Arc<Configured>,
        trial: Option<&Trial>,
        messages: &Messages<'_>,
        rows: &[u32],
        in_turn: bool,
    ) -> Result<Vec<Answer>, Unavailable> {
        // A version with a hung call cannot serve as the fallback.
        let last_good = trial.and_then(Trial::last_good).filter(|good| good.calls_away() == 0);
        let asked = self.ask(filter, messages, rows, in_turn);
        let Some(trial) = trial else { return asked };
        let Some(last_good) = last_good else {
            if let Ok(answers) = &asked {
                let how = answers.iter().rev().find_map(Answer::broke);
                let broke = answers.iter().filter_map(Answer::broke).count();
                trial.count(verdicts(answers), broke as u64, how);
            }
            return asked;
        };
        // Failure to create an instance counts as a failure on every row.
        let (mut answers, unmade) = match asked {
            Ok(answers) => (answers, None),
            Err(unavailable) => {
                let broke = Broke { kind: BrokeKind::Error, reason: unavailable.to_string() };
                (rows.iter().map(|_| Answer::Broke(broke.clone())).collect(), Some(unavailable))
            }
        };
        let open = |(_, answer): &(_, &Answer)| !answer.is_verdict();
        let (places, left): (Vec<usize>, Vec<u32>) =
            answers.iter().enumerate().filter(open).map(|(place, _)| (place, rows[place])).unzip();
        let second =
            if left.is_empty() { Ok(Vec::new()) } else { self.ask(last_good, messages, &left, in_turn) };
        let second = match (second, unmade) {
            (Ok(second), _) => second,
            // Neither version can be called.
            (Err(_), Some(unmade)) => return Err(unmade),
            (Err(_), None) => left.iter().map(|_| Answer::NotReached).collect(),
        };
        if let Some(end) = places.get(second.len()) {
            answers.truncate(*end);
        }
        let verdicts = verdicts(&answers);
        let (mut broke, mut how) = (0, None);
        for (place, answer) in places.into_iter().zip(second) {
            if answer.is_verdict()
                && let Answer::Broke(before) = std::mem::replace(&mut answers[place], answer)
            {
                broke += 1;
                how = Some(before);
            }
        }
        trial.count(verdicts, broke, how.as_ref());
        Ok(answers)
    }

    /// Evaluates rows with one filter and updates its metrics. In a time slice, the results may cover only
    /// the first rows.
    fn ask(
        &mut self,
        filter: &Arc<Configured>,
        messages: &Messages<'_>,
        rows: &[u32],
        in_turn: bool,
    ) -> Result<Vec<Answer>, Unavailable> {
        let mut tally = Tally::default();
        let mut clock = Clock::new(filter, self.patience(), in_turn.then_some(TURN));
        let answers = self.ask_all(filter, messages, rows, &mut clock, &mut tally).map(|mut answers| {
            if !in_turn && answers.len() < rows.len() {
                tracing::warn!(
                    class = %filter.class(),
                    about = About::now().as_deref(),
                    evaluated = answers.len(),
                    rows = rows.len(),
                    "filter failed on a batch and is too slow to evaluate its messages individually; \
                         deferring the remaining messages"
                );
                answers.resize_with(rows.len(), || Answer::NotReached);
            }
            answers
        });
        tally.elapsed = clock.spent();
        for answer in answers.iter().flatten() {
            match answer {
                Answer::Accept => tally.accepted += 1,
                Answer::Reject => tally.rejected += 1,
                Answer::Reschedule(_) => tally.rescheduled += 1,
                Answer::Broke(_) => tally.broke += 1,
                Answer::NotReached => {}
            }
        }
        filter.count(&tally);
        if tally.broke > 0
            && let Some(how) = answers.iter().flatten().rev().find_map(Answer::broke)
        {
            filter.broke(how);
        }
        answers
    }

    /// Like [`evaluate_rows`](Self::evaluate_rows), without updating metrics. If no instance can be created,
    /// every row fails.
    pub(crate) fn ask_aside(
        &mut self,
        filter: &Arc<Configured>,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> (Vec<Answer>, Duration) {
        let mut clock = Clock::new(filter, self.patience(), Some(self.patience()));
        let answers = self.ask_all(filter, messages, rows, &mut clock, &mut Tally::default());
        let took = clock.active();
        let answers = answers.map(|mut answers| {
            answers.resize_with(rows.len(), || Answer::NotReached);
            answers
        });
        let answers = answers.unwrap_or_else(|unavailable| {
            let broke = Broke { kind: BrokeKind::Error, reason: unavailable.to_string() };
            rows.iter().map(|_| Answer::Broke(broke.clone())).collect()
        });
        (answers, took)
    }

    /// Returns the results for as many leading rows as the time budget allows, and at least one.
    fn ask_all(
        &mut self,
        filter: &Arc<Configured>,
        messages: &Messages<'_>,
        rows: &[u32],
        clock: &mut Clock,
        tally: &mut Tally,
    ) -> Result<Vec<Answer>, Unavailable> {
        let mut answers = Vec::with_capacity(rows.len());
        while answers.len() < rows.len() && (answers.is_empty() || !clock.is_up()) {
            if !answers.is_empty() {
                give_way();
                clock.skip();
            }
            let left = &rows[answers.len()..];
            let some = &left[..left.len().min(self.paces.most(filter))];
            self.ask_some(filter, messages, some, clock, tally, &mut answers)?;
        }
        Ok(answers)
    }

    /// Evaluates rows in one call, or individually if that call fails. Appends the results for the leading
    /// rows.
    fn ask_some(
        &mut self,
        filter: &Arc<Configured>,
        messages: &Messages<'_>,
        rows: &[u32],
        clock: &mut Clock,
        tally: &mut Tally,
        answers: &mut Vec<Answer>,
    ) -> Result<(), Unavailable> {
        self.beat(filter);
        let mut verdicts = Vec::with_capacity(rows.len());
        let warm = self.take(filter.id());
        let fresh = warm.is_none();
        let mut instance = match warm {
            Some(instance) => instance,
            None => {
                let made = make(filter)?;
                // Instance creation does not count towards the call's duration.
                clock.lap();
                made
            }
        };
        let called = call(&mut *instance, messages, rows, &mut verdicts, tally);
        let took = clock.lap();
        let Err(broke) = called else {
            self.keep(filter, instance);
            self.paces.went(filter, rows.len(), took);
            answers.extend(said(&verdicts));
            return Ok(());
        };
        clock.lose(took);
        // The message already failed individually on a fresh instance.
        if fresh && rows.len() == 1 {
            answers.push(Answer::Broke(broke));
            return Ok(());
        }
        drop(instance);
        tracing::debug!(
            class = %filter.class(), about = About::now().as_deref(), %broke, rows = rows.len(),
            "call failed; evaluating its messages individually"
        );
        let before = answers.len();
        let all_went = self.ask_one_by_one(filter, messages, rows, clock, tally, answers)?;
        let alone = &answers[before..];
        // If time ran out, a message that was not evaluated may have caused the failure.
        if all_went && (alone.len() == rows.len() || !clock.is_up()) {
            self.paces.was_too_much(filter, rows.len());
            tally.passed_alone += u64::from(alone.iter().all(Answer::is_verdict));
        }
        Ok(())
    }

    /// Evaluates rows one at a time. A row that fails on a used instance is retried on a fresh one, because
    /// state from earlier rows may be the cause. A missed deadline is not retried, which would double the
    /// wait. The first row of the batch is always evaluated.
    ///
    /// Returns whether all calls succeeded. If so, the original call was merely too large, and after
    /// `MAX_CALL_DURATION` the remaining rows are left to smaller batched calls.
    fn ask_one_by_one(
        &mut self,
        filter: &Arc<Configured>,
        messages: &Messages<'_>,
        rows: &[u32],
        clock: &mut Clock,
        tally: &mut Tally,
        answers: &mut Vec<Answer>,
    ) -> Result<bool, Unavailable> {
        let mut verdicts = Vec::with_capacity(1);
        let mut used = None;
        let (mut all_went, mut going) = (true, Duration::ZERO);
        for row in rows {
            if !answers.is_empty() && (clock.is_up() || (all_went && going >= A_MOMENT)) {
                break;
            }
            self.beat(filter);
            let answer = loop {
                let fresh = used.is_none();
                let mut instance = match used.take() {
                    Some(instance) => instance,
                    None => make(filter)?,
                };
                match call(&mut *instance, messages, &[*row], &mut verdicts, tally) {
                    Ok(()) => {
                        used = Some(instance);
                        going += clock.lap();
                        break Answer::of(verdicts[0], last_words);
                    }
                    Err(broke) if fresh || broke.kind == BrokeKind::Deadline => {
                        all_went = false;
                        let took = clock.lap();
                        clock.lose(took);
                        break Answer::Broke(broke);
                    }
                    Err(_) => {}
                }
            };
            answers.push(answer);
        }
        if let Some(instance) = used {
            self.keep(filter, instance);
        }
        Ok(all_went)
    }
}

/// Makes one filter call. On success there is one verdict per row. On failure the instance must be dropped.
fn call(
    instance: &mut dyn MessageFilter,
    messages: &Messages<'_>,
    rows: &[u32],
    verdicts: &mut Vec<Verdict>,
    tally: &mut Tally,
) -> Result<(), Broke> {
    verdicts.clear();
    // Discard guest log output left on this thread by earlier calls.
    drop(last_words());
    tally.calls += 1;
    // After a panic the instance is dropped and `verdicts` is cleared, so no partial state is observed.
    let result = catch_unwind(AssertUnwindSafe(|| instance.judge(messages, rows, verdicts)));
    let result = match result {
        Ok(Ok(())) if verdicts.len() == rows.len() => return Ok(()),
        Ok(Ok(())) => {
            let reason =
                format!("the filter returned {} verdicts for {} messages", verdicts.len(), rows.len());
            Broke { kind: BrokeKind::BadAnswer, reason }
        }
        Ok(Err(broke)) => broke,
        Err(panic) => Broke { kind: BrokeKind::Panic, reason: panic_text(&*panic) },
    };
    tally.broken_call(result.kind);
    Err(result)
}

fn make(filter: &Arc<Configured>) -> Result<Box<dyn MessageFilter>, Unavailable> {
    let made = catch_unwind(AssertUnwindSafe(|| filter.filter()));
    let made =
        made.unwrap_or_else(|panic| Err(Broke { kind: BrokeKind::Panic, reason: panic_text(&*panic) }));
    made.map_err(|broke| Unavailable::Refused {
        class: filter.class().clone(),
        reason: format!("failed to create an instance: {broke}"),
    })
}

/// Returns the last failure if no row got a verdict.
fn every_one_broke(answers: &[Answer]) -> Option<&Broke> {
    let mut last = None;
    for answer in answers {
        match answer {
            Answer::Broke(broke) => last = Some(broke),
            Answer::NotReached => {}
            Answer::Accept | Answer::Reject | Answer::Reschedule(_) => return None,
        }
    }
    last
}

/// Converts a call's verdicts to results. The guest's last log message belongs to the last message that it
/// returned an error for.
fn said(verdicts: &[Verdict]) -> impl Iterator<Item = Answer> + '_ {
    let last_error = verdicts.iter().rposition(|verdict| *verdict == Verdict::Broke);
    let words = move |at| if Some(at) == last_error { last_words() } else { None };
    verdicts.iter().enumerate().map(move |(at, verdict)| Answer::of(*verdict, || words(at)))
}

impl Answer {
    fn of(verdict: Verdict, words: impl FnOnce() -> Option<String>) -> Self {
        match verdict {
            Verdict::Accept => Self::Accept,
            Verdict::Reject => Self::Reject,
            Verdict::Reschedule(delay) => Self::Reschedule(delay.into()),
            Verdict::Broke => Self::Broke(Broke {
                kind: BrokeKind::Error,
                reason: match words() {
                    Some(words) => format!("the filter returned an error for this message: {words}"),
                    None => "the filter returned an error for this message".to_owned(),
                },
            }),
        }
    }

    pub(crate) fn broke(&self) -> Option<&Broke> {
        match self {
            Self::Broke(broke) => Some(broke),
            Self::Accept | Self::Reject | Self::Reschedule(_) | Self::NotReached => None,
        }
    }

    /// Returns the result in the form used for comparisons, or `None` if the row was not evaluated.
    pub(crate) fn said(&self) -> Option<Said> {
        Some(match self {
            Self::Accept => Said::Accept,
            Self::Reject => Said::Reject,
            Self::Reschedule(delay) => Said::Reschedule(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)),
            Self::Broke(_) => Said::Broke,
            Self::NotReached => return None,
        })
    }

    pub(crate) fn is_verdict(&self) -> bool {
        matches!(self, Self::Accept | Self::Reject | Self::Reschedule(_))
    }
}

fn verdicts(answers: &[Answer]) -> u64 {
    answers.iter().filter(|answer| answer.is_verdict()).count() as u64
}

impl Batch {
    fn new(messages: usize, policy: OnFailure) -> Self {
        let rows = 0..u32::try_from(messages).expect("batch size fits in u32");
        let outcomes = vec![Outcome::Accept; messages];
        Self { policy, outcomes, rows: rows.collect(), decided_by: Vec::new() }
    }

    /// Leaves the messages from `end` onwards for the next time slice.
    fn end_at(&mut self, end: u32) {
        self.outcomes.truncate(end as usize);
        self.decided_by.truncate(end as usize);
        self.rows.retain(|row| *row < end);
    }

    /// Drops the outcomes before `first`, which were evaluated in an earlier time slice.
    fn begin_at(&mut self, first: u32) {
        let first = first as usize;
        self.outcomes.drain(..first.min(self.outcomes.len()));
        self.decided_by.drain(..first.min(self.decided_by.len()));
    }

    /// Applies the results of the filter at `filter_index` and keeps the rows that continue to the next
    /// filter. `policy` applies to the rows that failed.
    fn apply(&mut self, filter: &Configured, nth: u8, policy: OnFailure, answers: Vec<Answer>) {
        let mut answers = answers.into_iter();
        let outcomes = &mut self.outcomes;
        if nth > 0 {
            self.decided_by.resize(outcomes.len(), 0);
        }
        let decided_by = &mut self.decided_by;
        self.rows.retain(|row| {
            let outcome = &mut outcomes[*row as usize];
            let failure = |broke| {
                let (class, identity) = (filter.class().clone(), Arc::clone(filter.identity()));
                Arc::new(Failure::Broke { class, identity, broke })
            };
            match (answers.next().expect("one result per row"), policy) {
                (Answer::Accept, _) => return true,
                (Answer::Reject, _) => *outcome = Outcome::Reject,
                (Answer::Reschedule(delay), _) => *outcome = Outcome::Reschedule(delay),
                (Answer::Broke(broke), OnFailure::Deliver) => {
                    deliver(outcome, &failure(broke));
                    return true;
                }
                (Answer::Broke(broke), OnFailure::Withhold) => *outcome = Outcome::Withhold(failure(broke)),
                (Answer::Broke(broke), OnFailure::Discard) => *outcome = Outcome::Discard(failure(broke)),
                (Answer::NotReached, _) => {
                    let class = filter.class().clone();
                    *outcome = Outcome::Withhold(Arc::new(Failure::NotReached { class }));
                }
            }
            if nth > 0 {
                decided_by[*row as usize] = nth;
            }
            false
        });
    }

    /// Handles a filter that cannot be called. Returns a pause unless the policy is `deliver`.
    fn pass_over(&mut self, unavailable: Unavailable) -> Option<Paused> {
        if self.policy != OnFailure::Deliver {
            return Some(Paused::unavailable(unavailable));
        }
        self.deliver_all(unavailable.into());
        None
    }

    /// Treats all remaining rows as accepted by a filter that was skipped.
    fn deliver_all(&mut self, failure: Failure) {
        let failure = Arc::new(failure);
        for row in &self.rows {
            deliver(&mut self.outcomes[*row as usize], &failure);
        }
    }
}

/// Marks a message as delivered despite a failure. Only the first failure is reported.
fn deliver(outcome: &mut Outcome, failure: &Arc<Failure>) {
    if *outcome == Outcome::Accept {
        *outcome = Outcome::Deliver(Arc::clone(failure));
    }
}

mod aside;
#[cfg(test)]
mod forms;
pub(crate) mod pace;
#[cfg(test)]
mod scale;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod turns;

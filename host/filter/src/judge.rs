//! Judging a batch: the chain, the poison in it, the policy.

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

/// How long a batch may take a filter in calls that break, before the messages that are left are put off: it may
/// take its deadline for each, and that long again to be made anew, while other subscriptions wait for the thread.
pub(crate) const ONE_BY_ONE: Duration = Duration::from_secs(2);

/// How long a filter judges for who takes turns, before it is somebody else's.
const TURN: Duration = Duration::from_millis(200);

/// Where there was no time for all messages of a batch, each that broke stands for so many: a filter that loops on everything
/// soon rests, and one that loops on the first message does not.
const STANDS_FOR: usize = 8;

/// What one filter makes of one message.
pub(crate) enum Answer {
    Accept,
    Reject,
    Reschedule(Duration),
    Broke(Broke),
    /// Others of its batch broke it, and took all the time that there is for that.
    NotReached,
}

/// What is judged, and for whom.
struct Asking {
    /// From this message on.
    first: u32,
    /// The others wait for another turn if it takes long; else all are judged, or put off.
    in_turn: bool,
    /// They were judged before: that a filter breaks on all of them is no news.
    is_again: bool,
}

/// The messages of a batch on their way through a chain.
struct Batch {
    /// The binding's.
    policy: OnFailure,
    outcomes: Vec<Outcome>,
    /// What is still to be judged: those that every filter so far has let through.
    rows: Vec<u32>,
    /// See [`Worker::decided_by`].
    decided_by: Vec<u8>,
}

impl Worker {
    /// Judges a batch: each filter gets what the ones before it accepted. When a call breaks, its
    /// messages are judged one by one on a fresh instance of the same version; only what breaks alone
    /// bears the policy, and what the filter returned an error for.
    ///
    /// A filter that is right and slow gets fewer messages a call, so that it is through with each within its deadline:
    /// what passes alone never bears the policy.
    ///
    /// `messages` must hold the fields of [`Pinned::reads`]. What is left after two seconds in calls that broke is
    /// withheld, whatever the policy; and a filter that breaks on everything is left alone
    /// for a while after three such batches. Until a filter has given a verdict, and again after a few
    /// messages in a row that it broke on, what would be discarded is withheld: it may be the filter that
    /// is broken, and then nothing is acknowledged.
    pub fn judge(&mut self, chain: &Pinned, messages: &Messages<'_>) -> Judgement {
        self.judge_at(chain, messages, Instant::now())
    }

    /// As [`judge`](Self::judge), of the messages from `first` on, for who takes turns with others: it ends after some
    /// 200 ms a filter, and gives the outcomes of as many messages as it came to, in order; of one at least. A filter that
    /// does not work is not asked any more once another version is in force.
    pub fn judge_turn(&mut self, chain: &Pinned, messages: &Messages<'_>, first: u32) -> Judgement {
        let asking = Asking { first, in_turn: true, is_again: false };
        self.judge_with(chain, messages, Instant::now(), &asking)
    }

    /// As [`judge_turn`](Self::judge_turn), of messages that were judged before and not decided: a filter broke on them,
    /// or put them off. That it breaks on all of them once more says nothing about others, so that does not
    /// make it rest; but while it is found out after a rest whether it works again, it does.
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
            // Each subscription finds out for itself that a filter breaks on everything. Where it has for others, a few messages
            // will do: to find out by all would take the threads from whoever has good filters.
            let is_suspect = asking.in_turn
                && trial.is_none()
                && batch.policy != OnFailure::Deliver
                && filter.only_broke() >= ENOUGH as u64
                && (!asking.is_again || breaker.lock().has_rested(id));
            // Not locked across a call.
            let sample = if is_suspect { breaker.lock().sample(id, &batch.rows) } else { None };
            if let Some(broke) = sample.and_then(|sample| self.breaks_on_each(filter, messages, sample)) {
                let rest = breaker.lock().broke(id, ENOUGH, &broke, began + clock.elapsed());
                if let Some(rest) = rest {
                    tracing::warn!(
                        %class, about = %chain.about(), %broke, ?rest,
                        "filter breaks here, too, and has for others on every message; leaving it alone"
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
                            "filter breaks on every message; leaving it alone"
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

    /// How a filter breaks on messages of which it gives no verdict at all; `None` if it does.
    fn breaks_on_each(
        &mut self,
        filter: &Arc<Configured>,
        messages: &Messages<'_>,
        rows: [u32; 3],
    ) -> Option<Broke> {
        let (answers, _) = self.ask_aside(filter, messages, &rows);
        every_one_broke(&answers).cloned()
    }

    /// Asks one filter about some rows. While its version is on trial, what breaks it, or what it is too slow
    /// for, is judged by the last good one. In turn, those behind the answers are left for another one.
    fn ask_on_trial(
        &mut self,
        filter: &Arc<Configured>,
        trial: Option<&Trial>,
        messages: &Messages<'_>,
        rows: &[u32],
        in_turn: bool,
    ) -> Result<Vec<Answer>, Unavailable> {
        // One that stays away from a call is no help, nor is it to judge in the other's place.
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
        // That no instance can be made counts as breaking on each of them.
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
            // Neither can be called.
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

    /// Asks one filter about some rows, and counts what it answers. In turn, answers may be those of the first rows.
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
                    judged = answers.len(),
                    rows = rows.len(),
                    "filter broke, and is too slow to judge one by one; the rest is put off"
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

    /// As [`ask`](Self::ask), for nobody: it is counted nowhere. Where no instance can be made, it broke on all.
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

    /// The answers for the first rows: as many as there is time for, and one at least.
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

    /// Asks by one call; if that breaks, one by one. Adds the answers for the first rows.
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
                // That says nothing of how long it judges.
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
        // Alone it was, and on a fresh instance.
        if fresh && rows.len() == 1 {
            answers.push(Answer::Broke(broke));
            return Ok(());
        }
        drop(instance);
        tracing::debug!(
            class = %filter.class(), about = About::now().as_deref(), %broke, rows = rows.len(),
            "call broke; judging one by one"
        );
        let before = answers.len();
        let all_went = self.ask_one_by_one(filter, messages, rows, clock, tally, answers)?;
        let alone = &answers[before..];
        // What there was no time for may have broken it.
        if all_went && (alone.len() == rows.len() || !clock.is_up()) {
            self.paces.was_too_much(filter, rows.len());
            tally.passed_alone += u64::from(alone.iter().all(Answer::is_verdict));
        }
        Ok(())
    }

    /// Judges rows one at a time. A row that breaks an instance that has judged others is judged again
    /// on a fresh one: what the others left behind may be to blame. (Not after a deadline, which would be
    /// waited for twice.) The first row of all is always judged.
    ///
    /// Gives back whether no call broke. Then it was only too much at once, and after a moment those that are left are
    /// better judged by smaller calls.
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

/// One call. Afterwards there is one verdict a row, or the instance must go.
fn call(
    instance: &mut dyn MessageFilter,
    messages: &Messages<'_>,
    rows: &[u32],
    verdicts: &mut Vec<Verdict>,
    tally: &mut Tally,
) -> Result<(), Broke> {
    verdicts.clear();
    // What others said on this thread is not about these messages.
    drop(last_words());
    tally.calls += 1;
    // An instance that panicked is thrown away and `verdicts` is cleared: nobody sees what is half done.
    let result = catch_unwind(AssertUnwindSafe(|| instance.judge(messages, rows, verdicts)));
    let result = match result {
        Ok(Ok(())) if verdicts.len() == rows.len() => return Ok(()),
        Ok(Ok(())) => {
            let reason = format!("it gave {} verdicts for {} messages", verdicts.len(), rows.len());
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
        reason: format!("no instance of it could be made: {broke}"),
    })
}

/// How the last one broke, if there is none that did not.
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

/// What a call answered. Its last words are about the last message that it returned an error for.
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
                    Some(words) => format!("it returned an error for this message: {words}"),
                    None => "it returned an error for this message".to_owned(),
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

    /// `None` if it was not reached.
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
        let rows = 0..u32::try_from(messages).expect("a batch counts its messages in 32 bits");
        let outcomes = vec![Outcome::Accept; messages];
        Self { policy, outcomes, rows: rows.collect(), decided_by: Vec::new() }
    }

    /// Leaves the messages from `end` on for another turn.
    fn end_at(&mut self, end: u32) {
        self.outcomes.truncate(end as usize);
        self.decided_by.truncate(end as usize);
        self.rows.retain(|row| *row < end);
    }

    /// Leaves out what is said of the messages before `first`, which were judged in another turn.
    fn begin_at(&mut self, first: u32) {
        let first = first as usize;
        self.outcomes.drain(..first.min(self.outcomes.len()));
        self.decided_by.drain(..first.min(self.decided_by.len()));
    }

    /// Takes up what the `nth` filter made of the rows; keeps those that go on to the next one. `policy` is for
    /// those that it broke on.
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
            match (answers.next().expect("there is one answer a row"), policy) {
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

    /// A filter that cannot be called: pauses, unless the policy is to deliver.
    fn pass_over(&mut self, unavailable: Unavailable) -> Option<Paused> {
        if self.policy != OnFailure::Deliver {
            return Some(Paused::unavailable(unavailable));
        }
        self.deliver_all(unavailable.into());
        None
    }

    /// All that is left counts as accepted by a filter that was not asked.
    fn deliver_all(&mut self, failure: Failure) {
        let failure = Arc::new(failure);
        for row in &self.rows {
            deliver(&mut self.outcomes[*row as usize], &failure);
        }
    }
}

/// The first failure is the one that is told.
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

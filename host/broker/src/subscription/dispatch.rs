//! The dispatcher: a task that reads a batch of entries, evaluates it, and dispatches it to consumers.
//!
//! There is one task per loaded subscription. An idle task costs a few hundred bytes. An active one holds at
//! most two batches in addition to the consumers' queues, or three if filters reject nearly everything.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::time::Instant;
use weir_filter::{Chain, Field, FilterVersion, Panicked, PauseReason, Paused, Pinned, Worker};
use weir_store::{Position, StoreError, StoredEntry, detach};

use super::ahead::{Ahead, Found, cost_of};
use super::holding::Abandoned;
use super::judging::{Batch, For};
use super::part::Part;
use super::seat::millis;
use super::window::{Judged, KeyHash, KeyRanges, Task, Wait, Want, Work};
use super::{Rest, Rests, Subscription, SubscriptionType, cursor, holding, judging};
use crate::budget::{Held, Turns};
use crate::decoder::{EntryDecoder, Head, OpenedEntry, Piece};
use crate::error::BrokerError;
use crate::opened::{Opened, Sharers};
use crate::passing::Inbox;
use crate::scans::Scan;

/// Maximum entries per read. The read size grows beyond this if filters reject nearly everything.
pub(crate) const MAX_READ_ENTRIES: usize = 256;

/// Maximum bytes per read, except that the first entry is always returned.
pub(crate) const MAX_READ_BYTES: usize = 1024 * 1024;

/// Maximum bytes per read for a filter that may be failing or hung. Such a batch may be held for a long time,
/// while other consumers on the connection wait for the memory budget.
const MAX_DOUBTFUL_BYTES: usize = 64 * 1024;

/// Maximum messages per read, except that the first entry is always returned. The bookkeeping for a small
/// message is larger than the message.
const MAX_READ_MESSAGES: u64 = 64 * 1024;

/// Interval at which bindings and extensions are checked while delivery is paused or messages are
/// rescheduled, so that a change takes effect promptly.
pub(super) const PAUSE_POLL: Duration = Duration::from_millis(250);

/// Delay before a retry after a failed read or a filter worker panic.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Time without consumers after which the cursor records how far entries were sent. The next consumer must
/// then wait for a cursor write.
const REST_AFTER: Duration = Duration::from_secs(1);

/// The dispatcher's state between rounds.
#[derive(Default)]
pub(super) struct UnderWay {
    pub(super) abandoned: Abandoned,
    ahead: Option<Ahead>,
    scan: Scan,
    /// Entries read ahead for the next round. Empty if that round does its own read.
    entries: Vec<StoredEntry>,
    /// The read-ahead entries that have already been decoded.
    opened: Vec<(Position, Box<dyn OpenedEntry>)>,
    /// The filter versions used in the last round, or `None` if it was unfiltered.
    judged_by: Option<Arc<[FilterVersion]>>,
    /// Registers the subscription as a user of the topic's decoded-entry cache.
    sharers: Option<Sharers>,
}

impl UnderWay {
    /// Releases the read-ahead and the time slice, which other subscriptions may be waiting for.
    pub(super) fn rest(&mut self) {
        self.ahead = None;
        self.scan.rest();
    }
}

/// Runs the dispatcher until the subscription stops.
pub(crate) async fn dispatch(subscription: Arc<Subscription>) {
    let mut last = subscription.topic.last.subscribe();
    let mut filters = None;
    let mut turns = Turns::default();
    let mut under_way = UnderWay::default();
    while !subscription.stop.is_cancelled() {
        let stored = *last.borrow_and_update();
        let newest = subscription.inbox().map_or(stored, Inbox::last);
        let generation = Some(subscription.topic.engine.bindings.generations());
        let filters_changed = std::mem::replace(&mut filters, generation) != generation;
        let is_judged_otherwise =
            filters_changed && is_judged_otherwise(&subscription, under_way.judged_by.as_ref()).await;
        let (work, epoch, looks_out, shares, done) = {
            let mut window = subscription.window.lock();
            if filters_changed {
                window.unpause();
            }
            if is_judged_otherwise {
                window.look_again(Instant::now());
            }
            let has_put_off = under_way.judged_by.is_some() && window.has_put_off();
            let work = window.next_work(Instant::now(), newest);
            let shares = match work {
                Work::Read { .. } | Work::Replay { .. } => window.takers_shares(),
                Work::Idle { .. } | Work::NoTaker => Vec::new(),
            };
            (work, window.epoch(), window.is_paused() || has_put_off, shares, window.mark_delete())
        };
        if let Some(inbox) = subscription.inbox() {
            inbox.forget_up_to(done);
        }
        subscription.judged.notify_waiters();
        match work {
            Work::NoTaker => {
                under_way.rest();
                turns.leave();
                under_way.sharers.take_if(|_| subscription.window.lock().seats.is_empty());
                let rests_at = subscription.window.lock().may_rest().then(|| Instant::now() + REST_AFTER);
                let comes = match subscription.inbox() {
                    None => None,
                    Some(inbox) => {
                        pass_by(&subscription, inbox, newest);
                        Some(&mut last)
                    }
                };
                wait(&subscription, comes, rests_at).await;
                if rests_at.is_some_and(|at| at <= Instant::now())
                    && subscription.topic.log.paused().is_none()
                {
                    subscription.window.lock().note_rest();
                    subscription.dirty.notify_one();
                }
            }
            Work::Idle { until } => {
                under_way.ahead = None;
                under_way.scan.idle();
                turns.leave();
                let poll = looks_out.then(|| Instant::now() + PAUSE_POLL);
                let until = until.into_iter().chain(poll).min();
                wait(&subscription, Some(&mut last), until).await;
            }
            Work::Read { .. } | Work::Replay { .. } => {
                if turns.is_in_line() && under_way.scan.steps_aside() {
                    turns.leave();
                }
                if !turns.is_in_line() {
                    let turn = under_way.scan.before_read(subscription.topic.scanned());
                    subscription.stop.run_until_cancelled(turn).await;
                }
                let ahead = match under_way.ahead.take().filter(|ahead| ahead.suits(&work, &shares)) {
                    Some(ahead) => under_way.scan.read(ahead.end()).await,
                    None => None,
                };
                let held = match ahead {
                    Some(Found { held, entries, opened }) => {
                        turns.leave();
                        (under_way.entries, under_way.opened) = (entries, opened);
                        Some(held)
                    }
                    None => turns.read(&shares, &subscription.wake),
                };
                let Some(held) = held else {
                    // A queued reader must not hold resources that others wait for.
                    under_way.rest();
                    subscription.window.lock().put_down();
                    wait(&subscription, None, None).await;
                    continue;
                };
                let chain = subscription.chain();
                let done = round(&subscription, work, epoch, chain, held, &mut under_way).await;
                under_way.scan.end_turn();
                match done {
                    Ok(()) => {}
                    Err(BrokerError::Storage(StoreError::ObjectsBusy)) => {
                        subscription.window.lock().put_down();
                        tokio::select! {
                            () = subscription.topic.engine.offloads.store.until_free() => {}
                            () = tokio::time::sleep(FAILURE_PAUSE) => {}
                            () = subscription.stop.cancelled() => {}
                        }
                    }
                    Err(error) => {
                        tracing::warn!(
                            topic = %subscription.topic.name, subscription = subscription.name, %error,
                            "dispatch failed; will retry"
                        );
                        let until = Instant::now() + FAILURE_PAUSE;
                        subscription.window.lock().fail(error.to_string(), until);
                    }
                }
            }
        }
    }
}

/// Returns whether there are withheld or rescheduled messages, and the chain has changed or been removed
/// since it had the versions `before`.
async fn is_judged_otherwise(subscription: &Subscription, before: Option<&Arc<[FilterVersion]>>) -> bool {
    let Some(before) = before.filter(|_| subscription.window.lock().has_put_off()) else { return false };
    let Some(chain) = subscription.chain() else { return true };
    // Pinning configures a new version, which can be slow.
    let now = tokio::task::spawn_blocking(move || Arc::clone(chain.pin().versions())).await;
    now.is_ok_and(|now| now != *before)
}

/// Drops the pending entries of a non-persistent topic, unless a consumer has permits and is merely slow.
fn pass_by(subscription: &Subscription, inbox: &Inbox, newest: Option<Position>) {
    let mut window = subscription.window.lock();
    if !window.is_wanted() {
        let (messages, read_to) = window.pass_by(newest);
        drop(window);
        inbox.lose(messages);
        inbox.pass_by(read_to, newest);
    }
}

async fn wait(
    subscription: &Subscription,
    last: Option<&mut watch::Receiver<Option<Position>>>,
    until: Option<Instant>,
) {
    let appended = async {
        match last {
            // The topic owns the sender and outlives the subscription.
            Some(last) => last.changed().await.unwrap_or(()),
            None => std::future::pending().await,
        }
    };
    let due = async {
        match until {
            Some(until) => tokio::time::sleep_until(until).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = subscription.wake.notified() => {}
        () = appended => {}
        () = due => {}
        () = subscription.stop.cancelled() => {}
    }
}

/// The metadata read from a batch's entries, for shared or filtered subscriptions.
#[derive(Default)]
struct Heads {
    /// Key hashes, for Key_Shared subscriptions and for readers with key hash ranges.
    keys: BTreeMap<Position, KeyHash>,
    /// The remaining delay of each delayed entry.
    early: BTreeMap<Position, Duration>,
    /// The entries that are chunks.
    pieces: BTreeMap<Position, Piece>,
    /// The following chunks of each first chunk, if a filter reads payloads.
    rests: Rests,
}

impl Heads {
    fn of(
        entries: &[StoredEntry],
        (kind, needs_keys): (Option<SubscriptionType>, bool),
        is_judged: bool,
        decoder: &dyn EntryDecoder,
    ) -> Self {
        let mut heads = Self::default();
        let is_shared = kind.is_some_and(SubscriptionType::is_shared);
        if !is_shared && !is_judged && !needs_keys {
            return heads;
        }
        let now = millis(SystemTime::now());
        for StoredEntry { position, bytes, .. } in entries {
            let Head { deliver_at, piece } = decoder.head(bytes);
            let delay = deliver_at.filter(|_| is_shared).and_then(|at| at.checked_sub(now));
            if let Some(delay) = delay.filter(|left| *left > 0) {
                heads.early.insert(*position, Duration::from_millis(delay));
            }
            heads.pieces.extend(piece.map(|piece| (*position, piece)));
            if needs_keys {
                heads.keys.insert(*position, decoder.key(bytes));
            }
        }
        heads
    }
}

/// The result of a read.
enum Read {
    /// The first message is missing chunks. Retry after this delay.
    Unfinished(Duration),
    Entries(Vec<StoredEntry>, Option<Pinned>, Heads),
    Paused(Paused),
}

/// Reads and evaluates one batch, and applies the results.
async fn round(
    subscription: &Arc<Subscription>,
    work: Work,
    epoch: u64,
    chain: Option<Arc<Chain>>,
    mut held: Held,
    under_way: &mut UnderWay,
) -> Result<(), BrokerError> {
    let known = std::mem::take(&mut under_way.entries);
    let opened = std::mem::take(&mut under_way.opened);
    let (from, max_entries, replay) = match work {
        Work::Replay { from, max_entries } => (from, max_entries, true),
        Work::Read { from, max_entries } => (from, max_entries, false),
        Work::Idle { .. } | Work::NoTaker => return Ok(()),
    };
    match chain {
        Some(_) => subscription.window.lock().note_filters(),
        None => subscription.window.lock().note_no_filters(),
    }
    under_way.scan.read(cursor::before_sending(subscription)).await?;
    let (sharing, only_keys) = {
        let window = subscription.window.lock();
        let only_keys = window.only_keys();
        ((window.kind, window.shares_by_key() || only_keys.is_some()), only_keys)
    };
    let newest = *subscription.topic.last.borrow();
    let (mut entries, chain, Heads { keys, early, pieces, rests }) =
        match under_way.scan.read(read(subscription, (from, max_entries), known, chain, sharing)).await? {
            Read::Entries(entries, chain, heads) => {
                (entries, chain.map(|chain| chain.without(under_way.abandoned.filter())), heads)
            }
            Read::Paused(paused) => {
                pause(subscription, &paused);
                return Ok(());
            }
            Read::Unfinished(pause) => {
                let reason = "waiting for the remaining chunks of a message".to_owned();
                subscription.window.lock().pause(reason, Instant::now() + pause);
                return Ok(());
            }
        };
    held.fit(cost_of(&entries, &opened));
    let read_to = entries.last().map(|entry| entry.position).filter(|_| !replay);
    let reads = |such: fn(&Field) -> bool| chain.as_ref().is_some_and(|chain| chain.reads().iter().any(such));
    let each_time = reads(Field::is_of_offer);
    let (mut tasks, parts, known) = {
        let mut window = subscription.window.lock();
        if window.epoch() != epoch {
            return Ok(());
        }
        let is_unwanted = |entry: &StoredEntry| {
            let key = keys.get(&entry.position);
            only_keys.as_ref().zip(key).is_some_and(|(ranges, key)| !has_key(ranges, *key))
        };
        // Like acknowledged entries, these produce no task.
        entries.retain(|entry| replay || !is_unwanted(entry));
        window.note_keys(keys);
        window.note_pieces(pieces);
        let now = Instant::now();
        let mut tasks = match replay {
            true => window.plan_replay(&entries, from, now, (chain.is_some(), each_time)),
            false => window.plan_new(entries, chain.is_some()),
        };
        let parts: Vec<Part> = tasks.iter().map(|task| task.part).collect();
        let mut known = if chain.is_some() {
            window.follow(&mut tasks, now, reads(|field| *field == Field::Payload))
        } else {
            Vec::new()
        };
        if reads(Field::is_of_consumer) {
            known.extend(window.offer(&mut tasks, held.share()));
        }
        (tasks, parts, known)
    };
    under_way.judged_by = chain.as_ref().map(|chain| Arc::clone(chain.versions()));
    under_way.sharers = chain.is_some().then(|| subscription.topic.sharers.clone());
    let topic = subscription.topic.scanned();
    match &chain {
        None => under_way.scan.unfiltered(topic),
        // Filters that may be failing or hung run on separate threads.
        Some(chain) if chain.is_in_doubt() => under_way.scan = Scan::default(),
        Some(_) => {
            if !replay {
                under_way.scan.note_read(topic, read_to.is_some() && read_to < newest);
            }
            subscription.stop.run_until_cancelled(under_way.scan.before_judging(topic)).await;
        }
    }
    let is_to_judge = |task: &Task| matches!(task.want, Want::Judge(_));
    let is_early = |task: &mut Task| early.contains_key(&task.entry.position) && is_to_judge(task);
    let Rests { of: mut rests, pause: until_rest } = rests;
    let is_coming =
        |task: &mut Task| matches!(rests.get(&task.entry.position), Some(Rest::Coming)) && is_to_judge(task);
    let wait = Wait::Unasked(until_rest);
    let mut unfinished: Vec<Judged> =
        tasks.extract_if(.., is_coming).map(|task| judging::wait(task, &wait)).collect();
    let is_superseded = |task: &mut Task| {
        matches!(rests.get(&task.entry.position), Some(Rest::Superseded)) && is_to_judge(task)
    };
    unfinished.extend(tasks.extract_if(.., is_superseded).map(judging::reject));
    let mut opened = opened.into_iter().peekable();
    for task in &mut tasks {
        let position = task.entry.position;
        task.rest = rests.remove(&position).unwrap_or_default();
        while opened.next_if(|(other, _)| *other < position).is_some() {}
        task.opened = opened.next_if(|(other, _)| *other == position).map(|(_, it)| Opened::Own(it));
    }
    let put_off: Vec<Judged> = tasks
        .extract_if(.., is_early)
        .map(|task| {
            let delay = early[&task.entry.position];
            judging::put_off(task, delay)
        })
        .collect();

    let nothing_to_open = chain.is_none() && tasks.iter().all(judging::is_whole);
    let mut batch = if tasks.is_empty() || nothing_to_open {
        Batch::of(judging::pass(tasks))
    } else {
        let whom = if tasks.iter().all(|task| task.was_judged) { For::DeliveryAgain } else { For::Delivery };
        let ahead_of = read_to.filter(|_| under_way.scan.has_room(&subscription.topic.engine.scans));
        let fields = chain.as_ref().map(|chain| Arc::clone(chain.reads()));
        under_way.ahead = ahead_of
            .zip(fields)
            .and_then(|(last, fields)| Ahead::begin(subscription, last, max_entries, fields, held.share()));
        match judge(subscription, whom, epoch, chain, tasks, under_way).await {
            Some(Ok(batch)) => batch,
            None => {
                let mut window = subscription.window.lock();
                window.give_back(parts);
                window.unpause();
                return Ok(());
            }
            Some(Err(panicked)) => {
                subscription.window.lock().give_back(parts);
                return Err(BrokerError::Closing(panicked.to_string()));
            }
        }
    };
    under_way.scan.judged(batch.judged.len(), batch.took);
    batch.judged.extend(put_off.into_iter().chain(unfinished).chain(known));
    let offers = std::mem::take(&mut batch.offers);
    // Record decisions before delivery, so that a consumer which sees a gap can already diagnose it.
    subscription.decided(std::mem::take(&mut batch.pages));
    take_up(subscription, epoch, batch, &parts, read_to, &mut held);
    offers.into_iter().for_each(|offer| offer.make(subscription.whose()));
    under_way.scan.end_turn();
    // A batch may have been split, or rewritten for the first time.
    cursor::before_sending(subscription).await.inspect_err(|_| subscription.window.lock().put_down())
}

/// Evaluates a batch in one worker job, plus further jobs as long as a job ends in the middle of an entry.
/// Returns `None` if the batch has been abandoned.
async fn judge(
    subscription: &Arc<Subscription>,
    whom: For,
    epoch: u64,
    chain: Option<Pinned>,
    tasks: Vec<Task>,
    under_way: &mut UnderWay,
) -> Option<Result<Batch, Panicked>> {
    let whose = subscription.whose();
    let Some(chain) = chain else {
        let cut = move |worker: &mut Worker| judging::judge(worker, whom, None, &whose, tasks);
        return Some(subscription.topic.engine.workers.run(cut).await);
    };
    let pinned = chain.clone();
    let known = whose.clone();
    let witness = witness(subscription).await;
    let begin = move |worker: &mut Worker| {
        if let Some((entry, first)) = witness.as_ref().zip(tasks.first()) {
            judging::hear_witness(worker, &pinned, &known, entry, &first.offered);
        }
        Batch::timed(|| judging::judge(worker, whom, Some(&pinned), &known, tasks))
    };
    let mut judged = hop(subscription, &chain, begin, under_way).await;
    while let Some(Ok(batch)) = judged {
        let is_wanted = !subscription.stop.is_cancelled() && subscription.window.lock().epoch() == epoch;
        if !batch.is_begun() || !is_wanted {
            return Some(Ok(batch));
        }
        let (pinned, whose) = (chain.clone(), whose.clone());
        let go_on = move |worker: &mut Worker| Batch::timed(|| batch.go_on(worker, whom, &pinned, &whose));
        judged = hop(subscription, &chain, go_on, under_way).await;
    }
    judged
}

/// Runs one job on a filter worker and waits for its result.
async fn hop(
    subscription: &Arc<Subscription>,
    chain: &Pinned,
    work: impl FnOnce(&mut Worker) -> Batch + Send + 'static,
    under_way: &mut UnderWay,
) -> Option<Result<Batch, Panicked>> {
    let workers = &subscription.topic.engine.workers;
    let judging = match under_way.scan.is_at_work() {
        true => workers.scan(chain, work).await,
        false => workers.judge(chain, work).await,
    };
    holding::end(subscription, chain, judging, under_way).await
}

/// Returns the topic's newest entry as a probe, if a filter has failed on all messages at the cursor.
async fn witness(subscription: &Arc<Subscription>) -> Option<StoredEntry> {
    if !subscription.window.lock().tries_new_first() {
        return None;
    }
    let (last, reading) = ((*subscription.topic.last.borrow())?, Arc::clone(subscription));
    // If the read fails, this attempt proceeds without a probe.
    tokio::task::spawn_blocking(move || reading.read(last, 1, 0)).await.ok()?.ok()?.pop()
}

fn take_up(
    subscription: &Subscription,
    epoch: u64,
    batch: Batch,
    parts: &[Part],
    read_to: Option<Position>,
    held: &mut Held,
) {
    let Batch { mut judged, tally, paused, .. } = batch;
    let read_to = read_to.filter(|_| paused.is_none() && judged.len() == parts.len());
    judged.sort_unstable_by_key(|judged| judged.part);
    let mut window = subscription.window.lock();
    // New entries after one that was not evaluated are read again, so that there are no gaps before the
    // frontier.
    if judged.len() < parts.len() {
        let is_judged = |part: &Part| judged.binary_search_by_key(part, |judged| judged.part).is_ok();
        if let Some(missing) = parts.iter().find(|part| !is_judged(part)) {
            judged.retain(|judged| judged.part < *missing || window.is_open(judged.part));
        }
    }
    let version = window.version();
    window.apply(epoch, judged, read_to, &tally, held, Instant::now());
    window.give_back(parts.iter().copied());
    if paused.is_none() {
        window.unpause();
    }
    if window.version() != version {
        subscription.dirty.notify_one();
    }
    drop(window);
    if let Some(paused) = paused {
        pause(subscription, &paused);
    }
}

fn pause(subscription: &Subscription, paused: &Paused) {
    let until = Instant::now() + paused.retry_after;
    let reason = paused.reason.to_string();
    tracing::debug!(topic = %subscription.topic.name, subscription = subscription.name, reason, "delivery paused");
    let mut window = subscription.window.lock();
    window.pause(reason, until);
    if matches!(paused.reason, PauseReason::BreaksOnEverything { .. }) {
        window.try_new_first();
    }
}

/// Reads a batch, unless `prefetched` already holds it.
async fn read(
    subscription: &Arc<Subscription>,
    (from, max_entries): (Position, usize),
    known: Vec<StoredEntry>,
    chain: Option<Arc<Chain>>,
    sharing @ (kind, _): (Option<SubscriptionType>, bool),
) -> Result<Read, BrokerError> {
    let subscription = Arc::clone(subscription);
    let read = move || {
        let chain = chain.as_ref().map(Chain::pin);
        if let Some(paused) = chain.as_ref().and_then(Pinned::paused) {
            return Ok(Read::Paused(paused.clone()));
        }
        let in_doubt = chain.as_ref().is_some_and(Pinned::is_in_doubt);
        let max_bytes = if in_doubt { MAX_DOUBTFUL_BYTES } else { MAX_READ_BYTES };
        let mut entries = match known.is_empty() {
            true => subscription.read(from, max_entries, max_bytes)?,
            false => known,
        };
        if chain.is_none() && subscription.inbox().is_none() {
            // The bytes are borrowed from the store, and all of these entries will wait for a consumer.
            entries.iter_mut().for_each(|entry| detach(&mut entry.bytes));
        }
        let mut messages = 0;
        let fit = entries.iter().take_while(|entry| {
            messages += u64::from(entry.messages);
            messages <= MAX_READ_MESSAGES
        });
        let fit = fit.count().max(1).min(entries.len());
        entries.truncate(fit);
        let is_shared = kind.is_some_and(SubscriptionType::is_shared);
        let rests = match &chain {
            Some(chain) if chain.reads().contains(&Field::Payload) => {
                subscription.rests_of(&mut entries, is_shared)?
            }
            _ => Rests::default(),
        };
        if fit > 0 && entries.is_empty() {
            return Ok(Read::Unfinished(rests.pause));
        }
        let mut heads = Heads::of(&entries, sharing, chain.is_some(), &*subscription.topic.engine.decoder);
        heads.rests = rests;
        if subscription.inbox().is_some() {
            // Non-persistent topics do not support delayed delivery.
            heads.early.clear();
        }
        Ok(Read::Entries(entries, chain, heads))
    };
    tokio::task::spawn_blocking(read).await.map_err(|_panicked| BrokerError::lost("reading"))?
}

/// Returns whether a key hash is in one of the ranges.
pub(super) fn has_key(ranges: &KeyRanges, key: KeyHash) -> bool {
    ranges.iter().any(|range| range.contains(&key))
}

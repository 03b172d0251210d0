//! What each step of a subscription's chain has done lately, to notice a filter that stops accepting, or a redaction rule
//! or a lookup that stops matching. That is what a changed field looks like, and it fails no message.
//!
//! A trend outlives its chain, because consumers are often restarted together with their producers. It is kept in
//! memory, except that a filter's stop can be [saved](SavedStop).

mod saved;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_model::VerdictCounts;
use weir_table::TableName;
use weir_table::scope::Lookups;
use weir_types::{ClassName, ReadName, RuleMatches};

pub use self::saved::SavedStop;
use super::absent::{ABSENT_AFTER, NameSearch};
use super::add_counts;
use super::live::Subscriber;
use crate::binding::{BindingId, FilterRef, Target};

/// A step has stopped if it has had this many hits, and then none in a run of at least [`MIN_RUN`] messages, in which
/// its usual rate would give [`MIN_EXPECTED_HITS`]. By chance, that happens once in 10^13 runs.
const MIN_HITS: u64 = 20;
const MIN_RUN: u64 = 100;
const MIN_EXPECTED_HITS: u64 = 30;

/// Hits often come in bursts, so the run must also be this many times the longest that has ended.
const RUN_FACTOR: u64 = 2;

/// Time after which the past counts half.
const HALF_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Time for which the trend of a subscription without consumers is kept, and the maximum number of those.
const IDLE_LIFETIME: Duration = Duration::from_secs(48 * 3600);
const MAX_IDLE_TRENDS: usize = 10_000;

/// The recent verdicts span at least this time, and [`MIN_RUN`] messages.
const WINDOW: Duration = Duration::from_secs(5);

/// The hits among some messages: those that a filter accepts, or in which a rule finds a value. For a table, each
/// lookup counts as a message. The serde names are the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Streak {
    /// Up to the last hit.
    messages: u64,
    hits: u64,
    /// The messages since then.
    run: u64,
    longest_run: u64,
    /// A publish time that is not after any message of the run.
    since: u64,
    /// Whether the past is that of the filter which this one has replaced.
    is_inherited: bool,
}

impl Streak {
    /// Returns the start of a successor, which is compared with this filter until it has a hit of its own.
    fn passed_on(self) -> Self {
        Self { run: 0, since: u64::MAX, is_inherited: true, ..self }
    }

    fn record(&mut self, messages: u64, hits: u64, published: u64) {
        if self.is_inherited && hits > 0 {
            *self = Self { run: self.run, ..Self::default() };
        }
        *self = match hits {
            0 => Self { run: self.run + messages, since: self.since.min(published), ..*self },
            _ => Self {
                messages: self.messages + self.run + messages,
                hits: self.hits + hits,
                run: 0,
                longest_run: self.longest_run.max(self.run),
                since: published,
                is_inherited: false,
            },
        };
    }

    fn stop(self) -> Option<Stop> {
        let is_unlikely =
            u128::from(self.run) * u128::from(self.hits) >= u128::from(MIN_EXPECTED_HITS * self.messages);
        (self.hits >= MIN_HITS && self.run >= MIN_RUN.max(RUN_FACTOR * self.longest_run) && is_unlikely)
            .then_some(Stop { messages: self.run, since: self.since })
    }

    fn age(&mut self) {
        if self.hits >= 2 * MIN_HITS {
            (self.messages, self.hits) = (self.messages / 2, self.hits / 2);
        }
        self.longest_run /= 2;
    }
}

/// An unusual run of messages without a hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stop {
    /// Its length so far.
    pub messages: u64,
    /// A publish time shortly before it, in milliseconds since the Unix epoch.
    pub since: u64,
}

/// The past of one step.
pub(crate) struct Trend {
    /// `None` for a filter that consumers have chosen.
    binding: Option<BindingId>,
    filter: FilterRef,
    /// Whether the subscription's latest chain has the step.
    is_current: bool,
    verdicts: Streak,
    /// When `verdicts` last had a hit in this process.
    last_hit: Option<Instant>,
    totals: VerdictCounts,
    pub(super) names: NameSearch,
    /// The current window and the one before, and when the current one began.
    windows: ([VerdictCounts; 2], Instant),
    matches: RuleMatches,
    rules: Vec<Streak>,
    tables: BTreeMap<TableName, Streak>,
    aged: Instant,
    used: Instant,
}

/// One batch of one step.
pub(crate) struct Sample<'a> {
    pub(crate) verdicts: VerdictCounts,
    pub(crate) matches: Option<&'a RuleMatches>,
    pub(crate) lookups: Option<&'a Lookups>,
    /// The earliest publish time, or `None` if the messages are not typical of their topic, as retries and copies are.
    pub(crate) published: Option<u64>,
    pub(crate) at: Instant,
}

impl Trend {
    fn new(binding: Option<BindingId>, filter: FilterRef, verdicts: Streak) -> Self {
        let now = Instant::now();
        Self {
            binding,
            filter,
            is_current: true,
            verdicts,
            last_hit: None,
            totals: VerdictCounts::default(),
            names: NameSearch::default(),
            windows: (Default::default(), now),
            matches: RuleMatches::default(),
            rules: Vec::new(),
            tables: BTreeMap::new(),
            aged: now,
            used: now,
        }
    }

    fn has_accepted_since(&self, time: SystemTime) -> bool {
        self.last_hit.is_some_and(|hit| hit.elapsed() < time.elapsed().unwrap_or_default())
    }

    pub(crate) fn record(&mut self, Sample { verdicts, matches, lookups, published, at }: Sample<'_>) {
        (self.is_current, self.used) = (true, at);
        let (windows, began) = &mut self.windows;
        if windows[0].messages >= MIN_RUN && at >= *began + WINDOW {
            (*windows, *began) = ([VerdictCounts::default(), windows[0]], at);
        }
        add_counts(&mut windows[0], verdicts);
        add_counts(&mut self.totals, verdicts);
        if let Some(matches) = matches {
            if matches.rules != self.matches.rules {
                self.rules = vec![Streak::default(); matches.rules.len()];
            }
            self.matches.add(matches);
        }
        let Some(published) = published else { return };
        if at >= self.aged + HALF_LIFE {
            self.rules
                .iter_mut()
                .chain(self.tables.values_mut())
                .chain([&mut self.verdicts])
                .for_each(Streak::age);
            self.aged = at;
        }
        self.verdicts.record(verdicts.accepted + verdicts.rejected, verdicts.accepted, published);
        if verdicts.accepted > 0 {
            self.last_hit = Some(at);
        }
        for (streak, (_, counts)) in
            self.rules.iter_mut().zip(matches.into_iter().flat_map(RuleMatches::iter))
        {
            streak.record(counts.messages, counts.matches, published);
        }
        for (name, counts) in lookups.into_iter().flatten() {
            self.tables.entry(name.clone()).or_default().record(
                counts.hits + counts.misses,
                counts.hits,
                published,
            );
        }
    }

    /// Describes the names and the rules that are not optional, if none of many messages has had them.
    fn absent(&self) -> Vec<String> {
        let rules = self.matches.rules.iter().zip(&self.rules);
        let rules = rules
            .filter(|(rule, streak)| !rule.is_optional && streak.hits == 0 && streak.run >= ABSENT_AFTER);
        // A filter that rejects nothing may only test that a name is absent.
        let names = self.names.absent().iter().filter(|_| self.totals.rejected > 0).map(|name| match name {
            ReadName::Property(name) => format!("property {name}"),
            ReadName::Payload(path) => path.clone(),
        });
        rules.map(|(rule, _)| rule.text.clone()).chain(names).collect()
    }

    fn recent(&self) -> VerdictCounts {
        let [mut current, previous] = self.windows.0;
        if current.messages < MIN_RUN {
            add_counts(&mut current, previous);
        }
        current
    }
}

/// What one step of a subscription or RocketMQ group has done on this instance.
#[derive(Clone, Debug)]
pub struct StepReport {
    /// A base topic, or a group.
    pub target: Target,
    /// Empty for a group.
    pub subscription: String,
    /// `None` for a filter that consumers have chosen.
    pub binding: Option<BindingId>,
    /// The class.
    pub class: ClassName,
    /// Its verdicts and failures. A message that is retried counts each time.
    pub totals: VerdictCounts,
    /// The names that it reads or has rules for, but that none of its first [`ABSENT_AFTER`] messages had.
    pub absent: Vec<String>,
    /// Set if it rejects all messages, although it or its predecessor accepted some.
    pub stop: Option<Stop>,
    /// The matches of its redaction rules.
    pub matches: RuleMatches,
    /// For each of those, set if it used to match, and no longer does.
    pub rule_stops: Vec<Option<Stop>>,
    /// The same for each table in which it has looked.
    pub table_stops: Vec<(TableName, Option<Stop>)>,
}

pub(crate) type SharedTrend = Arc<Mutex<Trend>>;

/// The trends of one binding table.
#[derive(Default)]
pub(crate) struct Trends(Mutex<Directory>);

#[derive(Default)]
struct Directory {
    trends: BTreeMap<Subscriber, Vec<SharedTrend>>,
    /// The number of subscribers after the last pruning.
    pruned: usize,
}

impl Directory {
    /// Drops the idle trends that are too old, too many, or have nothing to remember.
    fn prune(&mut self) {
        let mut room = MAX_IDLE_TRENDS;
        let mut is_kept = |shared: &SharedTrend| {
            let (trend, is_idle) = (shared.lock(), Arc::strong_count(shared) == 1);
            let has_hits =
                trend.tables.values().chain([&trend.verdicts]).any(|streak| streak.hits >= MIN_HITS);
            let has_findings = trend.totals.failed > 0 || !trend.absent().is_empty();
            let is_useful =
                trend.is_current && (has_hits || has_findings) && trend.used.elapsed() < IDLE_LIFETIME;
            !is_idle || (is_useful && room.checked_sub(1).map(|rest| room = rest).is_some())
        };
        self.trends.retain(|_, trends| {
            trends.retain(&mut is_kept);
            !trends.is_empty()
        });
        self.pruned = self.trends.len();
    }
}

impl Trends {
    /// Returns the trend of each step of a chain that starts to evaluate messages.
    pub(crate) fn adopt<'a>(
        &self,
        subscriber: &Subscriber,
        steps: impl Iterator<Item = (Option<BindingId>, &'a FilterRef)>,
    ) -> Vec<SharedTrend> {
        let mut directory = self.0.lock();
        if directory.trends.len() > 2 * directory.pruned + 16 {
            directory.prune();
        }
        let known = directory.trends.entry(subscriber.clone()).or_default();
        // What has passed the whole previous chain has passed its most selective step.
        let predecessor = known.iter().filter_map(|trend| {
            let trend = trend.lock();
            (trend.is_current && trend.verdicts.hits >= MIN_HITS).then_some(trend.verdicts)
        });
        let predecessor = predecessor.max_by_key(|streak| streak.messages / streak.hits);
        known.iter().for_each(|trend| trend.lock().is_current = false);
        let mut adopt = |(binding, filter): (Option<BindingId>, &FilterRef)| {
            let is_same =
                |trend: &Trend| !trend.is_current && trend.binding == binding && trend.filter == *filter;
            let found = known.iter().find(|trend| is_same(&trend.lock())).cloned();
            let trend = found.unwrap_or_else(|| {
                let verdicts = predecessor.map(Streak::passed_on).unwrap_or_default();
                known.push(Arc::new(Mutex::new(Trend::new(binding, filter.clone(), verdicts))));
                Arc::clone(&known[known.len() - 1])
            });
            trend.lock().is_current = true;
            trend
        };
        let trends = steps.map(&mut adopt).collect();
        known.retain(|trend| Arc::strong_count(trend) > 1);
        trends
    }

    /// Returns the recent verdicts of a subscriber's filter.
    pub(crate) fn recent(&self, subscriber: &Subscriber, filter: &FilterRef) -> VerdictCounts {
        let directory = self.0.lock();
        let mut trends = directory.trends.get(subscriber).into_iter().flatten().map(|trend| trend.lock());
        trends.find(|it| it.is_current && it.filter == *filter).map(|it| it.recent()).unwrap_or_default()
    }

    /// Reports the steps for which `is_bound` holds, and those of connected consumers' own filters.
    pub(crate) fn reports(&self, is_bound: impl Fn(&BindingId, &FilterRef) -> bool) -> Vec<StepReport> {
        let (mut directory, mut reports) = (self.0.lock(), Vec::new());
        directory.prune();
        for ((target, subscription), trends) in &directory.trends {
            for (trend, is_used) in trends.iter().map(|shared| (shared.lock(), Arc::strong_count(shared) > 1))
            {
                if trend.is_current
                    && trend.binding.as_ref().map_or(is_used, |id| is_bound(id, &trend.filter))
                {
                    reports.push(StepReport {
                        target: target.clone(),
                        subscription: subscription.clone(),
                        binding: trend.binding.clone(),
                        class: trend.filter.class.clone(),
                        totals: trend.totals,
                        absent: trend.absent(),
                        stop: trend.verdicts.stop(),
                        matches: trend.matches.clone(),
                        rule_stops: trend.rules.iter().map(|rule| rule.stop()).collect(),
                        table_stops: trend
                            .tables
                            .iter()
                            .map(|(name, streak)| (name.clone(), streak.stop()))
                            .collect(),
                    });
                }
            }
        }
        reports
    }

    pub(crate) fn forget(&self, subscriber: &Subscriber) {
        self.0.lock().trends.remove(subscriber);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unusual_run_is_a_stop() {
        // Each batch has a number of messages and of hits, and its index as its publish time.
        for (name, batches, expected) in [
            (
                "renamed",
                &[(100, 50), (100, 50), (60, 0), (60, 0)][..],
                Some(Stop { messages: 120, since: 1 }),
            ),
            ("too early to tell", &[(200, 100), (99, 0)], None),
            ("idle", &[(200, 100), (0, 0)], None),
            ("resumed", &[(200, 100), (500, 0), (1, 1)], None),
            ("has never accepted", &[(100_000, 0)], None),
            ("has accepted a few", &[(200, 19), (100_000, 0)], None),
            ("accepts one in a thousand", &[(50_000, 50), (29_000, 0)], None),
            ("did so", &[(50_000, 50), (30_000, 0)], Some(Stop { messages: 30_000, since: 0 })),
            ("accepts in bursts", &[(900, 900), (1000, 0), (900, 900), (1900, 0)], None),
        ] {
            let mut streak = Streak::default();
            (0..).zip(batches).for_each(|(time, (messages, hits))| streak.record(*messages, *hits, time));
            assert_eq!(streak.stop(), expected, "{name}");
        }
    }
}

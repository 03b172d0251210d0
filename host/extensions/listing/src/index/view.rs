//! The listers' view of a namespace: a snapshot of its topics in one mode, from which topic sets are built.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use roaring::RoaringBitmap;
use weir_types::clock::Stopwatch;
use weir_types::{Mode, TopicName, TopicSet, Topics};

use super::IrregularNames;
use super::snapshot::Snapshot;
use crate::config::{MAX_CUSTOM_NAME_BYTES, MAX_CUSTOM_NAMES, MAX_PAGE};
use crate::pattern::{MatchError, Pattern};

/// A snapshot restricted to the topics of one mode.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) snapshot: Arc<Snapshot>,
    irregular: Option<Arc<IrregularNames>>,
    mode: Mode,
    /// Time limit for matching one pattern against the topics.
    pub(crate) pattern_timeout: Duration,
    /// Whether a lister has asked for the topics with a property.
    pub(crate) has_read_properties: AtomicBool,
}

/// Enforces the pattern timeout by checking the clock periodically, or for each name if the pattern backtracks.
pub(crate) struct MatchTimer {
    pattern_timeout: Duration,
    stopwatch: Stopwatch,
    /// CPU time so far.
    spent: Duration,
    work: usize,
}

impl MatchTimer {
    /// The clock is checked after this many bytes of names, which are at most as many automaton steps.
    const CHECK_INTERVAL_BYTES: usize = 4096;

    pub(crate) fn new(pattern_timeout: Duration) -> Self {
        Self { pattern_timeout, stopwatch: Stopwatch::start(false), spent: Duration::ZERO, work: 0 }
    }

    /// Returns whether a base name without its domain matches, unless the time is up.
    pub(crate) fn is_match(&mut self, pattern: &Pattern, name: &str) -> Result<bool, MatchError> {
        // Each name also has a fixed cost.
        self.work += name.len() + 32;
        if self.work >= Self::CHECK_INTERVAL_BYTES || pattern.backtracks() {
            self.work = 0;
            self.spent += self.stopwatch.lap();
            if self.spent >= self.pattern_timeout {
                return Err(MatchError::Timeout(self.pattern_timeout));
            }
        }
        pattern.is_match(name)
    }
}

impl View {
    pub(crate) fn new(snapshot: Arc<Snapshot>, irregular: Option<Arc<IrregularNames>>, mode: Mode) -> Self {
        Self {
            snapshot,
            irregular,
            mode,
            pattern_timeout: crate::config::PATTERN_TIMEOUT,
            has_read_properties: false.into(),
        }
    }

    pub(crate) fn with_pattern_timeout(self, pattern_timeout: Duration) -> Self {
        Self { pattern_timeout, ..self }
    }

    /// Returns the full name of an ID, or `None` if the mode has no such topic.
    pub(crate) fn name(&self, id: u32) -> Option<&str> {
        let (part, rank) = self.snapshot.part(id)?;
        let is_visible = part.range(self.mode).contains(&rank) && !part.hidden.contains(rank);
        is_visible.then(|| part.segment.names.get(rank))
    }

    /// Returns the names of a partitioned topic, unless they follow from its partition count.
    pub(crate) fn irregular_names(&self, base: &str) -> Option<&[TopicName]> {
        self.irregular.as_ref()?.get(base).map(Vec::as_slice)
    }

    /// Returns the ID of a base topic in this mode.
    pub(crate) fn id(&self, name: &str) -> Option<u32> {
        self.snapshot.id(name).filter(|id| self.name(*id).is_some())
    }

    /// Estimates the number of topics with the rarest of the properties. Returns 0 if there are no
    /// properties.
    pub(crate) fn rarest_count(&self, properties: &BTreeMap<String, String>) -> u64 {
        self.snapshot.parts.iter().map(|part| part.segment.postings.rarest_count(properties)).sum()
    }

    /// Returns the ID ranges that have the pattern's literal prefix, per segment and domain.
    pub(crate) fn candidates(&self, pattern: Option<&Pattern>) -> Vec<std::ops::Range<u32>> {
        let mut ranges = Vec::with_capacity(2 * self.snapshot.parts.len());
        for part in &self.snapshot.parts {
            let Some(pattern) = pattern else {
                ranges.push(part.ids(part.range(self.mode)));
                continue;
            };
            for (mode, domain) in DOMAINS {
                if self.mode == Mode::All || self.mode == mode {
                    let prefix = [domain.as_bytes(), pattern.prefix()].concat();
                    ranges.push(part.ids(part.segment.names.prefix_range(part.range(mode), &prefix)));
                }
            }
        }
        ranges.retain(|range| !range.is_empty());
        ranges
    }

    pub(crate) fn matches(
        &self,
        ids: &RoaringBitmap,
        pattern: &Pattern,
    ) -> Result<RoaringBitmap, MatchError> {
        let mut timer = MatchTimer::new(self.pattern_timeout);
        let mut found = RoaringBitmap::new();
        for range in self.candidates(Some(pattern)) {
            if pattern.is_prefix_only() {
                let mut all = RoaringBitmap::new();
                all.insert_range(range);
                found |= all & ids;
                continue;
            }
            for id in ids.range(range) {
                let Some(name) = self.name(id) else { continue };
                if timer.is_match(pattern, without_domain(name))? {
                    found.insert(id);
                }
            }
        }
        Ok(found)
    }
}

/// The domain prefixes of full names, in sorted order.
pub(crate) const DOMAINS: [(Mode, &str); 2] =
    [(Mode::NonPersistent, "non-persistent://"), (Mode::Persistent, "persistent://")];

pub(crate) fn without_domain(name: &str) -> &str {
    DOMAINS.iter().find_map(|(_, domain)| name.strip_prefix(domain)).unwrap_or(name)
}

impl Topics for View {
    fn all(&self) -> TopicSet {
        TopicSet { ranks: Arc::clone(self.snapshot.all(self.mode)), names: Arc::default() }
    }

    fn with_property(&self, key: &str, value: &str) -> TopicSet {
        self.has_read_properties.store(true, Ordering::Relaxed);
        let ranks = self.snapshot.with_property(self.mode, key, value);
        TopicSet { ranks, names: Arc::default() }
    }

    /// Finds the names with the pattern's literal prefix by two binary searches. Unless the rest is `.*`,
    /// each of them is then matched, at about 0.05 µs per name, until `listing.pattern-timeout`.
    fn matching(&self, pattern: &str) -> Result<TopicSet, String> {
        let pattern = Pattern::new(pattern).map_err(|error| error.to_string())?;
        let all = self.snapshot.all(self.mode);
        self.matches(all, &pattern).map(TopicSet::from_ranks).map_err(|error| error.to_string())
    }

    fn named(&self, names: &[&str]) -> Result<TopicSet, String> {
        if names.len() > MAX_CUSTOM_NAMES {
            return Err(format!("too many names: {}; the limit is {MAX_CUSTOM_NAMES}", names.len()));
        }
        let mut ranks = RoaringBitmap::new();
        let mut custom_names = BTreeSet::new();
        for name in names {
            if name.len() > MAX_CUSTOM_NAME_BYTES {
                let len = name.len();
                return Err(format!("a name has {len} bytes; the limit is {MAX_CUSTOM_NAME_BYTES}"));
            }
            match self.id(name) {
                Some(id) => ranks.insert(id),
                None => custom_names.insert((*name).to_owned()),
            };
        }
        Ok(TopicSet { ranks: Arc::new(ranks), names: Arc::new(custom_names) })
    }

    /// Returns at most [`MAX_PAGE`] names, regardless of `limit`. Each page is located directly, at the cost
    /// of sorting the recently changed topics and the set's custom names.
    fn names(&self, set: &TopicSet, start: usize, limit: usize) -> Vec<String> {
        let large = self.snapshot.large().len();
        // The names outside the large segment, which are merged in by rank.
        let recent = set.ranks.range(large..).filter_map(|id| self.name(id));
        let mut extras: Vec<&str> = recent.chain(set.names.iter().map(String::as_str)).collect();
        extras.sort_unstable();
        let rank = |name: &str| self.snapshot.large().names.lower_bound(0..large, name.as_bytes());
        let before = |rank: u32| usize::try_from(set.ranks.range_cardinality(..rank)).unwrap_or(usize::MAX);
        let (mut low, mut high) = (0, extras.len());
        while low < high {
            let middle = low + (high - low) / 2;
            if before(rank(extras[middle])) + middle < start { low = middle + 1 } else { high = middle }
        }
        let mut extras = extras.into_iter().skip(low).peekable();
        let first =
            u32::try_from(start - low).ok().and_then(|n| set.ranks.select(n)).filter(|id| *id < large);
        let ranked = set.ranks.range(first.unwrap_or(large)..).take_while(|id| *id < large);
        let mut ranked = ranked.filter_map(|id| self.name(id)).peekable();
        let next = || match (ranked.peek(), extras.peek()) {
            (Some(a), Some(b)) if a <= b => ranked.next(),
            _ => extras.next().or_else(|| ranked.next()),
        };
        std::iter::from_fn(next).take(limit.min(MAX_PAGE)).map(str::to_owned).collect()
    }
}

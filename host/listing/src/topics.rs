//! A snapshot of a namespace's topics in one mode, as listers see it: what sets can be made of.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use roaring::RoaringBitmap;
use weir_extension::clock::Stopwatch;
use weir_extension::{Mode, TopicSet, Topics};

use crate::config::{MAX_OWN_NAME_BYTES, MAX_OWN_NAMES, MAX_PAGE};
use crate::index::{Part, Snapshot};
use crate::pattern::{Pattern, PatternError};

/// A snapshot, and the ids of one mode in it.
#[derive(Debug)]
pub(crate) struct View {
    snapshot: Arc<Snapshot>,
    mode: Mode,
    /// How long one pattern may be matched with the topics.
    patience: Duration,
}

/// A pattern took too long; what it was is in the message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the pattern was matched with topics for {} ms and not done (listing.pattern-timeout)", .0.as_millis())]
pub(crate) struct TooSlow(Duration);

/// Looks at the clock now and then while a pattern is matched.
pub(crate) struct Timer {
    patience: Duration,
    stopwatch: Stopwatch,
    /// CPU time so far.
    spent: Duration,
    work: usize,
}

impl Timer {
    /// Names are looked at in lots of so many bytes, of so many steps of an automaton at worst.
    const LOT: usize = 4096;

    pub(crate) fn new(patience: Duration) -> Self {
        Self { patience, stopwatch: Stopwatch::start(false), spent: Duration::ZERO, work: 0 }
    }

    /// Notes that a name will be looked at.
    pub(crate) fn step(&mut self, name: &str) -> Result<(), TooSlow> {
        // A short one costs something, too.
        self.work += name.len() + 32;
        if self.work < Self::LOT {
            return Ok(());
        }
        self.work = 0;
        self.spent += self.stopwatch.lap();
        if self.spent < self.patience { Ok(()) } else { Err(TooSlow(self.patience)) }
    }
}

impl View {
    pub(crate) fn new(snapshot: Arc<Snapshot>, mode: Mode) -> Self {
        Self { snapshot, mode, patience: crate::config::PATTERN_TIMEOUT }
    }

    /// With another time for a pattern.
    pub(crate) fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    pub(crate) fn patience(&self) -> Duration {
        self.patience
    }

    /// The segment and rank of an id; `None` if the mode has no such topic.
    pub(crate) fn part(&self, id: u32) -> Option<(&Part, u32)> {
        let (part, rank) = self.snapshot.part(id)?;
        (part.range(self.mode).contains(&rank) && !part.gone.contains(rank)).then_some((part, rank))
    }

    /// The full name of an id; `None` if the mode has no such topic.
    pub(crate) fn name(&self, id: u32) -> Option<&str> {
        self.part(id).map(|(part, rank)| part.segment.names.get(rank))
    }

    /// The id of a base topic of this mode.
    pub(crate) fn id(&self, name: &str) -> Option<u32> {
        self.snapshot.id(name).filter(|id| self.part(*id).is_some())
    }

    /// How many topics have the least frequent of some properties, about; 0 if there are none.
    pub(crate) fn fewest(&self, properties: &BTreeMap<String, String>) -> u64 {
        self.snapshot.parts().iter().map(|part| part.segment.postings.fewest(properties)).sum()
    }

    /// The ids that a pattern's literal beginning leaves, by segment and domain.
    pub(crate) fn candidates(&self, pattern: Option<&Pattern>) -> Vec<std::ops::Range<u32>> {
        let mut ranges = Vec::with_capacity(2 * self.snapshot.parts().len());
        for part in self.snapshot.parts() {
            let Some(pattern) = pattern else {
                let range = part.range(self.mode);
                ranges.push(part.first + range.start..part.first + range.end);
                continue;
            };
            for (mode, domain) in
                [(Mode::NonPersistent, "non-persistent://"), (Mode::Persistent, "persistent://")]
            {
                if self.mode != Mode::All && self.mode != mode {
                    continue;
                }
                let prefix = [domain.as_bytes(), pattern.prefix()].concat();
                let range = part.segment.names.beginning_with(part.range(mode), &prefix);
                ranges.push(part.first + range.start..part.first + range.end);
            }
        }
        ranges.retain(|range| !range.is_empty());
        ranges
    }

    /// Those of `ids` that match.
    pub(crate) fn matches(&self, ids: &RoaringBitmap, pattern: &Pattern) -> Result<RoaringBitmap, TooSlow> {
        let mut timer = Timer::new(self.patience);
        let mut found = RoaringBitmap::new();
        for range in self.candidates(Some(pattern)) {
            if pattern.is_a_range() {
                let mut all = RoaringBitmap::new();
                all.insert_range(range);
                found |= all & ids;
                continue;
            }
            for id in ids.range(range) {
                let Some(name) = self.name(id) else { continue };
                timer.step(name)?;
                if pattern.is_match(without_domain(name)) {
                    found.insert(id);
                }
            }
        }
        Ok(found)
    }
}

/// What full names begin with.
pub(crate) const DOMAINS: [&str; 2] = ["persistent://", "non-persistent://"];

/// A full name without its domain, which is what patterns are matched with.
pub(crate) fn without_domain(name: &str) -> &str {
    DOMAINS.iter().find_map(|domain| name.strip_prefix(domain)).unwrap_or(name)
}

impl Topics for View {
    fn all(&self) -> TopicSet {
        TopicSet { ranks: Arc::clone(self.snapshot.all(self.mode)), names: Arc::default() }
    }

    fn with_property(&self, key: &str, value: &str) -> TopicSet {
        let ranks = self.snapshot.with_property(self.mode, key, value);
        TopicSet { ranks, names: Arc::default() }
    }

    /// What begins with the pattern's literal beginning is found by two searches. If more follows than `.*`,
    /// each of those is looked at, at some 0.05 µs; that is given up after `listing.pattern-timeout`.
    fn matching(&self, pattern: &str) -> Result<TopicSet, String> {
        let pattern = Pattern::new(pattern).map_err(|error: PatternError| error.to_string())?;
        let all = self.snapshot.all(self.mode);
        self.matches(all, &pattern).map(TopicSet::of_ranks).map_err(|error| error.to_string())
    }

    fn named(&self, names: &[&str]) -> Result<TopicSet, String> {
        if names.len() > MAX_OWN_NAMES {
            return Err(format!("{} names are too many, at most {MAX_OWN_NAMES} are taken", names.len()));
        }
        let mut ranks = RoaringBitmap::new();
        let mut own = BTreeSet::new();
        for name in names {
            if name.len() > MAX_OWN_NAME_BYTES {
                let len = name.len();
                return Err(format!("a name has {len} bytes, at most {MAX_OWN_NAME_BYTES} are taken"));
            }
            match self.id(name) {
                Some(id) => {
                    ranks.insert(id);
                }
                None => {
                    own.insert((*name).to_owned());
                }
            }
        }
        Ok(TopicSet { ranks: Arc::new(ranks), names: Arc::new(own) })
    }

    /// At most [`MAX_PAGE`] names, whatever `limit` says. Each page is entered directly, at the cost of sorting
    /// what has changed lately and the set's names of its own.
    fn names(&self, of: &TopicSet, start: usize, limit: usize) -> Vec<String> {
        let limit = limit.min(MAX_PAGE);
        let large = self.snapshot.parts().first().map_or(0, |part| part.segment.len());
        let visible = |id: &u32| self.part(*id).is_some();
        // What is not in the large segment, and before which of its ranks it belongs.
        let later = of.ranks.range(large..).filter(visible).filter_map(|id| self.name(id));
        let mut extras: Vec<&str> = later.chain(of.names.iter().map(String::as_str)).collect();
        extras.sort_unstable();
        let rank = |name: &str| {
            let first = self.snapshot.parts().first();
            first.map_or(0, |part| part.segment.names.lower_bound(0..large, name.as_bytes()))
        };
        let before = |rank: u32| usize::try_from(of.ranks.range_cardinality(..rank)).unwrap_or(usize::MAX);
        let mut low = 0;
        let mut high = extras.len();
        while low < high {
            let middle = low + (high - low) / 2;
            if before(rank(extras[middle])) + middle < start { low = middle + 1 } else { high = middle }
        }
        let mut extras = extras.into_iter().skip(low).peekable();
        let first = u32::try_from(start - low).ok().and_then(|n| of.ranks.select(n)).filter(|id| *id < large);
        let ranked = of.ranks.range(first.unwrap_or(large)..).take_while(|id| *id < large).filter(visible);
        let mut ranked = ranked.filter_map(|id| self.name(id)).peekable();
        let mut names = Vec::new();
        while names.len() < limit {
            let next = match (ranked.peek(), extras.peek()) {
                (Some(a), Some(b)) if (*a).cmp(*b) != Ordering::Greater => ranked.next(),
                (_, Some(_)) => extras.next(),
                (_, None) => ranked.next(),
            };
            let Some(name) = next else { break };
            names.push(name.to_owned());
        }
        names
    }
}

//! The topics of one namespace as the cluster last listed them, and what is known of their properties. No I/O.
//!
//! Answers arrive on many connections, in any order. For each domain, the table holds the answer to the request
//! that was *sent* last. Once a listing has applied its answer, the table therefore shows a state that the cluster
//! had after that listing began, whatever else arrives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_listing::{Index, Properties};
use weir_types::{Domain, Mode, NameError, NamespaceName, TopicName};

/// Properties count as unknown after this many refresh intervals.
const MAX_AGE_IN_INTERVALS: u32 = 10;

/// A namespace that is not listed for this long is forgotten. So are its properties if no listing needs them.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The cluster's list of the topics of one namespace and mode. It names each partition that exists.
pub(crate) struct Answer {
    pub(crate) names: Vec<String>,
    /// Brokers before Pulsar 2.11 send none.
    pub(crate) hash: Option<String>,
}

/// Why the properties of a topic are to be fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// They are unknown, so listings may be waiting.
    Unknown,
    /// The refresh interval has passed since the last attempt.
    Refresh,
}

/// Why a listing cannot be answered.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unknown {
    /// The properties of this many topics are being fetched.
    Pending(usize),
    /// Fetching a topic's properties failed for this reason.
    Failed(TopicName, Arc<str>),
}

/// An attempt to fetch properties.
pub(crate) struct Fetched {
    /// The name that [`TopicTable::due`] returned.
    pub(crate) name: TopicName,
    pub(crate) started: Instant,
    pub(crate) result: Result<Properties, Arc<str>>,
}

/// A base topic.
struct Topic {
    /// Its names in the cluster's list, sorted by partition. Never empty.
    names: Vec<TopicName>,
    added: Instant,
    /// With the time at which they were requested.
    properties: Option<(Instant, Properties)>,
    /// When and why the last attempt to fetch them failed, if it did.
    failure: Option<(Instant, Arc<str>)>,
}

/// The topics of a namespace. Most methods take time linear in their number.
pub(crate) struct TopicTable {
    namespace: NamespaceName,
    refresh: Duration,
    topics: BTreeMap<TopicName, Topic>,
    /// For each of [`DOMAINS`], the answer that `topics` reflects and the time at which it was requested.
    applied: [Option<(Instant, Arc<Answer>)>; 2],
    /// When a listing last needed properties.
    needed: Option<Instant>,
    /// The indexes without and with properties, until the table changes.
    names_index: Option<Arc<Index>>,
    properties_index: Option<Arc<Index>>,
}

const DOMAINS: [Domain; 2] = [Domain::Persistent, Domain::NonPersistent];

fn covers(mode: Mode, domain: Domain) -> bool {
    mode == Mode::All || (mode == Mode::Persistent) == (domain == Domain::Persistent)
}

/// Groups the names of a namespace by base topic, each group sorted by partition.
pub(crate) fn group(
    namespace: &NamespaceName,
    names: &[String],
) -> Result<BTreeMap<TopicName, Vec<TopicName>>, NameError> {
    let mut groups: BTreeMap<TopicName, Vec<TopicName>> = BTreeMap::new();
    for name in names {
        let name = TopicName::new(name)?;
        if name.is_in(namespace) {
            groups.entry(name.base()).or_insert_with(|| Vec::with_capacity(1)).push(name);
        }
    }
    for names in groups.values_mut() {
        names.sort_by_cached_key(TopicName::partition);
        names.dedup();
    }
    Ok(groups)
}

impl Topic {
    fn is_known(&self, now: Instant, refresh: Duration) -> bool {
        let max_age = refresh.saturating_mul(MAX_AGE_IN_INTERVALS);
        self.properties.as_ref().is_some_and(|(requested, _)| now - *requested <= max_age)
    }

    fn last_attempt(&self) -> Option<Instant> {
        self.failure.as_ref().map(|(at, _)| *at).or(self.properties.as_ref().map(|(at, _)| *at))
    }
}

impl TopicTable {
    pub(crate) fn new(namespace: NamespaceName, refresh: Duration) -> Self {
        Self {
            namespace,
            refresh,
            topics: BTreeMap::new(),
            applied: [None, None],
            needed: None,
            names_index: None,
            properties_index: None,
        }
    }

    /// Applies the answer to a request that was sent at `sent`, to the domains that have no later one.
    pub(crate) fn apply(
        &mut self,
        mode: Mode,
        sent: Instant,
        answer: &Arc<Answer>,
        now: Instant,
    ) -> Result<(), NameError> {
        for (at, domain) in DOMAINS.into_iter().enumerate().filter(|(_, domain)| covers(mode, *domain)) {
            match &self.applied[at] {
                Some((later, _)) if *later > sent => continue,
                Some((_, applied)) if Arc::ptr_eq(applied, answer) => {}
                _ => self.replace(domain, group(&self.namespace, &answer.names)?, now),
            }
            self.applied[at] = Some((sent, Arc::clone(answer)));
        }
        Ok(())
    }

    fn replace(&mut self, domain: Domain, mut listed: BTreeMap<TopicName, Vec<TopicName>>, now: Instant) {
        let before = self.topics.len();
        listed.retain(|base, _| base.domain() == domain);
        // A topic that has become partitioned, or the reverse, has been created anew.
        let is_partitioned = |names: &[TopicName]| names[0].partition().is_some();
        self.topics.retain(|base, topic| {
            let is_same = |names: &Vec<TopicName>| is_partitioned(names) == is_partitioned(&topic.names);
            base.domain() != domain || listed.get(base).is_some_and(is_same)
        });
        let mut is_changed = self.topics.len() != before;
        for (base, names) in listed {
            let new = || Topic { names: Vec::new(), added: now, properties: None, failure: None };
            let topic = self.topics.entry(base).or_insert_with(new);
            is_changed |= topic.names != names;
            topic.names = names;
        }
        if is_changed {
            (self.names_index, self.properties_index) = (None, None);
        }
    }

    /// Returns an index of all topics, without properties.
    pub(crate) fn names_index(&mut self) -> Arc<Index> {
        let none = Properties::default();
        let topics = self.topics.iter().map(|(base, topic)| (base, &*topic.names, none.clone()));
        Arc::clone(self.names_index.get_or_insert_with(|| Arc::new(Index::of_listed(topics))))
    }

    /// Returns an index with properties for a listing that applied its answer at `applied`, and makes unknown
    /// properties [due](Self::due).
    ///
    /// The listing does not wait for topics that were added after that. They are left out until their properties
    /// are known, so that a lister never sees a topic without them.
    pub(crate) fn properties_index(
        &mut self,
        mode: Mode,
        applied: Instant,
        now: Instant,
    ) -> Result<Arc<Index>, Unknown> {
        self.needed = self.needed.max(Some(applied));
        let mut pending = 0;
        for (base, topic) in &self.topics {
            if topic.added <= applied && !topic.is_known(now, self.refresh) && covers(mode, base.domain()) {
                match &topic.failure {
                    Some((at, reason)) if *at >= applied => {
                        return Err(Unknown::Failed(base.clone(), Arc::clone(reason)));
                    }
                    _ => pending += 1,
                }
            }
        }
        if pending > 0 {
            return Err(Unknown::Pending(pending));
        }
        let topics = self.topics.iter().filter_map(|(base, topic)| {
            topic.properties.as_ref().map(|(_, properties)| (base, &*topic.names, properties.clone()))
        });
        Ok(Arc::clone(self.properties_index.get_or_insert_with(|| Arc::new(Index::of_listed(topics)))))
    }

    /// Returns the first names of up to `limit` topics whose properties are due, those that have waited longest.
    /// Drops all properties if no listing has needed them for [`IDLE_TIMEOUT`].
    pub(crate) fn due(&mut self, kind: Due, limit: usize, now: Instant) -> Vec<TopicName> {
        if self.needed.take_if(|needed| now - *needed >= IDLE_TIMEOUT).is_some() {
            self.topics.values_mut().for_each(|topic| (topic.properties, topic.failure) = (None, None));
            self.properties_index = None;
        }
        let Some(needed) = self.needed else { return Vec::new() };
        let is_due = |topic: &&Topic| {
            // After a failure, only a new listing causes another attempt before the interval has passed.
            let is_wanted = topic.failure.as_ref().is_none_or(|(at, _)| *at < needed);
            match is_wanted && !topic.is_known(now, self.refresh) {
                true => kind == Due::Unknown,
                false => {
                    kind == Due::Refresh && topic.last_attempt().is_some_and(|at| now - at >= self.refresh)
                }
            }
        };
        let mut due: Vec<&Topic> = self.topics.values().filter(is_due).collect();
        if due.len() > limit {
            due.select_nth_unstable_by_key(limit, |topic| topic.last_attempt());
        }
        due.iter().take(limit).map(|topic| topic.names[0].clone()).collect()
    }

    /// Records an attempt to fetch properties. A failure keeps the previous properties until they are too old.
    pub(crate) fn record(&mut self, Fetched { name, started, result }: Fetched, now: Instant) {
        // The topic may have been created anew, or fetched again, since the attempt started.
        let is_current = |topic: &&mut Topic| {
            topic.added <= started && topic.properties.as_ref().is_none_or(|(at, _)| *at <= started)
        };
        let Some(topic) = self.topics.get_mut(&name.base()).filter(is_current) else { return };
        match result {
            Ok(properties) => {
                if topic.properties.as_ref().is_none_or(|(_, old)| *old != properties) {
                    self.properties_index = None;
                }
                (topic.properties, topic.failure) = (Some((started, properties)), None);
            }
            Err(reason) => topic.failure = Some((now, reason)),
        }
    }

    /// Returns the time at which the oldest properties were requested.
    pub(crate) fn oldest_properties(&self) -> Option<Instant> {
        self.needed?;
        self.topics.values().filter_map(|topic| Some(topic.properties.as_ref()?.0)).min()
    }
}

#[cfg(test)]
mod tests;

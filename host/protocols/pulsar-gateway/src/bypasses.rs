//! Warnings about traffic that may get around the bindings, and that the gateway cannot stop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use weir_filter::Bindings;
use weir_tasks::Problem;
use weir_types::TopicName;

/// Maximum number of unclassified command types that the warning names.
const MAX_TYPES: usize = 8;

/// Maximum number of topics whose lookups are remembered.
const MAX_TOPICS: usize = 100;

/// Time for which a lookup is reported. The gateway cannot see when the client disconnects from the broker.
const LOOKUP_LIFETIME: Duration = Duration::from_secs(24 * 3600);

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// What this instance has seen since it started.
#[derive(Default)]
pub(crate) struct Bypasses {
    unclassified: Mutex<(BTreeSet<i32>, Problem)>,
    /// pulsar-flex's latest lookup of each topic. One without a binding counts too, because it may get one later.
    lookups: Mutex<BTreeMap<TopicName, Lookup>>,
}

struct Lookup {
    at: Instant,
    peer: String,
    /// Raised while the topic has a binding.
    problem: Problem,
}

impl Bypasses {
    /// Records a command type that was forwarded although it is not classified. All types share one warning.
    #[cold]
    pub(crate) fn record_unclassified(&self, number: i32) {
        let (types, problem) = &mut *self.unclassified.lock();
        if types.len() < MAX_TYPES && types.insert(number) {
            problem.raise(format!(
                "the gateway has forwarded Pulsar commands that it does not know (types: {}); if they deliver messages or \
                 list topics, bindings and the lister do not apply to them. Upgrade weir to a release that supports your \
                 brokers and clients",
                Vec::from_iter(types.iter().map(i32::to_string)).join(", ")
            ));
        }
    }

    /// Records that pulsar-flex has learnt the address of a topic's broker.
    pub(crate) fn record_lookup(&self, bindings: &Bindings, topic: &TopicName, peer: &str) {
        let (topic, mut lookups) = (topic.base(), self.lookups.lock());
        let problem = lookups.remove(&topic).map(|last| last.problem).unwrap_or_default();
        let lookup = Lookup { at: Instant::now(), peer: peer.to_owned(), problem };
        lookup.review(bindings, &topic);
        lookups.insert(topic, lookup);
        // Topics without a binding must not displace the warnings.
        if lookups.len() > MAX_TOPICS
            && let Some((oldest, _)) =
                lookups.iter().min_by_key(|(_, it)| (it.problem.reason().is_some(), it.at))
        {
            let oldest = oldest.clone();
            lookups.remove(&oldest);
        }
    }

    /// Keeps the warnings about lookups in line with the bindings, and ends the old ones. Never returns.
    pub(crate) async fn follow(&self, bindings: &Bindings) {
        let mut reviewed = None;
        loop {
            sleep(REVIEW_INTERVAL).await;
            let (generation, mut lookups) = (Some(bindings.generation()), self.lookups.lock());
            lookups.retain(|_, lookup| lookup.at.elapsed() < LOOKUP_LIFETIME);
            if generation != reviewed {
                reviewed = generation;
                for (topic, lookup) in &*lookups {
                    let _logged_panic =
                        weir_tasks::contain("the check of a lookup", || lookup.review(bindings, topic));
                }
            }
        }
    }

    /// Returns the raised warnings. [`weir_tasks::problems`] would include those of other tests.
    #[cfg(test)]
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.unclassified.lock().1.reason());
        warnings.extend(self.lookups.lock().values().filter_map(|lookup| lookup.problem.reason()));
        warnings
    }
}

impl Lookup {
    fn review(&self, bindings: &Bindings, topic: &TopicName) {
        self.problem.set(bindings.is_bound(topic).then(|| {
            format!(
                "a pulsar-flex client at {} has looked up {topic}, which has a binding. That client connects to the broker \
                 itself, so its consumers receive every message unfiltered and unredacted. Use another client, and close \
                 the brokers to everything but the gateway",
                self.peer
            )
        }));
    }
}

//! The bindings in an [`Outline`]. The serde names are the stored format.
//!
//! An outline lists only the bindings that can share a chain with its class, so that it grows with the uses of that class.
//! A Pulsar consumer can name the class on any topic. For those chains, it sums up all bindings in a fixed number of buckets.
//! A change in another binding of the same bucket therefore counts as a change of such a chain, which is the safe side.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_registry::{Outline, REQUIRED_STEP, Revisions, Steps, Use, digest_of};
use weir_types::{ClassName, TopicName};

use super::source::{Applicable, Subject};
use super::{Bindings, Entry, Table};
use crate::binding::{Binding, FilterRef, Origin, Target};
use crate::pattern::TopicPattern;

const BUCKETS: u64 = 128;

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    /// With [digests](outlined) in place of their configurations.
    bindings: Vec<Binding>,
    /// The buckets that are not empty.
    buckets: Vec<(u64, u64)>,
    /// Of the class, with the class configuration.
    revision: String,
}

struct Parsed {
    table: Table,
    buckets: BTreeMap<u64, u64>,
    revision: String,
}

/// The chain of a Pulsar subscription, as it concerns the class that its consumers have named.
pub(crate) struct ConsumerUse<'a> {
    pub(crate) bindings: &'a Applicable<'a>,
    pub(crate) class: &'a ClassName,
    /// The revision of the consumers' own configuration, if they have one.
    pub(crate) own_revision: Option<String>,
}

impl Bindings {
    /// Outlines the chains that have a class.
    pub fn outline(&self, class: &ClassName, revisions: Revisions<'_>, lister: Steps) -> Outline {
        let table = self.table.load_full();
        let has_class =
            |entry: &&Arc<Entry>| entry.binding.filters.iter().any(|filter| filter.class == *class);
        let using = Vec::from_iter(table.all.values().filter(has_class));
        let prefixes = BTreeSet::from_iter(using.iter().filter_map(|entry| entry.prefix()));
        let is_relevant = |entry: &&Arc<Entry>| match entry.prefix() {
            Some(prefix) => shares_a_name(prefix, &prefixes),
            None => entry.binding.all_consumers || has_class(entry),
        };
        let stored = Stored {
            bindings: table
                .all
                .values()
                .filter(is_relevant)
                .map(|it| outlined(&it.binding, revisions))
                .collect(),
            buckets: table.buckets(revisions, |_| true).into_iter().collect(),
            revision: revisions(class, None),
        };
        Outline::new(json!(stored), using.iter().any(|entry| entry.binding.required.is_some()), lister)
    }
}

/// Returns whether some name starts both with `prefix` and with one of `others`.
fn shares_a_name(prefix: &str, others: &BTreeSet<&str>) -> bool {
    let mut longer = others.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    longer.next().is_some_and(|other| other.starts_with(prefix))
        || prefix.char_indices().any(|(end, _)| others.contains(&prefix[..end]))
}

impl Use for Applicable<'_> {
    fn steps(&self, revisions: Revisions<'_>) -> Steps {
        let filters = self.subject.bindings(&self.table).flat_map(|it| outlined(it, revisions).filters);
        filters.map(|filter| step(&filter)).collect()
    }

    fn steps_in(&self, outline: &Outline) -> Steps {
        self.subject
            .bindings(&outline.bindings(Parsed::new).table)
            .flat_map(|it| &it.filters)
            .map(step)
            .collect()
    }

    fn has_file_binding(&self) -> bool {
        self.subject.bindings(&self.table).any(|it| it.origin == Origin::File)
    }
}

impl ConsumerUse<'_> {
    fn own_buckets(&self) -> BTreeSet<u64> {
        match self.bindings.subject {
            Subject::Subscription(topic, ..) => buckets_of(topic),
            Subject::Group(..) => BTreeSet::new(),
        }
    }

    fn step(&self, class_revision: &str, buckets: &BTreeMap<u64, u64>) -> Steps {
        let sums = Vec::from_iter(self.own_buckets().iter().map(|bucket| buckets.get(bucket)));
        vec![(
            self.class.clone(),
            format!("{} {sums:?}", self.own_revision.as_deref().unwrap_or(class_revision)),
        )]
    }
}

impl Use for ConsumerUse<'_> {
    fn steps(&self, revisions: Revisions<'_>) -> Steps {
        let own = self.own_buckets();
        self.step(
            &revisions(self.class, None),
            &self.bindings.table.buckets(revisions, |it| own.contains(&it)),
        )
    }

    fn steps_in(&self, outline: &Outline) -> Steps {
        let Parsed { buckets, revision, .. } = outline.bindings(Parsed::new);
        self.step(revision, buckets)
    }

    fn has_file_binding(&self) -> bool {
        self.bindings.has_file_binding()
    }
}

impl Parsed {
    /// What cannot be read is left out. Its chains then count as changed, which is the safe side.
    fn new(stored: &Value) -> Self {
        let Stored { bindings, buckets, revision } = Stored::deserialize(stored).unwrap_or_default();
        let all =
            bindings.into_iter().flat_map(Entry::new).map(|entry| (entry.key(), Arc::new(entry))).collect();
        Self { table: Table { all, ..Table::default() }, buckets: buckets.into_iter().collect(), revision }
    }
}

impl Table {
    /// Returns the sum of the digests of the bindings and their classes, for each wanted bucket.
    fn buckets(&self, revisions: Revisions<'_>, is_wanted: impl Fn(u64) -> bool) -> BTreeMap<u64, u64> {
        let (mut sums, mut classes, any_config) = (BTreeMap::<u64, u64>::new(), HashMap::new(), json!({}));
        for entry in self.all.values() {
            let Some((bucket, digest)) = entry.summary().filter(|(bucket, _)| is_wanted(*bucket)) else {
                continue;
            };
            let sum = sums.entry(bucket).or_default();
            for FilterRef { class, config } in &entry.binding.filters {
                // The binding's digest covers its own configuration.
                let config = config.as_ref().map(|_| &any_config);
                let class = classes
                    .entry((class, config.is_some()))
                    .or_insert_with(|| number(&revisions(class, config)));
                *sum = sum.wrapping_add((digest | 1).wrapping_mul(*class | 1));
            }
        }
        sums
    }
}

impl Entry {
    /// Returns a text with which the names of all Pulsar topics that it covers start, without their domain. That includes
    /// the retry and dead-letter topics that a required binding covers.
    fn prefix(&self) -> Option<&str> {
        match (&self.binding.target, &self.pattern) {
            (Target::Topic(topic), _) => Some(topic.without_domain()),
            (_, pattern) => pattern.as_ref().map(TopicPattern::prefix),
        }
    }

    /// Returns the bucket and the digest of a binding of Pulsar topics.
    fn summary(&self) -> Option<(u64, u64)> {
        *self.summary.get_or_init(|| {
            let (prefix, binding) = (self.prefix()?, &*self.binding);
            let has_one_topic = self.pattern.is_none() && binding.required.is_none();
            let scope =
                if has_one_topic { prefix } else { &prefix[..prefix.rfind('/').map_or(0, |at| at + 1)] };
            let mut content =
                json!([binding.target, binding.subscription, binding.filters, options(binding)]);
            content.sort_all_objects();
            Some((number(scope) % BUCKETS, number(&content.to_string())))
        })
    }
}

/// Returns the buckets of all bindings that can cover a topic.
fn buckets_of(topic: &TopicName) -> BTreeSet<u64> {
    let base = topic.base();
    let name = base.without_domain();
    let scopes = name.match_indices('/').map(|(at, _)| &name[..=at]).chain(["", name]);
    scopes.map(|scope| number(scope) % BUCKETS).collect()
}

fn number(text: &str) -> u64 {
    u64::from_str_radix(&digest_of(text.as_bytes())[..16], 16).expect("a digest is hexadecimal")
}

fn options(binding: &Binding) -> Value {
    json!([binding.on_failure, binding.all_consumers, binding.required, binding.except_roles])
}

/// Returns a binding whose configurations are digests of all that decides each filter's results.
fn outlined(binding: &Binding, revisions: Revisions<'_>) -> Binding {
    let options = digest_of(options(binding).to_string().as_bytes());
    let place = if binding.required.is_some() { REQUIRED_STEP } else { "" };
    let filters = binding.filters.iter().map(|FilterRef { class, config }| {
        let digest = format!("{} {options:.8}{place}", revisions(class, config.as_ref()));
        FilterRef { class: class.clone(), config: Some(digest.into()) }
    });
    Binding {
        subscription: binding.subscription.clone(),
        required: binding.required.clone(),
        all_consumers: binding.all_consumers,
        ..Binding::new(binding.target.clone(), filters.collect())
    }
}

fn step(outlined: &FilterRef) -> (ClassName, String) {
    (outlined.class.clone(), outlined.config.as_ref().and_then(Value::as_str).unwrap_or_default().to_owned())
}

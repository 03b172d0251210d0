//! The bindings in an [`Outline`].
//!
//! An outline lists only the bindings that can share a chain with its class, so that it grows with the uses of that class.
//! A Pulsar consumer can name the class on any topic. For those chains, it sums up all bindings in a fixed number of buckets.
//! A change in another binding of the same bucket therefore counts as a change of such a chain, which is the safe side.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use serde_json::{Value, json};
use weir_registry::{
    Outline, OutlinedBinding, OutlinedBindings, OutlinedTarget, Revisions, Setting, Step, Use, digest_of,
};
use weir_types::{ClassName, TopicName};

use super::source::{Applicable, Subject};
use super::{BindingMap, Bindings, Entry};
use crate::binding::{Binding, BindingId, FilterRef, Origin, Target};
use crate::pattern::TopicPattern;

const BUCKETS: u64 = 128;

/// The bindings of the outlines in use, with their patterns compiled.
#[derive(Default)]
pub(super) struct Compilations(Mutex<Vec<(Weak<Outline>, Arc<Compiled>)>>);

#[derive(Default)]
struct Compiled {
    bindings: BindingMap,
    steps: BTreeMap<BindingId, Vec<Step>>,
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
    pub fn outline(&self, class: &ClassName, revisions: Revisions<'_>) -> Outline {
        let table = self.table.load_full();
        let has_class =
            |entry: &&Arc<Entry>| entry.binding.filters.iter().any(|filter| filter.class == *class);
        let using = Vec::from_iter(table.all.values().filter(has_class));
        let prefixes = BTreeSet::from_iter(using.iter().filter_map(|entry| entry.prefix()));
        let is_relevant = |entry: &&Arc<Entry>| match entry.prefix() {
            Some(prefix) => shares_a_name(prefix, &prefixes),
            None => entry.binding.all_consumers || has_class(entry),
        };
        let bindings = OutlinedBindings {
            bindings: table
                .all
                .values()
                .filter(is_relevant)
                .map(|it| outlined(&it.binding, revisions))
                .collect(),
            buckets: table.buckets(revisions, |_| true).into_iter().collect(),
            revision: revisions(class, None),
        };
        let is_required = using.iter().any(|entry| entry.binding.required.is_some());
        Outline { bindings: Some(bindings), is_required, lister: Vec::new() }
    }
}

/// Returns whether some name starts both with `prefix` and with one of `others`.
fn shares_a_name(prefix: &str, others: &BTreeSet<&str>) -> bool {
    let mut longer = others.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    longer.next().is_some_and(|other| other.starts_with(prefix))
        || prefix.char_indices().any(|(end, _)| others.contains(&prefix[..end]))
}

impl Use for Applicable<'_> {
    fn steps(&self, revisions: Revisions<'_>) -> Vec<Step> {
        self.subject.bindings(&self.table).flat_map(|binding| steps_of(binding, revisions)).collect()
    }

    fn steps_in(&self, outline: &Arc<Outline>) -> Vec<Step> {
        let compiled = self.table.outlines.of(outline);
        self.subject
            .bindings(&compiled.bindings)
            .flat_map(|binding| &compiled.steps[&binding.id()])
            .cloned()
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

    fn step(&self, class_revision: &str, buckets: &BTreeMap<u64, u64>) -> Vec<Step> {
        let sums = Vec::from_iter(self.own_buckets().iter().map(|bucket| buckets.get(bucket).copied()));
        let revision = self.own_revision.as_deref().unwrap_or(class_revision).to_owned();
        vec![Step { class: self.class.clone(), revision, setting: Setting::Consumer(sums) }]
    }
}

impl Use for ConsumerUse<'_> {
    fn steps(&self, revisions: Revisions<'_>) -> Vec<Step> {
        let own = self.own_buckets();
        self.step(
            &revisions(self.class, None),
            &self.bindings.table.buckets(revisions, |it| own.contains(&it)),
        )
    }

    fn steps_in(&self, outline: &Arc<Outline>) -> Vec<Step> {
        match &outline.bindings {
            Some(known) => self.step(&known.revision, &known.buckets.iter().copied().collect()),
            None => self.step("", &BTreeMap::new()),
        }
    }

    fn has_file_binding(&self) -> bool {
        self.bindings.has_file_binding()
    }
}

impl Compilations {
    fn of(&self, outline: &Arc<Outline>) -> Arc<Compiled> {
        let mut all = self.0.lock();
        if let Some((_, known)) = all.iter().find(|(source, _)| source.as_ptr() == Arc::as_ptr(outline)) {
            return Arc::clone(known);
        }
        let mut compiled = Compiled::default();
        for outlined in outline.bindings.iter().flat_map(|known| &known.bindings) {
            // What cannot be read is left out. Its chains then count as changed, which is the safe side.
            let Some(entry) = entry_of(outlined) else { continue };
            compiled.steps.insert(entry.binding.id(), outlined.steps.clone());
            compiled.bindings.all.insert(entry.key(), Arc::new(entry));
        }
        let compiled = Arc::new(compiled);
        all.retain(|(source, _)| source.strong_count() > 0);
        all.push((Arc::downgrade(outline), Arc::clone(&compiled)));
        compiled
    }
}

impl BindingMap {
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
    let options = json!([binding.on_failure, binding.all_consumers, binding.required, binding.except_roles]);
    // Stored outlines have digests of the shorter form.
    if binding.sees_original() { json!([options, binding.sees]) } else { options }
}

fn steps_of(binding: &Binding, revisions: Revisions<'_>) -> Vec<Step> {
    let options = digest_of(options(binding).to_string().as_bytes())[..8].to_owned();
    let setting =
        if binding.required.is_some() { Setting::Required(options) } else { Setting::Binding(options) };
    let step = |FilterRef { class, config }: &FilterRef| Step {
        class: class.clone(),
        revision: revisions(class, config.as_ref()),
        setting: setting.clone(),
    };
    binding.filters.iter().map(step).collect()
}

fn outlined(binding: &Binding, revisions: Revisions<'_>) -> OutlinedBinding {
    OutlinedBinding {
        target: match binding.target.clone() {
            Target::Topic(topic) => OutlinedTarget::Topic(topic),
            Target::Pattern(pattern) => OutlinedTarget::Pattern(pattern),
            Target::Group(group) => OutlinedTarget::Group(group),
        },
        subscription: binding.subscription.clone(),
        required: binding.required.clone().map(String::from),
        all_consumers: binding.all_consumers,
        steps: steps_of(binding, revisions),
    }
}

/// Returns an entry that applies where the outlined binding did.
fn entry_of(outlined: &OutlinedBinding) -> Option<Entry> {
    let target = match &outlined.target {
        OutlinedTarget::Topic(topic) => Target::Topic(topic.clone()),
        OutlinedTarget::Pattern(pattern) => Target::Pattern(pattern.clone()),
        OutlinedTarget::Group(group) => Target::Group(group.clone()),
    };
    let filters = outlined.steps.iter().map(|step| FilterRef { class: step.class.clone(), config: None });
    let binding = Binding {
        subscription: outlined.subscription.clone(),
        required: outlined.required.clone().map(TryInto::try_into).transpose().ok()?,
        all_consumers: outlined.all_consumers,
        ..Binding::new(target, filters.collect())
    };
    Entry::new(binding).ok()
}

//! The search for bindings whose filters [read a redacted value](crate::footprint), before any message shows them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_text::Reason;
use weir_types::TopicName;

use super::source::Parts;
use super::{Bindings, Entry};
use crate::binding::{Binding, Target};
use crate::required::Policy;

impl Bindings {
    /// Returns why filters could not run, in each chain that has a binding for which `is_wanted` holds. A pattern is tried
    /// on `known_topics`, and on names that resemble it. `role_of` finds the role that a subscription serves. Blocks.
    pub fn conflicts(
        &self,
        known_topics: &[TopicName],
        is_wanted: impl Fn(&Binding) -> bool,
        role_of: impl Fn(&TopicName, &str, &Policy) -> Option<String>,
    ) -> BTreeMap<String, Reason> {
        let (table, mut conflicts) = (self.table.load_full(), BTreeMap::new());
        if !self.may_transform() {
            return conflicts;
        }
        let mut topics = BTreeSet::from_iter(known_topics.iter().map(TopicName::base));
        topics.extend(table.all.values().flat_map(|entry| entry.examples()));
        let patterns = Vec::from_iter(table.all.values().filter(|entry| entry.pattern.is_some()));
        let mut harmless = BTreeSet::new();
        let classes = self.extensions().snapshot();
        let views = Vec::from_iter(table.all.values().filter(|entry| entry.binding.has_view(&classes)));
        let is_transformed = |topic: &&TopicName| {
            !table.required_of(topic).is_empty() || views.iter().any(|entry| entry.names(topic))
        };
        for topic in topics.iter().filter(is_transformed) {
            let policy = self.policy(topic, None);
            let is_own = |entry: &&Arc<Entry>| entry.pattern.is_none() && entry.names(topic);
            let own = table.all.range(super::key(&Target::Topic(topic.clone()), None)..).map(|(_, it)| it);
            let covering =
                own.take_while(is_own).chain(patterns.iter().copied().filter(|it| it.names(topic)));
            let names = BTreeSet::from_iter(covering.map(|entry| entry.binding.subscription.as_deref()));
            for name in names.into_iter().chain([None]) {
                let ordinary = table.find(topic, &[name, None]).map(|(entry, _)| &entry.binding);
                let bindings = || policy.own_applied().chain(ordinary);
                let ids = Vec::from_iter(bindings().map(|it| it.id()));
                if harmless.contains(&ids) || !bindings().any(|it| is_wanted(it)) {
                    continue;
                }
                let find = |policy: &Policy| {
                    let chain = self.build_chain(topic, name.unwrap_or_default(), policy, None, Parts::All);
                    chain.map_or_default(|it| {
                        Vec::from_iter(
                            Arc::new(it).pin().conflicts().map(|it| (it.to_string(), Reason::of(&it))),
                        )
                    })
                };
                let found = find(&policy);
                if found.is_empty() {
                    harmless.insert(ids);
                } else if let Some(name) = name.filter(|_| policy.depends_on_role()) {
                    conflicts.extend(find(&self.policy(topic, role_of(topic, name, &policy).as_deref())));
                } else {
                    conflicts.extend(found);
                }
            }
        }
        conflicts
    }
}

impl Entry {
    /// Returns some names of topics that it covers.
    fn examples(&self) -> Vec<TopicName> {
        if let Target::Topic(topic) = &self.binding.target {
            return vec![topic.clone()];
        }
        let text = self.pattern_text().replace(['^', '$', '\\'], "");
        let names = ["any", "any/any", "any/any/any"].map(|any| text.replace(".*", any).replace(".+", any));
        names.iter().filter_map(|name| TopicName::new(name).ok()).filter(|it| self.covers(it)).collect()
    }
}

//! The topics that a change can concern without naming them: those of patterns, retry and dead-letter topics, and those
//! whose consumer filters may use a changed class.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::FutureExt as _;
use weir_filter::consumer_filter::Allowed;
use weir_filter::{Coverage, Target};
use weir_registry::Unavailable;
use weir_types::{ClassName, Kind, Mode, NamespaceName, TopicName};

use super::comparison::Comparison;
use super::report::Report;
use crate::error::{ErrorKind, PlanResult};
use crate::ownership::tenant_of;

/// Maximum number of topics whose subscriptions a preview looks up, although no binding names them.
const MAX_SEARCHED_TOPICS: usize = 20_000;

const OTHER_TOPICS: &str = "further topics";

/// Why a topic is examined, most important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    Required,
    Bound,
    /// A consumer filter may use a changed class, and this instance has filtered the topic.
    Filtered,
    Possible,
}

#[derive(Default)]
struct Search {
    named: BTreeSet<TopicName>,
    filtered: BTreeSet<TopicName>,
    patterns: Vec<Coverage>,
    /// The tenants of the changed classes that consumers can name. `None` stands for all.
    class_tenants: BTreeSet<Option<String>>,
    /// The tenants to list, likewise.
    tenants: BTreeSet<Option<String>>,
    namespaces: BTreeSet<NamespaceName>,
}

impl Search {
    fn new(comparison: &Comparison, named: BTreeSet<TopicName>) -> PlanResult<Self> {
        let (instance, mut search) = (&comparison.requester.instance, Self { named, ..Self::default() });
        for (target, binding) in comparison.changes.targets() {
            comparison.check_time()?;
            match target {
                Target::Topic(topic) => {
                    search.namespaces.extend(binding.required.as_ref().map(|_| topic.namespace()));
                }
                Target::Pattern(_) => {
                    search.tenants.insert(tenant_of(target));
                    search.patterns.push(Coverage::new(target.clone(), None)?);
                }
                Target::Group(_) => {}
            }
        }
        let is_filter = |class: &&ClassName| {
            let status = instance.extensions.check_available(class, Kind::Filter, None);
            !matches!(status, Err(Unavailable::Missing { .. } | Unavailable::WrongKind { .. }))
        };
        if instance.consumer_filters == Allowed::All {
            let classes = comparison.changes.classes.iter().filter(is_filter);
            search.class_tenants = classes.map(|class| class.tenant().map(str::to_owned)).collect();
        }
        if !search.class_tenants.is_empty() {
            search.filtered.extend(instance.cluster.served_topics());
        }
        search.tenants.extend(search.class_tenants.iter().cloned());
        if search.tenants.contains(&None) {
            search.tenants = [comparison.extent.tenant.clone()].into();
        }
        Ok(search)
    }

    fn relevance(&self, comparison: &Comparison, topic: &TopicName) -> Option<Relevance> {
        let policies = comparison.tables.each_ref().map(|table| table.policy(topic, None));
        let mut required = policies.iter().flat_map(weir_filter::Policy::applied);
        let is_tenant = |it: &Option<String>| it.as_deref().is_none_or(|it| it == topic.namespace().tenant());
        if required.any(|it| comparison.changes.bindings.contains_key(&it.id())) {
            Some(Relevance::Required)
        } else if self.patterns.iter().any(|pattern| pattern.covers(topic, "")) {
            Some(Relevance::Bound)
        } else if topic.is_system() || !self.class_tenants.iter().any(is_tenant) {
            None
        } else {
            Some(if self.filtered.contains(topic) { Relevance::Filtered } else { Relevance::Possible })
        }
    }
}

/// Returns the most relevant base topics other than `named`, and reports what it leaves out.
pub(super) async fn search(
    comparison: &Arc<Comparison>,
    named: &[TopicName],
    report: &mut Report,
) -> Vec<TopicName> {
    if !comparison.changes.reaches_other_topics() {
        return Vec::new();
    }
    let search = match comparison.in_time(prepare(comparison, named).boxed()).await {
        Ok(search) => Arc::new(search),
        Err(error) => {
            report.add_failure(OTHER_TOPICS, error);
            return Vec::new();
        }
    };
    let mut found = BTreeSet::new();
    for namespace in &search.namespaces {
        match comparison.in_time(list(comparison, Arc::clone(&search), namespace.clone()).boxed()).await {
            Ok(topics) => found.extend(topics),
            Err(error) if error.kind == ErrorKind::NotFound => {}
            Err(error) => report.add_failure(&format!("namespace {namespace}"), error),
        }
        while found.len() > MAX_SEARCHED_TOPICS + 1 {
            found.pop_last();
        }
    }
    if found.len() > MAX_SEARCHED_TOPICS {
        report.skip(OTHER_TOPICS, format!("a preview searches at most {MAX_SEARCHED_TOPICS} topics"));
    }
    found.into_iter().take(MAX_SEARCHED_TOPICS).map(|(_, topic)| topic).collect()
}

async fn prepare(comparison: &Arc<Comparison>, named: &[TopicName]) -> PlanResult<Search> {
    let named = named.iter().cloned().collect();
    let mut search = comparison.blocking(move |comparison| Search::new(comparison, named)).await?;
    for tenant in &search.tenants {
        search.namespaces.extend(comparison.requester.instance.cluster.namespaces(tenant.as_deref()).await?);
    }
    search.namespaces.retain(|namespace| comparison.extent.covers(Some(namespace.tenant())));
    Ok(search)
}

async fn list(
    comparison: &Arc<Comparison>,
    search: Arc<Search>,
    namespace: NamespaceName,
) -> PlanResult<BTreeSet<(Relevance, TopicName)>> {
    let names = comparison.requester.instance.cluster.all_topics(namespace, Mode::All).await?.topics;
    let select = move |comparison: &Comparison| {
        let mut found = BTreeSet::new();
        let topics = names.iter().filter_map(|name| Some(TopicName::new(name).ok()?.base()));
        for topic in topics.filter(|topic| !search.named.contains(topic)) {
            comparison.check_time()?;
            found.extend(search.relevance(comparison, &topic).map(|relevance| (relevance, topic)));
            if found.len() > MAX_SEARCHED_TOPICS + 1 {
                found.pop_last();
            }
        }
        Ok(found)
    };
    comparison.blocking(select).await
}

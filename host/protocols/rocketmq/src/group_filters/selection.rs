//! The choice of filters for the consumers of a group.
//!
//! A consumer that names a class gets the first of these: the filter that the group registered, the installed
//! extension of that name, the group's binding. While there is none, nothing is delivered. A group that
//! [uploads a filter](super::uploaders) gets no other. A binding for all consumers always applies, after the consumer's
//! own class or expression.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::warn;
use weir_filter::{Applicant, Binding, Bindings, Chain, GroupSelection, MEMBER_TIMEOUT};
use weir_registry::{MAX_GROUPS, Unavailable};
use weir_types::{ClassName, Kind, Scope};

use super::{GroupFilters, tenant_class_reason};

const NOT_UPLOADED: &str = "its consumers have not uploaded one yet";

/// How a consumer selects its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selector<'a> {
    /// By a filter class, whose name may not be known yet.
    Class(Option<&'a ClassName>),
    /// By tags or an SQL92 expression, which the broker applies.
    Expression,
}

/// A group has no filter, so nothing is delivered to it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no filter is available for {group}: {reason}")]
pub struct NoGroupFilter {
    /// `topic@group`.
    pub group: String,
    /// The cause, as far as it is known.
    pub reason: String,
    /// A delay after which a filter may apply even if nothing changes.
    pub retry_after: Option<Duration>,
}

/// What has been selected and logged for each `topic@group`. The locks are held briefly.
#[derive(Default)]
pub(super) struct Selections {
    /// The flag is set for the chain of consumers with an expression.
    chains: Mutex<HashMap<(String, bool), CachedChain>>,
    /// Missing classes that have been logged.
    missing: Mutex<HashMap<String, ClassName>>,
    /// Bindings for which a consumer that they cannot filter has been logged.
    bypassed: Mutex<HashMap<String, Arc<Binding>>>,
}

/// A cached chain and the inputs that selected it.
struct CachedChain {
    generations: (u64, u64),
    named: Option<ClassName>,
    chain: Arc<Chain>,
}

impl GroupFilters {
    /// Returns the chain for a group on a topic. `named` is the class that its consumers specify, if known.
    ///
    /// # Errors
    /// If the group has no filter. Delivery must wait.
    pub fn chain(
        &self,
        topic: &str,
        group: &str,
        named: Option<&ClassName>,
    ) -> Result<Arc<Chain>, NoGroupFilter> {
        if !self.has_registration(topic, group) {
            let name = format!("{topic}@{group}");
            if self.uploaders.contains(&name) {
                // Only a new selection ends the refusal that the status shows.
                self.selections.chains.lock().remove(&(name.clone(), false));
                return Err(self.no_active_upload(name));
            }
        }
        self.cached(topic, group, Selector::Class(named), || self.for_class(topic, group, named))
    }

    /// Like [`chain`](Self::chain), for a pull from a consumer that uploads its filter. `upload_wait` returns the
    /// time for which the upload may still arrive. Until then, only the group's own registration applies.
    ///
    /// # Errors
    /// If the group has no filter yet. Delivery must wait.
    pub async fn chain_for_pull(
        &self,
        topic: &str,
        group: &str,
        named: Option<&ClassName>,
        upload_wait: impl FnOnce() -> Option<Duration>,
    ) -> Result<Arc<Chain>, NoGroupFilter> {
        if !self.has_registration(topic, group) {
            if let retry_after @ Some(_) = upload_wait() {
                let (group, reason) = (format!("{topic}@{group}"), NOT_UPLOADED.to_owned());
                return Err(NoGroupFilter { group, reason, retry_after });
            }
            self.uploaders.read_posts().await;
        }
        let chain = self.chain(topic, group, named);
        if let Err(missing) = &chain {
            let remedy = match self.uploaders.contains(&missing.group) {
                true => "no other filter applies while its consumers upload one",
                false => {
                    "let its consumers upload a valid class, install the class, or bind a filter to the group"
                }
            };
            self.bindings
                .refusals()
                .refused(Applicant::of_group(&missing.group), &format!("{missing}; {remedy}"));
        }
        chain
    }

    /// Returns the chain that applies after a consumer's tags or SQL92 expression, if the group's binding covers all
    /// consumers, or the group is paused.
    pub fn chain_after_expression(&self, topic: &str, group: &str) -> Option<Arc<Chain>> {
        let name = format!("{topic}@{group}");
        let select = || match self.bindings.group_binding(&name) {
            Some(bound) if bound.binding().all_consumers => Ok(bound),
            _ if self.bindings.group_pause(&name).is_some() => Ok(GroupSelection::empty(&name)),
            bound => Err(bound),
        };
        let selected = select().and_then(|_| self.cached(topic, group, Selector::Expression, select));
        if let Err(Some(bound)) = &selected {
            self.log_bypass(&name, bound.binding(), "subscribes with tags or an SQL92 expression");
        }
        selected.ok()
    }

    /// Checks that a group may get messages in a way that weir cannot filter. `how` says what its consumer does.
    ///
    /// # Errors
    /// Returns the reason if the group is paused, or its binding covers all consumers. The log and the status show it too.
    pub fn admit_unfiltered(&self, topic: &str, group: &str, how: &str) -> Result<(), String> {
        let name = format!("{topic}@{group}");
        if let Some(reason) = self.bindings.group_pause(&name) {
            return Err(reason.to_string());
        }
        let bound = self.bindings.group_binding(&name);
        let (refusals, applicant) = (self.bindings.refusals(), Applicant::of_group(&name));
        match bound.as_ref().map(GroupSelection::binding) {
            Some(binding) if binding.all_consumers => {
                let reason = format!(
                    "the binding of {name} covers all consumers, and weir cannot filter one that {how}; give that \
                     consumer another group, or remove the binding"
                );
                if self.is_first_report(&name, binding) {
                    warn!(group = name, reason, "refusing a consumer");
                }
                refusals.refused(applicant, &reason);
                return Err(reason);
            }
            Some(binding) => self.log_bypass(&name, binding, how),
            None => {}
        }
        refusals.admitted(&applicant);
        Ok(())
    }

    /// Returns the chain for either kind of consumer, or `None` if its expression alone decides.
    ///
    /// # Errors
    /// As [`chain`](Self::chain).
    pub async fn chain_for(
        &self,
        topic: &str,
        group: &str,
        selector: Selector<'_>,
    ) -> Result<Option<Arc<Chain>>, NoGroupFilter> {
        match selector {
            Selector::Class(named) => {
                if !self.has_registration(topic, group) {
                    self.uploaders.read_posts().await;
                }
                self.chain(topic, group, named).map(Some)
            }
            Selector::Expression => Ok(self.chain_after_expression(topic, group)),
        }
    }

    /// Returns whether a consumer of the group that names this class could have a filter.
    pub fn may_serve_class(&self, topic: &str, group: &str, class: &ClassName) -> bool {
        let name = format!("{topic}@{group}");
        self.has_registration(topic, group)
            || self.uploaders.contains(&name)
            || is_installed(&self.bindings, class)
            || self.bindings.group_binding(&name).is_some()
    }

    /// `select` is called only if the bindings, the registry or the named class have changed.
    fn cached<E>(
        &self,
        topic: &str,
        group: &str,
        selector: Selector<'_>,
        select: impl FnOnce() -> Result<GroupSelection, E>,
    ) -> Result<Arc<Chain>, E> {
        // Read the generations first, so that the next call detects a concurrent change.
        let generations = self.bindings.generations();
        let key = (format!("{topic}@{group}"), selector == Selector::Expression);
        let named = if let Selector::Class(named) = selector { named } else { None };
        let is_current =
            |cached: &&CachedChain| cached.generations == generations && cached.named.as_ref() == named;
        if let Some(cached) = self.selections.chains.lock().get(&key).filter(is_current) {
            return Ok(Arc::clone(&cached.chain));
        }
        let selection = select()?;
        self.bindings.refusals().admitted(&Applicant::of_group(&key.0));
        let mut chains = self.selections.chains.lock();
        let chain = self.bindings.group_chain(topic, group, selection, chains.get(&key).map(|it| &it.chain));
        if chains.len() >= MAX_GROUPS && !chains.contains_key(&key) {
            // Chains are rebuilt on demand.
            chains.clear();
        }
        chains.insert(key, CachedChain { generations, named: named.cloned(), chain: Arc::clone(&chain) });
        Ok(chain)
    }

    fn for_class(
        &self,
        topic: &str,
        group: &str,
        named: Option<&ClassName>,
    ) -> Result<GroupSelection, NoGroupFilter> {
        let name = format!("{topic}@{group}");
        let bypass = |binding: &Arc<Binding>| {
            self.log_bypass(&name, binding, "subscribes with a class that is uploaded or installed");
        };
        select_for_class(&self.bindings, topic, group, named, bypass)
            .ok_or_else(|| self.no_filter(name, named))
    }

    fn rejection(&self, name: &str) -> Option<String> {
        let rejections = self.rejections.lock();
        rejections.get(name).map(|it| format!("the upload from its consumers was rejected: {}", it.reason))
    }

    /// Explains why a group that uploads a filter has none yet.
    fn no_active_upload(&self, name: String) -> NoGroupFilter {
        let is_building = self.builds.as_ref().is_some_and(|builds| builds.is_building(&name));
        let reason = match self.rejection(&name).filter(|_| !is_building) {
            Some(rejection) => rejection,
            None if self.uploaders.is_local(&name) => {
                "the upload from its consumers is still being compiled, or has not been admitted yet".to_owned()
            }
            None => "its consumers have uploaded one to another instance or before a restart, and it is not active"
                .to_owned(),
        };
        NoGroupFilter { group: name, reason, retry_after: Some(MEMBER_TIMEOUT) }
    }

    fn no_filter(&self, name: String, named: Option<&ClassName>) -> NoGroupFilter {
        let reason = match (self.rejection(&name), named) {
            (Some(rejection), _) => rejection,
            (None, Some(class)) => {
                self.log_missing_class(&name, class);
                match class.tenant() {
                    Some(_) => tenant_class_reason(class),
                    None => format!("{NOT_UPLOADED}, and the class they specify, {class}, is not installed"),
                }
            }
            (None, None) => NOT_UPLOADED.to_owned(),
        };
        NoGroupFilter { group: name, reason, retry_after: None }
    }

    /// Logs once per group that the class its consumers specify is missing. The consumers get no error and
    /// keep waiting.
    fn log_missing_class(&self, name: &str, class: &ClassName) {
        let mut missing = self.selections.missing.lock();
        if missing.get(name) == Some(class) || missing.len() >= MAX_GROUPS {
            return;
        }
        missing.insert(name.to_owned(), class.clone());
        warn!(group = name, %class, "delivery to the group is paused: the filter class that its consumers specify is not \
             installed for everyone");
    }

    /// Logs once per binding that it does not apply to a consumer.
    fn log_bypass(&self, name: &str, binding: &Arc<Binding>, how: &str) {
        if self.is_first_report(name, binding) {
            warn!(
                group = name,
                "a consumer bypasses the group's binding, because it {how}; set all-consumers in the binding to cover it"
            );
        }
    }

    /// Returns true once for each binding of a group.
    fn is_first_report(&self, name: &str, binding: &Arc<Binding>) -> bool {
        let mut bypassed = self.selections.bypassed.lock();
        if bypassed.get(name).is_some_and(|logged| Arc::ptr_eq(logged, binding)) {
            return false;
        }
        if bypassed.len() >= MAX_GROUPS {
            bypassed.clear();
        }
        bypassed.insert(name.to_owned(), Arc::clone(binding));
        true
    }
}

/// Returns the chain that a consumer would get under a draft, if any. Nothing is cached or logged.
pub(crate) fn planned_chain(
    table: &Bindings,
    topic: &str,
    group: &str,
    selector: Selector<'_>,
) -> Option<Arc<Chain>> {
    let selection = match selector {
        Selector::Class(named) => select_for_class(table, topic, group, named, |_| {}),
        Selector::Expression => {
            table.group_binding(&format!("{topic}@{group}")).filter(|it| it.binding().all_consumers)
        }
    };
    Some(table.group_chain(topic, group, selection?, None))
}

/// Calls `bypass` with the group's binding if that does not apply.
fn select_for_class(
    table: &Bindings,
    topic: &str,
    group: &str,
    named: Option<&ClassName>,
    bypass: impl FnOnce(&Arc<Binding>),
) -> Option<GroupSelection> {
    let bound = table.group_binding(&format!("{topic}@{group}"));
    let covering = bound.as_ref().filter(|bound| bound.binding().all_consumers);
    // The binding may give the installed class a configuration, which is then the only one.
    let is_bound = |class: &ClassName| {
        covering.iter().any(|it| it.binding().filters.iter().any(|it| it.class == *class))
    };
    let own = table.extensions().group_registration(&Scope::of_group(topic, group)).map(|own| own.key.class);
    let own = own.or_else(|| named.filter(|class| is_installed(table, class) && !is_bound(class)).cloned());
    let Some(class) = own else { return bound };
    if let (Some(bound), None) = (&bound, covering) {
        bypass(bound.binding());
    }
    Some(GroupSelection::of_class(topic, group, class, covering))
}

/// A tenant's class is not for RocketMQ groups.
fn is_installed(table: &Bindings, class: &ClassName) -> bool {
    let status = table.extensions().check_available(class, Kind::Filter, None);
    class.tenant().is_none() && !matches!(status, Err(Unavailable::Missing { .. }))
}

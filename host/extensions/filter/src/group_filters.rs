//! Filter registration and selection for RocketMQ consumer groups.
//!
//! A consumer resends its filter to its filter server every 30 seconds (request 302). `body` parses the
//! upload. `members` handles group members that send different versions during a rolling deployment. The
//! result is registered through [`Registry::register`], under the group's own key.
//!
//! The filter for a group on a topic is, in order of precedence: the one that the group registered; the
//! installed extension with the class name that its consumers specify; the group's binding. While there is
//! none, nothing is delivered.

mod body;
mod members;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;
use weir_model::Registered;
use weir_registry::{
    GroupRegistration, MAX_GROUPS, Reference, RegisterError, Registry, Source, Unavailable, digest_of,
};
use weir_runtime::NameLocks;
use weir_types::{ClassName, Kind, Scope};

pub use body::BodyError;
pub use members::MEMBER_TIMEOUT;
use members::Members;

use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::{Chain, LinkedBinding};

const NOT_UPLOADED: &str = "its consumers have not uploaded one yet";

/// The filters of all RocketMQ consumer groups.
pub struct GroupFilters {
    bindings: Arc<Bindings>,
    /// Whether consumers may upload artifacts. If not, they can only refer to installed extensions.
    allow_uploads: bool,
    /// The version that each member sends. Held briefly.
    members: Mutex<Members>,
    /// Serializes each group's registrations. Whether an upload may replace the active version depends on which
    /// version is active. Without the lock, uploads that were admitted at the same time would replace each other in
    /// the order in which their compilations end.
    locks: NameLocks,
    /// Cached chains, by `topic@group`. Held briefly.
    chains: Mutex<HashMap<String, CachedChain>>,
    /// The last rejected upload, by `topic@group`. Held briefly.
    rejections: Mutex<HashMap<String, Rejection>>,
    /// Missing classes that have already been logged, by `topic@group`. Held briefly.
    missing: Mutex<HashMap<String, ClassName>>,
    /// Notifies waiting pulls that a filter may have become available.
    changed: watch::Sender<()>,
}

/// A cached rejection. Consumers resend the same upload every 30 seconds.
struct Rejection {
    /// Class and digest.
    version: String,
    reason: String,
    retry: RetryRule,
}

/// When a rejected upload is attempted again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryRule {
    /// Each time it is sent.
    Always,
    /// Never, because the upload's content alone causes the rejection.
    Never,
    After(Instant),
}

/// An upload that fails to load is not retried for this multiple of the time that the attempt took. Compiling
/// it repeatedly would keep a CPU busy.
const BACKOFF_FACTOR: u32 = 10;
/// Minimum backoff after a failed load, because every member of the group sends the same upload.
const MIN_BACKOFF: Duration = Duration::from_secs(60);

impl RetryRule {
    /// Returns the retry rule for an attempt that lasted `took` and ended at `now`.
    fn for_error(error: &GroupError, took: Duration, now: Instant) -> Self {
        match error {
            GroupError::Class(_)
            | GroupError::Body(_)
            | GroupError::PreviouslyRejected(_)
            | GroupError::Register(
                RegisterError::NotAnArtifact(_)
                | RegisterError::NativeOverSocket
                | RegisterError::ClassMismatch { .. }
                | RegisterError::WrongKind { .. }
                | RegisterError::TooLarge { .. },
            ) => Self::Never,
            // The cause may be a temporary lack of time, memory or disk space.
            GroupError::Register(RegisterError::Rejected(_)) => {
                Self::After(now + (took * BACKOFF_FACTOR).max(MIN_BACKOFF))
            }
            GroupError::Register(_) | GroupError::Limited(_) => Self::Always,
        }
    }

    fn is_due(self, now: Instant) -> bool {
        match self {
            Self::Always => true,
            Self::Never => false,
            Self::After(retry_at) => now >= retry_at,
        }
    }
}

/// A cached chain and the inputs that selected it.
struct CachedChain {
    generations: (u64, u64),
    named: Option<ClassName>,
    chain: Arc<Chain>,
}

/// A consumer's filter registration request.
#[derive(Clone, Debug)]
pub struct Upload {
    /// The topic.
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// The class name that the consumer specifies.
    pub class: String,
    /// The request body.
    pub body: Bytes,
    /// Identifies the consumer while its connection is open. See [`GroupFilters::remove_member`].
    pub member: u64,
    /// The sender, shown in the extension list.
    pub from: String,
    /// The versions that this one superseded on another server, as returned there by
    /// [`GroupFilters::predecessors`].
    pub predecessors: Vec<String>,
}

/// The result of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UploadOutcome {
    /// The uploaded version is active.
    Active(Registered),
    /// Another version stays active: a member of the group sends it as the successor, or the upload may not replace it.
    Superseded,
}

/// Reason for rejecting a registration. The active version is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The class name is invalid.
    #[error("{0}")]
    Class(String),
    /// The body has no supported format.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The extension registry rejected the artifact.
    #[error(transparent)]
    Register(#[from] RegisterError),
    /// The same upload was rejected earlier, for this reason.
    #[error("{0}")]
    PreviouslyRejected(String),
    /// The sender has reached its rate limit.
    #[error("{0}")]
    Limited(String),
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

impl GroupFilters {
    /// Creates the group filters of one broker. Unless `allow_uploads` is set,
    /// consumers can only refer to installed extensions.
    pub fn new(bindings: Arc<Bindings>, allow_uploads: bool) -> Arc<Self> {
        let changed = watch::Sender::new(());
        let notify = changed.clone();
        bindings.extensions().on_change(move || notify.send_modify(|()| {}));
        Arc::new(Self {
            bindings,
            allow_uploads,
            members: Mutex::new(Members::new(Instant::now())),
            locks: NameLocks::default(),
            chains: Mutex::default(),
            rejections: Mutex::default(),
            missing: Mutex::default(),
            changed,
        })
    }

    fn extensions(&self) -> &Arc<Registry> {
        self.bindings.extensions()
    }

    /// Registers a consumer's filter. Resending the active version costs only a digest comparison.
    ///
    /// Blocks while a component is compiled, so do not call this on an async thread.
    ///
    /// # Errors
    /// See [`GroupError`]. The active version is unchanged.
    pub fn register(&self, upload: &Upload) -> Result<UploadOutcome, GroupError> {
        self.register_with(upload, true, || Ok(()))
    }

    /// As [`register`](Self::register). Unless `may_replace` is set, an existing registration stays active.
    ///
    /// `admit` may refuse an upload before it is loaded. It is not called for the versions that consumers resend: the
    /// active one, those that it superseded, and the one that was rejected last.
    ///
    /// # Errors
    /// As `register`, and [`GroupError::Limited`] with the error of `admit`.
    pub fn register_with(
        &self,
        upload: &Upload,
        may_replace: bool,
        admit: impl FnOnce() -> Result<(), String>,
    ) -> Result<UploadOutcome, GroupError> {
        let scope = Scope::of_group(&upload.topic, &upload.group);
        let name = scope.group().unwrap_or_default();
        let class = ClassName::new(&upload.class).map_err(GroupError::Class)?;
        let read = match self.allow_uploads {
            true => body::artifact(&upload.body, &class).map_err(GroupError::from),
            false => Ok(body::reference(&upload.body, &class)),
        };
        let read = read.and_then(|bytes| check_no_tenant_class(&class, &bytes).map(|()| bytes));
        let version = format!("{class} {}", digest_of(read.as_ref().unwrap_or(&upload.body)));
        // A reference is always retried, because its target may have been installed since.
        let is_reference = read.as_ref().is_ok_and(|bytes| Reference::is_reference(bytes));
        let is_blocked = |active: Option<&GroupRegistration>| {
            !may_replace && active.is_some_and(|active| members::name(active) != version)
        };

        let active = self.extensions().group_registration(&scope);
        if is_blocked(active.as_ref()) {
            return Ok(UploadOutcome::Superseded);
        }
        self.check_not_rejected(name, &version)?;
        if read.is_ok() {
            self.consult_other_instances(&scope, &version, active.as_ref());
        }
        let Upload { predecessors, member, from, .. } = upload;
        let record_upload = || {
            let mut members = self.members.lock();
            members.record_upload(&scope, &version, predecessors, active.as_ref(), *member, Instant::now())
        };
        if read.is_ok() && !record_upload() {
            return Ok(UploadOutcome::Superseded);
        }
        let _guard = match (self.locks.try_lock(name), &read) {
            (Some(guard), _) => Some(guard),
            (None, Err(_)) => None,
            // Members that resend the active version do not wait for another member's compilation.
            (None, Ok(bytes)) => match self.extensions().already_registered(&scope, &class, bytes) {
                Some(registered) => return Ok(UploadOutcome::Active(registered)),
                None => Some(self.locks.lock(name)),
            },
        };

        // Another member may have registered a version since the checks above.
        let (active, start) = (self.extensions().group_registration(&scope), Instant::now());
        if is_blocked(active.as_ref())
            || self.members.lock().is_superseded(&scope, &version, active.as_ref(), start)
        {
            return Ok(UploadOutcome::Superseded);
        }
        self.check_not_rejected(name, &version)?;
        let is_resent = active.as_ref().is_some_and(|active| members::name(active) == version)
            || self.rejections.lock().get(name).is_some_and(|rejection| rejection.version == version);
        if !is_resent {
            admit().map_err(GroupError::Limited)?;
        }
        let outcome = read.and_then(|bytes| {
            let source = Source::Group { group: scope.clone(), class, bytes, from: from.clone() };
            Ok(UploadOutcome::Active(self.extensions().register(source)?))
        });
        if let Err(error) = &outcome {
            let reason = error.to_string();
            let mut rejections = self.rejections.lock();
            let cached = rejections
                .get(name)
                .is_some_and(|cached| cached.version == version && cached.reason == reason);
            if !cached {
                let consequence = match self.extensions().group_registration(&scope) {
                    Some(_) => "the active version is unchanged",
                    None => "the group's pulls wait unless another filter applies to it",
                };
                warn!(group = name, from = upload.from, reason, "filter upload rejected; {consequence}");
            }
            if rejections.len() < MAX_GROUPS || rejections.contains_key(name) {
                let retry = match is_reference {
                    true => RetryRule::Always,
                    false => RetryRule::for_error(error, start.elapsed(), Instant::now()),
                };
                rejections.insert(name.to_owned(), Rejection { version, reason, retry });
            }
        }
        outcome
    }

    /// With shared state, tells the other instances that a member sends `version`. If that is not the active version,
    /// finds out whether members still send the active one to them.
    fn consult_other_instances(&self, group: &Scope, version: &str, active: Option<&GroupRegistration>) {
        let Ok(Some(store)) = self.bindings.shared_store() else { return };
        let qualified = |version: &str| format!("{} {version}", group.group().unwrap_or_default());
        store.record_sent(&qualified(version));
        if let Some(active) = active.filter(|active| members::name(active) != version) {
            let is_sent = store.is_sent_elsewhere(&qualified(&members::name(active)));
            self.members.lock().record_remote(group, active, is_sent, Instant::now());
        }
    }

    /// Returns the cached rejection of this version until a retry is due.
    fn check_not_rejected(&self, group: &str, version: &str) -> Result<(), GroupError> {
        let still_applies =
            |cached: &&Rejection| cached.version == version && !cached.retry.is_due(Instant::now());
        match self.rejections.lock().get(group).filter(still_applies) {
            Some(cached) => Err(GroupError::PreviouslyRejected(cached.reason.clone())),
            None => Ok(()),
        }
    }

    /// Returns whether the group has registered its own filter on this topic.
    pub fn has_registration(&self, topic: &str, group: &str) -> bool {
        self.extensions().group_registration(&Scope::of_group(topic, group)).is_some()
    }

    /// Returns the versions that the active one superseded while members still sent them. Other filter
    /// servers of the group use the list to agree on the latest version.
    pub fn predecessors(&self, topic: &str, group: &str) -> Vec<String> {
        let scope = Scope::of_group(topic, group);
        let active = self.extensions().group_registration(&scope);
        active.map_or_else(Vec::new, |active| self.members.lock().predecessors(&scope, &active))
    }

    /// Removes the group's own registration on a topic, if there is one.
    pub fn unregister(&self, topic: &str, group: &str) {
        let scope = Scope::of_group(topic, group);
        if let Some(own) = self.extensions().group_registration(&scope)
            && let Err(error) = self.extensions().remove_from_group(&scope, &own.key.class)
        {
            warn!(group = scope.group(), %error, "failed to remove the group's filter");
        }
    }

    /// Removes the group's own registrations on all topics. Calls `removed` with the class and `topic@group` of each.
    ///
    /// # Errors
    /// If a registration cannot be removed from disk. Others may already have been removed.
    pub fn unregister_group(
        &self,
        group: &str,
        removed: impl Fn(&ClassName, &str),
    ) -> Result<(), weir_registry::RemoveError> {
        let suffix = format!("@{group}");
        self.rejections.lock().retain(|name, _| !name.ends_with(&suffix));
        for key in self.extensions().list().into_iter().map(|info| info.key) {
            if let Some(scope) = key.scope.group().filter(|scope| scope.ends_with(&suffix)) {
                self.extensions().remove_from_group(&key.scope, &key.class)?;
                removed(&key.class, scope);
            }
        }
        Ok(())
    }

    /// Forgets a consumer whose connection has closed. A version that only this consumer sent no longer
    /// supersedes older ones.
    pub fn remove_member(&self, member: u64) {
        self.members.lock().remove(member);
    }

    /// Returns a receiver that is notified when the filter of any group may have changed.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns the chain for a group on a topic. `named` is the class that its consumers specify, if known.
    ///
    /// Costs two atomic loads and a lookup while nothing changes.
    ///
    /// # Errors
    /// If the group has no filter. Delivery must wait.
    pub fn chain(
        &self,
        topic: &str,
        group: &str,
        named: Option<&ClassName>,
    ) -> Result<Arc<Chain>, NoGroupFilter> {
        // Read the generations first, so that the next call detects a concurrent change.
        let generations = self.bindings.generations();
        let scope = Scope::of_group(topic, group);
        let name = scope.group().unwrap_or_default();
        let cached =
            |cached: &&CachedChain| cached.generations == generations && cached.named.as_ref() == named;
        if let Some(cached) = self.chains.lock().get(name).filter(cached) {
            return Ok(Arc::clone(&cached.chain));
        }
        let (binding, entry) = self.binding(&scope, name, named)?;
        let mut chains = self.chains.lock();
        let is_same = |cached: &&CachedChain| **cached.chain.binding() == *binding && cached.chain.is_bound();
        let chain = match chains.get(name).filter(is_same) {
            // Reuse the chain to keep its circuit breaker state.
            Some(cached) => Arc::clone(&cached.chain),
            None => {
                let log_context = format!("RocketMQ topic {topic}, group {group}");
                let mut chain =
                    Chain::new((binding, entry), self.bindings.shadows(), scope.clone(), group, &log_context);
                chain.rocketmq_format = self.bindings.payload_rules().rocketmq_format(topic);
                self.bindings.live.add((Target::Group(name.to_owned()), String::new()), chain)
            }
        };
        if chains.len() >= MAX_GROUPS && !chains.contains_key(name) {
            // Chains are rebuilt on demand.
            chains.clear();
        }
        let cached = CachedChain { generations, named: named.cloned(), chain: Arc::clone(&chain) };
        chains.insert(name.to_owned(), cached);
        Ok(chain)
    }

    /// Like [`chain`](Self::chain), for a pull from a consumer that uploads its filter. `upload_wait` is the
    /// time for which the upload may still arrive. Until then, only the group's own registration applies.
    ///
    /// # Errors
    /// If the group has no filter yet. Delivery must wait.
    pub fn chain_for_pull(
        &self,
        topic: &str,
        group: &str,
        named: Option<&ClassName>,
        upload_wait: Option<Duration>,
    ) -> Result<Arc<Chain>, NoGroupFilter> {
        if upload_wait.is_some() && !self.has_registration(topic, group) {
            let (group, reason) = (format!("{topic}@{group}"), NOT_UPLOADED.to_owned());
            return Err(NoGroupFilter { group, reason, retry_after: upload_wait });
        }
        self.chain(topic, group, named)
    }

    /// Logs once per group that the class its consumers specify is missing. The consumers get no error and
    /// keep waiting.
    fn log_missing_class(&self, name: &str, class: &ClassName) {
        let mut missing = self.missing.lock();
        if missing.get(name) == Some(class) || missing.len() >= MAX_GROUPS {
            return;
        }
        missing.insert(name.to_owned(), class.clone());
        warn!(group = name, %class, "delivery to the group is paused: the filter class that its consumers specify is not \
             installed for everyone");
    }

    fn binding(
        &self,
        scope: &Scope,
        name: &str,
        named: Option<&ClassName>,
    ) -> Result<LinkedBinding, NoGroupFilter> {
        let single_filter_binding = |class: &ClassName| {
            Arc::new(Binding {
                target: Target::Group(name.to_owned()),
                subscription: None,
                filters: vec![FilterRef { class: class.clone(), config: None }],
                on_failure: OnFailure::Withhold,
                origin: Origin::Rest,
            })
        };
        if let Some(own) = self.extensions().group_registration(scope) {
            return Ok((single_filter_binding(&own.key.class), None));
        }
        let is_installed = |class: &&ClassName| {
            let status = self.extensions().check_available(class, Kind::Filter, None);
            class.tenant().is_none() && !matches!(status, Err(Unavailable::Missing { .. }))
        };
        // A tenant's class is not for RocketMQ groups.
        if let Some(installed) = named.filter(is_installed) {
            return Ok((single_filter_binding(installed), None));
        }
        self.bindings.for_group(name).ok_or_else(|| {
            let rejection = self.rejections.lock().get(name).map(|rejection| rejection.reason.clone());
            let reason = match (rejection, named) {
                (Some(rejection), _) => format!("the upload from its consumers was rejected: {rejection}"),
                (None, Some(class)) => {
                    self.log_missing_class(name, class);
                    match class.tenant() {
                        Some(_) => tenant_class_reason(class),
                        None => {
                            format!("{NOT_UPLOADED}, and the class they specify, {class}, is not installed")
                        }
                    }
                }
                (None, None) => NOT_UPLOADED.to_owned(),
            };
            NoGroupFilter { group: name.to_owned(), reason, retry_after: None }
        })
    }
}

/// Refuses an upload that is named like the class of a Pulsar tenant, or refers to one. A group has no tenant.
fn check_no_tenant_class(class: &ClassName, bytes: &[u8]) -> Result<(), GroupError> {
    // The registry reports a malformed reference.
    let parse = || Reference::parse(&String::from_utf8_lossy(bytes)).ok();
    let target = Reference::is_reference(bytes).then(parse).flatten().map(|reference| reference.class);
    match target.iter().chain([class]).find(|class| class.tenant().is_some()) {
        Some(class) => Err(GroupError::Class(tenant_class_reason(class))),
        None => Ok(()),
    }
}

fn tenant_class_reason(class: &ClassName) -> String {
    format!("{class} is the name of a tenant's class, which RocketMQ groups cannot use")
}

#[cfg(test)]
mod tests;

//! Filter registration and selection for RocketMQ consumer groups.
//!
//! A consumer resends its filter to its filter server every 30 seconds (request 302). `body` parses the
//! upload. `members` handles group members that send different versions during a rolling deployment. The
//! result is registered through [`Registry::register`], under the group's own key. `builds` compiles Java source
//! first. `selection` chooses the filters for a pull, and `uploaders` knows which groups must wait for their own.

mod body;
mod builds;
mod grace_period;
mod members;
mod selection;
mod uploaders;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;
use weir_commit::Committer;
use weir_filter::Bindings;
use weir_model::Registered;
use weir_model::recording::Recorder;
use weir_registry::{
    ClassChange, ClassRequests as _, GroupRegistration, MAX_GROUPS, Reference, RegisterError, Registry,
    Source, digest_of,
};
use weir_runtime::{NameLocks, source_digest};
use weir_state::Stores;
use weir_types::{ClassName, Key, Scope};

pub use body::BodyError;
use body::{Content, Form, MAX_SOURCE_BYTES};
use builds::Builds;
pub use builds::{BuildError, SourceCompiler};
use grace_period::{GracePeriods, Suspension};
use members::Members;
use selection::Selections;
pub(crate) use selection::planned_chain;
pub use selection::{NoGroupFilter, Selector};
use uploaders::{Arrival, Uploaders};

/// An upload, from its arrival until it is registered or rejected.
pub(crate) struct Arrived<'a> {
    _arrival: Option<Arrival<'a>>,
    _suspension: Option<Suspension<'a>>,
}

/// The filters of all RocketMQ consumer groups.
pub struct GroupFilters {
    committer: Arc<Committer>,
    bindings: Arc<Bindings>,
    /// Whether consumers may upload artifacts. If not, they can only refer to installed extensions.
    allow_uploads: bool,
    /// The version that each member sends. Held briefly.
    members: Mutex<Members>,
    /// Serializes each group's registrations. Whether an upload may replace the active version depends on which
    /// version is active. Without the lock, uploads that were admitted at the same time would replace each other in
    /// the order in which their compilations end.
    locks: NameLocks,
    /// Set if Java source is compiled.
    builds: Option<Builds>,
    selections: Selections,
    uploaders: Uploaders,
    grace_periods: GracePeriods,
    /// The last rejected upload, by `topic@group`. Held briefly.
    rejections: Mutex<HashMap<String, Rejection>>,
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
/// The time of an attempt includes its wait for the builds of other groups.
const MAX_BACKOFF: Duration = Duration::from_secs(600);

impl RetryRule {
    /// Returns the retry rule for an attempt that lasted `took` and ended at `now`.
    fn for_error(error: &GroupError, took: Duration, now: Instant) -> Self {
        match error {
            GroupError::Class(_)
            | GroupError::Reference(_)
            | GroupError::Body(_)
            | GroupError::Build(BuildError::Invalid(_))
            | GroupError::PreviouslyRejected(_)
            | GroupError::Register(
                RegisterError::NotAnArtifact(_)
                | RegisterError::NativeOverSocket
                | RegisterError::ClassMismatch { .. }
                | RegisterError::WrongKind { .. }
                | RegisterError::TooLarge { .. },
            ) => Self::Never,
            // The cause may be a temporary lack of time, memory or disk space.
            GroupError::Register(RegisterError::Rejected(_)) | GroupError::Build(BuildError::Failed(_)) => {
                Self::After(now + (took * BACKOFF_FACTOR).clamp(MIN_BACKOFF, MAX_BACKOFF))
            }
            GroupError::Register(_) | GroupError::Build(_) | GroupError::Limited(_) => Self::Always,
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
    /// A new reference would not mean what it says.
    #[error("{0}")]
    Reference(String),
    /// The body has no supported format.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The Java source has no component, or none yet.
    #[error(transparent)]
    Build(#[from] BuildError),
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

impl GroupError {
    /// Returns whether the same upload may be accepted soon.
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::Limited(_) | Self::Build(BuildError::InProgress | BuildError::QueueFull))
    }
}

impl GroupFilters {
    /// Creates the group filters of one broker. Unless `allow_uploads` is set,
    /// consumers can only refer to installed extensions.
    pub fn new(committer: Arc<Committer>, allow_uploads: bool) -> Arc<Self> {
        Self::with_compiler(committer, allow_uploads, None)
    }

    /// Like [`new`](Self::new), with a compiler for uploaded Java source.
    pub fn with_compiler(
        committer: Arc<Committer>,
        allow_uploads: bool,
        compiler: Option<Box<dyn SourceCompiler>>,
    ) -> Arc<Self> {
        let bindings = Arc::clone(committer.bindings());
        let compiler = compiler.filter(|_| allow_uploads && !bindings.extensions().requires_signatures());
        let changed = watch::Sender::new(());
        let notify = changed.clone();
        bindings.extensions().on_change(move || notify.send_modify(|()| {}));
        Arc::new(Self {
            committer,
            bindings,
            allow_uploads,
            members: Mutex::new(Members::new(Instant::now())),
            locks: NameLocks::default(),
            builds: compiler.map(Builds::new),
            selections: Selections::default(),
            uploaders: Uploaders::new(),
            grace_periods: GracePeriods::default(),
            rejections: Mutex::default(),
            changed,
        })
    }

    fn extensions(&self) -> &Arc<Registry> {
        self.bindings.extensions()
    }

    /// Notes that an upload has arrived, if it is a filter of the group's own, in a form that this server accepts.
    /// Keep the result until the upload is registered or rejected.
    pub(crate) fn arrive(&self, Upload { topic, group, body, .. }: &Upload) -> Option<Arrived<'_>> {
        self.arrive_as(Form::of(body), topic, group)
    }

    /// Notes an upload that was too large to be read, or to be read now.
    pub(crate) fn record_unread(&self, topic: &str, group: &str) {
        drop(self.arrive_as(Form::Component, topic, group));
    }

    fn arrive_as(&self, form: Form, topic: &str, group: &str) -> Option<Arrived<'_>> {
        let is_own_filter = match form {
            Form::Empty => false,
            Form::Reference => true,
            Form::Component => self.allow_uploads && !self.extensions().requires_signatures(),
            Form::Source => self.compiles_source(),
        };
        if !is_own_filter {
            return None;
        }
        let name = format!("{topic}@{group}");
        // Even if it is active already, its client may just have waited for another instance to load it.
        let suspension = (!self.uploaders.is_local(&name)).then(|| self.grace_periods.suspend());
        Some(Arrived { _arrival: self.uploaders.arrive(&name), _suspension: suspension })
    }

    /// Returns how much longer to wait for the upload of a consumer that started at `started_at`. `version` is the
    /// client version in its frames.
    pub(crate) fn remaining_grace_period(&self, version: i32, started_at: Instant) -> Option<Duration> {
        self.grace_periods.remaining(self.compiles_source(), version, started_at)
    }

    /// Sets where instances tell each other, and their successors, which groups upload filters. Call it when the
    /// server starts to accept consumers.
    pub(crate) fn share_uploaders(&self, stores: &Stores) {
        self.uploaders.share_through(stores);
    }

    /// Keeps telling them. Never returns.
    pub(crate) async fn keep_posting_uploaders(&self) {
        self.uploaders.keep_posting().await;
    }

    /// Registers a consumer's filter. Resending the active version costs only a digest comparison.
    ///
    /// Blocks while a component is compiled, so do not call this on an async thread.
    ///
    /// # Errors
    /// See [`GroupError`]. The active version is unchanged.
    pub fn register(&self, upload: &Upload) -> Result<UploadOutcome, GroupError> {
        self.register_with(upload, true, || Ok(()), &|_| ())
    }

    /// As [`register`](Self::register). Unless `may_replace` is set, an existing registration stays active.
    ///
    /// `admit` may refuse an upload before it is loaded. It is not called for the versions that consumers resend: the
    /// active one, those that it superseded, and the one that was rejected last.
    ///
    /// # Errors
    /// As `register`, and [`GroupError::Limited`] with the error of `admit`.
    pub fn register_with<R: Recorder>(
        &self,
        upload: &Upload,
        may_replace: bool,
        admit: impl FnOnce() -> Result<(), String>,
        recorder: &dyn Fn(&ClassChange) -> R,
    ) -> Result<UploadOutcome, GroupError> {
        let _arrival = self.arrive(upload);
        let scope = Scope::of_group(&upload.topic, &upload.group);
        let name = scope.group().unwrap_or_default();
        let class = ClassName::new(&upload.class).map_err(GroupError::Class)?;
        let key = Key { scope: scope.clone(), class: class.clone() };
        let read = self.read(&key, &upload.body);
        let digest = match &read {
            Ok(Content::Artifact(bytes)) => {
                source_digest(bytes).map_or_else(|| digest_of(bytes), str::to_owned)
            }
            Ok(Content::Source(_)) | Err(_) => digest_of(&upload.body),
        };
        let version = format!("{class} {digest}");
        // A reference is always retried, because its target may have been installed since.
        let is_reference = matches!(&read, Ok(Content::Artifact(bytes)) if Reference::is_reference(bytes));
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
        let Upload { member, from, .. } = upload;
        let record_upload = || {
            let mut members = self.members.lock();
            members.record_upload(&scope, &version, active.as_ref(), *member, Instant::now())
        };
        if read.is_ok() && !record_upload() {
            return Ok(UploadOutcome::Superseded);
        }
        let builds = self.builds.as_ref().filter(|_| matches!(read, Ok(Content::Source(_))));
        let ticket = builds.map(|builds| builds.enqueue(name, &version)).transpose()?;
        let _guard = match (self.locks.try_lock(name), &read) {
            (Some(guard), _) => Some(guard),
            (None, Err(_)) => None,
            (None, Ok(Content::Source(_))) => Some(self.locks.lock(name)),
            // Members that resend the active version do not wait for another member's compilation.
            (None, Ok(Content::Artifact(bytes))) => {
                match self.extensions().already_registered(&scope, &class, bytes) {
                    Some(registered) => return Ok(UploadOutcome::Active(registered)),
                    None => Some(self.locks.lock(name)),
                }
            }
        };

        // Another member may have registered a version since the checks above.
        let (active, start) = (self.extensions().group_registration(&scope), Instant::now());
        if is_blocked(active.as_ref())
            || self.members.lock().is_superseded(&scope, &version, active.as_ref(), start)
        {
            return Ok(UploadOutcome::Superseded);
        }
        self.check_not_rejected(name, &version)?;
        let is_active = active.as_ref().is_some_and(|active| members::name(active) == version);
        let is_resent = is_active
            || self.rejections.lock().get(name).is_some_and(|rejection| rejection.version == version);
        if !is_resent {
            admit().map_err(GroupError::Limited)?;
        }
        let _suspension = (!is_resent && read.is_ok()).then(|| self.grace_periods.suspend());
        let outcome = read.and_then(|content| {
            let bytes = match (content, &ticket) {
                (Content::Artifact(bytes), _) if is_reference && !is_active => {
                    check_new_reference(&bytes).map(|()| bytes)?
                }
                (Content::Artifact(bytes), _) => bytes,
                (Content::Source(text), Some(ticket)) => {
                    if active.is_none() {
                        self.extensions()
                            .record_unbuilt(&key, "the Java source is being compiled".to_owned());
                    }
                    let component = ticket.build(&class, &text, &digest)?;
                    // Building and loading take seconds, in which the consumer may go back to its earlier source.
                    self.extensions().precompile(&component);
                    if self.members.lock().is_withdrawn(&scope, &version, Instant::now()) {
                        return Ok(UploadOutcome::Superseded);
                    }
                    component
                }
                (Content::Source(_), None) => unreachable!("source is read only if there is a compiler"),
            };
            let source = Source::Group { group: scope.clone(), class, bytes, from: from.clone() };
            Ok(UploadOutcome::Active(self.committer.recorded(recorder).register(source)?))
        });
        match &outcome {
            Ok(_) => self.extensions().forget_unbuilt(&key),
            Err(error) => {
                let retry = match is_reference {
                    true => RetryRule::Always,
                    false => RetryRule::for_error(error, start.elapsed(), Instant::now()),
                };
                if ticket.is_some() || matches!(error, GroupError::Body(_)) {
                    self.extensions().record_unbuilt(&key, error.to_string());
                }
                self.record_rejection(&scope, from, Rejection { version, reason: error.to_string(), retry });
            }
        }
        outcome
    }

    /// Returns what a body holds. Source that is stored as a component is that component.
    fn read(&self, key: &Key, body: &Bytes) -> Result<Content, GroupError> {
        let class = &key.class;
        let content = match self.allow_uploads || Form::of(body) == Form::Reference {
            true => body::parse(body, class)?,
            false => body::installed(class),
        };
        let text = match content {
            Content::Artifact(bytes) => {
                return check_no_tenant_class(class, &bytes).map(|()| Content::Artifact(bytes));
            }
            Content::Source(text) => check_no_tenant_class(class, &[]).map(|()| text)?,
        };
        if self.extensions().requires_signatures() {
            return Err(BodyError::UnsignedSource { class: class.clone() }.into());
        }
        match (self.extensions().built_from(key, &digest_of(body)), &self.builds) {
            (Some(component), _) => Ok(Content::Artifact(component)),
            (None, None) => Err(BodyError::NoCompiler { class: class.clone() }.into()),
            (None, _) if text.len() > MAX_SOURCE_BYTES => {
                Err(BodyError::SourceTooLarge { size: text.len() }.into())
            }
            (None, Some(_)) => Ok(Content::Source(text)),
        }
    }

    /// Logs a rejection unless it repeats the last one, and caches it.
    fn record_rejection(&self, group: &Scope, from: &str, rejection: Rejection) {
        let (name, Rejection { version, reason, .. }) = (group.group().unwrap_or_default(), &rejection);
        let mut rejections = self.rejections.lock();
        if rejections.get(name).is_none_or(|cached| cached.version != *version || cached.reason != *reason) {
            let consequence = match self.extensions().group_registration(group) {
                Some(_) => "the active version is unchanged",
                None if self.uploaders.is_local(name) => "the group's pulls wait",
                None => "the group's pulls wait unless another filter applies to it",
            };
            warn!(group = name, from, reason, "filter upload rejected; {consequence}");
        }
        if rejections.len() < MAX_GROUPS || rejections.contains_key(name) {
            rejections.insert(name.to_owned(), rejection);
        }
    }

    /// Returns whether uploaded Java source is compiled.
    pub fn compiles_source(&self) -> bool {
        self.builds.is_some()
    }

    /// Returns whether Java source of the group is being built, or waits for that.
    pub fn is_building(&self, topic: &str, group: &str) -> bool {
        self.builds.as_ref().is_some_and(|builds| builds.is_building(&format!("{topic}@{group}")))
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

    /// Removes the group's own registrations on all topics.
    ///
    /// # Errors
    /// If a registration cannot be removed from disk. Others may already have been removed.
    pub fn unregister_group<R: Recorder>(
        &self,
        group: &str,
        recorder: &dyn Fn(&ClassChange) -> R,
    ) -> Result<(), weir_registry::RemoveError> {
        let suffix = format!("@{group}");
        self.rejections.lock().retain(|name, _| !name.ends_with(&suffix));
        for key in self.extensions().list().into_iter().map(|info| info.key) {
            if key.scope.group().is_some_and(|scope| scope.ends_with(&suffix)) {
                self.committer.recorded(recorder).remove_from_group(&key.scope, &key.class)?;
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

/// Refuses a reference that would not mean what it says. The registry reports a malformed one.
fn check_new_reference(bytes: &[u8]) -> Result<(), GroupError> {
    let text = String::from_utf8_lossy(bytes);
    if Reference::parse(&text).is_err() {
        return Ok(());
    }
    let Reference { class, config } = Reference::parse_new(&text).map_err(GroupError::Reference)?;
    weir_filter::NewExpression::check_class_config(&class, config.as_ref()).map_err(GroupError::Reference)
}

fn tenant_class_reason(class: &ClassName) -> String {
    format!("{class} is the name of a tenant's class, which RocketMQ groups cannot use")
}

#[cfg(test)]
mod tests;

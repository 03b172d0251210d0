//! A version with one configuration applied, and the instances created from it.

use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use weir_model::Explanation;
use weir_runtime::{Limits, LoadedArtifact, Strain, log_about_version, log_failure, take_last_warning};
use weir_schema::decode::Format;
use weir_table::TableName;
use weir_table::scope::{self, Declarations, Tables};
use weir_text::Reason;
use weir_types::clock::Stopwatch;
use weir_types::message::Decoding;
use weir_types::{
    Backtrace, CallFailure, CallFailureKind, ClassName, Field, Finding, Kind, ListRequest, MessageFilter,
    Messages, ReadName, Rewrite, RuleMatches, TopicLister, TopicSchemas, TopicSet, Topics, Transforming,
    Verdict,
};

use crate::stats::{BatchStats, VersionCounters};

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

const MAX_LOGGED_REASON_BYTES: usize = 1 << 10;

/// What all configurations of a version share.
#[derive(Clone)]
pub(crate) struct VersionCode {
    /// The registered name. For a tenant's class, that is the declared name and the tenant.
    pub class: ClassName,
    pub loaded: Arc<dyn LoadedArtifact>,
    pub identity: Arc<VersionIdentity>,
    /// Limits for native code, whose calls cannot be interrupted. Overruns are only counted.
    pub advisory_limits: Option<Limits>,
    pub counters: Arc<VersionCounters>,
}

/// The identity of a version within its class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionIdentity {
    /// The version that the artifact declares.
    pub version: String,
    /// SHA-256 of the artifact, in hex. Empty for a built-in.
    pub sha256: String,
    /// The tables that it reads, each with the SHA-256 of its version.
    pub tables: Vec<(TableName, String)>,
}

impl VersionIdentity {
    /// Writes a warning about this version to the class's log.
    fn log(&self, class: &ClassName, text: &str) {
        log_about_version(class.as_str(), &self.version, &self.sha256, text);
    }

    #[cold]
    fn log_failure(&self, class: &ClassName, subject: &str, failure: &CallFailure) {
        let CallFailure { kind, reason, backtrace } = failure;
        // A panic's message could leave no room for the backtrace. It has had a line of its own.
        let reason = &reason[..reason.floor_char_boundary(MAX_LOGGED_REASON_BYTES)];
        let place = match backtrace.as_deref() {
            Some(frames @ Backtrace { hint: Some(hint), .. }) => format!("; backtrace: {frames} ({hint})"),
            Some(frames) => format!("; backtrace: {frames}"),
            None => String::new(),
        };
        self.log(class, &format!("{subject} failed ({kind}): {reason}{place}"));
    }
}

impl std::fmt::Display for VersionIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&weir_model::build_label(&self.version, &self.sha256))
    }
}

/// A version with one configuration applied, from which instances are created.
pub struct ConfiguredExtension {
    id: u64,
    code: VersionCode,
    config: String,
    /// The fields that the extension declares.
    fields: Arc<[Field]>,
    /// Those fields, and the ones that the host needs to decode them and to apply its result.
    reads: Arc<[Field]>,
    declared: Declarations,
    analysis: OnceLock<Option<Arc<dyn Any + Send + Sync>>>,
    /// Set if it has been given [versions of its tables](Self::reading). It keeps the original in its version's cache.
    tables: Option<(Arc<Tables>, Arc<Self>)>,
    /// What [`reading`](Self::reading) has last returned.
    with_tables: Mutex<Weak<Self>>,
    hung_calls: AtomicU64,
    /// Number of running calls that are so slow that their worker threads were replaced.
    slow_calls: AtomicU64,
    has_verdict: AtomicBool,
    has_failed: AtomicBool,
}

/// An instance that is included in the live instance count until it is dropped. Its failed calls go to its class's log.
struct CountedInstance<T: ?Sized> {
    /// Declared first, so that its resources are released before the counters are dropped.
    instance: Box<T>,
    counters: Arc<VersionCounters>,
    class: ClassName,
    identity: Arc<VersionIdentity>,
    /// Set for a native instance.
    advisory_limits: Option<Limits>,
    /// Weak, so that an idle instance does not keep a replaced table in memory.
    tables: Weak<Tables>,
}

impl<T: ?Sized> CountedInstance<T> {
    fn new(extension: &ConfiguredExtension, instance: Box<T>) -> Box<Self> {
        let VersionCode { class, identity, advisory_limits, counters, .. } = extension.code.clone();
        counters.instances.fetch_add(1, Ordering::Relaxed);
        let tables = extension.tables.as_ref().map(|(tables, _)| Arc::downgrade(tables)).unwrap_or_default();
        Box::new(Self { instance, counters, class, identity, advisory_limits, tables })
    }

    /// Makes a call in which the extension can read its tables.
    #[inline]
    fn call<R>(&mut self, call: impl FnOnce(&mut T) -> R) -> R {
        match self.tables.upgrade() {
            Some(tables) => scope::reading(tables, || call(&mut self.instance)),
            None => call(&mut self.instance),
        }
    }
}

impl CountedInstance<dyn MessageFilter> {
    /// Counts a native call that has exceeded its deadline.
    #[cold]
    fn record_late_call(&self, rows: usize, elapsed: Duration, deadline: Duration) {
        let late = self.counters.late_calls.fetch_add(1, Ordering::Relaxed) + 1;
        // Log only at powers of two, because every call may be late.
        if late.is_power_of_two() {
            let text = format!(
                "the native filter exceeded its deadline of {deadline:?}: {} took {elapsed:.1?} (late calls: {late})",
                call_with(rows)
            );
            self.identity.log(&self.class, &text);
        }
    }
}

fn call_with(rows: usize) -> String {
    if rows == 1 { "a call with one message".to_owned() } else { format!("a call with {rows} messages") }
}

impl<T: ?Sized> Drop for CountedInstance<T> {
    fn drop(&mut self) {
        self.counters.instances.fetch_sub(1, Ordering::Relaxed);
    }
}

impl MessageFilter for CountedInstance<dyn MessageFilter> {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let timed =
            self.advisory_limits.map(|limits| (limits.batch_deadline(rows.len()), Stopwatch::start(true)));
        let result = self.call(|instance| instance.evaluate(messages, rows, verdicts));
        if let Some((deadline, mut stopwatch)) = timed {
            let elapsed = stopwatch.lap();
            if elapsed > deadline {
                self.record_late_call(rows.len(), elapsed, deadline);
            }
        }
        // The library has logged the reason for a temporary failure.
        if let Err(failure) = &result
            && failure.kind != CallFailureKind::Temporary
        {
            self.identity.log_failure(&self.class, &call_with(rows.len()), failure);
        }
        result
    }

    fn take_rewrites(&mut self) -> Option<Vec<Rewrite>> {
        self.instance.take_rewrites()
    }

    fn take_matches(&mut self) -> Option<RuleMatches> {
        self.instance.take_matches()
    }

    fn absent_names(&mut self, messages: &Messages<'_>, rows: &[u32], in_payload: bool) -> Vec<ReadName> {
        self.instance.absent_names(messages, rows, in_payload)
    }

    fn check_schemas(&self, topics: &[TopicSchemas]) -> Result<(), String> {
        self.instance.check_schemas(topics)
    }

    fn rejects_regardless(
        &mut self,
        messages: &Messages<'_>,
        row: u32,
        is_unknown: fn(&Field) -> bool,
    ) -> bool {
        self.call(|instance| instance.rejects_regardless(messages, row, is_unknown))
    }

    fn explain(&mut self, messages: &Messages<'_>, row: u32) -> Option<Explanation> {
        self.call(|instance| instance.explain(messages, row))
    }

    fn warnings(&self, format: &Format) -> Vec<Finding> {
        self.instance.warnings(format)
    }

    fn reads_unknown_field(&self, format: &Format) -> bool {
        self.instance.reads_unknown_field(format)
    }
}

impl TopicLister for CountedInstance<dyn TopicLister> {
    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, CallFailure> {
        self.call(|instance| instance.answer(request, topics))
            .inspect_err(|failure| self.identity.log_failure(&self.class, "a listing", failure))
    }
}

/// Makes every error of a native instance temporary.
struct TemporaryErrors(Box<dyn MessageFilter>);

impl MessageFilter for TemporaryErrors {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let first = verdicts.len();
        self.0.evaluate(messages, rows, verdicts)?;
        if !verdicts[first..].contains(&Verdict::Failed) {
            return Ok(());
        }
        verdicts.truncate(first);
        Err(CallFailure::new(CallFailureKind::Temporary, take_last_warning().unwrap_or_default()))
    }

    fn take_rewrites(&mut self) -> Option<Vec<Rewrite>> {
        self.0.take_rewrites()
    }
}

impl ConfiguredExtension {
    pub(crate) fn new(
        code: VersionCode,
        config: String,
        fields: Arc<[Field]>,
        declared: Declarations,
    ) -> Self {
        // A transform's result replaces the payload, so that must be readable even if the transform ignores it. A plugin's
        // result is also checked against the schema.
        let for_result: &[Field] = match code.loaded.description().kinds.contains(&Kind::Transform) {
            true if code.identity.sha256.is_empty() => &[Field::Payload],
            true => &[Field::Payload, Field::Encoding],
            false => &[],
        };
        let reads = Decoding::batch_fields(&fields);
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            code,
            config,
            reads: if for_result.is_empty() {
                reads
            } else {
                Field::union([&*reads, for_result].into_iter())
            },
            fields,
            declared,
            analysis: OnceLock::new(),
            tables: None,
            with_tables: Mutex::default(),
            hung_calls: AtomicU64::new(0),
            slow_calls: AtomicU64::new(0),
            has_verdict: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Returns the same configuration with one version of each declared table. Callers with the same versions share it,
    /// and so its instances.
    pub(crate) fn reading(self: &Arc<Self>, tables: Tables, versions: Vec<(TableName, String)>) -> Arc<Self> {
        let mut last = self.with_tables.lock();
        last.upgrade().filter(|last| last.identity().tables == versions).unwrap_or_else(|| {
            let identity =
                Arc::new(VersionIdentity { tables: versions, ..VersionIdentity::clone(self.identity()) });
            let code = VersionCode { identity, ..self.code.clone() };
            let new = Self::new(code, self.config.clone(), Arc::clone(&self.fields), self.declared.clone());
            let new = Arc::new(Self { tables: Some((Arc::new(tables), Arc::clone(self))), ..new });
            *last = Arc::downgrade(&new);
            new
        })
    }

    /// Returns the tables that it has declared. It can read them only through [`Snapshot::with_tables`](crate::Snapshot::with_tables).
    pub fn tables(&self) -> &Declarations {
        &self.declared
    }

    /// Returns the versions of its tables that it has been given.
    pub fn table_versions(&self) -> &[(TableName, Arc<weir_table::Table>)] {
        self.tables.as_ref().map_or(&[], |(tables, _)| tables.as_slice())
    }

    /// Returns an id that is unique to this version, configuration and tables. Workers key their instances by it.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the class name.
    pub fn class(&self) -> &ClassName {
        &self.code.class
    }

    /// Returns the configuration as JSON. It may hold secrets.
    pub fn config(&self) -> &str {
        &self.config
    }

    /// Returns the version and digest.
    pub fn identity(&self) -> &Arc<VersionIdentity> {
        &self.code.identity
    }

    /// Returns the fields that the extension gets.
    pub fn fields(&self) -> &Arc<[Field]> {
        &self.fields
    }

    /// Returns the fields that a batch must have for the extension.
    pub fn reads(&self) -> &Arc<[Field]> {
        &self.reads
    }

    /// Returns what a built-in [says about this configuration](crate::Builtin::with_analysis), if that has this type.
    pub fn analysis<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.analysis.get_or_init(|| self.code.loaded.analyse(&self.config)).clone()?.downcast().ok()
    }

    /// Returns whether this is one of weir's own classes.
    pub fn is_built_in(&self) -> bool {
        self.identity().sha256.is_empty()
    }

    /// Returns whether this is a transform, which is never another kind too.
    pub fn is_transform(&self) -> bool {
        self.code.loaded.description().kinds.contains(&Kind::Transform)
    }

    /// Returns whether this is a component. Use [`Messages::for_components`] for a view that only components
    /// evaluate.
    pub fn is_component(&self) -> bool {
        self.code.loaded.is_component()
    }

    /// Returns how often this version has exceeded a limit without failing. It is measured only for a component.
    pub fn strain(&self) -> Strain {
        self.code.loaded.cost().strain()
    }

    /// Returns the number of messages on which this version has failed, across all topics, if it has never
    /// produced a verdict. Otherwise returns 0.
    pub fn failures_without_verdict(&self) -> u64 {
        let VersionCounters { has_verdict, failed, .. } = &*self.code.counters;
        if has_verdict.load(Ordering::Relaxed) { 0 } else { failed.load(Ordering::Relaxed) }
    }

    /// Returns whether this configuration has produced a verdict on any topic.
    pub fn has_verdict(&self) -> bool {
        self.has_verdict.load(Ordering::Relaxed)
    }

    /// Returns whether this configuration has failed on a message.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns whether a call is currently slow or hung.
    pub fn is_blocked(&self) -> bool {
        self.slow_calls.load(Ordering::Relaxed) > 0 || self.hung_calls() > 0
    }

    /// Records that a call is slow and its worker thread was replaced.
    pub fn begin_slow_call(&self) {
        self.slow_calls.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the end of a [slow call](Self::begin_slow_call).
    pub fn end_slow_call(&self) {
        self.slow_calls.fetch_sub(1, Ordering::Relaxed);
    }

    /// Creates an instance of a filter, or of a transform as a step of a chain, for the calling worker.
    pub fn filter(self: &Arc<Self>) -> Result<Box<dyn MessageFilter>, CallFailure> {
        let created = match self.is_transform() {
            true => self
                .code
                .loaded
                .transform(&self.config, &self.fields)
                .map(|it| Box::new(Transforming::new(it)) as _),
            false => self.code.loaded.filter(&self.config, &self.fields),
        };
        let created = created.inspect_err(|failure| self.log_failed_creation(failure));
        let instance =
            match (created, self.code.advisory_limits.is_some_and(|limits| limits.temporary_errors)) {
                (Ok(instance), true) => Box::new(TemporaryErrors(instance)),
                (Err(CallFailure { kind: CallFailureKind::Error, reason, .. }), true) => {
                    return Err(CallFailure::new(CallFailureKind::Temporary, reason));
                }
                (created, _) => created?,
            };
        let (class, identity) = (self.class().clone(), Arc::clone(self.identity()));
        let report = move |reason: &Reason| log_failure(class.as_str(), &identity.version, reason);
        Ok(CountedInstance::new(self, Decoding::around(instance, &self.fields, report)))
    }

    /// Creates a lister instance for the calling worker.
    pub fn lister(self: &Arc<Self>) -> Result<Box<dyn TopicLister>, CallFailure> {
        let created = self.code.loaded.lister(&self.config);
        Ok(CountedInstance::new(self, created.inspect_err(|failure| self.log_failed_creation(failure))?))
    }

    fn log_failed_creation(&self, failure: &CallFailure) {
        self.identity().log_failure(self.class(), "creating an instance", failure);
    }

    /// Writes a warning about its output to the extension's log.
    pub fn warn(&self, text: &str) {
        log_failure(self.class().as_str(), &self.identity().version, &text.into());
    }

    /// Records the most recent failure for status queries. Call at most once per batch.
    pub fn record_failure(&self, failure: &CallFailure) {
        *self.code.counters.last_failure.lock() = Some(failure.to_string());
    }

    /// Records that a call hangs. It occupies its thread until it returns.
    pub fn begin_hung_call(&self) {
        self.identity().log(self.class(), "a call has not returned, and cannot be interrupted");
        self.hung_calls.fetch_add(1, Ordering::Relaxed);
        self.code.counters.hung_calls.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a [hung call](Self::begin_hung_call) has returned.
    pub fn end_hung_call(&self) {
        self.hung_calls.fetch_sub(1, Ordering::Relaxed);
        self.code.counters.hung_calls.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns the number of hung calls with this configuration only.
    pub fn hung_calls(&self) -> u64 {
        self.hung_calls.load(Ordering::Relaxed)
    }

    /// Returns whether this extension must no longer be called because its version has at least `limit` hung
    /// calls. A configuration with no hung calls of its own is allowed four times the limit, because it may
    /// be a rollback target.
    pub fn exceeds_hung_limit(&self, limit: u64) -> bool {
        let version_hung_calls = self.code.counters.hung_calls.load(Ordering::Relaxed);
        version_hung_calls >= limit
            && (self.hung_calls() > 0 || version_hung_calls >= limit.saturating_mul(4))
    }

    /// Adds a batch to the version's counters. Each non-zero value costs an atomic addition.
    pub fn count(&self, stats: &BatchStats) {
        self.code.counters.add(stats);
        // Read before writing, because all threads share this cache line.
        let set_if = |flag: &AtomicBool, condition: bool| {
            if condition && !flag.load(Ordering::Relaxed) {
                flag.store(true, Ordering::Relaxed);
            }
        };
        let has_verdict = stats.accepted + stats.rejected + stats.rescheduled > 0;
        set_if(&self.code.counters.has_verdict, has_verdict);
        set_if(&self.has_verdict, has_verdict);
        set_if(&self.has_failed, stats.failed > 0);
    }
}

//! Native library extensions. They are never unloaded, and are called through the frozen ABI of their minor
//! contract version.
//!
//! Native code is trusted: a library's constructors run when it is loaded, regardless of its types, and a
//! loop in it cannot be interrupted. The boundary is still guarded: `abi_stable` compares the types of both
//! sides before any call, and the SDK catches panics inside the library.
//!
//! `library` opens a library, `probe` tests it and each configuration in a child process first, and `loader`
//! loads each digest once, with its `siblings` and other `dependencies`. `crash` records which library has ended the
//! process. No `abi_stable` type is used outside this module.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use abi_stable::std_types::{RResult, RSlice, RSliceMut, RSome, RStr, RString};
use parking_lot::RwLock;
use tracing::debug;
use weir_plugin_api::native::v1_2::TransformBox;
use weir_plugin_api::native::{
    Batch, Failure, FilterBox, Host, Payloads, Slot, TEMPORARY_ERROR, TEMPORARY_PREFIX,
};
use weir_types::message::{Column, ColumnMapping};
use weir_types::{
    CallFailure, CallFailureKind, Cell, Delay, Field, Kind, MessageFilter, MessageTransform, Messages,
    TopicLister, Verdict,
};

use crate::artifact::calls::{check_same_fields, invalid_response, returned_error, wrong_kind};
use crate::artifact::{ConfigureError, Description, LoadedArtifact, parse_fields};
use crate::guest_log::{self, LogSource, take_last_warning, truncate_reason};

mod crash;
mod dependencies;
mod library;
mod lister;
mod loader;
mod probe;
mod siblings;
mod tables;

#[cfg(test)]
mod tests;
mod transform;
mod writers;

use crash::Suspect;
pub use crash::record_native_crashes;
use library::Library;
pub(crate) use loader::LibraryLoader;
use probe::ConfigProbe;
pub(crate) use probe::{probe_configuration, probe_library};
pub use siblings::{Sibling, siblings};
pub use writers::is_open_for_writing;

/// Log identity of each library, indexed by the context value passed to it. Grows by one entry per load.
static LOG_SOURCES: RwLock<Vec<LogSource>> = RwLock::new(Vec::new());

/// The log callback for libraries. The levels are those of `wit/weir.wit`.
extern "C" fn log(context: u64, level: u8, text: RStr<'_>) {
    let log_source = usize::try_from(context).ok().and_then(|at| LOG_SOURCES.read().get(at).cloned());
    guest_log::log(&log_source.unwrap_or_else(LogSource::unknown), level, text.as_str());
}

pub(crate) struct LoadedLibrary {
    description: Description,
    library: Library,
    suspect: &'static Suspect,
    /// Tests configurations in a child process. `None` inside a child.
    config_probe: Option<ConfigProbe>,
}

impl LoadedLibrary {
    /// Starts a library and reads its description. `sha256` identifies it in the log.
    fn open(library: Library, sha256: &str, suspect: &'static Suspect) -> Result<Self, String> {
        let _running = suspect.enter();
        let context = {
            let mut names = LOG_SOURCES.write();
            names.push(LogSource::unknown());
            names.len() - 1
        };
        (library.start)(Host { context: context as u64, log });
        library.start_tables.inspect(|start| start(tables::FUNCTIONS));
        let description = Description::parse((library.describe)().as_str())?;
        LOG_SOURCES.write()[context] =
            LogSource::new(description.class.as_str(), &description.version).with_digest(sha256);
        debug!(class = %description.class, contract = library.version, "read the description of a native library");
        Ok(Self { description, library, suspect, config_probe: None })
    }

    /// Creates an instance, unless the library has crashed.
    fn create<T>(&self, new: impl FnOnce() -> Result<T, CallFailure>) -> Result<Instance<T>, CallFailure> {
        if let Some(crash) = self.suspect.crash() {
            return Err(CallFailure::new(
                CallFailureKind::Panic,
                format!("the library ended weir with {crash}"),
            ));
        }
        let _running = self.suspect.enter();
        Ok(Instance { value: Some(new()?), suspect: self.suspect })
    }

    fn new_transform(&self, config: &str) -> Result<TransformBox, CallFailure> {
        let new = self
            .library
            .transform
            .ok_or_else(|| wrong_kind(self.description.class.as_str(), Kind::Transform))?;
        new(config.into()).into_result().map_err(to_call_failure)
    }

    /// Creates an instance with `config` and returns its declared field list.
    fn reads(&self, config: &str) -> Result<String, CallFailure> {
        if self.description.kinds.contains(&Kind::Transform) {
            return Ok(self.new_transform(config)?.reads().into());
        }
        if !self.description.kinds.contains(&Kind::Filter) {
            return self.lister(config).map(|_| "[]".to_owned());
        }
        let filter = (self.library.filter)(config.into()).into_result().map_err(to_call_failure)?;
        Ok(filter.reads().into())
    }
}

impl LoadedArtifact for LoadedLibrary {
    fn description(&self) -> &Description {
        &self.description
    }

    fn crash(&self) -> Option<String> {
        self.suspect.crash()
    }

    fn clear_crash(&self) -> io::Result<()> {
        self.suspect.clear_crash()
    }

    fn configure(&self, config: &str) -> Result<Vec<Field>, ConfigureError> {
        match &self.config_probe {
            Some(config_probe) => config_probe.configure(&self.description.class, config),
            None => Ok(parse_fields(&self.reads(config)?)?),
        }
    }

    fn filter(&self, config: &str, fields: &Arc<[Field]>) -> Result<Box<dyn MessageFilter>, CallFailure> {
        let filter = self.create(|| {
            let filter = (self.library.filter)(config.into()).into_result().map_err(to_call_failure)?;
            check_same_fields(&parse_fields(filter.reads().as_str())?, fields).map(|()| filter)
        })?;
        Ok(Box::new(NativeFilter {
            filter,
            fields: fields.clone(),
            mapping: None,
            columns: Vec::new(),
            words: Vec::new(),
            first_failure: None,
        }))
    }

    fn transform(
        &self,
        config: &str,
        fields: &Arc<[Field]>,
    ) -> Result<Box<dyn MessageTransform>, CallFailure> {
        let transform = self.create(|| {
            let transform = self.new_transform(config)?;
            check_same_fields(&parse_fields(transform.reads().as_str())?, fields).map(|()| transform)
        })?;
        Ok(Box::new(transform::NativeTransform { transform, fields: fields.clone(), mapping: None }))
    }

    fn lister(&self, config: &str) -> Result<Box<dyn TopicLister>, CallFailure> {
        let lister =
            self.create(|| (self.library.lister)(config.into()).into_result().map_err(to_call_failure))?;
        Ok(Box::new(lister::NativeLister { lister, first_failure: None }))
    }
}

/// A value of a library. A crash in its use or its drop is blamed on that library.
struct Instance<T> {
    /// `None` only during the drop.
    value: Option<T>,
    suspect: &'static Suspect,
}

impl<T> Instance<T> {
    #[inline]
    fn call<R>(&mut self, call: impl FnOnce(&mut T) -> R) -> R {
        let _running = self.suspect.enter_batch();
        call(self.value.as_mut().expect("an instance has its value until it is dropped"))
    }
}

impl<T> Drop for Instance<T> {
    fn drop(&mut self) {
        let _running = self.suspect.enter();
        self.value = None;
    }
}

/// Returns a temporary failure. Without a reason, the library has logged one.
fn temporary_failure(reason: &str) -> CallFailure {
    let logged = reason.is_empty().then(take_last_warning).flatten();
    CallFailure::new(CallFailureKind::Temporary, logged.unwrap_or_else(|| truncate_reason(reason).into()))
}

fn to_call_failure(failure: Failure) -> CallFailure {
    match failure {
        Failure::Error(reason) => {
            reason.strip_prefix(TEMPORARY_PREFIX).map_or_else(|| returned_error(&reason), temporary_failure)
        }
        Failure::Panic(reason) => CallFailure::new(CallFailureKind::Panic, truncate_reason(&reason)),
    }
}

struct NativeFilter {
    filter: Instance<FilterBox>,
    fields: Arc<[Field]>,
    mapping: Option<ColumnMapping>,
    /// Reused allocation for the columns of a batch.
    columns: Vec<RSlice<'static, Slot<'static>>>,
    /// Buffer for the library's response, sized for the largest batch so far.
    words: Vec<u64>,
    /// Set after a panic, which may have left the instance in an inconsistent state.
    first_failure: Option<CallFailure>,
}

impl MessageFilter for NativeFilter {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        if let Some(failure) = &self.first_failure {
            return Err(failure.repeated());
        }
        if rows.is_empty() {
            return Ok(());
        }
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        if self.words.len() < rows.len() {
            self.words.resize(rows.len(), 0);
        }
        let response = &mut self.words[..rows.len()];
        let words = RSliceMut::from_mut_slice(response);
        let payloads = BatchPayloads(messages);
        let mut columns = reused(std::mem::take(&mut self.columns));
        let panicked = if mapping.columns().all(|column| borrowed(messages, column).is_some()) {
            let borrowed = mapping.columns().filter_map(|column| borrowed(messages, column));
            columns.extend(borrowed.map(RSlice::from_slice));
            self.filter.call(|filter| filter.judge(Batch::new(&columns, rows, &payloads), words))
        } else {
            let slots_by_column: Vec<Cow<'_, [Slot<'_>]>> =
                mapping.columns().map(|column| borrowed_or_copied(messages, column)).collect();
            let columns: Vec<RSlice<'_, Slot<'_>>> =
                slots_by_column.iter().map(|slots| (**slots).into()).collect();
            self.filter.call(|filter| filter.judge(Batch::new(&columns, rows, &payloads), words))
        };
        self.columns = reused(columns);
        if let RSome(reason) = panicked {
            return Err(self.first_failure.insert(to_call_failure(Failure::Panic(reason))).clone());
        }
        read(&self.words[..rows.len()], verdicts)
    }
}

/// Returns a column that can be passed without copying: it is borrowed and has a cell for every message.
#[inline]
fn borrowed<'m>(messages: &'m Messages<'_>, column: Option<usize>) -> Option<&'m [Slot<'m>]> {
    match column.map(|column| messages.column(column)) {
        Some(Column::Slots(slots)) if slots.len() == messages.len() => Some(slots),
        _ => None,
    }
}

/// Like [`borrowed`], but copies a column that is in the component layout, short or absent.
fn borrowed_or_copied<'m>(messages: &'m Messages<'_>, column: Option<usize>) -> Cow<'m, [Slot<'m>]> {
    if let Some(slots) = borrowed(messages, column) {
        return Cow::Borrowed(slots);
    }
    let slot = |row| column.map_or(Cell::Missing, |column| messages.column(column).cell(row)).slot();
    (0..messages.len()).map(slot).collect()
}

/// Clears a column list and reuses its allocation for another batch.
fn reused<'b>(mut columns: Vec<RSlice<'_, Slot<'_>>>) -> Vec<RSlice<'b, Slot<'b>>> {
    columns.clear();
    // Collecting in place reuses the allocation with a different lifetime.
    columns.into_iter().map(|_| RSlice::EMPTY).collect()
}

/// Provides the payloads of a batch. They are not columns, because columns borrow from the entry and payloads
/// are owned.
struct BatchPayloads<'m>(&'m Messages<'m>);

impl Payloads for BatchPayloads<'_> {
    fn payload(&self, row: u32) -> RResult<RSlice<'_, u8>, RString> {
        let missing = || "the message has no payload, or the filter did not declare the payload field".into();
        self.0.payload(row).map(|payload| payload[..].into()).ok_or_else(missing).into()
    }
}

/// Decodes a library's response. On error, `verdicts` is unchanged.
fn read(words: &[u64], verdicts: &mut Vec<Verdict>) -> Result<(), CallFailure> {
    // The OR of all codes exceeds 3 if any code does, and is at most 1 if all codes are. A fold without an
    // early exit compiles to a few vector instructions.
    let bits = words.iter().fold(0, |bits, word| bits | word) & 0xff;
    if bits > 3 {
        return Err(invalid_response("the filter returned an unknown verdict; expected 0 to 3"));
    }
    if bits <= 1 {
        // Nearly all responses contain only accepts and rejects, and this path has no branch to mispredict.
        let accept_or_reject = |word: &u64| if word & 1 == 0 { Verdict::Accept } else { Verdict::Reject };
        verdicts.extend(words.iter().map(accept_or_reject));
        return Ok(());
    }
    if words.contains(&TEMPORARY_ERROR) {
        return Err(temporary_failure(""));
    }
    verdicts.extend(words.iter().map(|word| match word & 0xff {
        0 => Verdict::Accept,
        1 => Verdict::Reject,
        2 => Verdict::Reschedule(Delay::from_millis((word >> 32) as u32)),
        _ => Verdict::Failed,
    }));
    Ok(())
}

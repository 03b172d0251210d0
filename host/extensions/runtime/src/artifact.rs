//! The interface through which the registry uses native libraries, components and built-ins alike.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use serde_json::Value;
use weir_text::Reason;
use weir_types::{CallFailure, ClassName, Field, Kind, MessageFilter, MessageTransform, TopicLister};

pub(crate) mod calls;
mod describe;
pub(crate) mod rewrites;
mod sniff;

pub(crate) use describe::parse_fields;
pub use sniff::{NotAnArtifact, sniff};

/// Metadata that an artifact declares.
#[derive(Clone, Debug)]
pub struct Description {
    /// Class name.
    pub class: ClassName,
    /// Extension kinds that the artifact implements.
    pub kinds: Vec<Kind>,
    /// Version of the artifact, as free text.
    pub version: String,
    /// Contract version that the artifact was built against, as `major.minor`.
    pub contract: String,
    /// JSON Schema of the configuration.
    pub schema: Value,
}

/// A loaded native library, compiled component or built-in, from which instances are created.
pub trait LoadedArtifact: Send + Sync {
    /// Returns the metadata that the artifact declares.
    fn description(&self) -> &Description;

    /// Returns the compiler that produced the running code, or `None` if weir did not compile it.
    fn compiled_by(&self) -> Option<CompilerInfo> {
        None
    }

    /// Returns the memory use and compilation time. These are measured only for components.
    fn cost(&self) -> Arc<ComponentCost> {
        Arc::default()
    }

    /// Returns whether this is a component. Components read properties in the layout of
    /// [`Messages::for_components`]; other forms can read that layout at some extra cost.
    ///
    /// [`Messages::for_components`]: weir_types::Messages::for_components
    fn is_component(&self) -> bool {
        false
    }

    /// Returns what a built-in knows about a valid configuration, in a type that its own crate understands.
    fn analyse(&self, _config: &str) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }

    /// Returns what the artifact's owner should know although it has loaded.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns how this native library has ended an earlier process. No instance can be created until that is
    /// [cleared](Self::clear_crash).
    fn crash(&self) -> Option<String> {
        None
    }

    /// Allows instances again after a [`crash`](Self::crash).
    fn clear_crash(&self) -> std::io::Result<()> {
        Ok(())
    }

    /// Passes a schema-validated JSON configuration to the extension and returns the fields that it will
    /// read. The list is empty for a lister.
    ///
    /// # Errors
    /// Fails if the extension rejects the configuration (kind `Error`) or the call fails.
    fn configure(&self, config: &str) -> Result<Vec<Field>, ConfigureError>;

    /// Creates a filter instance. `fields` is the result of [`configure`](Self::configure).
    fn filter(&self, config: &str, fields: &Arc<[Field]>) -> Result<Box<dyn MessageFilter>, CallFailure>;

    /// Creates a transform instance, likewise.
    fn transform(
        &self,
        _config: &str,
        _fields: &Arc<[Field]>,
    ) -> Result<Box<dyn MessageTransform>, CallFailure> {
        Err(calls::wrong_kind(self.description().class.as_str(), Kind::Transform))
    }

    /// Creates a lister instance.
    fn lister(&self, config: &str) -> Result<Box<dyn TopicLister>, CallFailure>;
}

/// The compiler that produced a component's active code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompilerInfo {
    /// `winch` or `cranelift`.
    pub compiler: &'static str,
    /// Progress of the tier-up from Winch to Cranelift, or the reason why it will not happen.
    pub note: Option<String>,
}

/// Current memory use and total compilation time of a component.
#[derive(Default)]
pub struct ComponentCost {
    /// Total size of the memories of all instances, in bytes.
    pub memory: AtomicU64,
    /// Wall-clock microseconds spent compiling or loading cached code, summed over both compilers.
    pub compile_micros: AtomicU64,
    pub(crate) strain: Mutex<Strain>,
}

/// The calls of a component that exceeded their deadline and still returned a result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Strain {
    /// Calls that overran their deadline, at the expense of the time for initialization.
    pub late_calls: u64,
    /// Those of them whose instance had been late before.
    pub repeated_late_calls: u64,
}

impl ComponentCost {
    /// Returns the counts since the component was loaded.
    pub fn strain(&self) -> Strain {
        *self.strain.lock()
    }

    pub(crate) fn add_compile_time_since(&self, start: Instant) {
        let micros = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.compile_micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Adds the compilation time from an earlier load of the same code.
    pub fn add_compile_time_of(&self, before: &Self) {
        self.compile_micros.fetch_add(before.compile_micros.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

/// An artifact could not be loaded. The message is for the user who supplied it and states what was found and
/// what was expected.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A native library crashed or exited the child process that loaded it.
    #[error("{0}")]
    Crashed(String),
    /// Any other cause.
    #[error("{0}")]
    Rejected(Reason),
}

impl From<NotAnArtifact> for OpenError {
    fn from(error: NotAnArtifact) -> Self {
        Self::Rejected(Reason::of(&error))
    }
}

/// An extension did not accept a configuration.
#[derive(Debug, thiserror::Error)]
#[error("{failure}")]
pub struct ConfigureError {
    /// The rejection (kind `Error`) or the failure of the call.
    pub failure: CallFailure,
    /// Whether a native library crashed or exited the child process that tested the configuration.
    pub crashed: bool,
}

impl From<CallFailure> for ConfigureError {
    fn from(failure: CallFailure) -> Self {
        Self { failure, crashed: false }
    }
}

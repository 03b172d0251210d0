//! Test fixtures for the registry and the plugin directory: one-line fake artifacts that load without a
//! compiler. Other modules test the loading of real artifacts.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;
use weir_model::Registered;
use weir_runtime::{ConfigureError, Description, Limits, LoadedArtifact, NotAnArtifact, OpenError};
use weir_types::{
    CallFailure, CallFailureKind, ClassName, Field, Form, Kind, MessageFilter, Messages, TopicLister, Verdict,
};

use crate::ClassRequests as _;
use crate::errors::RegisterError;
use crate::opener::Opener;
use crate::options::Options;
use crate::registry::Registry;
use crate::source::Source;

/// How long a test waits for an expected change.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a fake component that accepts any configuration.
pub(crate) fn component(class: &str, version: &str) -> Vec<u8> {
    artifact("\0asm", &json!({ "class": class, "version": version }))
}

/// Returns a fake native library.
pub(crate) fn native(class: &str, version: &str) -> Vec<u8> {
    artifact("\x7fELF", &json!({ "class": class, "version": version }))
}

/// Returns a fake component that requires `{"minutes": <non-negative integer>}`.
pub(crate) fn configurable(class: &str, version: &str) -> Vec<u8> {
    let schema = json!({
        "type": "object", "required": ["minutes"], "additionalProperties": false,
        "properties": { "minutes": { "type": "integer", "minimum": 0 } }
    });
    artifact("\0asm", &json!({ "class": class, "version": version, "schema": schema }))
}

/// Returns a fake artifact with the given declaration.
pub(crate) fn artifact(magic: &str, declaration: &Value) -> Vec<u8> {
    format!("{magic}{declaration}\n").into_bytes()
}

/// Appends four bytes to `bytes` so that the result has the CRC32 of `other`.
pub(crate) fn with_crc_of(bytes: &[u8], other: &[u8]) -> Vec<u8> {
    let table: Vec<u32> = (0..256u32)
        .map(|n| (0..8).fold(n, |c, _| if c & 1 == 1 { 0xedb8_8320 ^ (c >> 1) } else { c >> 1 }))
        .collect();
    let mut state = !crc32fast::hash(other);
    for _ in 0..4 {
        let index = (0..256).find(|n| table[*n] >> 24 == state >> 24).unwrap();
        state = ((state ^ table[index]) << 8) | u32::try_from(index).unwrap();
    }
    let suffix = (state ^ !crc32fast::hash(bytes)).to_le_bytes();
    [bytes, &suffix].concat()
}

#[derive(Deserialize)]
struct Declaration {
    class: String,
    version: String,
    #[serde(default = "filter")]
    kinds: Vec<Kind>,
    #[serde(default)]
    schema: Value,
    /// Response to a configuration: empty (accept), `error` or `trap`.
    #[serde(default)]
    configure: String,
    /// The error with which loading fails, if any.
    open: Option<String>,
}

fn filter() -> Vec<Kind> {
    vec![Kind::Filter]
}

/// Loads fake artifacts.
#[derive(Default)]
pub(crate) struct FakeOpener {
    /// Load counts: total, current, and maximum concurrent.
    pub(crate) opened: Mutex<(usize, usize, usize)>,
    /// While set, every `configure` call fails.
    pub(crate) configure_fails: Arc<AtomicBool>,
    gate: Arc<LoadGate>,
}

/// The class whose loads are blocked, and whether a load is waiting.
#[derive(Default)]
struct LoadGate {
    class: Mutex<(Option<String>, bool)>,
    changed: Condvar,
}

/// Blocks loads of one class until it is dropped.
pub(crate) struct BlockedLoads(Arc<LoadGate>);

impl BlockedLoads {
    pub(crate) fn wait_for_load(&self) {
        self.0.changed.wait_while(&mut self.0.class.lock(), |(_, is_waiting)| !*is_waiting);
    }
}

impl Drop for BlockedLoads {
    fn drop(&mut self) {
        self.0.class.lock().0 = None;
        self.0.changed.notify_all();
    }
}

struct FakeArtifact {
    description: Description,
    configure: String,
    limits: Limits,
    configure_fails: Arc<AtomicBool>,
}

struct RejectFirst(u32);

impl FakeOpener {
    /// Blocks loads of `class` until the returned guard is dropped.
    pub(crate) fn block_loads(&self, class: &str) -> BlockedLoads {
        *self.gate.class.lock() = (Some(class.to_owned()), false);
        BlockedLoads(Arc::clone(&self.gate))
    }

    fn open(&self, bytes: &[u8], limits: Limits) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        {
            let (all, now, max_concurrent) = &mut *self.opened.lock();
            *all += 1;
            *now += 1;
            *max_concurrent = (*max_concurrent).max(*now);
        }
        std::thread::yield_now();
        let line = bytes[4..].split(|b| *b == b'\n').next().unwrap();
        let declared = serde_json::from_slice::<Declaration>(line)
            .map_err(|error| OpenError::Rejected(error.to_string().into()));
        self.opened.lock().1 -= 1;
        let Declaration { class, version, kinds, schema, configure, open } = declared?;
        if let Some(reason) = open {
            return Err(OpenError::Rejected(reason.into()));
        }
        let mut blocked = self.gate.class.lock();
        if blocked.0.as_ref() == Some(&class) {
            blocked.1 = true;
            self.gate.changed.notify_all();
            self.gate.changed.wait_while(&mut blocked, |(blocked, _)| blocked.is_some());
        }
        drop(blocked);
        let schema = if schema.is_null() { json!({ "type": "object" }) } else { schema };
        let class = ClassName::new(&class).map_err(|reason| OpenError::Rejected(reason.into()))?;
        let description = Description { class, kinds, version, contract: "1.0".into(), schema };
        let configure_fails = Arc::clone(&self.configure_fails);
        Ok(Arc::new(FakeArtifact { description, configure, limits, configure_fails }))
    }
}

impl Opener for FakeOpener {
    fn sniff(&self, bytes: &[u8]) -> Result<Form, NotAnArtifact> {
        match bytes {
            [0, b'a', b's', b'm', ..] if bytes.ends_with(b"}") => {
                Err(NotAnArtifact::Truncated("it ends early".into()))
            }
            [0, b'a', b's', b'm', ..] => Ok(Form::Component),
            [0x7f, b'E', b'L', b'F', ..] => Ok(Form::Native),
            _ => Err(NotAnArtifact::Other(format!(
                "the first bytes are {:02x?}",
                &bytes[..bytes.len().min(4)]
            ))),
        }
    }

    fn component(
        &self,
        _: Option<&str>,
        bytes: &[u8],
        _: &str,
        limits: Limits,
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        self.open(bytes, limits)
    }

    fn native(
        &self,
        bytes: &[u8],
        _: &str,
        _: &Path,
        _: &[weir_runtime::Sibling],
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        self.open(bytes, Limits::default())
    }
}

impl LoadedArtifact for FakeArtifact {
    fn description(&self) -> &Description {
        &self.description
    }

    fn configure(&self, _: &str) -> Result<Vec<Field>, ConfigureError> {
        let fail = |kind, reason: &str| Err(CallFailure::new(kind, reason).into());
        if self.configure_fails.load(Ordering::Relaxed) {
            return fail(CallFailureKind::Deadline, "the machine is busy");
        }
        match self.configure.as_str() {
            "error" => fail(CallFailureKind::Error, "minutes are not supported"),
            "trap" => fail(CallFailureKind::Trap, "unreachable"),
            _ => Ok(vec![Field::Key]),
        }
    }

    /// Creates a filter that rejects the first N rows, where N is its version, and accepts the rest.
    fn filter(&self, _: &str, _: &Arc<[Field]>) -> Result<Box<dyn MessageFilter>, CallFailure> {
        assert!(!self.limits.deadline.is_zero());
        Ok(Box::new(RejectFirst(self.description.version.parse().unwrap())))
    }

    fn lister(&self, _: &str) -> Result<Box<dyn TopicLister>, CallFailure> {
        Err(CallFailure::new(CallFailureKind::Error, "not a lister"))
    }
}

impl MessageFilter for RejectFirst {
    fn evaluate(
        &mut self,
        _: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        verdicts.extend(rows.iter().map(|row| if *row < self.0 { Verdict::Reject } else { Verdict::Accept }));
        Ok(())
    }
}

/// An on-disk registry that loads fake artifacts.
pub(crate) struct RegistryFixture {
    pub(crate) directory: TempDir,
    pub(crate) options: Options,
    pub(crate) opener: Arc<FakeOpener>,
    pub(crate) extensions: Arc<Registry>,
}

impl RegistryFixture {
    pub(crate) fn new() -> Self {
        Self::with(|_| ())
    }

    pub(crate) fn with(change: impl FnOnce(&mut Options)) -> Self {
        let directory = TempDir::new().unwrap();
        std::fs::create_dir(directory.path().join("plugins")).unwrap();
        let limits = Limits::default();
        let mut options = Options::new(directory.path().join("data"), limits);
        change(&mut options);
        let opener = Arc::new(FakeOpener::default());
        let dyn_opener = Arc::clone(&opener) as Arc<dyn Opener>;
        let extensions = Registry::open_with(options.clone(), Vec::new(), dyn_opener).unwrap();
        Self { directory, options, opener, extensions }
    }

    /// Reopens the registry from the same directory, as after a restart.
    pub(crate) fn restart(&mut self) {
        self.restart_with(|_| ());
    }

    pub(crate) fn restart_with(&mut self, change: impl FnOnce(&mut Options)) {
        change(&mut self.options);
        let opener = Arc::clone(&self.opener) as Arc<dyn Opener>;
        self.extensions = Registry::open_with(self.options.clone(), Vec::new(), opener).unwrap();
    }

    pub(crate) fn plugins(&self) -> std::path::PathBuf {
        std::fs::canonicalize(self.directory.path().join("plugins")).unwrap()
    }

    /// Writes a file to the plugin directory.
    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> std::path::PathBuf {
        let path = self.plugins().join(name);
        std::fs::write(&path, bytes).unwrap();
        path
    }

    /// Writes a file to the plugin directory and registers it.
    pub(crate) fn register_file(&self, name: &str, bytes: &[u8]) -> Result<Registered, RegisterError> {
        self.extensions.register(Source::File(self.write(name, bytes)))
    }

    pub(crate) fn upload(&self, class: &str, bytes: &[u8]) -> Result<Registered, RegisterError> {
        self.extensions.register(upload(class, bytes))
    }

    /// Uploads an artifact with a configuration.
    pub(crate) fn upload_with(
        &self,
        class: &str,
        bytes: &[u8],
        new_config: Value,
    ) -> Result<Registered, RegisterError> {
        let mut source = upload(class, bytes);
        if let Source::Upload { config, .. } = &mut source {
            *config = Some(new_config);
        }
        self.extensions.register(source)
    }

    /// Returns the active version, and asserts that the listed and the running version agree.
    pub(crate) fn active_version(&self, class: &str) -> Option<String> {
        active_version(&self.extensions, class)
    }

    /// Returns the file names of the stored artifacts.
    pub(crate) fn artifacts(&self) -> Vec<String> {
        let directory = self.options.directory.join("artifacts");
        let names =
            std::fs::read_dir(directory).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }
}

pub(crate) fn class(name: &str) -> ClassName {
    ClassName::new(name).unwrap()
}

pub(crate) fn upload(name: &str, bytes: &[u8]) -> Source {
    Source::Upload {
        class: class(name),
        bytes: bytes.to_vec().into(),
        crc32: None,
        sha256: None,
        signature: None,
        config: None,
        force: false,
        from: "PUT from a test".into(),
    }
}

pub(crate) fn active_version(extensions: &Registry, name: &str) -> Option<String> {
    let info = extensions.info(&class(name))?;
    let Ok(configured) = extensions.configured(&class(name), Kind::Filter, None) else {
        return Some(info.summary.state);
    };
    let mut verdicts = Vec::new();
    let messages = Messages::new(Arc::clone(configured.reads()));
    let rows: Vec<u32> = (0..100).collect();
    configured.filter().unwrap().evaluate(&messages, &rows, &mut verdicts).unwrap();
    // Another version may have been activated between the two lookups.
    if extensions.info(&class(name)).is_none_or(|now| now.summary.sha256 != info.summary.sha256) {
        return active_version(extensions, name);
    }
    let rejected = verdicts.iter().filter(|verdict| **verdict == Verdict::Reject).count();
    assert_eq!(rejected.to_string(), info.summary.version, "the running version is the listed version");
    Some(info.summary.version)
}

/// Waits for registry changes.
pub(crate) struct ChangeWaiter {
    signal: Arc<(Mutex<()>, Condvar)>,
}

impl ChangeWaiter {
    pub(crate) fn of(extensions: &Registry) -> Self {
        let signal = Arc::new((Mutex::new(()), Condvar::new()));
        let listener_signal = Arc::clone(&signal);
        extensions.on_change(move || {
            drop(listener_signal.0.lock());
            listener_signal.1.notify_all();
        });
        Self { signal }
    }

    /// Waits until `condition` is true, checking it after every change.
    #[track_caller]
    pub(crate) fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let (lock, condvar) = &*self.signal;
        let mut guard = lock.lock();
        let deadline = std::time::Instant::now() + WAIT_TIMEOUT;
        while !condition() {
            assert!(
                !condvar.wait_until(&mut guard, deadline).timed_out() || condition(),
                "timed out waiting for {what}"
            );
        }
    }
}

/// Returns how messages name this version of the [`component`] `demo.F`.
pub(crate) fn label(version: &str) -> String {
    format!("{version}+{:.8}", crate::digest_of(&component("demo.F", version)))
}

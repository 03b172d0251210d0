//! Shared test support: the guests built by `make guests`, and a loader for them.

mod conformance;
mod fuzz;
mod invalid_artifacts;
mod limits;
mod listers;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};

use crate::artifact::{Limits, LoadedArtifact, Loader, LoaderOptions, OpenError};
use crate::filter::{CallFailure, MessageFilter, Verdict};
use crate::message::{Field, Messages};
use crate::subprocess::tests::this_program;

/// A loader that uses this test binary as its child process.
pub(crate) struct LoaderFixture {
    pub(crate) loader: Loader,
    pub(crate) directory: tempfile::TempDir,
}

impl LoaderFixture {
    /// Creates a loader that compiles with Cranelift only.
    pub(crate) fn new() -> Self {
        Self::with(|options| options.winch_from = usize::MAX)
    }

    pub(crate) fn with(change: impl FnOnce(&mut LoaderOptions)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let loader = LoaderOptions::new(directory.path().join("extensions"));
        let mut options = LoaderOptions { child: this_program(), ..loader };
        change(&mut options);
        Self { loader: Loader::new(options).unwrap(), directory }
    }

    pub(crate) fn component(
        &self,
        bytes: &[u8],
        limits: Limits,
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        self.loader.component(bytes, &sha256(bytes), limits)
    }

    pub(crate) fn native(&self, bytes: &[u8]) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        self.loader.native(bytes, &sha256(bytes), "test.so".as_ref(), Limits::default())
    }

    /// Loads both forms of a guest, with a deadline long enough for a busy machine.
    pub(crate) fn load_both_forms(&self, name: &str) -> [(&'static str, Arc<dyn LoadedArtifact>); 2] {
        let native = self.native(&guest(&format!("{name}.so"))).unwrap();
        let relaxed_limits = Limits { deadline: Duration::from_secs(60), ..Limits::default() };
        let component = self.component(&guest(&format!("{name}.wasm")), relaxed_limits).unwrap();
        [("native", native), ("component", component)]
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Reads a guest built by `make guests`.
#[track_caller]
pub(crate) fn guest(file: &str) -> Vec<u8> {
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../target")), PathBuf::from);
    let path = target.join("guests").join(file);
    match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) => panic!("cannot read {} ({error}); run `make guests` first", path.display()),
    }
}

/// Polls until `condition` is true. Panics after a minute.
#[track_caller]
pub(crate) fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let start = std::time::Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(60), "timed out waiting for {what}");
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

/// Assembles a component from a WAT file in `tests/wat`.
pub(crate) fn wat_component(name: &str) -> Vec<u8> {
    wat::parse_file(format!("{}/../../tests/wat/{name}.wat", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

type FilterAndFields = (Box<dyn MessageFilter>, Arc<[Field]>);

/// Creates a filter instance and returns it with the fields that it reads.
pub(crate) fn filter(loaded: &dyn LoadedArtifact, config: &str) -> Result<FilterAndFields, CallFailure> {
    let fields: Arc<[Field]> = loaded.configure(config)?.into();
    Ok((loaded.filter(config, &fields)?, fields))
}

/// Evaluates every message of a batch.
pub(crate) fn evaluate(
    filter: &mut dyn MessageFilter,
    messages: &Messages<'_>,
) -> Result<Vec<Verdict>, CallFailure> {
    let mut verdicts = Vec::new();
    let rows: Vec<u32> = (0..).take(messages.len()).collect();
    filter.evaluate(messages, &rows, &mut verdicts).map(|()| verdicts)
}

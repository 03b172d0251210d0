//! Background tier-up from Winch to Cranelift. A dedicated thread compiles one component at a time and
//! activates the code when it is ready.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use tracing::{debug, error, info};
use weir_tasks::{contain, spawn_essential};

use super::{CompileError, Compiler};
use crate::component::{ComponentCode, Runtime};
use crate::subprocess::ChildCanceller;

/// Maximum total size of queued components. A component that does not fit runs Winch code until the next
/// restart.
const MAX_QUEUED_BYTES: usize = 256 << 20;

/// Handle of the tier-up thread. Dropping it cancels the running compilation.
pub(crate) struct TierUpWorker {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    runtime: Arc<Runtime>,
    compiler: Arc<Compiler>,
    queue: Mutex<VecDeque<Job>>,
    work: Condvar,
    canceller: ChildCanceller,
}

struct Job {
    bytes: Vec<u8>,
    sha256: String,
    /// Expires if another version replaces this one in the meantime.
    code: Weak<ComponentCode>,
}

impl TierUpWorker {
    pub(crate) fn start(runtime: Arc<Runtime>, compiler: Arc<Compiler>) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            runtime,
            compiler,
            queue: Mutex::default(),
            work: Condvar::new(),
            canceller: ChildCanceller::default(),
        });
        let worker = Arc::clone(&shared);
        let thread = spawn_essential("weir-compile", move || worker.work())?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Queues a component for compilation with Cranelift.
    pub(crate) fn enqueue(&self, bytes: &[u8], sha256: &str, code: &Arc<ComponentCode>) {
        let mut queue = self.shared.queue.lock();
        queue.retain(|job| job.code.strong_count() > 0);
        let queued_bytes: usize = queue.iter().map(|job| job.bytes.len()).sum();
        if queued_bytes + bytes.len() > MAX_QUEUED_BYTES {
            code.abandon_tier_up("the compilation queue is full".to_owned());
            return;
        }
        queue.push_back(Job { bytes: bytes.to_vec(), sha256: sha256.to_owned(), code: Arc::downgrade(code) });
        self.shared.work.notify_one();
    }
}

impl Shared {
    fn work(&self) {
        while let Some(job) = self.next() {
            let code = Weak::clone(&job.code);
            if code.strong_count() > 0
                && let Err(panic) = contain("a compilation with Cranelift", || self.compile(job))
                && let Some(code) = code.upgrade()
            {
                code.abandon_tier_up(panic.to_string());
            }
        }
    }

    fn compile(&self, Job { bytes, sha256, code }: Job) {
        self.canceller.set_owner(code.clone());
        let start = Instant::now();
        let result = self.compiler.optimized_code(&self.runtime, &bytes, &sha256, &self.canceller);
        drop(bytes);
        let Some(code) = code.upgrade() else { return };
        code.settings.cost.add_compile_time_since(start);
        let replaced = result.and_then(|component| code.replace(&component).map_err(CompileError::Failed));
        match replaced {
            Ok(()) => info!(sha256, class = code.class(), "activated Cranelift code"),
            Err(CompileError::Cancelled) => {
                debug!(sha256, "compilation with Cranelift cancelled: weir is shutting down");
            }
            Err(error) => {
                info!(sha256, class = code.class(), %error, "compilation with Cranelift failed; Winch code remains active");
                code.abandon_tier_up(error.to_string());
            }
        }
    }

    /// Waits for the next job. Returns `None` on shutdown.
    fn next(&self) -> Option<Job> {
        let mut queue = self.queue.lock();
        self.work.wait_while(&mut queue, |queue| queue.is_empty() && !self.canceller.is_cancelled());
        if self.canceller.is_cancelled() { None } else { queue.pop_front() }
    }
}

impl Drop for TierUpWorker {
    fn drop(&mut self) {
        {
            // Hold the lock so that the thread cannot miss the cancellation between its check and its wait.
            let _queue = self.shared.queue.lock();
            self.shared.canceller.cancel();
        }
        self.shared.work.notify_one();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            error!("the background compilation thread panicked");
        }
    }
}

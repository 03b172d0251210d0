//! Background tier-up from Winch to Cranelift. A dedicated thread compiles one component at a time and
//! activates the code when it is ready.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use tracing::{debug, error, info};

use super::{Compiler, NotCompiled};
use crate::child::Ender;
use crate::component::{Code, Runtime};

/// Maximum total size of queued components. A component that does not fit runs Winch code until the next
/// restart.
const MAX_WAITING: usize = 256 << 20;

/// Handle of the tier-up thread. Dropping it cancels the running compilation.
pub(crate) struct Behind {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    runtime: Arc<Runtime>,
    compiler: Arc<Compiler>,
    waiting: Mutex<VecDeque<Job>>,
    work: Condvar,
    ender: Ender,
}

struct Job {
    bytes: Vec<u8>,
    sha256: String,
    /// Expires if another version replaces this one in the meantime.
    code: Weak<Code>,
}

impl Behind {
    /// Starts the thread.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub(crate) fn start(runtime: Arc<Runtime>, compiler: Arc<Compiler>) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            runtime,
            compiler,
            waiting: Mutex::default(),
            work: Condvar::new(),
            ender: Ender::default(),
        });
        let worker = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("weir-compile".into()).spawn(move || worker.work())?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Queues a component for compilation with Cranelift.
    pub(crate) fn improve(&self, bytes: &[u8], sha256: &str, code: &Arc<Code>) {
        let mut waiting = self.shared.waiting.lock();
        waiting.retain(|job| job.code.strong_count() > 0);
        let held: usize = waiting.iter().map(|job| job.bytes.len()).sum();
        if held + bytes.len() > MAX_WAITING {
            code.abandon_tier_up("the compilation queue is full".to_owned());
            return;
        }
        waiting.push_back(Job {
            bytes: bytes.to_vec(),
            sha256: sha256.to_owned(),
            code: Arc::downgrade(code),
        });
        self.shared.work.notify_one();
    }
}

impl Shared {
    fn work(&self) {
        while let Some(job) = self.next() {
            let Job { bytes, sha256, code } = job;
            if code.strong_count() == 0 {
                continue;
            }
            self.ender.work_for(code.clone());
            let began = Instant::now();
            let made = self.compiler.best(&self.runtime, &bytes, &sha256, &self.ender);
            drop(bytes);
            let Some(code) = code.upgrade() else { continue };
            code.cost().compiled_since(began);
            let replaced = made.and_then(|component| {
                code.replace(&component).map_err(|error| NotCompiled::Failed(error.to_string()))
            });
            match replaced {
                Ok(()) => info!(sha256, class = code.class(), "activated Cranelift code"),
                Err(NotCompiled::GivenUp) => {
                    debug!(sha256, "compilation with Cranelift cancelled: weir is shutting down")
                }
                Err(error) => {
                    info!(sha256, class = code.class(), %error, "compilation with Cranelift failed; Winch code remains active");
                    code.abandon_tier_up(error.to_string());
                }
            }
        }
    }

    /// Waits for the next job. Returns `None` on shutdown.
    fn next(&self) -> Option<Job> {
        let mut waiting = self.waiting.lock();
        loop {
            if self.ender.has_ended() {
                return None;
            }
            if let Some(job) = waiting.pop_front() {
                return Some(job);
            }
            self.work.wait(&mut waiting);
        }
    }
}

impl Drop for Behind {
    fn drop(&mut self) {
        {
            // Hold the lock so that the thread cannot miss the cancellation between its check and its wait.
            let _waiting = self.shared.waiting.lock();
            self.shared.ender.end();
        }
        self.shared.work.notify_one();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            error!("the background compilation thread panicked");
        }
    }
}

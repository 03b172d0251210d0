//! Plugin directory watcher. It detects new, changed and deleted files and passes them to the registry.
//!
//! File system events only trigger a scan, and the scan determines what has changed. A lost event, a network
//! mount without events, a replaced directory or a changed link target therefore costs at most one polling
//! interval. A scan costs a few `stat` calls per artifact. It also looks after what native libraries depend on: it
//! retries their constructors, and notices a changed dependency.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{fs, io};

use notify::event::{EventKind, ModifyKind, RenameMode};
use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};
use tracing::{debug, error, info, warn};

use crate::operations::relocate::relocate;
use crate::operations::{files, recovery};
use crate::registry::Registry;
pub use inventory::Inventory;
pub(crate) use listing::is_artifact;
use listing::{ArtifactStamp, Listing, was_written};
use load_tasks::{LoadOutcome, LoadResult, LoadTasks};
use weir_tasks::{contain, spawn_essential};
use writers::Writers;

mod inventory;
mod listing;
mod load_tasks;
#[cfg(test)]
mod tests;
mod writers;

/// Maximum number of times that a file's quiet period doubles. A file that is rejected repeatedly is probably
/// being written slowly.
const MAX_QUIET_DOUBLINGS: u32 = 3;

/// Maximum number of times that the retry delay after a transient failure doubles. By default it grows from a
/// minute to about an hour.
const MAX_RETRY_DOUBLINGS: u32 = 6;

/// How long a scan waits for a file to load before it continues concurrently. A hanging initializer, for
/// example, takes about ten seconds.
const LOAD_WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Options of the plugin directory watcher.
#[derive(Clone, Copy, Debug)]
pub struct WatchOptions {
    /// How long a file's size, timestamps and inode must stay unchanged before it is read. Default: 300 ms.
    pub quiet: Duration,
    /// Interval between scans when there are no events. Default: 1 s.
    pub poll: Duration,
    /// Whether to use file system events. Default: true.
    pub events: bool,
    /// Delay before an unchanged file is retried after a possibly transient failure (lack of time, memory or
    /// disk space). It doubles with each failure, up to 64 times this value. Default: 1 min.
    pub retry_delay: Duration,
}

impl Default for WatchOptions {
    fn default() -> Self {
        Self {
            quiet: Duration::from_millis(300),
            poll: Duration::from_secs(1),
            events: true,
            retry_delay: Duration::from_secs(60),
        }
    }
}

/// Watches one directory on a background thread. When dropped, the thread exits after the current file.
pub struct Watcher {
    commands: Sender<Command>,
    thread: Option<JoinHandle<()>>,
}

enum Command {
    /// A file system event, with the paths that were deleted or moved away.
    Event(Vec<PathBuf>),
    /// Scan immediately without a quiet period, and signal completion.
    Rescan(Sender<()>),
    Stop,
}

/// State of the watcher thread.
struct DirectoryScanner {
    registry: Arc<Registry>,
    path: PathBuf,
    options: WatchOptions,
    commands: Sender<Command>,
    /// The directory that `path` led to at the last scan, and the source of its events.
    events: Option<(PathBuf, Option<RecommendedWatcher>)>,
    files: HashMap<PathBuf, FileState>,
    listing: Listing,
    writers: Arc<Writers>,
    loads: LoadTasks,
    /// The thread that last retried constructors, which can block.
    retries: Option<JoinHandle<()>>,
    /// The time at which each known file was first found missing.
    missing: HashMap<PathBuf, Instant>,
    readable: bool,
    /// Whether the initial scan is complete. A file that appears afterwards counts as newly written.
    started: bool,
    /// The registry generation at which blocked files were last retried.
    generation: u64,
}

struct FileState {
    /// The last observed stamp, and when it was first observed.
    stamp: ArtifactStamp,
    since: Instant,
    /// Whether the file has been submitted with this stamp.
    tried: bool,
    retry_at: Option<Instant>,
    /// Number of consecutive rejections.
    rejections: u32,
}

impl Watcher {
    /// Starts watching a directory. On return, every file in it has been tried once, and extensions from
    /// deleted files have been unregistered.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or the thread cannot be spawned. If file system events are
    /// unavailable, the watcher falls back to polling.
    pub fn start(registry: Arc<Registry>, directory: PathBuf, options: WatchOptions) -> io::Result<Self> {
        // A file keeps its path whatever the working directory, and wherever a link to its directory leads.
        let path = std::path::absolute(directory)?;
        let mut listing = Listing::default();
        relocate(&registry.state, &path, listing.list(&path)?.keys())?;
        let (commands, inbox) = mpsc::channel();
        let mut scanner = DirectoryScanner {
            registry,
            path,
            options,
            commands: commands.clone(),
            events: None,
            files: HashMap::new(),
            listing,
            writers: Arc::default(),
            loads: LoadTasks::default(),
            retries: None,
            missing: HashMap::new(),
            readable: true,
            started: false,
            generation: 0,
        };
        scanner.scan(Duration::ZERO);
        let thread = spawn_essential("weir-drop-folder", move || scanner.run(&inbox))?;
        Ok(Self { commands, thread: Some(thread) })
    }

    /// Scans the directory now, without a quiet period, and returns when all loads have finished.
    pub fn rescan(&self) {
        let (done, wait) = mpsc::channel();
        // If the thread has exited, the send fails and `wait` returns immediately.
        let _ = self.commands.send(Command::Rescan(done));
        let _ = wait.recv();
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.commands.send(Command::Stop);
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            error!("the plugin directory watcher panicked");
        }
    }
}

/// Forwards file system events to the watcher thread until the result is dropped.
fn subscribe_to_events(
    path: &Path,
    commands: Sender<Command>,
    writers: Arc<Writers>,
) -> Option<RecommendedWatcher> {
    let forward = move |event: notify::Result<notify::Event>| {
        let removed = match event.inspect(|event| writers.record(event)) {
            Ok(event) => match event.kind {
                EventKind::Access(_) => return,
                EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(RenameMode::From)) => event.paths,
                _ => Vec::new(),
            },
            Err(error) => {
                warn!(%error, "lost a file system event for the plugin directory");
                Vec::new()
            }
        };
        // The send fails only if the watcher thread has exited.
        let _ = commands.send(Command::Event(removed));
    };
    let watcher = notify::recommended_watcher(forward)
        .and_then(|mut watcher| watcher.watch(path, RecursiveMode::NonRecursive).map(|()| watcher));
    if let Err(error) = &watcher {
        warn!(path = %path.display(), %error, "file system events are unavailable for the plugin directory; falling back to polling");
    }
    watcher.ok()
}

impl DirectoryScanner {
    fn run(&mut self, inbox: &Receiver<Command>) {
        let mut next_scan = Instant::now() + self.options.quiet;
        loop {
            let wait = next_scan.saturating_duration_since(Instant::now());
            match inbox.recv_timeout(wait) {
                Ok(Command::Event(removed)) => {
                    for path in removed.iter().filter(|path| is_artifact(path)) {
                        // A deployment deletes the directory that the link led to before.
                        if let Some(name) = path.file_name()
                            && fs::canonicalize(&self.path).ok().as_deref() == path.parent()
                        {
                            self.registry.forget_digest(&self.path.join(name));
                        }
                    }
                    // A large copy causes thousands of events, so coalesce them into one scan.
                    next_scan = next_scan.min(Instant::now() + self.options.quiet / 4);
                }
                Ok(Command::Rescan(done)) => {
                    self.scan(Duration::ZERO);
                    // The caller may no longer be waiting.
                    let _ = done.send(());
                }
                Ok(Command::Stop) | Err(RecvTimeoutError::Disconnected) => {
                    // Loads that take longer finish on their own threads.
                    self.loads.wait_until(Instant::now() + LOAD_WAIT_TIMEOUT);
                    return;
                }
                Err(RecvTimeoutError::Timeout) => {
                    self.scan(self.options.quiet);
                    let interval = if self.is_settling() { self.options.quiet } else { self.options.poll };
                    next_scan = Instant::now() + interval;
                }
            }
        }
    }

    /// Returns whether a change is still in its quiet period or being loaded.
    fn is_settling(&self) -> bool {
        !self.loads.is_empty() || !self.missing.is_empty() || self.files.values().any(|state| !state.tried)
    }

    /// Subscribes to the events of the directory that the path now leads to.
    fn follow_link(&mut self) {
        if self.options.events
            && let Ok(target) = fs::canonicalize(&self.path)
            && self.events.as_ref().is_none_or(|(watched, _)| *watched != target)
        {
            let watcher = subscribe_to_events(&target, self.commands.clone(), Arc::clone(&self.writers));
            self.events = Some((target, watcher));
        }
    }

    /// Scans the directory and loads each untried file that has been unchanged for `quiet`.
    fn scan(&mut self, quiet: Duration) {
        self.follow_link();
        let _logged = contain("the check of native libraries", || self.look_after_libraries());
        let found = match self.listing.list(&self.path) {
            Ok(found) => found,
            // This is not an empty directory: an unavailable mount must not unregister anything.
            Err(error) => {
                if std::mem::replace(&mut self.readable, false) {
                    error!(path = %self.path.display(), %error, "cannot read the plugin directory; active extensions are unchanged");
                }
                return;
            }
        };
        if !std::mem::replace(&mut self.readable, true) {
            info!(path = %self.path.display(), "the plugin directory is readable again");
        }
        self.collect_results(Instant::now());
        let is_done = |path: &PathBuf| !found.contains_key(path) && !self.loads.contains(path);
        for (path, _) in self.files.extract_if(|path, _| is_done(path)) {
            // It has arrived before the library that needs it, and was rejected as no extension.
            if self.listing.is_sibling(&path) {
                self.registry.forget_digest(&path);
            }
        }
        // Handle existing files first, so that a renamed file takes over before its old name is found
        // missing.
        for (path, stamp) in &found {
            let _logged = contain("the check of a plugin file", || self.scan_file(path, stamp, quiet));
        }
        self.started = true;
        if quiet.is_zero() {
            // The caller expects all loads to have finished.
            self.loads.wait_all().into_iter().for_each(|result| self.handle_result(result));
        }
        // A load in progress may be a missing file under its new name.
        if self.loads.is_empty() {
            self.handle_missing(&found, quiet);
        }
        self.retry_blocked();
    }

    fn look_after_libraries(&mut self) {
        let state = &self.registry.state;
        state.loader.iter().for_each(|loader| loader.opener.compare_dependencies());
        let (failed, registry) = (recovery::failed_constructors(state), Arc::clone(&self.registry));
        if !failed.is_empty() && self.retries.as_ref().is_none_or(JoinHandle::is_finished) {
            let retry = move || failed.iter().for_each(|it| recovery::retry_constructor(&registry.state, it));
            // Without a thread, the next scan tries again.
            self.retries = std::thread::Builder::new().name("weir-retry".to_owned()).spawn(retry).ok();
        }
    }

    /// Marks files that were blocked by another file, a binding or a configuration for retry if the registry
    /// has changed.
    fn retry_blocked(&mut self) {
        let generation = self.registry.generation();
        if std::mem::replace(&mut self.generation, generation) == generation {
            return;
        }
        for path in self.registry.waiting_files() {
            if let Some(state) = self.files.get_mut(&path) {
                state.tried = false;
            }
        }
    }

    fn scan_file(&mut self, path: &Path, stamp: &ArtifactStamp, quiet: Duration) {
        let now = Instant::now();
        let fresh =
            || FileState { stamp: stamp.clone(), since: now, tried: false, retry_at: None, rejections: 0 };
        let before = self.files.get(path).map(|state| &state.stamp);
        if before.map_or(self.started, |before| before != stamp) {
            self.registry.file_rewritten(path);
            if was_written(path, before, stamp) {
                self.registry.file_copied(path);
            }
        }
        let state = self.files.entry(path.to_owned()).or_insert_with(fresh);
        if state.stamp != *stamp {
            *state = FileState { rejections: state.rejections, ..fresh() };
        }
        let quiet = quiet * 2u32.pow(state.rejections.min(MAX_QUIET_DOUBLINGS));
        let is_done = state.tried && state.retry_at.is_none_or(|retry_at| now < retry_at);
        if is_done || now.duration_since(state.since) < quiet {
            return;
        }
        // Serialize loads of one path, so that the last write wins.
        if self.loads.contains(path) {
            return;
        }
        if self.listing.files_of(path).any(|file| self.writers.has(file)) {
            return files::file_is_being_written(&self.registry.state, path);
        }
        (state.tried, state.retry_at) = (true, None);
        match self.loads.spawn(&self.registry, path) {
            Ok(oldest) => {
                oldest.into_iter().for_each(|result| self.handle_result(result));
                self.collect_results(Instant::now() + LOAD_WAIT_TIMEOUT);
            }
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot spawn a thread to load the file; will retry");
                state.tried = false;
            }
        }
    }

    /// Processes the loads that finish before `until`.
    fn collect_results(&mut self, until: Instant) {
        self.loads.wait_until(until).into_iter().for_each(|result| self.handle_result(result));
    }

    fn handle_result(&mut self, (path, outcome): LoadResult) {
        let Some(state) = self.files.get_mut(&path) else { return };
        if outcome == LoadOutcome::Loaded {
            state.rejections = 0;
            return;
        }
        if outcome == LoadOutcome::BeingWritten {
            // Closing the file does not change its stamp.
            state.retry_at = Some(Instant::now() + self.options.quiet);
            return;
        }
        // The registry has logged the reason. If the file is incomplete, writing the rest counts as a change.
        let delay = self.options.retry_delay * 2u32.pow(state.rejections.min(MAX_RETRY_DOUBLINGS));
        state.retry_at = (outcome == LoadOutcome::TransientFailure).then(|| Instant::now() + delay);
        state.rejections += 1;
        debug!(path = %path.display(), state.rejections, ?outcome, "file is pending; it will be retried when it changes");
    }

    fn handle_missing(&mut self, found: &BTreeMap<PathBuf, ArtifactStamp>, quiet: Duration) {
        let now = Instant::now();
        let mut missing = HashMap::new();
        for path in self.registry.known_files() {
            let is_gone = || {
                path.parent() != Some(&self.path)
                    || fs::metadata(&path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
            };
            if found.contains_key(&path) || !is_gone() {
                continue;
            }
            let since = self.missing.get(&path).copied().unwrap_or(now);
            if now.duration_since(since) < quiet {
                missing.insert(path, since);
            } else {
                let _logged = contain("the removal of a plugin file", || self.registry.file_deleted(&path));
            }
        }
        self.missing = missing;
    }
}

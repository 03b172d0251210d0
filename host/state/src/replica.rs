//! This instance's replica of the shared state: the registry and the binding table, kept equal to the newest
//! generation. Both publish their changes through it. All methods block.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{debug, info, warn};
use weir_filter::{Binding, BindingStore, Bindings, Coverage};
use weir_model::{GatewayInstance, timestamp};
use weir_registry::{ExtensionStore, SharedExtensions};
use weir_store::Bucket;
use weir_types::TopicName;

use crate::artifacts;
use crate::disk::Disk;
use crate::error::StateError;
use crate::generations::{Generations, object_name};
use crate::instances::{self, Instances};
use crate::manifest::{ChosenLister, Manifest, REMOVAL_MEMORY, RemovedBinding, is_within};

/// Interval at which a generation is applied again while part of it does not work on this instance.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of extensions that an error names.
const MAX_PROBLEMS: usize = 5;

/// Maximum length of an error in characters. It may quote a stored value.
const MAX_ERROR_CHARS: usize = 4096;

/// What [`SharedState::start`](crate::SharedState::start) connects.
pub struct Options {
    /// The store.
    pub bucket: Bucket,
    /// Directory for this instance's own files. Created if missing.
    pub directory: PathBuf,
    /// The binding table, with its registry.
    pub bindings: Arc<Bindings>,
    /// The bindings that were set through the REST API without shared state. An instance that joins for the first
    /// time adds them, like its uploads, unless the shared state has its own.
    pub unshared_bindings: Vec<Binding>,
    /// The lister that was chosen without shared state. It is added in the same way.
    pub unshared_lister: Option<ChosenLister>,
    /// Receives the lister of each generation that is activated.
    pub activate_lister: Box<dyn Fn(Option<ChosenLister>) + Send + Sync>,
}

pub(crate) struct Replica {
    bucket: Arc<Bucket>,
    pub generations: Generations,
    pub instances: Instances,
    disk: Disk,
    bindings: Arc<Bindings>,
    unshared_lister: Option<ChosenLister>,
    activate_lister: Box<dyn Fn(Option<ChosenLister>) + Send + Sync>,
    /// Held while a generation is applied, which includes loading its extensions. Delivery never takes it.
    applied: Mutex<Applied>,
    removed: ArcSwap<Vec<(Arc<Coverage>, RemovedBinding)>>,
    pub status: watch::Sender<Status>,
}

#[derive(Default)]
struct Applied {
    /// `Some` until this instance has joined.
    unshared_bindings: Option<Vec<Binding>>,
    /// The generation last applied and the registry's counter before that, with the time. The registry also changes
    /// through the plugin directory.
    last: Option<(u64, u64, Instant)>,
    /// The generation on disk.
    saved: Option<u64>,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Status {
    /// `None` if the state has never been loaded.
    pub generation: Option<u64>,
    /// Why the last poll failed.
    pub failure: Option<String>,
    /// What does not work in the applied generation.
    pub problems: Option<String>,
}

impl Replica {
    /// Connects the registry and the binding table, and restores the generation on disk. Does not use the store.
    pub(crate) fn open(options: Options) -> io::Result<Arc<Self>> {
        let Options { bucket, directory, bindings, unshared_bindings, unshared_lister, activate_lister } =
            options;
        let (bucket, disk) = (Arc::new(bucket), Disk::open(directory)?);
        let saved = disk.generation()?.map(Arc::new);
        let unshared_bindings = (!disk.has_joined()?).then_some(unshared_bindings);
        let replica = Arc::new(Self {
            generations: Generations::new(Arc::clone(&bucket)),
            instances: Instances::new(Arc::clone(&bucket), disk.name()?),
            applied: Mutex::new(Applied { unshared_bindings, ..Applied::default() }),
            removed: ArcSwap::default(),
            status: watch::Sender::default(),
            bucket,
            disk,
            bindings,
            unshared_lister,
            activate_lister,
        });
        replica.bindings.share(Arc::<Self>::downgrade(&replica));
        replica.bindings.extensions().share(Arc::<Self>::downgrade(&replica));
        // The registry has restored its own extensions, which are at least as new.
        match saved.as_ref().map(|saved| replica.prepare_bindings(saved)) {
            Some(Ok(activate)) => activate(),
            Some(Err(error)) => warn!(%error, "ignoring the local copy of the shared state"),
            None => {}
        }
        Ok(replica)
    }

    /// Publishes the outcomes of trials, applies the newest generation, and records how that went.
    pub(crate) fn poll(&self) {
        let polled = self.generations.poll().map_err(io::Error::from).and_then(|newest| {
            let outcomes = self.bindings.extensions().trial_outcomes();
            if outcomes.is_empty() {
                return self.apply(newest);
            }
            let published = self.generations.update(|manifest| {
                outcomes.apply(&mut manifest.extensions);
                Ok(())
            });
            self.apply(published.as_ref().map_or(newest, Arc::clone)).and(published.map(drop))
        });
        let failure = polled.err().map(|error| shorten(&error.to_string()));
        self.status.send_if_modified(|status| {
            match (&status.failure, &failure, status.generation) {
                (None, Some(error), None) => {
                    warn!(error, "cannot load the shared state; weir is not ready until it can");
                }
                (None, Some(error), Some(generation)) => {
                    warn!(
                        generation,
                        error, "cannot follow the shared state; the last good generation stays active"
                    );
                }
                (Some(_), None, generation) => info!(generation, "following the shared state again"),
                _ => {}
            }
            // The text of a lasting failure can differ each time.
            std::mem::replace(&mut status.failure, failure).is_some() != status.failure.is_some()
        });
    }

    /// Applies a generation, unless a later one has been applied. Extensions come first, so that the bindings find
    /// them. On an error, nothing has changed.
    fn apply(&self, mut manifest: Arc<Manifest>) -> io::Result<()> {
        let (extensions, mut applied) = (self.bindings.extensions(), self.applied.lock());
        if manifest.generation == 0 && applied.last.is_none() {
            self.ensure_unused()?;
        }
        if let Some(bindings) = &applied.unshared_bindings {
            manifest = self.join(&manifest, bindings)?;
            applied.unshared_bindings = None;
        }
        let (generation, counter) = (manifest.generation, extensions.generation());
        if let Some((last, last_counter, at)) = applied.last {
            let is_retry = self.status.borrow().problems.is_some() && at.elapsed() >= RETRY_INTERVAL;
            if generation < last || (generation == last && counter == last_counter && !is_retry) {
                return Ok(());
            }
        }
        let activate = self.prepare_bindings(&manifest)?;
        let fetch = |sha256: &str, size| Ok(artifacts::get(&self.bucket, sha256, size)?);
        let mut problems = extensions.adopt(generation, &manifest.extensions, &fetch, activate)?;
        applied.last = Some((generation, counter, Instant::now()));
        if applied.saved != Some(generation) {
            debug!(generation, "shared state applied");
            match self.disk.set_generation(&manifest) {
                Ok(()) => applied.saved = Some(generation),
                Err(error) => problems.insert(0, StateError::Disk(error).to_string()),
            }
        }
        if problems.len() > MAX_PROBLEMS {
            let more = problems.split_off(MAX_PROBLEMS).len();
            problems.push(format!("and {more} more"));
        }
        let problems = (!problems.is_empty()).then(|| shorten(&problems.join("; ")));
        if self.status.borrow().problems != problems {
            problems
                .iter()
                .for_each(|error| warn!(generation, error, "part of the shared state does not work here"));
            self.status.send_modify(|status| status.problems = problems);
        }
        Ok(())
    }

    /// Fails if a live instance has applied a generation. An empty store has then lost its bindings, and following
    /// it would deliver unfiltered.
    fn ensure_unused(&self) -> Result<(), StateError> {
        let ahead = self.instances.others(SystemTime::now())?.into_iter().find_map(|other| {
            let generation = other.generation.filter(|generation| *generation > 0)?;
            Some(StateError::Emptied { instance: other.name, generation })
        });
        ahead.map_or(Ok(()), Err)
    }

    /// Validates the bindings of a generation, and returns the function that activates them and its lister.
    fn prepare_bindings(&self, manifest: &Arc<Manifest>) -> Result<impl FnOnce(), StateError> {
        let generation = manifest.generation;
        let corrupt =
            |error| StateError::Corrupt { name: object_name(generation), reason: format!("{error}") };
        let bindings = self.bindings.prepare(&manifest.bindings).map_err(corrupt)?;
        let known = self.removed.load_full();
        let compiled: HashMap<_, _> =
            known.iter().map(|(coverage, known)| ((&known.target, &known.subscription), coverage)).collect();
        let mut removed = Vec::new();
        for binding @ RemovedBinding { target, subscription, .. } in &manifest.removed_bindings {
            let coverage = match compiled.get(&(target, subscription)) {
                Some(coverage) => Arc::clone(coverage),
                None => Arc::new(Coverage::new(target.clone(), subscription.clone()).map_err(corrupt)?),
            };
            removed.push((coverage, binding.clone()));
        }
        Ok(move || {
            // Whoever finds a binding gone must find its removal.
            self.removed.store(Arc::new(removed));
            self.bindings.replace(bindings);
            (self.activate_lister)(manifest.lister.clone());
            self.generations.set_applied(Arc::clone(manifest));
            self.status.send_if_modified(|status| status.generation.replace(generation) != Some(generation));
        })
    }

    /// Adds the uploads, configurations and bindings that this instance had without shared state, so that they are
    /// not lost. Where the shared state has its own, that wins.
    fn join(&self, newest: &Manifest, bindings: &[Binding]) -> io::Result<Arc<Manifest>> {
        let extensions = self.bindings.extensions();
        let own = extensions.shared_extensions().missing_from(&newest.extensions);
        for sha256 in own.artifacts().collect::<HashSet<_>>() {
            // The generation reports an artifact that is missing.
            extensions
                .artifact(sha256)
                .map_or(Ok(()), |bytes| artifacts::put(&self.bucket, sha256, &bytes))?;
        }
        let joined = self.generations.update(|manifest| {
            manifest.extensions.extend(own.missing_from(&manifest.extensions));
            let taken: HashSet<_> = manifest.bindings.iter().map(|b| (&b.target, &b.subscription)).collect();
            let added =
                bindings.iter().filter(|binding| !taken.contains(&(&binding.target, &binding.subscription)));
            let added: Vec<Binding> = added.cloned().collect();
            manifest.bindings.extend(added);
            manifest.lister = manifest.lister.take().or_else(|| self.unshared_lister.clone());
            Ok(())
        })?;
        self.disk.set_joined().map_err(StateError::Disk)?;
        Ok(joined)
    }

    /// Stores a change as the next generation, and applies that.
    pub(crate) fn publish(&self, mut change: impl FnMut(&mut Manifest)) -> io::Result<()> {
        let stored = self.generations.update(|manifest| {
            change(manifest);
            Ok(())
        })?;
        self.apply(stored).map_err(|error| {
            io::Error::other(format!(
                "the change was stored, but is not active on this instance yet: {error}"
            ))
        })
    }

    /// Deletes what nobody needs any more. Nothing is deleted while the newest generation is unreadable.
    pub(crate) fn clean_up(&self, now: SystemTime) -> Result<(), StateError> {
        let newest = self.generations.newest()?;
        artifacts::clean_up(&self.bucket, &newest.extensions, self.bindings.extensions(), now)?;
        self.generations.prune(newest.generation, now)?;
        artifacts::delete_old(&self.bucket, instances::FOLDER, now, |_| false)?;
        artifacts::delete_old(&self.bucket, Bucket::TEMPORARY, now, |_| false)
    }

    pub(crate) fn was_bound(&self, topic: &TopicName, subscription: &str, now: SystemTime) -> bool {
        self.removed.load().iter().any(|(coverage, removed)| {
            is_within(REMOVAL_MEMORY, removed.at, now) && coverage.covers(topic, subscription)
        })
    }

    pub(crate) fn instance(&self) -> GatewayInstance {
        let Status { generation, failure, problems } = self.status.borrow().clone();
        GatewayInstance {
            name: self.instances.name.clone(),
            generation,
            last_error: failure.or(problems),
            reported_at: timestamp(SystemTime::now()),
            ..GatewayInstance::default()
        }
    }
}

fn shorten(error: &str) -> String {
    error.chars().take(MAX_ERROR_CHARS).collect()
}

impl ExtensionStore for Replica {
    fn refresh(&self) -> io::Result<()> {
        self.apply(self.generations.newest()?)
    }

    fn put_artifact(&self, sha256: &str, bytes: &[u8]) -> io::Result<()> {
        Ok(artifacts::put(&self.bucket, sha256, bytes)?)
    }

    fn update(&self, change: &dyn Fn(&mut SharedExtensions) -> io::Result<()>) -> io::Result<u64> {
        Ok(self.generations.update(|manifest| change(&mut manifest.extensions))?.generation)
    }
}

impl BindingStore for Replica {
    fn refresh(&self) -> io::Result<()> {
        ExtensionStore::refresh(self)
    }

    fn update(&self, change: &mut dyn FnMut(&mut Vec<Binding>)) -> io::Result<()> {
        self.publish(|manifest| manifest.change_bindings(SystemTime::now(), &mut *change))
    }

    fn record_sent(&self, version: &str) {
        self.instances.record_sent(version);
    }

    fn is_sent_elsewhere(&self, version: &str) -> bool {
        self.instances.is_sent_elsewhere(version)
    }
}

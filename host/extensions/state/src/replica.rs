//! This instance's replica of the shared state: the registry and the binding table, kept equal to the newest
//! generation. All methods block.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{debug, warn};
use weir_bucket::Bucket;
use weir_commit::{Choices, Committer, FollowError, Generation};
use weir_filter::control::Control;
use weir_filter::{Binding, BindingError, Coverage};
use weir_model::{GatewayInstance, timestamp};
use weir_registry::{ClassChanges, GroupCode, Inventory, Patience, Registry, Rest, retry};
use weir_tasks::{Problem, contain};
use weir_types::{Key, TopicName};

use crate::adoption::Directories;
use crate::artifacts;
use crate::assessment::Assessor;
use crate::contents::{Contents, REMOVAL_MEMORY, RemovedBinding, is_within};
use crate::disk::Disk;
use crate::error::StateError;
use crate::flags::{self, Flag};
use crate::generations::{Generations, object_name};
use crate::instances::Instances;
use crate::listings::ListingRules;
use crate::notices::{self, Notices};
use crate::outbox::Outbox;
use crate::peers::{Details, LEVEL, Peer, TOO_OLD, ensure_not_behind};
use crate::setup::{Setup, plugin_file};
use crate::status::{Startup, Status};

/// Interval at which a generation is applied again while part of it does not work on this instance.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of extensions that an error names.
const MAX_PROBLEMS: usize = 5;

/// Maximum number of classes in a report.
const MAX_REPORTED_CLASSES: usize = 1000;

/// Maximum length of an error in characters. It may quote a stored value.
const MAX_ERROR_CHARS: usize = 4096;

/// What [`SharedState::start`](crate::SharedState::start) connects.
pub struct Options {
    /// The store.
    pub bucket: Bucket,
    /// `gateway.state-max-outage`.
    pub max_outage: Option<Duration>,
    /// The parts of the configuration file that all instances should have in common: descriptions and values.
    pub configured: BTreeMap<String, String>,
    /// The build of weir, and the settings that affect loading and that the registry cannot show: descriptions and values. `None` if
    /// one is unknown.
    pub deployed: Option<BTreeMap<String, String>>,
    /// This instance's own files, which are created if they are missing.
    pub directories: Directories,
    /// The host's state.
    pub committer: Arc<Committer>,
    /// What was chosen without shared state. An instance that joins for the first time adds that, like its uploads, unless
    /// the shared state has its own.
    pub unshared: Choices,
}

pub(crate) struct Replica {
    pub bucket: Arc<Bucket>,
    pub outbox: Outbox,
    pub gaps: Flag,
    exemptions: Flag,
    max_outage: Option<Duration>,
    configured: BTreeMap<String, String>,
    pub deployed: Option<BTreeMap<String, String>>,
    pub inventory: Mutex<Inventory>,
    /// The generation with which this instance has first compared itself with the others.
    pub first_generation: OnceLock<u64>,
    pub generations: Generations,
    pub instances: Instances,
    pub notices: Notices,
    pub disk: Disk,
    pub committer: Arc<Committer>,
    /// Held while a generation is committed or applied, which includes loading its extensions. Delivery never takes it.
    pub applied: Mutex<Applied>,
    removed: ArcSwap<Vec<(Arc<Coverage>, RemovedBinding)>>,
    pub status: watch::Sender<Status>,
    /// Held across calls into extensions. Delivery and changes never take it.
    pub assessor: Mutex<Assessor>,
    pub failing_bindings: Problem,
}

#[derive(Default)]
pub(crate) struct Applied {
    /// The last generation with a commit of this instance. An earlier one would take that back.
    pub written: u64,
    /// `Some` until this instance has joined.
    unshared: Option<Choices>,
    /// `Some` until the store has what this instance has kept in files.
    unadopted: Option<Directories>,
    /// The generation last applied and the registry's counter before that, with the time. The registry also changes
    /// through the plugin directory.
    last: Option<(u64, u64, Instant)>,
    /// The generation on disk.
    saved: Option<u64>,
}

impl Replica {
    /// Connects the registry and the binding table, and restores the generation on disk. Does not use the store.
    pub(crate) fn open(options: Options) -> io::Result<Arc<Self>> {
        let Options { committer, max_outage, configured, deployed, .. } = options;
        let bucket = Arc::new(options.bucket);
        options.directories.forget_abandoned_state()?;
        let disk = Disk::open(options.directories.state.clone())?;
        committer.bindings().extensions().finish_commit(|rest| disk.finish(rest))?;
        let saved = disk.generation()?.map(Arc::new);
        let gaps = Flag::open(disk.bucket(), flags::GAPS)?;
        let exemptions = Flag::open(disk.bucket(), flags::EXEMPTIONS)?;
        let unshared = (!disk.has_joined()?).then_some(options.unshared);
        // The store knows nothing of what an instance filtered before it joined.
        let has_filtered_alone = match &unshared {
            Some(choices) => !choices.bindings.is_empty() || disk.has_records()?,
            None => false,
        };
        if has_filtered_alone || saved.as_ref().is_some_and(|saved| saved.has_gaps) {
            gaps.note()?;
        }
        let name = disk.name()?;
        let replica = Arc::new(Self {
            generations: Generations::new(Arc::clone(&bucket), true),
            outbox: Outbox::open(disk.bucket())?,
            notices: Notices::new(Arc::clone(&bucket), &name),
            instances: Instances::new(Arc::clone(&bucket), name),
            applied: Mutex::new(Applied {
                unshared,
                unadopted: Some(options.directories),
                ..Applied::default()
            }),
            removed: ArcSwap::default(),
            status: watch::Sender::default(),
            assessor: Mutex::default(),
            failing_bindings: Problem::default(),
            bucket,
            disk,
            gaps,
            exemptions,
            max_outage,
            configured,
            deployed,
            inventory: Mutex::default(),
            first_generation: OnceLock::new(),
            committer,
        });
        replica.committer.share(Arc::<Self>::downgrade(&replica));
        replica.committer.bindings().share(Arc::<Self>::downgrade(&replica));
        if let Some(saved) = saved.filter(|saved| !saved.awaits_init())
            && let Err(error) = contain("the restoration of the local copy", || replica.restore(&saved))
                .unwrap_or_else(|panic| Err(StateError::Panicked(panic.to_string())))
        {
            warn!(%error, "ignoring the local copy of the shared state");
        }
        replica.committer.restored();
        Ok(replica)
    }

    pub(crate) fn extensions(&self) -> &Arc<Registry> {
        self.committer.bindings().extensions()
    }

    /// Applies the newest generation.
    pub(crate) fn refresh(&self) -> io::Result<()> {
        self.apply(self.generations.newest()?)
    }

    /// Activates the generation from the disk, which an operator can export if the store is lost. No client is served with it,
    /// because changes do not wait for an instance that has shut down. The registry has restored its own extensions.
    fn restore(&self, saved: &Arc<Contents>) -> Result<(), StateError> {
        if let Err(FollowError::Malformed(error)) = self.follow(saved, ClassChanges::default(), true) {
            return Err(malformed(saved, &error));
        }
        self.status.send_modify(|status| {
            status.generation = Some(saved.generation);
            status.details.generation_id = saved.id_of(saved.generation);
        });
        Ok(())
    }

    /// Applies the newest generation, publishes the outcomes of trials, and records how that went. Returns false if that
    /// has panicked.
    pub(crate) fn poll(&self) -> bool {
        self.status.send_if_modified(|status| {
            status.poll_began = Some(Instant::now());
            false
        });
        let deadline = self.max_outage.and_then(|limit| self.renew_lease(limit));
        let polled = contain("the loading of a generation", || {
            self.apply(self.generations.poll()?)?;
            self.share_exemptions()?;
            self.publish_outcomes()
        });
        let has_returned = polled.is_ok();
        let polled = polled.unwrap_or_else(|panic| Err(StateError::Panicked(panic.to_string()).into()));
        let failure = polled.err().map(|error| shorten(&error.to_string()));
        self.status.send_if_modified(|status| status.set_polled(failure, deadline));
        self.check_startup();
        has_returned
    }

    /// Lets instances that start later know that a role was exempt, or learns that from the store.
    fn share_exemptions(&self) -> Result<(), StateError> {
        let bindings = self.committer.bindings();
        if bindings.had_exemptions() {
            self.exemptions.note().map_err(StateError::Disk)?;
        }
        if self.generations.applied().awaits_init() || !(bindings.had_exemptions() || bindings.has_required())
        {
            return Ok(());
        }
        match self.exemptions.share(&self.bucket) {
            // An instance that can only read the store still follows it.
            Err(error) if self.exemptions.exist() => debug!(%error, "cannot store that a role was exempt"),
            shared => shared.map_err(StateError::store("read", "flags"))?,
        }
        if self.exemptions.exist() {
            bindings.note_exemptions();
        }
        Ok(())
    }

    /// Reads the reports of the other instances, and draws the conclusions for this one.
    pub(crate) fn survey(&self) -> io::Result<Vec<Peer>> {
        let peers = self.instances.others(SystemTime::now())?;
        self.status.send_if_modified(|status| status.compare(&peers));
        let too_old = peers.iter().find(|peer| peer.is_live() && peer.is_too_old());
        self.instances.too_old.set(too_old.map(|peer| format!("instance {}: {TOO_OLD}", peer.instance.name)));
        if peers.iter().any(|peer| peer.details.is_none()) {
            self.gaps.note().map_err(StateError::Disk)?;
        }
        match self.gaps.share(&self.bucket) {
            // An instance that can only read the store still follows it.
            Err(error) if self.gaps.exist() => debug!(%error, "cannot store that the records have gaps"),
            shared => shared.map_err(StateError::store("read", "flags"))?,
        }
        Ok(peers)
    }

    /// Takes a new name if another instance reports under this one's, and returns whether it has.
    pub(crate) fn avoid_namesake(&self) -> Result<bool, StateError> {
        let former = self.instances.name();
        let choose = || self.disk.choose_name().map_err(StateError::Disk);
        let Some(name) = self.instances.avoid_namesake(choose)? else { return Ok(false) };
        warn!(
            former,
            name, "another instance has a copy of this one's storage.data, so this one has taken a new name"
        );
        self.notices.rename(&name);
        Ok(true)
    }

    pub(crate) fn report(&self) -> Result<(), StateError> {
        let written = self.instances.report(|| {
            let mut status = self.status.borrow().clone();
            // A report that arrives has not failed.
            status.report_failure = None;
            let instance = self.describe(&status);
            let details = Details {
                level: LEVEL,
                pauses_after: self.max_outage,
                bindings: status.bindings,
                assessed_generation: status.assessed_generation,
                deployment: status.deployment,
                listing_rules: status.listing_rules.map(ListingRules::for_report),
                is_busy: status.is_busy,
                is_held_back: matches!(status.startup, Startup::Blocked(_)),
                ..status.details
            };
            (instance, details)
        });
        let failure = written.as_ref().err().map(|error| {
            shorten(&format!(
                "this instance cannot report itself, so changes on others do not wait for it: {error}"
            ))
        });
        // This is not worth another report.
        self.status.send_if_modified(|status| {
            status.report_failure = failure;
            false
        });
        written
    }

    /// Applies a generation, unless a later one has been applied. On an error, nothing has changed.
    pub(crate) fn apply(&self, contents: Arc<Contents>) -> io::Result<()> {
        self.apply_locked(&mut self.applied.lock(), contents)
    }

    pub(crate) fn apply_locked(&self, applied: &mut Applied, mut contents: Arc<Contents>) -> io::Result<()> {
        let extensions = self.extensions();
        if applied.last.is_none() {
            // The order matters. A change after the report waits for this instance, and a peer can be ahead of the
            // generation that is read last only if the store has lost its own.
            if let Err(error) = self.report() {
                debug!(%error, "cannot announce this instance");
            }
            let peers = self.survey()?;
            contents = self.generations.newest()?;
            ensure_not_behind(&peers, &contents)?;
        }
        if contents.has_gaps {
            self.gaps.note().map_err(StateError::Disk)?;
        }
        if let Some(directories) = &applied.unadopted {
            directories.adopt(&self.bucket)?;
            applied.unadopted = None;
        }
        if let Some(choices) = &applied.unshared {
            contents = self.join(&contents, choices)?;
            applied.unshared = None;
        }
        let generation = contents.generation;
        let counter = extensions.generation();
        if let Some((last, last_counter, at)) = applied.last {
            let is_retry = self.status.borrow().problems.is_some() && at.elapsed() >= RETRY_INTERVAL;
            if generation < last.max(applied.written)
                || (generation == last && counter == last_counter && !is_retry)
            {
                return Ok(());
            }
        }

        let fetch = |sha256: &str, size| Ok(artifacts::get(&self.bucket, sha256, size)?);
        let fetch_table = |id: &str, size| Ok(crate::tables::get(&self.bucket, id, size)?);
        // A starting instance would take the place of one on which the groups work.
        let groups = if applied.last.is_some() { GroupCode::Later } else { GroupCode::Now };
        let (mut problems, unusable_classes, lacking_tables) =
            retry(Patience::Endless, || -> io::Result<_> {
                let (mut classes, unusable) = extensions.adopt(&contents.extensions, &fetch, groups)?;
                let (mut problems, keys): (Vec<_>, Vec<_>) = unusable.into_iter().unzip();
                if let Some(first) = problems.first_mut() {
                    first.push_str("; correct that on this instance, or upload the version again");
                }
                let lacking = extensions.adopt_tables(&contents.tables, &fetch_table, &mut classes)?;
                problems.extend(lacking.iter().map(|(name, reason)| format!("the table {name}: {reason}")));
                match self.follow(&contents, classes, applied.saved == Some(generation)) {
                    Ok(()) => applied.saved = Some(generation),
                    Err(FollowError::Outdated) => return Ok(None),
                    Err(FollowError::Malformed(error)) => return Err(malformed(&contents, &error).into()),
                    Err(FollowError::Unsaved(error)) => {
                        problems.insert(0, StateError::Disk(error).to_string());
                    }
                }
                let unusable = keys.into_iter().filter(Key::is_installed).map(|key| key.class).collect();
                Ok(Some((problems, unusable, lacking.into_iter().map(|(name, _)| name).collect())))
            })?;
        debug!(generation, "shared state applied");
        applied.last = Some((generation, counter, Instant::now()));
        if problems.len() > MAX_PROBLEMS {
            let more = problems.split_off(MAX_PROBLEMS).len();
            problems.push(format!("and {more} more"));
        }
        let problems = (!problems.is_empty()).then(|| shorten(&problems.join("; ")));
        if self.status.borrow().problems != problems {
            problems
                .iter()
                .for_each(|error| warn!(generation, error, "part of the shared state does not work here"));
        }
        let details = Details {
            generation_id: contents.id_of(generation),
            setup: Some(self.setup()),
            unusable_classes,
            lacking_tables,
            classes: Some(extensions.loaded_classes().into_iter().take(MAX_REPORTED_CLASSES).collect()),
            ..Details::default()
        };
        self.status.send_if_modified(|status| {
            let before = status.clone();
            status.generation = Some(generation);
            status.details = details;
            status.problems = problems;
            *status != before
        });
        Ok(())
    }

    fn setup(&self) -> Setup {
        let files = self.extensions().local_versions().into_iter();
        let files = files.map(|(class, sha256)| (plugin_file(&class), sha256));
        Setup::new(files.chain(self.configured.clone()).collect())
    }

    /// Activates a generation, and saves it unless the disk has it.
    fn follow(
        &self,
        contents: &Arc<Contents>,
        classes: ClassChanges,
        is_saved: bool,
    ) -> Result<(), FollowError> {
        let known = self.removed.load_full();
        let compiled: HashMap<_, _> =
            known.iter().map(|(coverage, known)| ((&known.target, &known.subscription), coverage)).collect();
        let mut removed = Vec::new();
        for binding @ RemovedBinding { target, subscription, .. } in &contents.removed_bindings {
            let coverage = match compiled.get(&(target, subscription)) {
                Some(coverage) => Arc::clone(coverage),
                None => Arc::new(
                    Coverage::new(target.clone(), subscription.clone()).map_err(FollowError::Malformed)?,
                ),
            };
            removed.push((coverage, binding.clone()));
        }
        // Store the removals first, so that a reader never sees a missing binding without its removal.
        self.removed.store(Arc::new(removed));
        let write = || if is_saved { Ok(()) } else { self.disk.set_generation(contents) };
        let copy = Rest { describe: &|| Disk::describe(contents), write: &write, is_decided: true };
        let (bindings, controls) = (&contents.bindings, &contents.controls);
        let lister = contents.lister.as_ref();
        self.committer.bindings().acknowledgements().begin_period(Some(contents.generation));
        let followed = self.committer.follow(Generation { classes, bindings, controls, lister, copy });
        if matches!(followed, Ok(()) | Err(FollowError::Unsaved(_))) {
            self.generations.set_applied(Arc::clone(contents));
        }
        followed
    }

    /// Adds the uploads, configurations, tables and bindings that this instance had without shared state, so that they are
    /// not lost. Where the shared state has its own, that wins.
    fn join(
        &self,
        newest: &Contents,
        Choices { bindings, lister, controls }: &Choices,
    ) -> io::Result<Arc<Contents>> {
        let extensions = self.extensions();
        let own = extensions.shared_extensions().missing_from(&newest.extensions);
        for sha256 in own.artifacts().collect::<HashSet<_>>() {
            // The generation reports an artifact that is missing.
            extensions
                .artifact(sha256)
                .map_or(Ok(()), |bytes| artifacts::put(&self.bucket, sha256, &bytes))?;
        }
        let own_tables = extensions.shared_tables().missing_from(&newest.tables);
        self.store_contents(own_tables.contents())?;
        let joined = self.generations.update(|contents| {
            contents.tables.extend(own_tables.missing_from(&contents.tables));
            contents.extensions.extend(own.missing_from(&contents.extensions));
            let taken: HashSet<_> = contents.bindings.iter().map(Binding::id).collect();
            contents
                .bindings
                .extend(bindings.iter().filter(|binding| !taken.contains(&binding.id())).cloned());
            // Its recoveries are those of its own broker.
            for Control { subscriber, pause, .. } in controls {
                if let Some(pause) = pause
                    && contents.controls.iter().all(|it| it.subscriber != *subscriber)
                {
                    let pause = Some(pause.clone());
                    contents.controls.push(Control { subscriber: subscriber.clone(), pause, recovery: None });
                }
            }
            contents.lister = contents.lister.take().or_else(|| lister.clone());
            Ok(())
        })?;
        self.disk.set_joined().map_err(StateError::Disk)?;
        Ok(joined)
    }

    /// Deletes what nobody needs any more. Nothing is deleted while the newest generation is unreadable.
    pub(crate) fn clean_up(&self, now: SystemTime) -> Result<(), StateError> {
        let newest = self.generations.newest()?;
        artifacts::clean_up(&self.bucket, &newest.extensions, self.extensions(), now)?;
        self.clean_up_tables(&newest.tables, now)?;
        self.generations.prune(newest.generation, now)?;
        self.instances.prune(now)?;
        artifacts::delete_old(&self.bucket, notices::FOLDER, now, |_| false)?;
        artifacts::delete_old(&self.bucket, Bucket::TEMPORARY, now, |_| false)
    }

    pub(crate) fn was_bound(&self, topic: &TopicName, subscription: &str, now: SystemTime) -> bool {
        self.removed.load().iter().any(|(coverage, removed)| {
            is_within(REMOVAL_MEMORY, removed.at, now) && coverage.covers(topic, subscription)
        })
    }

    pub(crate) fn instance(&self) -> GatewayInstance {
        self.describe(&self.status.borrow())
    }

    fn describe(&self, status: &Status) -> GatewayInstance {
        GatewayInstance {
            name: self.instances.name(),
            generation: status.generation,
            last_error: status.last_error(),
            reported_at: timestamp(SystemTime::now()),
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            ..GatewayInstance::default()
        }
    }
}

pub(crate) fn shorten(error: &str) -> String {
    error.chars().take(MAX_ERROR_CHARS).collect()
}

fn malformed(contents: &Contents, error: &BindingError) -> StateError {
    StateError::Corrupt { name: object_name(contents.generation), reason: error.to_string() }
}

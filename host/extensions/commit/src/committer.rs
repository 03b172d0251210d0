//! The committer, through which every requested change goes. All methods block.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{FairMutex, FairMutexGuard, Mutex};
use serde::Deserialize as _;
use serde_json::json;
use tracing::{error, warn};
use weir_filter::control::Control;
use weir_filter::{Binding, BindingError, Bindings, Origin};
use weir_listing::Listing;
use weir_model::recording::{Evidence, Recorder};
use weir_registry::{ClassChanges, Outline, Patience, Rest, Transaction, Use as _, digest_of, retry};

use crate::{Choices, ChosenLister, CommitId, HISTORY, Outcome, Proposal, Row, SharedStore, Storage, stored};

/// The classes, the bindings and the lister of one host.
pub struct Committer {
    bindings: Arc<Bindings>,
    listing: Arc<Listing>,
    /// Without it, bindings and the lister last until the host is dropped.
    storage: Option<Box<dyn Storage>>,
    /// The commits without shared state, newest first.
    recent: Mutex<Vec<CommitId>>,
    shared: OnceLock<Weak<dyn SharedStore>>,
    /// Held while a request is stored. Reloads and automatic changes do not take it, so they never wait for the store.
    turn: FairMutex<()>,
}

/// A commit that has taken effect on this instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    /// With shared state, the generation that it has written. If it has changed nothing there, the one that it has found.
    pub generation: Option<u64>,
}

/// A generation of the shared state, with its versions loaded.
pub struct Generation<'a> {
    /// How its classes differ from this instance's.
    pub classes: ClassChanges,
    /// All shared bindings.
    pub bindings: &'a [Binding],
    /// All pauses and recoveries.
    pub controls: &'a [Control],
    /// `None` is the configured one.
    pub lister: Option<&'a ChosenLister>,
    /// Saves it in the data directory.
    pub copy: Rest<'a>,
}

/// Why a generation was not followed completely.
#[derive(Debug)]
pub enum FollowError {
    /// A class has changed since the versions were loaded. Nothing was done.
    Outdated,
    /// A binding is malformed. Nothing was done.
    Malformed(BindingError),
    /// It is active, but the data directory has an earlier one.
    Unsaved(io::Error),
}

impl Committer {
    /// Completes a commit that a crash has interrupted, and activates the stored choices and the bindings `from_file`.
    ///
    /// Call it before the plugin directory is scanned, so that a new file is checked against the uses of its class. The
    /// bindings are therefore not checked against the classes yet.
    pub fn open(
        bindings: Arc<Bindings>,
        listing: Arc<Listing>,
        storage: Option<Box<dyn Storage>>,
        from_file: &[Binding],
    ) -> io::Result<Arc<Self>> {
        let mut recent = Vec::new();
        if let Some(storage) = &storage {
            bindings.extensions().finish_commit(|rest| match rest.get("rows") {
                Some(rows) => storage.write(&Vec::<Row>::deserialize(rows)?).map(|()| true),
                None => Ok(false),
            })?;
            recent = stored::recent_commits(&**storage)?;
            if stored::had_exemptions(&**storage)? {
                bindings.note_exemptions();
            }
        }
        let this = Arc::new(Self {
            bindings,
            listing,
            storage,
            recent: Mutex::new(recent),
            shared: OnceLock::new(),
            turn: FairMutex::default(),
        });
        let Choices { bindings: stored, lister, controls } = this.stored()?;
        this.bindings.replace_controls(controls);
        let results = this.bindings.restore(from_file.iter().chain(&stored).cloned());
        for (binding, result) in stored.iter().zip(&results[from_file.len()..]) {
            let key = stored::key(&binding.id());
            match result {
                Ok(()) => {}
                Err(BindingError::DefinedInFile { .. }) => {
                    warn!(key, "a stored binding is inactive while the configuration file overrides it");
                }
                Err(error) => error!(key, %error, "failed to restore binding"),
            }
        }
        this.listing.choose(lister.map(|chosen| (chosen.class, chosen.config)));
        Ok(this)
    }

    /// Returns a committer for these bindings and their registry, with the default lister and no storage of its own.
    pub fn in_memory(bindings: Arc<Bindings>) -> Arc<Self> {
        let listing =
            Listing::new(Arc::clone(bindings.extensions()), Arc::default(), weir_listing::Config::default());
        Arc::new(Self {
            bindings,
            listing: Arc::new(listing),
            storage: None,
            recent: Mutex::default(),
            shared: OnceLock::new(),
            turn: FairMutex::default(),
        })
    }

    /// Declares that the bindings are those with which the host last ran. From then on, a trial records the chains in which
    /// its fallback may run.
    pub fn restored(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        let known = self.storage.as_deref().map_or(Ok(None), stored::file_digest);
        let has_new_settings =
            !known.is_ok_and(|known| known.is_none_or(|known| known == self.file_digest()));
        self.bindings.extensions().set_outliner(has_new_settings, move |class, revisions| {
            let Some(this) = weak.upgrade() else { return Outline::default() };
            let lister =
                this.listing.choice().steps(revisions).into_iter().filter(|step| step.class == *class);
            Outline {
                lister: lister.map(|step| (step.class, step.revision)).collect(),
                ..this.bindings.outline(class, revisions)
            }
        });
        self.remember_file();
    }

    fn file_digest(&self) -> String {
        let bindings =
            Vec::from_iter(self.bindings.list().into_iter().filter(|binding| binding.origin == Origin::File));
        let classes = self
            .bindings
            .extensions()
            .list()
            .into_iter()
            .filter(|info| info.key.is_installed() && info.config_set_by.as_deref() == Some("file"));
        digest_of(json!([bindings, Vec::from_iter(classes.map(|info| info.config))]).to_string().as_bytes())
    }

    fn remember_file(&self) {
        let mut rows = vec![stored::file_digest_row(&self.file_digest())];
        rows.extend(self.bindings.had_exemptions().then(stored::exemptions_row));
        if let Err(error) = self.write(&rows) {
            warn!(%error, "cannot store the digest of the configuration file's bindings");
        }
    }

    /// Returns the active bindings, with their registry.
    pub fn bindings(&self) -> &Arc<Bindings> {
        &self.bindings
    }

    /// Returns the choices in this instance's own storage.
    pub fn stored(&self) -> io::Result<Choices> {
        self.storage.as_deref().map_or_else(|| Ok(Choices::default()), stored::choices)
    }

    /// Stores all further commits in `store`. A second store is ignored.
    pub fn share(&self, store: Weak<dyn SharedStore>) {
        self.shared.get_or_init(|| store);
        self.bindings.extensions().share();
    }

    fn shared(&self) -> io::Result<Option<Arc<dyn SharedStore>>> {
        let upgrade =
            |store: &Weak<_>| store.upgrade().ok_or_else(|| io::Error::other("weir is shutting down"));
        self.shared.get().map(upgrade).transpose()
    }

    /// Returns a copy of the state that this instance has now.
    pub fn propose(&self) -> Proposal {
        Proposal::new(&self.bindings, &self.listing)
    }

    /// Fails with [`UpgradeUnfinished`](crate::UpgradeUnfinished) if the commit of a proposal would.
    pub fn check(&self, proposal: &Proposal) -> io::Result<()> {
        self.shared()?.filter(|_| proposal.is_shared()).map_or(Ok(()), |store| store.check(proposal))
    }

    /// Lets `plan` change the newest state, and commits the result. Starts again if someone else commits first. The
    /// inner error is that of `plan`.
    pub fn commit<T, R: Recorder, E>(
        &self,
        mut plan: impl FnMut(&mut Proposal) -> Result<(T, R), E>,
    ) -> io::Result<Result<(T, Committed), E>> {
        // The first plan can be slow, because it compiles. A later one has the turn, so that only other instances can overtake it.
        let mut is_repeated = false;
        retry(Patience::Limited, || {
            let turn = if is_repeated { Some(self.turn.lock()) } else { None };
            is_repeated = true;
            if let Some(store) = self.shared()? {
                store.refresh()?;
            }
            let mut proposal = self.propose();
            let (value, recorder) = match plan(&mut proposal) {
                Ok(planned) => planned,
                Err(error) => return Ok(Some(Err(error))),
            };
            let committed =
                self.commit_in_turn(turn.unwrap_or_else(|| self.turn.lock()), proposal, &recorder)?;
            Ok(committed.map(|committed| Ok((value, committed))))
        })
    }

    /// Stores and activates a proposal. Returns false, and does nothing, if the state has changed since it was made.
    /// Batches in flight finish with the previous state.
    pub fn try_commit(&self, proposal: Proposal, recorder: &dyn Recorder) -> io::Result<bool> {
        Ok(self.commit_in_turn(self.turn.lock(), proposal, recorder)?.is_some())
    }

    fn commit_in_turn(
        &self,
        turn: FairMutexGuard<'_, ()>,
        proposal: Proposal,
        recorder: &dyn Recorder,
    ) -> io::Result<Option<Committed>> {
        let stored = self.store(proposal, recorder);
        drop(turn);
        recorder.finish(matches!(stored, Ok(Some(_))));
        stored
    }

    fn store(&self, proposal: Proposal, recorder: &dyn Recorder) -> io::Result<Option<Committed>> {
        let shared = self.shared()?;
        if let Some(store) = shared.as_ref().filter(|_| proposal.is_shared()) {
            let rows = stored::rows(&proposal, true);
            let Some(generation) = store.store(proposal, recorder)? else { return Ok(None) };
            if !rows.is_empty()
                && let Err(error) = self.write(&rows)
            {
                warn!(%error, "cannot store a local copy of the shared bindings");
            }
            return Ok(Some(Committed { generation: Some(generation) }));
        }
        let is_done = if proposal.is_empty() {
            proposal.is_current()
        } else if proposal.changes_one_class() {
            proposal.classes.try_commit(recorder)?
        } else {
            self.store_locally(proposal, recorder)?
        };
        Ok(is_done.then(|| Committed { generation: shared.map(|store| store.generation()) }))
    }

    /// Like [`try_commit`](Self::try_commit), for what the configuration file sets. Nothing is stored or shared. The caller
    /// [finishes](Recorder::finish) the records.
    pub fn try_reload(&self, mut proposal: Proposal, recorder: &dyn Recorder) -> bool {
        let Some(transaction) = self.begin(&mut proposal) else { return false };
        if let Err(error) = recorder.announce(Evidence::Certain) {
            error!(%error, "the reload may get no audit record");
        }
        self.activate(transaction, proposal.bindings(), proposal.lister.as_ref());
        self.remember_file();
        true
    }

    /// Activates a generation of the shared state. The bindings of the configuration file stay.
    pub fn follow(&self, generation: Generation<'_>) -> Result<(), FollowError> {
        let mut transaction =
            self.bindings.extensions().begin(generation.classes).ok_or(FollowError::Outdated)?;
        let bindings = self.bindings.draft(None);
        bindings.replace(generation.bindings).map_err(FollowError::Malformed)?;
        bindings.replace_controls(generation.controls.iter().cloned());
        let saved = transaction.persist(Some(&generation.copy));
        self.activate(transaction, &bindings, generation.lister);
        saved.map_err(FollowError::Unsaved)
    }

    /// Returns what has become of an attempt that a [`Recorder`] was told of, also before a restart or on another instance.
    pub fn outcome(&self, id: CommitId) -> io::Result<Outcome> {
        if let Some(store) = self.shared()? {
            return store.outcome(id);
        }
        let recent = self.recent.lock();
        let stored = recent.iter().find(|commit| commit.number == id.number);
        Ok(id.outcome(recent.first().map_or(0, |commit| commit.number), stored.map(|commit| commit.nonce)))
    }

    fn store_locally(&self, mut proposal: Proposal, recorder: &dyn Recorder) -> io::Result<bool> {
        let mut rows = stored::rows(&proposal, false);
        let Some(mut transaction) = self.begin(&mut proposal) else { return Ok(false) };
        let mut recent = self.recent.lock().clone();
        let id =
            CommitId { number: recent.first().map_or(1, |last| last.number + 1), nonce: getrandom::u64()? };
        recent.insert(0, id);
        recent.truncate(HISTORY);
        rows.push(stored::recent_commits_row(&recent));
        recorder.announce(id.into())?;
        transaction.persist(Some(&Rest {
            describe: &|| json!({ "rows": rows }),
            write: &|| self.write(&rows),
            is_decided: false,
        }))?;
        *self.recent.lock() = recent;
        self.activate(transaction, proposal.bindings(), proposal.lister.as_ref());
        Ok(true)
    }

    fn write(&self, rows: &[Row]) -> io::Result<()> {
        self.storage.as_ref().map_or(Ok(()), |storage| storage.write(rows))
    }

    /// The registry's lock also orders the changes of the bindings and the lister.
    fn begin(&self, proposal: &mut Proposal) -> Option<Transaction<'_>> {
        self.bindings.extensions().begin(proposal.classes.take_changes()).filter(|_| proposal.is_current())
    }

    fn activate(&self, transaction: Transaction<'_>, bindings: &Bindings, lister: Option<&ChosenLister>) {
        transaction.activate(|| {
            self.bindings.install(bindings);
            self.listing.choose(lister.cloned().map(|chosen| (chosen.class, chosen.config)));
        });
        self.bindings.release_replaced_tables();
    }
}

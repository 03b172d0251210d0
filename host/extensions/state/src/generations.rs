//! The sequence of generations in the store.
//!
//! The newest generation is the highest number in a listing, so it does not matter which older ones have been
//! deleted. A writer creates the next number unless it exists. A slow writer can create a number that has been used
//! and deleted since, which no reader looks at. It therefore confirms that the newest generation follows its own,
//! and otherwise starts again.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use weir_bucket::{Bucket, ListedObject};
use weir_commit::CommitId;
use weir_model::recording::Recorder;
use weir_registry::{Patience, retry};

use crate::contents::{Contents, MAX_BYTES, is_within};
use crate::error::StateError;

const FOLDER: &str = "generations";

/// An object that is created twice, to find out whether the store refuses the second write.
const PROBE: &str = "probe/if-none-match";

/// Number of generations that are kept whatever their age.
pub(crate) const KEPT: u64 = 16;

/// Age below which a generation is kept. It must exceed [`LIST_INTERVAL`].
const MIN_AGE: Duration = Duration::from_secs(60);

/// Between listings of a cloud store, a poll only asks whether the next generation exists, which is much cheaper.
const LIST_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Generations {
    bucket: Arc<Bucket>,
    /// The generation that every later one has to follow.
    applied: Mutex<Arc<Contents>>,
    known: Mutex<Option<Known>>,
    is_conditional: AtomicBool,
    /// Whether a store that awaits `init` is an error, as it is for an instance.
    is_required: bool,
}

/// The result of the last listing, if it succeeded.
#[derive(Clone)]
struct Known {
    contents: Arc<Contents>,
    object: Option<ListedObject>,
    listed: Instant,
}

pub(crate) fn object_name(generation: u64) -> String {
    format!("{FOLDER}/{generation:020}.json")
}

impl Generations {
    pub(crate) fn new(bucket: Arc<Bucket>, is_required: bool) -> Self {
        Self {
            bucket,
            is_required,
            applied: Mutex::default(),
            known: Mutex::default(),
            is_conditional: AtomicBool::new(false),
        }
    }

    /// From now on, a store whose newest generation does not follow this one is an error. It may have been emptied,
    /// and following it would remove every binding.
    pub(crate) fn set_applied(&self, contents: Arc<Contents>) {
        *self.applied.lock() = contents;
    }

    pub(crate) fn applied(&self) -> Arc<Contents> {
        Arc::clone(&self.applied.lock())
    }

    fn list(&self) -> Result<Vec<(u64, ListedObject)>, StateError> {
        let listed = self.bucket.list(FOLDER).map_err(StateError::store("list", FOLDER))?;
        let number =
            |name: &str| name.strip_suffix(".json").filter(|digits| digits.len() == 20)?.parse().ok();
        Ok(listed.into_iter().filter_map(|object| Some((number(&object.name)?, object))).collect())
    }

    /// Like [`newest`](Self::newest), with fewer listings.
    pub(crate) fn poll(&self) -> Result<Arc<Contents>, StateError> {
        let known = self
            .known
            .lock()
            .clone()
            .filter(|known| self.bucket.is_cloud() && known.listed.elapsed() < LIST_INTERVAL);
        let is_newest = |known: &Known| {
            matches!(self.bucket.read(&object_name(known.contents.generation + 1), 0), Ok(None))
        };
        known.filter(is_newest).map_or_else(|| self.newest(), |known| Ok(known.contents))
    }

    pub(crate) fn newest(&self) -> Result<Arc<Contents>, StateError> {
        let found = self.find_newest();
        *self.known.lock() = found.as_ref().ok().cloned();
        found.map(|found| found.contents)
    }

    fn find_newest(&self) -> Result<Known, StateError> {
        // Another thread may apply a later generation while this one lists.
        let (applied, listed) = (Arc::clone(&self.applied.lock()), Instant::now());
        let (generation, object) = self.list()?.into_iter().max_by_key(|(number, _)| *number).unzip();
        let known = self.known.lock().clone().filter(|known| known.object == object);
        let contents = match (known, generation.zip(object.as_ref())) {
            (Some(known), _) => known.contents,
            (None, Some((generation, object))) => Arc::new(self.read(generation, object.size)?),
            (None, None) => Arc::default(),
        };
        if contents.follows(&applied) == Some(false) {
            return Err(StateError::Replaced { applied: applied.generation, newest: contents.generation });
        }
        if self.is_required && contents.awaits_init() {
            return Err(StateError::Uninitialized);
        }
        Ok(Known { contents, object, listed })
    }

    fn read(&self, generation: u64, size: u64) -> Result<Contents, StateError> {
        let name = object_name(generation);
        let corrupt = |reason| StateError::Corrupt { name: name.clone(), reason };
        if size > MAX_BYTES {
            return Err(corrupt(format!("it has {size} bytes; the limit is {MAX_BYTES}")));
        }
        let bytes =
            self.bucket.read(&name, size).and_then(|bytes| bytes.ok_or(io::ErrorKind::NotFound.into()));
        let contents = Contents::decode(&name, &bytes.map_err(StateError::store("read", &name))?)?;
        match contents.generation {
            found if found == generation => Ok(contents),
            found => Err(corrupt(format!("it contains generation {found}"))),
        }
    }

    /// Applies `change` to the newest generation and stores the result as the next, unless nothing differs. Returns
    /// a generation that includes the change. `change` is called again if another instance writes first.
    pub(crate) fn update(
        &self,
        mut change: impl FnMut(&mut Contents) -> io::Result<()>,
    ) -> io::Result<Arc<Contents>> {
        Ok(self.update_recorded(|_, next| change(next), &())?.1)
    }

    /// Like [`update`](Self::update), and announces each attempt to write. `change` also gets the newest generation. The
    /// number in the result is that of the first generation with the change.
    pub(crate) fn update_recorded(
        &self,
        mut change: impl FnMut(&Contents, &mut Contents) -> io::Result<()>,
        recorder: &dyn Recorder,
    ) -> io::Result<(u64, Arc<Contents>)> {
        retry(Patience::Limited, || {
            let newest = self.newest()?;
            let mut next = Contents::clone(&newest);
            change(&newest, &mut next)?;
            if next == *newest {
                return Ok(Some((newest.generation, newest)));
            }
            let id = getrandom::u64()?;
            next.advance(id, SystemTime::now());
            recorder.announce(CommitId { number: next.generation, nonce: id }.into())?;
            Ok(self.write(&next)?.map(|stored| (next.generation, stored)))
        })
    }

    /// Creates an empty first generation. Returns false if another writer was first.
    pub(crate) fn create_first(&self) -> io::Result<bool> {
        let mut first = Contents::default();
        first.advance(getrandom::u64()?, SystemTime::now());
        Ok(self.write(&first)?.is_some())
    }

    /// Creates a generation. Returns the newest one if it follows `next`, and `None` if another writer was first.
    fn write(&self, next: &Contents) -> Result<Option<Arc<Contents>>, StateError> {
        let (name, bytes) = (object_name(next.generation), next.encode());
        if bytes.len() as u64 > MAX_BYTES {
            return Err(StateError::TooLarge { size: bytes.len(), limit: MAX_BYTES });
        }
        self.check_conditional()?;
        // A request that fails or finds the object may still have created it, so only the history decides.
        let created = self.bucket.create(&name, &bytes).map_err(StateError::store("write", &name));
        let newest = self.newest().map_err(|error| StateError::Unconfirmed(error.to_string()))?;
        match (newest.follows(next), created) {
            (Some(true), _) => Ok(Some(newest)),
            (None, _) => Err(StateError::Unconfirmed("too many generations have followed".to_owned())),
            (_, Err(StateError::Store { source, .. })) if source.kind() == io::ErrorKind::TimedOut => {
                Err(StateError::Unconfirmed(source.to_string()))
            }
            (_, created) => created.map(|_| None),
        }
    }

    fn check_conditional(&self) -> Result<(), StateError> {
        let create = || self.bucket.create(PROBE, b"weir").map_err(StateError::store("write", PROBE));
        if !self.is_conditional.load(Ordering::Relaxed) && create()? && create()? {
            return Err(StateError::Unconditional);
        }
        self.is_conditional.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Deletes the generations that are neither recent nor among the last [`KEPT`] up to `newest`.
    pub(crate) fn prune(&self, newest: u64, now: SystemTime) -> Result<(), StateError> {
        for (generation, object) in self.list()? {
            if newest.saturating_sub(generation) >= KEPT && !is_within(MIN_AGE, object.modified, now) {
                let name = object_name(generation);
                self.bucket.delete(&name).map_err(StateError::store("delete", &name))?;
            }
        }
        Ok(())
    }
}

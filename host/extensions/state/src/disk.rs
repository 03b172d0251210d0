//! What an instance keeps in its data directory. The registry keeps the extensions itself.
//!
//! ```text
//! name              the instance's name
//! joined            exists once the instance has added what it had before to the shared state
//! adopted           exists once the store has had the objects that it kept in files before that
//! generation.json   the last generation applied, in the format of the store
//! ```

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde_json::{Value, json};
use tracing::warn;
use weir_bucket::Bucket;
use weir_files::{Staged, TEMPORARY, if_found};

use crate::contents::Contents;
use crate::facts;

const NAME: &str = "name";
const JOINED: &str = "joined";
const GENERATION: &str = "generation.json";

/// Returns whether the instance with this directory has joined the shared state.
pub(crate) fn has_joined(directory: &Path) -> io::Result<bool> {
    directory.join(JOINED).try_exists()
}

/// Returns when that instance has last saved a generation, or else joined. `None` if it has not joined.
pub(crate) fn last_followed(directory: &Path) -> io::Result<Option<SystemTime>> {
    let modified = |name| if_found(fs::metadata(directory.join(name)).and_then(|file| file.modified()));
    let Some(joined) = modified(JOINED)? else { return Ok(None) };
    Ok(modified(GENERATION)?.max(Some(joined)))
}

/// Makes that instance one that has never had a shared state.
pub(crate) fn forget_state(directory: &Path) -> io::Result<()> {
    [GENERATION, JOINED].iter().try_for_each(|name| if_found(fs::remove_file(directory.join(name))).map(drop))
}

/// Returns the part of a text that can be in an instance's name.
fn clean(text: &str) -> String {
    text.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.')).take(100).collect()
}

pub(crate) struct Disk(PathBuf);

impl Disk {
    pub(crate) fn open(directory: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&directory)?;
        Ok(Self(directory))
    }

    /// Returns the instance's name, which is chosen on the first call.
    pub(crate) fn name(&self) -> io::Result<String> {
        match self.read(NAME)? {
            Some(name) => Ok(clean(&String::from_utf8_lossy(&name))),
            None => self.choose_name(),
        }
    }

    /// Gives the instance a new name.
    pub(crate) fn choose_name(&self) -> io::Result<String> {
        let host =
            fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_else(|_not_linux| "weir".to_owned());
        let name = format!("{}-{:08x}", clean(&host), getrandom::u32()?);
        self.write(NAME, name.as_bytes())?;
        Ok(name)
    }

    pub(crate) fn has_joined(&self) -> io::Result<bool> {
        has_joined(&self.0)
    }

    pub(crate) fn set_joined(&self) -> io::Result<()> {
        self.write(JOINED, b"")
    }

    /// Returns the last generation applied. Without a readable one, the instance waits for the store.
    pub(crate) fn generation(&self) -> io::Result<Option<Contents>> {
        let Some(bytes) = self.read(GENERATION)? else { return Ok(None) };
        let decoded = Contents::decode(GENERATION, &bytes);
        Ok(decoded.inspect_err(|error| warn!(%error, "ignoring the local copy of the shared state")).ok())
    }

    pub(crate) fn set_generation(&self, contents: &Contents) -> io::Result<()> {
        self.write(GENERATION, &contents.encode())
    }

    /// Returns a generation as the rest of a commit.
    pub(crate) fn describe(contents: &Contents) -> Value {
        json!({ GENERATION: String::from_utf8_lossy(&contents.encode()) })
    }

    /// Saves the generation in the rest of an interrupted commit, and returns whether it had one.
    pub(crate) fn finish(&self, rest: &Value) -> io::Result<bool> {
        let Some(text) = rest[GENERATION].as_str() else { return Ok(false) };
        self.write(GENERATION, text.as_bytes())?;
        Ok(true)
    }

    /// Returns the directory as a place for objects.
    pub(crate) fn bucket(&self) -> Bucket {
        Bucket::directory(self.0.clone())
    }

    pub(crate) fn has_records(&self) -> io::Result<bool> {
        self.0.join(facts::FOLDER).try_exists()
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        if_found(fs::read(self.0.join(name)))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        // A fixed name, so that the next write removes what a crash has left.
        let mut file = Staged::at(&self.0.join(format!("{name}{TEMPORARY}")))?;
        file.write_all(bytes)?;
        file.commit(&self.0.join(name)).map(drop)
    }
}

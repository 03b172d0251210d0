//! Stock Pulsar clients, as their users have them. Each is a small program (`tests/pulsar`, `tests/python/stock.py`)
//! that does what lines tell it, so that a test is written once and every client runs it.
//!
//! A line is a verb and fields `name=value` with tabs between; a field whose name begins with a dot is a
//! property. `as` names what is opened, and later what is meant.
//!
//! | verb | fields | does |
//! | --- | --- | --- |
//! | `produce` | `topic`, `name`, `batch`, `compression`, `access` (Java's word), `chunked`, `schema`, `encrypted` (Java only) | opens a producer |
//! | `turn` | `within` (ms) | has a producer that waits until it is alone (Java only) |
//! | `send` | `payload`, `key`, `delay` (ms), `sequence` (id), properties | sends, and does not wait |
//! | `flush` | | waits until all that was sent is acknowledged |
//! | `consume` | `topic` or `pattern` (with `mode`: Java's word, Java only), `subscription`, `type`, `batch-index`, `receipts`, `encrypted` (Java only), `dead-letters`, `retries`, `patience` (ms), `hashes` (as in `0-9`), properties | subscribes from the beginning |
//! | `read`, `more` | `topic` | opens a reader; asks it whether something is to come |
//! | `receive` | `within` (ms) | the next message of a consumer or reader |
//! | `acknowledge`, `acknowledge-up-to`, `refuse` | `payload` | of a message that was received |
//! | `later` | `payload`, `delay` (ms) | puts a message off, by way of a retry letter topic |
//! | `begin` | | a transaction, by a client of its own that is for them |
//! | `rewind`, `close` | | to the beginning; closes whatever it is |
//!
//! It answers each line with one: `ok` and fields, `nothing` (came in time), `error` and what the client says
//! of it, or `unable` where it has no such thing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use crate::java::class_path;
use crate::python::{self, Script};
use crate::wait::PATIENCE;

/// A client of one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// The Java client of this version.
    Java(&'static str),
    /// The Python client, which is the C++ one inside.
    Python,
    /// The Go client.
    Go,
    /// The Rust crate `pulsar`.
    Rust,
}

/// All that tests run; `make pulsar-clients` brings them.
pub const CLIENTS: [Client; 5] =
    [Client::Java("4.2.4"), Client::Java("2.10.6"), Client::Python, Client::Go, Client::Rust];

impl Client {
    /// Its name and version, for people.
    #[must_use]
    pub fn title(self) -> String {
        match self {
            Self::Java(version) => format!("Java {version}"),
            Self::Python => {
                let version = pinned(include_str!("../python/requirements.txt"), "pulsar-client==");
                format!("Python {version} (C++)")
            }
            Self::Go => {
                let version = pinned(include_str!("../pulsar/go/go.mod"), "pulsar-client-go v");
                format!("Go {version}")
            }
            Self::Rust => {
                let version = pinned(include_str!("../pulsar/rust/Cargo.toml"), "pulsar = { version = \"=");
                format!("Rust `pulsar` {version}")
            }
        }
    }

    /// Starts it. `None`, said loudly, if it is missing and may be.
    ///
    /// # Panics
    /// When it cannot be started.
    #[must_use]
    pub fn start(self, service_url: &str) -> Option<Session> {
        let mut command = match self {
            Self::Java(version) => java(&format!("java-{version}"), "Client")?,
            Self::Python => {
                let mut command = Command::new(python::interpreter()?);
                command.arg("-u").arg(crate::workspace().join("tests/python/stock.py"));
                command
            }
            Self::Go => Command::new(built("go")?),
            Self::Rust => Command::new(built("rust")?),
        };
        command.arg(service_url);
        Some(Session { script: Script::spawn(&self.title(), command) })
    }
}

/// The stock Java admin client. A line is a call as in Java (`topics.getList`), and its arguments, with tabs
/// between; all but texts are JSON, and so is the answer.
///
/// # Panics
/// When it cannot be started.
#[must_use]
pub fn admin(url: &str) -> Option<Session> {
    let mut command = java("java-4.2.4", "Admin")?;
    command.arg(url);
    Some(Session { script: Script::spawn("the admin client", command) })
}

/// The stock `pulsar-admin` of a version. A line is its arguments; the answer has what it `printed`, on one line.
///
/// # Panics
/// When it cannot be started.
#[must_use]
pub fn pulsar_admin(version: &str, url: &str) -> Option<Session> {
    let mut command = java(&format!("tools-{version}"), "Tool")?;
    command.arg(url);
    Some(Session { script: Script::spawn("pulsar-admin", command) })
}

/// The stock Java client with its schemas: `tests/pulsar/java/Schemas.java` says which lines it takes.
///
/// # Panics
/// When it cannot be started.
#[must_use]
pub fn schemas(service_url: &str) -> Option<Session> {
    let mut command = java("java-4.2.4", "Schemas")?;
    command.arg(service_url);
    Some(Session { script: Script::spawn("the client with schemas", command) })
}

/// The version that a manifest names behind this text.
fn pinned<'a>(manifest: &'a str, before: &str) -> &'a str {
    let (_, after) = manifest.split_once(before).expect("the manifest names the client");
    after.split(['"', '\n']).next().unwrap_or_default()
}

fn built(name: &str) -> Option<PathBuf> {
    let path = crate::target().join("pulsar").join(name);
    crate::is_there(&path, "pulsar-clients").then_some(path)
}

fn java(folder: &str, class: &str) -> Option<Command> {
    let folder = built(folder)?;
    let mut command = Command::new("java");
    // Small and quick to start: a test runs several.
    command
        .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-cp"])
        .arg(class_path(&folder))
        .arg(class);
    Some(command)
}

/// A running client. Killed when dropped.
pub struct Session {
    script: Script,
}

/// What a client answered that is not what was asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// It failed, and said this.
    Error(String),
    /// It has no such thing.
    Unable,
    /// It does not answer any more: another one has to be started.
    Silent,
}

/// Fields of an answer; properties with a dot before their names.
pub type Fields = BTreeMap<String, String>;

impl Session {
    /// Has it do something; `None` when nothing came in time. Words are parted by tabs.
    ///
    /// # Errors
    /// With what the client says.
    ///
    /// # Panics
    /// When it has ended.
    #[track_caller]
    pub fn ask(&mut self, line: &str) -> Result<Option<Fields>, Refused> {
        self.script.send(line);
        let Some(said) = self.script.line_within(PATIENCE) else { return Err(Refused::Silent) };
        let (kind, rest) = said.split_once('\t').unwrap_or((&said, ""));
        match kind {
            "ok" => Ok(Some(fields(rest))),
            "nothing" => Ok(None),
            "unable" => Err(Refused::Unable),
            _ => Err(Refused::Error(rest.to_owned())),
        }
    }
}

fn fields(text: &str) -> Fields {
    let pairs = text.split('\t').filter_map(|word| word.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

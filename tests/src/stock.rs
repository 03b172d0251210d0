//! Unmodified Pulsar clients behind a common line protocol.
//!
//! Each client has a small driver program (`tests/pulsar`, `tests/python/drivers/stock.py`), so a test is written
//! once and runs with every client.
//!
//! A command is a verb followed by tab-separated `name=value` fields. A field whose name starts with a dot is
//! a property. `as` names a producer, consumer or reader when it is opened, and refers to it afterwards.
//!
//! | Verb | Fields | Action |
//! | --- | --- | --- |
//! | `connect` | `url`, `transactional` | opens another client, which `client` selects in `produce`, `consume`, `read` and `begin` (not Rust) |
//! | `produce` | `topic`, `name`, `batch`, `batch-bytes` (Java only), `compression`, `access` (Java enum name), `chunked`, `schema`, `encrypted` (Java only), `transactional` | opens a producer |
//! | `turn` | `within` (ms) | waits for a producer that is waiting for exclusive access (Java only) |
//! | `send` | `payload`, `key`, `delay` (ms), `sequence` (ID), `copies` (how often to send the payload; Java only), `transaction`, properties | sends asynchronously |
//! | `flush` | | waits until all sent messages are acknowledged |
//! | `consume` | `topic` or `pattern` (with `mode`: Java enum name, Java only), `subscription`, `type`, `name`, `batch-index` (`yes` or `no`; the client's default if absent), `receipts`, `schema` (`bytes`; Go only), `non-durable` (Java and Go), `ungrouped` (acknowledgements are sent at once; Java and Go), `group` (the time for which they are grouped, ms; Java and Go), `delay` (of negative acknowledgements, ms), `encrypted` (Java only), `dead-letters` (a topic; with `redeliveries` and `retry-topic`), `retries`, `patience` (acknowledgement timeout, ms), `filter` (the subscription property `weir.filter`; Java and Go), `hashes` (such as `0-9`), `queue` (receiver queue size; not Rust), `transactional`, properties | subscribes from the earliest position |
//! | `read`, `more` | `topic`, `compacted` and `after` (a received payload; both Java only), properties (Go only) | opens a reader; checks whether it has a message available |
//! | `receive` | `within` (ms), `keep` (a name that later commands give as `payload`; not Rust) | returns the next message of a consumer or reader |
//! | `acknowledge`, `acknowledge-up-to`, `refuse` | `payload`, `transaction` (`acknowledge`; in Java also `acknowledge-up-to`) | acknowledges a received message individually, cumulatively or negatively |
//! | `redeliver` | | asks for all unacknowledged messages again (Java and Python) |
//! | `later` | `payload`, `delay` (ms) | reschedules a message through a retry letter topic |
//! | `identify` | `payload` | returns the `id` of a received message as `ledger:entry:partition:index` (not Rust) |
//! | `measure` | `payload` | returns the `size` of the batch in a received message's id (Java only) |
//! | `stamp` | `payload` | returns the broker's `time` and `index` of a received message, or `null` (Java only) |
//! | `last` | | returns the `id` of the last message that a consumer can receive (Java only) |
//! | `seek` | `payload` | seeks to a received message (not Rust; a reader only in Java) |
//! | `begin`, `commit`, `abort` | | controls the transaction named by `as`, on a separate client that also opens `transactional` producers and consumers |
//! | `rewind`, `close` | | seeks to the beginning; closes a client, producer, consumer or reader |
//!
//! The driver replies to each command with one line: `ok` with fields, `nothing` on a timeout, `error` with
//! the client's message, or `unable` if the client lacks the feature. Except in Rust, a command other than
//! `send` and `flush` may be preceded by a field `@TAG`. It then runs concurrently, and its reply has that tag.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use crate::python::{self, Script};
use crate::security::Login;
use crate::wait::TEST_TIMEOUT;

/// A stock client and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// The Java client of this version: 5.0.2, 4.2.4, 4.1.1, 4.0.9 or 2.10.6.
    Java(&'static str),
    /// The Python client, which wraps the C++ client.
    Python,
    /// The Go client.
    Go,
    /// The Go client of `make older-go`, which only the modules named `full` may use.
    OlderGo,
    /// The Rust crate `pulsar`, which only the modules named `full` may use.
    Rust,
}

/// The clients that `make pulsar-clients` installs.
pub const CLIENTS: [Client; 4] = [Client::Java("4.2.4"), Client::Java("2.10.6"), Client::Python, Client::Go];

impl Client {
    /// Returns the client's display name and version.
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
            Self::OlderGo => {
                let version = pinned(include_str!("../pulsar/go/older.mod"), "pulsar-client-go v");
                format!("Go {version}")
            }
            Self::Rust => {
                let version = pinned(include_str!("../pulsar/rust/Cargo.toml"), "pulsar = { version = \"=");
                format!("Rust `pulsar` {version}")
            }
        }
    }

    /// Starts the client's driver.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start(self, service_url: &str) -> Session {
        self.start_as(service_url, &Login::default())
    }

    /// Like [`start`](Self::start), with TLS and credentials. The Rust driver ignores them.
    #[must_use]
    pub fn start_as(self, service_url: &str, login: &Login) -> Session {
        let mut command = match self {
            Self::Java(version) => java(&format!("java-{version}"), "Client"),
            Self::Python => python::command("drivers/stock.py"),
            Self::Go => Command::new(built("go-newest")),
            Self::OlderGo => {
                let driver = crate::target().join("pulsar/go-older");
                crate::require(&driver, "older-go");
                Command::new(driver)
            }
            Self::Rust => {
                let driver = crate::target().join("pulsar/rust");
                crate::require(&driver, "rust-client");
                Command::new(driver)
            }
        };
        login.apply(command.arg(service_url));
        Session { script: Script::spawn(&self.title(), command) }
    }
}

/// Starts the driver of the stock Java admin client.
///
/// A command is a Java method (`topics.getList`) followed by tab-separated arguments. Arguments other than
/// strings are JSON, and so is the result.
///
/// # Panics
/// Panics if it fails to start.
#[must_use]
pub fn admin(url: &str) -> Session {
    let mut command = java("java-4.2.4", "Admin");
    command.arg(url);
    Session { script: Script::spawn("the admin client", command) }
}

/// Starts the driver of the stock `pulsar-admin` of a version. A command is its argument list; the reply
/// field `printed` holds the output on one line.
///
/// # Panics
/// Panics if it fails to start.
#[must_use]
pub fn pulsar_admin(version: &str, url: &str) -> Session {
    pulsar_admin_as(version, url, &Login::default())
}

/// Like [`pulsar_admin`], with TLS and credentials.
#[must_use]
pub fn pulsar_admin_as(version: &str, url: &str, login: &Login) -> Session {
    let mut command = java(&format!("tools-{version}"), "Tool");
    login.apply(command.arg(url));
    Session { script: Script::spawn("pulsar-admin", command) }
}

/// Starts the schema driver of the stock Java client. `tests/pulsar/java/Schemas.java` documents its
/// commands.
///
/// # Panics
/// Panics if it fails to start.
#[must_use]
pub fn schemas(service_url: &str) -> Session {
    let mut command = java("java-4.2.4", "Schemas");
    command.arg(service_url);
    Session { script: Script::spawn("the schema client", command) }
}

/// Returns the version that follows `prefix` in a manifest.
fn pinned<'a>(manifest: &'a str, prefix: &str) -> &'a str {
    let (_, after) = manifest.split_once(prefix).expect("the manifest names the client");
    after.split(['"', '\n']).next().unwrap_or_default()
}

fn built(name: &str) -> PathBuf {
    let path = crate::target().join("pulsar").join(name);
    crate::require(&path, "pulsar-clients");
    path
}

fn java(directory: &str, class: &str) -> Command {
    crate::jvm::driver(&built(directory), &["-Xmx256m"], class)
}

/// A running client. Killed when dropped.
pub struct Session {
    script: Script,
}

/// Failure of a driver command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DriverError {
    /// The client returned this error.
    Error(String),
    /// The client does not support the feature.
    Unsupported,
    /// The driver no longer responds and must be restarted.
    Unresponsive,
}

/// Fields of a reply. Property names start with a dot.
pub type Fields = BTreeMap<String, String>;

impl Session {
    /// Sends a tab-separated command and returns the reply's fields, or `None` if the driver replied
    /// `nothing`.
    ///
    /// # Errors
    /// Fails if the client reports an error, lacks the feature, or does not respond.
    ///
    /// # Panics
    /// Panics if the driver has exited.
    #[track_caller]
    pub fn request(&mut self, line: &str) -> Result<Option<Fields>, DriverError> {
        self.script.send(line);
        let Some(reply) = self.script.line_within(TEST_TIMEOUT) else {
            return Err(DriverError::Unresponsive);
        };
        let (kind, rest) = reply.split_once('\t').unwrap_or((&reply, ""));
        match kind {
            "ok" => Ok(Some(fields(rest))),
            "nothing" => Ok(None),
            "unable" => Err(DriverError::Unsupported),
            "error" => Err(DriverError::Error(rest.to_owned())),
            _ => Err(DriverError::Error(reply)),
        }
    }
}

fn fields(text: &str) -> Fields {
    let pairs = text.split('\t').filter_map(|word| word.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

//! Checks that keep an empty or truncated configuration file from removing bindings.
//!
//! Most beginnings of a valid file are valid too, so a failed template step or a full disk causes no syntax error.

use std::{fs, io};

use tracing::warn;
use weir_filter::{Bindings, Origin};

use super::{Config, ConfigError, ConfigIssue, KeyOrigins};

/// An empty file in the data directory, which exists while the configuration file has bindings.
const MARKER: &str = "file-has-bindings";

const REMEDY: &str = "to have no bindings in it, write `bindings = []` on its first line";

/// Signs that a file has been cut off.
#[derive(Default)]
pub(super) struct Signs {
    file: String,
    is_empty: bool,
    omits_bindings: bool,
    ends_within_comment: bool,
}

impl Signs {
    pub(super) fn of(file: &str, text: &str, table: &toml::Table) -> Self {
        Self {
            file: file.to_owned(),
            is_empty: table.values().all(|it| it.as_table().is_some_and(toml::Table::is_empty)),
            omits_bindings: !table.contains_key("bindings"),
            ends_within_comment: text
                .rsplit('\n')
                .next()
                .is_some_and(|line| line.trim_start().starts_with('#')),
        }
    }

    fn refuse(&self, is_seen: bool, sign: &str, remedy: &str) -> Result<(), ConfigError> {
        let reason = format!("{sign}, so it may be truncated; {remedy}");
        let issue = ConfigIssue { origin: self.file.clone(), line: None, key: String::new(), reason };
        if is_seen { Err(ConfigError::Invalid(vec![issue])) } else { Ok(()) }
    }
}

/// Refuses a file that sets no key.
///
/// # Errors
/// Fails with the remedy.
pub fn check_not_empty(origins: &KeyOrigins) -> Result<(), ConfigError> {
    origins.signs.refuse(origins.signs.is_empty, "is empty or sets no key", REMEDY)
}

/// Refuses to start with an empty file if it had bindings when the data directory was last used.
pub(crate) fn check_start(config: &Config, origins: &KeyOrigins) -> Result<(), ConfigError> {
    if config.storage.data.join(MARKER).exists() { check_not_empty(origins) } else { Ok(()) }
}

/// Refuses to reload a file that looks truncated. `active` is the table in use.
pub(crate) fn check_reload(
    started: &Config,
    active: &Bindings,
    read: &Config,
    origins: &KeyOrigins,
) -> Result<(), ConfigError> {
    check_not_empty(origins)?;
    if read.bindings.len() < active.list().iter().filter(|it| it.origin == Origin::File).count() {
        let signs = &origins.signs;
        let lacks_cluster = (started.is_pulsar_gateway() && !read.is_pulsar_gateway())
            || (started.is_gateway() && !read.is_gateway());
        signs.refuse(signs.omits_bindings, "has lost all its bindings", REMEDY)?;
        signs.refuse(
            signs.ends_within_comment,
            "has lost bindings and ends within a comment",
            "if it is complete, end it with a line break",
        )?;
        signs.refuse(
            lacks_cluster && !read.bindings.is_empty(),
            "has lost bindings and the gateway's cluster",
            "if it is complete, restart weir",
        )?;
    }
    // The reload can still fail, so only a startup removes the marker.
    if !read.bindings.is_empty() {
        remember(started, true);
    }
    Ok(())
}

/// Notes for [`check_start`] whether the file has bindings.
pub(crate) fn remember(config: &Config, has_bindings: bool) {
    let marker = config.storage.data.join(MARKER);
    let stored = if has_bindings { fs::write(&marker, "") } else { fs::remove_file(&marker) };
    if let Some(error) = stored.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        warn!(path = %marker.display(), %error, "cannot note whether the configuration file has bindings");
    }
}

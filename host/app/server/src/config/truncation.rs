//! Checks that keep an empty or truncated configuration file from removing bindings.
//!
//! Most beginnings of a valid file are valid too, so a failed template step or a full disk causes no syntax error.

use std::fs;

use serde::{Deserialize, Serialize};
use tracing::warn;
use weir_filter::{Bindings, Origin};

use super::{Config, ConfigError, ConfigIssue, KeyOrigins};

/// A file in the data directory with the [`Content`] of the configuration file, unless that is empty.
const MARKER: &str = "configuration-content";

/// The most that a file has had since the last startup. The names are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Content {
    Keys,
    Bindings,
    RequiredBindings,
}

impl Content {
    fn of(config: &Config, origins: &KeyOrigins) -> Option<Self> {
        if config.bindings.iter().any(|binding| binding.required.is_some()) {
            Some(Self::RequiredBindings)
        } else if !config.bindings.is_empty() {
            Some(Self::Bindings)
        } else {
            (!origins.signs.file.is_empty() && !origins.signs.is_empty).then_some(Self::Keys)
        }
    }

    fn stored(config: &Config) -> Option<Self> {
        serde_json::from_slice(&fs::read(config.storage.data.join(MARKER)).ok()?).ok()
    }
}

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

/// Refuses to start with a file that has lost what it had when the data directory was last used.
pub(crate) fn check_start(config: &Config, origins: &KeyOrigins) -> Result<(), ConfigError> {
    let (before, signs) = (Content::stored(config), &origins.signs);
    if before < Some(Content::Bindings) || !config.bindings.is_empty() {
        return Ok(());
    }
    check_not_empty(origins)?;
    signs.refuse(
        signs.omits_bindings && before == Some(Content::RequiredBindings),
        "has lost all its bindings, including a required one",
        REMEDY,
    )
}

/// Refuses to reload a file that looks truncated. `active` is the table in use.
pub(crate) fn check_reload(
    started: &Config,
    active: &Bindings,
    read: &Config,
    origins: &KeyOrigins,
) -> Result<(), ConfigError> {
    let (before, now) = (Content::stored(started), Content::of(read, origins));
    if before.is_some() {
        check_not_empty(origins)?;
    }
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
    // The reload can still fail, so only a startup lowers the marker.
    if now > before {
        store(started, now);
    }
    Ok(())
}

/// Notes what the file has at startup.
pub(crate) fn remember(config: &Config, origins: &KeyOrigins) {
    let content = Content::of(config, origins);
    if content != Content::stored(config) {
        store(config, content);
    }
}

fn store(config: &Config, content: Option<Content>) {
    let marker = config.storage.data.join(MARKER);
    let stored = match content {
        Some(content) => fs::write(&marker, serde_json::json!(content).to_string()),
        None => fs::remove_file(&marker),
    };
    if let Err(error) = stored {
        warn!(path = %marker.display(), %error, "cannot note whether the configuration file has bindings");
    }
}

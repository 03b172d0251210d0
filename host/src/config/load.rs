//! Configuration loading. It merges the file, the environment and the command line, and reports all errors
//! together.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use serde::Serialize;
use toml::{Table, Value};

use super::Config;
use super::check::problems;
use super::document::{Lines, dotted, parse, take_unreadable, toml_of, why};
use super::variables::{self, Variable};

/// Configuration sources, in increasing order of precedence.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// The configuration file, if any.
    pub(crate) file: Option<PathBuf>,
    /// All environment variables. Only weir's own are used.
    pub(crate) environment: Vec<(String, OsString)>,
    /// `key=value`, as given to `--set`.
    pub(crate) settings: Vec<String>,
}

/// An error that prevents loading the configuration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file is unreadable.
    #[error("cannot read configuration file {file}: {source}")]
    Unreadable {
        /// Path of the file.
        file: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// Validation errors, displayed one per line.
    #[error("{}", in_lines(.0))]
    Wrong(Vec<Wrong>),
}

/// One configuration error, with its location and the expected value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Wrong {
    /// The file, variable or option that contains the error.
    pub(crate) place: String,
    /// Line number, if the origin is a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) line: Option<usize>,
    /// Dotted key. Empty if the error concerns the origin itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) key: String,
    /// The actual and the expected value, phrased to follow the key in a sentence.
    pub(crate) reason: String,
}

/// A loaded configuration together with its errors. Keys that failed to parse have their defaults.
pub(crate) struct Read {
    /// The values that parsed.
    pub(crate) config: Config,
    /// All errors found.
    pub(crate) wrong: Vec<Wrong>,
    /// The origin of each key.
    pub(crate) places: Places,
}

/// Records where each key was set.
#[derive(Default)]
pub(crate) struct Places {
    /// The file's name and the line numbers of its keys.
    file: Option<(String, Lines)>,
    /// Keys set outside the file, with their origin. Later entries take precedence.
    set_in: Vec<(String, String)>,
}

impl Read {
    /// Returns the configuration and the origin of each key.
    ///
    /// # Errors
    /// Fails if the configuration has any error.
    pub(crate) fn right(self) -> Result<(Config, Places), ConfigError> {
        if self.wrong.is_empty() {
            Ok((self.config, self.places))
        } else {
            Err(ConfigError::Wrong(self.wrong))
        }
    }
}

/// Merges and validates the sources, and returns the configuration together with any errors.
///
/// # Errors
/// Fails if the file is unreadable or not valid TOML, because none of its keys can be checked then.
pub(crate) fn read(sources: &Sources) -> Result<Read, ConfigError> {
    let mut places = Places::default();
    let mut table = Table::new();
    if let Some(file) = &sources.file {
        let text =
            weir_text::read(file).map_err(|source| ConfigError::Unreadable { file: file.clone(), source })?;
        let place = file.display().to_string();
        let (read, lines) = toml_of(&text).map_err(|errors| {
            let wrong = |(line, reason)| Wrong {
                place: place.clone(),
                line: Some(line),
                key: String::new(),
                reason: format!("is not valid TOML: {reason}"),
            };
            ConfigError::Wrong(errors.into_iter().map(wrong).collect())
        })?;
        table = read;
        places.file = Some((place, lines));
    }
    let unreadable = take_unreadable(&mut table);
    let mut wrong: Vec<Wrong> =
        unreadable.iter().map(|(key, reason)| places.wrong(key.clone(), reason.clone())).collect();
    wrong.sort_by_key(|issue| issue.line);
    let mut unread: Vec<String> = unreadable.into_iter().map(|(key, _)| key).collect();

    let mut set_one = |place: String, path: Vec<String>, value: &str| {
        let key = dotted(&path);
        let mut changed = table.clone();
        let taken = set(&mut changed, &path, value)
            .and_then(|()| parse(&changed).map(drop).map_err(|error| why(&path, error.message())));
        match taken {
            Ok(()) => {
                table = changed;
                // The override replaces any invalid value in the file.
                unread.retain(|unread| *unread != key);
                places.set_in.push((key, place));
            }
            Err(reason) => {
                unread.push(key.clone());
                wrong.push(Wrong { place, line: None, key, reason });
            }
        }
    };
    let mut mistaken = Vec::new();
    let mut no_key = |place: String, reason: String| {
        mistaken.push(Wrong { place, line: None, key: String::new(), reason });
    };
    for (name, value) in &sources.environment {
        match (variables::of(name), value.to_str()) {
            (Variable::Key(path), Some(value)) => set_one(name.clone(), path, value),
            (Variable::Key(_), None) => no_key(name.clone(), "is not valid UTF-8".to_owned()),
            (Variable::Mistaken(reason), _) => no_key(name.clone(), reason),
            (Variable::Foreign, _) => {}
        }
    }
    for setting in &sources.settings {
        let place = format!("--set {setting}");
        match setting.split_once('=').map(|(key, value)| (path_of_key(key.trim()), value.trim())) {
            None => {
                no_key(place, "is malformed; expected key=value, such as listen.pulsar=0.0.0.0:6650".into());
            }
            Some((Err(reason), _)) => no_key(place, reason),
            Some((Ok(path), value)) => set_one(place, path, value),
        }
    }
    wrong.extend(mistaken);

    let config = parse(&table).expect("each value parsed separately, and values are independent");
    // A value that failed to parse has its default, so conflicts with it would be spurious.
    let of_unread = |key: &str| unread.iter().any(|unread| is_at_or_below(key, unread));
    let rest = problems(&config)
        .into_iter()
        .filter(|problem| !of_unread(&problem.key) && !keys_in(&problem.reason).any(of_unread));
    wrong.extend(rest.map(|problem| places.wrong(problem.key, problem.reason)));
    Ok(Read { config, wrong, places })
}

impl Places {
    /// Creates an error for a key, attributed to the origin that set it.
    pub(crate) fn wrong(&self, key: String, reason: String) -> Wrong {
        let set = self.set_in.iter().rev().find(|(set, _)| is_at_or_below(&key, set));
        let (place, line) = match (set, &self.file) {
            (Some((_, place)), _) => (place.clone(), None),
            (None, Some((file, lines))) => (file.clone(), lines.line(&key)),
            (None, None) => ("configuration".to_owned(), None),
        };
        Wrong { place, line, key, reason }
    }
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { place, line, key, reason } = self;
        f.write_str(place)?;
        if let Some(line) = line {
            write!(f, ", line {line}")?;
        }
        match key.as_str() {
            "" => write!(f, " {reason}"),
            key => write!(f, ": {key} {reason}"),
        }
    }
}

/// Returns whether the dotted `key` is `ancestor` or is nested under it.
pub(crate) fn is_at_or_below(key: &str, above: &str) -> bool {
    key.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Returns the dotted keys mentioned in a message.
fn keys_in(sentence: &str) -> impl Iterator<Item = &str> {
    let of_key = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | '[' | ']' | '"');
    let words = sentence.split(move |c: char| !of_key(c)).map(|word| word.trim_end_matches('.'));
    // A section name alone is treated as an ordinary word.
    words.filter(|word| word.contains(['.', '[']))
}

fn in_lines(wrong: &[Wrong]) -> String {
    wrong
        .iter()
        .map(|issue| weir_text::escape(&issue.to_string()).into_owned())
        .collect::<Vec<_>>()
        .join("\n")
}

/// Splits a dotted key into its parts, which may be quoted: `extensions."demo.A".deadline`.
fn path_of_key(key: &str) -> Result<Vec<String>, String> {
    let bad = || format!("has the invalid key {key:?}; expected section.key, such as listen.pulsar");
    if key.contains(['\n', '#']) {
        return Err(bad());
    }
    let table: Table =
        format!("{key} = 0").parse().map_err(|_shown_in_other_words: toml::de::Error| bad())?;
    let mut path = Vec::new();
    let mut level = Some(&table);
    while let Some((part, value)) = level.and_then(|table| table.iter().next()) {
        path.push(part.clone());
        level = value.as_table();
    }
    Ok(path)
}

/// Sets the value at a path. If the key's default is a string, the text is used verbatim. Otherwise it is
/// parsed as TOML, falling back to a string.
fn set(table: &mut Table, path: &[String], text: &str) -> Result<(), String> {
    let default = path.iter().try_fold(&Value::Table(defaults()), |value, part| value.get(part)).cloned();
    let written =
        || format!("value = {text}").parse::<Table>().ok().and_then(|mut table| table.remove("value"));
    let value = match default {
        Some(Value::String(_)) => Value::String(text.to_owned()),
        _ => written().unwrap_or_else(|| Value::String(text.to_owned())),
    };
    let (last, above) = path.split_last().ok_or("has no key")?;
    let mut level = table;
    for part in above {
        level = level
            .entry(part.clone())
            .or_insert_with(|| Value::Table(Table::new()))
            .as_table_mut()
            .ok_or_else(|| format!("cannot be set: {part} is a value, not a table"))?;
    }
    level.insert(last.clone(), value);
    Ok(())
}

pub(super) fn defaults() -> Table {
    Table::try_from(Config::default()).expect("the default configuration serializes to TOML")
}

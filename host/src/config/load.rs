//! Reads the configuration from where it may stand, and says all that is wrong with it.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use serde::Serialize;
use toml::{Table, Value};

use super::Config;
use super::check::problems;
use super::document::{Lines, dotted, parse, take_unreadable, toml_of, why};
use super::variables::{self, Variable};

/// Where values may come from; a later one of these wins.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// The file, if one was named.
    pub(crate) file: Option<PathBuf>,
    /// The environment: all variables, of which those for weir are taken.
    pub(crate) environment: Vec<(String, OsString)>,
    /// `key=value`, as given to `--set`.
    pub(crate) settings: Vec<String>,
}

/// Why there is no configuration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file cannot be read.
    #[error("configuration file {file} cannot be read: {source}")]
    Unreadable {
        /// Which file.
        file: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// All that is wrong, a line each.
    #[error("{}", in_lines(.0))]
    Wrong(Vec<Wrong>),
}

/// One thing that is wrong: where, what, and what would be right.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Wrong {
    /// The file, the variable or the option that it stands in.
    pub(crate) place: String,
    /// Its line, in a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) line: Option<usize>,
    /// The key, dotted; empty where the place itself is wrong.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) key: String,
    /// What it holds and what was expected; follows the key in a sentence.
    pub(crate) reason: String,
}

/// A configuration as far as it could be read: what is wrong has its default.
pub(crate) struct Read {
    /// All that is right of it.
    pub(crate) config: Config,
    /// The rest.
    pub(crate) wrong: Vec<Wrong>,
    /// Where each key was set.
    pub(crate) places: Places,
}

/// Where keys were set.
#[derive(Default)]
pub(crate) struct Places {
    /// The file, and its lines.
    file: Option<(String, Lines)>,
    /// Keys set elsewhere, the later one below.
    set_in: Vec<(String, String)>,
}

impl Read {
    /// The whole, with where each key was set.
    ///
    /// # Errors
    /// When anything is wrong with it.
    pub(crate) fn right(self) -> Result<(Config, Places), ConfigError> {
        if self.wrong.is_empty() {
            Ok((self.config, self.places))
        } else {
            Err(ConfigError::Wrong(self.wrong))
        }
    }
}

/// Merges the sources and checks the whole; gives what is right beside what is wrong.
///
/// # Errors
/// When the file cannot be read, or is no TOML: nothing is known of its keys then.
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
                reason: format!("is no TOML: {reason}"),
            };
            ConfigError::Wrong(errors.into_iter().map(wrong).collect())
        })?;
        table = read;
        places.file = Some((place, lines));
    }
    let unreadable = take_unreadable(&mut table);
    let mut wrong: Vec<Wrong> =
        unreadable.iter().map(|(key, reason)| places.wrong(key.clone(), reason.clone())).collect();
    wrong.sort_by_key(|wrong| wrong.line);
    let mut unread: Vec<String> = unreadable.into_iter().map(|(key, _)| key).collect();

    let mut set_one = |place: String, path: Vec<String>, value: &str| {
        let key = dotted(&path);
        let mut changed = table.clone();
        let taken = set(&mut changed, &path, value)
            .and_then(|()| parse(&changed).map(drop).map_err(|error| why(&path, error.message())));
        match taken {
            Ok(()) => {
                table = changed;
                // Whatever the file says of it does not matter.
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
            (Variable::Key(_), None) => no_key(name.clone(), "is not text in UTF-8".to_owned()),
            (Variable::Mistaken(reason), _) => no_key(name.clone(), reason),
            (Variable::Foreign, _) => {}
        }
    }
    for setting in &sources.settings {
        let place = format!("--set {setting}");
        match setting.split_once('=').map(|(key, value)| (path_of_key(key.trim()), value.trim())) {
            None => {
                no_key(place, "is no setting; expected key=value, as in listen.pulsar=0.0.0.0:6650".into());
            }
            Some((Err(reason), _)) => no_key(place, reason),
            Some((Ok(path), value)) => set_one(place, path, value),
        }
    }
    wrong.extend(mistaken);

    let config =
        parse(&table).expect("each of its values was read alone, and they do not know of each other");
    // What was left out has its default, with which the rest need not agree.
    let of_unread = |key: &str| unread.iter().any(|unread| is_at_or_below(key, unread));
    let rest = problems(&config)
        .into_iter()
        .filter(|problem| !of_unread(&problem.key) && !keys_in(&problem.reason).any(of_unread));
    wrong.extend(rest.map(|problem| places.wrong(problem.key, problem.reason)));
    Ok(Read { config, wrong, places })
}

impl Places {
    /// What is wrong with a key, where it was set.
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

/// Whether a key, dotted, is this one or part of what it holds.
pub(crate) fn is_at_or_below(key: &str, above: &str) -> bool {
    key.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// The keys that a sentence names.
fn keys_in(sentence: &str) -> impl Iterator<Item = &str> {
    let of_key = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | '[' | ']' | '"');
    let words = sentence.split(move |c: char| !of_key(c)).map(|word| word.trim_end_matches('.'));
    // A section's name alone is a word like any other.
    words.filter(|word| word.contains(['.', '[']))
}

fn in_lines(wrong: &[Wrong]) -> String {
    wrong
        .iter()
        .map(|wrong| weir_text::escape(&wrong.to_string()).into_owned())
        .collect::<Vec<_>>()
        .join("\n")
}

/// The parts of a dotted key, quoted parts included: `extensions."demo.A".deadline`.
fn path_of_key(key: &str) -> Result<Vec<String>, String> {
    let bad = || format!("has {key:?}, which is no key; expected section.key, as in listen.pulsar");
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

/// Writes a value at a path. What the default has as text is taken as it stands; everything else is
/// read as TOML, or taken as text when it is none.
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
            .ok_or_else(|| format!("cannot be set: {part} is a value, it has no keys below it"))?;
    }
    level.insert(last.clone(), value);
    Ok(())
}

pub(super) fn defaults() -> Table {
    Table::try_from(Config::default()).expect("the default configuration is TOML: a test prints it")
}

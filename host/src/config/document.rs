//! TOML document handling. It finds each value that does not parse, and the line on which each key appears.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue, Error};
use toml::{Table, Value};

use super::Config;
use super::load::defaults;

/// Line numbers of a file, by dotted key.
#[derive(Debug, Default)]
pub(super) struct Lines(BTreeMap<String, usize>);

/// Parses TOML text into its values and their line numbers.
///
/// # Errors
/// Returns every syntax error that the parser finds, with its line.
pub(super) fn toml_of(text: &str) -> Result<(Table, Lines), Vec<(usize, String)>> {
    let line_at =
        |at: usize| 1 + text.as_bytes()[..at.min(text.len())].iter().filter(|b| **b == b'\n').count();
    let told = |error: &Error| {
        let span = error.span().unwrap_or_default();
        let mut reason = one_line(error.message());
        // A no-break space or a typographic quote looks correct in an editor.
        if let Some(c) = text.get(span.start..).and_then(|rest| rest.chars().next()).filter(|c| !c.is_ascii())
        {
            reason.push_str(&format!(" (found U+{:04X}, which is not ASCII)", u32::from(c)));
        }
        (line_at(span.start), reason)
    };
    let (table, errors) = DeTable::parse_recoverable(text);
    if !errors.is_empty() {
        let mut found: Vec<_> = errors.iter().map(told).collect();
        found.dedup();
        return Err(found);
    }
    // Only this second parse detects integers that exceed 64 bits.
    let values = text.parse().map_err(|error| vec![told(&error)])?;
    let mut lines = Lines::default();
    lines.add_table(table.get_ref(), &mut Vec::new(), &line_at);
    Ok((values, lines))
}

impl Lines {
    /// Returns the line of a key or, if the key is absent, of its nearest ancestor.
    pub(super) fn line(&self, key: &str) -> Option<usize> {
        let ends = key.match_indices(['.', '[']).map(|(at, _)| at).chain([key.len()]);
        ends.rev().find_map(|end| self.0.get(&key[..end]).copied())
    }

    fn add_table(&mut self, table: &DeTable<'_>, path: &mut Vec<String>, line_at: &dyn Fn(usize) -> usize) {
        for (key, value) in table {
            path.push(key.get_ref().to_string());
            self.0.insert(dotted(path), line_at(key.span().start));
            self.add(value.get_ref(), path, line_at);
            path.pop();
        }
    }

    fn add(&mut self, value: &DeValue<'_>, path: &mut Vec<String>, line_at: &dyn Fn(usize) -> usize) {
        match value {
            DeValue::Table(table) => self.add_table(table, path, line_at),
            DeValue::Array(items) => {
                for (i, item) in items.iter().enumerate() {
                    path.push(format!("[{i}]"));
                    self.0.insert(dotted(path), line_at(item.span().start));
                    self.add(item.get_ref(), path, line_at);
                    path.pop();
                }
            }
            _ => {}
        }
    }
}

/// Formats a path as the dotted key that messages show: `extensions."demo.A".deadline`, `bindings[2].topic`.
pub(super) fn dotted(path: &[String]) -> String {
    let mut text = String::new();
    for (i, part) in path.iter().enumerate() {
        let class = i == 1 && path[0] == "extensions";
        let bare =
            !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-'));
        if i > 0 && part.starts_with('[') {
            text.push_str(part);
            continue;
        }
        if i > 0 {
            text.push('.');
        }
        if bare && !class { text.push_str(part) } else { text.push_str(&format!("{part:?}")) }
    }
    text
}

/// Deserializes a configuration.
pub(super) fn parse(table: &Table) -> Result<Config, Error> {
    // In an extension's configuration, which is JSON, these values would become null.
    if table.values().any(has_non_finite) {
        return Err(serde::de::Error::custom("nan and inf are not supported; expected a finite number"));
    }
    table.clone().try_into()
}

fn has_non_finite(value: &Value) -> bool {
    match value {
        Value::Float(number) => !number.is_finite(),
        Value::Array(items) => items.iter().any(has_non_finite),
        Value::Table(table) => table.values().any(has_non_finite),
        _ => false,
    }
}

/// Removes each value that does not parse from `table`, and returns the keys and reasons in order.
///
/// The list of bindings is removed as a whole, because bindings are identified by their index.
pub(super) fn take_unreadable(table: &mut Table) -> Vec<(String, String)> {
    let sections = defaults();
    let mut found: Vec<(String, String)> = Vec::new();
    let mut good = Table::new();
    for (name, value) in std::mem::take(table) {
        if let ("bindings", Value::Array(bindings)) = (name.as_str(), &value) {
            let before = found.len();
            bindings.iter().enumerate().for_each(|(i, binding)| look_at_binding(i, binding, &mut found));
            if found.len() == before {
                good.insert(name, value);
            }
            continue;
        }
        let depth = match name.as_str() {
            "extensions" => 3,
            name if sections.get(name).is_some_and(Value::is_table) => 2,
            _ => 1,
        };
        let mut alone = Vec::new();
        split(&mut vec![name], value, depth, &mut alone);
        for (path, value) in alone {
            let mut one = Table::new();
            insert(&mut one, &path, value.clone());
            match parse(&one) {
                Ok(_) => insert(&mut good, &path, value),
                Err(error) => {
                    let reason = why(&path, error.message());
                    // An invalid class name fails every key of its extension. Report it once.
                    if found.last().is_none_or(|(_, last)| *last != reason || path.len() < 3) {
                        found.push((dotted(&path), reason));
                    }
                }
            }
        }
    }
    *table = good;
    found
}

/// Checks each key of a binding separately, then the whole binding, which detects missing keys.
fn look_at_binding(i: usize, binding: &Value, found: &mut Vec<(String, String)>) {
    let number = format!("[{i}]");
    let path = ["bindings".to_owned(), number];
    let read = |binding: Value| {
        let mut one = Table::new();
        one.insert("bindings".to_owned(), Value::Array(vec![binding]));
        parse(&one)
    };
    let before = found.len();
    for (key, value) in binding.as_table().into_iter().flatten() {
        let mut one = Table::new();
        // `filters` is required for any binding to parse.
        one.insert("filters".to_owned(), Value::Array(Vec::new()));
        one.insert(key.clone(), value.clone());
        if let Err(error) = read(Value::Table(one)) {
            let path = [&path[..], std::slice::from_ref(key)].concat();
            found.push((dotted(&path), why(&path, error.message())));
        }
    }
    if found.len() == before
        && let Err(error) = read(binding.clone())
    {
        found.push((dotted(&path), why(&path, error.message())));
    }
}

/// Splits a value into parts that can be parsed independently, with their paths: the values at `depth`, and
/// any non-table or empty values above it.
fn split(path: &mut Vec<String>, value: Value, depth: usize, alone: &mut Vec<(Vec<String>, Value)>) {
    match value {
        Value::Table(table) if path.len() < depth && !table.is_empty() => {
            for (key, value) in table {
                path.push(key);
                split(path, value, depth, alone);
                path.pop();
            }
        }
        value => alone.push((path.clone(), value)),
    }
}

fn insert(table: &mut Table, path: &[String], value: Value) {
    let Some((first, below)) = path.split_first() else { return };
    if below.is_empty() {
        table.insert(first.clone(), value);
        return;
    }
    let level = table.entry(first.clone()).or_insert_with(|| Value::Table(Table::new()));
    if let Value::Table(level) = level {
        insert(level, below, value);
    }
}

/// Rewrites a deserialization error so that it can follow the key in a sentence.
pub(super) fn why(path: &[String], message: &str) -> String {
    let message = one_line(message);
    let Some(rest) = message.strip_prefix("unknown field ") else {
        // Hide Rust type names from the operator.
        return match message.split_once(", expected struct ") {
            Some((found, _)) => format!("is invalid: {found}, expected a table"),
            None => format!("is invalid: {message}"),
        };
    };
    let names: Vec<&str> = rest.split('`').skip(1).step_by(2).collect();
    let Some((unknown, known)) = names.split_first() else { return format!("is not a known key: {message}") };
    let instead = match nearest(unknown, known) {
        Some(best) => format!("did you mean `{best}`?"),
        None => format!("expected one of {}", known.join(", ")),
    };
    match path.last() {
        Some(last) if last == unknown => format!("is not a known key; {instead}"),
        _ if path.first().is_some_and(|first| first == unknown) => {
            format!("is not a known key: there is no section `{unknown}`; {instead}")
        }
        _ => format!("has an unknown key `{unknown}`; {instead}"),
    }
}

/// Returns the known name that is closest to a misspelled one.
pub(crate) fn nearest<'k>(unknown: &str, known: &[&'k str]) -> Option<&'k str> {
    let distance = |name: &str| strsim::damerau_levenshtein(unknown, name);
    let best = known.iter().copied().min_by_key(|name| distance(name));
    // A suggestion that differs in more than half its length is unhelpful.
    best.filter(|best| distance(best) <= best.len().div_ceil(2))
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

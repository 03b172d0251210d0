//! TOML document handling. It finds each value that does not parse, and the line on which each key appears.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue, Error};
use toml::value::Datetime;
use toml::{Table, Value};
use weir_text::nearest;

use super::Config;

/// Returns the default configuration as a document.
pub(super) fn defaults() -> Table {
    Table::try_from(Config::default()).expect("the default configuration serializes to TOML")
}

/// Line numbers of a file, by dotted key.
#[derive(Debug, Default)]
pub struct KeyLines(BTreeMap<String, usize>);

/// Settings of Pulsar and RocketMQ, each with what weir has instead.
const FOREIGN_KEYS: [(&str, &str); 5] = [
    ("pulsarResourcesExtendedClassName", "`listing.class`"),
    ("enableBrokerTopicListWatcher", "`listing.watchers`"),
    ("entryFilterNames", "`filters` in [[bindings]]"),
    ("entryFiltersDirectory", "`plugins.directory`"),
    ("clientUploadFilterClassEnable", "`rocketmq.upload`"),
];

/// Names weir's key for a broker's setting, however its words are joined.
fn foreign_key_hint(key: &str) -> Option<String> {
    let key = key.trim().replace(['-', '_'], "");
    let (name, own) = FOREIGN_KEYS.iter().find(|(name, _)| name.eq_ignore_ascii_case(&key))?;
    Some(format!("in place of the broker's {name}, weir has {own}"))
}

/// Parses TOML text into its values and their line numbers.
///
/// # Errors
/// Returns every syntax error that the parser finds, with its line.
pub fn parse_toml(text: &str) -> Result<(Table, KeyLines), Vec<(usize, String)>> {
    let line_ends = Vec::from_iter(text.match_indices('\n').map(|(offset, _)| offset));
    let line_at = |offset: usize| 1 + line_ends.partition_point(|end| *end < offset);
    let describe = |error: &Error| {
        let span = error.span().unwrap_or_default();
        let mut reason = one_line(error.message());
        // A no-break space or a typographic quote looks correct in an editor.
        if let Some(c) = text.get(span.start..).and_then(|rest| rest.chars().next()).filter(|c| !c.is_ascii())
        {
            reason.push_str(&format!(" (found U+{:04X}, which is not ASCII)", u32::from(c)));
        }
        // A line from a broker's configuration file has no quotes around its value.
        let line = line_at(span.start);
        let key = text.lines().nth(line - 1).and_then(|line| line.split_once('='));
        reason.extend(key.and_then(|(key, _)| foreign_key_hint(key)).map(|hint| format!("; {hint}")));
        (line, reason)
    };
    let (table, errors) = DeTable::parse_recoverable(text);
    if !errors.is_empty() {
        let mut problems: Vec<_> = errors.iter().map(describe).collect();
        problems.dedup();
        return Err(problems);
    }
    // Only this second parse detects integers that exceed 64 bits.
    let values = text.parse().map_err(|error| vec![describe(&error)])?;
    let mut lines = KeyLines::default();
    lines.add_table(table.get_ref(), &mut Vec::new(), &line_at);
    Ok((values, lines))
}

impl KeyLines {
    /// Returns the line of a key or, if the key is absent, of its nearest ancestor.
    pub fn line(&self, key: &str) -> Option<usize> {
        let ends = key.match_indices(['.', '[']).map(|(offset, _)| offset).chain([key.len()]);
        ends.rev().find_map(|end| self.0.get(&key[..end]).copied())
    }

    /// Returns whether the file sets exactly this key.
    pub(super) fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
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
    let mut document = Value::Table(table.clone());
    unify_times(&mut document);
    document.try_into()
}

/// Gives each time its seconds, and no fraction of zero. An extension gets a time as text, which then does not depend on
/// how the file spells it.
fn unify_times(value: &mut Value) {
    match value {
        Value::Datetime(Datetime { time: Some(time), .. }) => {
            time.second.get_or_insert(0);
            time.nanosecond.take_if(|fraction| *fraction == 0);
        }
        Value::Array(items) => items.iter_mut().for_each(unify_times),
        Value::Table(table) => table.iter_mut().for_each(|(_, value)| unify_times(value)),
        _ => {}
    }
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
/// A list of bindings or payloads is removed as a whole, because its entries are identified by their index.
pub(super) fn remove_invalid(table: &mut Table) -> Vec<(String, String)> {
    let sections = defaults();
    let mut problems: Vec<(String, String)> = Vec::new();
    let mut valid = Table::new();
    for (name, value) in std::mem::take(table) {
        if let (list @ ("bindings" | "payloads"), Value::Array(entries)) = (name.as_str(), &value) {
            let before = problems.len();
            entries.iter().enumerate().for_each(|(i, entry)| check_entry(list, i, entry, &mut problems));
            if problems.len() == before {
                valid.insert(name, value);
            }
            continue;
        }
        let depth = match name.as_str() {
            "extensions" => 3,
            name if sections.get(name).is_some_and(Value::is_table) => 2,
            _ => 1,
        };
        let mut parts = Vec::new();
        split(&mut vec![name], value, depth, &mut parts);
        for (path, value) in parts {
            let mut single = Table::new();
            insert(&mut single, &path, value.clone());
            match parse(&single) {
                Ok(_) => insert(&mut valid, &path, value),
                Err(error) => {
                    let reason = describe_error(&path, error.message());
                    // An invalid class name fails every key of its extension. Report it once.
                    if problems.last().is_none_or(|(_, last)| *last != reason || path.len() < 3) {
                        problems.push((dotted(&path), reason));
                    }
                }
            }
        }
    }
    *table = valid;
    problems
}

/// Checks each key of an entry separately, then the whole entry, which detects missing keys.
fn check_entry(list: &str, i: usize, entry: &Value, problems: &mut Vec<(String, String)>) {
    let path = [list.to_owned(), format!("[{i}]")];
    let read = |entry| parse(&Table::from_iter([(list.to_owned(), Value::Array(vec![entry]))]));
    let before = problems.len();
    for (key, value) in entry.as_table().into_iter().flatten() {
        let mut single = Table::new();
        // `filters` is required for any binding to parse.
        single.extend((list == "bindings").then(|| ("filters".to_owned(), Value::Array(Vec::new()))));
        single.insert(key.clone(), value.clone());
        if let Err(error) = read(Value::Table(single)) {
            let path = [&path[..], std::slice::from_ref(key)].concat();
            problems.push((dotted(&path), describe_error(&path, error.message())));
        }
    }
    if problems.len() == before
        && let Err(error) = read(entry.clone())
    {
        problems.push((dotted(&path), describe_error(&path, error.message())));
    }
}

/// Splits a value into parts that can be parsed independently, with their paths: the values at `depth`, and
/// any non-table or empty values above it.
fn split(path: &mut Vec<String>, value: Value, depth: usize, parts: &mut Vec<(Vec<String>, Value)>) {
    match value {
        Value::Table(table) if path.len() < depth && !table.is_empty() => {
            for (key, value) in table {
                path.push(key);
                split(path, value, depth, parts);
                path.pop();
            }
        }
        value => parts.push((path.clone(), value)),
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
pub(super) fn describe_error(path: &[String], message: &str) -> String {
    if path == ["listen", "token"] {
        // The message would quote the token.
        return "is invalid: expected a string in quotes".to_owned();
    }
    let message = one_line(message);
    let Some(rest) = message.strip_prefix("unknown field ") else {
        // Hide Rust type names from the operator.
        return match message.split_once(", expected struct ") {
            Some((actual, _)) => format!("is invalid: {actual}, expected a table"),
            None => format!("is invalid: {message}"),
        };
    };
    let names: Vec<&str> = rest.split('`').skip(1).step_by(2).collect();
    let Some((unknown, known)) = names.split_first() else { return format!("is not a known key: {message}") };
    if let Some(hint) = path.iter().map(String::as_str).chain([*unknown]).find_map(foreign_key_hint) {
        return format!("is not a known key; {hint}");
    }
    let is_in_class = path.len() == 3 && path[0] == "extensions";
    let suggestion = match nearest(unknown, known) {
        _ if is_in_class && !path[1].contains('.') && unknown.starts_with(char::is_uppercase) => {
            format!("a class name needs quotes, as in [extensions.\"{}.{unknown}\"]", path[1])
        }
        best if is_in_class => format!(
            "{}a setting of the class itself belongs into config = {{ {unknown} = … }}",
            best.map_or_else(
                || format!("expected one of {}; ", known.join(", ")),
                |best| format!("did you mean `{best}`? Otherwise, ")
            )
        ),
        Some(best) => format!("did you mean `{best}`?"),
        None => format!("expected one of {}", known.join(", ")),
    };
    match path.last() {
        Some(last) if last == unknown => format!("is not a known key; {suggestion}"),
        _ if path.first().is_some_and(|first| first == unknown) => {
            format!("is not a known key: there is no section `{unknown}`; {suggestion}")
        }
        _ => format!("has an unknown key `{unknown}`; {suggestion}"),
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Source: `weir config print` of c22b522e.
    #[test]
    fn extension_gets_a_time_in_one_spelling() {
        let times = "[2027-01-01T10:00:00.000Z, 2027-01-01T10:00Z, 09:00, 10:00:00.500, 2027-01-01]";
        let (table, _) = parse_toml(&format!("[extensions.'a.B']\nconfig = {{ at = {times} }}")).unwrap();
        assert_eq!(
            serde_json::json!(parse(&table).unwrap())["extensions"]["a.B"]["config"]["at"],
            serde_json::json!([
                "2027-01-01T10:00:00Z",
                "2027-01-01T10:00:00Z",
                "09:00:00",
                "10:00:00.5",
                "2027-01-01"
            ])
        );
    }
}

//! Payload paths in unit tests, where there is no host. They follow the cases in weir's `paths.tsv`.

use regex_lite::{Captures, Regex};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::message::Cell;
use crate::Error;

const MAX_NAMES: usize = 32;
const MAX_DOUBLE_DIGITS: usize = 17;
/// Whole doubles up to this size are exact.
const EXACT_DOUBLES: f64 = (1_u64 << 53) as f64;

/// What weir reads beyond standard JSON: names that are bare numbers, and Python's words for some doubles.
const EXTENSIONS: &str = r#""(?:[^"\\]|\\.)*"|(-?\d[\d.eE+-]*)\s*:|(NaN|-?Infinity)"#;
/// The numbers that stand for those words while a payload is parsed.
const STAND_INS: [(&str, &str); 3] = [("NaN", "7e77777"), ("Infinity", "8e88888"), ("-Infinity", "9e99999")];

/// Returns the cell of a path in a JSON document, or the error for which weir would fail the message.
pub(super) fn cell_at(path: &str, kind: &str, document: &[u8]) -> Result<Option<Cell>, Error> {
    let names = names(path).ok_or_else(|| Error::new(format_args!("invalid path {path:?}")))?;
    let document = standard_json(str::from_utf8(document)?, kind)?;
    serde_json::from_str::<IgnoredAny>(&document)?;
    let mut value = document.trim();
    for name in names {
        if let Some(members) = value.strip_prefix('{') {
            value = member(members, &name)?.unwrap_or("null");
        } else if value != "null" {
            return Err(Error::new(format_args!("{path} does not lead through objects")));
        }
    }
    let cell = match kind {
        _ if value == "null" => return Ok(None),
        "text" => serde_json::from_str(value).ok().map(Cell::Text),
        "i64" => integer(value).map(Cell::Number),
        "f64" => float(value).map(|number| Cell::Number(number.to_bits().cast_signed())),
        "bool" => value.parse::<bool>().ok().map(|flag| Cell::Number(flag.into())),
        _ => serde_json::from_str::<Value>(value).is_ok().then(|| Cell::Text(value.to_owned())),
    };
    cell.map(Some)
        .ok_or_else(|| Error::new(format_args!("{path} is {value}, which {kind} cannot hold exactly")))
}

/// Parses the JSON value at the start of a text, and returns it with what follows.
fn first<'a, T: Deserialize<'a>>(text: &'a str) -> serde_json::Result<(T, &'a str)> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next().unwrap_or_else(|| serde_json::from_str(text))?;
    Ok((value, &text[values.byte_offset()..]))
}

fn names(mut rest: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    while !rest.is_empty() || names.is_empty() {
        if let Some(quoted) = rest.strip_prefix('[') {
            let (name, after) = first(quoted).ok()?;
            names.push(name);
            rest = after.strip_prefix(']')?;
            continue;
        }
        let start = if names.is_empty() { rest } else { rest.strip_prefix('.')? };
        let end = start.find(|c: char| c.is_whitespace() || ".[]*\"'".contains(c)).unwrap_or(start.len());
        if matches!(&start[..end], "" | "$") {
            return None;
        }
        names.push(start[..end].to_owned());
        rest = &start[end..];
    }
    (names.len() <= MAX_NAMES).then_some(names)
}

fn standard_json(document: &str, kind: &str) -> Result<String, Error> {
    let replacement = |token: &Captures<'_>| {
        let word = STAND_INS.iter().find(|(word, _)| *word == &token[0]);
        match (token.get(1), word) {
            (Some(name), _) => format!("\"{}\":", name.as_str()),
            (_, Some((word, _))) if kind == "json" => format!("\"{word}\""),
            (_, Some((_, number))) => format!(" {number} "),
            (None, None) => token[0].to_owned(),
        }
    };
    let document = document.strip_prefix('\u{feff}').unwrap_or(document);
    Ok(Regex::new(EXTENSIONS)?.replace_all(document, replacement).into_owned())
}

/// Returns the text of the last member with a name. `members` follows the opening brace of a valid object.
fn member<'a>(mut members: &'a str, wanted: &str) -> serde_json::Result<Option<&'a str>> {
    let skip_mark = |text: &'a str| text.trim_start_matches(|c: char| c.is_whitespace() || ":,".contains(c));
    let mut found = None;
    while skip_mark(members).starts_with('"') {
        let (name, after) = first::<String>(skip_mark(members))?;
        let value = skip_mark(after);
        members = first::<IgnoredAny>(value)?.1;
        if name == wanted {
            found = Some(&value[..value.len() - members.len()]);
        }
    }
    Ok(found)
}

/// Returns whether a number has more digits than a double.
fn is_long(number: &str) -> bool {
    let mantissa = number.split(['e', 'E']).next().unwrap_or(number).trim_start_matches(['-', '0', '.']);
    mantissa.bytes().filter(u8::is_ascii_digit).count() > MAX_DOUBLE_DIGITS
}

/// Returns the integer whose digits weir keeps. It reads other numbers as doubles.
fn whole(number: &str) -> Option<&str> {
    let (whole, fraction) = number.split_once('.').filter(|_| is_long(number)).unwrap_or((number, ""));
    (!whole.contains(['.', 'e', 'E']) && fraction.bytes().all(|digit| digit == b'0')).then_some(whole)
}

fn integer(value: &str) -> Option<i64> {
    if let Some(digits) = whole(value) {
        return digits.parse().ok();
    }
    let number = value.parse::<f64>().ok()?;
    (!is_long(value) && number.fract() == 0.0 && number.abs() < EXACT_DOUBLES).then_some(number as i64)
}

fn float(value: &str) -> Option<f64> {
    if let Some((word, _)) = STAND_INS.iter().find(|(_, number)| *number == value) {
        return word.parse().ok();
    }
    let number = value.parse::<f64>().ok().filter(|number| number.is_finite())?;
    whole(value)
        .is_none_or(|digits| digits == format!("{number:.0}") || digits == number.to_string())
        .then_some(number)
}

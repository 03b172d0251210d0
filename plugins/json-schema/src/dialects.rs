//! What common tools write beyond the standard, in its standard form.

use serde_json::{Map, Value, json};

/// The keywords whose values are data, and those whose values are schemas by name.
const DATA: [&str; 5] = ["const", "default", "enum", "example", "examples"];
const BY_NAME: [&str; 7] = [
    "$defs",
    "definitions",
    "dependencies",
    "dependentSchemas",
    "patternProperties",
    "properties",
    "schemas",
];

/// The keywords besides `type` and `enum` that can refuse a null.
const REFUSING_NULL: [&str; 9] = ["$ref", "allOf", "anyOf", "const", "else", "if", "not", "oneOf", "then"];

pub(crate) fn standardize(schema: &mut Value) {
    let keywords = match schema {
        Value::Array(schemas) => return schemas.iter_mut().for_each(standardize),
        Value::Object(keywords) => keywords,
        _ => return,
    };
    for (keyword, value) in keywords.iter_mut().filter(|(keyword, _)| !DATA.contains(&keyword.as_str())) {
        match value {
            Value::String(pattern) if keyword == "pattern" => *pattern = escape_hyphens(pattern),
            Value::Object(schemas) if BY_NAME.contains(&keyword.as_str()) => {
                schemas.values_mut().for_each(standardize);
                if keyword == "patternProperties" {
                    let patterns = std::mem::take(schemas).into_iter();
                    schemas.extend(patterns.map(|(pattern, schema)| (escape_hyphens(&pattern), schema)));
                }
            }
            other => standardize(other),
        }
    }
    // This address stood for the latest draft.
    let draft = keywords.get("$schema").and_then(Value::as_str);
    if draft.is_some_and(|it| it.trim_end_matches('#').ends_with("://json-schema.org/schema")) {
        keywords.remove("$schema");
    }
    if ["nullable", "x-nullable"].iter().any(|keyword| keywords.get(*keyword) == Some(&Value::Bool(true))) {
        allow_null(keywords);
    }
}

/// Implements OpenAPI's `nullable`. Most keywords stay in place, because a `$ref` may point into them.
fn allow_null(keywords: &mut Map<String, Value>) {
    for (keyword, null) in [("type", json!("null")), ("enum", Value::Null)] {
        let Some(allowed) = keywords.get_mut(keyword) else { continue };
        if allowed.is_string() {
            *allowed = json!([allowed.take()]);
        }
        if let Some(list) = allowed.as_array_mut().filter(|list| !list.contains(&null)) {
            list.push(null);
        }
    }
    let others = Map::from_iter(REFUSING_NULL.iter().filter_map(|keyword| keywords.remove_entry(*keyword)));
    if !others.is_empty() {
        keywords.insert("anyOf".to_owned(), json!([{ "type": "null" }, others]));
    }
}

/// Escapes a hyphen beside a class such as `\w`, which JavaScript, Java and PCRE take literally, as in `[\w-.]`.
fn escape_hyphens(pattern: &str) -> String {
    let is_class =
        |token: &&str| matches!(token.as_bytes(), [b'\\', b'd' | b'D' | b's' | b'S' | b'w' | b'W']);
    let (mut tokens, mut rest) = (Vec::new(), pattern);
    while !rest.is_empty() {
        let length = rest.chars().take(if rest.starts_with('\\') { 2 } else { 1 }).map(char::len_utf8).sum();
        tokens.push(&rest[..length]);
        rest = &rest[length..];
    }
    let is_literal = |index: usize| tokens[index.saturating_sub(1)..].iter().take(3).any(is_class);
    let escaped = tokens
        .iter()
        .enumerate()
        .map(|(index, token)| if *token == "-" && index > 0 && is_literal(index) { r"\-" } else { token });
    escaped.collect()
}

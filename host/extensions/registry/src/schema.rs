//! Validation of configurations against the JSON Schema that an artifact declares.
//!
//! The schema is untrusted. It cannot reference other documents (nothing is fetched), its patterns are
//! matched in linear time, and its size is limited with references expanded. Without that limit, a 4 KB
//! schema of forty definitions that each reference the next twice would take exponential time to check, and a
//! chain of thousands would overflow the stack during compilation.

use std::collections::HashMap;
use std::ptr;
use std::sync::Arc;

use serde_json::{Value, json};
use weir_types::ClassName;

use crate::errors::{ConfigRejection, path_prefix};

/// Maximum size of a schema, in bytes of JSON. The sample extensions' schemas have a few hundred.
pub(crate) const MAX_SCHEMA_BYTES: usize = 256 * 1024;

/// Maximum number of values in a schema with its references expanded. The sample extensions' schemas have
/// fewer than a hundred.
const MAX_EXPANDED_VALUES: u64 = 100_000;

/// Maximum nesting depth of a schema, following references.
const MAX_DEPTH: usize = 100;

/// Maximum size of a configuration, in bytes of JSON. It is held in memory once per version and passed to
/// every instance.
pub const MAX_CONFIG_BYTES: usize = 256 * 1024;

/// Maximum nesting depth of a new configuration. Common JSON parsers stop at 127 levels, and stored records
/// and admin responses add up to four levels around a configuration.
const MAX_CONFIG_DEPTH: usize = 120;

/// `serde_json` treats an object that starts with this key as a document embedded in a string, or fails.
const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// Checks that a new configuration can be stored and read back, independently of its extension. Stored
/// configurations are not checked again.
///
/// # Errors
/// Returns a message that names the exceeded limit.
pub fn check_config_limits(config: &Value) -> Result<(), String> {
    check_nesting(config, MAX_CONFIG_DEPTH)?;
    check_size(&config.to_string())
}

pub(crate) fn check_size(config: &str) -> Result<(), String> {
    match config.len() {
        0..=MAX_CONFIG_BYTES => Ok(()),
        size => Err(format!("the configuration has {size} bytes; the limit is {MAX_CONFIG_BYTES}")),
    }
}

fn check_nesting(value: &Value, levels: usize) -> Result<(), String> {
    let check = |inner| check_nesting(inner, levels - 1);
    match value {
        Value::Array(_) | Value::Object(_) if levels == 0 => {
            Err(format!("the configuration is nested deeper than {MAX_CONFIG_DEPTH} levels"))
        }
        Value::Object(members) if members.contains_key(RESERVED_KEY) => {
            Err(format!("the key {RESERVED_KEY:?} is reserved"))
        }
        Value::Object(members) => members.values().try_for_each(check),
        Value::Array(items) => items.iter().try_for_each(check),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(()),
    }
}

/// The validator's text starts with the value, so a long one is left out to keep the cause in view.
fn describe(error: &jsonschema::ValidationError<'_>) -> String {
    const MAX_QUOTED_BYTES: usize = 100;
    if error.instance().to_string().len() > MAX_QUOTED_BYTES {
        return one_line(&error.masked_with("the value").to_string());
    }
    one_line(&error.to_string())
}

pub(crate) struct Schema {
    validator: jsonschema::Validator,
}

impl Schema {
    /// Compiles the schema that an artifact declares.
    ///
    /// # Errors
    /// Fails if it is not a valid JSON Schema, is too large, or references itself or another document.
    pub(crate) fn compile(schema: &Value) -> Result<Self, String> {
        let size = schema.to_string().len();
        if size > MAX_SCHEMA_BYTES {
            return Err(format!(
                "the configuration schema has {size} bytes; the limit is {MAX_SCHEMA_BYTES}"
            ));
        }
        SchemaMeasurer { root: schema, measured: HashMap::new() }.measure(schema, 0).map_err(|reason| {
            format!(
                "the configuration schema is not a valid JSON Schema in the subset that weir supports: \
                 {reason}"
            )
        })?;
        let options = jsonschema::options().with_pattern_options(jsonschema::PatternOptions::regex());
        options.build(schema).map(|validator| Self { validator }).map_err(|error| {
            format!("the configuration schema is not a valid JSON Schema: {}", one_line(&error.to_string()))
        })
    }

    /// A rejection has the path of the first invalid value, and its reason also lists further errors.
    pub(crate) fn check(&self, config: &Value) -> Result<(), ConfigRejection> {
        /// Maximum number of errors reported at once.
        const MAX_ERRORS: usize = 10;
        let errors = self.validator.iter_errors(config).take(MAX_ERRORS);
        let mut messages = errors.map(|error| (error.instance_path().to_string(), describe(&error)));
        let Some((path, mut reason)) = messages.next() else { return Ok(()) };
        for (path, message) in messages {
            reason.push_str(&format!("; {}{message}", path_prefix(&path)));
        }
        Err(ConfigRejection { path, ..ConfigRejection::whole(reason) })
    }
}

/// Measures a schema with its references expanded, before the validator follows them.
struct SchemaMeasurer<'s> {
    root: &'s Value,
    /// Sizes by node address, so that a node referenced twice is visited once.
    measured: HashMap<*const Value, ExpandedSize>,
}

/// The size of a subschema with its references expanded.
#[derive(Clone, Copy)]
struct ExpandedSize {
    values: u64,
    /// Number of levels below the subschema.
    height: usize,
}

impl ExpandedSize {
    fn add(&mut self, inner: Self) {
        self.values += inner.values;
        self.height = self.height.max(inner.height + 1);
    }
}

impl<'s> SchemaMeasurer<'s> {
    fn measure(&mut self, node: &'s Value, depth: usize) -> Result<ExpandedSize, String> {
        let measured = self.measured.get(&ptr::from_ref(node)).copied();
        if depth + measured.map_or(0, |measured| measured.height) > MAX_DEPTH {
            return Err(format!("the schema is nested deeper than {MAX_DEPTH} levels or refers to itself"));
        }
        if let Some(measured) = measured {
            return Ok(measured);
        }
        let mut size = ExpandedSize { values: 1, height: 0 };
        match node {
            Value::Array(items) => {
                for item in items {
                    size.add(self.measure(item, depth + 1)?);
                }
            }
            Value::Object(members) => {
                for (key, member) in members {
                    let next = match (key.as_str(), member) {
                        ("$ref", Value::String(reference)) => self.resolve(reference)?,
                        // Dynamic references are resolved only during validation, and a nested `$id` changes
                        // what a reference means.
                        ("$dynamicRef" | "$recursiveRef", Value::String(_)) => {
                            return Err(format!("{key} is not supported; use $ref"));
                        }
                        ("$id", Value::String(_)) if depth > 0 => {
                            return Err("$id is supported only at the root".to_owned());
                        }
                        ("$schema", Value::String(draft)) if draft.contains("draft-04") => {
                            return Err("draft 4 is not supported; use a later draft".to_owned());
                        }
                        _ => member,
                    };
                    size.add(self.measure(next, depth + 1)?);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
        if size.values > MAX_EXPANDED_VALUES {
            return Err(format!(
                "the schema is larger than {MAX_EXPANDED_VALUES} values with its references expanded"
            ));
        }
        self.measured.insert(ptr::from_ref(node), size);
        Ok(size)
    }

    fn resolve(&self, reference: &str) -> Result<&'s Value, String> {
        let place = reference.strip_prefix('#').filter(|pointer| !pointer.contains('%'));
        place.and_then(|pointer| self.root.pointer(pointer)).ok_or_else(|| {
            format!(
                "cannot resolve the reference {:?}; expected a JSON pointer into the schema (#/…/…)",
                reference.chars().take(100).collect::<String>()
            )
        })
    }
}

/// Truncates an untrusted message to one line that fits in a table.
fn one_line(text: &str) -> String {
    const MAX_CHARS: usize = 300;
    let line = text.lines().next().unwrap_or("no reason given");
    match line.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line.to_owned(),
    }
}

/// Returns the configuration of an unconfigured extension.
pub(crate) fn empty_config() -> Value {
    json!({})
}

/// Class configurations from the configuration file or the REST API, whether or not the class is registered.
pub(crate) type ClassConfigs = HashMap<ClassName, Arc<Value>>;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(depth: usize, key: &str, innermost: Value) -> Value {
        (0..depth).fold(innermost, |inner, _| json!({ key: inner }))
    }

    #[test]
    fn configuration_within_limits_round_trips() {
        for config in [nested(120, "a", json!(1)), json!([f64::MAX, f64::MIN, 5e-324, u64::MAX]), json!("\0")]
        {
            check_config_limits(&config).unwrap();
            serde_json::from_str::<Value>(&nested(4, "record", config).to_string()).unwrap();
        }
        for (config, cause) in [
            (nested(121, "a", json!(1)), "deeper than 120 levels"),
            (nested(120, "a", json!([])), "deeper than 120 levels"),
            (json!({ "a": [{ "b": 1, RESERVED_KEY: 5 }] }), "is reserved"),
            (json!("x".repeat(MAX_CONFIG_BYTES)), "has 262146 bytes"),
        ] {
            let error = check_config_limits(&config).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    /// Each definition references one that has already been measured.
    #[test]
    fn schema_depth_accumulates_across_references() {
        let schema = |definitions: usize| {
            let mut all = json!({ "d00": true });
            for n in 1..=definitions {
                all[format!("d{n:02}")] =
                    nested(40, "not", json!({ "$ref": format!("#/$defs/d{:02}", n - 1) }));
            }
            json!({ "$defs": all, "$ref": format!("#/$defs/d{definitions:02}") })
        };
        assert!(Schema::compile(&schema(2)).is_ok());
        for definitions in [3, 60] {
            let error = Schema::compile(&schema(definitions)).err().unwrap();
            assert!(error.contains("nested deeper than 100"), "{error}");
        }
    }
}

//! Configurations against the JSON Schema that an artifact declares for them.
//!
//! The schema comes from the artifact, so from a stranger: it may name no other document (nothing is
//! fetched), its patterns are matched in linear time, and its size is bounded, with its references
//! written out: forty definitions that each refer twice to the next are a schema of 4 KB that would be
//! checked until the end of the world, and a chain of thousands would be compiled until the end of the
//! stack.

use std::collections::HashMap;
use std::ptr;

use serde_json::Value;

use super::errors::at;

/// The largest schema that is taken, in bytes of JSON. The samples' have some hundreds.
pub const MAX_SCHEMA_BYTES: usize = 256 * 1024;

/// How many values a schema may come to with each reference replaced by what it refers to. The samples'
/// come to less than a hundred.
const MAX_WRITTEN_OUT: u64 = 100_000;

/// How deep a schema may nest, references followed.
const MAX_DEPTH: usize = 100;

/// The largest configuration that is taken, in bytes of JSON. It is kept in memory once a version and
/// handed to every instance.
pub const MAX_CONFIG_BYTES: usize = 256 * 1024;

/// How deep a new configuration may nest. Common JSON readers stop at 127 levels, and records and admin responses
/// add up to four around a configuration.
pub const MAX_CONFIG_DEPTH: usize = 120;

/// `serde_json` reads an object that begins with this key as a document in a string, or fails.
const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// Checks that a new configuration can be stored and read back, whatever its extension says of it. Configurations
/// that are already stored are not checked again.
///
/// # Errors
/// The limit that it exceeds.
pub fn check_config_limits(config: &Value) -> Result<(), String> {
    check_nesting(config, MAX_CONFIG_DEPTH)?;
    match config.to_string().len() {
        0..=MAX_CONFIG_BYTES => Ok(()),
        size => Err(format!("it has {size} bytes, at most {MAX_CONFIG_BYTES} are taken")),
    }
}

fn check_nesting(value: &Value, levels: usize) -> Result<(), String> {
    let check = |inner| check_nesting(inner, levels - 1);
    match value {
        Value::Array(_) | Value::Object(_) if levels == 0 => {
            Err(format!("it is nested deeper than {MAX_CONFIG_DEPTH} levels"))
        }
        Value::Object(members) if members.contains_key(RESERVED_KEY) => {
            Err(format!("the key {RESERVED_KEY:?} is reserved"))
        }
        Value::Object(members) => members.values().try_for_each(check),
        Value::Array(items) => items.iter().try_for_each(check),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(()),
    }
}

/// A configuration is not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// Where in the configuration, as a JSON pointer; empty for the whole.
    pub path: String,
    /// What is wrong there.
    pub reason: String,
    /// The extension was asked and *broke*, where it should have said no.
    pub broke: bool,
}

impl Refusal {
    /// Of a configuration as a whole.
    pub(crate) fn whole(reason: String) -> Self {
        Self { path: String::new(), reason, broke: false }
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", at(&self.path), self.reason)
    }
}

/// A compiled schema.
pub(crate) struct Schema {
    validator: jsonschema::Validator,
}

impl Schema {
    /// Compiles what an artifact declared.
    ///
    /// # Errors
    /// When it is no JSON Schema, is too large, or refers to itself or to another document.
    pub(crate) fn compile(schema: &Value) -> Result<Self, String> {
        let size = schema.to_string().len();
        if size > MAX_SCHEMA_BYTES {
            return Err(format!("its schema has {size} bytes, at most {MAX_SCHEMA_BYTES} are taken"));
        }
        References { root: schema, known: HashMap::new() }.written_out(schema, 0).map_err(|reason| {
            format!("its configuration schema is not a valid JSON Schema as weir takes them: {reason}")
        })?;
        jsonschema::options()
            .with_pattern_options(jsonschema::PatternOptions::regex())
            .build(schema)
            .map(|validator| Self { validator })
            .map_err(|error| {
                format!(
                    "its configuration schema is not a valid JSON Schema: {}",
                    one_line(&error.to_string())
                )
            })
    }

    /// Checks a configuration.
    ///
    /// # Errors
    /// With the first place that is wrong, and why; what is wrong elsewhere is told with it.
    pub(crate) fn check(&self, config: &Value) -> Result<(), Refusal> {
        /// What else is wrong will be found when these are right.
        const MOST: usize = 10;
        let errors = self.validator.iter_errors(config).take(MOST);
        let mut wrong = errors.map(|error| (error.instance_path().to_string(), one_line(&error.to_string())));
        let Some((path, mut reason)) = wrong.next() else { return Ok(()) };
        for (path, also) in wrong {
            reason.push_str(&format!("; {}{also}", at(&path)));
        }
        Err(Refusal { path, reason, broke: false })
    }
}

/// Follows the references of a schema, before anything else does.
struct References<'s> {
    root: &'s Value,
    /// What was counted, by place: what is referred to twice is looked at once.
    known: HashMap<*const Value, Extent>,
}

/// The size of a part of a schema with its references written out.
#[derive(Clone, Copy)]
struct Extent {
    values: u64,
    /// Levels below it.
    height: usize,
}

impl Extent {
    fn add(&mut self, inner: Self) {
        self.values += inner.values;
        self.height = self.height.max(inner.height + 1);
    }
}

impl<'s> References<'s> {
    /// How many values `at` comes to, references written out.
    fn written_out(&mut self, at: &'s Value, depth: usize) -> Result<Extent, String> {
        let known = self.known.get(&ptr::from_ref(at)).copied();
        if depth + known.map_or(0, |known| known.height) > MAX_DEPTH {
            return Err(format!("it nests deeper than {MAX_DEPTH}, or refers to itself"));
        }
        if let Some(known) = known {
            return Ok(known);
        }
        let mut extent = Extent { values: 1, height: 0 };
        match at {
            Value::Array(items) => {
                for item in items {
                    extent.add(self.written_out(item, depth + 1)?);
                }
            }
            Value::Object(members) => {
                for (key, member) in members {
                    let next = match (key.as_str(), member) {
                        ("$ref", Value::String(to)) => self.target(to)?,
                        // These two find their target only as a configuration is checked, and this one
                        // changes what a reference means.
                        ("$dynamicRef" | "$recursiveRef", Value::String(_)) => {
                            return Err(format!("{key} is not taken, $ref is"));
                        }
                        ("$id", Value::String(_)) if depth > 0 => {
                            return Err("$id is taken for the whole only".to_owned());
                        }
                        ("$schema", Value::String(draft)) if draft.contains("draft-04") => {
                            return Err("draft 4 is not taken, later ones are".to_owned());
                        }
                        _ => member,
                    };
                    extent.add(self.written_out(next, depth + 1)?);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
        if extent.values > MAX_WRITTEN_OUT {
            return Err(format!(
                "it is larger than {MAX_WRITTEN_OUT} values with its references written out"
            ));
        }
        self.known.insert(ptr::from_ref(at), extent);
        Ok(extent)
    }

    /// What a reference refers to.
    fn target(&self, to: &str) -> Result<&'s Value, String> {
        let place = to.strip_prefix('#').filter(|pointer| !pointer.contains('%'));
        place.and_then(|pointer| self.root.pointer(pointer)).ok_or_else(|| {
            format!("{:?} is no place in it, written as #/…/…", to.chars().take(100).collect::<String>())
        })
    }
}

/// A foreign sentence, cut to a length that fits a line of a table.
fn one_line(text: &str) -> String {
    const MAX_CHARS: usize = 300;
    let line = text.lines().next().unwrap_or("no reason given");
    match line.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(depth: usize, key: &str, innermost: Value) -> Value {
        (0..depth).fold(innermost, |inner, _| json!({ key: inner }))
    }

    #[test]
    fn a_configuration_within_the_limits_can_be_read_back() {
        for config in [nested(120, "a", json!(1)), json!([f64::MAX, f64::MIN, 5e-324, u64::MAX]), json!("\0")]
        {
            check_config_limits(&config).unwrap();
            serde_json::from_str::<Value>(&nested(4, "record", config).to_string()).unwrap();
        }
        for (config, cause) in [
            (nested(121, "a", json!(1)), "deeper than 120 levels"),
            (nested(120, "a", json!([])), "deeper than 120 levels"),
            (json!({ "a": [{ "b": 1, RESERVED_KEY: 5 }] }), "is reserved"),
            (json!("x".repeat(MAX_CONFIG_BYTES)), "it has 262146 bytes"),
        ] {
            let error = check_config_limits(&config).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    /// Each definition refers to one that has been measured already.
    #[test]
    fn the_depth_of_a_schema_adds_up_along_references() {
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
            assert!(error.contains("nests deeper than 100"), "{error}");
        }
    }
}

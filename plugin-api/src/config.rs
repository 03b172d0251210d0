//! Extension configuration: a JSON object, described by a JSON Schema.

use crate::verdict::Error;

/// The configuration of an extension. Derive it for a struct with `#[derive(Config)]`:
///
/// ```
/// use weir_plugin_api::Config;
///
/// /// Selects late flights.
/// #[derive(Config)]
/// struct Late {
///     /// The minimum delay, in minutes.
///     minutes: i64,
///     /// Selects only this carrier's flights.
///     carrier: Option<String>,
///     #[config(default = 10)]
///     limit: u32,
/// }
/// assert!(Late::SCHEMA.contains(r#""description":"The minimum delay, in minutes.""#));
/// assert_eq!(Late::parse(r#"{"minutes": 60}"#).unwrap().limit, 10);
/// assert!(Late::parse(r#"{"minutes": 60, "hours": 1}"#).is_err());
/// ```
///
/// Doc comments become descriptions in the schema. A field can be omitted if it is an `Option` or has a
/// `default`. Unknown fields are rejected.
///
/// A field can have any of these types:
///
/// - a number, `bool` or `String`
/// - `serde_json::Value`, for any JSON
/// - a struct, or an enum with only unit variants, that derives `Config`
/// - an `Option` or `Vec` of a supported type, or a `BTreeMap` from `String` to one
pub trait Config: Sized {
    /// The JSON Schema (draft 2020-12) that a configuration must satisfy. The derive generates it at compile
    /// time.
    const SCHEMA: &'static str;

    /// Parses a configuration from JSON.
    ///
    /// # Errors
    /// Fails if the text is not valid JSON or does not satisfy the schema.
    fn parse(json: &str) -> Result<Self, Error>;
}

/// The configuration of an extension that has no settings. It accepts only `{}`.
impl Config for () {
    const SCHEMA: &'static str = r#"{"type":"object","additionalProperties":false}"#;

    fn parse(json: &str) -> Result<Self, Error> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Nothing {}
        let Nothing {} = serde_json::from_str(json)?;
        Ok(())
    }
}

/// A type that can be used for a configuration field.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a configuration field",
    note = "use a number, bool, String, serde_json::Value, Option, Vec, BTreeMap<String, _>, or a type that derives Config"
)]
pub trait Schema {
    /// The type's JSON Schema, which must be an object with at least one key.
    const JSON: &'static str;
}

macro_rules! schemas {
    ($($type:ty => $schema:literal,)*) => { $(impl Schema for $type { const JSON: &'static str = $schema; })* };
}
schemas! {
    bool => r#"{"type":"boolean"}"#,
    String => r#"{"type":"string"}"#,
    serde_json::Value => r#"{"type":["object","array","string","number","boolean","null"]}"#,
    f32 => r#"{"type":"number"}"#,
    f64 => r#"{"type":"number"}"#,
    i8 => r#"{"type":"integer","minimum":-128,"maximum":127}"#,
    i16 => r#"{"type":"integer","minimum":-32768,"maximum":32767}"#,
    i32 => r#"{"type":"integer","minimum":-2147483648,"maximum":2147483647}"#,
    i64 => r#"{"type":"integer","minimum":-9223372036854775808,"maximum":9223372036854775807}"#,
    u8 => r#"{"type":"integer","minimum":0,"maximum":255}"#,
    u16 => r#"{"type":"integer","minimum":0,"maximum":65535}"#,
    u32 => r#"{"type":"integer","minimum":0,"maximum":4294967295}"#,
    u64 => r#"{"type":"integer","minimum":0,"maximum":18446744073709551615}"#,
}

/// Returns the total length of `parts`.
pub const fn joined_len(parts: &[&str]) -> usize {
    let mut len = 0;
    let mut part = 0;
    while part < parts.len() {
        len += parts[part].len();
        part += 1;
    }
    len
}

/// Concatenates `parts` at compile time. `LEN` must be their [`joined_len`].
pub const fn joined<const LEN: usize>(parts: &[&str]) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    let mut at = 0;
    let mut part = 0;
    while part < parts.len() {
        let text = parts[part].as_bytes();
        let mut i = 0;
        while i < text.len() {
            bytes[at] = text[i];
            at += 1;
            i += 1;
        }
        part += 1;
    }
    bytes
}

/// Strips a schema's closing brace, so that a field can append its own description and default. If the type
/// has the same key, the field's value comes later and takes precedence.
pub const fn open(schema: &str) -> &str {
    schema.split_at(schema.len() - 1).0
}

/// Converts the concatenated bytes back to a string.
pub const fn as_text(bytes: &'static [u8]) -> &'static str {
    match std::str::from_utf8(bytes) {
        Ok(text) => text,
        Err(_) => panic!("concatenated strings are valid UTF-8"),
    }
}

//! JSON lines, as `weir produce --json` and `weir try` read them.

use anyhow::{Context as _, anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// Bytes given as a string, or as any other JSON value, which stands for its own text. Even `null` is a value.
#[derive(Debug, Default)]
pub(crate) struct Content(Option<Box<RawValue>>);

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Raw JSON, so that numbers keep all their digits.
        Deserialize::deserialize(deserializer).map(|raw| Self(Some(raw)))
    }
}

impl Content {
    pub(crate) fn as_json(&self) -> Option<&str> {
        self.0.as_deref().map(RawValue::get)
    }

    /// Returns the bytes of the key `name`, or those of `NAME-base64`.
    pub(crate) fn or_base64(self, base64: Option<String>, name: &str) -> anyhow::Result<Option<Bytes>> {
        Ok(Some(match (self.0.as_deref().map(RawValue::get), base64) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => bail!("{name} and {name}-base64 are mutually exclusive"),
            (None, Some(base64)) => {
                let base64: String = base64.split_whitespace().collect();
                let bytes = STANDARD_NO_PAD.decode(base64.trim_end_matches('='));
                bytes.with_context(|| format!("{name}-base64 is not valid base64"))?.into()
            }
            (Some(text), None) if text.starts_with('"') => serde_json::from_str::<String>(text)
                .with_context(|| format!("the {name} is not a valid string"))?
                .into(),
            (Some(json), None) => weir_text::json::compact(json).into(),
        }))
    }
}

/// A payload in the output, under a key that says whether it is text.
#[derive(PartialEq, Eq, Serialize)]
pub(crate) enum Payload {
    #[serde(rename = "payload")]
    Text(String),
    #[serde(rename = "payload-base64")]
    Base64(String),
}

impl Payload {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        str::from_utf8(bytes)
            .map_or_else(|_| Self::Base64(STANDARD.encode(bytes)), |text| Self::Text(text.to_owned()))
    }
}

/// Parses a line that holds one message.
pub(crate) fn parse_message<T: DeserializeOwned>(line: &str) -> anyhow::Result<T> {
    let expected = r#"expected {"payload": …, "properties": {…}, "key": "…"} on each line"#;
    parse(line).map_err(|reason| anyhow!("invalid JSON message ({reason}); {expected}"))
}

/// Parses a line that holds one object. The error does not name the line.
pub(crate) fn parse<T: DeserializeOwned>(line: &str) -> Result<T, String> {
    // Serde would accept the items of an array as the fields.
    if line.trim_start().starts_with('[') {
        return Err("found an array".to_owned());
    }
    serde_json::from_str(line)
        .map_err(|error| error.to_string().replace(" at line 1 column ", ", at character "))
}

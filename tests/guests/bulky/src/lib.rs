//! Large test filter that accepts messages whose payload contains a string matching a regular expression. The
//! payload is JSON or TOML, optionally compressed.
//!
//! Only `make bench` builds it. It represents a component whose size is dominated by common crates.

use std::borrow::Cow;
use std::io::Read;

use fancy_regex::Regex;
use flate2::read::GzDecoder;
use serde_json::Value;
use url::Url;
use weir_plugin_api::{Config, Error, Field, Fields, Message, MessageFilter, Verdict, export};

/// Search settings.
#[derive(Config)]
struct Settings {
    /// The regular expression.
    #[config(default = r"^[\p{Greek}\p{Cyrillic}\w]+@example\.com$")]
    pattern: String,
    /// Whether to ignore case.
    #[config(default = false)]
    ignore_case: bool,
}

struct Bulky {
    pattern: Regex,
}

impl MessageFilter for Bulky {
    type Config = Settings;
    const CLASS: &'static str = "demo.Bulky";
    const READS: Fields = Fields::of(Field::Payload);

    fn new(settings: Settings) -> Result<Self, Error> {
        let flags = if settings.ignore_case { "(?i)" } else { "" };
        let pattern = Regex::new(&format!("{flags}{}", settings.pattern)).map_err(Error::new)?;
        Ok(Self { pattern })
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let payload = message.payload()?;
        let payload = decompress(&payload)?;
        let value = match serde_json::from_slice(&payload) {
            Ok(value) => value,
            Err(json_error) => toml::from_slice(&payload).map_err(|toml_error| {
                Error::new(format_args!("the payload is neither JSON ({json_error}) nor TOML ({toml_error})"))
            })?,
        };
        Ok(Verdict::accept_if(contains_match(&value, &self.pattern)))
    }
}

/// Decompresses the payload if it starts with a known compression header.
fn decompress(payload: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    let mut out = Vec::new();
    let read = match payload {
        [0x1f, 0x8b, ..] => GzDecoder::new(payload).read_to_end(&mut out),
        [0x04, 0x22, 0x4d, 0x18, ..] => {
            return lz4_flex::block::decompress_size_prepended(&payload[4..])
                .map(Cow::Owned)
                .map_err(Error::new);
        }
        [0xff, 0x06, ..] => snap::read::FrameDecoder::new(payload).read_to_end(&mut out),
        _ => return Ok(payload.into()),
    };
    read.map_err(Error::new)?;
    Ok(out.into())
}

/// Returns whether any string in the value matches.
fn contains_match(value: &Value, pattern: &Regex) -> bool {
    match value {
        Value::String(text) => {
            // URLs are normalized before matching.
            let text = Url::parse(text).map_or(Cow::Borrowed(text.as_str()), |url| Cow::Owned(url.into()));
            pattern.is_match(&*text).is_ok_and(|matches| matches)
        }
        Value::Array(values) => values.iter().any(|value| contains_match(value, pattern)),
        Value::Object(values) => values.values().any(|value| contains_match(value, pattern)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

export!(Bulky);

//! Parser for JSON documents that embed a user's configuration.
//!
//! `serde_json` limits nesting to 127 levels. An earlier release accepted configurations of that depth, and a
//! stored record or an admin response wraps them in further levels.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Error, Value};

/// Nesting levels accepted in addition to the 127 that `serde_json` accepts.
const EXTRA_DEPTH: usize = 128;

/// Deserializes like [`serde_json::from_slice`], but accepts documents up to 255 levels deep.
///
/// # Errors
/// Fails if the input is not JSON, is nested deeper than that, or does not match `T`.
pub fn from_slice<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    match serde_json::from_slice(json) {
        // Raw values are scanned without a depth limit, so a syntax error that remains is a real one.
        Err(error) if error.is_syntax() => match parse(serde_json::from_slice(json)?, EXTRA_DEPTH) {
            Ok(value) => serde_json::from_value(value),
            Err(_position_within_a_part) => Err(error),
        },
        result => result,
    }
}

/// Splits off up to `extra_depth` outer levels, until `serde_json` can parse the parts.
fn parse(json: &RawValue, extra_depth: usize) -> Result<Value, Error> {
    let text = json.get();
    match serde_json::from_str(text) {
        Err(_) if extra_depth > 0 && text.starts_with('[') => {
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            items.into_iter().map(|item| parse(item, extra_depth - 1)).collect()
        }
        Err(_) if extra_depth > 0 && text.starts_with('{') => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
            members.into_iter().map(|(key, member)| Ok((key, parse(member, extra_depth - 1)?))).collect()
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(depth: usize) -> Value {
        (0..depth)
            .fold(json!("]"), |inner, n| if n % 2 == 0 { json!([1, inner]) } else { json!({ "a": inner }) })
    }

    #[test]
    fn parses_documents_up_to_255_levels() {
        for depth in [0, 1, 127, 128, 131, 255] {
            let value = nested(depth);
            assert_eq!(from_slice::<Value>(format!(" {value:#}\n").as_bytes()).unwrap(), value, "{depth}");
        }
    }

    #[test]
    fn errors_name_their_cause() {
        for (json, cause) in [
            (nested(256).to_string(), "recursion limit exceeded"),
            ("[".repeat(100_000) + &"]".repeat(100_000), "recursion limit exceeded"),
            (format!("{} x", nested(200)), "trailing characters"),
            ("[1, 1e999]".to_owned(), "number out of range at line 1 column 9"),
            ("[1,".to_owned(), "EOF while parsing"),
        ] {
            let error = from_slice::<Value>(json.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn fuzz_agrees_with_serde_json() {
        weir_fuzz::fuzz(&[3, 126, 140].map(|depth| nested(depth).to_string().into_bytes()), |bytes, _| {
            let read = from_slice::<Value>(bytes);
            if let Ok(value) = serde_json::from_slice::<Value>(bytes) {
                assert_eq!(read.unwrap(), value);
            }
        });
    }
}

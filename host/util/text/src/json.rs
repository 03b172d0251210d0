//! Parsing of user-written JSON files, without loss of integer precision.

use std::collections::HashSet;

use serde::de::{DeserializeOwned, Error as _};

use crate::decode;

/// Parses a document in any encoding that `decode` supports.
///
/// # Errors
/// As [`from_stored`], and if an object repeats a key, of which only the last value would count.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    let value = from_stored(bytes)?;
    let text = decode(bytes).map_err(serde_json::Error::custom)?;
    match repeated_key(&text) {
        None => Ok(value),
        Some(key) => Err(serde_json::Error::custom(format!(
            "an object has the key {key:.100} twice, and the first value would be ignored; merge them, or remove the one at line {}",
            line_of(key, &text)
        ))),
    }
}

/// Returns the first key that an object of valid JSON repeats, as it is written.
fn repeated_key(json: &str) -> Option<&str> {
    let mut objects: Vec<HashSet<String>> = Vec::new();
    let mut previous = "";
    for token in tokens(json) {
        match token {
            "{" => objects.push(HashSet::new()),
            "}" => drop(objects.pop()),
            ":" => {
                let key =
                    serde_json::from_str(previous).unwrap_or_else(|_lone_surrogate| previous.to_owned());
                if !objects.last_mut()?.insert(key) {
                    return Some(previous);
                }
            }
            _ => previous = token,
        }
    }
    None
}

/// Like [`from_slice`], for a document that may be stored already. The last value of a repeated key counts.
///
/// # Errors
/// Fails if the input is not text, does not match `T`, or contains an integer beyond 64 bits, which would be
/// rounded.
pub fn from_stored<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    let text = decode(bytes).map_err(serde_json::Error::custom)?;
    let value = serde_json::from_str(&text)?;
    let is_rounded = |token: &&str| {
        let digits = token.trim_prefix('-');
        digits.bytes().all(|byte| byte.is_ascii_digit())
            && token.parse::<i64>().is_err()
            && token.parse::<u64>().is_err()
            // JavaScript prints a double in this way, so that is what it means.
            && token.parse::<f64>().is_ok_and(|double| double.to_string() != *token)
    };
    match tokens(&text).find(is_rounded) {
        None => Ok(value),
        Some(integer) => Err(serde_json::Error::custom(format!(
            "the integer {integer:.40} does not fit into 64 bits and would be rounded; at line {}, write it as a string, or append .0 to round it",
            line_of(integer, &text)
        ))),
    }
}

/// Returns the number of the line in which a part of a text starts.
fn line_of(part: &str, text: &str) -> usize {
    let offset = part.as_ptr().addr() - text.as_ptr().addr();
    text[..offset].matches('\n').count() + 1
}

/// Removes the white space between the tokens of valid JSON, and changes nothing else.
#[must_use]
pub fn compact(json: &str) -> String {
    tokens(json).collect()
}

/// Splits valid JSON into its strings, numbers, literals and punctuation, exactly as written.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    let ends_word = |c: char| c.is_ascii_whitespace() || "{}[]:,".contains(c);
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let length = match rest.strip_prefix('"') {
            Some(string) => {
                let mut is_escaped = false;
                let end = string.bytes().position(|byte| {
                    let is_end = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    is_end
                });
                end.map_or(rest.len(), |end| end + 2)
            }
            None => rest.find(ends_word).map_or(rest.len(), |end| end.max(1)),
        };
        let token;
        (token, rest) = rest.split_at(length);
        (!token.is_empty()).then_some(token)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::decode::tests::encodings;

    const SAMPLE: &str =
        "{ \"b\\\\\": [1.10, -2E+3, true],\r\n\t\"a\": \"x \\\" 99999999999999999999 ü\" }\n";

    #[test]
    fn all_encodings_parse_to_the_same_value() {
        let expected = json!({ "b\\": [1.1, -2000.0, true], "a": "x \" 99999999999999999999 ü" });
        for bytes in encodings(SAMPLE) {
            assert_eq!(from_slice::<Value>(&bytes).unwrap(), expected);
        }
    }

    #[test]
    fn integers_beyond_64_bits_are_rejected() {
        let limits = from_slice::<Value>(b"[18446744073709551615, -9223372036854775808]").unwrap();
        assert_eq!(limits, json!([u64::MAX, i64::MIN]));
        assert_eq!(from_slice::<Value>(b"-9223372036854776000").unwrap(), json!(i64::MIN as f64));
        for integer in ["18446744073709551616", "-9223372036854775809"] {
            let error = from_slice::<Value>(format!("{{\"id\":{integer}}}").as_bytes()).unwrap_err();
            assert!(error.to_string().starts_with(&format!("the integer {integer} does not fit")), "{error}");
        }
    }

    #[test]
    fn repeated_key_is_rejected_unless_it_is_stored() {
        for json in [r#"{"a": 1, "a": 2}"#, r#"[{"b": {"a": {"c": 1}, "\u0061": []}}]"#] {
            assert!(
                from_slice::<Value>(json.as_bytes()).unwrap_err().to_string().contains("twice"),
                "{json}"
            );
            from_stored::<Value>(json.as_bytes()).unwrap();
        }
        let error = from_slice::<Value>(b"{\"a\": 1,\n\n\"a\": 1}").unwrap_err();
        assert!(error.to_string().ends_with("at line 3"), "{error}");
        from_slice::<Value>(br#"{"a": {"a": "a"}, "b": [{"c": "{\"b\":"}, {"c": ":"}], "c": 1}"#).unwrap();
    }

    #[test]
    fn compact_preserves_digits_order_and_strings() {
        assert_eq!(compact(SAMPLE), r#"{"b\\":[1.10,-2E+3,true],"a":"x \" 99999999999999999999 ü"}"#);
    }

    #[test]
    fn fuzz_json() {
        weir_fuzz::fuzz(&[SAMPLE.into()], |bytes, _| {
            let compacted = compact(&String::from_utf8_lossy(bytes));
            if let (Ok(value), Ok(_)) = (serde_json::from_slice::<Value>(bytes), from_slice::<Value>(bytes)) {
                assert_eq!(serde_json::from_str::<Value>(&compacted).unwrap(), value);
            }
        });
    }
}

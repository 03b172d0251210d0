//! Parser for the `?properties=k1=v1,k2=v2` parameter of a topic listing.
//!
//! Pulsar decodes it twice: first the whole parameter as part of the URL, then each key and value with form
//! decoding (`+` is a space). A key or value that contains `,`, `=`, `+` or `%` must therefore be encoded
//! twice. An unencoded `=` in a value is also accepted.
//!
//! Pulsar skips malformed items, so a typo lists every topic. weir returns an error that names the item.

use std::collections::BTreeMap;

/// Parses the parameter after its first decoding. A blank parameter yields no properties. If a key is
/// repeated, the last value wins.
///
/// # Errors
/// Returns a message that names the malformed item.
pub(crate) fn parse(parameter: &str) -> Result<BTreeMap<String, String>, String> {
    if parameter.trim().is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut properties = BTreeMap::new();
    for item in parameter.split(',') {
        let invalid =
            |reason: &str| format!("properties: item {item:?} {reason}; expected key=value,key=value");
        if item.trim().is_empty() {
            return Err(invalid("is empty (extra comma)"));
        }
        let (key, value) = item.split_once('=').ok_or_else(|| invalid("has no ="))?;
        let key =
            decode(key.trim()).ok_or_else(|| invalid("has a key that is not valid percent-encoding"))?;
        let value =
            decode(value.trim()).ok_or_else(|| invalid("has a value that is not valid percent-encoding"))?;
        if key.is_empty() {
            return Err(invalid("has an empty key"));
        }
        properties.insert(key, value);
    }
    Ok(properties)
}

/// Decodes form encoding. Returns `None` if a `%` is not followed by two hex digits or the result is not
/// UTF-8.
pub(crate) fn decode(text: &str) -> Option<String> {
    let mut bytes = text.bytes();
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'+' => b' ',
            b'%' => {
                let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
                let (high, low) = (digit(bytes.next())?, digit(bytes.next())?);
                u8::try_from(high * 16 + low).ok()?
            }
            other => other,
        });
    }
    String::from_utf8(decoded).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(parameter: &str, properties: &[(&str, &str)]) {
        let expected = properties.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert_eq!(parse(parameter), Ok(expected));
    }

    #[track_caller]
    fn assert_rejected(parameter: &str, item: &str) {
        let error = parse(parameter).unwrap_err();
        assert!(error.contains(&format!("item {item:?}")), "{error}");
    }

    #[test]
    fn parses_properties_like_pulsar() {
        check("", &[]);
        check("  ", &[]);
        check("a=1,b=2", &[("a", "1"), ("b", "2")]);
        check("b=2,a=1", &[("a", "1"), ("b", "2")]);
        check("a=", &[("a", "")]);
        check("a=b=c", &[("a", "b=c")]);
        check(" a = 1 ", &[("a", "1")]);
        check("a=1,a=2", &[("a", "2")]);
        check("a=x+y", &[("a", "x y")]);
        check("a=x%2Cy", &[("a", "x,y")]);
        check("a=x%3Dy%25", &[("a", "x=y%")]);
        check("gr%C3%BC%C3%9Fe=%E2%82%AC", &[("grüße", "€")]);
    }

    #[test]
    fn error_names_the_malformed_item() {
        assert_rejected("a", "a");
        assert_rejected("a=1,b", "b");
        assert_rejected("=x", "=x");
        assert_rejected(" =x", " =x");
        assert_rejected("a=1,,b=2", "");
        assert_rejected("a=1,", "");
        assert_rejected(",", "");
        assert_rejected("a=%zz", "a=%zz");
        assert_rejected("a=%4", "a=%4");
        assert_rejected("%ff=1", "%ff=1");
    }
}

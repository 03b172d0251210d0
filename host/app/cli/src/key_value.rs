//! Parsing of repeated `-p key=value` options.

use std::collections::BTreeMap;

/// Clap value parser for one `key=value` pair.
pub(super) fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some(("", _)) => Err("the key is empty; expected key=value".into()),
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err("missing =; expected key=value".into()),
    }
}

/// Collects pairs into a map.
///
/// # Errors
/// Fails if a key is repeated, because the server would silently pick one of its values.
pub(super) fn map(pairs: &[(String, String)]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut map = BTreeMap::new();
    for (key, value) in pairs {
        if let Some(first) = map.insert(key.clone(), value.clone()) {
            anyhow::bail!(
                "the property {key:?} is given twice, as {first:?} and {value:?}; expected one value"
            );
        }
    }
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_may_be_empty_or_contain_separators() {
        assert_eq!(parse_pair("a=b=c,d"), Ok(("a".into(), "b=c,d".into())));
        assert_eq!(parse_pair("a="), Ok(("a".into(), String::new())));
        assert!(parse_pair("a").is_err() && parse_pair("=b").is_err());
    }

    #[test]
    fn duplicate_key_is_rejected() {
        let parse_all =
            |pairs: &[&str]| map(&pairs.iter().map(|text| parse_pair(text).unwrap()).collect::<Vec<_>>());
        assert_eq!(parse_all(&["b=1", "a=1"]).unwrap().len(), 2);
        let error = parse_all(&["a=1", "b=1", "a=2"]).unwrap_err().to_string();
        assert!(error.contains(r#"the property "a" is given twice, as "1" and "2""#), "{error}");
    }
}

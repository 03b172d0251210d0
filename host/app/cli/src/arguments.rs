//! Value parsers for names and numbers. An invalid value is a usage error, reported without contacting the
//! server.

use std::time::Duration;

use weir_types::{ClassName, NamespaceName, TopicName};

pub(super) fn class(text: &str) -> Result<String, String> {
    ClassName::new(text).map(|class| class.to_string())
}

pub(super) fn table(text: &str) -> Result<String, String> {
    weir_table::TableName::new(text).map(|table| table.to_string())
}

/// Parses the maximum age of a table into seconds. `none` is 0, which removes the limit.
pub(super) fn max_age(text: &str) -> Result<u64, String> {
    if text == "none" {
        return Ok(0);
    }
    let seconds = weir_units::duration::parse(text).map_err(|error| error.to_string())?.as_secs();
    if seconds == 0 { Err("expected at least 1s, or none".to_owned()) } else { Ok(seconds) }
}

/// Formats seconds so that [`max_age`] accepts them.
pub(super) fn format_max_age(seconds: u64) -> String {
    humantime::format_duration(Duration::from_secs(seconds)).to_string()
}

/// Validates a short or fully qualified topic name and returns it unchanged.
pub(super) fn topic(text: &str) -> Result<String, String> {
    full_topic(text).map(|_full_name| text.to_owned())
}

/// Like [`topic`], but returns the fully qualified name.
pub(super) fn full_topic(text: &str) -> Result<String, String> {
    TopicName::new(text).map(|name| name.to_string()).map_err(|error| error.reason)
}

/// Returns the two parts of a valid `tenant/namespace`.
pub(super) fn split_namespace(name: &str) -> (String, String) {
    let (tenant, namespace) = name.split_once('/').unwrap_or_default();
    (tenant.to_owned(), namespace.to_owned())
}

/// Validates a `tenant/namespace` name.
pub(super) fn namespace(text: &str) -> Result<String, String> {
    NamespaceName::new(text).map(|_checked| text.to_owned()).map_err(|error| error.reason)
}

pub(super) fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_parse_error| "expected a whole number, 0 or more".to_owned())
}

/// Parses a message ID in Pulsar's format, `ledger:entry` with an optional partition and batch index, or in
/// the Python client's format, `(ledger,entry,partition,index)`.
pub(super) fn message(text: &str) -> Result<String, String> {
    let printed = text.strip_prefix('(').and_then(|text| text.strip_suffix(')'));
    let text = printed.map_or_else(|| text.to_owned(), |text| text.replace(", ", ",").replace(',', ":"));
    let parts: Vec<&str> = text.split(':').collect();
    let is_number = |part: &&str| part.parse::<u64>().is_ok();
    let is_id = (2..=4).contains(&parts.len())
        && parts[..2].iter().all(is_number)
        && parts[2..].iter().all(|part| *part == "-1" || part.parse::<u32>().is_ok());
    let expected = "expected ledger:entry, ledger:entry:partition or ledger:entry:partition:index";
    if is_id { Ok(text) } else { Err(expected.to_owned()) }
}

/// Like [`message`], but also accepts a chunked message ID (`first;last`, as clients print it) and returns
/// the first chunk.
///
/// Use it only for queries, where the first chunk represents the whole message. Releasing or dropping only
/// that chunk would break up the message.
pub(super) fn message_or_chunks(text: &str) -> Result<String, String> {
    match text.split_once(';') {
        Some((first, last)) => message(last).and(message(first)),
        None => message(text),
    }
}

pub(super) fn partitions(text: &str) -> Result<u32, String> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "expected a whole number, 1 or more".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_values_are_accepted() {
        assert_eq!(topic("orders"), Ok("orders".to_owned()));
        for id in ["5:3", "5:3:-1", "5:3:2:0"] {
            assert_eq!(message(id), Ok(id.to_owned()));
        }
        assert_eq!(message_or_chunks("(5,3,-1,-1);(5,4,-1,-1)"), Ok("5:3:-1:-1".to_owned()));
        assert_eq!(message("(5,3,-1,0)"), Ok("5:3:-1:0".to_owned()));
        assert_eq!(namespace("public/default"), Ok("public/default".to_owned()));
        assert_eq!((class("demo.A"), number("0"), partitions("3")), (Ok("demo.A".to_owned()), Ok(0), Ok(3)));
    }

    #[test]
    fn invalid_values_report_the_expected_format() {
        for (error, fragment) in [
            (message("5:3;5:4").err(), "expected ledger:entry"),
            (message_or_chunks("5:3;x").err(), "expected ledger:entry"),
            (message("5").err(), "expected ledger:entry"),
            (message("-1:-1").err(), "expected ledger:entry"),
            (message("5:3:x").err(), "expected ledger:entry"),
            (message("5:3:0:0:0").err(), "expected ledger:entry"),
            (class("").err(), "1 to 255 characters"),
            (class("a b").err(), "contains ' '"),
            (topic("").err(), "is empty"),
            (topic("a/b").err(), "expected persistent://tenant/namespace/topic"),
            (topic("x://a").err(), "expected persistent or non-persistent"),
            (namespace("a").err(), "expected tenant/namespace"),
            (number("-1").err(), "expected a whole number, 0 or more"),
            (number("x").err(), "expected a whole number"),
            (partitions("0").err(), "expected a whole number, 1 or more"),
        ] {
            assert!(error.as_ref().is_some_and(|text| text.contains(fragment)), "{fragment}: {error:?}");
        }
    }
}

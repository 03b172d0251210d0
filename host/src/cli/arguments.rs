//! Arguments that are names and numbers: what cannot be one is wrong usage, and nobody is asked.

use weir_extension::{ClassName, NamespaceName, TopicName};

/// A class name, as it was given.
///
/// # Errors
/// When it cannot be one.
pub(super) fn class(text: &str) -> Result<String, String> {
    ClassName::new(text).map(|class| class.to_string())
}

/// A topic, as it was given: short or whole.
///
/// # Errors
/// When it cannot be one.
pub(super) fn topic(text: &str) -> Result<String, String> {
    TopicName::new(text).map(|_whole| text.to_owned()).map_err(|error| error.reason)
}

/// `tenant/namespace`.
///
/// # Errors
/// When it is not.
pub(super) fn namespace(text: &str) -> Result<String, String> {
    NamespaceName::new(text).map(|_checked| text.to_owned()).map_err(|error| error.reason)
}

/// A number of things.
///
/// # Errors
/// When it is none.
pub(super) fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_shown| "expected a whole number, 0 or more".to_owned())
}

/// A message id as Pulsar writes it: `ledger:entry`, with a partition or not, and a number in a batch. Or as the Python
/// client prints it: `(ledger,entry,partition,index)`.
///
/// # Errors
/// When it is none.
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

/// As [`message`], or the first and the last chunk of one, as clients print them: that gives the first. Only for asking,
/// as what is said of the first is said of all; to release or drop it alone would tear the message.
///
/// # Errors
/// When it is neither.
pub(super) fn message_or_chunks(text: &str) -> Result<String, String> {
    match text.split_once(';') {
        Some((first, last)) => message(last).and(message(first)),
        None => message(text),
    }
}

/// A number of partitions.
///
/// # Errors
/// When it is none.
pub(super) fn partitions(text: &str) -> Result<u32, String> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "expected a whole number, 1 or more".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_given_stays_as_it_is() {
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
    fn what_is_none_says_what_was_expected() {
        for (refused, because) in [
            (message("5:3;5:4").err(), "expected ledger:entry"),
            (message_or_chunks("5:3;x").err(), "expected ledger:entry"),
            (message("5").err(), "expected ledger:entry"),
            (message("-1:-1").err(), "expected ledger:entry"),
            (message("5:3:x").err(), "expected ledger:entry"),
            (message("5:3:0:0:0").err(), "expected ledger:entry"),
            (class("").err(), "1 to 255 characters"),
            (class("a b").err(), "holds ' '"),
            (topic("").err(), "is empty"),
            (topic("a/b").err(), "expected persistent://tenant/namespace/topic"),
            (topic("x://a").err(), "expected persistent or non-persistent"),
            (namespace("a").err(), "expected tenant/namespace"),
            (number("-1").err(), "expected a whole number, 0 or more"),
            (number("x").err(), "expected a whole number"),
            (partitions("0").err(), "expected a whole number, 1 or more"),
        ] {
            assert!(refused.as_ref().is_some_and(|said| said.contains(because)), "{because}: {refused:?}");
        }
    }
}

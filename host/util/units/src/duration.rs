//! Durations with units, such as `50ms` or `1m 30s`. This module also works with `#[serde(with =
//! "duration")]`.

use std::time::Duration;

use serde::{Deserializer, Serializer};

/// The reason why a string is not a valid duration.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum DurationError {
    /// The unit is a bare `M`.
    #[error("{0:?} is ambiguous: M may mean minutes or months; write min or months")]
    Ambiguous(String),
    /// The number or the unit is invalid.
    #[error(
        "{text:?} is not a duration ({source}); expected a number and a unit, as in \"50ms\" or \"7days\""
    )]
    Invalid {
        /// The original string.
        text: String,
        /// The parser's error.
        source: humantime::DurationError,
    },
}

/// Parses a duration. Units are case-insensitive.
///
/// # Errors
/// Fails if a number has no known unit or the unit is a bare `M`.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let duration = humantime::parse_duration(&text.trim().to_ascii_lowercase())
        .map_err(|source| DurationError::Invalid { text: text.to_owned(), source })?;
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(DurationError::Ambiguous(text.to_owned()));
    }
    Ok(duration)
}

/// Serializes a duration as a string.
pub fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&humantime::format_duration(*duration))
}

/// Deserializes a duration with [`parse`].
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    parse(&crate::quantity(deserializer)?).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_spellings_are_accepted() {
        for (spellings, millis) in [
            (&["0", " 0 ", "0s"][..], 0),
            (&["50ms", "50MS", "50 ms\r"], 50),
            (&["10m", "10min", "10 Minutes", "10MIN"], 600_000),
            (&["1m 30s", "1m30S", "1.5m"], 90_000),
            (&["1H", "1h"], 3_600_000),
            (&["7D", "7days", "1W"], 604_800_000),
            (&["1month", "1 Months"], 2_630_016_000),
        ] {
            for text in spellings {
                assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text:?}");
            }
        }
    }

    #[test]
    fn bare_capital_m_is_ambiguous() {
        for text in ["10M", "10 M", "1h 10M", "1H10M5S", "1.5M"] {
            let expected =
                format!("{text:?} is ambiguous: M may mean minutes or months; write min or months");
            assert_eq!(parse(text).unwrap_err().to_string(), expected);
        }
        for text in ["", "10", "-1s", "1,5h", "10MB", "PT10M", "01:30"] {
            assert!(matches!(parse(text), Err(DurationError::Invalid { .. })), "{text:?}");
        }
    }

    #[test]
    fn fuzz_duration() {
        weir_fuzz::fuzz(&["1h 30Min".into(), "1.5s".into(), "2months 5µs".into()], |bytes, _| {
            let text = String::from_utf8_lossy(bytes);
            // A string that the parser of earlier releases accepted must keep its meaning.
            if let (Ok(ours), Ok(released)) = (parse(&text), humantime::parse_duration(&text)) {
                assert_eq!(ours, released);
            }
        });
    }
}

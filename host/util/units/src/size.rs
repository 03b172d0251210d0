//! Sizes in bytes, such as `64MiB` or `1.5G`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A number of bytes.
///
/// As in Pulsar, every unit is a power of 1024 and is case-insensitive: `M`, `MB`, `Mi` and `MiB` are
/// equivalent. A number without a unit is in bytes. A fraction of a larger unit is rounded down to whole
/// bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

const UNITS: [(&str, u64); 6] =
    [("PiB", 1 << 50), ("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Further fractional digits amount to less than one byte.
const MAX_FRACTION_DIGITS: usize = 18;

/// The reason why a string is not a valid size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// The number or the unit is invalid.
    #[error("{0:?} is not a size; expected a number and a unit, as in \"64MiB\"")]
    Invalid(String),
    /// The number of bytes does not fit into 64 bits.
    #[error("{0:?} is too large: the number of bytes must fit into 64 bits")]
    TooLarge(String),
}

impl ByteSize {
    /// Returns the size as a `usize`, saturating on overflow.
    #[must_use]
    pub fn bytes(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl FromStr for ByteSize {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, SizeError> {
        let invalid = || SizeError::Invalid(text.to_owned());
        let trimmed = text.trim();
        let number = trimmed.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let factor = factor(&trimmed[number.len()..]).ok_or_else(invalid)?;
        let (whole, fraction) = match number.trim_end().split_once('.') {
            // "1.000" may mean a thousand bytes.
            Some(_) if factor == 1 => return Err(invalid()),
            Some(parts) => parts,
            None => (number.trim_end(), "0"),
        };
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if !is_digits(whole) || !is_digits(fraction) {
            return Err(invalid());
        }
        let digits = fraction.bytes().take(MAX_FRACTION_DIGITS).map(|digit| u128::from(digit - b'0'));
        let (numerator, denominator) = digits.fold((0, 1), |(n, d), digit| (n * 10 + digit, d * 10));
        let bytes = whole.parse::<u64>().ok().and_then(|whole| {
            let factor = u128::from(factor);
            u64::try_from(u128::from(whole) * factor + numerator * factor / denominator).ok()
        });
        bytes.map(Self).ok_or_else(|| SizeError::TooLarge(text.to_owned()))
    }
}

fn factor(unit: &str) -> Option<u64> {
    let unit = unit.to_ascii_uppercase();
    if matches!(&*unit, "" | "B" | "BYTE" | "BYTES") {
        return Some(1);
    }
    let (prefix, rest) = unit.split_at(1);
    let (_, factor) = UNITS.into_iter().find(|(name, factor)| *factor > 1 && name.starts_with(prefix))?;
    matches!(rest, "" | "B" | "I" | "IB").then_some(factor)
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, factor) = UNITS
            .into_iter()
            .find(|(_, factor)| self.0 >= *factor && self.0.is_multiple_of(*factor))
            .unwrap_or(("B", 1));
        write!(f, "{}{unit}", self.0 / factor)
    }
}

impl Serialize for ByteSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        crate::quantity(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_spellings_are_powers_of_1024() {
        for (spellings, bytes) in [
            (&["0", "0B", "0.0K"][..], 0),
            (&["1536", "1536b", "1536 bytes", "1.5K", "1.50 kB"], 1536),
            (&["10M", "10m", "10MB", "10Mi", "10MiB", " 10 mib\r"], 10 << 20),
            (&["1.5G", "1536M"], 3 << 29),
            (&["1T", "1TiB", "1tb"], 1 << 40),
            (&["0.1K", "0.1000000000000000000000001K"], 102),
            (&["18446744073709551615"], u64::MAX),
        ] {
            for text in spellings {
                assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text:?}");
            }
        }
    }

    #[test]
    fn invalid_and_oversized_values_are_rejected() {
        for text in
            ["", "K", "-1", "+1", "1.000", "1.5B", "1,5G", "1.G", ".5G", "1 0M", "1e3", "1BB", "1Mbit", "1ß"]
        {
            assert_eq!(text.parse::<ByteSize>(), Err(SizeError::Invalid(text.to_owned())));
        }
        for text in ["18446744073709551616", "16777216T", "99999999999999999999.5G"] {
            assert_eq!(text.parse::<ByteSize>(), Err(SizeError::TooLarge(text.to_owned())));
        }
    }

    #[test]
    fn fuzz_size() {
        weir_fuzz::fuzz(&["1.5 GiB".into(), "16383.99P".into(), "4096".into()], |bytes, _| {
            if let Ok(size) = String::from_utf8_lossy(bytes).parse::<ByteSize>() {
                assert_eq!(size.to_string().parse(), Ok(size));
            }
        });
    }
}

//! Configuration value types for sizes, durations and percentages: `"64MiB"`, `"50ms"`, `"1%"`.

pub mod duration;
pub mod limit;
mod size;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use size::{ByteSize, SizeError};

/// The latest timestamp with a four-digit year, in milliseconds since the Unix epoch. Clients can send later
/// ones.
pub const MAX_TIMESTAMP_MILLIS: u64 = 253_402_300_799_999;

/// Deserializes a quantity as a string for its parser. A quantity without a unit may also be written as an
/// integer.
fn quantity<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a number and a unit in quotes, as in \"64MiB\" or \"50ms\"")]
    enum RawQuantity {
        Integer(i64),
        Text(String),
    }
    Ok(match RawQuantity::deserialize(deserializer)? {
        RawQuantity::Integer(number) => number.to_string(),
        RawQuantity::Text(text) => text,
    })
}

/// A fraction in parts per million. It is written as a percentage, such as `"1%"`, with up to four decimal
/// places.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Percentage(pub u32);

impl Percentage {
    const MAX_PPM: u32 = 1_000_000;
    /// Number of decimal places that a percentage can have.
    const MAX_DECIMALS: usize = 4;
}

impl FromStr for Percentage {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "{text:?} is not a percentage; expected a number from 0 to 100 followed by %, as in \
                 \"0.5%\""
            )
        };
        let number = text.trim().strip_suffix('%').ok_or_else(invalid)?.trim_end();
        let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        if !is_digits(whole) || !is_digits(fraction) || fraction.len() > Self::MAX_DECIMALS {
            return Err(invalid());
        }
        let millionths: u32 = format!("{whole}{fraction:0<4}").parse().map_err(|_overflow| invalid())?;
        if millionths > Self::MAX_PPM { Err(invalid()) } else { Ok(Self(millionths)) }
    }
}

impl fmt::Display for Percentage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:04}", self.0 / 10_000, self.0 % 10_000);
        write!(f, "{}%", text.trim_end_matches('0').trim_end_matches('.'))
    }
}

impl Serialize for Percentage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Percentage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        text::deserialize(deserializer)
    }
}

/// Adapter for `#[serde(with = "text")]`, for any type that implements `Display` and `FromStr`.
pub mod text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::{Deserialize, Deserializer, Serializer};

    /// Serializes a value with its `Display` implementation.
    pub fn serialize<T: Display, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    /// Deserializes a value with its `FromStr` implementation.
    pub fn deserialize<'de, T: FromStr<Err = String>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

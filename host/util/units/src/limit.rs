//! Serde helpers for a size or duration limit that can be `"unlimited"`.

use std::fmt::Display;

use serde::Deserializer;

const UNLIMITED: &str = "unlimited";

/// Deserializes `"unlimited"` as `None`, and anything else with `parse`.
fn limit<'de, D: Deserializer<'de>, T, E: Display>(
    deserializer: D,
    parse: fn(&str) -> Result<T, E>,
) -> Result<Option<T>, D::Error> {
    let text = crate::quantity(deserializer)?;
    let limit = (!text.trim().eq_ignore_ascii_case(UNLIMITED)).then(|| parse(&text)).transpose();
    limit.map_err(|error| serde::de::Error::custom(format!("{error}, or \"{UNLIMITED}\"")))
}

/// For `#[serde(with = "size")]`: a size such as `"10GiB"`, or `"unlimited"` for `None`.
pub mod size {
    use serde::{Deserializer, Serializer};

    use crate::ByteSize;

    use super::UNLIMITED;

    /// Writes the limit as text.
    pub fn serialize<S: Serializer>(size: &Option<ByteSize>, serializer: S) -> Result<S::Ok, S::Error> {
        match size {
            None => serializer.serialize_str(UNLIMITED),
            Some(size) => serializer.collect_str(size),
        }
    }

    /// Reads the limit.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ByteSize>, D::Error> {
        super::limit(deserializer, str::parse)
    }
}

/// For `#[serde(with = "time")]`: a duration such as `"7days"`, or `"unlimited"` for `None`.
pub mod time {
    use std::time::Duration;

    use serde::{Deserializer, Serializer};

    use super::UNLIMITED;

    /// Writes the limit as text.
    pub fn serialize<S: Serializer>(time: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
        match time {
            None => serializer.serialize_str(UNLIMITED),
            Some(time) => serializer.collect_str(&humantime::format_duration(*time)),
        }
    }

    /// Reads the limit.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        super::limit(deserializer, crate::duration::parse)
    }
}

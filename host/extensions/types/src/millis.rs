//! Serde format for a `SystemTime` as milliseconds since the Unix epoch.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Deserializer, Serializer};

/// Writes the time as an integer.
pub fn serialize<S: Serializer>(time: &SystemTime, s: S) -> Result<S::Ok, S::Error> {
    // A time before the epoch means that the clock was never set, and is written as zero.
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    s.serialize_u64(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Reads the time from an integer.
pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<SystemTime, D::Error> {
    let millis = u64::deserialize(d)?;
    SystemTime::UNIX_EPOCH
        .checked_add(Duration::from_millis(millis))
        .ok_or_else(|| serde::de::Error::custom("timestamp out of range"))
}

/// The same format for an optional time.
pub mod option {
    use std::time::SystemTime;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Millis(#[serde(with = "super")] SystemTime);

    /// Writes the time as an integer.
    pub fn serialize<S: Serializer>(time: &Option<SystemTime>, s: S) -> Result<S::Ok, S::Error> {
        time.map(Millis).serialize(s)
    }

    /// Reads the time from an integer.
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<SystemTime>, D::Error> {
        Ok(Option::<Millis>::deserialize(d)?.map(|Millis(time)| time))
    }
}

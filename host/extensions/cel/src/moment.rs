//! A point in time or a length of time, with its unit. [`time`](crate::time) converts it from and to CEL values.

use chrono::{DateTime, NaiveDate, NaiveTime, TimeDelta, Utc};
use weir_schema::decode::{NANOS_PER_MILLI, NANOS_PER_SECOND, Time};

use crate::unit::Doubt;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// Since the Unix epoch, or the length.
    pub(crate) nanos: i128,
    /// The unit of plain numbers, in nanoseconds.
    pub(crate) unit: i64,
    pub(crate) role: Role,
    pub(crate) doubt: Option<Doubt>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Instant,
    Span,
    /// As for `publish_time - payload.n`.
    Either,
}

impl From<Time> for Moment {
    fn from(time: Time) -> Self {
        Self { role: if time.is_span { Role::Span } else { Role::Instant }, ..Self::instant(time.nanos) }
    }
}

impl Moment {
    pub(crate) fn from_millis(millis: i64) -> Self {
        Self::instant(i128::from(millis) * i128::from(NANOS_PER_MILLI))
    }

    pub(crate) fn instant(nanos: i128) -> Self {
        Self { nanos, unit: NANOS_PER_MILLI, role: Role::Instant, doubt: None }
    }

    pub(crate) fn at(time: DateTime<Utc>) -> Self {
        Self::instant(nanos(time.timestamp(), time.timestamp_subsec_nanos().into()))
    }

    pub(crate) fn span(length: TimeDelta) -> Self {
        Self { role: Role::Span, ..Self::instant(nanos(length.num_seconds(), length.subsec_nanos().into())) }
    }

    /// Parses a date such as `2025-06-01`, as its start in UTC.
    pub(crate) fn parse_date(text: &str) -> Option<Self> {
        Some(Self::at(NaiveDate::parse_from_str(text, "%Y-%m-%d").ok()?.and_time(NaiveTime::MIN).and_utc()))
    }

    /// Parses CEL's notation of a duration, and also days and longer units.
    pub(crate) fn parse_span(text: &str) -> Option<Self> {
        let length = humantime::parse_duration(text.trim_prefix(['-', '+'])).ok()?.as_nanos();
        let sign = if text.starts_with('-') { -1 } else { 1 };
        Some(Self { role: Role::Span, ..Self::instant(sign * i128::try_from(length).ok()?) })
    }

    /// Parses a date with a time in the usual forms of ISO 8601, and tells whether it has an offset. Without one, it is in UTC.
    pub(crate) fn parse_loosely(text: &str) -> Option<(Self, bool)> {
        // Java appends the zone's name.
        let (date, rest) = text.split('[').next()?.split_at_checked(DATE_BYTES)?;
        let clock = rest.strip_prefix(['T', 't', ' '])?;
        let (clock, offset) = clock.split_at(clock.find(['Z', 'z', '+', '-']).unwrap_or(clock.len()));
        let seconds = if clock.trim_end().len() == "12:00".len() { ":00" } else { "" };
        let whole =
            format!("{date}T{}{seconds}{}", clock.trim_end(), if offset.is_empty() { "Z" } else { offset });
        let time = DateTime::parse_from_str(&whole, "%Y-%m-%dT%H:%M:%S%.f%#z").ok()?;
        Some((Self::at(time.to_utc()), !offset.is_empty()))
    }
}

pub(crate) const DATE_BYTES: usize = "2025-06-01".len();

/// Returns whether a text may start with a date such as `2025-06-01`.
#[inline]
pub(crate) fn starts_with_date(text: &str) -> bool {
    matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _, ..])
}

fn nanos(seconds: i64, nanos: i64) -> i128 {
    i128::from(seconds) * i128::from(NANOS_PER_SECOND) + i128::from(nanos)
}

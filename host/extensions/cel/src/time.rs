//! Times. CEL's timestamps and durations meet numbers that are times, such as `publish_time` or an Avro
//! `timestamp-micros`.
//!
//! Two times compare by what they mean. A plain number takes the unit of the time that it meets, which for a timestamp
//! or duration is the millisecond. [`unit`](crate::unit) finds the numbers that seem to have another.

use std::ops::Range;

use cel::ExecutionError;
use cel::common::types::{CelDouble, CelDuration, CelInt, CelList, CelTimestamp, Kind};
use cel::common::value::Val;
use chrono::{DateTime, TimeDelta};
use weir_schema::decode::{NANOS_PER_MILLI, NANOS_PER_SECOND, Time};

use crate::failure::refused;
use crate::moment::{Moment, Role};
use crate::value::{self, Note, noted};

/// The seconds of CEL's timestamps: the years 1 to 9999.
const TIMESTAMP_SECONDS: Range<i64> = -62_135_596_800..253_402_300_800;

/// Returns whether a value is one of CEL's timestamps or durations.
#[inline]
pub(crate) fn is_native(value: &dyn Val) -> bool {
    matches!(value::kind(value), Kind::Timestamp | Kind::Duration)
}

impl Moment {
    /// Returns the time that a value is.
    #[inline]
    pub(crate) fn of(value: &dyn Val) -> Option<Self> {
        match value::kind(value) {
            Kind::Timestamp => Some(Self::at(value.downcast_ref::<CelTimestamp>()?.inner().to_utc())),
            Kind::Duration => Some(Self::span(*value.downcast_ref::<CelDuration>()?.inner())),
            _ => match value::note(value)? {
                Note::Time(moment) => Some(*moment),
                _ => None,
            },
        }
    }

    /// Returns the time that a value spells out: ISO 8601 text with an offset, or one of [Jackson's lists](Time::from_parts).
    pub(crate) fn spelled(value: &dyn Val) -> Option<Self> {
        if let Some(text) = value::text(value) {
            let strict = DateTime::parse_from_rfc3339(text).ok().map(|time| Self::at(time.to_utc()));
            let loose = || Self::parse_loosely(text).filter(|(_, has_offset)| *has_offset);
            return strict.or_else(|| Some(loose()?.0));
        }
        let items = value.downcast_ref::<CelList>()?.inner().iter();
        Time::from_parts(items.map(|item| value::integer(&**item)?.try_into().ok())).map(Self::from)
    }

    /// Returns the nanoseconds of a plain number in this time's unit.
    pub(crate) fn scale(self, number: &dyn Val) -> Option<i128> {
        let whole = |number: i128| number.checked_mul(self.unit.into());
        match value::double(number) {
            Some(number) if !number.is_finite() => None,
            Some(number) => {
                whole(number as i128)?.checked_add((number.fract() * self.unit as f64).round() as i128)
            }
            None => whole(value::integer(number)?),
        }
    }

    /// Returns the number of units, with this time as its note. It is an `int` if it is whole and not `as_double`.
    pub(crate) fn to_number(self, as_double: bool) -> Box<dyn Val> {
        let unit = i128::from(self.unit);
        let plain: Box<dyn Val> = match i64::try_from(self.nanos / unit) {
            Ok(count) if self.nanos % unit == 0 && !as_double => Box::new(CelInt::from(count)),
            _ => Box::new(CelDouble::from(
                (self.nanos / unit) as f64 + (self.nanos % unit) as f64 / unit as f64,
            )),
        };
        noted(plain, Note::Time(self))
    }

    /// Returns the whole milliseconds, which stand for a timestamp or duration where a number is needed.
    pub(crate) fn to_millis(self) -> Box<dyn Val> {
        let milli = i128::from(NANOS_PER_MILLI);
        let rest = if self.role == Role::Span { self.nanos % milli } else { self.nanos.rem_euclid(milli) };
        Self { nanos: self.nanos - rest, unit: NANOS_PER_MILLI, ..self }.to_number(false)
    }

    /// Returns a timestamp in UTC, or a duration.
    pub(crate) fn to_native(self) -> Result<Box<dyn Val>, ExecutionError> {
        let second = i128::from(NANOS_PER_SECOND);
        match self.check_as(self.role)?.role {
            Role::Span => {
                let nanos =
                    i64::try_from(self.nanos).map_err(|_range| refused("a duration exceeds 292 years"))?;
                Ok(Box::new(CelDuration::from(TimeDelta::nanoseconds(nanos))))
            }
            Role::Instant => {
                let seconds = i64::try_from(self.nanos.div_euclid(second))
                    .ok()
                    .filter(|it| TIMESTAMP_SECONDS.contains(it));
                let time =
                    seconds.and_then(|it| DateTime::from_timestamp(it, self.nanos.rem_euclid(second) as u32));
                let time = time.ok_or_else(|| {
                    refused("a timestamp is outside the years 1 to 9999; note that timestamp(number) takes seconds")
                })?;
                Ok(Box::new(CelTimestamp::from(time.fixed_offset())))
            }
            Role::Either => Err(refused(
                "a time minus a plain number may be a point in time or a length; convert it with timestamp(...) or \
                 duration(...)",
            )),
        }
    }
}

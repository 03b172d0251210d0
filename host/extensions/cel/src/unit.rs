//! Plain numbers that meet a point in time, and whose size suggests another unit than that time's.
//!
//! Such a number is never read in the suggested unit, which is only a guess. The message fails if that would change the result.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use cel::ExecutionError;
use cel::common::types::CelInt;
use cel::common::value::Val;
use weir_schema::decode::{NANOS_PER_MILLI, NANOS_PER_SECOND};

use crate::failure::refused;
use crate::moment::{Moment, Role};
use crate::value;

/// A way to write a point in time as a number.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unit {
    name: &'static str,
    nanos: i64,
    conversion: &'static str,
}

const DAYS: Unit =
    Unit { name: "days", nanos: 86_400 * NANOS_PER_SECOND, conversion: "timestamp(number * 86400)" };
const SECONDS: Unit = Unit { name: "seconds", nanos: NANOS_PER_SECOND, conversion: "timestamp(number)" };
const MILLIS: Unit =
    Unit { name: "milliseconds", nanos: NANOS_PER_MILLI, conversion: "timestamp(0) + number" };
const MICROS: Unit = Unit { name: "microseconds", nanos: 1000, conversion: "timestamp(0) + number / 1000" };
const NANOS: Unit = Unit { name: "nanoseconds", nanos: 1, conversion: "timestamp(0) + number / 1000000" };

/// As in 20250601. It is read as later than any real time, and as milliseconds it is earlier, so every ordering fails.
const DIGITS: Unit = Unit {
    name: "a date such as 20250601",
    nanos: DAYS.nanos,
    conversion: "the other date as such a number",
};

/// As in 20250601120000. As milliseconds it is later than any real time, and it is read as earlier.
const LONG_DIGITS: Unit = Unit { name: "a time such as 20250601120000", nanos: 1, ..DIGITS };

/// The unit that a number suggests. The first range that has it counts.
const SIZES: [(RangeInclusive<f64>, Option<&Unit>); 9] = [
    // These stand for "not set", and the limits of 64 bits for "never" or "always".
    (-1.0..=1.0, None),
    (-1e5..=1e5, Some(&DAYS)),
    (19_000_101.0..=22_001_231.0, Some(&DIGITS)),
    // The years 1897 to 2128. As milliseconds, these are 85 days around the start of 1970, so few dates of birth fail.
    (-2.3e9..=5e9, Some(&SECONDS)),
    // The last days of the year 9999.
    (253_402_128_000.0..=253_402_300_800.0, Some(&SECONDS)),
    (19_000_101e6..=22_001_232e6, Some(&LONG_DIGITS)),
    // The years 0 to 9999.
    (-6.22e13..=2.535e14, Some(&MILLIS)),
    (-2.535e17..=2.535e17, Some(&MICROS)),
    (-9e18..=9e18, Some(&NANOS)),
];

/// Other ways to say "never": only nines, and the year 3000.
const NEVER_IN_SECONDS: [f64; 4] = [9_999_999_999.0, 99_999_999_999.0, 32_503_679_999.0, 32_503_680_000.0];

/// From this size, a number beside a sum or difference is taken for a point in time in milliseconds, and not for a length:
/// the year 2001, or 31 years.
const RECENT_MILLIS: f64 = 1e12;

/// The same in seconds.
const RECENT_SECONDS: f64 = 1e9;

/// What a sum or difference would be if its plain number were a point in time in the unit that it suggests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Doubt {
    pub(crate) nanos: i128,
    pub(crate) role: Role,
    pub(crate) unit: &'static Unit,
}

fn size(number: &dyn Val) -> Option<f64> {
    value::double(number).or_else(|| Some(value::integer(number)? as f64))
}

impl Unit {
    fn suggested_by(number: &dyn Val) -> Option<&'static Self> {
        let size = size(number)?;
        // Milliseconds have no fraction, so such a double is no date of birth.
        if NEVER_IN_SECONDS.contains(&size)
            || (value::double(number).is_some() && (RECENT_SECONDS..1e11).contains(&size))
        {
            return Some(&SECONDS);
        }
        SIZES.iter().find(|(range, _)| range.contains(&size))?.1
    }

    #[cold]
    pub(crate) fn error(&self) -> ExecutionError {
        let Self { name, conversion, .. } = self;
        let otherwise = if *self == MILLIS { "" } else { "; for milliseconds, write timestamp(0) + number" };
        refused(format!(
            "a number meets a time, and its unit is unknown; if it is {name}, write {conversion}{otherwise}"
        ))
    }
}

/// Returns whether a number that is subtracted from a time, or compared with such a difference, is a point or a length.
pub(crate) fn role_of(number: &dyn Val) -> Role {
    if size(number).is_some_and(|it| it.abs() >= RECENT_MILLIS) { Role::Instant } else { Role::Span }
}

impl Moment {
    /// Returns an event time. It should be in milliseconds, but some producers write seconds.
    pub(crate) fn of_producer(number: i64) -> Self {
        let stated = Self::from_millis(number);
        Self {
            doubt: stated.suggested(&CelInt::from(number)).filter(|_| number as f64 >= RECENT_SECONDS),
            ..stated
        }
    }

    /// Fails if it is a difference that is about to be scaled, and would be a short length in the suggested unit.
    pub(crate) fn check_scaling(self) -> Result<Self, ExecutionError> {
        let is_short =
            |doubt: Doubt| (doubt.nanos / i128::from(NANOS_PER_MILLI)).abs() < RECENT_MILLIS as i128;
        if self.doubt.is_some_and(is_short) { self.check_as(Role::Span) } else { Ok(self) }
    }

    /// Returns the point in time that a plain number suggests, unless that is in this time's unit.
    pub(crate) fn suggested(self, number: &dyn Val) -> Option<Doubt> {
        let unit = Unit::suggested_by(number).filter(|unit| unit.nanos != self.unit)?;
        let nanos = Self { unit: unit.nanos, ..self }.scale(number)?;
        Some(Doubt { nanos, role: Role::Instant, unit })
    }

    /// Returns the orders that this time, which is the value `own`, would have with `other` in the units that their numbers
    /// suggest. `known` is `other` if that is a time.
    pub(crate) fn doubtful_orders(
        self,
        own: &dyn Val,
        other: &dyn Val,
        known: Option<Self>,
    ) -> [Option<(Ordering, &'static Unit)>; 2] {
        let role = known.map_or_else(|| role_of(other), |it| it.role);
        let of_own =
            self.doubt.filter(|doubt| role == doubt.role || role == Role::Either).and_then(|doubt| {
                let nanos = known.map(|it| it.nanos).or_else(|| self.scale(other))?;
                Some((doubt.nanos.cmp(&nanos), doubt.unit))
            });
        let of_other = || {
            let is_point =
                self.role == Role::Instant || (self.doubt.is_some() && size(other)? >= RECENT_SECONDS);
            let suggested = self.suggested(other).filter(|_| is_point && known.is_none())?;
            let nanos = self.doubt.filter(|it| it.role == Role::Instant).map_or(self.nanos, |it| it.nanos);
            // A schema may declare a unit that neither number has.
            let is_alike = self.doubt.is_none() && Unit::suggested_by(own) == Some(suggested.unit);
            (!is_alike).then(|| (nanos.cmp(&suggested.nanos), suggested.unit))
        };
        [of_own, of_other()]
    }

    /// Fails if it is used in a role in which its value is in doubt.
    pub(crate) fn check_as(self, role: Role) -> Result<Self, ExecutionError> {
        self.doubt.filter(|doubt| doubt.role == role).map_or(Ok(self), |doubt| Err(doubt.unit.error()))
    }
}

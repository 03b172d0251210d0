//! Numbers that compare by their value, however they are written.

use std::cmp::Ordering;

use super::value::{Value, double, integer};

/// A literal, or the number in a property. It is never NaN.
#[derive(Clone, Copy)]
pub(super) enum Number {
    Integer(i64),
    Double(f64),
}

impl Number {
    /// Returns `None` if the value is neither a number nor the text of one.
    #[inline]
    pub(super) fn of(value: Value<&str>) -> Option<Self> {
        match value {
            Value::Int(number) => Some(Self::Integer(number.into())),
            Value::Long(number) => Some(Self::Integer(number)),
            Value::Double(number) => Some(Self::Double(number)),
            Value::Text(text) => integer(text).map(Self::Integer).or_else(|| Self::parse_other(text)),
            Value::Null | Value::Bool(_) => None,
        }
    }

    fn parse_other(text: &str) -> Option<Self> {
        let number = double(text).ok().filter(|number| !number.is_nan())?;
        let text = text.trim_ascii();
        // Java reads `7d` and `7F` too, but those are more likely a duration and a seat.
        if text.ends_with(['d', 'D', 'f', 'F']) && !text.contains('.') {
            return None;
        }
        // A double would round a large integer that has white space around it, or zeros after its point.
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let exact = integer(whole).filter(|_| fraction.bytes().all(|digit| digit == b'0'));
        Some(exact.map_or(Self::Double(number), Self::Integer))
    }

    #[inline]
    pub(super) fn compare(self, other: Self) -> Ordering {
        match (self, other) {
            (Self::Integer(left), Self::Integer(right)) => left.cmp(&right),
            // Adding zero turns -0.0 into 0.0.
            (Self::Double(left), Self::Double(right)) => (left + 0.0).total_cmp(&(right + 0.0)),
            (Self::Integer(left), Self::Double(right)) => {
                let rounded = Self::Double(left as f64).compare(other);
                rounded.then_with(|| i128::from(left).cmp(&(right as i128)))
            }
            (Self::Double(_), Self::Integer(_)) => other.compare(self).reverse(),
        }
    }

    pub(super) fn negated<Text>(self) -> Value<Text> {
        match self {
            Self::Integer(number) => {
                number.checked_neg().map_or(Value::Double(-(number as f64)), Value::Long)
            }
            Self::Double(number) => Value::Double(-number),
        }
    }
}

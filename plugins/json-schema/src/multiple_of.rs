//! The keyword `multipleOf` in decimal arithmetic. That of `jsonschema` takes the binary value of a double above 2^53, so
//! 6e122 is not a multiple of 3.

use jsonschema::paths::Location;
use jsonschema::{Keyword, ValidationError};
use serde_json::{Map, Number, Value};

/// Creates the keyword from its value in a schema.
pub(crate) fn compile<'a>(
    _parent: &'a Map<String, Value>,
    divisor: &'a Value,
    _path: Location,
) -> Result<Box<dyn for<'i> Keyword<'i>>, ValidationError<'a>> {
    match divisor.as_number() {
        Some(number) if number.as_f64() > Some(0.0) => Ok(Box::new(MultipleOf(Decimal::new(number)))),
        _ => Err(ValidationError::schema("multipleOf must be a number above 0")),
    }
}

struct MultipleOf(Decimal);

impl<'i> Keyword<'i> for MultipleOf {
    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(instance) { Ok(()) } else { Err(ValidationError::custom("not a multiple")) }
    }

    fn is_valid(&self, instance: &Value) -> bool {
        instance.as_number().is_none_or(|number| Decimal::new(number).is_multiple_of(&self.0))
    }
}

/// A magnitude of `digits` times ten to the power of `exponent`. `digits` has at most 64 bits.
struct Decimal {
    digits: u128,
    exponent: i32,
}

impl Decimal {
    /// A double stands for the shortest decimal that gives it, which is its literal if that has up to 15 digits.
    fn new(number: &Number) -> Self {
        if let Some(integer) = number.as_i128() {
            return Self { digits: integer.unsigned_abs(), exponent: 0 };
        }
        let text = format!("{:e}", number.as_f64().expect("any other number is a double").abs());
        let (mantissa, exponent) = text.split_once('e').expect("the format has an exponent");
        let mut exponent = exponent.parse::<i32>().expect("the exponent is an integer") + 1;
        let mut digits = 0;
        for digit in mantissa.chars().filter_map(|character| character.to_digit(10)) {
            digits = digits * 10 + u128::from(digit);
            exponent -= 1;
        }
        Self { digits, exponent }
    }

    fn is_multiple_of(&self, divisor: &Self) -> bool {
        let shift = self.exponent.abs_diff(divisor.exponent);
        if self.exponent >= divisor.exponent {
            return (0..shift).fold(self.digits % divisor.digits, |rest, _| rest * 10 % divisor.digits) == 0;
        }
        // A divisor that saturates is larger than any digits, so it divides only zero.
        self.digits.is_multiple_of(divisor.digits.saturating_mul(10_u128.saturating_pow(shift)))
    }
}

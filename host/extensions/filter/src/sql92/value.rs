//! SQL92 values and their comparison across types, with Java semantics.

use std::cmp::Ordering;

/// The value of an operand. A constant owns its text, and evaluation borrows it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Value<Text> {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(Text),
}

/// Two values cannot be compared, because a string does not parse as the other operand's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Incomparable;

impl Value<Box<str>> {
    pub(super) fn borrowed(&self) -> Value<&str> {
        match self {
            Self::Null => Value::Null,
            Self::Bool(flag) => Value::Bool(*flag),
            Self::Int(number) => Value::Int(*number),
            Self::Long(number) => Value::Long(*number),
            Self::Double(number) => Value::Double(*number),
            Self::Text(text) => Value::Text(text),
        }
    }
}

impl Value<&str> {
    pub(super) fn is_null(self) -> bool {
        matches!(self, Self::Null)
    }

    /// Compares for `<`, `<=`, `>` and `>=`. Two strings are compared as numbers. Neither value may be NULL.
    #[inline]
    pub(super) fn order(self, other: Self) -> Result<Ordering, Incomparable> {
        match (self, other) {
            (Self::Text(left), Self::Text(right)) => Ok(compare_doubles(double(left)?, double(right)?)),
            _ => self.compare(other),
        }
    }

    /// Compares for `=` and `<>`, converting between types. Neither value may be NULL.
    #[inline]
    pub(super) fn compare(self, other: Self) -> Result<Ordering, Incomparable> {
        Ok(match (self, other) {
            (Self::Text(left), Self::Text(right)) => left.cmp(right),
            (Self::Text(left), Self::Int(right)) => int(left)?.cmp(&right),
            (Self::Text(left), Self::Long(right)) => long(left)?.cmp(&right),
            (Self::Text(left), Self::Double(right)) => compare_doubles(double(left)?, right),
            (Self::Text(left), Self::Bool(right)) => left.eq_ignore_ascii_case("true").cmp(&right),
            (Self::Int(left), Self::Text(right)) => left.cmp(&int(right)?),
            (Self::Long(left), Self::Text(right)) => left.cmp(&long(right)?),
            (Self::Double(left), Self::Text(right)) => compare_doubles(left, double(right)?),
            // Java casts the string to a boolean here, which throws.
            (Self::Bool(_), Self::Text(_)) => return Err(Incomparable),
            (Self::Bool(left), Self::Bool(right)) => left.cmp(&right),
            (Self::Int(left), Self::Int(right)) => left.cmp(&right),
            (Self::Int(left), Self::Long(right)) => i64::from(left).cmp(&right),
            (Self::Long(left), Self::Int(right)) => left.cmp(&i64::from(right)),
            (Self::Long(left), Self::Long(right)) => left.cmp(&right),
            (Self::Int(left), Self::Double(right)) => compare_doubles(left.into(), right),
            (Self::Double(left), Self::Int(right)) => compare_doubles(left, right.into()),
            (Self::Long(left), Self::Double(right)) => compare_doubles(left as f64, right),
            (Self::Double(left), Self::Long(right)) => compare_doubles(left, right as f64),
            (Self::Double(left), Self::Double(right)) => compare_doubles(left, right),
            // A number never equals a boolean. NULL does not reach this point.
            _ => Ordering::Less,
        })
    }
}

impl<Text> Value<Text> {
    pub(super) fn is_number(&self) -> bool {
        matches!(self, Self::Int(_) | Self::Long(_) | Self::Double(_))
    }

    /// Returns the negated number, or NULL for a non-number. Zero stays unsigned.
    pub(super) fn negated(self) -> Self {
        match self {
            Self::Int(number) => Self::Int(number.wrapping_neg()),
            Self::Long(number) => Self::Long(number.wrapping_neg()),
            Self::Double(0.0) => Self::Double(0.0),
            Self::Double(number) => Self::Double(-number),
            Self::Null | Self::Bool(_) | Self::Text(_) => Self::Null,
        }
    }
}

/// Java's `Double.compare`: NaN equals itself and is greater than everything else, and −0.0 is less than 0.0.
fn compare_doubles(left: f64, right: f64) -> Ordering {
    match (left.is_nan(), right.is_nan()) {
        (false, false) => left.total_cmp(&right),
        (left_is_nan, right_is_nan) => left_is_nan.cmp(&right_is_nan),
    }
}

/// Java's `Integer.valueOf`.
fn int(text: &str) -> Result<i32, Incomparable> {
    integer(text).and_then(|number| i32::try_from(number).ok()).ok_or(Incomparable)
}

/// Java's `Long.valueOf`.
fn long(text: &str) -> Result<i64, Incomparable> {
    integer(text).ok_or(Incomparable)
}

/// Parses an optional sign and decimal digits, in any script that Java accepts.
#[inline]
pub(super) fn integer(text: &str) -> Option<i64> {
    // Fast path: most numbers used in filters have one digit.
    if let [digit @ b'0'..=b'9'] = text.as_bytes() {
        return Some(i64::from(digit - b'0'));
    }
    // For ASCII, Rust and Java accept the same syntax: one sign, then digits.
    if text.is_ascii() { text.parse().ok() } else { integer_in_any_script(text) }
}

#[cold]
fn integer_in_any_script(text: &str) -> Option<i64> {
    let (negative, digits) = split_sign(text);
    digits.chars().try_fold(0_i64, |number, character| {
        let digit = i64::from(digit(character)?);
        number.checked_mul(10)?.checked_add(if negative { -digit } else { digit })
    })
}

/// Returns whether a number is negative, and the text after its sign.
fn split_sign(text: &str) -> (bool, &str) {
    (text.starts_with('-'), text.trim_prefix(['-', '+']))
}

/// The digit zero of each script in the Basic Multilingual Plane. The other nine digits follow it. Source:
/// Unicode category Nd.
const ZEROS: [u32; 37] = [
    0x0030, 0x0660, 0x06f0, 0x07c0, 0x0966, 0x09e6, 0x0a66, 0x0ae6, 0x0b66, 0x0be6, 0x0c66, 0x0ce6, 0x0d66,
    0x0de6, 0x0e50, 0x0ed0, 0x0f20, 0x1040, 0x1090, 0x17e0, 0x1810, 0x1946, 0x19d0, 0x1a80, 0x1a90, 0x1b50,
    0x1bb0, 0x1c40, 0x1c50, 0xa620, 0xa8d0, 0xa900, 0xa9d0, 0xa9f0, 0xaa50, 0xabf0, 0xff10,
];

fn digit(character: char) -> Option<u8> {
    let code = u32::from(character);
    let zero = ZEROS.iter().rev().find(|zero| **zero <= code)?;
    u8::try_from(code - zero).ok().filter(|digit| *digit < 10)
}

/// Java's `Double.valueOf`: ignores surrounding white space, and accepts a type suffix (`3d`, `3f`), `NaN`,
/// `Infinity` and hexadecimal notation.
pub(super) fn double(text: &str) -> Result<f64, Incomparable> {
    let (negative, bare) = split_sign(text.trim_matches(|c| c <= ' '));
    let number = match bare {
        "NaN" => f64::NAN,
        "Infinity" => f64::INFINITY,
        _ => match bare.strip_prefix("0x").or_else(|| bare.strip_prefix("0X")) {
            Some(hexadecimal) => hexadecimal_double(hexadecimal).ok_or(Incomparable)?,
            None => decimal_double(bare).ok_or(Incomparable)?,
        },
    };
    Ok(if negative { -number } else { number })
}

fn strip_type_suffix(number: &str) -> &str {
    number.trim_suffix(['d', 'D', 'f', 'F'])
}

fn decimal_double(number: &str) -> Option<f64> {
    let number = strip_type_suffix(number);
    // Rust's parser also accepts words such as `inf`, and a further sign.
    let plain = |byte: u8| byte.is_ascii_digit() || matches!(byte, b'.' | b'e' | b'E' | b'+' | b'-');
    if !number.bytes().all(plain) || number.starts_with(['+', '-']) {
        return None;
    }
    number.parse().ok()
}

/// Parses a hexadecimal float such as `1.8p1`. Rounds once, to nearest with ties to even.
fn hexadecimal_double(number: &str) -> Option<f64> {
    let number = strip_type_suffix(number);
    let (digits, exponent) = number.split_once(['p', 'P'])?;
    let (negative, exponent_digits) = split_sign(exponent);
    if exponent_digits.is_empty() || !exponent_digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // Clamp a huge exponent, which gives the same result.
    let magnitude = exponent_digits.parse::<i64>().unwrap_or(i64::MAX).min(1 << 40);
    let mut exponent = if negative { -magnitude } else { magnitude };
    let (integer, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if integer.is_empty() && fraction.is_empty() {
        return None;
    }
    // Keep 60 bits of mantissa. Lower bits only set the sticky flag.
    let (mut mantissa, mut sticky) = (0_u64, false);
    for (digits, after_point) in [(integer, false), (fraction, true)] {
        for digit in digits.chars() {
            let digit = digit.to_digit(16)?;
            if mantissa >> 56 == 0 {
                mantissa = mantissa << 4 | u64::from(digit);
                exponent -= if after_point { 4 } else { 0 };
            } else {
                sticky |= digit != 0;
                exponent += if after_point { 0 } else { 4 };
            }
        }
    }
    Some(scaled(mantissa, sticky, exponent))
}

/// Returns `mantissa` × 2^`exponent`, rounded once. `sticky` indicates non-zero bits below the mantissa.
fn scaled(mantissa: u64, sticky: bool, exponent: i64) -> f64 {
    if mantissa == 0 {
        return 0.0;
    }
    let length = i64::from(64 - mantissa.leading_zeros());
    // The exponent of the highest bit determines the precision. Subnormal doubles have fewer bits.
    let highest = exponent + length - 1;
    if highest > 1023 {
        return f64::INFINITY;
    }
    let bits = if highest < -1022 { 53 - (-1022 - highest) } else { 53 };
    if bits < 0 {
        return 0.0;
    }
    let dropped = length - bits;
    let (rounded, exponent) = if dropped <= 0 {
        (mantissa, exponent)
    } else {
        let half = 1_u64 << (dropped - 1);
        let (rounded, rest) = (mantissa >> dropped, mantissa & (half | (half - 1)));
        let up = rest > half || rest == half && (sticky || rounded & 1 == 1);
        (rounded + u64::from(up), exponent + dropped)
    };
    // Scale in exact steps, because the power of two itself may underflow.
    let (mut number, mut left) = (rounded as f64, exponent);
    while left != 0 {
        let step = left.clamp(-500, 500);
        number *= f64::powi(2.0, step as i32);
        left -= step;
    }
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_double(text: &str, expected: Option<f64>) {
        let read = double(text).ok();
        assert_eq!(read.map(f64::to_bits), expected.map(f64::to_bits), "{text}: {read:?}");
    }

    #[test]
    fn doubles_parse_as_in_java() {
        for (text, number) in [
            ("3", 3.0),
            (" 3 ", 3.0),
            ("\t3\n", 3.0),
            ("3d", 3.0),
            ("3F", 3.0),
            ("+3.", 3.0),
            ("-.5e-1", -0.05),
            ("1e400", f64::INFINITY),
            ("-Infinity", f64::NEG_INFINITY),
            ("0x1.8p1", 3.0),
            ("0X.8P+1d", 1.0),
            ("0x1p-1074", 5e-324),
            ("0x0.8p-1074", 0.0),
            ("0x0.80001p-1074", 5e-324),
            ("0x1.8p-1074", 1e-323),
            ("0x1.fffffffffffffp1023", f64::MAX),
            ("0x1.fffffffffffff8p1023", f64::INFINITY),
            ("0x1.fffffffffffff7p1023", f64::MAX),
            ("0x1.00000000000008p0", 1.0),
            ("0x1.000000000000080000000000001p0", 1.0 + f64::EPSILON),
            ("0x1.00000000000018p0", 1.0 + 2.0 * f64::EPSILON),
            ("0x1p-1022", f64::MIN_POSITIVE),
            ("0x0.fffffffffffff8p-1022", f64::MIN_POSITIVE),
            ("0x100000000000000000000p-80", 1.0),
            ("0x1p99999999999999999999", f64::INFINITY),
            ("-0x0p0", -0.0),
        ] {
            check_double(text, Some(number));
        }
        assert!(double("NaN").unwrap().is_nan() && double("-NaN").unwrap().is_nan());
        for text in [
            "", " ", "abc", "0x10", "0xp1", "0x1p", "1_000", "inf", "nan", "infinity", "--3", "+-3", "3dd",
            "1e", "e5", ".", "٣", "0x1.8p1x", "3 d", "0x1g.p1", "NaNd", "0x-1p3",
        ] {
            check_double(text, None);
        }
    }

    #[test]
    fn integers_parse_as_in_java() {
        for (text, number) in [("+3", 3), ("007", 7), ("-0", 0), ("٣٤", 34), ("-１２", -12), ("−", 0)] {
            let expected = if text == "−" { Err(Incomparable) } else { Ok(number) };
            assert_eq!(int(text), expected, "{text}");
        }
        assert_eq!(long("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(integer_in_any_script("-9223372036854775808"), Some(i64::MIN));
        for text in ["", "+", "-", "3.0", " 3", "3 ", "0x3", "1e3", "2147483648", "+-3", "٣x", "+"] {
            assert_eq!(int(text), Err(Incomparable), "{text}");
        }
        assert_eq!(long("9223372036854775808"), Err(Incomparable));
    }

    #[test]
    fn doubles_are_ordered_as_in_java() {
        let ascending = [f64::NEG_INFINITY, -1.0, -0.0, 0.0, 1.0, f64::INFINITY, f64::NAN];
        for (i, left) in ascending.iter().enumerate() {
            for (j, right) in ascending.iter().enumerate() {
                assert_eq!(compare_doubles(*left, *right), i.cmp(&j), "{left} {right}");
            }
        }
    }
}

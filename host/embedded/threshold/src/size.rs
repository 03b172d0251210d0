//! Offload threshold sizes. The syntax is that of weir's configuration; the limits and messages are those of
//! `pulsar-admin`.

use weir_units::ByteSize;

/// The largest size in any Pulsar request or response, which use signed 64-bit integers.
pub const MAX_SIZE: u64 = i64::MAX as u64;

const UNITS: [(char, u64); 4] = [('k', 1 << 10), ('m', 1 << 20), ('g', 1 << 30), ('t', 1 << 40)];

/// The reason why a string is not a valid size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// The string is empty.
    #[error("byte string cannot be empty")]
    Empty,
    /// The number is invalid or the unit is unknown.
    #[error("Invalid size '{0}'. Valid formats are: (4096, 100K, 10M, 16G, 2T)")]
    Invalid(String),
    /// The size exceeds [`MAX_SIZE`].
    #[error("Invalid size '{0}'. The maximum is {MAX_SIZE} bytes")]
    TooLarge(String),
    /// The size is negative. (`pulsar-admin` accepts a negative threshold and offloads everything.)
    #[error("Invalid size '{0}'. The size threshold cannot be negative")]
    Negative(String),
}

/// Parses a size in bytes, such as `4096`, `100K`, `10m`, `1.5G` or `2TiB`.
///
/// # Errors
/// Fails if the string is empty, negative, not a size, or above [`MAX_SIZE`].
///
/// Source: Pulsar `ByteUnitUtil.validateSizeString`. Unlike Pulsar, this rejects negative and overflowing
/// sizes.
pub fn parse_size(text: &str) -> Result<u64, SizeError> {
    if text.is_empty() {
        return Err(SizeError::Empty);
    }
    let magnitude = text.strip_prefix('-');
    match magnitude.unwrap_or(text).parse() {
        Ok(ByteSize(0..=MAX_SIZE)) if magnitude.is_some() => Err(SizeError::Negative(text.to_owned())),
        Ok(ByteSize(bytes @ 0..=MAX_SIZE)) => Ok(bytes),
        Ok(_) | Err(weir_units::SizeError::TooLarge(_)) => Err(SizeError::TooLarge(text.to_owned())),
        Err(weir_units::SizeError::Invalid(_)) => Err(SizeError::Invalid(text.to_owned())),
    }
}

/// Formats a size in the largest unit that does not exceed it, with one decimal place: `1023`, `1.0K`,
/// `10.5M`.
pub fn show_size(bytes: u64) -> String {
    match UNITS.iter().rev().find(|(_, unit)| bytes >= *unit) {
        None => bytes.to_string(),
        // Compute tenths with integer arithmetic, rounding down, to avoid floating-point error.
        Some((letter, unit)) => {
            let tenths = u128::from(bytes) * 10 / u128::from(*unit);
            format!("{}.{}{}", tenths / 10, tenths % 10, letter.to_ascii_uppercase())
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[track_caller]
    fn check(text: &str, bytes: u64) {
        assert_eq!(parse_size(text), Ok(bytes), "{text}");
    }

    #[track_caller]
    fn assert_rejected(text: &str, message: &str) {
        assert_eq!(parse_size(text).unwrap_err().to_string(), message, "{text:?}");
    }

    #[test]
    fn units_are_powers_of_1024_in_either_case() {
        check("0", 0);
        check("4096", 4096);
        check("10K", 10_240);
        check("10k", 10_240);
        check("100K", 102_400);
        check("1M", 1 << 20);
        check("100m", 104_857_600);
        check("5G", 5 << 30);
        check("100g", 107_374_182_400);
        check("100T", 109_951_162_777_600);
        check("2t", 2 << 40);
        check("1.5G", 3 << 29);
        check("1 KB", 1024);
    }

    #[test]
    fn maximum_is_the_largest_signed_64_bit_integer() {
        check("9223372036854775807", MAX_SIZE);
        check("8388607T", 8_388_607 << 40);
        assert_rejected("8388608T", "Invalid size '8388608T'. The maximum is 9223372036854775807 bytes");
        assert_rejected(
            "9223372036854775808",
            "Invalid size '9223372036854775808'. The maximum is 9223372036854775807 bytes",
        );
        for text in ["18446744073709551616", "16777216T", "99999999999999999999999G"] {
            assert_eq!(parse_size(text), Err(SizeError::TooLarge(text.to_owned())));
        }
    }

    #[test]
    fn invalid_sizes_report_the_valid_formats() {
        assert_rejected("", "byte string cannot be empty");
        for text in ["K", "1Z", "10X", "1.5", "1,5G", "--1", "+1", "-", "-K", "1e3", "ß", "1ß", "K1"] {
            assert_rejected(
                text,
                &format!("Invalid size '{text}'. Valid formats are: (4096, 100K, 10M, 16G, 2T)"),
            );
        }
    }

    #[test]
    fn negative_size_is_rejected() {
        for text in ["-1", "-5", "-1K", "-9223372036854775807"] {
            assert_rejected(text, &format!("Invalid size '{text}'. The size threshold cannot be negative"));
        }
    }

    #[test]
    fn sizes_are_formatted_in_the_largest_fitting_unit() {
        for (bytes, text) in [
            (0, "0"),
            (1023, "1023"),
            (1024, "1.0K"),
            (1536, "1.5K"),
            (10_485_760, "10.0M"),
            (u64::MAX, "16777215.9T"),
        ] {
            assert_eq!(show_size(bytes), text);
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_parses_within_the_limit_or_fails(text in "\\PC{0,12}") {
            if let Ok(bytes) = parse_size(&text) {
                prop_assert!(bytes <= MAX_SIZE);
            }
        }

        #[test]
        fn plain_number_is_a_byte_count(bytes in 0..=MAX_SIZE) {
            prop_assert_eq!(parse_size(&bytes.to_string()), Ok(bytes));
        }
    }
}

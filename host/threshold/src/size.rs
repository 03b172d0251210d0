//! Sizes of offload thresholds: as in the configuration, with the limits and the messages of `pulsar-admin`.

use weir_units::ByteSize;

/// The most bytes that any answer or request of Pulsar's can name: it counts them in signed 64 bits.
pub const MAX_SIZE: u64 = i64::MAX as u64;

const UNITS: [(char, u64); 4] = [('k', 1 << 10), ('m', 1 << 20), ('g', 1 << 30), ('t', 1 << 40)];

/// Why a text is not a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// There is none.
    #[error("byte string cannot be empty")]
    Empty,
    /// It is no number, or has no unit that is known.
    #[error("Invalid size '{0}'. Valid formats are: (4096, 100K, 10M, 16G, 2T)")]
    Invalid(String),
    /// It does not fit into what a size is counted in.
    #[error("Invalid size '{0}'. The largest is {MAX_SIZE} bytes")]
    TooLarge(String),
    /// It is less than nothing. (`pulsar-admin` takes that for a threshold, and offloads everything.)
    #[error("Invalid size '{0}'. How much is to stay cannot be negative")]
    Negative(String),
}

/// Bytes of a text: `4096`, `100K`, `10m`, `1.5G`, `2TiB`.
///
/// # Errors
/// When it is empty, negative, not a size, or above [`MAX_SIZE`].
///
/// Source: Pulsar `ByteUnitUtil.validateSizeString`; negative and overflowing sizes, which it takes, are refused.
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

/// Bytes of a policy's text: as [`parse_size`], and `-1` (any negative number) for *off*, which is `None`.
///
/// # Errors
/// As [`parse_size`]'s.
pub fn parse_policy(text: &str) -> Result<Option<u64>, SizeError> {
    match parse_size(text) {
        Err(SizeError::Negative(_)) => Ok(None),
        bytes => bytes.map(Some),
    }
}

/// Bytes for people: the largest unit of which they are at least one, with one digit behind the point;
/// `1023`, `1.0K`, `10.5M`.
pub fn show_size(bytes: u64) -> String {
    match UNITS.iter().rev().find(|(_, unit)| bytes >= *unit) {
        None => bytes.to_string(),
        // Tenths, rounded down, without a fraction that binary numbers do not have.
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
        assert_eq!(parse_policy(text), Ok(Some(bytes)), "{text}");
    }

    #[track_caller]
    fn refused(text: &str, sentence: &str) {
        assert_eq!(parse_size(text).unwrap_err().to_string(), sentence, "{text:?}");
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
    fn the_largest_is_a_signed_number_of_64_bits() {
        check("9223372036854775807", MAX_SIZE);
        check("8388607T", 8_388_607 << 40);
        refused("8388608T", "Invalid size '8388608T'. The largest is 9223372036854775807 bytes");
        refused(
            "9223372036854775808",
            "Invalid size '9223372036854775808'. The largest is 9223372036854775807 bytes",
        );
        for text in ["18446744073709551616", "16777216T", "99999999999999999999999G"] {
            assert_eq!(parse_size(text), Err(SizeError::TooLarge(text.to_owned())));
        }
    }

    #[test]
    fn what_is_no_size_is_refused_with_what_would_be() {
        refused("", "byte string cannot be empty");
        for text in ["K", "1Z", "10X", "1.5", "1,5G", "--1", "+1", "-", "-K", "1e3", "ß", "1ß", "K1"] {
            refused(text, &format!("Invalid size '{text}'. Valid formats are: (4096, 100K, 10M, 16G, 2T)"));
            assert!(parse_policy(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_negative_size_is_off_for_a_policy_and_refused_otherwise() {
        for text in ["-1", "-5", "-1K", "-9223372036854775807"] {
            refused(text, &format!("Invalid size '{text}'. How much is to stay cannot be negative"));
            assert_eq!(parse_policy(text), Ok(None), "{text}");
        }
    }

    #[test]
    fn sizes_are_shown_in_the_unit_that_fits() {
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
        fn any_text_is_a_size_or_an_error(text in "\\PC{0,12}") {
            if let Ok(bytes) = parse_size(&text) {
                prop_assert!(bytes <= MAX_SIZE);
            }
        }

        #[test]
        fn a_number_is_its_bytes(bytes in 0..=MAX_SIZE) {
            prop_assert_eq!(parse_size(&bytes.to_string()), Ok(bytes));
        }
    }
}

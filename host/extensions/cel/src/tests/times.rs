//! Times that a message writes without a schema. It was published at 2025-01-01T00:00:00Z.

use weir_types::{Field, MessageFilter as _, Messages, Verdict};

use super::{assert_fails, compile, on_json};

const SINCE_2020: &str = "payload.t > timestamp('2020-01-01T00:00:00Z')";
const ADULT: &str = "publish_time - payload.t > duration('18y')";

fn with(expression: &str, value: impl std::fmt::Display) -> Result<bool, String> {
    on_json(
        expression,
        format!(r#"{{"t": {value}, "recent": 1735689599000, "seconds": 1735689599}}"#).as_bytes(),
    )
}

#[test]
fn number_in_another_unit_never_gets_a_wrong_verdict_and_its_conversion_works() {
    // Each is within a day before the message.
    for (number, unit, conversion) in [
        ("20088", "days", "timestamp(number * 86400)"),
        ("1735689000", "seconds", "timestamp(number)"),
        ("1735689000.5", "seconds", "timestamp(number)"),
        ("1735689000000000", "microseconds", "timestamp(0) + number / 1000"),
        ("1735689000000000000", "nanoseconds", "timestamp(0) + number / 1000000"),
    ] {
        for recent in [
            "@ > timestamp('2024-12-30T00:00:00Z') && @ < publish_time",
            "@ >= publish_time - 2 * 86400000 && @ < publish_time",
            "math.abs(publish_time - @) < duration('48h')",
            "math.abs(@ - publish_time) <= 172800000",
            "(publish_time - @) / 86400000 in [0, 1]",
            "@ + duration('48h') > publish_time && @ - duration('1s') < payload.recent",
            "publish_time - (@ + duration('1h')) < duration('2d') && publish_time - @ - 1000 > 0",
        ] {
            assert_fails(
                with(&recent.replace('@', "payload.t"), number),
                &format!("if it is {unit}, write {conversion};"),
            );
            let converted = format!("({})", conversion.replace("number", "payload.t"));
            let expression = recent.replace('@', &converted);
            assert_eq!(with(&expression, number), Ok(true), "{expression} of {number}");
        }
    }
    for (expression, number) in [
        (SINCE_2020, 20_241_231_i64),
        ("payload.t > publish_time", 253_402_300_799),
        ("payload.t > publish_time", 32_503_680_000),
        ("payload.t > publish_time", 20_240_701_120_000),
        ("publish_time < 1900000000", 0),
        ("publish_time - payload.t < payload.seconds", 60_000),
    ] {
        assert_fails(with(expression, number), "its unit is unknown");
    }
}

#[test]
fn number_keeps_a_verdict_that_no_other_unit_would_change() {
    for (expression, number, expected) in [
        (SINCE_2020, 0_i64, false),
        (SINCE_2020, -1, false),
        (SINCE_2020, i64::MAX, true),
        (SINCE_2020, 253_402_300_799_999, true),
        ("payload.t < publish_time", 1_735_689_000, true),
        ("payload.t == publish_time", 1_735_689_000, false),
        // Dates of birth: 1950, July 1969, April 1970, 1971 and 2010.
        (ADULT, -631_152_000_000, true),
        (ADULT, -14_256_000_000, true),
        (ADULT, 7_776_000_000, true),
        ("payload.t < timestamp('2007-01-01T00:00:00Z')", 44_668_800_000, true),
        ("(publish_time - payload.t) / 31557600000 >= 18", 1_262_304_000_000, false),
        // Lengths.
        ("publish_time - payload.t < payload.recent", 2_592_000_000, true),
        ("publish_time - payload.t - payload.recent < 0", 60_000, true),
        (
            "publish_time + payload.t > payload.recent && payload.t + duration('1s') > duration('1m')",
            60_000,
            true,
        ),
        ("payload.t + duration('1s') < 90000 && payload.t > duration('59s')", 60_000, true),
        ("payload.t < publish_time - 60000 && (publish_time - 604800000) / 1000 < payload.seconds", 0, true),
        ("publish_time - payload.t < 2592000000", 0, false),
        ("(publish_time - payload.t) / 1000 >= payload.seconds", 50, true),
    ] {
        assert_eq!(with(expression, number), Ok(expected), "{expression} of {number}");
    }
}

#[test]
fn event_time_in_seconds_compares_only_with_seconds() {
    for (expression, expected) in [
        ("event_time > 1735000000 && timestamp(event_time).getFullYear() == 2024", Verdict::Accept),
        ("event_time > timestamp('2020-01-01T00:00:00Z')", Verdict::Failed),
        ("event_time > 1700000000000", Verdict::Failed),
        ("1735689000500 - event_time < duration('1m')", Verdict::Failed),
    ] {
        let mut filter = compile(expression).unwrap();
        let (mut messages, mut verdicts) = (Messages::new(filter.fields().into()), Vec::new());
        messages.row().number(&Field::EventTime, 1_735_689_000);
        filter.evaluate(&messages, &[0], &mut verdicts).unwrap();
        assert_eq!(verdicts, [expected], "{expression}");
    }
}

#[test]
fn times_compare_as_text_only_where_that_is_their_order() {
    for (expression, time, expected) in [
        (">= '2025-06-01T00:00:00Z'", "2025-07-01T00:00:00+02:00", Some(true)),
        (">= '2025-06-01T00:00:00Z'", "2025-05-31T23:59:59Z", Some(false)),
        (">= '2025-06-01T00:00:00Z'", "2025-05-31T20:00:00-07:00", None),
        (">= '2025-06-01T00:00:00Z'", "2025-05-31T20:00:00.000-0700", None),
        (">= '2025-06-01T00:00:00Z'", "2025-06-01T00:00:00.250Z", None),
        ("< '2025-06-01 12:00:00'", "2025-06-01T03:00:00", None),
        (">= '2025-06-01T00:00Z'", "2025-06-01 03:30:00+02", None),
        (">= '2025-06-01T00:00Z'", "2025-06-01T01:30+02:00[Europe/Berlin]", None),
        // A local day or time.
        (">= '2025-06-01'", "2025-06-01T00:30:00+02:00", Some(true)),
        (">= '2025-06-01T09:00:00'", "2025-06-01T09:30:00+02:00", Some(true)),
        ("== '2025-06-01T00:00:00Z'", "2025-06-01T02:00:00+02:00", None),
        ("in ['2025-06-01T00:00:00Z']", "2025-06-01T00:00:00.000Z", None),
        ("!= '2025-06-01T00:00:00Z'", "2025-06-01T00:00:00+02:00", Some(true)),
        ("< '2025-06-01-b'", "2025-06-01-a1", Some(true)),
    ] {
        let result = with(&format!("payload.t {expression}"), format!("{time:?}"));
        match expected {
            Some(expected) => assert_eq!(result, Ok(expected), "{time} {expression}"),
            None => assert_fails(result, "put timestamp(...) around one"),
        }
    }
}

/// The texts are those of Python's `strftime("%z")`, Java's `OffsetDateTime` and `ZonedDateTime`, and PostgreSQL.
#[test]
fn text_with_any_offset_is_a_time() {
    for time in [
        "2025-07-01T12:00:00+0000",
        "2025-07-01T14:00:00.000+0200",
        "2025-07-01T12:00Z",
        "2025-07-01T06:30-05:30",
        "2025-07-01T14:00+02:00[Europe/Berlin]",
        "2025-07-01 14:00:00+02",
    ] {
        for expression in [
            "payload.t == timestamp(1751371200) && payload.t > publish_time && payload.t.getHours() == 12",
            "timestamp(payload.t) - duration('12h') == timestamp('2025-07-01T00:00:00Z')",
            &format!("timestamp({time:?}) == timestamp(1751371200)"),
        ] {
            assert_eq!(with(expression, format!("{time:?}")), Ok(true), "{expression} of {time}");
        }
    }
    for local in [r#""2025-07-01T12:00:00""#, r#""2025-07-01T12:00""#, r#""2025-07-01T12:00+""#] {
        assert_fails(with(SINCE_2020, local), "not an RFC 3339 time");
    }
}

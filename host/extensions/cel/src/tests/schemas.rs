//! Verdicts on values whose schema gives them a unit, exact digits or a second reading.

use serde_json::{Value, json};
use weir_schema::decode::Format;

use super::{assert_fails, compile, format, run};

#[track_caller]
pub(super) fn assert_true(format: &Format, payload: &[u8], expressions: &[&str]) {
    for expression in expressions {
        for (text, expected) in [((*expression).to_owned(), true), (format!("!({expression})"), false)] {
            assert_eq!(run(&mut compile(&text).unwrap(), payload, Some(format)), Ok(expected), "{text}");
        }
    }
}

pub(super) fn record(fields: &[(&str, Value)]) -> Value {
    let fields: Vec<_> = fields.iter().map(|(name, kind)| json!({ "name": name, "type": kind })).collect();
    json!({ "type": "record", "name": "R", "fields": fields })
}

pub(super) fn logical(base: &str, name: &str) -> Value {
    json!({ "type": base, "logicalType": name })
}

pub(super) fn avro_long(number: i64) -> Vec<u8> {
    let (mut rest, mut bytes) = (((number << 1) ^ (number >> 63)).cast_unsigned(), Vec::new());
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    [bytes, vec![rest as u8]].concat()
}

#[test]
fn times_compare_by_their_unit_and_stay_numbers() {
    let fields = [
        ("at", logical("long", "timestamp-micros")),
        ("day", logical("int", "date")),
        ("clock", logical("long", "time-micros")),
        ("plain", json!("long")),
    ];
    // The message was published at 2025-01-01T00:00:00Z.
    let payload = [1_735_689_540_000_500, 20_089, 3_600_000_000, 1_735_689_540_000].map(avro_long).concat();
    assert_true(
        &format("AVRO", &record(&fields)),
        &payload,
        &[
            "payload.at == timestamp('2024-12-31T23:59:00.0005Z') && payload.at < publish_time",
            "payload.at < int(timestamp('2025-01-01T00:00:00Z')) && double(payload.at) < publish_time",
            "payload.day == publish_time && payload.day in [timestamp(1735689600)] && payload.day == '2025-01-01T00:00:00Z'",
            "payload.day + payload.clock == timestamp('2025-01-01T01:00:00Z') && payload.clock == duration('1h')",
            "publish_time - payload.at < duration('1m') && publish_time - payload.at > 59999",
            "math.abs(payload.at - publish_time) < duration('1m') && math.greatest(payload.at, publish_time) == payload.day",
            "payload.at + duration('1m') > publish_time && payload.at > publish_time - 60000",
            "payload.at.getDayOfWeek('+01:00') == 3 && timestamp(payload.day).getFullYear() == 2025",
            "[payload].all(p, p.at < publish_time) && payload.?at.value() < publish_time",
            "payload.day == '2025-01-01' && payload.day < '2025-01-02' && payload.clock == '3600s' && payload.at != ''",
            // These gave the right verdict before times had units.
            "payload.at == 1735689540000500 && payload.day == 20089 && payload.at % 1000 == 500 && type(payload.at) == int",
            "payload.at / 1000 < publish_time && payload.at < timestamp('2025-01-01T00:00:00Z') * 1000",
            "publish_time * 1000 - payload.at == 59999500 && string(payload.day) == '20089' && {20089: true}[payload.day]",
            "payload.plain < timestamp(1735689600) && publish_time - payload.plain == duration('1m')",
            "payload.plain + duration('1m') == publish_time && payload.plain - timestamp(1735689600) == -60000",
            "publish_time - 30.0 * 86400000 < payload.plain && payload.plain * 1.0 < timestamp(1735689600)",
        ],
    );
}

#[test]
fn json_times_are_read_as_their_producers_write_them() {
    let fields = [
        ("at", logical("long", "timestamp-micros")),
        ("wait", json!({ "type": "record", "name": "java.time.Duration", "fields": [] })),
    ];
    let payload = br#"{"at": 1735689540.500000000, "wait": 300.000000000, "day": [2025, 1, 1],
        "local": [2025, 1, 1, 12, 30], "text": "2025-01-01T02:00:00+02:00", "python": 1735689540.5}"#;
    assert_true(
        &format("JSON", &record(&fields)),
        payload,
        &[
            "payload.at == timestamp('2024-12-31T23:59:00.5Z') && payload.at == 1735689540.5 && payload.at * 1000 < publish_time",
            "payload.wait == duration('5m') && payload.at + payload.wait > publish_time",
            "payload.day == publish_time && payload.day[0] == 2025 && payload.local.getMinutes() == 30",
            "payload.text == timestamp(1735689600) && publish_time - payload.text == 0 && payload.text > '2025'",
            "timestamp(payload.python) == payload.at && payload.python * 1000 < timestamp(1735689600)",
        ],
    );
    let local = &mut compile("payload.at == '2024-12-31T23:59:00.5'").unwrap();
    assert_fails(run(local, payload, Some(&format("JSON", &record(&fields)))), "not an RFC 3339 time");
    for unclear in [
        "payload.at > timestamp(1735689000)",
        "payload.python > publish_time - 3600000",
        "publish_time - payload.python < 60000",
        "payload.python + duration('1h') > publish_time",
    ] {
        assert_fails(run(&mut compile(unclear).unwrap(), payload, None), "its unit is unknown");
    }
}

#[test]
fn decimals_are_exact() {
    let decimal =
        |scale: u32| json!({ "type": "bytes", "logicalType": "decimal", "precision": 40, "scale": scale });
    let text = json!({ "type": "string", "java-class": "java.math.BigDecimal" });
    let fields =
        [("id", decimal(0)), ("price", decimal(18)), ("three", decimal(0)), ("a", text.clone()), ("b", text)];
    let bytes = |number: i128| [&[32][..], &number.to_be_bytes()].concat();
    let numbers = [1_234_567_890_123_456_790, 2_049_990_000_000_000_000_000, 3].map(bytes).concat();
    assert_true(
        &format("AVRO", &record(&fields)),
        &[&numbers[..], b"\x069.5\x0810.0"].concat(),
        &[
            "payload.id == 1234567890123456790 && payload.id > 1234567890123456789 && payload.id != 1234567890123456791",
            "int(payload.id) % 100 == 90 && string(payload.id) == '1234567890123456790'",
            "payload.price == 2049.99 && payload.three / 2 == 1.5",
            "payload.price < 2049.990000000000000001 && payload.id in [0.5, 1234567890123456790.0]",
            "payload.id != 1234567890123456790.5 && -payload.three == -3.0",
            "payload.a < payload.b && payload.a + payload.b == 19.5 && payload.b == 10 && payload.b == '10.0'",
        ],
    );
}

#[test]
fn nan_is_unordered_and_an_enum_number_is_no_symbol() {
    let fields =
        [("java", json!("double")), ("color", json!({ "type": "enum", "name": "C", "symbols": ["red"] }))];
    let (format, payload) =
        (format("JSON", &record(&fields)), br#"{"java": "NaN", "python": NaN, "color": 1}"#);
    let unordered = "[payload.java, payload.python].all(x, !(x < 1) && !(x >= 1.0) && x != 1)";
    assert_true(&format, payload, &[unordered, "math.isNaN(payload.python) && payload.color == 1"]);
    assert_fails(
        run(&mut compile("payload.color == 'red'").unwrap(), payload, Some(&format)),
        "compare the number",
    );
}

#[test]
fn a_string_is_its_text_and_the_json_in_it() {
    let format = format("STRING", &Value::Null);
    assert_true(&format, b"12345", &["payload == '12345' && payload + 1 > 7 && payload_text.size() == 5"]);
    assert_true(&format, b"disk full", &["payload == 'disk full' && payload.startsWith('disk')"]);
    assert_true(
        &format,
        br#"{"a": 1}"#,
        &["payload.a == 1 && payload == '{\"a\": 1}' && payload.contains('1')"],
    );
    assert_fails(
        run(&mut compile("size(payload) == 2").unwrap(), br#"[{"a":2},{"#, Some(&format)),
        "payload_text",
    );
    assert_true(&format, b"42", &["payload.startsWith('4') && size(payload) == 2"]);
    assert_fails(run(&mut compile("has(payload.a)").unwrap(), b"disk full", Some(&format)), "not an object");
}

#[test]
fn json_values_have_their_declared_types() {
    let note = json!({ "name": "note", "type": ["null", "string"], "default": null });
    let line = json!({ "type": "record", "name": "Line", "fields": [note] });
    let fields = [
        ("ratio", json!("double")),
        ("token", json!("bytes")),
        ("python", json!("bytes")),
        ("at", json!(["null", logical("long", "timestamp-micros"), "string"])),
        ("price", json!({ "type": "string", "java-class": "java.math.BigDecimal" })),
        ("lines", json!({ "type": "array", "items": line })),
    ];
    assert_true(
        &format("JSON", &record(&fields)),
        br#"{"ratio": 7, "token": "/wA=", "lines": [{}], "opens": [9, 1, 1], "long": 19.98999999999999843681,
            "python": "abcd", "at": 1000000, "price": "12.5"}"#,
        &[
            "payload.ratio / 2 == 3.5 && payload.ratio % 2 == 1 && string(payload.ratio) == '7'",
            r"payload.token == b'\xff\x00' && payload.token == '/wA='",
            "payload.lines.all(line, line.note == null && !has(line.note) && !('note' in line) && line == {})",
            "payload.opens == duration('9h1m1s') && payload.opens - duration('1m1s') == duration('9h')",
            "payload.long == 19.99 && payload.python == b'abcd' && payload.at == timestamp(1) && payload.price == 12.5",
        ],
    );
}

#[test]
fn items_lose_only_the_members_that_nothing_reads() {
    let note = json!({ "name": "note", "type": "string", "default": "none" });
    let fields = json!([{ "name": "n", "type": "long" }, { "name": "m", "type": "long" }, note]);
    let items = json!({ "type": "array", "items": { "type": "record", "name": "Item", "fields": fields } });
    let definition = record(&[("a", items), ("b", json!({ "type": "array", "items": "Item" }))]);
    let json = br#"{"a": [{"n": 1, "m": 2}, {"n": 3, "m": 4}], "b": [{"n": 1, "m": 5}]}"#;
    let avro = b"\x04\x02\x04\x08none\x06\x08\x08none\x00\x02\x02\x0a\x08none\x00";
    for (kind, payload) in [("JSON", &json[..]), ("AVRO", avro)] {
        assert_true(
            &format(kind, &definition),
            payload,
            &[
                "payload.a.exists(x, x.n == 3 && x.note == 'none') && size(payload.b) == 1",
                "payload.a.filter(x, x.n == 3)[0].m == 4 && payload.b.all(x, has(x.m) && x != null)",
                "payload.a.map(x, x)[1]['m'] == 4 && (payload.a + payload.b)[2].m == 5",
                "payload.a.all(x, size(x) == 3) && payload.b.all(x, x.exists(key, key == 'm'))",
                "payload.a.all(x, 'm' in x) && payload.b.all(x, ['m'].all(key, x[key] == 5))",
                "{'n': 1, 'm': 5, 'note': 'none'} in payload.b && !({} in payload.a)",
                "[{'n': 1, 'm': 5, 'note': 'none'}] in [payload.b] && !({} in [payload.a[0]])",
                "payload.a[0].n == payload.b[0].n && payload.a[0] != payload.b[0]",
                "payload.?a.optMap(all, all[0].m).orValue(0) == 2 && cel.bind(x, payload.b[0], x.m == 5)",
                "payload.a.exists(x, {'k': x}.k.m == 4) && payload.b.all(x, dyn(x).m == 5)",
            ],
        );
    }
    // Decoding the other member would exceed the budget.
    let large = format!(r#"[{{"n": 1, "unread": [{}0]}}]"#, "0,".repeat(300_000));
    assert_eq!(super::on_json("payload.all(x, x.n == 1)", large.as_bytes()), Ok(true));
}

#[test]
fn wide_object_gets_the_defaults_of_exactly_its_absent_fields() {
    let field =
        |n| json!({ "name": format!("f{n}"), "aliases": [format!("old{n}")], "type": "long", "default": -1 });
    let definition = json!({ "type": "record", "name": "R", "fields": Vec::from_iter((0..4000).map(field)) });
    let members = Vec::from_iter((1..4000).rev().map(|n| format!(r#""f{n}": {n}"#)));
    assert_true(
        &format("JSON", &definition),
        format!(r#"{{"old0": 5, {}}}"#, members.join(",")).as_bytes(),
        &["size(payload) == 4001 && payload.f0 == -1 && payload.f1 == 1 && payload.f3999 == 3999"],
    );
}

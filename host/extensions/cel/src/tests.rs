mod evolution;
mod paths;
mod plan;
mod schemas;
mod syntax;
mod tables;
mod times;
mod tools;

use std::cell::RefCell;
use std::sync::Arc;

use serde_json::{Value, json};
use weir_schema::Schema;
use weir_schema::decode::{Format, FormatSpec};
use weir_types::{CallFailureKind, Field, MessageFilter, Messages, Verdict};

use crate::{CelError, CelFilter, MAX_CEL_EXPRESSION};

thread_local! {
    static REASONS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

const ORDER: &[u8] =
    br#"{"priority": 8, "price": 10, "ratio": 0.5, "big": 18446744073709551615, "note": null,
    "name": "Secret\n", "a-b": true, "customer": {"tier": "gold", "id": 1}, "tags": ["x", "y"],
    "items": [{"n": 1, "gift": null}, {"n": 2.5, "gift": true}], "twice": {"a": 1}, "twice": {"b": 2}}"#;

fn compile(expression: &str) -> Result<CelFilter, CelError> {
    CelFilter::new(expression, |reason| REASONS.with_borrow_mut(|reasons| reasons.push(reason.to_string())))
}

fn format(kind: &str, definition: &Value) -> Format {
    Format::new(FormatSpec { writer: Some(schema(kind, definition)), ..FormatSpec::default() })
}

fn schema(kind: &str, definition: &Value) -> Arc<Schema> {
    let kind = serde_json::from_value(kind.into()).unwrap();
    Arc::new(Schema { kind, data: definition.to_string().into(), ..Schema::default() })
}

fn batch<'a>(filter: &CelFilter, payload: &[u8], format: Option<&'a Format>, n: usize) -> Messages<'a> {
    let (mut messages, payload) = (Messages::new(filter.fields().into()), payload.to_vec().into());
    for _ in 0..n {
        let mut row = messages.row();
        row.payload(&payload);
        row.property("region", "eu");
        row.property("app.level", "3");
        row.property("sent", "1735689600000");
        row.text(&Field::Topic, "persistent://a/b/orders");
        row.number(&Field::PublishTime, 1_735_689_600_000);
    }
    messages.encodings_mut(0).iter_mut().for_each(|encoding| encoding.format = format);
    messages
}

fn run(filter: &mut CelFilter, payload: &[u8], format: Option<&Format>) -> Result<bool, String> {
    let mut verdicts = Vec::new();
    filter.evaluate(&batch(filter, payload, format, 1), &[0], &mut verdicts).unwrap();
    let reason = REASONS.take().concat();
    assert!(!reason.contains("panicked"));
    if verdicts == [Verdict::Failed] { Err(reason) } else { Ok(verdicts == [Verdict::Accept]) }
}

fn on_json(expression: &str, payload: &[u8]) -> Result<bool, String> {
    run(&mut compile(expression).unwrap_or_else(|error| panic!("{expression}: {error}")), payload, None)
}

#[track_caller]
fn assert_fails(result: Result<bool, String>, expected: &str) {
    let reason = result.expect_err(expected);
    assert!(reason.contains(expected) && !reason.contains("Secret"), "expected {expected:?}: {reason}");
}

const TRUE_OF_ORDER: [&str; 34] = [
    r#"payload.priority > 7 && properties.region == "eu""#,
    "payload.priority > 7.5 && payload.priority == 8.0 && payload.ratio < 1 && payload.big > 1",
    "payload.price * 1.5 == 15 && payload.ratio + 1 == 1.5 && payload.price / 4 == 2 && -payload.price % 3 == -1",
    "payload.priority in [7.0, 8.0] && 'x' in payload.tags && !('z' in payload.tags)",
    "payload.customer.tier == 'gold' && payload['customer']['id'] == 1 && payload.`a-b`",
    "payload.customer.id == 1 && size(payload.customer) == 2 && has(payload.customer.tier)",
    "payload.customer == {'tier': 'gold', 'id': 1} && payload['pri' + 'ce'] == 10",
    "has(payload.tags) && has(payload.customer) && has(payload.name) && !has(payload.absent)",
    "!has(payload.note) && !has(payload.absent.deeper) && !has(payload.note.deeper)",
    "payload.note == null && 'note' in payload && !has(payload.note)",
    "!has(payload.twice.a) && payload.twice.b == 2",
    "has(properties.region) && !has(properties.zone) && 'app.level' in properties",
    "int(properties['app.level']) - 1 == 2",
    "key == null && event_time == null && topic.endsWith('/orders')",
    "publish_time == timestamp('2024-12-31T22:30:00Z') + duration('1h30m')",
    "payload.items.all(item, item.n >= 1) && payload.items.exists_one(item, has(item.gift))",
    "payload.items.filter(item, item.n > 2).map(item, item.n * 2) == [5]",
    "payload.items.exists(payload, payload.n == 1) && payload.tags.exists(key, key == 'y')",
    r"payload.name.matches('^S\\w+') && !matches(topic, '^orders')",
    "payload.name.trim().lowerAscii() == 'secret' && type(payload.name) == string",
    "payload.absent > 1 || payload.items[1].gift",
    "(has(payload.absent) ? payload.absent : 3) == 3 // a comment",
    "payload.?note.orValue(1) == 1 && payload.?customer.tier.value() == 'gold' && !payload.?a.?b.hasValue()",
    "properties.?zone.orValue('z') == 'z' && payload.?price.orValue(payload.absent) == 10",
    "payload.items.map(item, item.?gift.optMap(gift, !gift).orValue(0)) == [0, false] && has({'a': null}.a)",
    "topic.split('/')[4].replace('r', 'R').substring(1).indexOf('R', 1) == 3 && payload.tags.join('-') == 'x-y'",
    "'%s:%.1f'.format([payload.tags, payload.ratio]) == '[x, y]:0.5' && base64.decode('YQ==') == b'a'",
    "math.greatest(payload.price, 2.5, 1u) == 10 && math.least([payload.ratio]) == 0.5 && math.abs(-payload.price) == 10",
    "cel.bind(c, payload.customer, c.id == 1 && c.tier == 'gold') && role == null && subscription == null",
    "payload_text.startsWith('{') && decoded_key == null",
    "publish_time.getHours('Asia/Tokyo') == 9 && timestamp('2025-01-01T00:30:00+02:00').getFullYear() == 2024",
    "duration('1d 2h') == duration('26h') && duration('500us') > duration('0s') && -duration('1s') == -1000",
    "int(timestamp(1)) == 1000 && timestamp(1) * 1000 == 1000000 && (timestamp(0) + 3600000).getHours() == 1",
    "properties.sent == string(timestamp(1735689600)) && properties.sent > string(timestamp(1700000000))",
];

#[test]
fn expressions_read_json_and_metadata() {
    for expression in TRUE_OF_ORDER {
        assert_eq!(on_json(expression, ORDER), Ok(true), "{expression}");
        assert_eq!(on_json(&format!("!({expression}\n)"), ORDER), Ok(false), "{expression}");
    }
    assert_eq!(on_json("payload == 7", "\u{feff}7\r\n".as_bytes()), Ok(true));
    assert_eq!(on_json("properties.region == 'us' && payload.a", b"not JSON"), Ok(false));
}

#[test]
fn topic_equals_each_of_its_names_in_every_comparison() {
    let accepts = |expression: &str, topic: &str| {
        let mut filter = compile(expression).unwrap();
        let (mut messages, mut verdicts) = (Messages::new(filter.fields().into()), Vec::new());
        messages.row().text(&Field::Topic, topic);
        filter.evaluate(&messages, &[0], &mut verdicts).unwrap();
        verdicts == [Verdict::Accept]
    };
    for (expression, expected) in [
        ("topic == 'persistent://a/b/orders-partition-1'", true),
        ("topic == 'persistent://a/b/orders'", true),
        ("'orders' == topic && true", true),
        ("false || topic in ['refunds', 'a/b/orders']", true),
        ("true ? topic == 'orders-partition-1' : false", true),
        (
            "topic in ['orders-partition-0', 'ders', 'b/orders', 'c/d/orders', 'non-persistent://a/b/orders']",
            false,
        ),
        ("topic.endsWith('-partition-1')", true),
        ("topic != 'orders' || !(topic in ['orders']) || (topic == 'orders' ? false : true)", false),
        ("topic != 'audit' && topic != 'orders-partition-0' && string(topic) != 'orders'", true),
        ("['a', 'orders'].exists(name, name == topic) && cel.bind(t, topic, t == 'or' + 'ders')", true),
        ("topic in {'orders': 1} && {'orders': 1, 'orders-partition-1': 2}[topic] == 2", true),
        ("['x'].exists(topic, topic == 'orders')", false),
    ] {
        assert_eq!(accepts(expression, "persistent://a/b/orders-partition-1"), expected, "{expression}");
    }
    // RocketMQ's names have no parts.
    assert!(accepts("topic == 'T'", "T") && !accepts("topic == 'T'", "T-partition-1"));
}

#[test]
fn every_calendar_function_converts_its_time_and_checks_its_zone() {
    for (name, expected) in [
        ("getDate", 1),
        ("getDayOfMonth", 0),
        ("getDayOfWeek", 3),
        ("getDayOfYear", 0),
        ("getFullYear", 2025),
        ("getHours", 0),
        ("getMilliseconds", 0),
        ("getMinutes", 0),
        ("getMonth", 0),
        ("getSeconds", 0),
    ] {
        for call in [
            format!("publish_time.{name}()"),
            format!("'2025-01-01T00:00:00Z'.{name}()"),
            format!("(publish_time - duration('1h')).{name}('+01:00')"),
        ] {
            assert_eq!(on_json(&format!("{call} == {expected}"), ORDER), Ok(true), "{call}");
        }
        assert_fails(on_json(&format!("payload.price.{name}() == 0"), ORDER), "needs a time");
        let error = compile(&format!("publish_time.{name}('Nowhere') == 0")).err().expect(name).to_string();
        assert!(error.contains("the time zone"), "{name}: {error}");
    }
}

#[test]
fn only_used_fields_are_declared_and_decoded() {
    let filter = compile("has(properties.a) && properties['a'] == key").unwrap();
    assert_eq!(filter.fields(), [Field::Property("a".into()), Field::Key]);
    let (open, close) = ("[".repeat(10_000), "]".repeat(10_000));
    let large = format!(r#"{{"deep": {open}{close}, "long": [{}0], "n": 1}}"#, "0,".repeat(300_000));
    assert_eq!(
        on_json("payload.n == 1 && has(payload.long) && has(payload.deep)", large.as_bytes()),
        Ok(true)
    );
    assert_fails(on_json("size(payload.long) > 0", large.as_bytes()), "more than 250000 steps");
    assert_fails(on_json("size(payload.deep) > 0", large.as_bytes()), "deeper than 128 levels");
}

#[test]
fn failures_give_a_reason_without_quoting_the_message() {
    for (expression, reason) in [
        ("payload.customer.age > 1", "payload.customer.age is missing"),
        ("properties.zone == 'a'", "properties.zone is missing"),
        ("payload.items.all(item, item.m > 0)", "the field `m` is missing"),
        ("payload.customer[payload.name] == 1", "lacks the computed key"),
        ("has(payload.name.first)", "because payload.name is not an object"),
        ("payload.tags.?first.hasValue()", "because payload.tags is not an object"),
        ("payload.tags.all(tag, has(tag.a))", "has(...) needs an object, found string"),
        ("payload.tags.all(tag, tag.?a.hasValue())", "cannot select a field or item of string"),
        ("payload.name == timestamp(0)", "not an RFC 3339 time"),
        ("payload.price.getHours() == 0", "a plain number has no unit"),
        ("publish_time.getHours(payload.name) == 0", "the time zone is neither"),
        ("payload.name.substring(99) == ''", "substring(...) is invalid"),
        ("payload.name > 1", "string and int"),
        ("payload.name + 1 == 2", "cannot apply `+` to string and int"),
        ("payload.name % 2 == 0", "string and int"),
        ("int(payload.name) == 1", "int(...) cannot convert"),
        ("payload.price.matches('1')", "cannot apply `matches` to int"),
        ("payload.name", "expected the result to be a bool, found string"),
        ("payload.tags[2] == 'z'", "out of range"),
        ("payload.price / 0 == 1", "division by zero"),
        ("payload.price * 9223372036854775807 > 0", "overflow"),
        ("-(-9223372036854775807 - 1) > 0", "overflow"),
    ] {
        assert_fails(on_json(expression, ORDER), reason);
    }
    for payload in [&b""[..], b"Secret", br#"{"a": 1"#, br#"{"a": 1} Secret"#, b"\xff"] {
        assert_fails(on_json("has(payload.a)", payload), "cannot decode the payload as JSON");
    }
    assert_fails(on_json("payload.a", br#""Secret""#), "payload.a is missing");
}

#[test]
fn invalid_expressions_are_refused_with_position_and_hint() {
    for (expression, position, reason) in [
        ("priority > 7", 1, "write payload.priority or properties.priority"),
        ("key == 'ü' &&\n size(x) > 1 // why", 21, "unknown variable `x`"),
        ("payload.a >", 12, "syntax error: unexpected end, expected expression"),
        ("key == 'ü'\nAND true", 12, "use && for AND"),
        ("payload.a = 1", 11, "use == for equality"),
        ("", 1, "syntax error"),
        ("has(key)", 5, "key != null"),
        ("key.startswith('a')", 15, "did you mean `startsWith`"),
        ("_f(1)", 3, "unknown function"),
        (".matches(key, key)", 9, "unknown function"),
        ("contains(key, 'a')", 9, "write text.contains("),
        ("properties.n == 7", 14, "convert the string with int("),
        ("properties.n in [1, 2]", 14, "convert the string with int("),
        ("list == 'a'", 6, "a type and a string"),
        ("properties[key] == 'a'", 1, "by its literal name"),
        ("payload.a + 1", 1, "expected a condition, found a number"),
        ("key.matches(payload.a)", 12, "needs a string literal"),
        ("key.matches('(')", 12, "invalid pattern"),
        ("key.matches('(a{999}){999}')", 12, "size limit"),
        ("publish_time > timestamp('today')", 25, "expects an RFC 3339 time"),
        ("duration('1 fortnight') > 0", 9, "expects a duration"),
        ("publish_time.getHours('Mars') == 1", 22, "the time zone is neither"),
        ("math.floor() == 1", 11, "write math.floor(number)"),
        ("properties.content-type == 'a'", 19, r#"write properties["content-type"]"#),
        ("payload.a.x-request-id == 5", 13, r#"write payload.a["x-request-id"]"#),
        ("has(properties.trace-id)", 21, r#"write "trace-id" in properties"#),
        (
            "properties.count-1 > 3",
            17,
            r#"int(...) or double(...); for a name with a hyphen, write properties["count-1"]"#,
        ),
        ("payload.items[0].unit-price > 3", 23, r#"write payload.items[0]["unit-price"]"#),
        ("properties.?content-type.orValue('') == ''", 33, r#"write properties[?"content-type"]"#),
        ("publish_time > '2025-06-10T00:00:00Z'", 14, r#"write timestamp("2025-06-10T00:00:00Z")"#),
        ("A{b: 1} == 1", 2, "not supported"),
    ] {
        let error = compile(expression).err().expect(expression).to_string();
        let is_located = error.starts_with(&format!("at character {position} of"));
        assert!(is_located && error.contains(reason), "{expression}: {error}");
    }
    assert!(matches!(compile(&" ".repeat(MAX_CEL_EXPRESSION + 1)), Err(CelError::TooLong { .. })));
}

#[test]
fn nesting_is_refused_or_fits_half_a_worker_stack() {
    let check = || {
        let payload = format!("{}1{}", r#"{"a":"#.repeat(127), "}".repeat(127));
        for (before, after) in [
            ("[", "]"),
            ("{1:", "}"),
            ("dyn(", ")"),
            ("-(", ")"),
            ("", "+1"),
            ("", ".a"),
            ("", "[0]"),
            ("", ".trim()"),
            ("true?1:", ""),
            ("", ".map(x,[[[[[x]]]]])"),
            ("[1].map(x,", ")"),
            ("", ".split('')[0]"),
            ("", ".optMap(x,x)"),
            ("cel.bind(x,1,", ")"),
        ] {
            let nested = |n| compile(&format!("{}payload{}!=null", before.repeat(n), after.repeat(n)));
            let error = nested((MAX_CEL_EXPRESSION - 13) / (before.len() + after.len())).err().unwrap();
            assert!(error.to_string().contains("deeper than 50 levels"), "{before}{after}: {error}");
            let mut deepest = (0..=50).rev().find_map(|n| nested(n).ok()).unwrap();
            assert_ne!(run(&mut deepest, payload.as_bytes(), None), Ok(false));
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(check).unwrap().join().unwrap();
}

#[test]
fn work_and_growth_are_bounded() {
    let map: Value = (0..4000).map(|n| (format!("k{n}"), "v")).collect();
    let payload = json!({ "list": vec![1; 5000], "text": "a".repeat(200_000), "map": map }).to_string();
    let ordinary = "payload.list.map(x, x + 1).all(x, x == 2) && payload.text.contains('aa')";
    assert_eq!(on_json(ordinary, payload.as_bytes()), Ok(true));
    let lookups = "payload.map.all(k, payload.map[k] == 'v' && k in payload.map && size(payload.map) > 0)";
    assert_eq!(on_json(lookups, payload.as_bytes()), Ok(true));
    for expression in [
        "payload.text.replace('a', payload.text) == ''",
        "payload.text.indexOf(payload.text.substring(100000) + 'b') == 0",
        "payload.list.map(x, '').join(payload.text) == ''",
        "payload.list.all(x, size(payload.text.split('')) > 0)",
        "payload.list.all(x, '%s'.format([payload.list]) != '')",
        "payload.list.all(x, size(payload.text) > 0)",
        "payload.list.all(x, payload.?list.hasValue())",
        "payload.list.all(x, [payload][0].list != null)",
        &format!(
            "{}a != ''{}",
            "cel.bind(a, 'aaaaaaaa', ".to_owned() + &"cel.bind(a, a + a + a + a, ".repeat(20),
            ")".repeat(21)
        ),
        &format!("{}true{} || true", "[0,1,2,3,4,5,6,7,8,9].all(x,".repeat(15), ")".repeat(15)),
        &format!("size(['aaaaaaaa']{}) > 0", ".map(x, x + x)".repeat(40)),
        &format!("size([1]{}) > 0", ".map(x, [x, x])".repeat(40)),
        "payload.list.all(x, payload.list.all(y, true))",
        "payload.list.exists(x, payload.text.contains('b'))",
        "[payload.text].all(text, payload.list.exists(x, x == text))",
        "payload.text in payload.list",
        "payload.text.matches('a{500}b')",
    ] {
        assert_fails(on_json(expression, payload.as_bytes()), "more than 250000 steps");
    }
}

#[test]
fn expensive_batch_is_abandoned_without_verdicts() {
    let mut filter = compile("payload.all(x, payload.all(y, x == y))").unwrap();
    let messages = batch(&filter, json!(vec![1; 100]).to_string().as_bytes(), None, 100_000);
    let (rows, mut verdicts) = (Vec::from_iter(0..100_000), vec![Verdict::Reject]);
    assert_eq!(filter.evaluate(&messages, &rows, &mut verdicts).unwrap_err().kind, CallFailureKind::Deadline);
    filter.evaluate(&messages, &[0], &mut verdicts).unwrap();
    assert_eq!(verdicts, [Verdict::Reject, Verdict::Accept]);
}

#[test]
fn fuzz_expressions() {
    weir_fuzz::fuzz(&TRUE_OF_ORDER.map(Vec::from), |input, _| {
        match compile(&String::from_utf8_lossy(input)) {
            Ok(mut filter) => {
                let result = run(&mut filter, ORDER, None);
                let explanation = filter.explain(&batch(&filter, ORDER, None, 1), 0).unwrap();
                assert_eq!(explanation.condition.is_none(), result == Ok(true));
                drop(filter.warnings(&tools::order_format()));
            }
            Err(error) => assert!(!matches!(error, CelError::Panicked)),
        }
    });
}

#[test]
fn fuzz_selected_fields_agree_with_the_whole_payload() {
    let condition = "has(payload.items.n) ? payload.?items.n.value() > 60 : payload.customer.id == 1";
    let mut selective = compile(condition).unwrap();
    let mut whole = compile(&format!("[payload].all(payload, {condition})")).unwrap();
    let other = br#"{"items": {"n": 61}, "customer": null}"#;
    weir_fuzz::fuzz(&[other.to_vec(), ORDER.to_vec()], |payload, _| {
        let selected = run(&mut selective, payload, None);
        if let Ok(expected) = run(&mut whole, payload, None) {
            assert_eq!(selected, Ok(expected));
        }
    });
}

use std::sync::Arc;

use weir_table::{FileOptions, Table, TableName, scope};

use super::{ORDER, assert_fails, compile, on_json};

fn with_tables(expression: &str) -> Result<bool, String> {
    let files = [
        ("plans", "ID,Tier,seats\n1,gold,150\n007,Secret,\neu,x,2\n"),
        ("long", r#"{"id":99999999999999999999,"next":[-12345678901234567891]}"#),
        ("topics", "id,n\norders,1\n"),
        ("typed", "{\"id\":8,\"limit\":9.5,\"tags\":[\"x\"],\"note\":null}"),
    ];
    let parse = |(name, file): (_, &str)| {
        (
            TableName::new(name).unwrap(),
            Arc::new(Table::parse(file.as_bytes(), FileOptions::new("id", 1000)).unwrap().table),
        )
    };
    scope::reading(Arc::new(files.map(parse).into()), || on_json(expression, ORDER))
}

#[test]
fn strings_and_integers_find_their_rows() {
    for expression in [
        "payload.customer.id in table('plans') && properties.region in table('plans') && 1u in table('plans')",
        "'007' in table('plans') && !('7' in table('plans')) && !(8 in table('plans')) && !('EU' in table('plans'))",
        "table('plans')[payload.customer.id].tier == payload.customer.tier && table('plans')[1]['TIER'] == 'gold'",
        "int(table('plans')[1].seats) >= 150 && table('plans')['007'].seats == ''",
        "table('plans')[?'none'].tier.orValue('free') == 'free' && table('plans')[?1].tier.value() == 'gold'",
        "table('plans')[?1].hasValue() && !table('plans')[?2].hasValue()",
        "table('typed')[payload.priority].limit < payload.price && 'x' in table('typed')[8].tags",
        "!has(table('typed')[8].note) && has(table('typed')[8].limit)",
        "payload.tags.all(tag, !(tag in table('plans')))",
        "topic in table('topics') && table('topics')[topic].n == '1' && !(topic in table('plans'))",
    ] {
        assert_eq!(with_tables(expression), Ok(true), "{expression}");
    }
}

#[test]
fn long_numbers_keep_their_digits_as_text() {
    for digits in
        ["18446744073709551616", "99999999999999999999", "-9223372036854775809", "100000000000000000000"]
    {
        let payload = format!(r#"{{"id": {digits}}}"#);
        assert_eq!(
            on_json(&format!("string(payload.id) == '{digits}'"), payload.as_bytes()),
            Ok(true),
            "{digits}"
        );
    }
    let payload = br#"{"id": 99999999999999999999, "ratio": 0.100000000000000005551}"#;
    assert_eq!(on_json("string(payload.ratio) == '0.1'", payload), Ok(true));
    for argument in ["payload.id", "[payload.id]", "payload"] {
        assert_fails(on_json(&format!("'%%%s'.format([{argument}]) != ''"), payload), "would round");
    }
    assert_eq!(on_json("'%s %.1f'.format(['a', payload.id]) != ''", payload), Ok(true));
    let cell = "string(table('long')['99999999999999999999'].next[0]) == '-12345678901234567891'";
    assert_eq!(with_tables(cell), Ok(true));
}

#[test]
fn what_would_miss_silently_fails() {
    for key in ["payload.ratio", "payload.note", "payload.tags", "payload.`a-b`", "key"] {
        assert_fails(with_tables(&format!("!({key} in table('plans'))")), "must be a string or an integer");
    }
    assert_fails(with_tables("table('plans')[1].seats == 150"), "convert it");
    assert_fails(with_tables("table('plans')[2].tier == 'gold'"), "lacks the key");
    assert_fails(with_tables("!(7 in table('plans'))"), "only with leading zeros");
    assert_fails(with_tables("int(table('plans')['007'].tier) > 0"), "int");
    assert_fails(on_json("!(1 in table('plans'))", ORDER), "cannot read the table");
}

#[test]
fn an_expression_declares_its_tables_and_columns() {
    let filter =
        compile("1 in table('a') && has(table('b@acme')[1].Tier) && table('a')[?1].x.hasValue()").unwrap();
    let (result, declared) = scope::recording(|| filter.declare_tables());
    assert_eq!(
        (result, serde_json::json!(declared)),
        (Ok(()), serde_json::json!({"a": ["x"], "b@acme": ["tier"]}))
    );
    for invalid in [
        "size(table('a')) > 0",
        "cel.bind(row, table('a')[1], has(row.x))",
        "table('a')[1][key] == 'x'",
        "1 in table(key)",
        "1 in table('a b')",
        "true in table('a')",
        "table('a').exists(k, true)",
    ] {
        assert!(compile(invalid).is_err(), "{invalid}");
    }
}

//! Outcomes that stored expressions rely on, and that the library alone would not give.

use weir_types::MessageFilter;

use super::{ORDER, assert_fails, batch, compile, on_json};

#[test]
fn syntax_beyond_standard_cel_keeps_its_meaning() {
    for expression in [
        "payload.name == \"Secret\n\" && payload.name == 'Secret\n'",
        "'a\r\nb\rc' == 'a\\nb\\nc' && 'a\rb' == 'a\\nb'",
        "r'\\d\n\\' == '\\\\d\\n\\\\' && R\"\\\n'\" == \"\\\\\\n'\"",
        "b'\\xff\n' == b'\\xff\\n' && br'\\x\n' == b'\\\\x\\n' && rb'\n' == b'\\n'",
        r#"'\'\'\'↵\'' == "'''\n'" && "↵\\" == '\n\\'"#.replace('↵', "\n").as_str(),
        "'''a\n'b''' == \"a\\n'b\" && '' + '\n' == '\\n'",
        "'// a\nb' == '// a\\nb' // it's\n && true // \"\r && false",
        "\x0bpayload.price\x0b== 10\x0b",
        "'\x0b\n' == '\\v\\n' && '\x0b' != ' '",
        "!--false && --!false && !--!true && -!!-true",
        "!!-payload.price == -10 && -!!1 == -1 && !!-1.5 == -1.5 && -! // !\n !-1 == 1",
        "3 - !!-1 == 4 && 3 -!!1 == 2 && 3 --!!1 == 4 && 3 --1 == 4 && (3) -!!1 == 2 && [3][0] -!!1 == 2",
        "payload.price -!!1 == 9 && {'if': 3}.if -!!1 == 2 && 3.0 -!!1 == 2 && 3u -!!1u == 2u",
    ] {
        assert_eq!(on_json(expression, ORDER), Ok(true), "{expression:?}");
        assert_eq!(on_json(&format!("!({expression}\n)"), ORDER), Ok(false), "{expression:?}");
    }
}

#[test]
fn errors_have_their_position_in_the_written_text() {
    for (expression, position, reason) in [
        ("'ü\n' + '\n' == x", 15, "unknown variable `x`"),
        ("x == '\n'", 1, "unknown variable `x`"),
        ("'\n' == '\n' and true", 12, "use && for AND"),
        ("'\n'=key", 4, "use == for equality"),
        ("key == '\n' &&", 14, "unexpected end"),
        ("'\n' == 'a\n", 8, "unterminated string"),
        ("'\n' == 'a\\\n'", 8, "unescape"),
        ("payload.`a\nb`", 9, "quoted identifier"),
        ("payload.`a\x0bb`", 9, "quoted identifier"),
        ("!-payload.a", 2, "unexpected '-'"),
        ("-!payload.a == 1", 2, "unexpected token"),
    ] {
        let error = compile(expression).err().expect(expression).to_string();
        let is_located = error.starts_with(&format!("at character {position} of"));
        assert!(is_located && error.contains(reason), "{expression:?}: {error}");
    }
}

#[test]
fn tools_read_past_syntax_beyond_standard_cel() {
    let expression = "key != '\n'\x0b&& !--false && payload.name == 'a\nb' && true";
    let mut filter = compile(expression).unwrap();
    let explanation = filter.explain(&batch(&filter, ORDER, None, 1), 0).unwrap();
    assert_eq!(explanation.condition.as_deref(), Some("payload.name == 'a\nb'"));
    assert_eq!(Vec::from_iter(crate::payload_reads(expression).iter().map(ToString::to_string)), ["name"]);
    assert_eq!(crate::compared_types(expression).len(), 1);
}

#[test]
fn unusable_map_key_fails_the_message_instead_of_rejecting_it() {
    for key in ["null", "payload.note", "payload.tags", "payload.customer", "b'a'"] {
        for test in ["KEY in payload.customer", "KEY in {'a': 1}", "payload.customer[?KEY].hasValue()"] {
            let test = test.replace("KEY", key);
            // The library evaluates a binding.
            for expression in [format!("cel.bind(x, 1, {test})"), test] {
                assert_fails(on_json(&expression, ORDER), "cannot apply `[]` to map and");
            }
        }
    }
}

#[test]
fn library_features_that_the_budget_does_not_cover_are_refused() {
    for (expression, reason) in [
        ("payload.tags.all(i, tag, true)", "wrong arguments for `all`"),
        ("payload.tags.exists(i, tag, true)", "wrong arguments for `exists`"),
        ("payload.tags.transformList(i, tag, tag) == []", "unknown function"),
        ("payload.customer.transformMap(k, v, v) == {}", "unknown function"),
        ("sets.intersects(payload.tags, ['x'])", "unknown function"),
        ("lists.range(9) == []", "unknown function"),
        ("isIP(key)", "unknown function"),
        ("cel.@block([true], @index0)", "syntax error"),
        ("cel.`@block`([true], true)", "syntax error"),
        ("if.a{} == 1", "not supported"),
    ] {
        let error = compile(expression).err().expect(expression).to_string();
        assert!(error.contains(reason), "{expression}: {error}");
    }
}

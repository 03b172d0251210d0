use std::fmt::Write as _;
use std::time::Duration;

use weir_fuzz::fuzz;

use weir_types::clock::thread_cpu_time;

use super::*;

fn evaluate(expression: &str, properties: &[(&str, &str)]) -> Result<Option<bool>, value::Incomparable> {
    let compiled = Sql92::new(expression).unwrap_or_else(|error| panic!("{expression}: {error}"));
    let names = compiled.properties().to_vec();
    compiled.expression.truth(Rules::RocketMq, &|index| {
        properties.iter().find(|(name, _)| **name == *names[index]).map(|(_, v)| *v)
    })
}

/// Counts NULL as false, like the helper in RocketMQ's own tests.
#[track_caller]
fn check(expression: &str, rows: &[(&[(&str, &str)], bool)]) {
    for (properties, expected) in rows {
        let matches = evaluate(expression, properties) == Ok(Some(true));
        assert_eq!(matches, *expected, "{expression} with {properties:?}");
    }
}

#[track_caller]
fn assert_rejected(expression: &str, reason: &str) {
    assert_eq!(Sql92::new(expression).unwrap_err().to_string(), reason, "{expression}");
}

#[test]
fn rocketmq_expression_tests() {
    check("TAGS is not null and TAGS='''''tag'''''", &[(&[("TAGS", "''tag''")], true)]);
    check("a between up and low", &[(&[("a", "3.14")], false)]);
    check("a > 3.1E10", &[(&[("a", "3.1415E10")], true)]);
    check("a > b", &[(&[("a", "10"), ("b", "20")], false), (&[("b", "10"), ("a", "20")], true)]);
    check("a is null OR a='hello'", &[(&[], true), (&[("a", "hello")], true), (&[("a", "abc")], false)]);
    check(
        "a=TRUE OR b=FALSE",
        &[(&[("a", "true"), ("b", "false")], true), (&[("a", "false"), ("b", "true")], false)],
    );
    check("a is not null and a='hello'", &[(&[("a", "hello")], true), (&[], false)]);
    check(
        "a not in ('3', '4', '5')",
        &[(&[("a", "8")], true), (&[("a", "3")], false), (&[("a", "5")], false)],
    );
    check(
        "a not between 2 and 10",
        &[(&[("a", "1")], true), (&[("a", "11")], true), (&[("a", "10")], false)],
    );
    check("a is null", &[(&[("abc", "2")], true), (&[("a", "2")], false)]);
    check("a is not null and a > 0", &[(&[], false)]);
    check(
        "(TAGS is not null and TAGS in ('TagA', 'TagB'))",
        &[(&[("TAGS", "TagA")], true), (&[("TAGS", "TagB")], true), (&[("TAGS", "TagC")], false)],
    );
}

#[test]
fn rocketmq_substring_tests() {
    let forms = [("contains", "x"), ("startswith", "ax"), ("endswith", "xb")];
    for (keyword, wanted) in forms {
        for (text, found) in [("axb", true), ("abb", false)] {
            let property = [("value", text)];
            check(&format!("value {keyword} '{wanted}'"), &[(&property, found)]);
            check(&format!("value NOT {keyword} '{wanted}'"), &[(&property, !found)]);
            check(&format!("'{text}' {keyword} '{wanted}'"), &[(&[], found)]);
            check(&format!("'{text}' not {keyword} '{wanted}'"), &[(&[], !found)]);
        }
        // With an empty search string, or an absent or non-string operand, both the test and its negation are
        // false.
        let empty: [(&str, &[(&str, &str)]); 2] = [("value", &[("value", "axb")]), ("'axb'", &[])];
        for (text, properties) in empty {
            check(&format!("{text} {keyword} ''"), &[(properties, false)]);
            check(&format!("{text} not {keyword} ''"), &[(properties, false)]);
        }
        check(&format!("value {keyword} 'x'"), &[(&[], false)]);
        check(&format!("value not {keyword} 'x'"), &[(&[], false)]);
        check(&format!("5 not {keyword} 'x'"), &[(&[], false)]);
        check(&format!("' ' {keyword} ' '"), &[(&[], true)]);
        check(&format!("'axb' {keyword} '.'"), &[(&[], false)]);
        check(&format!("'axb' not {keyword} '.'"), &[(&[], true)]);
        check(&format!("'s' {keyword} '\\'"), &[(&[], false)]);
        for wrong in ["x", "123", ""] {
            assert!(Sql92::new(&format!("value {keyword} {wrong}")).is_err());
            assert!(Sql92::new(&format!("value not {keyword} {wrong}")).is_err());
        }
        check(
            &format!("a not in ('4', '4', '5') and b between 3 and 10 and c not {keyword} 'axbc'"),
            &[(&[("a", "3"), ("b", "3"), ("c", "axbdc")], true)],
        );
    }
}

#[test]
fn substring_operators_match_rocketmq_5_3() {
    check("a contains 'x' contains 'y'", &[(&[("a", "axb")], false)]);
    check("a=3 and a contains '3'", &[(&[("a", "3")], true)]);
    assert!(Sql92::new("contains='x'").is_err(), "a keyword is not a property name");
}

#[test]
fn rocketmq_parser_tests() {
    for expression in [
        "a=3 and b<>4 And c>5 AND d<=4",
        "a=3 or b<>4 Or c>5 OR d<=4",
        "(a not in ('6', '4', '5')) or (b in ('3', '4', '5'))",
        "(a between 2 and 10) AND (b not between 6 and 9)",
        "a <= now",
        "a=3 and b contains 'xxx' and c not contains 'xxx'",
    ] {
        assert!(Sql92::new(expression).is_ok(), "{expression}");
    }
    let digits = "1".repeat(100_001);
    for expression in [
        "a and between 2 and 10",
        "a > 100000000000000000000000",
        " a between 10 and 0",
        &format!("a > {digits}.{digits}"),
    ] {
        assert!(Sql92::new(expression).is_err());
    }
    let parse = |text| Sql92::new(text).unwrap().expression;
    assert_eq!(parse("a=3  and    b<>4 And c>5 AND d<=4"), parse("a=3 and b<>4 And c>5 AND d<=4"));
    assert_ne!(parse("a=3 or b<>4 Or c>5 OR d<=4"), parse("a=3 and b<>4 And c>5 AND d<=4"));
}

/// Each case is an expression and the values that match it.
#[test]
fn decimals_and_exponents_compare_as_numbers() {
    let values = ["0", "0.0", "-1.5", "999.5", "10", "8", "abc"];
    let cases: [(&str, &[&str]); 7] = [
        ("a = 0.0", &["0", "0.0"]),
        ("a >= -1.5", &["0", "0.0", "-1.5", "999.5", "10", "8"]),
        ("a < 1e3", &["0", "0.0", "-1.5", "999.5", "10", "8"]),
        ("a BETWEEN -2 AND 2", &["0"]),
        ("a BETWEEN -2.0 AND 2.0", &["0", "0.0", "-1.5"]),
        ("a > 9", &["10"]),
        ("a <> -0.0", &["-1.5", "999.5", "10", "8"]),
    ];
    for (expression, matching) in cases {
        for value in values {
            check(expression, &[(&[("a", value)], matching.contains(&value))]);
        }
        check(expression, &[(&[], false)]);
    }
    let largest = "9223372036854775807";
    check("a = 9223372036854775807", &[(&[("a", largest)], true), (&[("a", "9223372036854775806")], false)]);
    check("a > 9223372036854775806", &[(&[("a", largest)], true)]);
    assert_rejected(
        "a = 9223372036854775808",
        "at character 5 of the expression: expected a number of at most 9223372036854775807, found a larger one",
    );
}

/// Each case is an expression, values of `a` that match it by value, and values that do not. `b` is 2^53.
#[test]
fn numbers_compare_by_value() {
    let cases: [(&str, &[&str], &[&str]); 14] = [
        (
            "a > 99",
            &["150", "150.50", "99.01", "3000000000", "1e3", " 100"],
            &["99", "99.0", "5.5", "NaN", "x", ""],
        ),
        ("99 < a", &["150.50", "100000000000000000000"], &["98.9", "-3000000000"]),
        ("a > 99.5", &["100", "99.51"], &["99", "99.50", "NaN"]),
        ("a = 7", &["7", "7.00", "007", "+7", "0.7e1", "7.0f"], &["7.5", "seven", "7d", "7F"]),
        ("a <> 7", &["7.5", "3000000000"], &["7.0", "seven"]),
        ("a BETWEEN 0 AND 2", &["0", "-0.0", "-0e0", "1.5", "2.0"], &["-0.1", "2.1"]),
        ("a NOT BETWEEN 0 AND 2", &["-0.1", "2.1"], &["1.5", "x"]),
        ("NOT (a > 99)", &["5.5"], &["150.50", "x"]),
        ("a > 99 OR b IS NOT NULL", &["5.5", "x"], &[]),
        (
            "a > 9223372036854775807",
            &["9223372036854775808"],
            &["9223372036854775807", "9223372036854775807.00"],
        ),
        ("a > b", &["9007199254740993", "9007199254740993.0"], &["9007199254740992", "x"]),
        ("-a > 5", &["-6", "-5.5", "-9223372036854775808"], &["6", "x"]),
        ("a = '7'", &["7"], &["7.0", "007"]),
        ("TRUE = a AND a = TRUE", &["true"], &["false", "1"]),
    ];
    for (expression, matching, others) in cases {
        let compiled = Sql92::new(expression).unwrap();
        for value in matching.iter().chain(others) {
            let property = |index: usize| {
                Some(if &*compiled.properties()[index] == "a" { *value } else { "9007199254740992" })
            };
            assert_eq!(
                compiled.matches_by_value(property),
                matching.contains(value),
                "{expression}: {value:?}"
            );
        }
    }
}

#[test]
fn syntax_errors_report_position_and_reason() {
    let at = |position: usize, reason: &str| format!("at character {position} of the expression: {reason}");
    for (expression, position, reason) in [
        ("a/b = 'x'", 2, "expected a name, a literal or an operator, found '/'"),
        ("a BETWEEN 2 10", 13, "expected AND between the bounds of BETWEEN, found the number 10"),
        ("a BETWEEN 2", 12, "expected AND between the bounds of BETWEEN, found the end"),
        ("a BETWEEN 10 AND 2", 11, "expected the lower bound of BETWEEN first, found the upper bound"),
        ("a = 'x", 5, "expected a closing quote for this string, found the end"),
        ("中 = 'x'", 1, "expected a name, a literal or an operator, found '中'"),
        ("a = '中文' AND b = '", 18, "expected a closing quote for this string, found the end"),
        ("a > 'x'", 5, "expected a number or a property in an ordering comparison, found a string"),
        ("", 1, "expected a name, a literal or `(`, found the end"),
        ("  ", 3, "expected a name, a literal or `(`, found the end"),
        ("a AND 3", 7, "expected a condition as an operand of AND, found a non-boolean value"),
        ("NOT 3", 5, "expected a condition as the operand of NOT, found a non-boolean value"),
        ("-'x'", 1, "expected a condition as the expression, found a non-boolean value"),
        ("a IS NOT 3", 10, "expected NULL after IS NOT, found the number 3"),
        ("a NOT NULL", 7, "expected BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH after NOT, found NULL"),
        ("a IN 3", 6, "expected `(` after IN, found the number 3"),
        ("a IN ('x' 'y')", 11, "expected `,` or `)` in the IN list, found the string 'y'"),
        ("a = NULL", 5, "cannot compare with NULL; use IS NULL or IS NOT NULL"),
        ("(a = 1", 7, "expected `)`, found the end"),
        (
            "a > 1e309",
            5,
            "expected a number between 4.9E-324 and 1.7976931348623157E308, or zero, found a larger one",
        ),
    ] {
        assert_rejected(expression, &at(position, reason));
    }
}

#[test]
fn oversized_expressions_are_rejected_quickly() {
    let start = thread_cpu_time();
    assert_rejected(&"a = 1 OR ".repeat(120_000), "the expression has 1080000 bytes; the limit is 65536");
    let deep = "at character 101 of the expression: nesting is deeper than 100 levels";
    assert_rejected(&"(".repeat(10_000), deep);
    assert_rejected(&format!("{}a{}", "(".repeat(10_000), ")".repeat(10_000)), deep);
    assert_rejected(
        &"- ".repeat(10_000),
        "at character 201 of the expression: nesting is deeper than 100 levels",
    );
    assert_rejected(
        &"NOT ".repeat(10_000),
        "at character 401 of the expression: nesting is deeper than 100 levels",
    );
    let error = Sql92::new(&format!("a{}", "=a".repeat(10_000))).unwrap_err().to_string();
    assert!(error.ends_with("nesting is deeper than 100 levels"), "{error}");
    let error = Sql92::new(&format!("a is null{}", " is null".repeat(1000))).unwrap_err().to_string();
    assert!(error.ends_with("nesting is deeper than 100 levels"), "{error}");
    let mut many = "a0".to_owned();
    (1..=MAX_PROPERTIES).for_each(|n| write!(many, " OR a{n}").unwrap());
    let error = Sql92::new(&many).unwrap_err().to_string();
    assert!(error.ends_with("too many properties at a256; the limit is 256"), "{error}");
    let used = thread_cpu_time() - start;
    assert!(used < Duration::from_secs(20), "{used:?}");
}

#[test]
fn long_operand_lists_do_not_count_as_nesting() {
    let terms: Vec<String> = (0..5000).map(|n| format!("a={n}")).collect();
    check(&terms.join(" OR "), &[(&[("a", "4999")], true), (&[("a", "5000")], false)]);
    let list: Vec<String> = (0..5000).map(|n| format!("'{n}'")).collect();
    check(&format!("a IN ({})", list.join(",")), &[(&[("a", "4999")], true), (&[("a", "5000")], false)]);
    check(&format!("{}a=1{}", "(".repeat(100), ")".repeat(100)), &[(&[("a", "1")], true)]);
}

#[test]
fn properties_are_deduplicated() {
    let compiled = Sql92::new("b > 1 AND a = 2 AND b < 5 AND A IN ('x')").unwrap();
    let names: Vec<&str> = compiled.properties().iter().map(|name| &**name).collect();
    assert_eq!(names, ["b", "a", "A"]);
}

#[test]
fn fuzz_any_expression_compiles_or_is_rejected() {
    let seeds: Vec<Vec<u8>> = [
        "a=3 and b<>4 And c>5 AND d<=4",
        "(a not in ('6', '4', '5')) or (b between -2.5e1 and 10L)",
        "NOT a is null -- c\n AND b is not null /* c */ or 'it''s' contains '中'",
        "a startswith 'x' and b not endswith 'y' or TRUE = FALSE",
        "- a = +3 OR a > .5 OR a < 5. OR a >= b",
    ]
    .iter()
    .map(|text| text.as_bytes().to_vec())
    .collect();
    let values =
        ["", "3", "-3", "3.5", "abc", "true", "NaN", "0x1p-3", "9223372036854775808", "中", "٣", " 7d "];
    fuzz(&seeds, |bytes, dice| {
        let text = String::from_utf8_lossy(bytes);
        match Sql92::new(&text) {
            Ok(compiled) => {
                let given: Vec<Option<&str>> = (0..compiled.properties().len())
                    .map(|_| values.get(dice.below(values.len() + 2)).copied())
                    .collect();
                let truth = compiled.expression.truth(Rules::RocketMq, &|index| given[index]);
                assert!(compiled.expression.truth(Rules::ByValue, &|index| given[index]).is_ok(), "{text}");
                assert_eq!(truth == Ok(Some(true)), compiled.matches(|index| given[index]));
            }
            Err(error) => {
                let message = error.to_string();
                assert!(message.len() < 400 && !message.contains('\n'), "{message}");
            }
        }
    });
}

use super::*;

const SAMPLE: &str = r#"
[[accounts]]
access-key = "operator"
secret-key = "hunter21"
admin = true

[[accounts]]
access-key = "wide"
secret-key = "hunter22"
default-topic-perm = "SUB"
default-group-perm = "SUB"
topic-perms = { orders = "sub | pub", payments = "DENY", RMQ_SYS_TRACE_TOPIC = "PUB" }

[accounts.group-perms]
billing = "PUB"
"#;

#[test]
fn named_rights_replace_the_defaults() {
    let accounts = parse(SAMPLE).unwrap();
    assert!(accounts["operator"].is_admin && !accounts["wide"].is_admin);
    for (topic, publish, subscribe) in [
        ("orders", true, true),
        ("payments", false, false),
        ("other", false, true),
        ("%RETRY%any", true, true),
        ("%RETRY%billing", false, false),
        ("%DLQ%billing", false, false),
        ("%RETRY%FILTERSRV_CONSUMER", false, false),
        ("SCHEDULE_TOPIC_XXXX", false, false),
        ("rmq_sys_wheel_timer", false, false),
        ("RMQ_SYS_TRANS_HALF_TOPIC", false, false),
        ("RMQ_SYS_TRACE_TOPIC", true, false),
    ] {
        assert_eq!(accounts["wide"].on_topic(topic), Rights { publish, subscribe }, "{topic}");
    }
}

#[test]
fn file_without_accounts_admits_nobody() {
    assert!(parse("# Everyone has left.\n").unwrap().is_empty());
}

#[test]
fn errors_name_the_line_and_no_secret() {
    for (old, new, expected) in [
        ("\"hunter22\"", "hunter22", "line 9: invalid TOML: string values must be quoted"),
        ("\"hunter22\"", "\"hunter22", "line 9: invalid TOML"),
        ("\"hunter22\"", "“hunter22”", "line 9: invalid TOML"),
        ("\"hunter22\"", "[\"hunter22\"]", "line 9: secret-key must be a quoted string"),
        ("\"hunter22\"", "\"hunter22 \"", "line 9: secret-key must be a quoted string"),
        ("\"hunter22\"", "\"\"", "line 9: secret-key must be a quoted string"),
        ("secret-key = \"hunter22\"", "hunter22 = 1", "line 9: unknown key; expected access-key, secret-key"),
        ("secret-key = \"hunter22\"", "", "line 7: secret-key is missing"),
        ("\"wide\"", "\"operator\"", "line 8: an earlier account has the same access-key"),
        ("true", "\"hunter\"", "line 5: admin must be true or false"),
        ("true", "true\ntopic-perms.a = \"DENY\"", "line 6: topic-perms has no effect"),
        ("\"DENY\"", "\"hunter\"", "line 12: expected \"PUB\", \"SUB\", \"PUB|SUB\" or \"DENY\""),
        ("payments", "\"pay*\"", "line 12: invalid name"),
        ("payments", "\"%DLQ%billing\"", "line 12: the rights on a retry or dead-letter topic"),
        (
            "[accounts.group-perms]\nbilling = \"PUB\"",
            "group-perms = [\"a=SUB\"]",
            "line 14: group-perms must be",
        ),
        ("[accounts.group-perms]", "[group-perms]", "line 14: unknown key; expected accounts"),
        (SAMPLE, "[accounts]", "line 1: expected [[accounts]] tables"),
    ] {
        let error = parse(&SAMPLE.replace(old, new)).err().unwrap_or_default();
        assert!(error.starts_with(expected) && !error.contains("hunter"), "{new}: {error}");
    }
}

#[test]
fn fuzz_errors_do_not_quote_a_secret() {
    weir_fuzz::fuzz(&[SAMPLE.into()], |bytes, _| {
        let error = parse(&String::from_utf8_lossy(bytes)).err().unwrap_or_default();
        assert!(!error.contains("hunter"), "{error}");
    });
}

use super::*;

#[track_caller]
fn matches(pattern: &str, yes: &[&str], no: &[&str]) {
    let compiled = Pattern::new(pattern).unwrap();
    for name in yes {
        assert!(compiled.is_match(name).unwrap(), "{pattern} should match {name}");
    }
    for name in no {
        assert!(!compiled.is_match(name).unwrap(), "{pattern} should not match {name}");
    }
}

#[track_caller]
fn inexact(pattern: &str) {
    let result = Pattern::new(pattern);
    assert!(matches!(result, Err(PatternError::Inexact(_))), "{pattern}: {result:?}");
}

#[track_caller]
fn invalid(pattern: &str, cause: &str) {
    let Err(PatternError::Invalid(reason)) = Pattern::new(pattern) else {
        panic!("{pattern} should be invalid");
    };
    assert!(reason.contains(cause), "{pattern}: {reason}");
}

// Test vectors from Pulsar's TopicListTest and TopicsPatternTest. The names have no domain.
const NAMES: [&str; 4] = [
    "my-property/my-ns/pattern-topic-1",
    "my-property/my-ns/pattern-topic-2",
    "my-property/my-ns/hello-3",
    "my-property/my-ns/hello-4",
];

#[test]
fn pulsar_test_vectors() {
    matches("persistent://my-property/my-ns/.*", &NAMES, &[]);
    matches("my-property/my-ns/.*", &NAMES, &["my-property/my-ns2/x"]);
    matches("persistent://my-property/my-ns/pattern-topic.*", &NAMES[..2], &NAMES[2..]);
    matches("^persistent://my-property/my-ns/hello.*", &NAMES[2..], &NAMES[..2]);
    matches("non-persistent://my-property/my-ns/.*", &NAMES, &[]);
}

#[test]
fn domain_is_removed_as_in_pulsar() {
    #[track_caller]
    fn check(pattern: &str, without: &str) {
        assert_eq!(without_domain(pattern), Ok(without.to_owned()));
    }
    check("persistent://public/default/tp", "public/default/tp");
    check("non-persistent://public/default/tp", "public/default/tp");
    check("^persistent://x", "^x");
    check("^non-persistent://x", "^x");
    check(r"^\Qpersistent://a/b/c\E$", r"^\Qa/b/c\E$");
    check("public/default/tp", "public/default/tp");
    check("persistent://a://b", "a");
    check(".*", ".*");
    invalid("xx://public/default/tp", "domain is \"xx\"");
    invalid("(persistent|non-persistent)://a/b/c", "domain is");
    invalid("persistent://", "nothing follows");
}

#[test]
fn pattern_must_match_whole_name() {
    let (tp, tp2, xtp) = ("public/default/tp", "public/default/tp2", "public/default/xtp");
    for prefix in ["", "^"] {
        let pattern = |local: &str| format!("{prefix}persistent://public/default/{local}");
        matches(&pattern("tp"), &[tp], &[tp2, xtp]);
        matches(&pattern("tp$"), &[tp], &[tp2, xtp]);
        matches(&pattern("tp.*"), &[tp, tp2], &[xtp]);
        matches(&pattern(".*tp"), &[tp, xtp], &[tp2]);
        matches(&pattern("tp|.*2"), &[tp, tp2], &[xtp]);
    }
}

#[test]
fn java_quoting() {
    matches(r"^\Qpersistent://public/default/a.b\E$", &["public/default/a.b"], &["public/default/axb"]);
    matches(r"\Qa*\E+", &["a*", "a**"], &["a", "aa"]);
    matches(r"a\Q(\", &["a(\\"], &["a("]);
    matches(r"\Q\E", &[""], &["a"]);
}

#[test]
fn character_classes_are_ascii_as_in_java() {
    matches(r"\w+", &["a_9"], &["grüße", "a-b", ""]);
    matches(r"\W", &["ü", "-"], &["a"]);
    matches(r"[\w.-]+", &["a.b-c"], &["ü"]);
    matches(r"\d{1,8}", &["1", "12345678"], &["123456789", "٣"]);
    matches(r"\D\S\s", &["ab ", "٣x "], &["1b "]);
    matches(r".*\bx\b.*", &["a-x-b", "üx"], &["axb"]);
    matches(r"[]a]", &["]", "a"], &["b"]);
    matches(r"[^]a]", &["b"], &["]", "a"]);
}

#[test]
fn common_syntax_has_same_meaning() {
    matches("(?i)ORDERS-.*", &["orders-eu"], &["order"]);
    matches("(?:a|b){2}", &["ab", "bb"], &["a", "abc"]);
    matches("(?<x>a)(?P<y>b)", &["ab"], &["a"]);
    matches("a+?b*?c??", &["aab", "ac"], &["b"]);
    matches(r"\<a\>", &["<a>"], &["a"]);
    matches(r"a\-b\/c\_", &["a-b/c_"], &[]);
    matches("a{2,}", &["aa", "aaa"], &["a"]);
    matches("grüße-[ä-ü]", &["grüße-ö"], &["grüße-a"]);
}

#[test]
fn look_around_is_not_compiled_for_listings() {
    for pattern in ["tenant/namespace/(?!(test2|test3|other)-).+-topic(-.*)?", "(?=a)a", "a(?<=a)", "(?<!b)a"]
    {
        assert_eq!(Pattern::new(pattern).unwrap_err(), PatternError::LookAround, "{pattern}");
    }
}

#[test]
fn java_specific_syntax_is_inexact() {
    // Syntax that Rust lacks, or that compiles in Rust with a different meaning.
    for pattern in [
        "(?>a|ab)c",
        r"(a)\1",
        r"\k<x>",
        "a++",
        "a*+",
        "a?+",
        "a{2}+",
        "a**",
        "a{2}{3}",
        "a*??",
        r"\h",
        r"\R",
        r"\p{Alpha}",
        r"\pL",
        r"\u0041",
        r"\x41",
        r"\Z",
        r"\G",
        r"\B",
        "[a[b]]",
        "[a&&b]",
        "[a--b]",
        "[~~]",
        "[[:alpha:]]",
        r"[\D]",
        r"[\b]",
        r"[\Qa\E]",
        "a{,5}",
        "a{",
        "{a}",
        "a{1001}",
        "(?x)a b",
        "(?u)a",
        r"\E",
        r"\ü",
        "(?P=x)",
        "(?'x'a)",
        r"\0",
        r"\cA",
        r"\e",
    ] {
        inexact(pattern);
    }
    inexact(&"(".repeat(200));
    inexact("(a{1000}){1000}");
    inexact("(?i)[!-\u{1E943}]");
}

#[test]
fn invalid_pattern_reports_reason() {
    invalid("a)(b", "unopened group");
    invalid("(a", "unclosed group");
    invalid("[a", "unclosed character class");
    invalid("*a", "repetition operator missing expression");
    invalid("a\\", "backslash");
    invalid("[b-a]", "range");
    invalid("a{3,2}", "repetition");
    invalid("(?", "unclosed group");
    invalid("(?i", "unclosed group");
}

#[test]
fn prefix_is_extracted() {
    #[track_caller]
    fn check(pattern: &str, prefix: &str, is_prefix_only: bool) {
        let planned = Pattern::new(pattern).unwrap();
        let prefix_found = String::from_utf8_lossy(planned.prefix());
        assert_eq!(
            (&*prefix_found, planned.is_prefix_only()),
            (prefix, is_prefix_only),
            "{pattern}: {planned:?}"
        );
    }
    check("persistent://public/default/orders-.*", "public/default/orders-", true);
    check("^persistent://public/default/orders-.*$", "public/default/orders-", true);
    check("public/default/(orders-)(.*)", "public/default/orders-", true);
    check("(public/default/.*?)", "public/default/", true);
    check(".*", "", true);
    check("^.*$", "", true);
    check(r"^\Qpersistent://public/default/a.b\E$", "public/default/a.b", false);
    check("public/default/orders-[0-9]+", "public/default/orders-", false);
    check("public/default/(orders|offers)-.*", "public/default/o", false);
    check("public/default/tp|public/default/tq.*", "public/default/t", false);
    check("public/default/tp|.*2", "", false);
    check(r"public/default/a\b.*", "public/default/a", false);
    check("(?i)public/default/a.*", "", false);
    // Both characters have the same first UTF-8 byte.
    check("public/default/gr(ü|û)n.*", "public/default/gr\u{FFFD}", false);
}

#[test]
fn planned_pattern_matches_like_plain_regex() {
    let names = ["t/n/a", "t/n/ab", "t/n/abc", "t/n/a-c", "t/n/b", "t/n/grün", "t/n/grûn1", "t/n/A", "t/n/"];
    let patterns = [
        "t/n/a.*",
        "t/n/a.+",
        "t/n/(a|ab)(c|bcd)?",
        r"t/n/a\b.*",
        r"t/n/a.*\bc",
        "t/n/gr(ü|û)n.*",
        "t/n/a?b*c?",
        "(t/n/)(a)(.*)",
        "(?i)t/n/a",
        "t/n/a|t/n/b",
        "t/n/a$|b",
        "t/n/.",
        "t/./a",
        "t/n/[^a]*",
        "t/n/ab{0,1}",
        "",
        "t/n/",
    ];
    for pattern in patterns {
        let planned = Pattern::new(pattern).unwrap();
        let whole = Regex::new(&format!(r"\A(?:{pattern})\z")).unwrap();
        for name in names {
            assert_eq!(planned.is_match(name), Ok(whole.is_match(name)), "{pattern} {name}: {planned:?}");
        }
    }
}

use super::super::Pattern;
use super::*;

/// The first line has the names. Each other has a 1 or 0 for each name, and a pattern. `JvmResults.java` writes the digits.
fn jvm_results() -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/pattern/look_around/jvm-results.txt");
    std::fs::read_to_string(path).unwrap()
}

#[test]
fn results_are_those_of_a_jvm() {
    let table = jvm_results();
    let (names, rows) = table.split_once('\n').unwrap();
    let mut differences = Vec::new();
    for (digits, text) in rows.lines().map(|row| row.split_once('\t').unwrap()) {
        let pattern = match Pattern::for_watch(text) {
            Ok(pattern) => pattern,
            Err(error) => {
                differences.push(format!("{text}: {error}"));
                continue;
            }
        };
        assert_eq!(digits.len(), names.split('\t').count(), "{text}");
        for (name, digit) in names.split('\t').zip(digits.chars()) {
            match pattern.is_match(name) {
                Ok(is_match) if is_match == (digit == '1') => {}
                Err(MatchError::DoubtfulCharacter(_)) if !name.is_ascii() => {}
                other => differences.push(format!("{text} gives {other:?} for {name}")),
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn only_a_look_around_is_left_to_backtracking() {
    for (text, backtracks, prefix) in [
        ("persistent://t/n/(?!tmp).*", true, "t/n/"),
        ("persistent://t/n/a.*(?<!-DLQ)", true, "t/n/a"),
        ("(?!.*-DLQ)t/n/.*", true, "t/n/"),
        ("t/n/(?!a)b|x", true, ""),
        (r"t/n/\(?!a[(?=]\Q(?<!\E", false, "t/n/"),
    ] {
        let pattern = Pattern::for_watch(text).unwrap();
        assert_eq!((pattern.backtracks(), pattern.prefix()), (backtracks, prefix.as_bytes()), "{text}");
    }
}

#[test]
fn doubtful_or_expensive_pattern_is_inexact() {
    for (text, cause) in [
        (r"(?!a)(b)\1", r"\1"),
        ("(?!a)(?>b)", "independent group"),
        ("(?!a)b++", "possessive"),
        (r"(?!a)b*\Q\E+", "empty quotation"),
        (r"(?U)(?!a)\w", "flag U"),
        ("(?i)(?!ü).*", "non-ASCII"),
        (".*(?<!a.*)", "maximum length"),
        (r".*(?<!\ba{1,2})", "variable length"),
        ("(?:(?=a)|a){2}", "may be empty"),
        ("(?=((?!x).)*$).*", "inside another"),
        ("(?:(?!a).){33}", "more than 32"),
        ("(?!(a{1000}){1000})", "size limit"),
        // The client has compiled it, so it must not be told that its pattern is invalid.
        ("(?!a", "unclosed group"),
    ] {
        let result = Pattern::for_watch(text);
        assert!(
            matches!(&result, Err(PatternError::Inexact(it)) if it.contains(cause)),
            "{text}: {result:?}"
        );
    }
}

#[test]
fn name_fails_only_if_its_result_is_unknown() {
    let longest = "a".repeat(4096);
    for (text, name, expected) in [
        ("(?!x).*", "grüße-😀-\u{212A}", Ok(true)),
        ("(?!x).*", "a\u{2028}", Err(MatchError::DoubtfulCharacter('\u{2028}'))),
        (".*(?<!x)", "grüße", Ok(true)),
        (".*(?<!x)", "😀", Err(MatchError::DoubtfulCharacter('😀'))),
        ("(?i)(?!k).*", "grüße", Ok(true)),
        ("(?i)(?!k).*", "\u{212A}", Err(MatchError::DoubtfulCharacter('\u{212A}'))),
        (r"(?!.*\bx).*", "üx", Err(MatchError::DoubtfulCharacter('ü'))),
        (r"a(?!.*\bx).*", "üx", Ok(false)),
        ("((?!-DLQ).)*x", &longest, Ok(false)),
        (".*(?<!a)", &longest, Ok(false)),
        ("(a|aa)*(?<!a)", &longest[..60], Err(MatchError::Backtracking)),
    ] {
        assert_eq!(Pattern::for_watch(text).unwrap().is_match(name), expected, "{text}");
    }
}

#[test]
fn fuzz_patterns() {
    let table = jvm_results();
    let seeds = table.lines().skip(1).map(|row| row.split_once('\t').unwrap().1.into());
    weir_fuzz::fuzz(&seeds.collect::<Vec<_>>(), |input, _| {
        let text = String::from_utf8_lossy(input);
        let (listed, watched) = (Pattern::new(&text), Pattern::for_watch(&text));
        assert!(!listed.as_ref().is_ok_and(Pattern::backtracks));
        let Ok(watched) = watched else { return assert!(listed.is_err()) };
        for name in ["t/n/orders", "t/n/orders-DLQ", "t/n/grüße"] {
            let result = watched.is_match(name);
            assert!(listed.iter().all(|listed| listed.is_match(name) == result));
        }
    });
}

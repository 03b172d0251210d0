//! CEL's `matches` against Go's `regexp`, which has RE2's syntax and results.

use std::process::Command;

use serde_json::{Value, json};
use weir_tests::projects::succeeded;
use weir_tests::{weir, workspace};

const PATTERNS: usize = 600;

/// The patterns of one expression, which must fit its limit together.
const AT_ONCE: usize = 12;

#[test]
fn generated_patterns_match_as_in_go() {
    let mut go = Command::new("go");
    go.current_dir(workspace().join("tests/pulsar/go")).env("CGO_ENABLED", "0");
    let printed = succeeded(&go.args(["run", "./regexp", &PATTERNS.to_string()]).output().unwrap());
    let cases = Vec::from_iter(printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let (input, mut results, mut wrong) = (tempfile::NamedTempFile::new().unwrap(), [0; 2], Vec::new());
    for cases in cases.chunks(AT_ONCE) {
        let tests = cases
            .iter()
            .enumerate()
            .map(|(n, case)| format!("payload.n == {n} && payload.s.matches({})", case["pattern"]));
        let config = json!({ "expression": Vec::from_iter(tests).join(" || ") }).to_string();
        let texts = cases
            .iter()
            .enumerate()
            .flat_map(|(n, case)| case["texts"].as_object().unwrap().iter().map(move |it| (n, it)));
        let lines =
            texts.clone().map(|(n, (text, _))| json!({ "payload": { "n": n, "s": text } }).to_string());
        std::fs::write(&input, Vec::from_iter(lines).join("\n")).unwrap();
        let mut command = Command::new(weir::binary());
        command.args(["try", "weir.Cel", "-o", "json", "--config", &config, "--input"]).arg(input.path());
        let printed = succeeded(&command.env(weir::LONG_DEADLINE, "1").output().unwrap());
        let verdicts =
            Vec::from_iter(printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
        assert!(verdicts.len() >= texts.clone().count(), "{printed}");
        for ((n, (text, expected)), line) in texts.zip(verdicts) {
            results[usize::from(expected == true)] += 1;
            if line["verdict"] != if expected == true { "accept" } else { "reject" } {
                wrong.push(format!("{} on {text:?}: {}", cases[n]["pattern"], line["verdict"]));
            }
        }
    }
    assert!(wrong.is_empty(), "{} differ, such as {:#?}", wrong.len(), &wrong[..wrong.len().min(20)]);
    assert!(results.iter().all(|count| *count > PATTERNS * 3), "too few matches or misses: {results:?}");
}

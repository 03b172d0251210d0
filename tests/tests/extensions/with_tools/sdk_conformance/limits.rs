//! The limits of the sandbox: a full instance is replaced, and an endless loop can be found.

use serde_json::json;
use weir_tests::projects::Project;

use super::{action, run_with};

pub(super) fn check(project: &Project, language: &str) {
    // The cache outgrows the default limit. The last message follows a loop.
    let mut cases = vec![action("cache", 1 << 20, "accept"); 80];
    cases.extend([action("spin", 1, "fail"), action("accept", 0, "accept")]);
    let results = run_with(project, &cases, &json!({}), &["--deadline=200ms"]);
    let logs = String::from_iter(results.iter().map(|result| result["logs"].to_string()));
    assert!(logs.contains("on a new instance after a failure (memory"), "{logs}");

    let failure = &results[80]["failure"];
    assert_eq!(failure["kind"], "deadline", "{failure}");
    let (key, expected) = match language {
        "python" => ("backtrace", "spin (filter.py:"),
        "typescript" => ("hint", "node --trace-sigint"),
        "java" => ("hint", "unit test"),
        _ => ("backtrace", "spin"),
    };
    assert!(failure[key].to_string().contains(expected), "{failure}");
    assert_eq!(failure["hint"].to_string().contains("Rust"), language == "rust", "{failure}");
}

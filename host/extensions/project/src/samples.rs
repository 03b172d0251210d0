//! The check of a new artifact against the project's sample messages, which `weir try` runs.

use std::collections::HashSet;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use crate::{Build, Error};

const FILE_NAME: &str = "messages.jsonl";

/// Number of samples that get a warning of their own.
const MAX_REPORTED: usize = 10;

/// A key of the manifest's table `[samples]`, which is an option of `weir try`. Only the command line knows those.
#[derive(Debug)]
pub struct SampleOption {
    /// The key.
    pub key: String,
    /// Its value.
    pub value: Value,
    /// Its file and line.
    pub place: String,
}

/// A line that `weir try -o json` prints.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct SampleResult {
    line: u64,
    verdict: String,
    batch_verdict: Option<String>,
    expect: Option<Value>,
    matches: Option<bool>,
    /// What a lister or transform has returned.
    #[serde(alias = "topics", alias = "after")]
    output: Option<Value>,
    failure: Option<Failure>,
    #[serde(default)]
    advice: Vec<String>,
}

#[derive(Deserialize)]
struct Failure {
    reason: String,
    #[serde(default)]
    kind: String,
    #[serde(default)]
    backtrace: Vec<String>,
    hint: Option<String>,
}

impl Failure {
    /// Returns the reason. That of a missed deadline does not say where it happened, so this adds what is known.
    fn describe(&self) -> String {
        let reason = &self.reason;
        match (&self.hint, self.backtrace.first()) {
            (Some(_), _) => format!("{reason}; weir try helps to find the place"),
            (None, Some(place)) if self.kind == "deadline" => format!("{reason}, in {place}"),
            (None, _) => reason.clone(),
        }
    }
}

impl SampleResult {
    /// Returns what is wrong. Unlike in `weir try`, a failure is wrong unless the line expects it.
    fn problem(&self) -> Option<String> {
        let verdict = &self.verdict;
        let problem = match (self.matches, &self.failure, &self.batch_verdict) {
            (Some(true), ..) => return None,
            (_, _, Some(other)) => format!("the verdict is {verdict} alone, but {other} in a batch"),
            (_, Some(failure), _) => format!("failed: {}", failure.describe()),
            (None, ..) => return None,
            (Some(false), ..) => {
                let expected = self.expect.as_ref().unwrap_or(&Value::Null);
                let found = self.output.clone().unwrap_or_else(|| verdict.as_str().into());
                format!("expected {expected}, but got {found}")
            }
        };
        Some(format!("{FILE_NAME}:{}: {problem}", self.line))
    }
}

/// Describes each sample that fails or misses its expectation, or why the samples cannot be run. Mere advice is only
/// printed, so that it cannot fail a strict build.
pub(crate) fn check(
    build: &Build<'_>,
    weir: &Path,
    options: &[String],
    artifact: &Path,
) -> Result<Vec<String>, Error> {
    if !build.dir.join(FILE_NAME).metadata().is_ok_and(|file| file.len() > 0) {
        build.step(&format!("Running no samples, because {FILE_NAME} is missing or empty"));
        return Ok(Vec::new());
    }
    build.step(&format!("Running {FILE_NAME}"));
    let mut command = build.command(weir);
    command.arg("try").arg(artifact.strip_prefix(build.dir).unwrap_or(artifact));
    command.args(["--input", FILE_NAME, "--output", "json"]).args(options);
    let output = command.output().map_err(Error::io("run", weir))?;

    // Such as the SDK's warning that top-level code has read the time of the build.
    let stderr = String::from_utf8_lossy(&output.stderr);
    for warning in stderr.lines().filter_map(|line| line.strip_prefix("weir: warn: ")) {
        build.step(&format!("Warning of the extension: {warning}"));
    }
    advice(&output.stdout).iter().for_each(|advice| build.step(&format!("Advice: {advice}")));
    let mut problems = problems(&output.stdout);
    if problems.is_empty() && !output.status.success() {
        let cause = error_in(&stderr);
        let cause = cause.unwrap_or_else(|| format!("weir try failed ({})", output.status));
        problems.push(format!("cannot run {FILE_NAME}: {cause}"));
    }
    Ok(problems)
}

/// Returns each piece of advice once, with the first line that it is about.
fn advice(results: &[u8]) -> Vec<String> {
    let mut seen = HashSet::new();
    // A line that cannot be read is one of the problems.
    let results = serde_json::Deserializer::from_slice(results).into_iter::<SampleResult>().flatten();
    results
        .flat_map(|SampleResult { line, advice, .. }| advice.into_iter().map(move |text| (line, text)))
        .filter(|(_, text)| seen.insert(text.clone()))
        .map(|(line, text)| format!("{FILE_NAME}:{line}: {text}"))
        .collect()
}

fn problems(results: &[u8]) -> Vec<String> {
    let results = serde_json::Deserializer::from_slice(results).into_iter::<SampleResult>();
    let mut problems = Vec::from_iter(results.filter_map(|result| match result {
        Ok(result) => result.problem(),
        Err(error) => Some(format!("cannot read the output of weir try: {error}")),
    }));
    if problems.len() > MAX_REPORTED {
        let others = problems.split_off(MAX_REPORTED).len();
        problems.push(format!("{FILE_NAME}: and {others} more; weir try shows all"));
    }
    problems
}

/// Returns the text of the JSON error that follows a command's notes.
fn error_in(stderr: &str) -> Option<String> {
    let json = Vec::from_iter(stderr.lines().skip_while(|line| *line != "{")).concat();
    Some(serde_json::from_str::<Value>(&json).ok()?["error"].as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_is_a_problem_if_it_fails_unexpectedly_or_misses_its_expectation() {
        for (result, expected) in [
            (r#""verdict": "reject""#, None),
            (r#""verdict": "fail", "expect": "fail", "matches": true, "failure": {"reason": "r"}"#, None),
            (r#""verdict": "fail", "failure": {"reason": "r"}"#, Some("failed: r")),
            (
                r#""verdict": "fail", "failure": {"kind": "deadline", "reason": "r", "backtrace": ["f", "g"]}"#,
                Some("failed: r, in f"),
            ),
            (
                r#""verdict": "reject", "expect": "accept", "matches": false"#,
                Some(r#"expected "accept", but got "reject""#),
            ),
            (
                r#""verdict": "list", "topics": [], "expect": ["a"], "matches": false"#,
                Some(r#"expected ["a"], but got []"#),
            ),
            (
                r#""verdict": "accept", "batch-verdict": "reject""#,
                Some("the verdict is accept alone, but reject in a batch"),
            ),
        ] {
            let expected = Vec::from_iter(expected.map(|text| format!("messages.jsonl:3: {text}")));
            assert_eq!(problems(format!(r#"{{"line": 3, {result}}}"#).as_bytes()), expected);
        }
    }

    #[test]
    fn advice_is_given_once_and_is_no_problem() {
        let results =
            [2, 3].map(|line| format!(r#"{{"line": {line}, "verdict": "accept", "advice": ["slow"]}}"#));
        assert_eq!(advice(results.concat().as_bytes()), ["messages.jsonl:2: slow"]);
        assert!(problems(results.concat().as_bytes()).is_empty());
    }

    #[test]
    fn many_problems_are_summarized() {
        let line = r#"{"line": 1, "verdict": "fail", "failure": {"reason": "r"}}"#;
        let problems = problems(line.repeat(MAX_REPORTED + 2).as_bytes());
        assert_eq!(problems[MAX_REPORTED..], ["messages.jsonl: and 2 more; weir try shows all"]);
    }
}

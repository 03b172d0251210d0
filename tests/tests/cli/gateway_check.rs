//! `weir gateway check`: its report, and the configurations that it refuses.

pub(crate) mod with_brokers;
pub(crate) mod with_tools;

use serde_json::Value;
use weir_tests::weir::Home;

/// The JSON output of a check.
pub(crate) struct Report(pub(crate) Value);

impl Report {
    /// Runs the check, and asserts what holds for every report.
    pub(crate) fn of(home: &Home) -> Self {
        let output = home.command(&["gateway", "check", "-o", "json"]).output().unwrap();
        let report = Self(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}")));
        assert_eq!(output.status.code(), Some((report.0["errors"] != 0).into()), "{:#}", report.0);
        for finding in report.0["findings"].as_array().unwrap() {
            assert_eq!(finding["remedy"].is_string(), finding["level"] != "ok", "{finding}");
        }
        report
    }

    /// Asserts that there is a finding with `text` in its message or remedy.
    #[track_caller]
    pub(crate) fn has(&self, level: &str, check: &str, text: &str) -> &Self {
        let fits = |it: &Value| it["level"] == level && it["check"] == check && it.to_string().contains(text);
        assert!(
            self.0["findings"].as_array().unwrap().iter().any(fits),
            "no {level} {check} {text:?}: {:#}",
            self.0
        );
        self
    }
}

#[test]
fn check_needs_a_valid_configuration_of_a_gateway() {
    let home = Home::new();
    let text = String::from_utf8(home.command(&["gateway", "check"]).output().unwrap().stdout).unwrap();
    assert!(text.starts_with("error") && text.contains("remedy: pass the gateway's file"), "{text}");
    Report::of(&home.set("gateway.pulsar-service-url=broker:6650"))
        .has("error", "configuration", "expected pulsar://host:port")
        .has("not-checked", "configuration", "the cluster");
}

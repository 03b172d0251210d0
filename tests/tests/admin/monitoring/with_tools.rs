//! The dashboard and the alert rules.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weir_tests::security::Secrets;
use weir_tests::weir::Home;
use weir_tests::workspace;

use crate::admin::monitoring::with_clients::{busy_broker, scrape, wait_until_positive};

const RULES: &str = "conf/prometheus/alerts.yml";
const RULE_TESTS: &str = "tests/promtool/alerts.test.yml";

#[track_caller]
fn promtool(command: &str, file: &Path) {
    let promtool = weir_tests::target().join("tools/bin/promtool");
    weir_tests::require(&promtool, "promtool");
    let output = Command::new(promtool).args([command, "rules"]).arg(file).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

fn read(path: &str) -> String {
    std::fs::read_to_string(workspace().join(path)).unwrap()
}

#[test]
fn every_alert_fires_and_is_documented() {
    promtool("check", &workspace().join(RULES));
    promtool("test", &workspace().join(RULE_TESTS));
    let alerts = |path| -> BTreeSet<String> {
        let text = read(path);
        let words = text.split(|c: char| !c.is_alphanumeric());
        words.filter(|word| word.starts_with("Weir")).map(str::to_owned).collect()
    };
    assert_eq!(alerts(RULES).len(), read(RULES).matches("- alert:").count());
    assert_eq!(alerts(RULES).len(), read(RULES).matches("description:").count());
    assert_eq!(alerts(RULES), alerts(RULE_TESTS));
    assert_eq!(alerts(RULES), alerts("docs/monitoring.md"));
}

#[test]
fn dashboard_and_rules_use_series_that_exist() {
    let (weir, _consumers) = busy_broker();
    let (mut samples, dashboard) = (scrape(&weir), read("conf/grafana/weir.json"));
    for reason in ["missing", "invalid", "unacceptable", "unavailable", "limited"] {
        let series = format!(r#"weir_authentication_failures_total{{reason="{reason}"}}"#);
        assert!(samples.contains_key(&series), "{series} is not served");
    }
    // Only a configured certificate has an expiry.
    let secrets = Secrets::new();
    let with_tls = secrets.with_tls(Home::new()).start();
    let expiry = r#"weir_certificate_expiry_timestamp_seconds{key="tls.cert-file"}"#;
    samples.insert(expiry.to_owned(), wait_until_positive(&with_tls, expiry)[expiry]);
    let names: BTreeSet<_> = samples.keys().filter_map(|series| series.split('{').next()).collect();
    for word in (read(RULES) + &dashboard).split(|c: char| !c.is_alphanumeric() && c != '_') {
        let is_metric = ["weir_", "pulsar_", "rocketmq_"].iter().any(|prefix| word.starts_with(prefix));
        assert!(!is_metric || names.contains(word), "{word} is not served");
    }

    // Evaluate each query on the real series, with rising values. The result must have its legend's labels.
    let input = samples.keys().map(String::as_str).chain(["up"]).map(|series| {
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        json!({ "series": format!(r#"{name}{{job="weir",instance="a",{labels}"#), "values": "1+1x5" })
    });
    let dashboard =
        dashboard.replace("$job", "weir").replace("$instance", "a").replace("$namespace", "public/default");
    let dashboard: Value = serde_json::from_str(&dashboard.replace("$__rate_interval", "5m")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let queries = panels.flat_map(|panel| panel["targets"].as_array().unwrap()).map(|target| {
        let mut query = target["expr"].as_str().unwrap().to_owned();
        for part in target["legendFormat"].as_str().unwrap_or_default().split("{{").skip(1) {
            query = format!("({query}) unless on ({}) vector(0)", part.split_once("}}").unwrap().0);
        }
        json!({ "expr": format!("group({query})"), "eval_time": "5m", "exp_samples": [{ "labels": "{}", "value": 1 }] })
    });
    let test = json!({ "interval": "1m", "input_series": Value::from_iter(input), "promql_expr_test": Value::from_iter(queries) });
    let file = weir.home().directory().join("dashboard.test.yml");
    std::fs::write(&file, json!({ "tests": [test] }).to_string()).unwrap();
    promtool("test", &file);
}

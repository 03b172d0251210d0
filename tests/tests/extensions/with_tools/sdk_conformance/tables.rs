//! Cases for lookup tables.

use std::fs;

use serde_json::json;
use weir_tests::projects::Project;

use super::{MAX_INTEGER, reads, run_with};

pub(super) fn check_filter(project: &Project) {
    let rows = format!("ID;Tier\n007;gold\n-8;東京\n{MAX_INTEGER};\nZoë;silver\n");
    fs::write(project.path("plans.csv"), rows).unwrap();
    let text = |name, key: &str, want| reads(name, json!({"properties": {"text": key}}), want);
    let number =
        |key: i64, want| reads("table-cell", json!({"properties": {"number": key.to_string()}}), want);
    let mut cases = vec![
        text("table-has", "007", "1"),
        text("table-has", "7", "0"),
        text("table-has", "", "0"),
        text("table-row", "Zoë", "silver"),
        text("table-row", "zoë", "missing"),
        number(-8, "東京"),
        number(7, "missing"),
        number(MAX_INTEGER, ""),
    ];
    for (name, miss) in [("table-has", "0"), ("table-cell", "missing")] {
        cases.push(json!({"properties": {"do": name, "want": miss}, "expect": "fail"}));
    }
    run_with(project, &cases, &json!({"label": "table"}), &["--table", "plans:id=plans.csv"]);
}

pub(super) fn check_lister(project: &Project) {
    let rows = "id,team,topic\n1,rot ä,a\n2,blue,b\n3,rot ä,persistent://public/default/c\n4,rot ä,deleted\n";
    fs::write(project.path("catalogue.csv"), rows).unwrap();
    let list = |team, expect: &[&str]| json!({"list": {"properties": {"do": "table", "arg": team}}, "expect": expect});
    let mut lines = Vec::from(["a", "b", "c"].map(|topic| json!({"topic": topic})));
    lines.extend([list("rot ä", &["a", "c"]), list("green", &[])]);
    run_with(project, &lines, &json!({"key": "table"}), &["--table", "catalogue:id=catalogue.csv"]);
}

//! The limits of a preview.

use serde_json::{Value, json};
use weir_tests::weir::Home;

pub(crate) fn cel(expression: &str) -> Value {
    json!({ "class": "weir.Cel", "config": { "expression": expression } })
}

#[test]
fn preview_of_thousands_of_bindings_names_what_it_leaves_out() {
    let weir = Home::new().start();
    let bindings =
        Vec::from_iter((0..5000).map(|n| json!({ "topic": format!("t{n}"), "filters": [cel("true")] })));
    let plan = weir
        .call("POST", "/weir/v1/manifest/diff", json!({ "bindings": bindings }).to_string().as_bytes())
        .ok()
        .json();
    let preview = plan["preview"].to_string();
    assert!(
        preview.contains("and 3995 more: a preview stops after 1000 topics") && preview.len() < 20_000,
        "{preview}"
    );
    assert_eq!(plan["verdicts"].as_array().unwrap().len(), 5000);
}

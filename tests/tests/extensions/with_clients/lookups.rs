//! A lookup that cannot match is never silent.

use serde_json::{Value, json};
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;
use crate::extensions::instances::run;
use crate::extensions::tables::{assert_refused, put};

const OPT_OUT: &str = "!((payload.email)in(table('out')))";
const MASK: &str = r#"weir.Redact --config {"fields":[{"path":"email","action":"keep-last","count":2}]}"#;

fn start() -> (Weir, Driver) {
    let weir = Home::new().start();
    put(&weir, "email\nu0@example.com\n", " --key email").unwrap();
    let mut python = Driver::start(Client::Python, &weir.service_url());
    python.subscribe("t", "all", "");
    (weir, python)
}

fn orders(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!(r#"{{"email":"{prefix}{}@example.com"}}"#, n % 2)).collect()
}

fn stopped(weir: &Weir) -> Vec<Value> {
    wait::until("a notice", || {
        let mut all = weir.get("/weir/v1/overview")["attention"].as_array().unwrap().clone();
        all.retain(|item| item["kind"] == "rule-unmatched");
        if all.is_empty() { Err("none") } else { Ok(all) }
    })
}

#[test]
fn looking_up_a_masked_value_is_refused() {
    let (weir, mut python) = start();
    python.publish("t", "", &orders("u", 4));
    let filter = format!("filter bind --topic t -s s --cel {OPT_OUT}");
    let redaction = format!("filter bind --topic t --required pii {MASK}");
    let reason = "weir.Cel reads email in the payload, which the required binding pii changes";
    let preview = run(&weir, &format!("{filter} --dry-run")).unwrap();
    assert!(preview.contains("lookups in the table out: 2 hits, 2 misses"), "{preview}");
    run(&weir, &format!("{redaction} --strict")).unwrap();
    assert_refused(run(&weir, &filter), reason);
    assert!(
        run(&weir, &format!("try --topic t --cel {OPT_OUT}"))
            .unwrap()
            .contains("the required binding pii comes first")
    );
}

#[test]
fn lookups_are_counted_and_reported_when_they_stop_matching() {
    let (weir, mut python) = start();
    weir.bind(
        "t",
        "s",
        "weir.Cel",
        &json!({"expression": format!("!has(payload.email) || {OPT_OUT}")}),
        "withhold",
    );
    python.subscribe("t", "s", "");
    python.publish("t", "\tbatch=20", &orders("u", 60));
    python.consume("s", &Vec::from_iter(orders("u", 60).into_iter().skip(1).step_by(2)));
    for messages in [vec!["{}".to_owned(); 120], orders("U", 100)] {
        python.publish("t", "\tbatch=20", &messages);
        python.expect("s", &messages);
    }
    let notice = &stopped(&weir)[0];
    assert_eq!([&notice["table"], &notice["count"]], [&json!("out"), &json!(100)]);
    assert!(run(&weir, "subscription list t").unwrap().contains("used to find rows"));
    assert!(run(&weir, "table show out").unwrap().contains("30 hits, 130 misses"));
    let metrics = ["hits_total", "misses_total"]
        .map(|name| weir.metric(&format!("weir_table_{name}{{table=\"out\"}}")));
    assert_eq!(metrics, [30, 130]);
}

#[test]
fn a_path_counts_only_the_messages_in_which_it_could_match() {
    let (weir, mut python) = start();
    let rules = r#"{"fields":[{"path":"cards[*].number","action":"remove"}]}"#;
    python.run("close\tas=all");
    run(&weir, &format!("filter bind --topic t --required pii weir.Redact --config {rules}")).unwrap();
    python.subscribe("t", "s", "");
    let renamed = r#"[{"pan":1}]"#;
    for (cards, shown) in [(r#"[{"number":1}]"#, "[{}]"), ("[]", "[]"), ("null", "null"), (renamed, renamed)]
    {
        python.publish("t", "\tbatch=20", &vec![format!(r#"{{"cards":{cards}}}"#); 100]);
        python.expect("s", &vec![format!(r#"{{"cards":{shown}}}"#); 100]);
    }
    assert_eq!(stopped(&weir)[0]["count"], 100);
}

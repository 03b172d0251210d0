//! RocketMQ's filters `weir.Tag` and `weir.Sql92` on Pulsar subscriptions, tested with the stock Python
//! client: alone, chained, and chained with a component.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::python;
use weir_tests::weir::{Home, Weir};

use crate::extensions::expressions::{TOPIC, bind, sql92, tag};

/// Derives a message's tag and amount from its number, which is also its payload. Every seventh message has
/// no amount, and every fifth has a non-numeric one.
fn properties(n: u64) -> Value {
    let tag = ["Aa", "BB", "中文"][(n % 3) as usize];
    match n {
        _ if n.is_multiple_of(7) => json!({ "TAGS": tag, "delay": "100" }),
        _ if n.is_multiple_of(5) => json!({ "TAGS": tag, "amount": "many", "delay": "100" }),
        _ => {
            json!({ "TAGS": tag, "amount": n.to_string(), "delay": if n.is_multiple_of(2) { "100" } else { "0" } })
        }
    }
}

fn amount(n: u64) -> Option<u64> {
    (!n.is_multiple_of(7) && !n.is_multiple_of(5)).then_some(n)
}

/// Asserts that the consumer receives exactly the wanted numbers and that no backlog remains.
#[track_caller]
fn check(weir: &Weir, subscription: &str, wanted: impl Fn(u64) -> bool) {
    let expected: Vec<u64> = (0..200).filter(|n| wanted(*n)).collect();
    assert!(!expected.is_empty() && expected.len() < 200, "the filter should pass some messages but not all");
    let arguments =
        [&weir.service_url(), TOPIC, subscription, "--count", &expected.len().to_string()].map(str::to_owned);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let consumer = python::start("consume.py", &arguments);
    let received = consumer.rest().split_off(1);
    let numbers: Vec<u64> =
        received.iter().map(|message| message["payload"].as_str().unwrap().parse().unwrap()).collect();
    assert_eq!(numbers, expected, "{subscription}");
    weir.wait_for_backlog("public/default/orders", subscription, 0);
}

#[test]
fn tag_and_sql92_filters_select_messages() {
    let component = artifacts::read("late-flights", Form::Component);
    let weir = Home::new().start();
    let _ = weir.register("demo.LateFlights", &component).ok();
    bind(&weir, "tag", &json!([tag("Aa || 中文")]));
    bind(&weir, "sql", &json!([sql92("amount > 20 AND amount <= 100.5 AND TAGS <> 'BB'")]));
    bind(&weir, "absent", &json!([sql92("amount IS NULL OR TAGS IN ('BB')")]));
    bind(&weir, "both", &json!([tag("BB"), sql92("amount BETWEEN 10 AND 150")]));
    let late = json!({ "class": "demo.LateFlights", "config": { "minutes": 60 } });
    bind(&weir, "chain", &json!([tag("Aa"), late, sql92("amount < 1e2")]));
    for (batch, numbers) in [("1", 0..50), ("50", 50..200)] {
        let mut producer = python::start("produce.py", &[&weir.service_url(), TOPIC, "--batch", batch]);
        for n in numbers {
            producer.send(&json!({ "payload": n.to_string(), "properties": properties(n) }).to_string());
        }
        producer.rest();
    }
    check(&weir, "tag", |n| n % 3 != 1);
    check(&weir, "sql", |n| amount(n).is_some_and(|amount| (21..=100).contains(&amount)) && n % 3 != 1);
    check(&weir, "absent", |n| n % 7 == 0 || n % 3 == 1);
    check(&weir, "both", |n| n % 3 == 1 && amount(n).is_some_and(|amount| (10..=150).contains(&amount)));
    check(&weir, "chain", |n| n % 3 == 0 && n % 2 == 0 && amount(n).is_some_and(|amount| amount < 100));
    for class in ["weir.Tag", "weir.Sql92"] {
        let counts = weir.extension(class).expect("the class is registered")["counts"].clone();
        assert!(counts["rejected"].as_u64() > Some(0) && counts["broke"] == 0, "{class}: {counts}");
    }
}

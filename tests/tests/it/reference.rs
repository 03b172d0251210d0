//! Comparison with a real Pulsar broker. Each response must match Pulsar's, or the difference must have a
//! documented reason.

use std::fs;

use weir_tests::reference::{self, Place};
use weir_tests::weir::Home;
use weir_tests::{workspace, written};

#[test]
fn responses_match_pulsar() {
    let path = workspace().join("tests/pulsar/broker/answers.txt");
    let mut exchanges = reference::read(&fs::read_to_string(&path).unwrap());
    if let Some(broker) = reference::broker() {
        for exchange in &mut exchanges {
            exchange.pulsar = reference::ask(broker, &exchange.question);
        }
        fs::write(&path, reference::write(&exchanges)).unwrap();
        return;
    }
    let weir = Home::new().start();
    let place = Place { pulsar: weir.pulsar, admin: weir.admin };
    let mut unexplained = Vec::new();
    for exchange in &mut exchanges {
        let answer = reference::ask(place, &exchange.question);
        exchange.weir = if reference::agree(&answer, &exchange.pulsar) { String::new() } else { answer };
        if !exchange.weir.is_empty() && exchange.why.is_empty() {
            unexplained.push(exchange.clone());
        }
    }
    written::check(&path, &reference::write(&exchanges), "reference", "");
    assert!(
        unexplained.is_empty(),
        "responses differ from Pulsar's without a documented reason:\n{unexplained:#?}"
    );
}

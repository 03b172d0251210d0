//! Comparison with a real Pulsar broker. Each response must match Pulsar's, or the difference must have a
//! documented reason.

use std::fs;

use weir_tests::reference::{self, BrokerAddresses};
use weir_tests::weir::Home;
use weir_tests::{golden_files, workspace};

#[test]
fn responses_match_pulsar() {
    let path = workspace().join("tests/pulsar/broker/answers.txt");
    let mut exchanges = reference::read(&fs::read_to_string(&path).unwrap());
    if let Some(broker) = reference::broker() {
        for exchange in &mut exchanges {
            exchange.pulsar = reference::send_request(broker, &exchange.request);
        }
        fs::write(&path, reference::write(&exchanges)).unwrap();
        return;
    }
    let weir = Home::new().start();
    let addresses = BrokerAddresses { pulsar: weir.pulsar, admin: weir.admin };
    let mut unexplained = Vec::new();
    for exchange in &mut exchanges {
        let response = reference::send_request(addresses, &exchange.request);
        exchange.weir =
            if reference::equivalent(&response, &exchange.pulsar) { String::new() } else { response };
        if !exchange.weir.is_empty() && exchange.reason.is_empty() {
            unexplained.push(exchange.clone());
        }
    }
    golden_files::check(&path, &reference::write(&exchanges), "reference", "");
    assert!(
        unexplained.is_empty(),
        "responses differ from Pulsar's without a documented reason:\n{unexplained:#?}"
    );
}

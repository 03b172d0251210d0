//! Client compatibility matrix: tests every cell of `docs/clients.md` with each stock client.

mod features;

use std::{fs, thread};

use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::reference::{self, BrokerAddresses};
use weir_tests::stock::{CLIENTS, Client};
use weir_tests::weir::Home;
use weir_tests::{golden_files, workspace};

use features::FeatureFailure::{Error, Unresponsive, Unsupported, WrongResult};
use features::{FEATURES, FeatureFailure, Outcome, TestClient};

const LATE: &str = "demo.LateFlights";
const REGION: &str = "demo.Region";

/// Maximum message size, kept small so that chunked messages are small too.
const MAX_MESSAGE_SIZE: usize = 64 << 10;

/// Tests every feature with one client. Returns `None` if the client is missing and skipping is allowed.
fn column(client: Client, addresses: BrokerAddresses) -> Option<Vec<Outcome>> {
    let url = format!("pulsar://{}", addresses.pulsar);
    let session = client.start(&url)?;
    let name: String = client.title().chars().filter(char::is_ascii_alphanumeric).collect();
    let namespace = format!("public/{}", name.to_lowercase());
    let mut test = TestClient { client: session, admin: addresses.admin, namespace, topic: String::new() };
    let _ = test.call("PUT", &format!("/admin/v2/namespaces/{}", test.namespace), &Value::Null).ok();
    let outcome = FEATURES.iter().enumerate().map(|(n, (_, feature))| {
        test.topic = format!("persistent://{}/ability-{n}", test.namespace);
        let outcome = feature(&mut test);
        if matches!(outcome, Err(Unresponsive)) {
            test.client = client.start(&url).expect("the client started before");
        }
        outcome
    });
    Some(outcome.collect())
}

/// Tests all clients concurrently and returns one column per client.
fn columns(addresses: BrokerAddresses) -> Option<Vec<Vec<Outcome>>> {
    let columns = thread::scope(|scope| {
        let running = CLIENTS.map(|client| scope.spawn(move || column(client, addresses)));
        running.map(|column| column.join().expect("the client thread succeeds"))
    });
    columns.into_iter().collect()
}

/// Returns a label and the failure for each cell that did not succeed.
fn exceptions(columns: &[Vec<Outcome>]) -> Vec<(String, &FeatureFailure)> {
    let mut lines = Vec::new();
    for (client, column) in CLIENTS.iter().zip(columns) {
        for ((feature, _), outcome) in FEATURES.iter().zip(column) {
            if let Err(failure) = outcome {
                lines.push((format!("{}: {feature}", client.title()), failure));
            }
        }
    }
    lines
}

/// Renders the page. `pulsar` holds the lines of [`exceptions`] recorded with a real Pulsar.
fn page(columns: &[Vec<Outcome>], pulsar: &str) -> String {
    let mut page = String::from(
        "# Client compatibility\n\n\
         The table shows which features work with each unmodified Pulsar client. `make test` tests every cell\n\
         over a real connection and fails if this page differs. `make compatibility` regenerates the page.\n\
         See also [Pulsar support](reference/pulsar.md) and [Limitations](limitations.md).\n\n\
         | Feature",
    );
    CLIENTS.iter().for_each(|client| page.push_str(&format!(" | {}", client.title())));
    page.push_str(&format!(" |\n| ---{} |\n", " | ---".repeat(CLIENTS.len())));
    for (row, (feature, _)) in FEATURES.iter().enumerate() {
        page.push_str(&format!("| {feature}"));
        for (client, column) in CLIENTS.iter().zip(columns) {
            let cell = match &column[row] {
                Ok(()) => "yes",
                Err(Unsupported) => "–",
                Err(_) if pulsar.lines().any(|line| line == format!("{}: {feature}", client.title())) => {
                    "no*"
                }
                Err(Error(_)) => "rejected",
                Err(WrongResult(_) | Unresponsive) => "no",
            };
            page.push_str(&format!(" | {cell}"));
        }
        page.push_str(" |\n");
    }
    page.push_str(
        "\n- *rejected*: the client reports an error.\n\
         - *no*: the request is accepted but has no effect.\n\
         - *no\\**: the same test fails against Pulsar 4.2.4, so the limitation is in the client.\n\
         - *–*: the client does not have this feature.\n",
    );
    page
}

#[test]
fn compatibility_page_matches_stock_clients() {
    let recorded = workspace().join("tests/pulsar/broker/clients.txt");
    if let Some(broker) = reference::broker() {
        let columns = columns(broker).expect("all clients are installed");
        let lines = exceptions(&columns).into_iter().filter(|(_, failure)| !matches!(failure, Unsupported));
        fs::write(recorded, lines.map(|(line, _)| line + "\n").collect::<String>()).unwrap();
        return;
    }
    let Some(late) = artifacts::read("late-flights", Form::Component) else { return };
    let Some(region) = artifacts::read("region", Form::Component) else { return };
    let weir = Home::new()
        .set(&format!("limits.max-message-size={MAX_MESSAGE_SIZE}"))
        // All clients run at once, so a thread may be descheduled for longer than the default filter
        // deadline.
        .set(&format!("extensions.\"{LATE}\".deadline=10s"))
        .set(&format!("extensions.\"{REGION}\".deadline=10s"))
        .start();
    let _ = weir.register(LATE, &late).ok();
    let _ = weir.register(REGION, &region).ok();
    let Some(columns) = columns(BrokerAddresses { pulsar: weir.pulsar, admin: weir.admin }) else { return };
    let page = page(&columns, &fs::read_to_string(recorded).unwrap());
    let failure: String =
        exceptions(&columns).iter().map(|(line, failure)| format!("{line}: {failure}\n")).collect();
    golden_files::check(&workspace().join("docs/clients.md"), &page, "compatibility", &failure);
}

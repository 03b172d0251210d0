//! Client compatibility matrix: tests every cell of `docs/clients.md` with each stock client.

mod abilities;

use std::{fs, thread};

use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::reference::{self, Place};
use weir_tests::stock::{CLIENTS, Client};
use weir_tests::weir::Home;
use weir_tests::{workspace, written};

use abilities::Unlike::{Error, No, Silent, Unable};
use abilities::{ABILITIES, Trial, Tried, Unlike};

const LATE: &str = "demo.LateFlights";
const REGION: &str = "demo.Region";

/// Maximum message size, kept small so that chunked messages are small too.
const MAX_MESSAGE: usize = 64 << 10;

/// Tests every feature with one client. Returns `None` if the client is missing and skipping is allowed.
fn column(client: Client, place: Place) -> Option<Vec<Tried>> {
    let url = format!("pulsar://{}", place.pulsar);
    let session = client.start(&url)?;
    let name: String = client.title().chars().filter(char::is_ascii_alphanumeric).collect();
    let namespace = format!("public/{}", name.to_lowercase());
    let mut trial = Trial { client: session, admin: place.admin, namespace, topic: String::new() };
    let _ = trial.call("PUT", &format!("/admin/v2/namespaces/{}", trial.namespace), &Value::Null).ok();
    let tried = ABILITIES.iter().enumerate().map(|(n, (_, ability))| {
        trial.topic = format!("persistent://{}/ability-{n}", trial.namespace);
        let tried = ability(&mut trial);
        if matches!(tried, Err(Silent)) {
            trial.client = client.start(&url).expect("the client started before");
        }
        tried
    });
    Some(tried.collect())
}

/// Tests all clients concurrently and returns one column per client.
fn columns(place: Place) -> Option<Vec<Vec<Tried>>> {
    let columns = thread::scope(|scope| {
        let running = CLIENTS.map(|client| scope.spawn(move || column(client, place)));
        running.map(|column| column.join().expect("the client thread succeeds"))
    });
    columns.into_iter().collect()
}

/// Returns a label and the failure for each cell that did not succeed.
fn exceptions(columns: &[Vec<Tried>]) -> Vec<(String, &Unlike)> {
    let mut lines = Vec::new();
    for (client, column) in CLIENTS.iter().zip(columns) {
        for ((ability, _), tried) in ABILITIES.iter().zip(column) {
            if let Err(why) = tried {
                lines.push((format!("{}: {ability}", client.title()), why));
            }
        }
    }
    lines
}

/// Renders the page. `pulsar` holds the lines of [`exceptions`] recorded with a real Pulsar.
fn page(columns: &[Vec<Tried>], pulsar: &str) -> String {
    let mut page = String::from(
        "# What stock clients can do\n\n\
         Unmodified clients, over real sockets. `make test` tries every cell and holds this page against what it has\n\
         seen; `make compatibility` writes it.\n\n|",
    );
    CLIENTS.iter().for_each(|client| page.push_str(&format!(" | {}", client.title())));
    page.push_str(&format!(" |\n| ---{} |\n", " | ---".repeat(CLIENTS.len())));
    for (row, (ability, _)) in ABILITIES.iter().enumerate() {
        page.push_str(&format!("| {ability}"));
        for (client, column) in CLIENTS.iter().zip(columns) {
            let cell = match &column[row] {
                Ok(()) => "yes",
                Err(Unable) => "–",
                Err(_) if pulsar.lines().any(|line| line == format!("{}: {ability}", client.title())) => {
                    "no*"
                }
                Err(Error(_)) => "refused",
                Err(No(_) | Silent) => "no",
            };
            page.push_str(&format!(" | {cell}"));
        }
        page.push_str(" |\n");
    }
    page.push_str(
        "\n- *refused*: the client is told that it cannot have it.\n\
         - *no*: it is taken, and without effect.\n\
         - *no\\**: neither with Pulsar 4.2.4 itself, on which the same was tried: it is the client's way.\n\
         - *–*: the client has no such thing.\n",
    );
    page
}

#[test]
fn compatibility_page_matches_stock_clients() {
    let recorded = workspace().join("tests/pulsar/broker/clients.txt");
    if let Some(broker) = reference::broker() {
        let columns = columns(broker).expect("all clients are installed");
        let lines = exceptions(&columns).into_iter().filter(|(_, why)| !matches!(why, Unable));
        fs::write(recorded, lines.map(|(line, _)| line + "\n").collect::<String>()).unwrap();
        return;
    }
    let Some(late) = artifacts::read("late-flights", Form::Component) else { return };
    let Some(region) = artifacts::read("region", Form::Component) else { return };
    let weir = Home::new()
        .set(&format!("limits.max-message-size={MAX_MESSAGE}"))
        // All clients run at once, so a thread may be descheduled for longer than the default filter
        // deadline.
        .set(&format!("extensions.\"{LATE}\".deadline=10s"))
        .set(&format!("extensions.\"{REGION}\".deadline=10s"))
        .start();
    let _ = weir.register(LATE, &late).ok();
    let _ = weir.register(REGION, &region).ok();
    let Some(columns) = columns(Place { pulsar: weir.pulsar, admin: weir.admin }) else { return };
    let page = page(&columns, &fs::read_to_string(recorded).unwrap());
    let why: String = exceptions(&columns).iter().map(|(line, why)| format!("{line}: {why}\n")).collect();
    written::check(&workspace().join("docs/clients.md"), &page, "compatibility", &why);
}

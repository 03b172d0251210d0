//! Client compatibility matrix: tests the cells of `docs/clients.md` with each stock client.

mod features;
pub(crate) mod page;

use std::{fs, thread};

use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::reference::{self, BrokerAddresses};
use weir_tests::stock::{CLIENTS, Client};
use weir_tests::weir::{Home, Weir};
use weir_tests::{require, target, workspace};

use features::FeatureFailure::{Unresponsive, Unsupported};
use features::{FEATURES, FeatureFailure, Outcome, TestClient};
use page::Section;

const LATE: &str = "demo.LateFlights";
const REGION: &str = "demo.Region";

/// Maximum message size, kept small so that chunked messages are small too. The test cluster has the same.
const MAX_MESSAGE_SIZE: usize = 64 << 10;

/// The clients of the page's tables.
pub(crate) const LISTED: [Client; 5] = [CLIENTS[0], CLIENTS[1], CLIENTS[2], CLIENTS[3], Client::Rust];

/// One client's outcome for each feature, or `None` if it was not run.
type Column = Vec<Option<Outcome>>;

/// The server under test, and the cluster behind it if it is a gateway.
#[derive(Clone, Copy)]
pub(crate) struct Server {
    addresses: BrokerAddresses,
    cluster: Option<&'static PulsarCluster>,
}

impl Server {
    pub(crate) fn of(weir: &Weir, cluster: Option<&'static PulsarCluster>) -> Self {
        Self { addresses: BrokerAddresses { pulsar: weir.pulsar, admin: weir.admin }, cluster }
    }

    /// A gateway skips the cells that fail with Pulsar itself. They fail by races and timeouts, which say
    /// nothing about the gateway.
    fn runs(self, client: Client, feature: &str) -> bool {
        self.cluster.is_none() || !fails_with_pulsar(client, feature)
    }
}

fn label(client: Client, feature: &str) -> String {
    format!("{}: {feature}", client.title())
}

/// Returns whether the cell failed when `make record-pulsar` ran it against a real Pulsar.
fn fails_with_pulsar(client: Client, feature: &str) -> bool {
    include_str!("../../../pulsar/broker/clients.txt").lines().any(|line| line == label(client, feature))
}

/// Tests the features with one client.
fn column(client: Client, server: Server) -> Column {
    let url = format!("pulsar://{}", server.addresses.pulsar);
    let session = client.start(&url);
    let name: String = client.title().chars().filter(char::is_ascii_alphanumeric).collect();
    // A cluster serves several tests, and several test processes if it is kept running.
    let port = server.addresses.pulsar.port();
    let namespace = format!("public/{}-{}-{port}", name.to_lowercase(), std::process::id());
    let mut test = TestClient { client: session, server, namespace, topic: String::new() };
    let _ = test.call("PUT", &format!("/admin/v2/namespaces/{}", test.namespace), &Value::Null).ok();
    let outcomes = FEATURES.iter().enumerate().map(|(n, (name, feature))| {
        test.topic = format!("persistent://{}/ability-{n}", test.namespace);
        let outcome = server.runs(client, name).then(|| feature(&mut test));
        if matches!(outcome, Some(Err(Unresponsive))) {
            test.client = client.start(&url);
        }
        outcome
    });
    outcomes.collect()
}

/// Tests the clients concurrently and returns one column per client. They are the first of [`LISTED`].
pub(crate) fn columns(clients: &[Client], server: Server) -> Vec<Column> {
    thread::scope(|scope| {
        let running =
            Vec::from_iter(clients.iter().map(|&client| scope.spawn(move || column(client, server))));
        running.into_iter().map(|column| column.join().expect("the client thread succeeds")).collect()
    })
}

/// Checks that every feature that works with the first Java client of the table also works with the newest one.
pub(crate) fn check_newest_java_client(server: Server) {
    require(&target().join("pulsar/java-5.0.2/.ready"), "newest-clients");
    let [listed, newest] = [CLIENTS[0], Client::Java("5.0.2")].map(|client| column(client, server));
    let mut lost = Vec::new();
    for (((feature, _), listed), newest) in FEATURES.iter().zip(listed).zip(newest) {
        if let (Some(Ok(())), Some(Err(failure))) = (listed, newest) {
            lost.push(format!("{feature}: {failure}"));
        }
    }
    assert!(lost.is_empty(), "{lost:#?}");
}

/// Returns a label and the failure for each cell that did not succeed.
fn exceptions(columns: &[Column]) -> Vec<(String, &FeatureFailure)> {
    let mut lines = Vec::new();
    for (client, column) in LISTED.iter().zip(columns) {
        for ((feature, _), outcome) in FEATURES.iter().zip(column) {
            if let Some(Err(failure)) = outcome {
                lines.push((label(*client, feature), failure));
            }
        }
    }
    lines
}

/// Starts weir with the filters that the features use.
pub(crate) fn start(home: Home) -> Weir {
    let late = artifacts::read("late-flights", Form::Component);
    let region = artifacts::read("region", Form::Component);
    let weir = home.set("listing.config={client-keys=['env']}").start();
    let _ = weir.register(LATE, &late).ok();
    let _ = weir.register(REGION, &region).ok();
    weir
}

mod full {
    use super::*;

    #[test]
    fn compatibility_page_matches_stock_clients_on_the_embedded_broker() {
        if let Some(addresses) = reference::broker() {
            let columns = columns(&LISTED, Server { addresses, cluster: None });
            let lines =
                exceptions(&columns).into_iter().filter(|(_, failure)| !matches!(failure, Unsupported));
            let recorded = workspace().join("tests/pulsar/broker/clients.txt");
            fs::write(recorded, lines.map(|(line, _)| line + "\n").collect::<String>()).unwrap();
            return;
        }
        let weir = start(Home::new().set(&format!("limits.max-message-size={MAX_MESSAGE_SIZE}")));
        let columns = columns(&LISTED, Server::of(&weir, None));
        page::check(&Section::Embedded, &columns);
    }

    #[test]
    fn newest_java_client_works_on_the_embedded_broker() {
        let weir = start(Home::new().set(&format!("limits.max-message-size={MAX_MESSAGE_SIZE}")));
        check_newest_java_client(Server::of(&weir, None));
    }
}

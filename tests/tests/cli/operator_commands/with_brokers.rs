//! `weir message`, `weir subscription` and `weir listing`, through a gateway.

use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::weir::Home;

use crate::cli::operator_commands::with_clients::{
    Site, check_end_of_pause, check_lister, check_messages, check_subscriptions,
};

impl Site {
    pub(crate) fn gateway(name: &str, configure: impl Fn(Home) -> Home) -> Self {
        let cluster = PulsarCluster::shared();
        let weir = configure(cluster.gateway()).start();
        Self { weir, cluster: Some(cluster), namespace: cluster.create_namespace(name) }
    }
}

#[test]
fn gateway_messages_are_found_and_subscriptions_rewound() {
    let site = Site::gateway("operator", |home| home);
    check_messages(&site);
    check_subscriptions(&site);
    check_end_of_pause(&site);
}

#[test]
fn gateways_share_the_chosen_lister() {
    let state = tempfile::tempdir().unwrap();
    let shared = |home: Home| home.set(&format!("gateway.state={}", state.path().display()));
    let site = Site::gateway("chosen-lister", shared);
    let other = shared(site.cluster.unwrap().gateway()).start();
    check_lister(site, Some(&other), "");
}

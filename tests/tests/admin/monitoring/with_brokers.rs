//! A gateway's metrics, and their names compared with Pulsar's.

use std::collections::BTreeSet;

use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::{http, wait};

use crate::admin::monitoring::with_clients::{
    Samples, busy_broker, filter_messages, parse, quarantining, scrape, wait_for,
};

/// Returns Pulsar's metric names, each with its label names.
fn pulsar_names(samples: &Samples) -> BTreeSet<String> {
    let series = samples.keys().filter(|series| series.starts_with("pulsar_"));
    series.map(|series| series.split('"').step_by(2).collect()).collect()
}

#[test]
fn names_match_pulsar_and_a_gateway_reports_only_what_it_knows() {
    let cluster = PulsarCluster::shared();
    let topic = format!("persistent://{}/orders", cluster.create_namespace("monitoring"));
    let gateway = quarantining(cluster.gateway());
    let _consumers = filter_messages(&gateway, &topic);
    let names = pulsar_names(&wait_for(&gateway, &[("weir_gateway_quarantined_messages_total", "", 1.0)]));
    assert!(names.iter().all(|name| name.starts_with("pulsar_subscription_filter_")), "{names:?}");

    let (embedded, _consumers) = busy_broker();
    let names = pulsar_names(&scrape(&embedded));
    wait::until("Pulsar to report the same names and labels", || {
        let admin = cluster.brokers[cluster.owner(&topic)].admin;
        let response = http::call(admin, "GET", "/metrics/", &[], b"").map_err(|error| error.to_string())?;
        let real = pulsar_names(&parse(&response.ok().body));
        names.difference(&real).next().cloned().map_or(Ok(()), Err)
    });
}

//! The differential test, the flights job and the sample on Pulsar 4.0: scripts in `tests/python/suites`.

use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::weir::binary;
use weir_tests::{python, require, target};

fn run(script: &str, arguments: &[&str]) {
    let cluster = PulsarCluster::shared();
    let addresses = cluster.brokers.map(|broker| format!("{} {}", broker.pulsar, broker.admin));
    run_alone(script, &[arguments, &["--cluster", &addresses.join(" ")]].concat());
}

fn run_alone(script: &str, arguments: &[&str]) {
    let mut command = python::command(&format!("suites/{script}"));
    command.args(arguments).arg("--weir").arg(binary()).arg("--target").arg(target());
    let output = command.output().unwrap();
    let printed = [output.stderr, output.stdout].concat();
    assert!(output.status.success(), "{script}: {}\n{}", output.status, String::from_utf8_lossy(&printed));
}

#[test]
fn consumers_observe_what_they_would_on_pulsar() {
    let clients = ["java-4.0.9", "java-4.1.1", "java-4.2.4", "go-newest"];
    for client in clients {
        require(&target().join("pulsar").join(client), "pulsar-clients");
    }
    run("gateway_differential.py", &[]);
}

#[test]
fn flights_filtered_by_a_changing_table_equal_the_join_in_sqlite() {
    run("gateway_tables.py", &["--count", "12000"]);
}

#[test]
fn a_replaced_schema_and_a_cleared_backlog_are_followed() {
    run("gateway_stale.py", &[]);
}

/// The model and the guide make other mistakes, and `full` has every route.
#[test]
fn printed_commands_recover_from_wrong_changes() {
    run("gateway_recovery.py", &["--routes", "override", "apply-without-redaction"]);
}

#[test]
fn recovery_returns_each_missed_message_once() {
    run("gateway_recovery.py", &["--model", "--gateway-only"]);
}

#[test]
fn recovery_guide_works_as_written() {
    run("gateway_recovery.py", &["--guide"]);
}

mod full {
    use super::*;

    #[test]
    fn recovery_holds_in_both_modes_with_more_seeds_and_messages() {
        run("gateway_recovery.py", &["--seeds", "4", "--scale", "10"]);
        run("gateway_recovery.py", &["--model", "--seeds", "8", "--scale", "10"]);
    }

    /// `make full-pulsar-versions` has the other cases and versions.
    #[test]
    fn guarantees_hold_on_pulsar_4_0() {
        require(&target().join("pulsar/versions/4.0/classpath"), "pulsar-4.0");
        for client in ["java-4.0.9", "java-4.1.1"] {
            require(&target().join("pulsar").join(client), "pulsar-clients");
        }
        run_alone("gateway_versions.py", &["4.0"]);
    }

    #[test]
    fn every_differential_case_holds() {
        run("gateway_differential.py", &["--full"]);
    }

    #[test]
    fn differential_cases_hold_with_the_older_go_client() {
        require(&target().join("pulsar/go-older"), "older-go");
        run("gateway_differential.py", &["--older-go", "--only", "/go-.*/(none|selective)/"]);
    }

    #[test]
    fn all_flights_arrive_or_are_quarantined() {
        run("gateway_flights.py", &[]);
    }

    #[test]
    fn all_flights_equal_the_join_in_sqlite() {
        run("gateway_tables.py", &[]);
    }
}

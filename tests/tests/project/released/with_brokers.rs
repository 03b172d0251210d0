//! The data directories and shared state of the releases, in a gateway.

use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::weir::Home;

use crate::project::released::with_clients::PYTHON;
use crate::project::released::{RELEASES, check_shared_state, released_home, rollbacks};

fn check_adopted_bindings(release: &str) {
    let [embedded, gateway] = [Home::new(), PulsarCluster::shared().gateway()]
        .map(|home| released_home(release, home).start().kill().start().get("/weir/v1/bindings"));
    assert!(embedded.as_array().unwrap().len() >= 2, "{release}: {embedded}");
    assert_eq!(gateway, embedded, "{release}");
}

#[test]
fn gateway_keeps_the_bindings_in_a_released_data_directory() {
    check_adopted_bindings(RELEASES[RELEASES.len() - 1]);
}

#[test]
fn gateway_filters_and_rolls_back_with_the_released_shared_state() {
    check_shared_state(RELEASES[RELEASES.len() - 1], PulsarCluster::shared().gateway(), &PYTHON);
}

#[test]
fn gateway_keeps_a_released_rollback_in_force() {
    rollbacks::check_stays_in_force("shared", PulsarCluster::shared().gateway(), &PYTHON);
}

mod full {
    use super::{PYTHON, PulsarCluster, RELEASES, check_adopted_bindings, check_shared_state};

    #[test]
    fn gateway_keeps_the_bindings_in_the_data_directories_of_earlier_releases() {
        RELEASES[..RELEASES.len() - 1].iter().copied().for_each(check_adopted_bindings);
    }

    #[test]
    fn gateway_filters_and_rolls_back_with_the_shared_state_of_earlier_releases() {
        for release in &RELEASES[1..RELEASES.len() - 1] {
            check_shared_state(release, PulsarCluster::shared().gateway(), &PYTHON);
        }
    }
}

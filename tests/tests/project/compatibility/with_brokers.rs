//! The gateway's part of the client compatibility matrix, `docs/clients.md`.

use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::CLIENTS;

use crate::project::compatibility::with_clients::page;
use crate::project::compatibility::with_clients::page::Section;
use crate::project::compatibility::with_clients::{LISTED, Server, check_newest_java_client, columns, start};

#[test]
fn first_columns_of_the_compatibility_page_hold_through_gateway() {
    let cluster = PulsarCluster::shared();
    let weir = start(cluster.gateway());
    page::check_first_gateway_columns(&columns(&CLIENTS, Server::of(&weir, Some(cluster))));
}

mod full {
    use super::*;

    #[test]
    fn compatibility_page_matches_stock_clients_through_gateway() {
        let cluster = PulsarCluster::shared();
        let weir = start(cluster.gateway());
        let columns = columns(&LISTED, Server::of(&weir, Some(cluster)));
        page::check(&Section::Gateway, &columns);
    }

    #[test]
    fn newest_java_client_works_through_gateway() {
        let cluster = PulsarCluster::shared();
        let weir = start(cluster.gateway());
        check_newest_java_client(Server::of(&weir, Some(cluster)));
    }
}

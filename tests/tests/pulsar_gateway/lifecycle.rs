//! Readiness.

pub(crate) mod with_brokers;

use tokio::net::TcpSocket;
use weir_tests::pulsar::{self, Connection, error, kind};
use weir_tests::reference::BrokerAddresses;
use weir_tests::{pulsar_cluster, wait};

use super::connect_through;

#[test]
fn unreachable_cluster_gives_a_retriable_error_and_is_named_by_readiness() {
    // A socket that is bound but does not listen refuses connections, and no other test can take its port.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    let broker = BrokerAddresses { pulsar: address, admin: address };
    let weir = pulsar_cluster::gateway(broker, &[broker]).try_listen().unwrap();
    let names_the_cause =
        |message: &str| message.contains(&address.to_string()) && message.to_lowercase().contains("refused");

    wait::until("readiness to name the cause", || match weir.call("GET", "/weir/v1/ready", b"") {
        response if response.status == 503 && names_the_cause(&response.reason()) => Ok(()),
        response => Err(response),
    });

    let mut connection = Connection::raw(weir.pulsar);
    connection.write(&pulsar::connect());
    for response in [connection.read(), connect_through(&weir, address).1] {
        let message = response.body.text(3);
        let outcome = (response.kind, response.body.int(2));
        assert_eq!(outcome, (kind::ERROR, Some(error::SERVICE_NOT_READY)), "{message}");
        assert!(names_the_cause(&message), "{message}");
    }
}

//! The Pulsar gateway.

pub(crate) mod lifecycle;
pub(crate) mod proxy_duties;
pub(crate) mod with_brokers;
pub(crate) mod with_tools;

use std::net::SocketAddr;

use weir_tests::pulsar::{Connection, Fields, Received, kind};
use weir_tests::weir::Weir;

/// Sends CONNECT for a broker, as a client does after a lookup. Returns the connection and the response.
pub(crate) fn connect_through(weir: &Weir, broker: SocketAddr) -> (Connection, Received) {
    let mut connection = Connection::raw(weir.pulsar);
    let connect = Fields::new().bytes(1, "weir-tests").int(4, 21).bytes(5, "none");
    connection.send(kind::CONNECT, connect.bytes(6, broker.to_string()));
    let response = connection.read();
    (connection, response)
}

//! `weir filter bind --dry-run` and the warnings of a plain bind, through a gateway.

use weir_tests::pulsar_cluster::PulsarCluster;

use crate::cli::dry_run::with_clients::check;
use crate::cli::operator_commands::with_clients::Site;

#[test]
fn gateway_binding_is_previewed_and_checked() {
    check(&Site::gateway("dry-run", |home| home));
}

#[test]
fn bind_succeeds_if_its_check_gets_no_answer() {
    let cluster = PulsarCluster::shared();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let weir = cluster
        .gateway()
        .set(&format!("gateway.pulsar-admin-url=http://{}", silent.local_addr().unwrap()))
        .try_listen()
        .unwrap();
    let output = weir.command(&["filter", "bind", "--topic", "t", "--cel", "true"]);
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && warnings.contains("warning: recent messages could not be checked"),
        "{output:?}"
    );
    assert!(warnings.contains("a rollback of this change will not know where to rewind to"), "{output:?}");
    assert_eq!(weir.get("/weir/v1/bindings")[0]["filters"][0]["class"], "weir.Cel");
}

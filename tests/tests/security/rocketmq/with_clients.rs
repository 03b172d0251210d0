//! TLS and ACL for stock RocketMQ clients, in the embedded broker.

use weir_tests::java::{NameServer, start_java};
use weir_tests::python::Script;
use weir_tests::security::Secrets;
use weir_tests::weir::{Home, Weir};

use crate::security::rocketmq::{audit_records, count_in_log, enforcing_tls, with_accounts};

/// Runs stock clients as `shop`: the newest produces and consumes, and 4.9.8 also uploads a class filter.
pub(crate) fn check_stock_clients(weir: &Weir, secrets: &Secrets) {
    let driver = weir_tests::workspace().join("tests/java/Secured.java");
    let (name_server, authority) = (weir.name_server().to_string(), secrets.path("ca.pem"));
    let arguments = [&*name_server, authority.to_str().unwrap(), "shop", "shop-secret"];
    let start = |version| start_java(version, driver.to_str().unwrap(), &arguments);
    let (mut newest, mut uploading) = (start("5.4.0"), start("4.9.8"));
    let check_send = |client: &mut Script, command: &str, expected: &str| {
        client.send(command);
        assert_eq!(client.line().as_deref(), Some(expected), "{command}");
    };
    check_send(&mut newest, "send orders 1", "sent");
    check_send(&mut newest, "send orders 2 3", "sent");
    check_send(&mut uploading, "send orders 4 5", "sent");
    newest.send("consume orders H");
    uploading.send("consume orders G my.Filter sql92:n>2");
    for (client, expected) in [(&newest, &["1", "2", "3", "4", "5"][..]), (&uploading, &["3", "4", "5"])] {
        let mut received: Vec<String> = expected.iter().map(|_| client.line().unwrap()).collect();
        received.sort();
        assert_eq!(received, expected);
    }
    assert_eq!(count_in_log(weir, "request refused"), 0, "{:#?}", weir.log());
    assert_eq!(audit_records(weir).iter().map(|record| &record["role"]).collect::<Vec<_>>(), ["shop"]);
    check_send(&mut newest, "send payments 6", "refused 16");
    check_send(&mut uploading, "send payments 6 7", "refused 16");
    weir.wait_for_log("lacks PUB on topic payments");
}

mod full {
    use super::*;

    #[test]
    fn stock_clients_use_acl_and_tls_with_the_embedded_broker() {
        let secrets = Secrets::new();
        let weir = with_accounts(&secrets, enforcing_tls(&secrets, Home::new())).start();
        check_stock_clients(&weir, &secrets);
    }
}

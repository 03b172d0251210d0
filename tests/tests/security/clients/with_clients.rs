//! Stock clients over TLS, with tokens and with certificates.

use weir_tests::security::Secrets;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::driver::Driver;
use crate::security::clients::grant;

pub(crate) const STOCK_CLIENTS: [Client; 3] = [Client::Java("4.2.4"), Client::Python, Client::Go];

#[test]
fn stock_clients_use_tokens_and_certificates_over_tls() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let (token, certificate) =
        (secrets.token_login("with-token"), secrets.certificate_login("with-certificate"));
    grant(&weir, "with-token");
    grant(&weir, "with-certificate");
    let [java, python, go] = STOCK_CLIENTS;
    let binary = STOCK_CLIENTS
        .into_iter()
        .flat_map(|it| [(it, "pulsar+ssl", &token), (it, "pulsar+ssl", &certificate)]);
    let http = [(java, "https", &token), (python, "https", &certificate), (go, "https", &token)];
    for (index, (client, scheme, login)) in binary.chain(http).enumerate() {
        let mut driver = Driver::start_as(client, &weir.tls_url(scheme), login);
        let topic = format!("{}-{index}", driver.name);
        driver.subscribe(&topic, "s", "");
        driver.publish(&topic, "", &["a", "b"]);
        driver.consume("s", &["a", "b"]);
        weir.wait_for_backlog(&format!("public/default/{topic}"), "s", 0);
    }
}

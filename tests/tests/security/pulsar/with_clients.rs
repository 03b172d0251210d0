//! Grants that `pulsar-admin` manages.

use serde_json::{Value, json};
use weir_tests::security::Secrets;
use weir_tests::stock::{self, Client, DriverError};
use weir_tests::wait;
use weir_tests::weir::Home;

use crate::driver::Driver;

#[test]
fn pulsar_admin_manages_grants_that_a_stock_client_uses() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let tenant = json!({ "adminRoles": ["owner"], "allowedClusters": ["standalone"] });
    let _ = weir.put("/admin/v2/tenants/acme", &tenant).ok();
    let login = secrets.certificate_login("owner");
    let mut tool = stock::pulsar_admin_as("4.0.8", &weir.tls_url("https"), &login);
    let mut run = |command: &str| tool.request(command).map(|reply| reply.unwrap()["printed"].clone());
    for (command, printed) in [
        ("namespaces create acme/shop", ""),
        ("topics create acme/shop/t", ""),
        ("namespaces grant-permission acme/shop --role app@example.com --actions produce", ""),
        ("topics grant-permission acme/shop/t --role app@example.com --actions consume", ""),
        ("namespaces permissions acme/shop", "app@example.com [produce]"),
        ("topics permissions acme/shop/t", "consume"),
        ("namespaces grant-subscription-permission acme/shop --subscription s --roles x,y", ""),
        ("namespaces revoke-subscription-permission acme/shop --subscription s --role x", ""),
        ("namespaces subscription-permission acme/shop", "s [y]"),
        ("namespaces set-subscription-auth-mode acme/shop -m Prefix", ""),
        ("namespaces get-subscription-auth-mode acme/shop", "Prefix"),
        ("namespaces policies acme/shop", "app@example.com"),
        ("topics list acme/shop", "acme/shop/t"),
    ] {
        let outcome = run(command);
        assert!(outcome.as_ref().is_ok_and(|output| output.contains(printed)), "{command}: {outcome:?}");
    }
    let refused = run("namespaces create public/mine");
    assert!(
        matches!(&refused, Err(DriverError::Error(text)) if text.contains("is not authorized")),
        "{refused:?}"
    );

    let (topic, login) = ("persistent://acme/shop/t", secrets.token_login("app@example.com"));
    let mut app = Driver::start_as(Client::Python, &weir.tls_url("pulsar+ssl"), &login);
    let refused = app.session.request(&format!("consume\tas=other\ttopic={topic}\tsubscription=other"));
    assert!(
        matches!(&refused, Err(DriverError::Error(text)) if text.contains("Authorization")),
        "{refused:?}"
    );
    app.subscribe(topic, "app@example.com-1", "");
    app.publish(topic, "", &["granted"]);
    app.consume("app@example.com-1", &["granted"]);

    run("topics revoke-permission acme/shop/t --role app@example.com").unwrap();
    wait::until("the consumer to be disconnected", || {
        match &weir.stats("acme/shop/t")["subscriptions"]["app@example.com-1"]["consumers"] {
            Value::Array(consumers) if consumers.is_empty() => Ok(()),
            consumers => Err(consumers.clone()),
        }
    });
}

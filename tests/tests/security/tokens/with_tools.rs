//! The keys of a Kubernetes API server.

use std::fs;

use serde_json::json;
use weir_tests::proxies::Proxy;
use weir_tests::security::{Login, Secrets, setting};
use weir_tests::weir::Home;

use crate::driver::Driver;
use crate::issuer::Issuer;
use crate::security::clients::with_clients::STOCK_CLIENTS;
use crate::security::tokens::{assert_accepted, assert_refused, now};

#[test]
fn kubernetes_keys_are_fetched_with_the_pods_token_and_authority() {
    const ACCOUNT: &str = "system:serviceaccount:shop:orders";
    let (issuer, secrets) = (Issuer::start(), Secrets::new());
    let pem = ["server.pem", "server.key"].map(|name| fs::read(secrets.path(name)).unwrap()).concat();
    let (_api_server, [address]) = Proxy::haproxy([&format!(
        "ssl crt {}\nmode http\nhttp-request deny unless {{ req.hdr(authorization) -m str \"Bearer of-the-pod\" }}\nserver s {}",
        secrets.write("both.pem", pem).display(),
        &issuer.url["http://".len()..]
    )]);
    secrets.write("token", "of-the-pod");
    secrets.write("ca.crt", fs::read(secrets.path("ca.pem")).unwrap());
    let weir = Home::new()
        .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        .env("KUBERNETES_SERVICE_PORT", &address.port().to_string())
        .set(&setting("auth.kubernetes-service-account", &secrets.path("")))
        .set("auth.oidc-audiences=[\"weir\"]")
        .set(&format!("auth.superuser-roles=[\"{ACCOUNT}\"]"))
        .start();
    let sign = issuer.rotate("first");
    let token = |issuer: &str, audience: &str| {
        sign(
            &json!({ "iss": issuer, "sub": ACCOUNT, "aud": [audience], "exp": now() + 3600, "kubernetes.io": { "namespace": "shop" } }),
        )
    };
    assert_accepted(&weir, &token(&issuer.url, "weir"));
    assert_refused(&weir, &token(&issuer.url, "api"), "audience");
    assert_refused(&weir, &token("https://other.example", "weir"), "not this Kubernetes cluster");
    let login = Login {
        token_file: Some(secrets.write("projected", token(&issuer.url, "weir"))),
        ..Login::default()
    };
    let mut client = Driver::start_as(STOCK_CLIENTS[0], &weir.service_url(), &login);
    client.publish("t", "", &["from a pod"]);
}

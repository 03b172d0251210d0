//! The web console in Chromium. Each test starts weir and runs a scenario of `tests/console` against it.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};

use parking_lot::Mutex;
use serde_json::{Value, json};
use weir_tests::pulsar_cluster::{PulsarCluster, TOKEN_KEY, sign};
use weir_tests::security::{SUPERUSER, Secrets};
use weir_tests::weir::{Home, Weir};
use weir_tests::{python, require, target, workspace};

/// A browser keeps several processors busy, so only one runs at a time.
static BROWSER: Mutex<()> = Mutex::new(());

fn start(home: Home) -> Weir {
    home.set("broker.withhold-initial-backoff=10ms").set("broker.quarantine-after=2").start()
}

fn run(scenario: &str, home: Home, setup: Value) {
    run_with_input(scenario, home, setup, Stdio::null());
}

fn run_with_input(scenario: &str, home: Home, mut setup: Value, input: Stdio) {
    let python = python::interpreter();
    let _turn = BROWSER.lock();
    let weir = start(home);
    setup["admin"] = json!(format!("http://{}", weir.admin));
    setup["pulsar"] = json!(weir.service_url());
    setup["rocketmq"] = json!(weir.rocketmq);
    setup["plugins"] = json!(weir.home().plugins());
    setup["python"] = json!(python);
    browse(scenario, &setup, input);
}

/// The caller holds `BROWSER`.
fn browse(scenario: &str, setup: &Value, input: Stdio) {
    require(&target().join("tools/console/.ready"), "browser");
    let output = Command::new("node")
        .arg(format!("tests/console/{scenario}.js"))
        .arg(setup.to_string())
        .current_dir(workspace())
        .env("CARGO_TARGET_DIR", target())
        .stdin(input)
        .output()
        .expect("Node.js is installed");
    let [steps, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{steps}\n{errors}");
}

#[test]
fn an_operator_runs_the_embedded_broker() {
    run_embedded(Links::Skip);
}

#[test]
fn a_tenant_admin_changes_only_its_tenant_through_a_gateway() {
    let (cluster, secrets) = (PulsarCluster::shared(), Secrets::new());
    secrets.write("secret.key", TOKEN_KEY);
    let home = cluster
        .certified_gateway("proxy")
        .set("gateway.pulsar-proxy-role=true")
        .set("gateway.pulsar-admin-relay=true");
    run_tenant(&secrets, home, ("test", &|role| sign(&json!({ "sub": role }))), Links::Skip);
}

#[test]
fn a_superuser_and_a_read_only_role_sign_in_through_an_issuer() {
    run_issuer(Links::Skip);
}

#[test]
fn an_operator_runs_a_gateway() {
    run_gateway(Links::Skip);
}

#[test]
fn an_operator_recovers_on_one_gateway_while_a_consumer_uses_another() {
    let (cluster, secrets, state) = (PulsarCluster::shared(), Secrets::new(), tempfile::tempdir().unwrap());
    secrets.write("secret.key", TOKEN_KEY);
    let token = sign(&json!({ "sub": SUPERUSER }));
    let [own, other] = [(); 2].map(|()| {
        let home = cluster.certified_gateway("proxy").set("gateway.pulsar-proxy-role=true");
        secrets.secure(home).acting_with(&token).set(&format!("gateway.state={}", state.path().display()))
    });
    let (namespace, python) = (cluster.create_namespace("gateways"), python::interpreter());
    let _turn = BROWSER.lock();
    let (own, other) = (start(own), start(other));
    let setup = json!({
        "admin": format!("http://{}", own.admin),
        "otherAdmin": format!("http://{}", other.admin),
        "pulsar": other.service_url(),
        "role": SUPERUSER,
        "clientTokenFile": secrets.write("superuser.token", &token),
        "token": token,
        "other": crate::extensions::instances::name(&other),
        "namespace": namespace,
        "python": python,
    });
    browse("gateways", &setup, Stdio::null());
}

/// Whether a scenario ends by following every link of every view.
#[derive(Clone, Copy, PartialEq)]
enum Links {
    Follow,
    Skip,
}

fn run_embedded(links: Links) {
    const TOKEN: &str = "the-admin-token-of-the-console-test";
    require(&target().join("java/5.1.0/.ready"), "java");
    let home = Home::new().set(&format!("listen.token={TOKEN}")).acting_with(TOKEN);
    run("embedded", home, json!({ "token": TOKEN, "followsLinks": links == Links::Follow }));
}

/// `token` signs for a role of the cluster.
fn run_tenant(
    secrets: &Secrets,
    home: Home,
    (cluster, token): (&str, &dyn Fn(&str) -> String),
    links: Links,
) {
    let setup = json!({
        "cluster": cluster,
        "tenant": format!("shop{}", std::process::id()),
        "token": token(SUPERUSER),
        "alice": token("alice"),
        "viewer": token("viewer"),
        "clientTokenFile": secrets.write("alice.token", token("alice")),
        "followsLinks": links == Links::Follow,
    });
    let home = secrets.secure(home).acting_with(&token(SUPERUSER)).set("auth.read-only-roles=[\"viewer\"]");
    run("tenant", home, setup);
}

fn run_issuer(links: Links) {
    const CLIENT_ID: &str = "weir-console";
    // weir needs the issuer's address at startup, so the scenario's provider inherits a bound socket.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let secrets = Secrets::new();
    let home = secrets
        .secure(Home::new())
        .set(&format!("auth.oidc-issuers=[\"{issuer}\"]"))
        .set(&format!("auth.oidc-audiences=[\"{CLIENT_ID}\"]"))
        .set("auth.oidc-role-claim=role")
        .set(&format!("auth.console-client-id={CLIENT_ID}"))
        .set("auth.read-only-roles=[\"auditor\"]");
    let setup = json!({
        "issuer": issuer,
        "clientId": CLIENT_ID,
        "token": secrets.token(SUPERUSER),
        "clientTokenFile": secrets.token_login(SUPERUSER).token_file,
        "followsLinks": links == Links::Follow,
    });
    run_with_input("issuer", home, setup, OwnedFd::from(listener).into());
}

fn run_gateway(links: Links) {
    let cluster = PulsarCluster::shared();
    let state = tempfile::tempdir().unwrap();
    let vanished = crate::extensions::instances::add_vanished(state.path());
    let home = cluster.gateway().set(&format!("gateway.state={}", state.path().display()));
    let namespace = cluster.create_namespace("console");
    run(
        "gateway",
        home,
        json!({ "namespace": namespace, "vanished": vanished, "followsLinks": links == Links::Follow }),
    );
}

mod full {
    use super::*;
    use crate::cli::with_clients::demo::Demo;

    #[test]
    fn every_link_of_the_demo_opens() {
        let _turn = BROWSER.lock();
        let demo = Demo::start();
        browse(
            "demo",
            &json!({ "admin": format!("http://{}", demo.admin), "followsLinks": true }),
            Stdio::null(),
        );
    }

    #[test]
    fn every_link_opens_for_an_operator() {
        run_embedded(Links::Follow);
    }

    #[test]
    fn every_link_opens_for_a_tenant_admin() {
        let secrets = Secrets::new();
        run_tenant(&secrets, Home::new(), ("standalone", &|role| secrets.token(role)), Links::Follow);
    }

    #[test]
    fn every_link_opens_for_a_read_only_role() {
        run_issuer(Links::Follow);
    }

    #[test]
    fn every_link_opens_on_a_gateway() {
        run_gateway(Links::Follow);
    }
}

//! Pulsar. The shared cluster treats a connection without a token as a superuser.

use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::{self, PulsarCluster, TOKEN_KEY, sign};
use weir_tests::reference::BrokerAddresses;
use weir_tests::security::{Secrets, setting};
use weir_tests::standalone::Standalone;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::cli::gateway_check::Report;
use crate::driver::Driver;
use crate::extensions::instances::{READY, run, wait_for_readiness};
use crate::issuer::Issuer;

pub(crate) fn with_token(home: Home, token: &str) -> Home {
    let file = home.directory().join("gateway.token");
    std::fs::write(&file, token).unwrap();
    home.set(&setting("gateway.pulsar-token-file", &file))
}

#[track_caller]
fn assert_unusable(home: Home, check: &str, cause: &str) {
    Report::of(&home).has("error", check, cause);
    wait_for_readiness(&home.try_listen().unwrap(), cause);
}

#[test]
fn check_reports_each_broker_and_the_state() {
    let (cluster, state) = (PulsarCluster::shared(), tempfile::tempdir().unwrap());
    let home = cluster.tls_gateway().set(&setting("gateway.state", state.path()));
    Report::of(&home).has("error", "state", "weir gateway init");
    assert!(!home.data().exists() && state.path().read_dir().unwrap().next().is_none());

    let (weir, namespace) = (home.try_listen().unwrap(), cluster.create_namespace("check"));
    run(&weir, "gateway init").unwrap();
    let binding = json!({ "pattern": format!("{namespace}/.*"), "filters": ["my.Filter"] });
    let _ = weir.put("/weir/v1/bindings", &binding).ok();
    let home = weir.stop().0;
    Report::of(&home).has("error", "classes", "my.Filter");
    home.install_plugin("filter.wasm", &weir_tests::artifacts::accepting("my.Filter"));
    let report = Report::of(&home);
    report.has_no("errors").has_no("not-checked").has("ok", "state", "bindings: 1");
    let version = cluster.call("GET", "/admin/v2/brokers/version", &Value::Null).ok().body;
    report.has("ok", "pulsar.version", &String::from_utf8_lossy(&version)).has(
        "ok",
        "pulsar.rights",
        &namespace,
    );
    for address in cluster.tls_brokers.iter().flat_map(|broker| [broker.pulsar, broker.admin]) {
        report.has("ok", "pulsar.address", &address.to_string());
    }
    assert_eq!(cluster.get(&format!("/admin/v2/persistent/{namespace}?includeSystemTopic=true")), json!([]));

    let home = with_token(home, &sign(&json!({ "sub": "checker" })));
    Report::of(&home).has("error", "pulsar.rights", &namespace).has(
        "not-checked",
        "pulsar.address",
        "superuser",
    );
    let grant = format!("/admin/v2/namespaces/{namespace}/permissions/checker");
    let _ = cluster.call("POST", &grant, &json!(["produce", "consume"])).ok();
    Report::of(&home).has_no("errors").has("warning", "pulsar.rights", "can expire");
    let key = home.directory().join("hash.key");
    std::fs::write(&key, "k".repeat(64)).unwrap();
    let weir = home.set(&setting("plugins.hash-key-file", &key)).start();
    let rules = r#"{"fields":[{"property":"email","action":"hash"}]}"#;
    run(&weir, &format!("filter bind --required pii --topic {namespace}/t weir.Redact --config {rules}"))
        .unwrap();
    let mut producer = Driver::start(Client::Python, &weir.service_url());
    for topic in ["letters", "t_dlq"] {
        let claim = format!("copy\t.REAL_TOPIC=persistent://{namespace}/t");
        producer.subscribe(&format!("{namespace}/{topic}"), topic, "");
        producer.publish(&format!("{namespace}/{topic}"), "", &[&claim, "other"]);
    }
    drop(producer);
    let home = weir.stop().0.set("plugins.hash-key-file=");
    let report = Report::of(&home);
    report.has("error", "classes", "hash needs a key").has("warning", "pulsar.copies", "/letters name");
    assert!(!report.0.to_string().contains("t_dlq"), "{}", report.0);
    // Lookups in the bound namespace take the place of the list of brokers.
    let home = home.set("gateway.pulsar-allowed-brokers=['localhost']");
    wait_for_readiness(&home.try_listen().unwrap(), "is not in gateway.pulsar-allowed-brokers");
}

#[test]
fn check_finds_what_affects_only_some_consumers() {
    let [first, second] = PulsarCluster::shared().brokers;
    let home = pulsar_cluster::gateway(first, &[first]).set("limits.max-message-size=32KiB");
    Report::of(&home.set("listen.admin=0.0.0.0:0"))
        .has("error", "pulsar.address", &format!("{} is not in", second.pulsar))
        .has("error", "pulsar.address", &format!("{} is not in", second.admin))
        .has("warning", "pulsar.settings", "managedLedgerMaxUnackedRangesToPersist")
        .has("warning", "pulsar.settings", "maxMessageSize=65536")
        .has("warning", "production", "without authentication")
        .has("ok", "state", "can be written");
}

#[test]
fn configuration_that_serves_no_consumer_fails_the_check_and_is_not_ready() {
    let (cluster, secrets, issuer) = (PulsarCluster::shared(), Secrets::new(), Issuer::start());
    let ([seed, _], [tls_seed, _]) = (cluster.brokers, cluster.tls_brokers);
    for (url, cause) in [
        (format!("http://{}/admin/v2", seed.admin), "without /admin/v2"),
        (format!("http://{}", seed.pulsar), "the brokers' web service"),
        (format!("https://{}", tls_seed.admin), "gateway.tls-ca-file"),
    ] {
        assert_unusable(
            cluster.gateway().set(&format!("gateway.pulsar-admin-url={url}")),
            "pulsar.admin-url",
            cause,
        );
    }
    let expired = sign(&json!({ "sub": "admin", "exp": 1 }));
    assert_unusable(with_token(cluster.gateway(), &expired), "pulsar.rights", "a valid token");
    assert_unusable(
        pulsar_cluster::gateway(seed, &[tls_seed]),
        "pulsar.address",
        "is not in gateway.pulsar-allowed-brokers",
    );
    assert_unusable(
        cluster.gateway().set("gateway.pulsar-listener-name=other"),
        "pulsar.address",
        "advertisedListeners",
    );
    let no_proxy_role = with_token(cluster.gateway(), &sign(&json!({ "sub": "admin" })))
        .set(&setting("auth.token-secret-key", &secrets.write("cluster.key", TOKEN_KEY)))
        .set("gateway.pulsar-proxy-role=true");
    assert_unusable(no_proxy_role, "pulsar.rights", "proxyRoles");
    let trusting = |url: &str| {
        cluster.gateway().set(&format!("auth.oidc-issuers=['{url}']")).set("auth.oidc-audiences=['weir']")
    };
    assert_unusable(trusting(&format!("{}/", issuer.url)), "issuer", "must match exactly");
    wait_for_readiness(&trusting(&issuer.url).try_listen().unwrap(), READY);
}

/// `other` is not part of the shared cluster. It has the internal listener `inside`, and advertises `outside` as the listener
/// `silent`, where nothing answers.
pub(crate) fn check_other_cluster_and_unreachable_listener(
    other: &Standalone,
    inside: SocketAddr,
    outside: SocketAddr,
) {
    let listeners = [inside, outside].map(|pulsar| BrokerAddresses { pulsar, admin: other.admin });
    let home = pulsar_cluster::gateway(listeners[0], &listeners).set("gateway.pulsar-verifies-tokens=true");
    Report::of(&home).has("error", "pulsar.settings", "claim any role");
    assert_unusable(
        home.set("gateway.pulsar-listener-name=silent"),
        "pulsar.address",
        &format!("advertised address {outside}"),
    );
    let mixed =
        PulsarCluster::shared().gateway().set(&format!("gateway.pulsar-admin-url=http://{}", other.admin));
    assert_unusable(mixed, "pulsar.address", "the same cluster");
}

#[test]
fn admin_url_that_forbids_everything_is_not_ready() {
    let url = format!("gateway.pulsar-admin-url=http://{}", weir_tests::http::forbidding_server());
    let home = with_token(PulsarCluster::shared().gateway().set(&url), &sign(&json!({ "sub": "admin" })));
    assert_unusable(home, "pulsar.admin-url", "refuses the gateway");
}

//! TLS and ACL for RocketMQ clients, in the embedded broker and in the gateway.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_tests::java::NameServer;
use weir_tests::rocketmq::{
    Remoting, Response, batch, bodies, broker_of, frame, pull_header, send_header, with,
};
use weir_tests::security::{Secrets, setting};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir, binary, isolated};

pub(crate) const NO_PERMISSION: i64 = 16;

/// Each secret key is the access key followed by `-secret`.
const ACCOUNTS: &str = r#"
[[accounts]]
access-key = "operator"
secret-key = "operator-secret"
admin = true

[[accounts]]
access-key = "shop"
secret-key = "shop-secret"
topic-perms = { orders = "PUB|SUB" }
group-perms = { G = "SUB", H = "SUB" }

[[accounts]]
access-key = "gateway"
secret-key = "gateway-secret"
default-topic-perm = "SUB"
default-group-perm = "SUB"
group-perms = { FILTERSRV_CONSUMER = "SUB" }
"#;

pub(crate) fn with_accounts(secrets: &Secrets, home: Home) -> Home {
    home.set(&setting("auth.rocketmq-accounts-file", &secrets.write("accounts.toml", ACCOUNTS)))
}

pub(crate) fn enforcing_tls(secrets: &Secrets, home: Home) -> Home {
    secrets.with_tls(home).set("listen.rocketmq-tls=enforcing")
}

/// Returns a gateway that connects to its cluster with TLS, and trusts the authority of `secrets`.
pub(crate) fn gateway_to(cluster: &impl NameServer, secrets: &Secrets) -> Home {
    Home::new()
        .set(&format!("gateway.rocketmq-name-servers=['{}']", cluster.name_server()))
        .set("gateway.rocketmq-tls=true")
        .set(&setting("gateway.tls-ca-file", &secrets.path("ca.pem")))
}

pub(crate) fn with_credentials(secrets: &Secrets, home: Home) -> Home {
    let file = secrets.write("gateway.toml", "access-key = 'gateway'\nsecret-key = 'gateway-secret'\n");
    with_accounts(secrets, home).set(&setting("gateway.rocketmq-credentials-file", &file))
}

fn connect_as(address: SocketAddr, account: &str) -> Remoting {
    Remoting::connect(address).signing(account, &format!("{account}-secret"))
}

pub(crate) fn send(connection: &mut Remoting, topic: &str, body: &str) -> Response {
    connection.request(310, &send_header(topic, "tag", body), body.as_bytes())
}

fn upload(connection: &mut Remoting, topic: &str, group: &str, source: &str) -> Response {
    let header = json!({ "topic": topic, "consumerGroup": group, "className": "my.Filter", "classCRC": 1 });
    connection.request(302, &header, source.as_bytes())
}

fn pull_by_class(connection: &mut Remoting, topic: &str) -> Response {
    connection.request(11, &with(pull_header(topic, 0), &json!({ "sysFlag": 8 })), b"")
}

#[track_caller]
pub(crate) fn check_accepted(response: &Response) {
    assert_eq!(response.code, 0, "{response:?}");
}

#[track_caller]
fn check_refused(response: &Response, remark: &str) {
    assert!(response.code == NO_PERMISSION && response.remark.contains(remark), "{response:?}");
    assert!(!response.remark.contains("payments") && response.body.is_empty(), "{response:?}");
}

pub(crate) fn count_in_log(weir: &Weir, text: &str) -> usize {
    weir.log().iter().filter(|line| line.contains(text)).count()
}

/// Returns the stored audit records, oldest first.
pub(crate) fn audit_records(weir: &Weir) -> Vec<Value> {
    let list = |directory| std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let months = list(weir.home().state().map_or_else(|| weir.home().data().join("audit"), Into::into))
        .filter(|path| path.file_name().unwrap().as_encoded_bytes().starts_with(b"audit-"));
    let mut files: Vec<_> = months.flat_map(list).collect();
    files.sort();
    files.iter().map(|file| serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()).collect()
}

/// Checks signatures and rights at `broker`, which `weir` guards with [`ACCOUNTS`].
fn check_refusals(weir: &Weir, broker: SocketAddr) {
    let (mut operator, mut shop) = (connect_as(broker, "operator"), connect_as(broker, "shop"));
    check_accepted(&send(&mut operator, "payments", "7"));
    for n in ["1", "2"] {
        check_accepted(&send(&mut shop, "orders", n));
    }
    assert_eq!(broker_of(weir.name_server(), "orders"), broker, "routes need no signature");

    for address in [broker, weir.name_server()] {
        check_refused(&send(&mut Remoting::connect(address), "orders", "3"), "not signed");
    }
    for (access_key, secret_key) in [("shop", "wrong-secret"), ("shop-secret", "shop")] {
        let mut guessing = Remoting::connect(broker).signing(access_key, secret_key);
        check_refused(&send(&mut guessing, "orders", "3"), "check signature failed");
    }
    let subscription = json!({ "groupName": "G", "subscriptionDataSet": [{ "topic": "payments" }] });
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": [subscription] }).to_string();
    let as_batch = with(send_header("payments", "", ""), &json!({ "m": "true", "topic": "orders" }));
    for response in [
        send(&mut shop, "payments", "8"),
        send(&mut shop, "%RETRY%billing", "8"),
        shop.request(320, &as_batch, &batch(&["8", "9"])),
        shop.request(11, &pull_header("payments", 0), b""),
        pull_by_class(&mut shop, "payments"),
        shop.request(34, &json!({}), heartbeat.as_bytes()),
        upload(&mut shop, "payments", "G", "sql92:n > 1"),
        upload(&mut shop, "orders", "billing", "sql92:n > 1"),
        // Larger than a message may be.
        upload(&mut shop, "payments", "G", &" ".repeat(7 << 20)),
        shop.request(215, &json!({ "topic": "orders" }), b""),
        shop.request(9999, &json!({}), b""),
    ] {
        check_refused(&response, "no permission");
    }
    assert_eq!(operator.request(9999, &json!({}), b"").code, 3, "an admin learns that it is not supported");
    assert_eq!(bodies(&operator.request(11, &pull_header("payments", 0), b"")), ["7"]);
    assert_eq!(bodies(&shop.request(11, &pull_header("orders", 0), b"")), ["1", "2"]);

    check_accepted(&upload(&mut shop, "orders", "G", "sql92:n > 1"));
    assert_eq!(bodies(&pull_by_class(&mut shop, "orders")), ["2"]);
    assert_eq!(audit_records(weir).len(), 1, "only the accepted upload changed something");

    for reason in [
        "the request is not signed",
        "wrong signature for the RocketMQ access key \"shop\"",
        "the access key is not in auth.rocketmq-accounts-file",
        "lacks PUB on topic payments",
        "lacks SUB on group billing",
        "only an admin may send this request",
    ] {
        weir.wait_for_log(reason);
    }
    assert_eq!(count_in_log(weir, "lacks SUB on topic payments"), 1);
    assert_eq!(count_in_log(weir, "-secret"), 0);
}

#[test]
fn embedded_broker_checks_signatures_and_rights() {
    let secrets = Secrets::new();
    // With a certificate, the default mode still serves plain connections.
    let weir = with_accounts(&secrets, secrets.with_tls(Home::new())).start();
    let broker = broker_of(weir.name_server(), "TBW102");
    check_refusals(&weir, broker);

    // A send-back copies the message at an offset to a topic that the group can read.
    let (mut operator, mut shop) = (connect_as(broker, "operator"), connect_as(broker, "shop"));
    let mut send_back = |topic| {
        let id = &send(&mut operator, topic, "5").fields["msgId"];
        let offset = i64::from_str_radix(&id[id.len() - 16..], 16).unwrap();
        shop.request(36, &json!({ "offset": offset, "group": "G", "delayLevel": -1 }), b"")
    };
    check_refused(&send_back("payments"), "no permission");
    check_accepted(&send_back("orders"));
    assert_eq!(bodies(&shop.request(11, &pull_header("%DLQ%G", 0), b"")), ["5"]);

    secrets.write("accounts.toml", ACCOUNTS.replace("\"shop-secret\"", "shop-secret"));
    until("the invalid file to be reported", || {
        check_accepted(&send(&mut shop, "orders", "6"));
        if count_in_log(&weir, "line 9: invalid TOML") == 1 { Ok(()) } else { Err("not logged") }
    });
    secrets.write("accounts.toml", ACCOUNTS.replace("PUB|SUB", "SUB"));
    until("the revocation to reach the open connection", || match send(&mut shop, "orders", "6").code {
        NO_PERMISSION => Ok(()),
        code => Err(code),
    });
    assert_eq!(count_in_log(&weir, "-secret"), 0);
}

#[test]
fn gateway_checks_its_clients_and_signs_its_own_requests() {
    let secrets = Secrets::new();
    // This broker lets the shop do more than the gateway does, so every refusal is the gateway's.
    let wider = ACCOUNTS.replace(
        "topic-perms = { orders = \"PUB|SUB\" }\ngroup-perms = { G = \"SUB\", H = \"SUB\" }",
        "admin = true",
    );
    let accounts = setting("auth.rocketmq-accounts-file", &secrets.write("wider.toml", wider));
    let cluster = enforcing_tls(&secrets, Home::new()).set(&accounts).start();
    let gateway = with_credentials(&secrets, gateway_to(&cluster, &secrets)).start();
    let broker = broker_of(gateway.name_server(), "TBW102");
    check_refusals(&gateway, broker);
    assert_eq!(count_in_log(&cluster, "access_key=\"shop\""), 0);

    let mut unreadable = connect_as(broker, "shop");
    unreadable.write(&frame(br#"{"code":11}"#, b""));
    assert!(unreadable.is_closed(), "a request that cannot be checked is not forwarded");

    let relaying = gateway_to(&cluster, &secrets).start();
    let mut shop = connect_as(broker_of(relaying.name_server(), "orders"), "shop");
    assert_eq!(bodies(&shop.request(11, &pull_header("orders", 0), b"")), ["1", "2"]);
    check_accepted(&upload(&mut shop, "orders", "G", "sql92:n > 1"));
    check_refused(&pull_by_class(&mut shop, "orders"), "check signature failed");
    relaying.wait_for_log("class filter may receive nothing; if the broker has ACL turned on, set auth.");

    let mut plain = Remoting::connect(cluster.name_server());
    plain.send(106, &json!({}), b"");
    assert!(plain.is_closed());
    cluster.wait_for_log("the client does not use TLS");
    gateway_to(&cluster, &Secrets::new())
        .try_listen()
        .unwrap()
        .wait_for_log("TLS handshake failed: invalid peer certificate");
    let without_tls = secrets.with_tls(Home::new()).set("listen.rocketmq-tls=disabled").start();
    let _gateway = gateway_to(&without_tls, &secrets).try_listen().unwrap();
    without_tls.wait_for_log("the peer uses TLS");
}

#[test]
fn wrong_signatures_and_new_uploads_are_limited() {
    let secrets = Secrets::new();
    let home = Home::new().set("auth.failures-per-minute=1").set("auth.uploads-per-minute=1");
    let weir = with_accounts(&secrets, home).start();
    let broker = broker_of(weir.name_server(), "TBW102");
    let (mut operator, mut shop) = (connect_as(broker, "operator"), connect_as(broker, "shop"));
    for _resent in 0..3 {
        check_accepted(&upload(&mut shop, "orders", "G", "sql92:n > 1"));
    }
    let limited = upload(&mut shop, "orders", "G", "sql92:n > 2");
    assert!(limited.code == 2 && limited.remark.contains("auth.uploads-per-minute"), "{limited:?}");
    let of_tenant = upload(&mut operator, "orders", "H", "weir:class=demo.Filter@acme");
    assert!(of_tenant.code == 1 && of_tenant.remark.contains("name of a tenant's class"), "{of_tenant:?}");

    let sha256 = weir.get("/weir/v1/extensions/my.Filter?scope=orders@G")["sha256"].clone();
    check_accepted(&operator.request(207, &json!({ "groupName": "G" }), b""));
    let records = audit_records(&weir);
    let summary =
        |record: &Value| json!(["role", "action", "target", "sha256", "detail"].map(|key| &record[key]));
    let expected = [
        json!([
            "shop",
            "extension.register",
            "my.Filter",
            sha256.as_str().unwrap(),
            "RocketMQ group orders@G"
        ]),
        json!(["operator", "extension.remove", "my.Filter", null, "RocketMQ group orders@G"]),
    ];
    assert_eq!(records.iter().map(summary).collect::<Vec<_>>(), expected);
    assert!(records[0]["source"].as_str().unwrap().starts_with("127.0.0.1:"));

    check_refused(&send(&mut Remoting::connect(broker).signing("shop", "guess"), "orders", "1"), "signature");
    check_refused(&send(&mut connect_as(broker, "shop"), "orders", "1"), "auth.failures-per-minute");
    check_accepted(&send(&mut shop, "orders", "1"));
}

#[test]
fn config_check_reports_both_files_without_their_secrets() {
    let secrets = Secrets::new();
    let accounts = secrets.write("accounts.toml", ACCOUNTS.replace("\"shop-secret\"", "[\"shop-secret\"]"));
    let credentials = secrets.write("gateway.toml", "access-key = 'gateway'\ngateway-secret = 1\n");
    let config = format!(
        "auth.rocketmq-accounts-file = {accounts:?}\ngateway.rocketmq-credentials-file = {credentials:?}\n\
         gateway.rocketmq-name-servers = ['127.0.0.1:9876']\n"
    );
    let mut command = isolated(binary());
    command.args(["config", "check"]).arg(secrets.write("host.toml", config)).current_dir(secrets.path(""));
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && !errors.contains("-secret"), "{errors}");
    assert!(errors.contains("accounts-file cannot be used: line 9: secret-key must be"), "{errors}");
    assert!(errors.contains("credentials-file cannot be used: line 2: unknown key"), "{errors}");
}

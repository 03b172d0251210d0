//! `weir demo`.

use std::io::{BufRead as _, BufReader, read_to_string};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use weir_tests::stock::Client;
use weir_tests::{http, wait, weir};

use crate::driver::Driver;

/// Kills the demo if the test fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// A demo that has announced its addresses.
pub(crate) struct Demo {
    process: Running,
    /// Its working and temporary directory.
    directory: TempDir,
    pub(crate) admin: SocketAddr,
    service_url: String,
}

impl Demo {
    pub(crate) fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let deployment = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut command = Command::new(weir::binary());
        command.args(["demo", "--free-ports", "-o", "json"]).current_dir(&directory).env_clear();
        // The demo must ignore the settings of a real deployment.
        command.env("WEIR_LISTEN_ADMIN_TLS", deployment.local_addr().unwrap().to_string());
        command.env(weir::LONG_DEADLINE, "1");
        command.env("TMPDIR", directory.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Running(command.spawn().unwrap());
        let Some(line) = BufReader::new(process.0.stdout.take().unwrap()).lines().next() else {
            panic!("{:?}", read_to_string(process.0.stderr.take().unwrap()))
        };
        let urls: Value = serde_json::from_str(&line.unwrap()).unwrap();
        let admin = urls["console"].as_str().unwrap().split('/').nth(2).unwrap().parse().unwrap();
        Self { process, directory, admin, service_url: urls["pulsar"].as_str().unwrap().to_owned() }
    }
}

#[test]
fn demo_fills_every_view_serves_a_stock_client_and_cleans_up() {
    let Demo { directory, process: mut demo, admin, service_url } = Demo::start();
    let call = |path: &str| http::call(admin, "GET", path, &[], b"").unwrap().ok();
    let get = |path: &str| call(&format!("/weir/v1/{path}")).json();
    assert!(call("/").body.to_ascii_lowercase().starts_with(b"<!doctype html>"));
    for (path, pointer) in [
        ("overview", "/attention/0/count"),
        ("subscriptions?topic=orders", "/1/chain/steps/2/rejected"),
        ("subscriptions?topic=orders", "/1/quarantined"),
        ("subscriptions?topic=orders", "/2/chain/steps/0/accepted"),
        ("subscriptions?topic=orders", "/2/chain/steps/0/rejected"),
        ("tables/opted-out", "/active/rows"),
        ("topics?namespace=public/default&search=orders", "/topics/0/activity/backlog"),
        ("listing/preview/public/default?properties=team=finance", "/total"),
        ("extensions/demo.TeamTopics", "/counts/answered"),
        ("extensions/demo.LargeTransfers?scope=Transfers@compliance", "/counts/accepted"),
        ("extensions/demo.FraudCheck", "/versions-kept"),
        ("extensions/demo.FraudCheck/schema", "/properties/min-risk/default"),
        ("extensions/demo.FraudCheck/diff", "/differences/0/messages"),
    ] {
        wait::until(&format!("{pointer} of {path}"), || match get(path) {
            found if found.pointer(pointer).and_then(Value::as_u64) > Some(0) => Ok(()),
            found => Err(found),
        });
    }

    // The group's next pull fails, and it uploads its class again while the rest of the test runs.
    let own_class = "/weir/v1/extensions/demo.LargeTransfers?scope=Transfers@compliance";
    assert_eq!(http::call(admin, "DELETE", own_class, &[], b"").unwrap().status, 204);

    let mut client = Driver::start(Client::Python, &service_url);
    client.subscribe("orders", "visitor", "");
    assert!(client.receive("visitor")["payload"].contains("customer"));
    client.subscribe("payments", "cashier", "");
    assert!(client.receive("cashier")["payload"].contains("****"));
    let config = json!({ "min-risk": 37, "min-amount": 105, "log-matches": true });
    let binding = json!({ "topic": "mine", "filters": [{ "class": "demo.FraudCheck", "config": config }] });
    http::send(admin, "PUT", "/weir/v1/bindings", &binding);
    client.subscribe("mine", "s", "");
    let payments = ["a\t.risk=36\t.amount=105", "b\t.risk=37\t.amount=104", "c", "d\t.risk=37\t.amount=105"];
    client.publish("mine", "", &payments);
    client.consume("s", &["d"]);
    let log = String::from_utf8(call("/weir/v1/extensions/demo.FraudCheck/logs").body).unwrap();
    assert!(log.contains("flagged a payment of 105 EUR with risk score 37"), "{log}");
    drop(client);
    wait::until("the group to consume again", || {
        let step = get("rocketmq/groups")["groups"][0]["chain"]["steps"][0].clone();
        let has_resumed = step["scope"] == "Transfers@compliance" && step["accepted"].as_u64() > Some(0);
        has_resumed.then_some(()).ok_or(step)
    });

    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    kill_process(Pid::from_child(&demo.0), Signal::INT).unwrap();
    let status = wait::until("the exit", || demo.0.try_wait().unwrap().ok_or("still running"));
    let errors = read_to_string(demo.0.stderr.take().unwrap()).unwrap();
    assert_eq!((status.code(), errors.lines().count()), (Some(0), 1), "{errors}");
    assert!(errors.contains("the sample client of compliance has failed, and tries again"), "{errors}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

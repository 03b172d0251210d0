//! Required bindings and transforms, with authentication. `with_brokers` runs the same checks through a gateway.

pub(crate) mod allow_lists;
pub(crate) mod copies;
mod management;
pub(crate) mod marker;
pub(crate) mod preview;
pub(crate) mod roles;
mod routes;
pub(crate) mod schemas;
pub(crate) mod shop;
pub(crate) mod views;
mod wire;

use std::path::PathBuf;

use serde_json::{Value, json};
use weir_tests::http::HttpResponse;
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::security::Login;
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::Home;

use self::shop::{BILLING, Shop, TENANT_ADMIN, token};
use crate::driver::Driver;

/// Text that only exempt roles may see.
const MARKER: &str = "MARKER";
const MASK: &str = "demo.Mask";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Mode {
    Embedded,
    Gateway,
}

impl Shop {
    fn call(&self, role: &str, method: &str, path: &str, body: &Value) -> HttpResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.weir.call_as(&token(role), method, path, body.as_bytes())
    }

    fn open(mode: Mode, name: &str) -> Self {
        let home = match mode {
            // The cluster's limit, so that the same messages are chunked.
            Mode::Embedded => Home::new().set("limits.max-message-size=64KiB"),
            Mode::Gateway => PulsarCluster::shared().gateway().set("gateway.pulsar-admin-relay=true"),
        };
        Self::start(home, name)
    }

    fn write(&self, file: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.weir.home().directory().join(file);
        std::fs::write(&path, contents).unwrap();
        path
    }

    fn client(&self, client: Client, role: &str) -> Driver {
        let token_file = Some(self.write(&format!("{role}.token"), token(role)));
        Driver::start_as(client, &self.weir.service_url(), &Login { token_file, ..Login::default() })
    }

    /// Sets a superuser's required binding that exempts [`BILLING`].
    #[track_caller]
    fn require(&self, name: &str, topic: &str, step: &Value) {
        let binding =
            json!({ "required": name, "topic": topic, "except-roles": [BILLING], "filters": [step] });
        let _ = self.weir.put("/weir/v1/bindings", &binding).ok();
    }

    /// Runs `weir filter bind --required NAME` with a configuration of `weir.Redact`, and returns what it prints.
    #[track_caller]
    fn bind(&self, name: &str, options: &[&str], config: &Value, code: i32) -> String {
        let arguments =
            ["filter", "bind", "--required", name, "weir.Redact", "--config", &config.to_string()];
        self.run(&[&arguments, options].concat(), code)
    }

    /// Runs a command, and returns its output and its warnings on one line.
    #[track_caller]
    fn run(&self, arguments: &[&str], code: i32) -> String {
        let output = self.weir.command(arguments);
        assert_eq!(output.status.code(), Some(code), "weir {arguments:?}: {output:?}");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        Vec::from_iter(text.split_whitespace()).join(" ")
    }

    /// Adds a version of a record's schema to a topic of the namespace.
    #[track_caller]
    fn add_schema(&self, topic: &str, kind: &str, fields: &Value) {
        let definition = json!({ "type": "record", "name": "R", "fields": fields }).to_string();
        let path = format!("/admin/v2/schemas/{}/live/{topic}/schema", self.tenant);
        let schema = json!({ "type": kind, "schema": definition, "properties": {} });
        let _ = self.call(TENANT_ADMIN, "POST", &path, &schema).ok();
    }

    /// Waits until the quarantine of a subscription has a message whose reason contains a text.
    #[track_caller]
    fn expect_quarantined(&self, topic: &str, subscription: &str, reason: &str) {
        wait::until("the message to be quarantined", || {
            let list = self
                .weir
                .get(&format!("/weir/v1/quarantine?topic={topic}&subscription={subscription}"))
                .to_string();
            if list.contains(reason) { Ok(()) } else { Err(list) }
        });
    }

    fn crash_and_restart(self) -> Self {
        Self { weir: self.weir.kill().start(), ..self }
    }
}

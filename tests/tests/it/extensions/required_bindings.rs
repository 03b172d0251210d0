//! Required bindings and transforms, with authentication, on the embedded broker and through a gateway.

mod allow_lists;
mod copies;
mod drift;
mod management;
mod marker;
mod preview;
mod roles;
mod routes;
mod schemas;
mod wire;

use serde_json::{Value, json};
use weir_tests::http::HttpResponse;
use weir_tests::pulsar_cluster::{PulsarCluster, TOKEN_KEY, sign};
use weir_tests::security::{Login, SUPERUSER, Secrets, setting};
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;

/// Text that only exempt roles may see.
const MARKER: &str = "MARKER";
const MASK: &str = "demo.Mask";

/// Roles that may produce and consume. The bindings exempt only the second.
const ANALYST: &str = "analyst";
const BILLING: &str = "billing";
const TENANT_ADMIN: &str = "owner";
const VIEWER: &str = "viewer";

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Embedded,
    Gateway,
}

/// A weir with a tenant of its own, which has the namespace `live`.
struct Shop {
    weir: Weir,
    tenant: String,
    secrets: Secrets,
}

fn token(role: &str) -> String {
    sign(&json!({ "sub": role }))
}

fn redact(fields: &Value) -> Value {
    json!({ "class": "weir.Redact", "config": { "fields": fields } })
}

impl Shop {
    fn open(mode: Mode, name: &str) -> Self {
        let (secrets, tenant) = (Secrets::new(), format!("shop-{name}-{}", std::process::id()));
        secrets.write("secret.key", TOKEN_KEY);
        let home = match mode {
            // The cluster's limit, so that the same messages are chunked.
            Mode::Embedded => Home::new().set("limits.max-message-size=64KiB"),
            Mode::Gateway => PulsarCluster::shared().gateway().set("gateway.pulsar-admin-relay=true"),
        };
        let weir = secrets
            .secure(home.with_long_deadline(MASK))
            .acting_with(&token(SUPERUSER))
            .set(&setting("plugins.hash-key-file", &secrets.write("hash.key", "sixteen bytes or more")))
            .set(&format!("auth.read-only-roles=['{VIEWER}']"))
            .set("broker.withhold-initial-backoff=20ms")
            .set("broker.quarantine-after=2")
            .start();
        let clusters = weir.get("/admin/v2/clusters");
        let settings = json!({ "adminRoles": [TENANT_ADMIN], "allowedClusters": clusters });
        let _ = weir.put(&format!("/admin/v2/tenants/{tenant}"), &settings).ok();
        let namespace = format!("/admin/v2/namespaces/{tenant}/live");
        let _ = weir.put(&namespace, &json!({ "replication_clusters": clusters })).ok();
        for role in [ANALYST, BILLING] {
            let _ = weir
                .call("POST", &format!("{namespace}/permissions/{role}"), br#"["produce", "consume"]"#)
                .ok();
        }
        Self { weir, tenant, secrets }
    }

    fn topic(&self, name: &str) -> String {
        format!("persistent://{}/live/{name}", self.tenant)
    }

    fn client(&self, client: Client, role: &str) -> Driver {
        let token_file = Some(self.secrets.write(&format!("{role}.token"), token(role)));
        Driver::start_as(client, &self.weir.service_url(), &Login { token_file, ..Login::default() })
    }

    fn call(&self, role: &str, method: &str, path: &str, body: &Value) -> HttpResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.weir.call_as(&token(role), method, path, body.as_bytes())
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

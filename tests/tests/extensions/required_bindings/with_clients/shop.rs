//! The server with authentication on which required bindings and transforms are tested.

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::{TOKEN_KEY, sign};
use weir_tests::security::{SUPERUSER, Secrets, setting};
use weir_tests::weir::{Home, Weir};

/// Roles that may produce and consume. The bindings exempt only the second.
pub(crate) const ANALYST: &str = "analyst";
pub(crate) const BILLING: &str = "billing";
pub(crate) const TENANT_ADMIN: &str = "owner";
pub(crate) const VIEWER: &str = "viewer";

/// A weir with a tenant of its own, which has the namespace `live`.
pub(crate) struct Shop {
    pub(crate) weir: Weir,
    pub(crate) tenant: String,
    pub(crate) _secrets: Secrets,
}

pub(crate) fn token(role: &str) -> String {
    sign(&json!({ "sub": role }))
}

pub(crate) fn redact(fields: &Value) -> Value {
    json!({ "class": "weir.Redact", "config": { "fields": fields } })
}

impl Shop {
    pub(crate) fn start(home: Home, name: &str) -> Self {
        let (secrets, tenant) = (Secrets::new(), format!("shop-{name}-{}", std::process::id()));
        secrets.write("secret.key", TOKEN_KEY);
        let weir = secrets
            .secure(home)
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
        Self { weir, tenant, _secrets: secrets }
    }

    pub(crate) fn topic(&self, name: &str) -> String {
        format!("persistent://{}/live/{name}", self.tenant)
    }
}

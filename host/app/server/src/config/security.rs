//! Validation of the keys for TLS and authentication, and warnings about listeners that have neither.
//!
//! The contents of key files are checked when they are loaded, by `serve::security`.

use std::net::ToSocketAddrs as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::validate::{Findings, is_host};
use super::warnings::ConfigWarning;
use super::{ByteSize, Config};

/// What `weir config print` shows in place of a secret.
pub(super) const HIDDEN: &str = "(hidden)";

/// The value of `listen.rocketmq-tls`, with the names of RocketMQ's `tls.server.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RocketmqTls {
    /// Plain connections only.
    Disabled,
    /// Both, if `[tls]` has a certificate.
    #[default]
    Permissive,
    /// TLS only.
    Enforcing,
}

fn is_set(path: &Path) -> bool {
    !path.as_os_str().is_empty()
}

impl Config {
    /// Returns whether the listeners verify client certificates.
    pub(crate) fn accepts_certificates(&self) -> bool {
        is_set(&self.tls.client_ca_file)
    }

    /// Returns whether weir authenticates Pulsar and admin clients.
    pub(crate) fn authenticates(&self) -> bool {
        self.auth.verifies_tokens() || self.accepts_certificates()
    }

    /// Returns a copy that can be printed.
    pub fn without_secrets(mut self) -> Self {
        if !self.listen.token.is_empty() {
            HIDDEN.clone_into(&mut self.listen.token);
        }
        self
    }

    /// Returns a warning for each listener that other hosts can use without authentication or send secrets to
    /// without TLS.
    pub(super) fn exposure_warnings(&self) -> Vec<ConfigWarning> {
        let listen = &self.listen;
        let is_open = |address: &str| {
            address.to_socket_addrs().is_ok_and(|mut all| all.any(|it| !it.ip().is_loopback()))
        };
        let set_a_key = "set auth.token-secret-key, auth.token-public-key or auth.oidc-issuers";
        let pulsar = match self.is_pulsar_gateway() {
            true => "it relies on the cluster to refuse clients",
            false => "anyone who reaches it can publish and consume",
        };
        let admin = "anyone who reaches it can read messages and, without a gateway, delete topics";
        let mut warnings = Vec::new();
        for (key, address, consequence) in [
            ("listen.pulsar", &listen.pulsar, &pulsar),
            ("listen.pulsar-tls", &listen.pulsar_tls, &pulsar),
            ("listen.admin", &listen.admin, &admin),
            ("listen.admin-tls", &listen.admin_tls, &admin),
        ] {
            if is_open(address) && !self.authenticates() {
                warnings.push(ConfigWarning {
                    problem: format!(
                        "{key} ({address}) is open to the network without authentication: {consequence}"
                    ),
                    remedy: set_a_key.to_owned(),
                });
            } else if is_open(address) && !key.ends_with("-tls") {
                warnings.push(ConfigWarning {
                    problem: format!(
                        "{key} ({address}) is open to the network without TLS, so tokens travel in clear text"
                    ),
                    remedy: format!("use {key}-tls and leave {key} empty"),
                });
            }
        }
        let is_embedded =
            !self.is_gateway() && !self.is_pulsar_gateway() && !listen.rocketmq_name_server.is_empty();
        for (key, address, is_used) in [
            ("listen.rocketmq-broker", &listen.rocketmq_broker, is_embedded),
            (
                "listen.rocketmq-filter-server",
                &listen.rocketmq_filter_server,
                is_embedded || self.is_gateway(),
            ),
        ] {
            if is_used && is_open(address) && !is_set(&self.auth.rocketmq_accounts_file) {
                warnings.push(ConfigWarning { problem: format!("{key} ({address}) is open to the network without authentication: weir checks no RocketMQ \
                     signatures"), remedy: "set auth.rocketmq-accounts-file".to_owned() });
            }
        }
        warnings
    }

    /// Returns the keys for certificates, keys and accounts, with their paths.
    pub(super) fn key_files(&self) -> Vec<(&'static str, &Path)> {
        let (tls, auth, gateway) = (&self.tls, &self.auth, &self.gateway);
        let mut files = vec![
            ("tls.cert-file", &*tls.cert_file),
            ("tls.key-file", &tls.key_file),
            ("tls.client-ca-file", &tls.client_ca_file),
            ("auth.token-secret-key", &auth.token_secret_key),
            ("auth.token-public-key", &auth.token_public_key),
            ("auth.oidc-ca-file", &auth.oidc_ca_file),
            ("auth.rocketmq-accounts-file", &auth.rocketmq_accounts_file),
            ("gateway.rocketmq-credentials-file", &gateway.rocketmq_credentials_file),
            ("gateway.tls-ca-file", &gateway.tls_ca_file),
            ("gateway.tls-cert-file", &gateway.tls_cert_file),
            ("gateway.tls-key-file", &gateway.tls_key_file),
        ];
        files.extend(self.plugins.trusted_keys.iter().map(|path| ("plugins.trusted-keys", &**path)));
        files
    }
}

pub(super) fn validate(config: &Config, findings: &mut Findings) {
    for (key, path) in config.key_files() {
        // Pulsar accepts the key itself here, so the value may be a secret.
        let is_secret = key == "auth.token-secret-key";
        findings.require(key, !is_set(path) || path.is_file(), || match is_secret {
            true => "does not name an existing file; expected a path, not the key itself or a URL".to_owned(),
            false => format!("is {:?}, expected an existing file", path.to_string_lossy()),
        });
    }
    tls(config, findings);
    auth(config, findings);
    let plugins = &config.plugins;
    findings.range("plugins.max-tenant-extensions", plugins.max_tenant_extensions, 0..=100_000);
    let sizes = || ByteSize(1 << 20)..=ByteSize(1 << 50);
    findings.range("plugins.max-tenant-memory", plugins.max_tenant_memory, sizes());
    findings.range("plugins.max-total-memory", plugins.max_total_memory, sizes());
}

fn tls(config: &Config, findings: &mut Findings) {
    let (listen, tls, gateway) = (&config.listen, &config.tls, &config.gateway);
    for (key, uses_certificate) in [
        ("listen.pulsar-tls", !listen.pulsar_tls.is_empty()),
        ("listen.admin-tls", !listen.admin_tls.is_empty()),
        ("listen.rocketmq-tls", listen.rocketmq_tls == RocketmqTls::Enforcing),
        ("tls.key-file", is_set(&tls.key_file)),
        ("tls.client-ca-file", is_set(&tls.client_ca_file)),
    ] {
        findings.require(key, !uses_certificate || is_set(&tls.cert_file), || {
            "requires tls.cert-file".to_owned()
        });
    }
    for (key, path, other, other_path) in [
        ("tls.cert-file", &tls.cert_file, "tls.key-file", &tls.key_file),
        ("gateway.tls-cert-file", &gateway.tls_cert_file, "gateway.tls-key-file", &gateway.tls_key_file),
        ("gateway.tls-key-file", &gateway.tls_key_file, "gateway.tls-cert-file", &gateway.tls_cert_file),
    ] {
        findings.require(key, !is_set(path) || is_set(other_path), || format!("requires {other}"));
    }
    let advertised = &listen.advertised_tls;
    findings.require("listen.advertised-tls", advertised.is_empty() || is_host(advertised), || {
        format!("is {advertised:?}, expected host or host:port without a scheme")
    });
    if let Err(item) = weir_net::TrustedProxies::parse(&listen.proxy_protocol_from) {
        findings.add(
            "listen.proxy-protocol-from",
            format!("contains {item:?}, expected an IP address or a network such as 10.0.0.0/8"),
        );
    }
    for host in &listen.allowed_hosts {
        findings.require(
            "listen.allowed-hosts",
            !host.is_empty() && !host.contains(':') && is_host(host),
            || format!("contains {host:?}, expected a host name without a scheme or port"),
        );
    }
}

fn auth(config: &Config, findings: &mut Findings) {
    let auth = &config.auth;
    findings.require("listen.token", config.listen.token != HIDDEN, || {
        "is the placeholder that `weir config print` shows; set the token itself, or use listen.token-file".to_owned()
    });
    for issuer in &auth.oidc_issuers {
        if let Err(reason) = weir_auth::check_issuer_url(issuer) {
            findings.add("auth.oidc-issuers", format!("contains {issuer:?}: {reason}"));
        }
    }
    let account = &auth.kubernetes_service_account;
    for (key, is_on) in [
        ("auth.oidc-issuers", !auth.oidc_issuers.is_empty()),
        ("auth.kubernetes-service-account", is_set(account)),
    ] {
        findings.require(key, !is_on || !auth.audiences.is_empty() || !auth.oidc_audiences.is_empty(), || {
            "requires auth.audiences or auth.oidc-audiences; otherwise the issuer's tokens for any other service would be valid".to_owned()
        });
    }
    findings.require(
        "auth.console-client-id",
        auth.console_client_id.is_empty() || !auth.oidc_issuers.is_empty(),
        || "requires auth.oidc-issuers".to_owned(),
    );
    findings.require(
        "auth.oidc-preferred-roles",
        auth.oidc_preferred_roles.is_empty() || !auth.oidc_issuers.is_empty(),
        || "requires auth.oidc-issuers".to_owned(),
    );
    for role in auth.read_only_roles.iter().filter(|role| auth.superuser_roles.contains(role)) {
        findings
            .add("auth.read-only-roles", format!("contains {role:?}, which is also in auth.superuser-roles"));
    }
    findings
        .require("auth.clock-leeway", auth.clock_leeway.as_secs() <= 600, || "is more than 10m".to_owned());
    let relays = config.gateway.pulsar_admin_relay;
    findings.require(
        "gateway.pulsar-admin-relay",
        !relays || !config.gateway.pulsar_admin_url.is_empty(),
        || "requires gateway.pulsar-admin-url".to_owned(),
    );
    findings.require("auth.role-claim", !auth.role_claim.is_empty(), || {
        "is empty, expected a claim such as \"sub\"".to_owned()
    });
    let anonymous = Vec::from_iter(Some(auth.anonymous_role.clone()).filter(|role| !role.is_empty()));
    for (key, names) in [
        ("auth.audiences", &auth.audiences),
        ("auth.superuser-roles", &auth.superuser_roles),
        ("auth.oidc-audiences", &auth.oidc_audiences),
        ("auth.oidc-preferred-roles", &auth.oidc_preferred_roles),
        ("auth.read-only-roles", &auth.read_only_roles),
        ("auth.metrics-roles", &auth.metrics_roles),
        ("auth.anonymous-role", &anonymous),
    ] {
        for name in names {
            findings.require(key, !name.is_empty() && name.trim() == name, || {
                format!("contains {name:?}, expected a name without surrounding spaces")
            });
        }
        // Otherwise a missing key would leave open a server that looks secured.
        findings.require(key, names.is_empty() || config.authenticates(), || {
            "has no effect while authentication is off; set auth.token-secret-key, auth.token-public-key, \
             auth.oidc-issuers or tls.client-ca-file"
                .to_owned()
        });
    }
    findings.range("auth.failures-per-minute", auth.failures_per_minute, 0..=1_000_000);
    findings.range("auth.uploads-per-minute", auth.uploads_per_minute, 0..=1_000_000);
    let gateway = &config.gateway;
    let has_identity = is_set(&gateway.pulsar_token_file)
        || is_set(&gateway.tls_cert_file) && gateway.pulsar_service_url.starts_with("pulsar+ssl://");
    findings.require(
        "gateway.pulsar-proxy-role",
        !gateway.pulsar_proxy_role || config.authenticates() && has_identity,
        || {
            "requires authentication in [auth] or tls.client-ca-file, and the gateway's own credentials in \
         gateway.pulsar-token-file or, with pulsar+ssl://, gateway.tls-cert-file"
                .to_owned()
        },
    );
    let signs = is_set(&gateway.rocketmq_credentials_file);
    findings.require(
        "gateway.rocketmq-credentials-file",
        !signs || is_set(&auth.rocketmq_accounts_file),
        || {
            "requires auth.rocketmq-accounts-file; otherwise every client would have the gateway's rights"
                .to_owned()
        },
    );
}

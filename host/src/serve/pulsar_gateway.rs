//! Builds the Pulsar gateway from the configuration.

use std::path::Path;
use std::sync::Arc;

use weir_net::Metrics;
use weir_net::tls::ClientTls;
use weir_pulsar::gateway::{ClusterTls, Gateway, Options, OwnIdentity};

use super::server::Server;
use super::shared_state;
use crate::config::Config;

const VALIDATED: &str = "the configuration has been validated";

/// Returns the gateway, or `None` if Pulsar clients use the embedded broker.
pub(super) fn create(
    server: &Server,
    config: &Config,
    metrics: &Metrics,
) -> anyhow::Result<Option<Arc<Gateway>>> {
    if !config.is_pulsar_gateway() {
        return Ok(None);
    }
    let section = &config.gateway;
    let tls = ClusterTls {
        own: server.security.client_tls.clone().expect("gateways have TLS settings"),
        anonymous: ClientTls::open(&section.tls_ca_file, Path::new(""), Path::new(""))?,
    };
    let admin_url = Some(&section.pulsar_admin_url).filter(|url| !url.is_empty());
    Ok(Some(Gateway::new(Options {
        service_url: section.pulsar_service_url.parse().expect(VALIDATED),
        admin_url: admin_url.map(|url| url.parse().expect(VALIDATED)),
        allowed_brokers: section
            .pulsar_allowed_brokers
            .iter()
            .map(|item| item.parse().expect(VALIDATED))
            .collect(),
        identity: OwnIdentity {
            token_file: Some(section.pulsar_token_file.clone()).filter(|file| !file.as_os_str().is_empty()),
            has_certificate: !section.tls_cert_file.as_os_str().is_empty(),
            is_proxy: section.pulsar_proxy_role,
        },
        tls,
        authenticator: Arc::clone(&server.security.authenticator),
        brokers_verify_tokens: section.pulsar_verifies_tokens,
        properties_refresh: section.pulsar_properties_refresh.0,
        limits: config.limits.clone(),
        metrics: metrics.clone(),
        broker: Arc::clone(&server.broker),
        bindings: Arc::clone(&server.bindings),
        workers: Arc::clone(&server.workers),
        listing: Arc::clone(&server.listing),
        shared_state: server.shared_state.clone(),
        records: shared_state::records(config, server.shared_state.as_ref())?,
    })))
}

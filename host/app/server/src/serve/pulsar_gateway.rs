//! Builds the Pulsar gateway from the configuration.

use std::path::Path;
use std::sync::Arc;

use weir_filter::retry::Backoff;
use weir_filter::{Bindings, RetryPolicy, Workers};
use weir_listing::Listing;
use weir_net::Metrics;
use weir_net::tls::ClientTls;
use weir_pulsar_gateway::{ClusterAccess, ClusterTls, FailureOptions, Gateway, Options, OwnIdentity, Survey};
use weir_state::SharedState;

use super::security::Security;
use crate::config::Config;

const VALIDATED: &str = "the configuration has been validated";

/// The components that the gateway shares with the rest of the server.
pub(super) struct Core {
    pub(super) bindings: Arc<Bindings>,
    pub(super) workers: Arc<Workers>,
    pub(super) listing: Arc<Listing>,
    pub(super) shared_state: SharedState,
    pub(super) metrics: Metrics,
}

pub(super) fn create(config: &Config, security: &Security, core: Core) -> anyhow::Result<Arc<Gateway>> {
    let Core { bindings, workers, listing, shared_state, metrics } = core;
    let broker = &config.broker;
    let backoff =
        Backoff::Exponential { initial: broker.withhold_initial_backoff, max: broker.withhold_max_backoff };
    let section = &config.gateway;
    Ok(Gateway::new(Options {
        cluster: access(config, security)?,
        authenticator: Arc::clone(&security.authenticator),
        brokers_verify_tokens: section.pulsar_verifies_tokens,
        index: weir_pulsar_gateway::IndexOptions {
            refresh: section.pulsar_properties_refresh.0,
            rate: section.pulsar_properties_rate.0,
            memory: section.pulsar_index_memory.0.bytes(),
        },
        limits: config.limits.clone(),
        metrics,
        failures: FailureOptions {
            retry: RetryPolicy::new(broker.quarantine_after, backoff),
            retries_final_failures: broker.retries_final_failures,
            max_withheld: broker.max_withheld,
        },
        consumer_filters: broker.consumer_filters,
        bindings,
        workers,
        listing,
        shared_state,
    }))
}

pub(super) fn survey(config: &Config, security: &Security) -> anyhow::Result<Survey> {
    access(config, security).map(Survey::new)
}

fn access(config: &Config, security: &Security) -> anyhow::Result<ClusterAccess> {
    let section = &config.gateway;
    let tls = ClusterTls {
        own: security.client_tls.clone().expect("gateways have TLS settings"),
        anonymous: ClientTls::open(&section.tls_ca_file, Path::new(""), Path::new(""))?,
    };
    let admin_url = Some(&section.pulsar_admin_url).filter(|url| !url.is_empty());
    Ok(ClusterAccess {
        service_url: section.pulsar_service_url.parse().expect(VALIDATED),
        admin_url: admin_url.map(|url| url.parse().expect(VALIDATED)),
        allowed_brokers: section
            .pulsar_allowed_brokers
            .iter()
            .map(|item| item.parse().expect(VALIDATED))
            .collect(),
        listener_name: Some(section.pulsar_listener_name.clone()).filter(|name| !name.is_empty()),
        identity: OwnIdentity {
            token_file: Some(section.pulsar_token_file.clone()).filter(|file| !file.as_os_str().is_empty()),
            has_certificate: !section.tls_cert_file.as_os_str().is_empty(),
            is_proxy: section.pulsar_proxy_role,
        },
        tls,
    })
}

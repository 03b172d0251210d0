//! The Pulsar part of `weir gateway check`. It changes nothing in the cluster.

mod copies;
pub(crate) mod survey;
mod verification;

use std::collections::BTreeSet;
use std::slice::from_ref;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt as _};
use reqwest::{Method, Url};
use serde::Deserialize;
use serde::de::IgnoredAny;
use weir_filter::Binding;
use weir_inspect::Findings;
use weir_inspect::Level::{Error, NotChecked, Warning};
use weir_pulsar_common::RequestError;
use weir_types::NamespaceName;
use weir_wire::pulsar::ServerError;

use self::survey::{CHECK_CREDENTIALS, Setback, Survey, heartbeat_topic, in_time, namespaces_of};
use crate::cluster::policies::BrokerConfiguration;
use crate::cluster::rest::{AdminUrl, Rest, read_body};
use crate::cluster::{broker_settings, probe, unavailable};

const SERVICE_URL: &str = "pulsar.service-url";
const ADMIN_URL: &str = "pulsar.admin-url";
const RIGHTS: &str = "pulsar.rights";
const ADDRESS: &str = "pulsar.address";
const VERSION: &str = "pulsar.version";
const RETENTION: &str = "pulsar.retention";
const SETTINGS: &str = "pulsar.settings";

const CONCURRENT_CHECKS: usize = 8;

const CHECK_AGAIN: &str = "correct any errors and run the check again, or else check this by hand";

/// What the gateway's configuration assumes of the cluster.
pub struct Assumptions<'a> {
    /// The bindings of the file and of the shared state.
    pub bindings: &'a [Binding],
    /// Whether the gateway takes roles from tokens that only the brokers verify.
    pub brokers_verify_tokens: bool,
    /// `limits.max-message-size`, in bytes.
    pub max_message_size: usize,
}

impl Survey {
    /// Checks the cluster's addresses, versions and settings, and the gateway's rights.
    pub async fn check(&self, assumptions: &Assumptions<'_>) -> Findings {
        let mut findings = Findings::default();
        let version = self.check_service_url(&mut findings).await;
        let ids = match self.check_admin_url(&mut findings).await {
            true => self.check_rights(assumptions.bindings, &mut findings).await,
            false => {
                findings.add(NotChecked, RIGHTS, "the gateway's rights need the admin API", CHECK_AGAIN);
                Err(CHECK_AGAIN)
            }
        };
        match ids.and_then(|ids| version.is_some().then_some(ids).ok_or(CHECK_AGAIN)) {
            Ok(ids) => {
                let version = version.unwrap_or_default();
                let checks =
                    ids.iter().map(|id| self.check_broker(id, ids.len() == 1, &version, assumptions));
                let mut checks = stream::iter(checks).buffered(CONCURRENT_CHECKS);
                while let Some(of_broker) = checks.next().await {
                    findings.append(of_broker);
                }
            }
            Err(remedy) => {
                if let Some(version) = version {
                    let name = "a broker of the service URL";
                    report_version(name, &version, &mut findings);
                    findings.append(check_guarantees(name, &BrokerConfiguration::default(), &version));
                }
                for (check, what) in
                    [(ADDRESS, "advertised addresses"), (VERSION, "version"), (SETTINGS, "settings")]
                {
                    findings.add(NotChecked, check, format!("cannot ask each broker for its {what}"), remedy);
                }
            }
        }
        findings
    }

    /// Returns the version of a broker that accepts the gateway's credentials.
    async fn check_service_url(&self, findings: &mut Findings) -> Option<String> {
        let remedy = "set gateway.pulsar-service-url to the brokers' binary port, as this host reaches it; with \
                      pulsar+ssl://, put their authority in gateway.tls-ca-file";
        if let Some(reason) = probe::error(&self.cluster).await {
            findings.add(Error, SERVICE_URL, reason, remedy);
            return None;
        }
        for seed in self.cluster.url.addresses() {
            match in_time(self.sign_in_at(seed)).await {
                Err(error) if error.code == ServerError::ServiceNotReady => {
                    findings.add(Warning, SERVICE_URL, format!("cannot use {seed}: {}", error.text), remedy);
                }
                _ => findings.ok(SERVICE_URL, format!("{seed} answers")),
            }
        }
        match self.sign_in().await {
            Ok((_, version)) => return Some(version),
            Err(Setback::Refused(error)) => {
                let message = format!(
                    "the brokers refuse the gateway's own connections, so it can neither read schemas nor quarantine \
                     messages: {}",
                    error.text
                );
                findings.add(Error, RIGHTS, message, CHECK_CREDENTIALS);
            }
            Err(Setback::Mistake(fault)) => findings.add(Error, RIGHTS, fault.cause, fault.remedy),
            Err(Setback::Unanswered(fault)) => findings.add(Error, SERVICE_URL, fault.cause, fault.remedy),
        }
        None
    }

    /// Returns whether the admin API can be used.
    async fn check_admin_url(&self, findings: &mut Findings) -> bool {
        let Some(url) = self.admin_url() else {
            let message = "without the admin API, the gateway cannot list topics by their properties, and \
                           cannot keep quarantined messages from expiring";
            findings.add(Warning, ADMIN_URL, message, "set gateway.pulsar-admin-url");
            return false;
        };
        match self.admin_api().await {
            Ok(()) => {
                findings.ok(ADMIN_URL, format!("{url} answers"));
                return true;
            }
            Err(Setback::Refused(error)) => {
                let message = format!(
                    "the admin API refuses the gateway, which can then read stored filters only with the consumers' tokens: {}",
                    error.text
                );
                findings.add(Error, ADMIN_URL, message, CHECK_CREDENTIALS);
            }
            Err(Setback::Mistake(fault) | Setback::Unanswered(fault)) => {
                findings.add(Error, ADMIN_URL, fault.cause, fault.remedy);
            }
        }
        false
    }

    /// Returns the brokers' ids, or what to do to get them.
    async fn check_rights(
        &self,
        bindings: &[Binding],
        findings: &mut Findings,
    ) -> Result<BTreeSet<String>, &'static str> {
        let (ids, namespaces) = (self.broker_ids().await, namespaces_of(bindings));
        let ids = ids.map_err(|error| {
            let message = format!(
                "the gateway's rights are unknown outside the namespaces that bindings name: {}",
                error.text
            );
            let remedy =
                "make its role an admin of each filtered tenant, or add it to the brokers' superUserRoles";
            findings.add(NotChecked, RIGHTS, message, remedy);
            "run the check once with a superuser's token: --set gateway.pulsar-token-file=FILE"
        });
        if ids.is_ok() {
            findings.ok(RIGHTS, "the gateway has a superuser's rights");
        }
        let checks = namespaces.iter().map(|namespace| self.check_namespace(namespace, bindings));
        let mut checks = stream::iter(checks).buffered(CONCURRENT_CHECKS);
        while let Some(of_namespace) = checks.next().await {
            findings.append(of_namespace);
        }
        ids
    }

    async fn check_namespace(&self, namespace: &str, bindings: &[Binding]) -> Findings {
        let mut findings = Findings::default();
        let is_denied = |error: &RequestError| error.code == ServerError::AuthorizationError;
        match self.rest.get_path::<IgnoredAny>(&format!("namespaces/{namespace}"), None).await {
            Ok(Some(_)) => {
                findings.ok(RIGHTS, format!("the gateway may administer {namespace}"));
                findings.append(self.check_retention(namespace, bindings).await);
            }
            Ok(None) => {
                let message = format!("a binding names the namespace {namespace}, which does not exist");
                findings.add(Warning, RIGHTS, message, "create the namespace, or correct the binding");
            }
            Err(error) if is_denied(&error) => {
                let listed = self.rest.get_path::<IgnoredAny>(&format!("persistent/{namespace}"), None).await;
                let (level, message) = match listed.as_ref().is_err_and(is_denied) {
                    true => (
                        Error,
                        format!(
                            "the gateway has no grant on {namespace}, which it needs for schemas, stored filters and quarantines"
                        ),
                    ),
                    false => (
                        Warning,
                        format!(
                            "the gateway may not administer {namespace}, so quarantined messages can expire"
                        ),
                    ),
                };
                findings.add(level, RIGHTS, message, "add its role to the tenant's admin roles");
            }
            Err(error) => findings.add(NotChecked, RIGHTS, error.text, CHECK_AGAIN),
        }
        findings
    }

    /// The policies of single topics are not read, because that would load their bundles.
    async fn check_retention(&self, namespace: &str, bindings: &[Binding]) -> Findings {
        let mut findings = Findings::default();
        if let Ok(name) = NamespaceName::new(namespace)
            && let Some(missing) = self.rest.namespace_without_retention(name).await
            && let Some(example) =
                bindings.iter().find(|binding| namespaces_of(from_ref(*binding)).contains(namespace))
        {
            let message = format!(
                "{}, unless a topic has a policy of its own; this concerns bindings such as that of {}",
                missing.problem(),
                example.scope()
            );
            findings.add(Warning, RETENTION, message, missing.remedy());
        }
        findings
    }

    /// `cluster_version` is that of a broker of the service URL. It is assumed if this one does not tell its own.
    async fn check_broker(
        &self,
        id: &str,
        is_alone: bool,
        cluster_version: &str,
        assumptions: &Assumptions<'_>,
    ) -> Findings {
        let (mut findings, name) = (Findings::default(), format!("broker {id}"));
        let mut version = None;
        match self.route_to_broker(id).await {
            Ok(address) => {
                findings.ok(ADDRESS, format!("{name}: {address} is allowed and reachable"));
                version = in_time(self.sign_in_at(&address)).await.ok().map(|(_, version)| version);
            }
            Err(Setback::Mistake(fault) | Setback::Unanswered(fault)) => {
                findings.add(Error, ADDRESS, fault.cause, fault.remedy);
            }
            Err(Setback::Refused(error)) => {
                findings.add(
                    NotChecked,
                    ADDRESS,
                    error.text,
                    "consume one of that broker's topics through the gateway",
                );
            }
        }
        let own_api = self.check_web_address(id, is_alone, &mut findings).await;
        match &version {
            Some(version) => report_version(&name, version, &mut findings),
            None => {
                findings.add(NotChecked, VERSION, format!("{name} has not told its version"), CHECK_AGAIN);
            }
        }
        let settings = match own_api.as_ref().or(is_alone.then_some(&self.rest)) {
            Some(rest) => rest.broker_configuration().await.ok().filter(|it| !it.is_empty()),
            None => None,
        };
        let version = version.as_deref().unwrap_or(cluster_version);
        match settings {
            Some(settings) => {
                findings.append(self.check_settings(&name, &settings, version, assumptions));
            }
            None => {
                findings.append(check_guarantees(&name, &BrokerConfiguration::default(), version));
                findings.add(NotChecked, SETTINGS, format!("{name} has not told its settings"), CHECK_AGAIN);
            }
        }
        findings
    }

    /// Checks the address to which the admin API redirects requests for a broker's topics, and returns the API there.
    async fn check_web_address(&self, id: &str, is_alone: bool, findings: &mut Findings) -> Option<Rest> {
        let url = match self.web_url(id).await {
            Ok(url) => url,
            Err(error) => {
                let message = format!("broker {id}: its admin address is unknown: {}", error.text);
                findings.add(NotChecked, ADDRESS, message, CHECK_AGAIN);
                return None;
            }
        };
        let rest = Rest::new(Arc::clone(&self.cluster), url.as_str().parse::<AdminUrl>().ok());
        let address =
            format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(80));
        let answer = async {
            self.cluster.allowed.resolve(&address).await?;
            rest.get_path::<IgnoredAny>("clusters", None).await
        };
        if let Err(error) = answer.await {
            let message = format!("consumers pause if the admin API redirects to {url}: {}", error.text);
            let remedy =
                format!("list {address} in gateway.pulsar-allowed-brokers, and let this host reach it");
            // A single broker never redirects.
            findings.add(if is_alone { Warning } else { Error }, ADDRESS, message, remedy);
            return None;
        }
        findings.ok(ADDRESS, format!("broker {id}: {url} is allowed and reachable"));
        Some(rest)
    }

    async fn web_url(&self, id: &str) -> Result<Url, RequestError> {
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Owner {
            http_url: Option<String>,
            http_url_tls: Option<String>,
        }
        let lookup =
            self.rest.url_of(&format!("/lookup/v2/topic/persistent/{}", heartbeat_topic(id)), None)?;
        let response = self.rest.exchange(&Method::GET, &lookup, |request| request).await?;
        let status = response.status();
        let body = read_body(response).await.map_err(unavailable)?;
        let owner: Owner = serde_json::from_slice(&body).unwrap_or_default();
        let (field, url) = match lookup.scheme() {
            "https" => ("httpUrlTls", owner.http_url_tls),
            _ => ("httpUrl", owner.http_url),
        };
        let url = url.and_then(|url| Url::parse(&url).ok());
        url.ok_or_else(|| unavailable(format!("GET {lookup} returned {status} without an {field}")))
    }

    fn check_settings(
        &self,
        name: &str,
        settings: &BrokerConfiguration,
        version: &str,
        assumptions: &Assumptions<'_>,
    ) -> Findings {
        let mut findings = check_guarantees(name, settings, version);
        if assumptions.brokers_verify_tokens && settings.get("authenticationEnabled") == Some(false) {
            let message = format!("{name} has authenticationEnabled=false, so a client can claim any role");
            findings.add(
                Error,
                SETTINGS,
                message,
                "turn that on, or turn gateway.pulsar-verifies-tokens off",
            );
        }
        if self.cluster.identity.is_proxy && settings.get("authorizationEnabled") == Some(false) {
            let message =
                format!("{name} ignores the roles that the gateway names, so every client may do everything");
            findings.add(Warning, SETTINGS, message, "set authorizationEnabled=true on the brokers");
        }
        let max_size = settings.get::<usize>("maxMessageSize");
        if let Some(size) = max_size.filter(|size| *size > assumptions.max_message_size) {
            let message =
                format!("{name} has maxMessageSize={size}, so filters can fail on its largest messages");
            findings.add(Warning, SETTINGS, message, "raise limits.max-message-size to that size");
        }
        if findings.0.is_empty() {
            findings.ok(SETTINGS, format!("{name}: its settings suit the gateway"));
        }
        findings
    }
}

/// Takes the version in CONNECTED, such as `Pulsar Server4.0.8`.
fn report_version(name: &str, version: &str, findings: &mut Findings) {
    findings
        .ok(VERSION, format!("{name} runs Pulsar {}", version.trim_start_matches("Pulsar Server").trim()));
}

/// Without settings, the version's defaults are assumed.
fn check_guarantees(name: &str, settings: &BrokerConfiguration, version: &str) -> Findings {
    let mut findings = Findings::default();
    for warning in broker_settings::warnings(settings, version) {
        findings.add(Warning, SETTINGS, format!("{name}: {}", warning.problem), warning.remedy);
    }
    findings
}

//! `weir gateway check`: compares a gateway's configuration with its clusters and its shared state, without serving.
//!
//! It changes nothing in a cluster. In an initialised shared state, it creates one object in `tmp/` and deletes it. The
//! names of the checks are part of the JSON output:
//!
//! | Check | Subject |
//! | --- | --- |
//! | `configuration` | What `weir config check` validates |
//! | `state` | The store is initialised, readable and writable, and not behind a live instance; the errors that instances report |
//! | `classes` | The plugin directory or the state has each class that a binding or the lister names, and it accepts each binding's configuration. Uploads are compiled for this. No filter reads a redacted value without saying which it means |
//! | `pulsar.retention` | Each namespace that a binding names retains acknowledged messages |
//! | `pulsar.copies` | In each namespace that a required binding names, no topic has recent messages that claim a source without being known to hold its copies, or to hold none |
//! | `pulsar.service-url`, `pulsar.admin-url` | Each answers, and the first is not a Pulsar Proxy |
//! | `pulsar.address` | Each broker's advertised Pulsar and admin address is allowed and reachable. Only allowed ones are contacted |
//! | `pulsar.rights` | The brokers accept the gateway's credentials; its rights in each namespace that a binding names |
//! | `pulsar.version`, `rocketmq.version` | Each broker's version. Without `listen.rocketmq-name-server`, a RocketMQ broker must support filter servers |
//! | `pulsar.settings` | Each broker's settings for acknowledgements, quarantines, authentication and message size; an untested version |
//! | `rocketmq.name-server` | Each one answers, and lists all brokers |
//! | `rocketmq.address` | Each broker is reachable at the address that it has registered |
//! | `rocketmq.rights` | ACL admits the gateway for `FILTERSRV_CONSUMER`, and for each topic and group that a binding names |
//! | `rocketmq.settings` | `messageDelayLevel`, `enablePropertyFilter`, `brokerPermission` and `maxMessageSize`; those groups exist or can be created, and may consume |
//! | `issuer` | Each issuer of tokens publishes its keys |
//! | `production` | Open listeners, tokens in clear text, wide address lists, anonymous superusers or uploads, listing rules that depend on the instance, and a state that may be empty or out of date |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_filter::Binding;
use weir_inspect::Findings;
use weir_inspect::Level::{Error, NotChecked, Warning};
use weir_pulsar_gateway::Assumptions;
use weir_rocketmq::gateway::Check;
use weir_state::{Overview, describe_failures};
use weir_types::ClassName;

use super::security::Security;
use super::validate_classes::TemporaryHost;
use super::{gateway, pulsar_gateway, shared_state};
use crate::config::Config;

/// The name of the check of the configuration itself.
pub const CONFIGURATION: &str = "configuration";
const STATE: &str = "state";
const CLASSES: &str = "classes";
const ISSUER: &str = "issuer";
const PRODUCTION: &str = "production";

/// Runs all checks on a valid configuration. `host` has the classes that would load without the shared state, if known.
///
/// # Errors
/// Fails if a file that it names cannot be used.
pub async fn run(config: &Config, host: Option<TemporaryHost>) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    if !config.needs_state() {
        let remedy = "pass the gateway's file with --config, or set gateway.pulsar-service-url or gateway.rocketmq-name-servers";
        findings.add(Error, CONFIGURATION, "this is not a gateway's configuration", remedy);
        return Ok(findings);
    }
    findings.ok(CONFIGURATION, "the configuration is valid");
    let security = Security::open(config).map_err(|mut errors| errors.remove(0))?;
    let copy = config.clone();
    let (of_state, state) = tokio::task::spawn_blocking(move || check_state(&copy)).await?;
    findings.append(of_state);
    let mut bindings = config.bindings().map_err(anyhow::Error::msg)?;
    let in_file = BTreeSet::from_iter(bindings.iter().map(Binding::id));
    bindings.extend(
        state
            .iter()
            .flat_map(|state| &state.bindings)
            .filter(|binding| !in_file.contains(&binding.id()))
            .cloned(),
    );
    let mut table = None;
    if let Some((state, host)) = state.zip(host) {
        table = Some(Arc::clone(host.committer.bindings()));
        let (config, bindings) = (config.clone(), bindings.clone());
        let check = move || check_classes(&config, &state, &host, &bindings);
        findings.append(tokio::task::spawn_blocking(check).await?);
    } else {
        let message = "the classes in use need the shared state and all plugin files";
        findings.add(
            NotChecked,
            CLASSES,
            message,
            "correct any errors, and see what `weir config check` cannot load",
        );
    }
    let max_message_size = config.limits.max_message_size.bytes();
    if config.is_pulsar_gateway() {
        let brokers_verify_tokens = config.gateway.pulsar_verifies_tokens && !config.authenticates();
        let assumptions = Assumptions { bindings: &bindings, brokers_verify_tokens, max_message_size };
        let survey = pulsar_gateway::survey(config, &security)?;
        findings.append(survey.check(&assumptions).await);
        if let Some(table) = table {
            findings.append(survey.check_copies(&table).await);
        }
    }
    if config.is_gateway() {
        let check = Check {
            name_servers: &config.gateway.rocketmq_name_servers,
            connector: gateway::connector(config, &security),
            limits: gateway::limits(config),
            delay_levels: &config.rocketmq.delay_levels.0,
            max_message_size,
            serves_routes: !config.listen.rocketmq_name_server.is_empty(),
            bindings: &bindings,
        };
        findings.append(check.run().await);
    }
    for (url, fetched) in security.authenticator.try_issuers().await {
        let remedy = "let this host reach it, or correct auth.oidc-issuers and auth.oidc-ca-file";
        match fetched {
            Ok(()) => findings.ok(ISSUER, format!("{url} publishes its keys")),
            Err(cause) => {
                findings.add(Error, ISSUER, format!("cannot get the keys of {url}: {cause}"), remedy);
            }
        }
    }
    check_choices(config, &bindings, &mut findings);
    Ok(findings)
}

/// Reports each class in use that an instance would lack, or that would refuse a binding's configuration. Blocks.
fn check_classes(config: &Config, state: &Overview, host: &TemporaryHost, bindings: &[Binding]) -> Findings {
    let mut findings = Findings::default();
    let mut classes = host.committer.bindings().extensions().loaded_classes();
    classes.extend(state.uploads.iter().cloned());
    check_presence(&classes, bindings, state.lister.as_ref().unwrap_or(&config.listing.class), &mut findings);
    match state.rehearse(&host.committer, &config.storage.data.join(shared_state::STATE_DIR)) {
        Ok(mut failures) => {
            // The other missing classes have just been reported.
            failures.retain(|it| classes.contains(it.error.class()));
            for failure in describe_failures(&failures) {
                let remedy = "give this instance the configuration and plugin files of one on which it works; for an \
                              intended change, start it, and run `weir filter bind` with its --url to replace the binding";
                findings.add(Error, CLASSES, format!("this instance could not use {failure}"), remedy);
            }
        }
        Err(error) => {
            let message = format!("an instance could not load the shared state: {error}");
            findings.add(Error, CLASSES, message, "correct that, and run the check again");
        }
    }
    for conflict in host.conflicts() {
        findings.add(
            Warning,
            CLASSES,
            conflict,
            "correct that binding with `weir filter bind`, or in the file that has it",
        );
    }
    if findings.count(Error) == 0 {
        findings.ok(
            CLASSES,
            "the plugin directory or the state has every class in use, and each accepts its bindings",
        );
    }
    findings
}

fn check_presence(
    classes: &BTreeSet<ClassName>,
    bindings: &[Binding],
    lister: &ClassName,
    findings: &mut Findings,
) {
    let mut uses = BTreeMap::from([(lister, "topic listing".to_owned())]);
    for binding in bindings {
        for filter in &binding.filters {
            uses.entry(&filter.class).or_insert_with(|| format!("the binding of {}", binding.scope()));
        }
    }
    uses.retain(|class, _| !classes.contains(*class));
    for (class, place) in uses {
        let remedy = "add its file to plugins.directory, or upload it with `weir extension register`";
        findings.add(
            Error,
            CLASSES,
            format!("{place} needs the class {class}, which this instance would lack"),
            remedy,
        );
    }
}

/// Also returns the shared state, unless it cannot be read. Blocks.
fn check_state(config: &Config) -> (Findings, Option<Overview>) {
    let (mut findings, address) = (Findings::default(), &config.gateway.state);
    let read = || {
        let bucket = Arc::new(shared_state::bucket(config)?.expect(shared_state::REQUIRED));
        anyhow::Ok((Overview::read(Arc::clone(&bucket))?, bucket))
    };
    let (state, bucket) = match read() {
        Ok(found) => found,
        Err(error) => {
            let remedy = "check gateway.state, and its mount or credentials; for a new installation, run `weir gateway init`";
            findings.add(Error, STATE, format!("cannot use {address}: {error:#}"), remedy);
            return (findings, None);
        }
    };
    let Overview { generation, bindings, instances, .. } = &state;
    if *generation == 0 {
        let remedy = "for a new installation, run `weir gateway init`; otherwise correct gateway.state or restore the store";
        findings.add(Error, STATE, format!("{address} is empty"), remedy);
        findings.add(
            NotChecked,
            STATE,
            "writes are not tried in an empty store",
            "run the check again after that",
        );
    } else if let Err(error) = weir_state::check_writes(&bucket) {
        let remedy = "let weir write and delete there; an S3 server must support If-None-Match, and a file system hard links";
        findings.add(Error, STATE, error.to_string(), remedy);
    } else {
        let counts = format!("bindings: {}, instances: {}", bindings.len(), instances.len());
        findings.ok(STATE, format!("{address} is at generation {generation} and can be written; {counts}"));
    }
    for instance in instances {
        if let Some(error) = &instance.last_error {
            let remedy = "see `weir gateway status` and that instance's log";
            findings.add(Warning, STATE, format!("instance {}: {error}", instance.name), remedy);
        }
    }
    (findings, Some(state))
}

/// Warns of choices that suit a trial, but not production.
fn check_choices(config: &Config, bindings: &[Binding], findings: &mut Findings) {
    for warning in config.warnings() {
        findings.add(Warning, PRODUCTION, warning.problem, warning.remedy);
    }
    let (gateway, auth) = (&config.gateway, &config.auth);
    let sends_tokens = config.authenticates() || !gateway.pulsar_token_file.as_os_str().is_empty();
    let is_plain = gateway.pulsar_service_url.starts_with("pulsar://")
        || gateway.pulsar_admin_url.starts_with("http://");
    let is_wide =
        |item: &String| item.parse::<weir_pulsar_gateway::AllowedBroker>().is_ok_and(|item| item.is_wide());
    let has_accounts = !auth.rocketmq_accounts_file.as_os_str().is_empty();
    for (applies, message, remedy) in [
        (
            gateway.state_max_outage.is_none() && bindings.iter().any(|it| it.required.is_some()),
            "an instance that is cut off from gateway.state keeps its old required bindings indefinitely",
            "set gateway.state-max-outage",
        ),
        (
            gateway.pulsar_allowed_brokers.iter().any(is_wide),
            "gateway.pulsar-allowed-brokers allows any port or any host, so clients can reach other services through the gateway",
            "list only the brokers' hosts or network, each with the Pulsar port and with the admin port",
        ),
        (
            sends_tokens && is_plain,
            "tokens travel to the Pulsar cluster in clear text",
            "use pulsar+ssl:// in gateway.pulsar-service-url, and https:// in gateway.pulsar-admin-url",
        ),
        (
            auth.superuser_roles.contains(&auth.anonymous_role),
            "clients without credentials are superusers",
            "remove auth.anonymous-role from auth.superuser-roles",
        ),
        (
            config.listen.proxy_protocol_from.iter().any(|network| network.ends_with("/0")),
            "every client can claim any address with a PROXY header",
            "list only the load balancers in listen.proxy-protocol-from",
        ),
        (
            config.is_gateway() && config.rocketmq.upload.is_allowed(false) && !has_accounts,
            "every RocketMQ client can replace any group's filter",
            "set auth.rocketmq-accounts-file, or rocketmq.upload = false",
        ),
    ] {
        if applies {
            findings.add(Warning, PRODUCTION, message, remedy);
        }
    }
}

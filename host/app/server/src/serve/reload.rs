//! Reloads of the configuration on SIGHUP: the file's bindings, its extension sections and the listing rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::anyhow;
use tokio::signal::unix::Signal;
use tracing::{error, info, warn};
use weir_auth::{Announcer, AuditLog};
use weir_commit::Committer;
use weir_filter::{Binding, Origin};
use weir_listing::Listing;
use weir_model::AuditRecord;
use weir_model::recording::Recorder as _;
use weir_registry::{Patience, retry};
use weir_state::SharedState;

use super::validate_classes::{ClassReport, Coverage};
use crate::config::{self, Config, ConfigError, Sources, extensions_dir, registry_options};

/// What a reload changes.
pub(super) struct Reloader {
    pub(super) sources: Sources,
    /// The configuration at startup.
    pub(super) started: Config,
    pub(super) committer: Arc<Committer>,
    pub(super) listing: Arc<Listing>,
    pub(super) shared_state: Option<SharedState>,
    pub(super) audit: AuditLog,
    pub(super) failing: Arc<AtomicBool>,
}

impl Reloader {
    /// Reloads after each signal. One that arrives during a reload causes another.
    pub(super) async fn run(self, mut hangup: Signal) {
        let this = Arc::new(self);
        while hangup.recv().await.is_some() {
            let reloader = Arc::clone(&this);
            let result = tokio::task::spawn_blocking(move || reloader.reload())
                .await
                .unwrap_or_else(|error| Err(error.into()));
            this.failing.store(result.is_err(), Ordering::Relaxed);
            match result {
                Ok(keys) if keys.is_empty() => info!("configuration reloaded"),
                Ok(keys) => warn!(
                    keys = keys.join(", "),
                    "configuration reloaded, except for keys that need a restart"
                ),
                Err(error) => error!(
                    error = format!("{error:#}"),
                    "the configuration was not reloaded, and nothing has changed"
                ),
            }
        }
    }

    /// Returns the keys that differ from those at startup and need a restart. Blocks.
    fn reload(&self) -> anyhow::Result<Vec<String>> {
        let (read, origins) =
            config::read(&self.sources).map_err(|error| anyhow!("{error}"))?.into_result()?;
        config::truncation::check_reload(&self.started, self.committer.bindings(), &read, &origins)?;
        let mut config = Config {
            extensions: read.extensions.clone(),
            bindings: read.bindings.clone(),
            ..self.started.clone()
        };
        config.listing.rules.clone_from(&read.listing.rules);
        let invalid = |issues: Vec<(String, String)>| {
            ConfigError::Invalid(issues.into_iter().map(|(key, reason)| origins.issue(key, reason)).collect())
        };
        let rejected = |(i, error)| invalid(vec![(format!("bindings[{i}]"), format!("is invalid: {error}"))]);
        let from_file = config.bindings().map_err(|reason| anyhow!(reason))?;
        let record = Announcer::new(&self.audit, vec![self.record()]);
        retry(Patience::Limited, || {
            let mut proposal = self.committer.propose();
            let reload = proposal.classes.reload(registry_options(&config, extensions_dir(&config))?.classes);
            reload.map_err(|(class, reason)| {
                invalid(vec![(format!("extensions.\"{class}\""), format!("is invalid: {reason}"))])
            })?;
            let report = ClassReport::validate(&config, proposal.classes.registry(), Coverage::Partial);
            if !report.invalid.is_empty() {
                return Err(invalid(report.invalid).into());
            }
            let (before, draft) = (proposal.bindings().list(), proposal.bindings());
            draft.put_all(from_file.clone()).map_err(rejected)?;
            let activated = without(draft.list(), &before);
            if let Some((binding, class)) =
                activated.iter().find_map(|it| Some((it, draft.missing_class(it)?)))
            {
                let reason = format!("needs {class}, which is not registered");
                return Err(match from_file.iter().position(|it| it == binding) {
                    Some(i) => invalid(vec![(format!("bindings[{i}]"), reason)]).into(),
                    None => {
                        anyhow!("the stored binding of {} would apply again, and {reason}", binding.scope())
                    }
                });
            }
            if !self.committer.try_reload(proposal, &record) {
                return Ok(None);
            }
            report
                .unchecked
                .iter()
                .for_each(|reason| warn!(reason, "a part of the configuration could not be checked"));
            for binding in activated.iter().filter(|it| it.origin == Origin::Rest) {
                warn!(
                    binding = binding.scope(),
                    "the file no longer overrides a stored binding, which applies again"
                );
            }
            for binding in self.committer.bindings().hidden().iter().filter(|it| before.contains(it)) {
                warn!(
                    binding = binding.scope(),
                    "a stored binding is inactive while the configuration file overrides it"
                );
            }
            report.warnings.iter().for_each(|warning| warn!("{warning}"));
            config.rule_warnings().iter().for_each(|warning| warn!("{warning}"));
            // The others must know of the new rules before a client acts on a listing.
            if let Some(state) = &self.shared_state {
                state.set_listing_rules(&serde_json::json!(config.listing.rules));
            }
            self.listing.set_rules(config.listing.rules.clone());
            record.finish(true);
            differing_keys(&config, &read).map(Some)
        })
    }

    fn record(&self) -> AuditRecord {
        AuditRecord {
            action: "config.reload".to_owned(),
            source: "SIGHUP".to_owned(),
            target: self.sources.file.as_ref().map(|file| file.display().to_string()).unwrap_or_default(),
            ..AuditRecord::default()
        }
    }
}

fn without(mut bindings: Vec<Binding>, others: &[Binding]) -> Vec<Binding> {
    let others = BTreeMap::from_iter(others.iter().map(|other| (other.id(), other)));
    bindings.retain(|binding| others.get(&binding.id()) != Some(&binding));
    bindings
}

fn differing_keys(running: &Config, read: &Config) -> anyhow::Result<Vec<String>> {
    let (running, read) = (toml::Table::try_from(running)?, toml::Table::try_from(read)?);
    let names = |one: &toml::Table, two: &toml::Table| {
        let differing = one.keys().chain(two.keys()).filter(|key| one.get(*key) != two.get(*key));
        std::collections::BTreeSet::from_iter(differing.cloned())
    };
    let keys = names(&running, &read).into_iter().flat_map(|section| {
        match [&running, &read].map(|all| all.get(&section).and_then(toml::Value::as_table)) {
            [Some(one), Some(two)] => {
                names(one, two).into_iter().map(|key| format!("{section}.{key}")).collect()
            }
            _ => vec![section],
        }
    });
    Ok(keys.collect())
}

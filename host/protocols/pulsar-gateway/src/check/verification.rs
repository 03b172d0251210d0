//! Verification of a new instance's configuration, so that a rolling update stops at one that can serve no consumer.
//!
//! It passes once, and an outage does not undo that. A wrong URL looks like an outage, so the records say which URLs
//! have answered before. What the gateway has no right to find out does not count against it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info, warn};
use weir_filter::consumer_filter::Allowed;

use super::survey::{Setback, Survey, namespaces_of};
use crate::Gateway;
use crate::cluster::probe;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Time for which a new instance waits for an admin API that it can do without.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(3);

const CONCURRENT_LOOKUPS: usize = 4;

/// Without the list of brokers, this many topics are looked up, so that they fall on several brokers.
const SAMPLE_TOPICS: usize = 16;

impl Gateway {
    /// Makes this instance unready, and returns the task that verifies its configuration until it passes.
    pub fn verify(self: Arc<Self>, survey: Survey) -> BoxFuture<'static, ()> {
        *self.unverified.lock() = Some("weir is starting: verifying the gateway's configuration".to_owned());
        Box::pin(async move {
            self.shared_state.loaded().await;
            let answered = loop {
                match self.attempt(&survey).await {
                    Ok(answered) => break answered,
                    Err(reason) => {
                        if self.unverified.lock().replace(reason.clone()).as_ref() != Some(&reason) {
                            error!(reason, "not ready; `weir gateway check` has the details");
                        }
                    }
                }
                sleep(RETRY_INTERVAL).await;
            };
            // The first try precedes readiness, so that the next instance of a rolling update finds the record.
            let mut is_recorded = self.record_answers(&answered).await;
            *self.unverified.lock() = None;
            info!("verified the gateway's configuration");
            while !is_recorded {
                sleep(RETRY_INTERVAL).await;
                is_recorded = self.record_answers(&answered).await;
            }
        })
    }

    async fn record_answers(&self, urls: &[String]) -> bool {
        for url in urls {
            if let Err(error) = self.records.stores.set_answered(url).await {
                debug!(url, %error, "cannot record that a URL has answered");
                return false;
            }
        }
        true
    }

    /// Returns the URLs that have answered, or why no consumer can be served.
    async fn attempt(&self, survey: &Survey) -> Result<Vec<String>, String> {
        if let Some(reason) = probe::error(&self.cluster).await {
            return Err(reason);
        }
        let admin_url = self.verify_admin_api(survey).await?;
        self.verify_routes(survey, admin_url.is_some()).await?;
        let mut answered = self.verify_issuers().await?;
        answered.extend(admin_url);
        Ok(answered)
    }

    /// Returns the admin URL if it has answered. Durable consumers wait for it, unless stored filters are off.
    async fn verify_admin_api(&self, survey: &Survey) -> Result<Option<String>, String> {
        let Some(url) = survey.admin_url() else { return Ok(None) };
        // A request without credentials is refused under any path, which proves nothing for an instance that has some.
        let identity = &self.cluster.identity;
        let has_credentials = identity.token_file.is_some() || identity.has_certificate;
        let url = if has_credentials { url } else { format!("{url} without credentials") };
        let is_needed = self.consumer_filters.allowed() != Allowed::Off;
        let must_answer = is_needed && !self.records.stores.has_answered(&url).await;
        let answer = match must_answer {
            true => Ok(survey.admin_api().await),
            false => timeout(OUTAGE_TIMEOUT, survey.admin_api()).await,
        };
        let reason = match answer {
            // Pulsar refuses this request to no role, so something else has answered.
            Ok(Err(Setback::Refused(error))) if has_credentials && must_answer => {
                return Err(format!(
                    "gateway.pulsar-admin-url refuses the gateway, which could read stored filters only with the consumers' tokens: {}",
                    error.text
                ));
            }
            Ok(Err(Setback::Refused(error))) if has_credentials => error.text,
            Ok(Ok(()) | Err(Setback::Refused(_))) => return Ok(Some(url)),
            Ok(Err(Setback::Mistake(fault))) if is_needed => return Err(fault.to_string()),
            Ok(Err(Setback::Unanswered(fault))) if must_answer => {
                return Err(format!(
                    "{fault}; if the URL is right, wait until it answers for the first time"
                ));
            }
            Ok(Err(Setback::Mistake(fault) | Setback::Unanswered(fault))) => fault.cause,
            Err(_elapsed) => format!("no answer within {OUTAGE_TIMEOUT:?}"),
        };
        warn!(url, reason, "starting without the cluster's admin API");
        Ok(None)
    }

    /// Fails if lookups lead only to brokers to which no client can be relayed.
    async fn verify_routes(&self, survey: &Survey, has_admin_api: bool) -> Result<(), String> {
        match survey.sign_in().await {
            Ok(_) => {}
            Err(Setback::Refused(_)) => return Ok(()),
            Err(setback) => return Err(setback.to_string()),
        }
        let ids = if has_admin_api { survey.broker_ids().await.unwrap_or_default() } else { [].into() };
        let mut lookups: Vec<Lookup<'_>> = Vec::new();
        for id in &ids {
            lookups.push(Box::pin(survey.route_to_broker(id)));
        }
        if has_route(lookups).await? {
            return Ok(());
        }
        let mut namespaces = Vec::from_iter(namespaces_of(&self.bindings.list()));
        namespaces.push("public/default".to_owned());
        let mut lookups: Vec<Lookup<'_>> = Vec::new();
        for (number, namespace) in (0..SAMPLE_TOPICS).zip(namespaces.iter().cycle()) {
            let topic = format!("persistent://{namespace}/weir-readiness-{number}");
            lookups.push(Box::pin(async move { survey.route(&topic).await }));
        }
        has_route(lookups).await.map(drop)
    }

    /// Returns the issuers that have answered, if clients have no other way to authenticate.
    async fn verify_issuers(&self) -> Result<Vec<String>, String> {
        let authenticator = &self.logins.authenticator;
        if !authenticator.depends_on_issuers() {
            return Ok(Vec::new());
        }
        let (mut answered, mut unknown, mut is_outage) = (Vec::new(), Vec::new(), false);
        for (url, fetched) in authenticator.try_issuers().await {
            match fetched {
                Ok(()) => answered.push(url),
                Err(cause) => {
                    is_outage |= self.records.stores.has_answered(&url).await;
                    unknown.push(format!("{url}: {cause}"));
                }
            }
        }
        if answered.is_empty() && !is_outage {
            return Err(format!(
                "no client can authenticate, because no issuer has answered yet (auth.oidc-issuers, \
                 auth.kubernetes-service-account): {}",
                unknown.join("; ")
            ));
        }
        Ok(answered)
    }
}

type Lookup<'a> = BoxFuture<'a, Result<String, Setback>>;

/// Returns true at the first lookup that leads to a usable broker, and false if the cluster refuses all.
fn has_route(lookups: Vec<Lookup<'_>>) -> BoxFuture<'_, Result<bool, String>> {
    let mut results = stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS).boxed();
    Box::pin(async move {
        let mut faults = Vec::new();
        while let Some(result) = results.next().await {
            match result {
                Ok(_) => return Ok(true),
                Err(Setback::Refused(_)) => {}
                Err(setback) => faults.push(format!("no broker can serve this gateway's clients: {setback}")),
            }
        }
        // The same one each time, so that it is logged once.
        faults.into_iter().min().map_or(Ok(false), Err)
    })
}

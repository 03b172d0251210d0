//! What the preview of a change needs: the listings that clients have asked for, and a lister that is not in use yet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use weir_registry::{ConfiguredExtension, Registry};
use weir_types::{ClassName, ListRequest};

use super::{AcceptedQuery, Choice, ListError, Listing, Query};
use crate::client::Client;
use crate::config::Rule;

/// The number of different listings that are remembered, and for how long. A client with a watch lists only once.
const MAX_RECENT: usize = 100;
const RECENT_TIME: Duration = Duration::from_secs(24 * 3600);

/// A query with more text is not remembered.
const MAX_QUERY_BYTES: usize = 4096;

/// The latest client of each listing, by its request, pattern and client version.
#[derive(Default)]
pub(super) struct RecentListings(BTreeMap<(ListRequest, Option<String>, String), (Client, Instant)>);

impl RecentListings {
    /// Takes a query as the client has sent it.
    pub(super) fn add(&mut self, client: &Client, Query { request, pattern, .. }: Query) {
        let texts = request.properties.iter().flat_map(|(key, value)| [key, value]);
        if texts.chain(&pattern).chain([&client.version]).map(String::len).sum::<usize>() > MAX_QUERY_BYTES {
            return;
        }
        let request = ListRequest { role: client.role.clone(), ..request };
        self.0.insert((request, pattern, client.version.clone()), (client.clone(), Instant::now()));
        if self.0.len() > MAX_RECENT
            && let Some(oldest) = self.0.iter().min_by_key(|(_, (_, at))| *at).map(|(key, _)| key.clone())
        {
            self.0.remove(&oldest);
        }
    }
}

impl Listing {
    /// Returns the latest different listings that this instance has served.
    pub fn recent(&self) -> Vec<(Client, Query)> {
        let recent = self.inner.recent.lock();
        let fresh = recent.0.iter().filter(|(_, (_, at))| at.elapsed() < RECENT_TIME);
        Vec::from_iter(fresh.map(|((request, pattern, _), (client, _))| {
            (client.clone(), Query { request: request.clone(), pattern: pattern.clone(), hash: None })
        }))
    }

    /// Returns the current `listing.rules`.
    pub fn rules(&self) -> Arc<Vec<Rule>> {
        self.inner.rules.load_full()
    }

    /// Returns a lister, or with `None` the configured one, as it would be with the classes and tables of a draft.
    pub fn plan(&self, classes: Arc<Registry>, chosen: Option<(ClassName, Option<Value>)>) -> Arc<Choice> {
        let mut choice = Choice::new(0, chosen, self.config());
        choice.draft = Some(classes);
        Arc::new(choice)
    }

    /// Returns the version, configuration and tables of a lister.
    ///
    /// # Errors
    /// If it cannot be used.
    pub async fn resolve(&self, choice: &Arc<Choice>) -> Result<Arc<ConfiguredExtension>, ListError> {
        Ok(Arc::clone(&self.inner.lister.current(choice).await?.lister))
    }

    /// Like [`accept`](Self::accept), for a [planned](Self::plan) lister. It leaves no trace of the client.
    ///
    /// # Errors
    /// As for `accept`.
    pub fn accept_planned(
        &self,
        choice: Arc<Choice>,
        client: &Client,
        query: Query,
    ) -> Result<AcceptedQuery, ListError> {
        self.accept_with(choice, Some(client), query).map(AcceptedQuery::for_preview)
    }
}

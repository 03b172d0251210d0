//! Blocking calls to listers.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};
use weir_listing::{Config, ListError, Listing};
use weir_registry::ClassUsage;
use weir_types::{ClassName, Kind, ListRequest, Mode, NamespaceName};

use crate::error::Error;
use crate::host::Host;
use crate::topics::Topics;

/// What a lister knows about a client. A collection of properties converts into one.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Query {
    properties: BTreeMap<String, String>,
    role: Option<String>,
    namespace: Option<String>,
}

impl Query {
    /// Returns a query for all namespaces, from a client without properties or a role.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a property of the client.
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.insert(name.into(), value.into());
        self
    }

    /// Sets the client's authenticated role.
    pub fn role(self, role: impl Into<String>) -> Self {
        Self { role: Some(role.into()), ..self }
    }

    /// Lists only one namespace, such as `public/default`.
    pub fn namespace(self, namespace: impl Into<String>) -> Self {
        Self { namespace: Some(namespace.into()), ..self }
    }
}

impl<P: IntoIterator<Item = (K, V)>, K: Into<String>, V: Into<String>> From<P> for Query {
    fn from(properties: P) -> Self {
        properties.into_iter().fold(Self::new(), |query, (name, value)| query.property(name, value))
    }
}

/// A class that selects the topics that a client sees. It follows new versions and configurations, and threads may
/// share it.
#[derive(Clone)]
pub struct Lister {
    listing: Arc<Listing>,
    runtime: Handle,
    _host: Host,
}

impl Lister {
    pub(crate) fn new(host: &Host, class: ClassName) -> Result<Self, Error> {
        host.check(&class, Kind::Lister, None)?;
        let (listers, registry) = (&host.parts.listers, &host.parts.registry);
        let known = listers.by_class.lock().get(&class).cloned();
        // The registry asks for the usage under its own locks, so it must not be called under this one.
        let listing = known.unwrap_or_else(|| {
            let config = Config { class: class.clone(), ..Config::default() };
            let new = Arc::new(Listing::new(Arc::clone(registry), Arc::default(), config));
            Arc::clone(listers.by_class.lock().entry(class).or_insert(new))
        });
        Ok(Self { listing, runtime: listers.runtime()?, _host: host.clone() })
    }

    /// Returns the full names of the topics that the client may see, sorted within each namespace. The lister is called
    /// once for each namespace. Pulsar's system topics are left out.
    ///
    /// # Errors
    /// Fails if a name is invalid or the lister gives no result. The list is never partial.
    pub fn list(&self, topics: &Topics, query: impl Into<Query>) -> Result<Vec<String>, Error> {
        if let Some(error) = &topics.invalid {
            return Err(error.clone());
        }
        let Query { properties, role, namespace } = query.into();
        let namespaces = match namespace {
            Some(name) => [NamespaceName::new(&name).map_err(Error::invalid)?].into(),
            None => topics.namespaces.clone(),
        };
        let (role, mut names) = (role.map(Arc::from), Vec::new());
        for namespace in namespaces {
            let request = ListRequest {
                namespace,
                mode: Mode::All,
                properties: properties.clone(),
                role: role.clone(),
            };
            names.extend(self.call(topics, request).map_err(Error::of_listing)?);
        }
        Ok(names)
    }

    fn call(&self, topics: &Topics, request: ListRequest) -> Result<Vec<String>, ListError> {
        let (listing, index) = (Listing::clone(&self.listing), Arc::clone(&topics.index));
        let query = listing.accept(None, weir_listing::Query { request, pattern: None, hash: None })?;
        let list = async move { listing.prepare(&index, query).await?.finish().await };
        // Unlike `block_on`, a channel also works on a thread of the caller's own runtime.
        let (sender, response) = mpsc::channel();
        self.runtime.spawn(async move { sender.send(list.await) });
        Ok(response.recv().unwrap_or(Err(ListError::Aborted))?.topics.to_vec())
    }
}

impl fmt::Debug for Lister {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lister").field("class", &self.listing.config().class).finish_non_exhaustive()
    }
}

/// What the listers of one host share.
#[derive(Default)]
pub(crate) struct Listers {
    /// Kept while the host is open, because each adds a listener to the registry.
    by_class: Mutex<BTreeMap<ClassName, Arc<Listing>>>,
    /// Started for the first lister.
    runtime: Mutex<Option<Runtime>>,
}

impl Listers {
    /// Returns how a class is used, if a [`Lister`] for it exists.
    pub(crate) fn usage(&self, class: &ClassName) -> Option<ClassUsage> {
        self.by_class.lock().get(class).filter(|listing| Arc::strong_count(listing) > 1)?.usage(class)
    }

    fn runtime(&self) -> io::Result<Handle> {
        let mut slot = self.runtime.lock();
        let start = || {
            tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name("weir-lister")
                .enable_time()
                .build()
        };
        let runtime = slot.take().map_or_else(start, Ok)?;
        Ok(slot.insert(runtime).handle().clone())
    }
}

impl Drop for Listers {
    fn drop(&mut self) {
        // A plain drop would wait for hung calls, and panic inside another runtime.
        if let Some(runtime) = self.runtime.get_mut().take() {
            runtime.shutdown_background();
        }
    }
}

//! The topics from which a lister selects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use weir_listing::Index;
use weir_types::{NamespaceName, TopicName};

use crate::error::Error;

/// An index of topics and their properties. Keep it between listings.
///
/// Names are Pulsar's, so `orders` is short for `persistent://public/default/orders`. If the index is collected from
/// an iterator that has an invalid name, every listing reports that name.
#[derive(Default)]
pub struct Topics {
    pub(crate) index: Arc<Index>,
    pub(crate) namespaces: BTreeSet<NamespaceName>,
    pub(crate) invalid: Option<Error>,
}

impl Topics {
    /// Returns an empty index.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a topic, or replaces its properties.
    ///
    /// # Errors
    /// Fails if the name is invalid or is that of a partition.
    pub fn insert(
        &mut self,
        name: &str,
        properties: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Result<(), Error> {
        let topic = TopicName::new(name).map_err(Error::invalid)?;
        if topic.partition().is_some() {
            return Err(Error::invalid(format!("{topic} is a partition; add its topic, {}", topic.base())));
        }
        let properties: BTreeMap<String, String> =
            properties.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        self.index.put(&topic, None, properties);
        self.namespaces.insert(topic.namespace());
        Ok(())
    }

    /// Removes a topic, and returns whether it was there.
    pub fn remove(&mut self, name: &str) -> bool {
        TopicName::new(name).is_ok_and(|topic| self.index.remove(&topic))
    }
}

impl<N, P, K, V> FromIterator<(N, P)> for Topics
where
    N: AsRef<str>,
    P: IntoIterator<Item = (K, V)>,
    K: Into<String>,
    V: Into<String>,
{
    fn from_iter<I: IntoIterator<Item = (N, P)>>(topics: I) -> Self {
        let mut all = Self::new();
        all.invalid =
            topics.into_iter().try_for_each(|(name, properties)| all.insert(name.as_ref(), properties)).err();
        all
    }
}

impl fmt::Debug for Topics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topics").field("namespaces", &self.namespaces).finish_non_exhaustive()
    }
}

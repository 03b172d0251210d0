//! What the registry knows about classes that RocketMQ groups upload as source.

use bytes::Bytes;
use weir_types::{ClassName, Key};

use crate::records::Registration;
use crate::{MAX_GROUPS, Registry};

impl Registry {
    /// Returns whether every artifact must be signed.
    pub fn requires_signatures(&self) -> bool {
        self.state.loader.as_ref().is_some_and(|loader| loader.options.verifier.is_some())
    }

    /// Returns the active or a previous artifact of a key, if it was built from the source with this digest. Blocks.
    pub fn built_from(&self, key: &Key, source_digest: &str) -> Option<Bytes> {
        let entry = self.state.classes.get(key)?;
        let Registration { active, previous, .. } = &entry.registration;
        let record = previous
            .iter()
            .chain([active])
            .find(|record| record.source_digest.as_deref() == Some(source_digest))?;
        self.state.loader.as_ref()?.store.artifact(&record.checksums.sha256).ok().map(Bytes::from)
    }

    /// Records why the source of a key has not been built: as the last error of its active version if it has one, and
    /// otherwise for [`unbuilt`](Self::unbuilt).
    pub fn record_unbuilt(&self, key: &Key, reason: String) {
        if self.state.classes.get(key).is_some() {
            return self.state.lock().record_error(key, reason.into(), None);
        }
        let mut unbuilt = self.state.unbuilt.lock();
        if unbuilt.len() >= MAX_GROUPS {
            // Consumers send their source again.
            unbuilt.clear();
        }
        unbuilt.insert(key.clone(), reason);
    }

    /// Forgets what [`record_unbuilt`](Self::record_unbuilt) has recorded for a key without a version.
    pub fn forget_unbuilt(&self, key: &Key) {
        self.state.unbuilt.lock().remove(key);
    }

    /// Returns a group, as `topic@group`, whose source of a class has not been built, and the reason. `group` selects one.
    pub fn unbuilt(&self, class: &ClassName, group: Option<&str>) -> Option<(String, String)> {
        let unbuilt = self.state.unbuilt.lock();
        let found = unbuilt.iter().filter(|(key, _)| key.class == *class);
        let found = found.filter_map(|(key, reason)| Some((key.scope.group()?, reason)));
        let (name, reason) = found.filter(|(name, _)| group.is_none_or(|group| group == *name)).min()?;
        Some((name.to_owned(), reason.clone()))
    }
}

//! Schemas of messages, as filters read them. An entry carries only its schema's version, if that.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_schema::Schema;
use weir_schema::decode::{Format, FormatSpec, PayloadSettings};
use weir_types::{Field, Messages, TopicName};

use crate::decoder::DecodedRows;

/// Finds what the messages of a topic are decoded with. The methods may block, and return the reason if their answer
/// is unknown. Delivery then pauses.
pub trait SchemaSource: Send + Sync {
    /// Returns a version, or `None` if the topic has no such version.
    fn get(&self, topic: &TopicName, version: u64) -> Result<Option<Arc<Schema>>, String>;

    /// Returns the format of a message without a version, which has the latest schema and the operator's settings.
    fn latest(&self, topic: &TopicName) -> Result<FormatSpec, String>;

    /// Returns the stored versions, oldest first, and at most the last [`MAX_SCHEMA_VERSIONS`].
    fn versions(&self, topic: &TopicName) -> Result<Vec<(u64, Arc<Schema>)>, String>;

    /// Like [`versions`](Self::versions), for the source of a copy. Returns `None` if they may not be read.
    fn versions_of_source(&self, source: &TopicName) -> Result<SourceVersions, String> {
        self.versions(source).map(Some)
    }

    /// Returns the publish time before which a message's version may have had another definition.
    fn replaced_at(&self, _topic: &TopicName) -> u64 {
        0
    }
}

/// See [`SchemaSource::versions_of_source`].
pub type SourceVersions = Option<Vec<(u64, Arc<Schema>)>>;

/// Maximum number of a topic's schema versions that are compared. With more, they count as having moved their fields.
pub const MAX_SCHEMA_VERSIONS: u64 = 1000;

/// The schemas of some entries of one topic. A view borrows from them.
#[derive(Default)]
pub struct Schemas {
    /// By version.
    pub versions: BTreeMap<u64, Option<Arc<Schema>>>,
    /// The topic's latest schema, if payloads are decoded.
    pub latest: Option<Arc<Schema>>,
    /// See [`FormatSpec::has_moved_fields`].
    pub has_moved_fields: bool,
    /// The operator's settings, likewise.
    pub settings: Option<Arc<PayloadSettings>>,
    /// The versions of the sources of copies, as far as they have been fetched ahead.
    pub sources: BTreeMap<TopicName, SourceVersions>,
    /// Receives the sources that have been asked for.
    pub wanted_sources: Arc<Mutex<BTreeSet<TopicName>>>,
    /// The decoders, by the version that an entry names.
    formats: BTreeMap<Option<u64>, Arc<Format>>,
    /// See [`SchemaSource::replaced_at`]. Earlier messages get no schema.
    replaced_at: u64,
}

impl Schemas {
    /// Looks up what a batch with these `fields` needs for entries with these `versions`.
    pub(crate) fn load(
        source: &dyn SchemaSource,
        topic: &TopicName,
        fields: &[Field],
        versions: impl Iterator<Item = Option<u64>>,
    ) -> Result<Self, String> {
        let mut schemas = Self::default();
        if !fields.iter().any(Field::is_schema_field) {
            return Ok(schemas);
        }
        let versions = BTreeSet::from_iter(versions);
        for &version in versions.iter().flatten() {
            schemas.versions.insert(version, source.get(topic, version)?);
        }
        if fields.contains(&Field::Encoding) {
            FormatSpec {
                latest: schemas.latest,
                has_moved_fields: schemas.has_moved_fields,
                settings: schemas.settings,
                ..
            } = source.latest(topic)?;
            schemas.formats = versions.into_iter().map(|it| (it, Format::cached(schemas.spec(it)))).collect();
        }
        schemas.replaced_at = source.replaced_at(topic);
        Ok(schemas)
    }

    fn spec(&self, version: Option<u64>) -> FormatSpec {
        let writer = version.map(|version| self.versions[&version].clone());
        // The latest schema cannot stand in for one that has been deleted.
        let latest = self.latest.clone().filter(|_| writer != Some(None));
        FormatSpec {
            writer: writer.flatten(),
            latest,
            has_moved_fields: self.has_moved_fields,
            settings: self.settings.clone(),
        }
    }

    /// Returns whether no message is older than the definition that its version now has.
    pub(crate) fn covers(&self, messages: &dyn DecodedRows) -> bool {
        self.replaced_at == 0 || messages.publish_time() >= self.replaced_at
    }

    /// Fills in the schema of `entry`, whose rows are the last of the view and start at `first`.
    pub(crate) fn fill<'a>(&'a self, entry: &dyn DecodedRows, first: usize, messages: &mut Messages<'a>) {
        if self.versions.is_empty() && self.formats.is_empty() {
            return;
        }
        if !self.covers(entry) {
            return;
        }
        let version = entry.schema_version();
        let format = self.formats.get(&version).map(|format| &**format);
        messages.encodings_mut(first).iter_mut().for_each(|encoding| encoding.format = format);
        let Some(schema) = version.and_then(|version| self.versions.get(&version)?.as_deref()) else {
            return;
        };
        messages.fill_text(&Field::SchemaType, first, schema.kind.name());
        messages.fill_bytes(&Field::SchemaDefinition, first, repeat(Some(&*schema.data)));
        messages.fill_numbers(&Field::SchemaVersion, first, repeat(version.map(u64::cast_signed)));
    }
}

impl SchemaSource for Schemas {
    fn get(&self, _: &TopicName, version: u64) -> Result<Option<Arc<Schema>>, String> {
        Ok(self.versions.get(&version).cloned().flatten())
    }

    fn latest(&self, _: &TopicName) -> Result<FormatSpec, String> {
        Ok(self.spec(None))
    }

    fn versions(&self, _: &TopicName) -> Result<Vec<(u64, Arc<Schema>)>, String> {
        Ok(self.versions.iter().filter_map(|(version, schema)| Some((*version, schema.clone()?))).collect())
    }

    fn versions_of_source(&self, source: &TopicName) -> Result<SourceVersions, String> {
        self.wanted_sources.lock().insert(source.clone());
        self.sources
            .get(source)
            .cloned()
            .ok_or_else(|| "those of a copy's source are being fetched".to_owned())
    }
}

//! The transform trait, and what a transform changes in a message.

use bytes::Bytes;
use weir_schema::decode::Format;

use crate::Finding;
use crate::message::SOURCE_PROPERTY;
use crate::{CallFailure, MessageFilter, Messages, RuleMatches, TopicSchemas, Verdict};

/// Changes the payloads and properties of messages. An instance belongs to one worker.
///
/// Implemented by native libraries, components and `weir.Redact`.
pub trait MessageTransform: Send {
    /// Returns one result for each of `rows`, in order. `None` is a message that failed, for a reason that has been
    /// logged.
    ///
    /// # Errors
    /// Fails if the whole call failed. The instance must then be discarded.
    fn transform(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> Result<Vec<Option<Rewrite>>, CallFailure>;

    /// See [`MessageFilter::take_matches`].
    fn take_matches(&mut self) -> Option<RuleMatches> {
        None
    }

    /// See [`MessageFilter::check_schemas`].
    fn check_schemas(&self, _topics: &[TopicSchemas]) -> Result<(), String> {
        Ok(())
    }

    /// See [`MessageFilter::warnings`].
    fn warnings(&self, _format: &Format) -> Vec<Finding> {
        Vec::new()
    }
}

/// The changes to one message. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrite {
    /// The new payload.
    pub payload: Option<Bytes>,
    /// Whether the message loses all its own properties, except its claims.
    pub clears_properties: bool,
    /// Properties to set, or with `None` to remove. The last one with a name counts.
    pub properties: Vec<(String, Option<String>)>,
    /// The allowed paths that are hidden nevertheless, because the message has a record or a list there.
    /// Each is listed once for each name of its top-level field, which comes first and is in lower case.
    pub hidden_paths: Vec<(String, String)>,
}

impl Rewrite {
    /// Adds the changes of a later transform.
    pub fn then(&mut self, mut later: Self) {
        if later.clears_properties {
            (self.clears_properties, self.properties) = (true, Vec::new());
        }
        self.properties.append(&mut later.properties);
        self.hidden_paths.append(&mut later.hidden_paths);
        self.payload = later.payload.or(self.payload.take());
    }

    /// Returns whether a property is set or removed.
    pub fn changes_properties(&self) -> bool {
        self.clears_properties || !self.properties.is_empty()
    }

    /// Returns whether a property is removed unless it is set. Without its claims, a further copy would escape their bindings.
    pub(crate) fn clears(&self, name: &[u8]) -> bool {
        self.clears_properties && name != SOURCE_PROPERTY.as_bytes()
    }

    /// Returns the value of a property afterwards, given the one before.
    pub fn property<'a>(&'a self, name: &str, before: Option<&'a str>) -> Option<&'a str> {
        let changed = self.properties.iter().rfind(|(other, _)| other == name);
        changed.map_or(before.filter(|_| !self.clears(name.as_bytes())), |(_, value)| value.as_deref())
    }

    /// Returns all properties afterwards, given those before.
    pub fn all_properties<'a>(
        &'a self,
        before: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Vec<(&'a str, &'a str)> {
        self.all_properties_lazily(
            before.into_iter().map(|property| (property.0.as_bytes(), move || property)),
        )
    }

    /// Like [`all_properties`](Self::all_properties), but takes each name with a function that reads the property. It is
    /// called only for those that stay.
    pub fn all_properties_lazily<'a, 'n>(
        &'a self,
        before: impl Iterator<Item = (&'n [u8], impl FnOnce() -> (&'a str, &'a str))>,
    ) -> Vec<(&'a str, &'a str)> {
        let changed: hashbrown::HashMap<_, _> =
            self.properties.iter().map(|it| (it.0.as_bytes(), it)).collect();
        let kept = before.filter(|(name, _)| !self.clears(name) && !changed.contains_key(*name));
        let mut all = Vec::from_iter(kept.map(|(_, read)| read()));
        let kept = all.len();
        all.extend(
            changed.into_values().filter_map(|(name, value)| Some((name.as_str(), value.as_deref()?))),
        );
        all[kept..].sort_unstable();
        all
    }

    /// Returns the memory that the changes take.
    pub fn size(&self) -> usize {
        let property = |(name, value): &(String, Option<String>)| {
            size_of::<(String, String)>() + name.len() + value.as_ref().map_or(0, String::len)
        };
        self.payload.as_ref().map_or(0, Bytes::len) + self.properties.iter().map(property).sum::<usize>()
    }
}

/// A transform as a step of a chain. It accepts each message that it can transform.
pub struct Transforming {
    transform: Box<dyn MessageTransform>,
    rewrites: Vec<Rewrite>,
}

impl Transforming {
    /// Wraps an instance.
    pub fn new(transform: Box<dyn MessageTransform>) -> Self {
        Self { transform, rewrites: Vec::new() }
    }
}

impl MessageFilter for Transforming {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let results = self.transform.transform(messages, rows)?;
        verdicts
            .extend(results.iter().map(|it| if it.is_some() { Verdict::Accept } else { Verdict::Failed }));
        self.rewrites.extend(results.into_iter().flatten());
        Ok(())
    }

    fn take_rewrites(&mut self) -> Option<Vec<Rewrite>> {
        Some(std::mem::take(&mut self.rewrites))
    }

    fn take_matches(&mut self) -> Option<RuleMatches> {
        self.transform.take_matches()
    }

    fn check_schemas(&self, topics: &[TopicSchemas]) -> Result<(), String> {
        self.transform.check_schemas(topics)
    }

    fn warnings(&self, format: &Format) -> Vec<Finding> {
        self.transform.warnings(format)
    }
}

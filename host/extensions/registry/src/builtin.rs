//! Built-in extensions: closures behind the same trait as loaded artifacts, so callers need no special case
//! for them.

use std::any::Any;
use std::sync::Arc;

use serde_json::{Value, json};
use weir_runtime::{ConfigureError, Description, LoadedArtifact};
use weir_types::{
    CallFailure, CallFailureKind, ClassName, Field, Kind, MessageFilter, MessageTransform, TopicLister,
};

use crate::configured::ConfiguredExtension;
use crate::version::Version;

type NewFilter = dyn Fn(&Value) -> Result<Box<dyn MessageFilter>, CallFailure> + Send + Sync;
type NewTransform = dyn Fn(&Value) -> Result<Box<dyn MessageTransform>, CallFailure> + Send + Sync;
type NewLister = dyn Fn(&Value) -> Result<Box<dyn TopicLister>, CallFailure> + Send + Sync;
type FieldsFn = dyn Fn(&Value) -> Result<Vec<Field>, CallFailure> + Send + Sync;
type AnalyseFn = dyn Fn(&Value) -> Option<Arc<dyn Any + Send + Sync>> + Send + Sync;

/// A built-in extension for the [`Registry`](crate::Registry).
pub struct Builtin {
    pub(crate) description: Description,
    reads: Box<FieldsFn>,
    analyse: Option<Box<AnalyseFn>>,
    factory: Factory,
}

enum Factory {
    Filter(Box<NewFilter>),
    Transform(Box<NewTransform>),
    Lister(Box<NewLister>),
}

impl Builtin {
    fn new(class: ClassName, kind: Kind, factory: Factory) -> Self {
        Self {
            description: describe(class, kind),
            reads: Box::new(|_| Ok(Vec::new())),
            analyse: None,
            factory,
        }
    }

    /// Creates a filter that reads `fields`. `new` creates an instance from a configuration.
    pub fn filter(
        class: ClassName,
        fields: Vec<Field>,
        new: impl Fn(&Value) -> Result<Box<dyn MessageFilter>, CallFailure> + Send + Sync + 'static,
    ) -> Self {
        Self::new(class, Kind::Filter, Factory::Filter(Box::new(new))).with_reads(move |_| Ok(fields.clone()))
    }

    /// Creates a lister. `new` creates an instance from a configuration.
    pub fn lister(
        class: ClassName,
        new: impl Fn(&Value) -> Result<Box<dyn TopicLister>, CallFailure> + Send + Sync + 'static,
    ) -> Self {
        Self::new(class, Kind::Lister, Factory::Lister(Box::new(new)))
    }

    /// Creates a transform, whose fields are set [with](Self::with_reads) its configuration.
    pub fn transform(
        class: ClassName,
        new: impl Fn(&Value) -> Result<Box<dyn MessageTransform>, CallFailure> + Send + Sync + 'static,
    ) -> Self {
        Self::new(class, Kind::Transform, Factory::Transform(Box::new(new)))
    }

    /// Sets the JSON Schema of the configuration. By default any object is accepted.
    #[must_use]
    pub fn with_schema(mut self, schema: Value) -> Self {
        self.description.schema = schema;
        self
    }

    /// Sets the version. The default is weir's version.
    #[must_use]
    pub fn with_version(mut self, version: &str) -> Self {
        version.clone_into(&mut self.description.version);
        self
    }

    /// Sets a function that derives the fields to read from the configuration. An error rejects the
    /// configuration.
    #[must_use]
    pub fn with_reads(
        mut self,
        reads: impl Fn(&Value) -> Result<Vec<Field>, CallFailure> + Send + Sync + 'static,
    ) -> Self {
        self.reads = Box::new(reads);
        self
    }

    /// Sets the function that makes the [analysis](ConfiguredExtension::analysis) of a configuration.
    #[must_use]
    pub fn with_analysis<T: Any + Send + Sync>(mut self, analyse: fn(&Value) -> Option<T>) -> Self {
        self.analyse = Some(Box::new(move |config| Some(Arc::new(analyse(config)?))));
        self
    }
}

impl ConfiguredExtension {
    /// Returns the name and the counters of a step that the host performs itself. No registry has it, and it has no instances.
    pub fn of_host(class: ClassName) -> Arc<Self> {
        let step =
            Builtin::filter(class, Vec::new(), |_| Err(error("the host performs this step".to_owned())));
        let version = Version::new(Arc::new(step), "", None).expect("it has a kind and the default schema");
        version.configured_or_empty(None).expect("it takes any configuration")
    }
}

impl LoadedArtifact for Builtin {
    fn description(&self) -> &Description {
        &self.description
    }

    fn configure(&self, config: &str) -> Result<Vec<Field>, ConfigureError> {
        Ok((self.reads)(&parse(config)?)?)
    }

    fn analyse(&self, config: &str) -> Option<Arc<dyn Any + Send + Sync>> {
        self.analyse.as_ref()?(&parse(config).ok()?)
    }

    fn filter(&self, config: &str, _: &Arc<[Field]>) -> Result<Box<dyn MessageFilter>, CallFailure> {
        match &self.factory {
            Factory::Filter(new) => new(&parse(config)?),
            _ => Err(error(format!("{} is not a filter", self.description.class))),
        }
    }

    fn transform(&self, config: &str, _: &Arc<[Field]>) -> Result<Box<dyn MessageTransform>, CallFailure> {
        match &self.factory {
            Factory::Transform(new) => new(&parse(config)?),
            _ => Err(error(format!("{} is not a transform", self.description.class))),
        }
    }

    fn lister(&self, config: &str) -> Result<Box<dyn TopicLister>, CallFailure> {
        match &self.factory {
            Factory::Lister(new) => new(&parse(config)?),
            _ => Err(error(format!("{} is not a lister", self.description.class))),
        }
    }
}

fn describe(class: ClassName, kind: Kind) -> Description {
    Description {
        class,
        kinds: vec![kind],
        version: env!("CARGO_PKG_VERSION").to_owned(),
        contract: "1.0".to_owned(),
        schema: json!({ "type": "object" }),
    }
}

fn parse(config: &str) -> Result<Value, CallFailure> {
    serde_json::from_str(config)
        .map_err(|cause| error(format!("the configuration is not valid JSON: {cause}")))
}

fn error(reason: String) -> CallFailure {
    CallFailure::new(CallFailureKind::Error, reason)
}

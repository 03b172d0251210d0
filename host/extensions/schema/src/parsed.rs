//! Lazily parsed schema definitions.

use std::borrow::Cow;
use std::cell::OnceCell;

use serde_json::Value;

use crate::avro::AvroSchema;
use crate::{Schema, SchemaError, key_value};

/// A schema whose definition is parsed on first use, and only once for any number of comparisons.
pub(crate) struct ParsedSchema<'a> {
    pub(crate) schema: Cow<'a, Schema>,
    avro: OnceCell<Result<AvroSchema, SchemaError>>,
    json: OnceCell<Option<Value>>,
    parts: OnceCell<Result<Box<KeyValueParts>, SchemaError>>,
}

/// The key schema and the value schema.
type KeyValueParts = (ParsedSchema<'static>, ParsedSchema<'static>);

impl<'a> ParsedSchema<'a> {
    pub(crate) fn new(schema: Cow<'a, Schema>) -> Self {
        Self { schema, avro: OnceCell::new(), json: OnceCell::new(), parts: OnceCell::new() }
    }

    /// Returns the definition parsed as an Avro schema.
    pub(crate) fn avro(&self) -> Result<&AvroSchema, SchemaError> {
        let parse = || {
            let invalid = |reason| SchemaError::Invalid { kind: self.schema.kind, reason };
            AvroSchema::parse(&self.schema.data).map_err(invalid)
        };
        self.avro.get_or_init(parse).as_ref().map_err(Clone::clone)
    }

    /// Returns a member of the definition, if the definition is a JSON object.
    pub(crate) fn member(&self, name: &str) -> Option<&Value> {
        let parse = || serde_json::from_slice(&self.schema.data).ok();
        self.json.get_or_init(parse).as_ref()?.get(name)
    }

    /// Returns the key schema and the value schema of a key/value schema.
    pub(crate) fn parts(&self) -> Result<&KeyValueParts, SchemaError> {
        let split = || {
            let (key, value) = key_value::split(&self.schema)?;
            Ok(Box::new((ParsedSchema::new(Cow::Owned(key)), ParsedSchema::new(Cow::Owned(value)))))
        };
        self.parts.get_or_init(split).as_deref().map_err(Clone::clone)
    }
}

impl<'a> From<&'a Schema> for ParsedSchema<'a> {
    fn from(schema: &'a Schema) -> Self {
        Self::new(Cow::Borrowed(schema))
    }
}

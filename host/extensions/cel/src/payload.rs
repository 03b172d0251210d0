//! Payload decoding. Only the fields that an expression selects become values; the others are skipped.

mod visitor;

use std::cell::RefCell;

use cel::common::value::Val;
use serde::de::DeserializeSeed;
use weir_schema::AvroDecoder;

use crate::functions::field;

/// Maximum number of parsed Avro schemas on a thread, and the total size of their definitions.
const MAX_CACHED_SCHEMAS: usize = 256;
const MAX_CACHED_BYTES: usize = 2 << 20;

thread_local! {
    /// Most recently used first. All filter instances of a thread share it, so that it does not grow with them.
    static SCHEMAS: RefCell<Vec<CachedSchema>> = const { RefCell::new(Vec::new()) };
}

struct CachedSchema {
    definition: Vec<u8>,
    decoder: Result<AvroDecoder, String>,
}

/// The parts of a value that an expression uses.
#[derive(Debug)]
pub(crate) enum Selection {
    Whole,
    /// Sorted by name. Without fields, it only matters whether the value is present or null.
    Fields(Vec<(String, Selection)>),
}

/// The selected parts of a value.
pub(crate) enum Decoded<'a> {
    Missing,
    /// A value that is selected as a whole, or a null.
    Whole(Box<dyn Val + 'a>),
    /// In the order of the selection. Empty if the value is not a map.
    Fields(Vec<Decoded<'a>>),
}

/// What a payload has at a path.
pub(crate) enum Found<'a> {
    Missing,
    /// A value other than null, which was not decoded.
    Skipped,
    Value(&'a (dyn Val + 'a)),
}

impl Default for Selection {
    fn default() -> Self {
        Self::Fields(Vec::new())
    }
}

impl Selection {
    /// Selects the presence of the value at `path`, and returns the selection that covers it.
    pub(crate) fn add(&mut self, path: &[String]) -> &mut Self {
        match (self, path) {
            (Self::Fields(fields), [name, rest @ ..]) => {
                let index = position(fields, name).unwrap_or_else(|index| {
                    fields.insert(index, (name.clone(), Self::default()));
                    index
                });
                fields[index].1.add(rest)
            }
            (covering, _) => covering,
        }
    }

    /// Looks up a selected path in the result of [`decode`](Self::decode).
    pub(crate) fn find<'a>(&self, decoded: &'a Decoded<'a>, path: &'a [String]) -> Found<'a> {
        match (self, decoded, path) {
            (_, Decoded::Whole(value), _) => path
                .iter()
                .try_fold(&**value, |value, name| field(value, name))
                .map_or(Found::Missing, Found::Value),
            (_, Decoded::Fields(_), []) => Found::Skipped,
            (Self::Fields(fields), Decoded::Fields(values), [name, rest @ ..]) => {
                match position(fields, name) {
                    Ok(index) if index < values.len() => fields[index].1.find(&values[index], rest),
                    _ => Found::Missing,
                }
            }
            _ => Found::Missing,
        }
    }

    /// Decodes a payload according to its schema. An error never quotes the payload.
    pub(crate) fn decode<'a>(
        &self,
        payload: &'a [u8],
        schema_type: Option<&str>,
        definition: &[u8],
    ) -> Result<Decoded<'a>, String> {
        match schema_type {
            None | Some("JSON" | "STRING" | "BYTES" | "NONE") => self
                .decode_json(payload)
                .map_err(|error| format!("cannot decode the payload as JSON: {error}")),
            Some("AVRO") => SCHEMAS.with_borrow_mut(|schemas| {
                let decoder = cached_decoder(schemas, definition)?;
                decoder
                    .decode(payload, self)
                    .map_err(|error| format!("cannot decode the payload as Avro: {error}"))
            }),
            Some(other) => Err(format!(
                "cannot decode a payload of schema type {other}; only JSON and Avro are supported"
            )),
        }
    }

    fn decode_json<'a>(&self, payload: &'a [u8]) -> Result<Decoded<'a>, serde_json::Error> {
        // Validating once is faster than validating each name.
        let text = str::from_utf8(payload).map_err(<serde_json::Error as serde::de::Error>::custom)?;
        let mut json = serde_json::Deserializer::from_str(text.strip_prefix('\u{feff}').unwrap_or(text));
        let decoded = self.deserialize(&mut json)?;
        json.end().map(|()| decoded)
    }
}

fn position(fields: &[(String, Selection)], name: &str) -> Result<usize, usize> {
    fields.binary_search_by(|(field, _)| field.as_str().cmp(name))
}

fn cached_decoder<'a>(
    schemas: &'a mut Vec<CachedSchema>,
    definition: &[u8],
) -> Result<&'a AvroDecoder, String> {
    if let Some(index) = schemas.iter().position(|schema| schema.definition == definition) {
        schemas[..=index].rotate_right(1);
    } else {
        let mut bytes = definition.len();
        schemas.truncate(MAX_CACHED_SCHEMAS - 1);
        schemas.retain(|schema| {
            bytes += schema.definition.len();
            bytes <= MAX_CACHED_BYTES
        });
        schemas.insert(
            0,
            CachedSchema { definition: definition.to_vec(), decoder: AvroDecoder::new(definition) },
        );
    }
    schemas[0].decoder.as_ref().map_err(|error| format!("the message's Avro schema is invalid: {error:.200}"))
}

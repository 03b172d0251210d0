//! Filter that accepts the messages that satisfy a JSON Schema, or those that do not.
//!
//! A message is valid, invalid, or fails. That does not depend on `select`, so two subscriptions with the same schema
//! never both reject a message.

mod dialects;
mod multiple_of;

use jsonschema::error::ValidationErrorKind;
use jsonschema::{PatternOptions, Retrieve, Uri, Validator};
use serde::de::IgnoredAny;
use serde_json::Value;
use weir_plugin_api::{Config, Error, Field, Fields, Message, MessageFilter, Verdict, export};

/// Selects messages by whether their payload satisfies a JSON Schema.
#[derive(Config)]
struct Settings {
    /// The JSON Schema. Without `$schema`, it is read as draft 2020-12. It cannot refer to other documents.
    schema: Value,
    /// The messages to deliver: `valid` (the default) or `invalid`. A payload that is not JSON is invalid.
    #[config(default = Side::Valid)]
    select: Side,
    /// If true, checks the payload as weir decodes it by the topic's schema, such as Avro or Protobuf. A payload that
    /// weir cannot decode then fails, instead of being invalid.
    #[config(default = false)]
    decode: bool,
}

#[derive(Config, PartialEq)]
enum Side {
    Valid,
    Invalid,
}

struct JsonSchema {
    validator: Validator,
    select: Side,
    decode: bool,
}

impl MessageFilter for JsonSchema {
    type Config = Settings;
    const CLASS: &'static str = "plugins.JsonSchema";
    const READS: Fields = Fields::NONE;

    fn new(Settings { mut schema, select, decode }: Settings) -> Result<Self, Error> {
        dialects::standardize(&mut schema);
        let options = jsonschema::options()
            .with_retriever(NoRetrieval)
            // The default engine backtracks, and reports a mismatch when it gives up.
            .with_pattern_options(PatternOptions::regex())
            .with_keyword("multipleOf", multiple_of::compile);
        let validator = options.build(&schema).map_err(|error| {
            let remedy = match (error.kind(), schema.get("$schema")) {
                (ValidationErrorKind::Format { format }, _) if format == "regex" => {
                    "; write it without lookaround and backreferences, and put a backslash before a literal { or ["
                }
                (ValidationErrorKind::Referencing(_), _) | (_, Some(_)) => "",
                (_, None) => {
                    "; if it follows OpenAPI 3.0 or an early draft, add \"$schema\": \"http://json-schema.org/draft-04/schema#\""
                }
            };
            Error::new(format_args!("cannot use schema{}: {error}{remedy}", error.instance_path()))
        })?;
        Ok(Self { validator, select, decode })
    }

    fn reads(&self) -> Fields {
        if self.decode {
            Self::READS.and_decoded_payload()
        } else {
            Self::READS.and(Field::Payload).and(Field::Key).and_schema()
        }
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let document = if self.decode { Some(message.decoded_payload()?) } else { parse_payload(message)? };
        let is_valid = document.is_some_and(|document| self.validator.is_valid(&document));
        Ok(Verdict::accept_if(is_valid == (self.select == Side::Valid)))
    }
}

/// Returns the payload's value, or `None` if it is not JSON.
///
/// Fails if the message's schema gives it another encoding, or if it is JSON that a [`Value`] cannot hold. Such a
/// message may well be valid.
fn parse_payload(message: &Message<'_>) -> Result<Option<Value>, Error> {
    let payload = message.payload()?;
    // A tombstone has no encoding.
    if payload.is_empty()
        && message.key().is_some()
        && message.schema().is_none_or(|it| !it.kind.starts_with("PROTOBUF"))
    {
        return Ok(Some(Value::Null));
    }
    let text = str::from_utf8(&payload).ok();
    match message.schema().map(|schema| schema.kind) {
        None | Some("NONE" | "BYTES" | "JSON") => {}
        // A string may also be in ISO-8859-1, or in UTF-16, where JSON has zero bytes.
        Some("STRING") if text.is_some_and(|text| !text.contains('\0')) => {}
        Some(kind) => {
            return Err(Error::new(format_args!(
                "the payload is encoded by a schema of type {kind}; set \"decode\": true to check it"
            )));
        }
    }
    let Some(text) = text else { return Ok(None) };
    // RFC 8259 lets a parser ignore a byte order mark, and weir's own does.
    let text = text.trim_prefix('\u{feff}');
    match serde_json::from_str(text) {
        Ok(value) => Ok(Some(value)),
        // Skipping a value checks only its syntax, at any depth.
        Err(_) if serde_json::from_str::<IgnoredAny>(text).is_err() => Ok(None),
        Err(error) => Err(Error::new(format_args!("the payload is JSON, but cannot be checked: {error}"))),
    }
}

/// Refuses every other document, whichever features of `jsonschema` a build enables.
struct NoRetrieval;

impl Retrieve for NoRetrieval {
    fn retrieve(&self, _uri: &Uri<String>) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        Err("this filter fetches no references; copy the document into $defs".into())
    }
}

export!(JsonSchema);

#[cfg(test)]
mod tests;

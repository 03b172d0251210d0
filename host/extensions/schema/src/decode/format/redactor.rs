//! Redaction of the payloads of one format.

use super::{Format, is_json_container, split_inline};
use crate::decode::codec::Codec;
use crate::decode::hints::Definition;
use crate::decode::json::redact::Declared;
use crate::decode::redaction::{Hasher, Planner, Redaction};
use crate::decode::{Decoded, Undecodable, avro, json, protobuf};

/// A [`Redaction`] that has been fitted to one [`Format`].
#[derive(Debug)]
pub struct Redactor {
    plan: Plan,
    /// For a producer without a schema, if the topic's schema is only assumed.
    plain_json: Option<json::redact::Plan>,
    is_found: Vec<bool>,
}

#[derive(Debug)]
enum Plan {
    /// The payload has no fields, or no rule is about it.
    Keep,
    Json(json::redact::Plan),
    Avro(avro::redact::Plan),
    Protobuf(protobuf::redact::Plan),
}

impl Redactor {
    /// Fits the rules to a format. A path that its schema does not have is no error; see [`found`](Self::found).
    ///
    /// # Errors
    /// Fails if a path or an action contradicts the schema, or payloads cannot be decoded.
    pub fn new(redaction: &Redaction, format: &Format) -> Result<Self, Undecodable> {
        let Some(root) = &redaction.root else {
            return Ok(Self { plan: Plan::Keep, plain_json: None, is_found: Vec::new() });
        };
        let mut planner = Planner::new(redaction);
        let schemaless =
            |planner: &mut Planner<'_>| json::redact::Plan::new(planner, root, &Declared::root(None, None));
        let plan = match &format.value {
            Codec::Json(writer, reader) => {
                let [writer, reader] = [writer, reader].map(|it| it.as_ref().map(Definition::root));
                Plan::Json(json::redact::Plan::new(&mut planner, root, &Declared::root(writer, reader))?)
            }
            Codec::Text(Some(charset)) if !matches!(charset.as_str(), "UTF-8" | "US-ASCII") => {
                return Err(format!("JSON in the character set {charset:.40} cannot be redacted").into());
            }
            Codec::Text(_) => Plan::Json(schemaless(&mut planner)?),
            Codec::Avro { writer, reader, .. } => {
                let types = (writer.root(), reader.as_ref().map(Definition::root));
                Plan::Avro(avro::redact::Plan::new(&mut planner, root, types)?)
            }
            Codec::Protobuf(types) => {
                Plan::Protobuf(protobuf::redact::Plan::new(&mut planner, root, types, 0)?)
            }
            Codec::Primitive(..) => Plan::Keep,
            Codec::Unusable(reason) => return Err(reason.clone().into()),
        };
        // Neither does `[[payloads]]` prove what a message without a schema version is.
        let plain_json = format.spec.writer.is_none().then(|| schemaless(&mut Planner::new(redaction)));
        let plain_json =
            plain_json.filter(|_| !matches!(plan, Plan::Json(_)) || format.is_assumed()).transpose()?;
        Ok(Self { plan, plain_json, is_found: planner.is_found })
    }

    /// Returns for each path whether the schema has it, or allows any.
    pub fn found(&self) -> &[bool] {
        &self.is_found
    }

    /// Returns the redacted payload of a message with the `format` that this was made for.
    ///
    /// # Errors
    /// Fails if the payload does not fit its schema, or has a value that a rule cannot be applied to.
    pub fn apply(&self, format: &Format, payload: &[u8], hash: Hasher<'_>) -> Result<Vec<u8>, Undecodable> {
        let mut output = Vec::with_capacity(payload.len() + payload.len() / 4);
        // This comes first, because JSON can be valid in a binary encoding too, and would then pass unchanged.
        if let Some(plan) =
            self.plain_json.as_ref().filter(|_| is_json_container(payload) && json::is_valid(payload))
        {
            return plan.apply(payload, hash, &mut output).map(|()| output);
        }
        if !matches!(format.key, Some((_, true))) {
            return self.value(format, payload, hash, &mut output).map(|()| output);
        }
        let [key, value] = split_inline(payload)?;
        let start = 8 + key.map_or(0, <[u8]>::len);
        output.extend_from_slice(&payload[..start]);
        if let Some(value) = value {
            self.value(format, value, hash, &mut output)?;
            let length = (output.len() - start) as u32;
            output[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
        Ok(output)
    }

    fn value(&self, format: &Format, data: &[u8], hash: Hasher<'_>, output: &mut Vec<u8>) -> Decoded<()> {
        let (name, result) = match (&self.plan, &format.value) {
            // Clients send a tombstone of a compacted topic as an empty payload.
            _ if data.is_empty() => return Ok(()),
            (Plan::Json(plan), _) => ("JSON", plan.apply(data, hash, output)),
            (Plan::Protobuf(plan), _) => ("Protobuf", plan.apply(data, hash, output)),
            // Another version may have the fields in another order, and a rule would then hit the wrong one.
            (Plan::Avro(_), _) if format.spec.writer.is_none() && format.spec.has_evolved => {
                let reason = "the message names no schema version, and the topic has had several; the Go client names one \
                              only with batching";
                ("Avro", Err(reason.into()))
            }
            (Plan::Avro(plan), Codec::Avro { writer, offset, may_be_older, .. }) => {
                let (header, data) = data.split_at(data.len().min(*offset));
                output.extend_from_slice(header);
                ("Avro", plan.apply(writer, (data, *may_be_older && !is_json_container(data)), hash, output))
            }
            (Plan::Avro(_), _) => return Err("the rules were fitted to another schema".into()),
            // The longest primitive is a `LocalDateTime`.
            (Plan::Keep, Codec::Primitive(kind, _)) if data.len() > 16 => {
                (kind.name(), Err("it is too long".into()))
            }
            (Plan::Keep, _) => {
                output.extend_from_slice(data);
                return Ok(());
            }
        };
        result.map_err(|error| format!("cannot redact the payload as {name}: {error}").into())
    }
}

//! Redaction of the payloads of one format.

use super::{Format, is_json_container, split_inline};
use crate::decode::codec::Codec;
use crate::decode::hints::Definition;
use crate::decode::json::declared::Declared;
use crate::decode::redaction::planner::{Found, Planner};
use crate::decode::redaction::{Edits, Hasher, Mark, Redaction};
use crate::decode::{Decoded, Undecodable, avro, json, primitive, protobuf};

/// A [`Redaction`] that has been fitted to one [`Format`].
#[derive(Debug)]
pub struct Redactor {
    plan: Plan,
    /// For a producer without a schema, if the topic's schema is only assumed.
    plain_json: Option<json::plan::Plan>,
    found: Vec<Found>,
    /// The marks of every payload that follows the plan. Only JSON can have other names than its schema.
    vouched: Vec<usize>,
}

#[derive(Debug)]
enum Plan {
    /// The payload has no fields, or no rule is about it.
    Keep,
    Json(json::plan::Plan),
    Avro(avro::redact::Plan),
    Protobuf(protobuf::plan::Plan),
}

impl Redactor {
    /// Fits the rules to a format. A path that its schema does not have is no error; see [`found`](Self::found).
    ///
    /// # Errors
    /// Fails if a path or an action contradicts the schema, or payloads cannot be decoded.
    pub fn new(redaction: &Redaction, format: &Format) -> Result<Self, Undecodable> {
        if redaction.is_empty() {
            return Ok(Self { plan: Plan::Keep, plain_json: None, found: Vec::new(), vouched: Vec::new() });
        }
        let mut planner = Planner::new(redaction);
        let schemaless =
            |planner: &mut Planner<'_>| json::plan::Plan::new(planner, &Declared::root(None, None));
        let plan = match &format.value {
            Codec::Json(writer, reader) => {
                let [writer, reader] = [writer, reader].map(|it| it.as_ref().map(Definition::root));
                Plan::Json(json::plan::Plan::new(&mut planner, &Declared::root(writer, reader))?)
            }
            Codec::Text(_) => Plan::Json(schemaless(&mut planner)?),
            Codec::Avro { writer, reader, .. } => {
                let types = (writer.root(), reader.as_ref().map(Definition::root));
                Plan::Avro(avro::redact::Plan::new(&mut planner, types)?)
            }
            Codec::Protobuf(types) => Plan::Protobuf(protobuf::plan::Plan::new(&mut planner, types)?),
            Codec::Primitive(kind, _) if redaction.has_allow_list() => {
                return Err(format!("the schema type {kind} has no fields to allow").into());
            }
            Codec::Primitive(..) => Plan::Keep,
            Codec::Unusable(reason) => return Err(reason.clone().into()),
        };
        // Neither does `[[payloads]]` prove what a message without a schema version is.
        let may_be_json =
            format.spec.writer.is_none() && (!matches!(plan, Plan::Json(_)) || format.is_assumed());
        let plain_json = may_be_json.then(|| schemaless(&mut Planner::new(redaction))).transpose()?;
        let found = planner.found;
        let vouched = redaction
            .nested_paths()
            .filter(|path| found[*path] == Found::Field && !matches!(plan, Plan::Json(_)));
        let vouched = vouched.map(|path| Mark::MayLackParent.index(path, found.len())).collect();
        Ok(Self { plan, plain_json, found, vouched })
    }

    /// Returns for each path what the schema has there.
    pub fn found(&self) -> &[Found] {
        &self.found
    }

    /// Returns whether a payload can have fields that its schema lacks.
    pub fn is_json(&self) -> bool {
        matches!(self.plan, Plan::Json(_))
    }

    /// Returns the redacted payload of a message with the `format` that this was made for, or `None` if it has no value.
    /// Sets the [`Mark`]s in `matched`, as far as that has room for them.
    ///
    /// # Errors
    /// Fails if the payload does not fit its schema, or has a value that a rule cannot be applied to.
    pub fn apply(
        &self,
        format: &Format,
        payload: &[u8],
        hash: Hasher<'_>,
        matched: &mut [bool],
    ) -> Result<Option<Vec<u8>>, Undecodable> {
        // Clients send a tombstone of a compacted topic as an empty payload.
        if payload.is_empty() {
            return Ok(None);
        }
        let (mut output, edits) =
            (Vec::with_capacity(payload.len() + payload.len() / 4), &mut Edits { hash, matched });
        // This comes first, because JSON can be valid in a binary encoding too, and would then pass unchanged.
        if let Some(plan) =
            self.plain_json.as_ref().filter(|_| is_json_container(payload) && json::is_valid(payload))
        {
            return plan.apply(payload, edits, &mut output).map(|()| Some(output));
        }
        if !matches!(format.key, Some((_, true))) {
            return self.value(format, payload, edits, &mut output).map(|()| Some(output));
        }
        let [key, value] = split_inline(payload)?;
        let start = 8 + key.map_or(0, <[u8]>::len);
        let Some(value) = value.filter(|value| !value.is_empty()) else {
            return if payload.len() == start {
                Ok(None)
            } else {
                Err("bytes follow the end of the value".into())
            };
        };
        output.extend_from_slice(&payload[..start]);
        self.value(format, value, edits, &mut output)?;
        let length = (output.len() - start) as u32;
        output[start - 4..start].copy_from_slice(&length.to_be_bytes());
        Ok(Some(output))
    }

    fn value(
        &self,
        format: &Format,
        data: &[u8],
        edits: &mut Edits<'_>,
        output: &mut Vec<u8>,
    ) -> Decoded<()> {
        edits.mark(&self.vouched);
        let (name, result) = match (&self.plan, &format.value) {
            (Plan::Json(plan), Codec::Text(Some(charset)))
                if !matches!(charset.as_str(), "UTF-8" | "US-ASCII") =>
            {
                let mut redacted = Vec::new();
                let result = primitive::text(Some(charset), data)
                    .and_then(|text| plan.apply(text.as_bytes(), edits, &mut redacted))
                    .and_then(|()| {
                        primitive::put_text(charset, data, &String::from_utf8_lossy(&redacted), output)
                    });
                ("JSON", result)
            }
            (Plan::Json(plan), _) => ("JSON", plan.apply(data, edits, output)),
            (Plan::Protobuf(plan), _) => ("Protobuf", plan.apply(data, edits, output)),
            (Plan::Avro(_), _) if format.spec.writer.is_none() && format.spec.has_moved_fields => {
                let reason = "the message names no schema version, and the topic's versions differ by more than \
                              appended fields, so a rule could hit the wrong field; the Go client names none in retries, \
                              nor outside a batch before 0.22, so move such producers to a new topic";
                ("Avro", Err(reason.into()))
            }
            (Plan::Avro(plan), Codec::Avro { writer, offset, may_be_older, .. }) => {
                let (header, data) = data.split_at(data.len().min(*offset));
                output.extend_from_slice(header);
                ("Avro", plan.apply(writer, (data, *may_be_older && !is_json_container(data)), edits, output))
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

//! Encodes a sample, given in the JSON that `json_text` writes, as Avro. Unlike the decoders' errors, these may name its fields.
//!
//! Source: the Avro specification, 1.12.

use std::collections::{BTreeMap, HashSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::DateTime;
use num_bigint::BigInt;
use serde::Deserialize;
use serde_json::Value as Json;

use super::encode::{encode, is_uuid, long};
use crate::Schema;
use crate::avro::{NodeType, Primitive};
use crate::decode::hints::{Definition, MAX_DECIMAL_BYTES, Meaning, Type};
use crate::decode::value::NANOS_PER_DAY;
use crate::decode::{BYTES_PER_STEP, Budget, Decoded, NANOS_PER_SECOND, deeper};

/// Keeps all digits of a number.
type Raw<'a> = &'a serde_json::value::RawValue;

/// Maximum power of ten by which a decimal is rescaled.
const MAX_SHIFT: u32 = 1_300;

/// Maximum number of a union's branches that an error explains.
const MAX_REASONS: usize = 4;

/// Encodes `json` with an Avro schema. A missing field has its default, or else is null.
///
/// # Errors
/// Names the place in `json` that does not fit the schema.
pub fn avro_from_json(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let definition = Definition::new(schema)
        .map_err(|reason| format!("the schema-definition is missing or invalid: {reason}"))?;
    encode_value(definition.root(), json, "payload", 0, &mut Budget::default())
        .map_err(|reason| reason.to_string())
}

fn encode_value(
    declared: Type<'_>,
    json: &str,
    path: &str,
    depth: usize,
    budget: &mut Budget,
) -> Decoded<Vec<u8>> {
    let depth = deeper(depth)?;
    budget.charge(1 + json.len() / BYTES_PER_STEP)?;
    let misfit = || format!("{path} must be {}", expected(declared));
    let mut bytes = Vec::new();
    match declared.kind() {
        NodeType::Union(_) => {
            let mut branches = Vec::from_iter((0..).zip(declared.branches()));
            branches.sort_by_key(|(_, branch)| rank(*branch));
            let mut reasons = Vec::new();
            for (index, branch) in branches {
                match encode_value(branch, json, path, depth, budget) {
                    Ok(bytes) => return Ok([long(index), bytes].concat()),
                    Err(reason) if !branch.is_null() && reasons.len() < MAX_REASONS => {
                        reasons.push(reason.to_string());
                    }
                    Err(_left_out) => {}
                }
            }
            // Avro's own JSON wraps the value in an object, under the name of its branch.
            if let Some(members) = parse::<BTreeMap<String, Raw<'_>>>(json).filter(|it| it.len() == 1)
                && let Some((name, value)) = members.first_key_value()
                && let Some((index, branch)) =
                    (0..).zip(declared.branches()).find(|(_, it)| type_name(*it) == name)
            {
                // That encoding has bytes as Latin-1 text, which could also be valid base64.
                if has_bytes(branch) {
                    return Err(format!(
                        "{path} is a union in Avro's own JSON, in which bytes have another form; write the bare value, \
                         with bytes in base64 and decimals as numbers"
                    )
                    .into());
                }
                return Ok([long(index), encode_value(branch, value.get(), path, depth, budget)?].concat());
            }
            let reason = if reasons.is_empty() { misfit() } else { reasons.join("; or ") };
            budget.charge(reason.len())?;
            return Err(reason.into());
        }
        NodeType::Record { name: record, fields } => {
            let mut members: BTreeMap<String, Raw<'_>> = parse(json).ok_or_else(misfit)?;
            if let Some(name) = members.keys().find(|name| fields.iter().all(|field| field.name != **name)) {
                return Err(format!("{path}.{name} is not a field of {record}").into());
            }
            for field in fields {
                let (path, kind) = (format!("{path}.{}", field.name), declared.at(field.schema));
                let json = match members.remove(&field.name) {
                    Some(member) => member.to_string(),
                    None => match declared.default_of(field, depth, budget)? {
                        Some(default) => default.to_string(),
                        None if kind.branches().any(Type::is_null) => "null".to_owned(),
                        None => return Err(format!("{path} is missing, and has no default").into()),
                    },
                };
                bytes.extend(encode_value(kind, &json, &path, depth, budget)?);
            }
        }
        NodeType::Array(item) => {
            for (index, json) in parse::<Vec<Raw<'_>>>(json).ok_or_else(misfit)?.iter().enumerate() {
                let item =
                    encode_value(declared.at(*item), json.get(), &format!("{path}[{index}]"), depth, budget)?;
                bytes.extend([long(1), item].concat());
            }
            bytes.push(0);
        }
        NodeType::Map(item) => {
            for (key, json) in parse::<BTreeMap<String, Raw<'_>>>(json).ok_or_else(misfit)? {
                let item =
                    encode_value(declared.at(*item), json.get(), &format!("{path}.{key}"), depth, budget)?;
                bytes.extend([long(1), with_length(key.as_bytes()), item].concat());
            }
            bytes.push(0);
        }
        _ => bytes = encode_scalar(declared, json).ok_or_else(misfit)?,
    }
    Ok(bytes)
}

/// Returns the name by which Avro's own JSON chooses a branch of a union.
fn type_name(branch: Type<'_>) -> &str {
    match branch.kind() {
        NodeType::Primitive(primitive) => primitive.name(),
        NodeType::Array(_) => "array",
        NodeType::Map(_) => "map",
        NodeType::Union(_) => "union",
        NodeType::Fixed { name, .. } | NodeType::Enum { name, .. } | NodeType::Record { name, .. } => name,
    }
}

/// Returns whether a type is bytes, or has some in it.
fn has_bytes(declared: Type<'_>) -> bool {
    let (mut pending, mut seen) = (vec![declared], HashSet::new());
    while let Some(next) = pending.pop() {
        if matches!(next.kind(), NodeType::Primitive(Primitive::Bytes) | NodeType::Fixed { .. }) {
            return true;
        }
        let fields = next.fields().iter().map(|field| next.at(field.schema));
        pending.extend(next.branches().chain(next.items()).chain(fields).filter(|it| seen.insert(it.id)));
    }
    false
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Option<T> {
    serde_json::from_str(json).ok()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [long(bytes.len().cast_signed() as i64), bytes.to_vec()].concat()
}

/// Orders the branches of a union. Base64 would take some texts, and floating point would round other numbers.
fn rank(branch: Type<'_>) -> u8 {
    match (branch.kind(), branch.meaning()) {
        (NodeType::Primitive(Primitive::Bytes) | NodeType::Fixed { .. }, Meaning::Plain) => 1,
        (NodeType::Primitive(Primitive::Double), _) => 2,
        (NodeType::Primitive(Primitive::Float), _) => 3,
        _ => 0,
    }
}

fn encode_scalar(declared: Type<'_>, json: &str) -> Option<Vec<u8>> {
    let text = parse::<String>(json);
    let bytes = match (declared.kind(), declared.meaning(), text) {
        (_, Meaning::Time { unit, is_span }, Some(text)) => {
            let (nanos, unit) = (parse_nanos(&text, is_span)?, i128::from(unit));
            let count = i64::try_from(nanos / unit).ok().filter(|_| nanos % unit == 0)?;
            return encode(declared, &count.into());
        }
        (kind, Meaning::Decimal { scale }, _) => {
            let number = unscaled(json, scale)?;
            if number.magnitude().to_string().len() as u64 > declared.precision()? {
                return None;
            }
            let bytes = number.to_signed_bytes_be();
            let size = if let NodeType::Fixed { size, .. } = kind { *size as usize } else { 0 };
            let sign = if number < BigInt::ZERO { 0xff } else { 0 };
            [vec![sign; size.min(MAX_DECIMAL_BYTES).saturating_sub(bytes.len())], bytes].concat()
        }
        (_, Meaning::BigDecimal, _) => {
            let (number, scale) = decimal(json)?;
            [with_length(&number.to_signed_bytes_be()), long(scale)].concat()
        }
        (NodeType::Fixed { .. }, Meaning::Uuid, Some(text)) if is_uuid(&text) => {
            u128::from_str_radix(&text.replace('-', ""), 16).ok()?.to_be_bytes().to_vec()
        }
        (NodeType::Fixed { .. } | NodeType::Primitive(Primitive::Bytes), _, text) => {
            BASE64_STANDARD.decode(text?).ok()?
        }
        (NodeType::Primitive(Primitive::Float), ..) => {
            let number = parse_double(json)?;
            let overflows = number.is_finite() && (number as f32).is_infinite();
            return (!overflows).then(|| (number as f32).to_le_bytes().into());
        }
        (NodeType::Primitive(Primitive::Double), ..) => {
            return Some(parse_double(json)?.to_le_bytes().into());
        }
        _ => return encode(declared, &parse::<Json>(json)?),
    };
    match declared.kind() {
        NodeType::Fixed { size, .. } => (bytes.len() as u64 == *size).then_some(bytes),
        _ => Some(with_length(&bytes)),
    }
}

fn parse_double(json: &str) -> Option<f64> {
    match json {
        r#""NaN""# => Some(f64::NAN),
        r#""Infinity""# => Some(f64::INFINITY),
        r#""-Infinity""# => Some(f64::NEG_INFINITY),
        _ => parse(json),
    }
}

/// Reads `1.5s`, or else a date or a time in RFC 3339.
fn parse_nanos(text: &str, is_span: bool) -> Option<i128> {
    if is_span {
        let seconds = text.strip_suffix('s').filter(|seconds| parse::<f64>(seconds).is_some())?;
        return unscaled(seconds, 9)?.try_into().ok();
    }
    let time = DateTime::parse_from_rfc3339(text)
        .or_else(|_no_time| DateTime::parse_from_rfc3339(&format!("{text}T00:00:00Z")))
        .ok()?;
    Some(
        i128::from(time.timestamp()) * i128::from(NANOS_PER_SECOND)
            + i128::from(time.timestamp_subsec_nanos()),
    )
}

/// Returns the digits of a number, and its scale.
fn decimal(number: &str) -> Option<(BigInt, i64)> {
    let (digits, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let scale = i64::try_from(fraction.len()).ok()? - i64::from(exponent.parse::<i32>().ok()?);
    Some((format!("{whole}{fraction}").parse().ok()?, scale))
}

/// Returns the digits of a number at a scale, unless it would have to be rounded.
fn unscaled(number: &str, scale: i64) -> Option<BigInt> {
    let (digits, own) = decimal(number)?;
    let shift = u32::try_from(scale.abs_diff(own)).ok().filter(|shift| *shift <= MAX_SHIFT)?;
    let factor = BigInt::from(10).pow(shift);
    if scale >= own {
        Some(digits * factor)
    } else {
        (&digits % &factor == BigInt::ZERO).then(|| digits / factor)
    }
}

/// Says what a sample must have for a type.
fn expected(declared: Type<'_>) -> String {
    match (declared.kind(), declared.meaning()) {
        (_, Meaning::Time { is_span: true, .. }) => {
            r#"a duration such as "1.5s", no finer than its unit"#.into()
        }
        (_, Meaning::Time { unit: NANOS_PER_DAY, .. }) => r#"a date such as "2025-06-01""#.into(),
        (_, Meaning::Time { .. }) => {
            r#"a time such as "2025-06-01T12:00:00Z", no finer than its unit"#.into()
        }
        (_, Meaning::Decimal { scale }) => format!(
            "a number with at most {scale} decimal places and {} digits",
            declared.precision().unwrap_or(0)
        ),
        (_, Meaning::BigDecimal) => "a number".into(),
        (_, Meaning::NumberText) => "a string that holds a number".into(),
        (_, Meaning::Uuid) => "a UUID".into(),
        (NodeType::Union(_) | NodeType::Primitive(Primitive::Null), _) => "null".into(),
        (NodeType::Primitive(Primitive::Int), _) => "an integer of 32 bits".into(),
        (NodeType::Primitive(Primitive::Long), _) => "an integer of 64 bits".into(),
        (NodeType::Primitive(Primitive::Bytes), _) => "bytes in base64".into(),
        (NodeType::Fixed { size, .. }, _) => format!("{size} bytes in base64"),
        (NodeType::Primitive(primitive), _) => format!("a {}", primitive.name()),
        (NodeType::Enum { symbols, .. }, _) => format!("one of {}", symbols.join(", ")),
        (NodeType::Array(_), _) => "a list".into(),
        (NodeType::Map(_), _) => "an object".into(),
        (NodeType::Record { name, .. }, _) => format!("an object with the fields of {name}"),
    }
}

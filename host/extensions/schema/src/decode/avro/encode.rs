//! The Avro encoding of the values that replace hidden ones.

use serde_json::Value as Json;

use crate::avro::{NodeType, Primitive};
use crate::decode::hints::{Meaning, Type};
use crate::decode::redaction::planner::Planner;
use crate::decode::redaction::{put_varint, to_zigzag};
use crate::decode::{BYTES_PER_STEP, Decoded, deeper, json};

pub(in crate::decode) const NIL_UUID: &str = "00000000-0000-0000-0000-000000000000";

pub(super) fn long(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_varint(&mut bytes, to_zigzag(number));
    bytes
}

pub(super) fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.chars().all(|c| c == '-' || c.is_ascii_hexdigit())
}

pub(in crate::decode) fn is_plain_string(declared: Type<'_>) -> bool {
    *declared.kind() == NodeType::Primitive(Primitive::String) && declared.meaning() == Meaning::Plain
}

/// Returns a value in the encoding of a type, or `None` if it does not have that type.
pub(in crate::decode) fn encode(declared: Type<'_>, value: &Json) -> Option<Vec<u8>> {
    let is_valid_text = |text: &str| match declared.meaning() {
        Meaning::Plain => true,
        Meaning::NumberText => json::number_in(text).is_some(),
        Meaning::Uuid => is_uuid(text),
        _ => false,
    };
    Some(match (declared.kind(), value) {
        (NodeType::Union(_), _) => {
            return (0..)
                .zip(declared.branches())
                .find_map(|(index, it)| Some([long(index), encode(it, value)?].concat()));
        }
        (NodeType::Primitive(Primitive::Null), Json::Null) => Vec::new(),
        (NodeType::Primitive(Primitive::Boolean), Json::Bool(flag)) => vec![u8::from(*flag)],
        (NodeType::Primitive(Primitive::Int), _) => long(i32::try_from(value.as_i64()?).ok()?.into()),
        (NodeType::Primitive(Primitive::Long), _) => long(value.as_i64()?),
        (NodeType::Primitive(Primitive::Float), _) => (value.as_f64()? as f32).to_le_bytes().to_vec(),
        (NodeType::Primitive(Primitive::Double), _) => value.as_f64()?.to_le_bytes().to_vec(),
        (NodeType::Primitive(Primitive::String | Primitive::Bytes), Json::String(text))
            if is_valid_text(text) =>
        {
            [long(text.len().try_into().ok()?), text.as_bytes().to_vec()].concat()
        }
        (NodeType::Enum { symbols, .. }, Json::String(text)) => {
            long((0..).zip(symbols).find(|it| it.1 == text)?.0)
        }
        // Zero has the same bytes at every scale.
        (kind, _) if matches!(declared.meaning(), Meaning::Decimal { .. }) && value.as_f64() == Some(0.0) => {
            match kind {
                NodeType::Fixed { size: size @ ..=64, .. } => vec![0; *size as usize],
                NodeType::Primitive(Primitive::Bytes) => [long(1), vec![0]].concat(),
                _ => return None,
            }
        }
        _ => return None,
    })
}

/// Returns the branch that stands for a hidden value, with its index: null, or else preferably no record, which may
/// contain the union again.
pub(in crate::decode) fn empty_branch(declared: Type<'_>) -> Decoded<(i64, Type<'_>)> {
    let rank = |it: Type<'_>| (!it.is_null(), matches!(it.kind(), NodeType::Record { .. }));
    (0..)
        .zip(declared.branches())
        .min_by_key(|(_, it)| rank(*it))
        .ok_or_else(|| "a union has no branches".into())
}

/// Returns the symbol that stands for a hidden one, with its index: the default, or else the first.
pub(in crate::decode) fn empty_symbol<'a>(
    symbols: &'a [String],
    default: Option<&Json>,
) -> Decoded<(i64, &'a str)> {
    let symbol =
        (0..).zip(symbols).min_by_key(|(_, symbol)| default.is_none_or(|default| default != *symbol));
    symbol.map(|(index, symbol)| (index, symbol.as_str())).ok_or_else(|| "an enum has no symbols".into())
}

/// Returns null if a type has it, and otherwise its empty value.
pub(super) fn empty(planner: &mut Planner<'_>, declared: Type<'_>, depth: usize) -> Decoded<Vec<u8>> {
    let depth = deeper(depth)?;
    planner.charge(1)?;
    let text = |text: &str| [long(text.len().cast_signed() as i64), text.into()].concat();
    Ok(match (declared.kind(), declared.meaning()) {
        (NodeType::Union(_), _) => {
            let (index, branch) = empty_branch(declared)?;
            [long(index), empty(planner, branch, depth)?].concat()
        }
        (NodeType::Record { fields, .. }, _) => {
            let fields = fields.iter().map(|field| empty(planner, declared.at(field.schema), depth));
            fields.collect::<Decoded<Vec<_>>>()?.concat()
        }
        (NodeType::Enum { symbols, default, .. }, _) => long(empty_symbol(symbols, default.as_ref())?.0),
        (NodeType::Fixed { size, .. }, _) => {
            let size = usize::try_from(*size).unwrap_or(usize::MAX);
            planner.charge(size / BYTES_PER_STEP)?;
            vec![0; size]
        }
        (NodeType::Primitive(Primitive::Null), _) => Vec::new(),
        (NodeType::Primitive(Primitive::Float), _) => vec![0; 4],
        (NodeType::Primitive(Primitive::Double), _) => vec![0; 8],
        (NodeType::Primitive(Primitive::String), Meaning::Uuid) => text(NIL_UUID),
        (NodeType::Primitive(Primitive::String), Meaning::NumberText) => text("0"),
        // The number needs at least one byte.
        (NodeType::Primitive(Primitive::Bytes), Meaning::Decimal { .. }) => text("\0"),
        (NodeType::Primitive(Primitive::Bytes), Meaning::BigDecimal) => text("\x02\0\0"),
        (NodeType::Primitive(_) | NodeType::Array(_) | NodeType::Map(_), _) => vec![0],
    })
}

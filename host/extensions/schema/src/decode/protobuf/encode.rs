//! The Protobuf encoding of the values that replace hidden ones.

use serde_json::Value as Json;

use super::descriptors::{Content, Types};
use super::wire::{BYTES, wire_type};
use crate::decode::redaction::planner::Planner;
use crate::decode::redaction::{put_varint, to_zigzag};
use crate::decode::{Decoded, deeper};

/// Appends a record.
pub(super) fn put(output: &mut Vec<u8>, number: u32, wire_type: u64, data: &[u8]) {
    put_varint(output, u64::from(number) << 3 | wire_type);
    if wire_type == BYTES {
        put_varint(output, data.len() as u64);
    }
    output.extend_from_slice(data);
}

/// Returns the empty value of a type, without its tag and length. That of a message has its required fields.
pub(super) fn empty(
    planner: &mut Planner<'_>,
    types: &Types,
    content: Content,
    depth: usize,
) -> Decoded<Vec<u8>> {
    let value = match content {
        Content::Message(index) => {
            let (mut bytes, fields) = (Vec::new(), &types.messages[index].fields);
            planner.charge(1 + fields.len())?;
            for field in fields.iter().filter(|field| field.is_required) {
                let value = empty(planner, types, field.content, deeper(depth)?)?;
                put(&mut bytes, field.number, wire_type(field.content), &value);
            }
            return Ok(bytes);
        }
        Content::String | Content::Bytes => "".into(),
        Content::Bool => false.into(),
        Content::Enum(index) => {
            types.enums[index].symbols.keys().copied().min_by_key(|it| it.unsigned_abs()).into()
        }
        _ => 0.into(),
    };
    encode(types, content, &value).ok_or_else(|| "an enum has no symbols".into())
}

/// Returns a scalar without its tag and length, or `None` if it does not have the type.
pub(super) fn encode(types: &Types, content: Content, value: &Json) -> Option<Vec<u8>> {
    let (int32, uint32) = (|| i32::try_from(value.as_i64()?).ok(), || u32::try_from(value.as_u64()?).ok());
    let varint = match content {
        Content::String | Content::Bytes => return Some(value.as_str()?.into()),
        Content::Fixed32 => return Some(uint32()?.to_le_bytes().into()),
        Content::Sfixed32 => return Some(int32()?.to_le_bytes().into()),
        Content::Fixed64 => return Some(value.as_u64()?.to_le_bytes().into()),
        Content::Sfixed64 => return Some(value.as_i64()?.to_le_bytes().into()),
        Content::Float => return Some((value.as_f64()? as f32).to_le_bytes().into()),
        Content::Double => return Some(value.as_f64()?.to_le_bytes().into()),
        Content::Message(_) => return None,
        Content::Bool => value.as_bool()?.into(),
        Content::Int32 => i64::from(int32()?).cast_unsigned(),
        Content::Int64 => value.as_i64()?.cast_unsigned(),
        Content::Uint32 => uint32()?.into(),
        Content::Uint64 => value.as_u64()?,
        Content::Sint32 => to_zigzag(int32()?.into()),
        Content::Sint64 => to_zigzag(value.as_i64()?),
        Content::Enum(index) => {
            let mut members = types.enums[index].symbols.iter();
            let member = members
                .find(|(number, names)| Some(**number) == int32() || names.iter().any(|it| value == it));
            i64::from(*member?.0).cast_unsigned()
        }
    };
    let mut bytes = Vec::new();
    put_varint(&mut bytes, varint);
    Some(bytes)
}

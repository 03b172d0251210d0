//! Decoder for Pulsar's primitive schemas.
//!
//! Source: what the Java and Go clients send.

use std::borrow::Cow;

use weir_text::{Remedy, reason};

use super::value::NANOS_PER_DAY;
use super::{ByteOrder, Decoded, NANOS_PER_MILLI, NANOS_PER_SECOND, Value, utf8};
use crate::SchemaKind;

/// Decodes a number, boolean or time.
pub(super) fn decode(kind: SchemaKind, order: Option<ByteOrder>, data: &[u8]) -> Decoded<Value<'static>> {
    let long = |bytes| exactly(bytes).map(i64::from_be_bytes);
    Ok(match kind {
        SchemaKind::Boolean => Value::Bool(exactly(data)? != [0]),
        SchemaKind::Int8 => Value::Int(i8::from_be_bytes(exactly(data)?).into()),
        SchemaKind::Int16 => Value::Int(i16::from_be_bytes(big_endian(data, order)?).into()),
        SchemaKind::Int32 => Value::Int(i32::from_be_bytes(big_endian(data, order)?).into()),
        SchemaKind::Int64 => Value::Int(i64::from_be_bytes(big_endian(data, order)?)),
        SchemaKind::Float => Value::float(f32::from_be_bytes(exactly(data)?)),
        SchemaKind::Double => Value::Double(f64::from_be_bytes(exactly(data)?)),
        SchemaKind::Date | SchemaKind::Time | SchemaKind::Timestamp => {
            Value::counted_time(long(data)?, NANOS_PER_MILLI, false)
        }
        SchemaKind::LocalDate => Value::counted_time(long(data)?, NANOS_PER_DAY, false),
        SchemaKind::LocalTime => Value::counted_time(long(data)?, 1, true),
        SchemaKind::Instant => {
            let (seconds, nanos) = exactly::<12>(data).map(|_| data.split_at(8))?;
            Value::split_time(
                long(seconds)?,
                NANOS_PER_SECOND,
                i32::from_be_bytes(exactly(nanos)?).into(),
                false,
            )
        }
        SchemaKind::LocalDateTime => {
            let (days, nanos) = exactly::<16>(data).map(|_| data.split_at(8))?;
            Value::split_time(long(days)?, NANOS_PER_DAY, long(nanos)?, false)
        }
        _ => return Err("this schema type is not supported".into()),
    })
}

fn exactly<const N: usize>(data: &[u8]) -> Decoded<[u8; N]> {
    data.try_into().map_err(|_length| format!("it has {} bytes, expected {N}", data.len()).into())
}

fn big_endian<const N: usize>(data: &[u8], order: Option<ByteOrder>) -> Decoded<[u8; N]> {
    let mut bytes = exactly(data)?;
    let order = order.ok_or_else(|| {
        reason!(
            "Java writes it big-endian and Go little-endian, under the same schema; {}",
            Remedy::SetByteOrder
        )
    })?;
    if order == ByteOrder::Little {
        bytes.reverse();
    }
    Ok(bytes)
}

/// Decodes text in one of the character sets that every JVM has. Without a name, it is UTF-8.
pub(super) fn text<'a>(charset: Option<&str>, data: &'a [u8]) -> Decoded<Cow<'a, str>> {
    let utf16 = |data: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, rest) = data.as_chunks();
        let text = char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>().ok();
        text.filter(|_| rest.is_empty()).map(Cow::Owned).ok_or_else(|| "the text is not valid UTF-16".into())
    };
    match (charset.unwrap_or("UTF-8"), data) {
        ("UTF-8" | "US-ASCII", _) => utf8(data).map(Cow::Borrowed),
        ("ISO-8859-1", _) => Ok(data.iter().copied().map(char::from).collect()),
        ("UTF-16", [0xff, 0xfe, data @ ..]) | ("UTF-16LE", data) => utf16(data, u16::from_le_bytes),
        ("UTF-16", [0xfe, 0xff, data @ ..] | data) | ("UTF-16BE", data) => utf16(data, u16::from_be_bytes),
        (other, _) => Err(format!("the character set {other:.40} is not supported").into()),
    }
}

/// Appends a text in the character set that is not UTF-8, and with the byte order, in which [`text`] has read `original`.
pub(super) fn put_text(charset: &str, original: &[u8], text: &str, output: &mut Vec<u8>) -> Decoded<()> {
    if charset == "ISO-8859-1" {
        let bytes = text.chars().map(u8::try_from).collect::<Result<Vec<_>, _>>();
        output.extend(bytes.map_err(|_wide| "a new value has a character that ISO-8859-1 lacks")?);
        return Ok(());
    }
    let mark = original
        .first_chunk()
        .filter(|mark| charset == "UTF-16" && matches!(mark, [0xff, 0xfe] | [0xfe, 0xff]));
    let is_little = charset == "UTF-16LE" || mark == Some(&[0xff, 0xfe]);
    output.extend(mark.into_iter().flatten());
    output.extend(text.encode_utf16().flat_map(if is_little { u16::to_le_bytes } else { u16::to_be_bytes }));
    Ok(())
}

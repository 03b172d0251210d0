//! The records of Protobuf's wire format.

use super::descriptors::Content;
use crate::decode::{Decoded, take, take_array, take_varint};

/// The data of one record.
#[derive(Clone, Copy)]
pub(super) enum Wire<'a> {
    Varint(u64),
    Fixed32(u32),
    Fixed64(u64),
    Bytes(&'a [u8]),
    /// The records between the start and the end of a group.
    Group(&'a [u8]),
}

pub(super) const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
pub(super) const BYTES: u64 = 2;
pub(super) const GROUP_START: u64 = 3;
pub(super) const GROUP_END: u64 = 4;
const FIXED_32: u64 = 5;

/// Removes a record, and returns its field number and data.
#[inline]
pub(super) fn record<'a>(rest: &mut &'a [u8]) -> Decoded<(u32, Wire<'a>)> {
    let tag = take_varint(rest)?;
    let number =
        u32::try_from(tag).ok().filter(|tag| *tag >= 8).ok_or("a field number is out of range")? >> 3;
    Ok((number, if tag & 7 == GROUP_START { group(rest, tag + 1)? } else { data(rest, tag & 7)? }))
}

/// Removes one item of a packed list.
pub(super) fn packed<'a>(rest: &mut &'a [u8], content: Content) -> Decoded<Wire<'a>> {
    data(rest, wire_type(content))
}

#[inline]
fn data<'a>(rest: &mut &'a [u8], wire_type: u64) -> Decoded<Wire<'a>> {
    Ok(match wire_type {
        VARINT => Wire::Varint(take_varint(rest)?),
        FIXED_32 => Wire::Fixed32(u32::from_le_bytes(take_array(rest)?)),
        FIXED_64 => Wire::Fixed64(u64::from_le_bytes(take_array(rest)?)),
        BYTES => Wire::Bytes(take_varint(rest).and_then(|length| take(rest, length))?),
        _ => return Err("a field has an invalid wire type".into()),
    })
}

fn group<'a>(rest: &mut &'a [u8], end_tag: u64) -> Decoded<Wire<'a>> {
    let (start, mut nested) = (*rest, 0_usize);
    loop {
        let (length, tag) = (start.len() - rest.len(), take_varint(rest)?);
        match tag & 7 {
            GROUP_START => nested += 1,
            GROUP_END if nested > 0 => nested -= 1,
            GROUP_END if tag == end_tag => return Ok(Wire::Group(&start[..length])),
            other => drop(data(rest, other)?),
        }
    }
}

#[inline]
pub(super) fn wire_type(content: Content) -> u64 {
    match content {
        Content::Fixed32 | Content::Sfixed32 | Content::Float => FIXED_32,
        Content::Fixed64 | Content::Sfixed64 | Content::Double => FIXED_64,
        Content::String | Content::Bytes | Content::Message(_) => BYTES,
        _ => VARINT,
    }
}

impl Wire<'_> {
    /// Returns whether this is one value of a type.
    #[inline]
    pub(super) fn holds(self, content: Content) -> bool {
        match self {
            Self::Varint(_) => wire_type(content) == VARINT,
            Self::Fixed32(_) => wire_type(content) == FIXED_32,
            Self::Fixed64(_) => wire_type(content) == FIXED_64,
            Self::Bytes(_) => wire_type(content) == BYTES,
            Self::Group(_) => matches!(content, Content::Message(_)),
        }
    }
}

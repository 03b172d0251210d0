//! Decoder for Protobuf. A library's dynamic message would take 150 times the size of hostile data, so this walks
//! the bytes under the budget.
//!
//! Sources: Protobuf's encoding guide, and CEL's language definition for well-known types and unset fields.

pub(super) mod descriptors;
mod encode;
pub(super) mod plan;
mod redact;
mod wire;

use self::descriptors::{Content, Field, Message, Repetition, Special, Types};
use self::wire::Wire;
use super::budget::FIELDS_PER_STEP;
use super::{BYTES_PER_STEP, Budget, Decoded, NANOS_PER_SECOND, Selection, Value, deeper, from_zigzag, utf8};

/// Within a value that is decoded whole, unset messages show their defaults to this depth, and are null below it.
/// A type can contain itself.
const MAX_UNSET_DEPTH: usize = 2;

/// Decodes a message of the root type.
pub(super) fn decode<'a>(
    types: &'a Types,
    data: &'a [u8],
    selection: &Selection,
    budget: &mut Budget,
) -> Decoded<Value<'a>> {
    Input { types, budget, unset_depth: 0 }.message(
        0,
        &[Record { field: 0, wire: Wire::Bytes(data) }],
        selection,
        0,
    )
}

/// An occurrence of a field.
#[derive(Clone, Copy)]
struct Record<'a> {
    /// An index into [`Message::fields`].
    field: usize,
    wire: Wire<'a>,
}

struct Input<'a, 'b> {
    types: &'a Types,
    budget: &'b mut Budget,
    unset_depth: usize,
}

impl<'a> Input<'a, '_> {
    /// Decodes a message, whose occurrences are merged.
    fn message(
        &mut self,
        index: usize,
        parts: &[Record<'a>],
        selection: &Selection,
        depth: usize,
    ) -> Decoded<Value<'a>> {
        let (message, depth) = (&self.types.messages[index], deeper(depth)?);
        let value = match (message.special, selection) {
            (Some(special), _) => {
                return self.special(special, message, parts, selection.unnarrowed(), depth);
            }
            (None, Selection::Whole | Selection::Items(_) | Selection::Members(_)) => {
                if let Selection::Members(_) = selection {
                    self.budget.charge(message.names.len() / FIELDS_PER_STEP)?;
                }
                let records = self.scan(message, parts, |_| true)?;
                let entry = |(name, index): (&'a String, &usize)| {
                    let own = of_field(&records, *index);
                    let value = self.field(&message.fields[*index], own, &Selection::Whole, depth)?;
                    Ok((self.budget.keep(Value::text(name))?, value))
                };
                let names = message.names.iter().filter(|(name, _)| selection.keeps(name));
                Value::Map(names.map(entry).collect::<Decoded<_>>()?)
            }
            (None, Selection::Fields(wanted)) => {
                self.budget.charge(wanted.len() + message.fields.len() / BYTES_PER_STEP)?;
                let mut is_wanted = vec![false; message.fields.len()];
                wanted
                    .iter()
                    .filter_map(|(name, _)| message.names.get(name))
                    .for_each(|it| is_wanted[*it] = true);
                let records = self.scan(message, parts, |index| is_wanted[index])?;
                let field = |(name, part): &(String, Selection)| {
                    let Some(&index) = message.names.get(name) else { return Ok(None) };
                    self.field(&message.fields[index], of_field(&records, index), part, depth).map(Some)
                };
                Value::Selected(wanted.iter().map(field).collect::<Decoded<_>>()?)
            }
        };
        self.budget.keep(value)
    }

    /// Returns the records of the wanted fields that count, sorted by field.
    fn scan(
        &mut self,
        message: &Message,
        parts: &[Record<'a>],
        is_wanted: impl Fn(usize) -> bool,
    ) -> Decoded<Vec<Record<'a>>> {
        let mut records = Vec::new();
        // For each oneof, the field that was set last, and the number of records before it.
        let mut chosen = vec![(usize::MAX, 0); message.oneofs];
        for part in parts {
            let (Wire::Bytes(mut rest) | Wire::Group(mut rest)) = part.wire else { continue };
            if let Wire::Group(_) = part.wire {
                // A group has no length, so each level reads it again.
                self.budget.charge(rest.len() / BYTES_PER_STEP)?;
            }
            while !rest.is_empty() {
                let (number, wire) = wire::record(&mut rest)?;
                let Ok(index) = message.fields.binary_search_by_key(&number, |field| field.number) else {
                    continue;
                };
                let field = &message.fields[index];
                let is_packed = field.repetition == Repetition::List && matches!(wire, Wire::Bytes(_));
                // A consumer would ignore the field. More likely than not, the message has another type.
                if !wire.holds(field.content) && !is_packed {
                    return Err(
                        format!("field {number} does not have the type that the schema gives it").into()
                    );
                }
                if self.is_ignored(field.content, wire) {
                    continue;
                }
                if let Some(oneof) = field.oneof.filter(|oneof| chosen[*oneof].0 != index) {
                    chosen[oneof] = (index, records.len());
                }
                if is_wanted(index) {
                    self.budget.charge(1)?;
                    records.push(Record { field: index, wire });
                }
            }
        }
        let mut position = 0;
        records.retain(|record| {
            position += 1;
            let choice = message.fields[record.field].oneof.map(|oneof| chosen[oneof]);
            choice.is_none_or(|(field, before)| field == record.field && position > before)
        });
        records.sort_by_key(|record| record.field);
        Ok(records)
    }

    fn field(
        &mut self,
        field: &'a Field,
        records: &[Record<'a>],
        selection: &Selection,
        depth: usize,
    ) -> Decoded<Value<'a>> {
        if field.is_renamed {
            // Skipping is free only because each byte is skipped once.
            let length =
                |record: &Record<'_>| if let Wire::Bytes(bytes) = record.wire { bytes.len() } else { 0 };
            self.budget.charge(records.iter().map(length).sum::<usize>() / BYTES_PER_STEP)?;
        }
        let (value, is_set) = match (field.repetition, field.content, records.last()) {
            (Repetition::Map, Content::Message(entry), _) => (
                self.map(&self.types.messages[entry], records, selection.unnarrowed(), deeper(depth)?)?,
                !records.is_empty(),
            ),
            (Repetition::List, ..) if !selection.is_whole() => {
                let is_item = |record: &Record<'_>| {
                    record.wire.holds(field.content) || !matches!(record.wire, Wire::Bytes([]))
                };
                (Value::Skipped, records.iter().any(is_item))
            }
            (Repetition::List, ..) => {
                let items = self.list(field.content, records, selection.of_item(), deeper(depth)?)?;
                let is_set = !items.is_empty();
                (Value::List(items), is_set)
            }
            (_, Content::Message(index), Some(_)) => return self.message(index, records, selection, depth),
            (_, Content::Message(index), None) => (self.unset_message(index, selection, depth)?, false),
            (_, content, Some(last)) => {
                let value = scalar(content, last.wire)?;
                let is_set = field.has_presence || value != field.default;
                (self.named(content, value), is_set)
            }
            (_, content, None) => (self.named(content, field.default.clone()), false),
        };
        let value = self.budget.keep(value)?;
        Ok(if is_set {
            value
        } else {
            Value::Unset { default: Box::new(value), has_presence: field.has_presence }
        })
    }

    fn unset_message(&mut self, index: usize, selection: &Selection, depth: usize) -> Decoded<Value<'a>> {
        let message = &self.types.messages[index];
        let is_nullable = message.special == Some(Special::Wrapper)
            && message.fields.iter().all(|field| field.repetition == Repetition::Single);
        if is_nullable || self.unset_depth == MAX_UNSET_DEPTH {
            return Ok(Value::Null);
        }
        let level = usize::from(selection.is_whole());
        self.unset_depth += level;
        let value = self.message(index, &[], selection, depth);
        self.unset_depth -= level;
        value
    }

    fn list(
        &mut self,
        content: Content,
        records: &[Record<'a>],
        item: &Selection,
        depth: usize,
    ) -> Decoded<Vec<Value<'a>>> {
        let mut items = Vec::new();
        for record in records {
            match (content, record.wire) {
                (Content::Message(index), _) => {
                    items.push(self.message(index, &[*record], item, depth)?);
                }
                (_, Wire::Bytes(mut rest)) if !record.wire.holds(content) => {
                    while !rest.is_empty() {
                        let wire = wire::packed(&mut rest, content)?;
                        let item = self.budget.keep(self.named(content, scalar(content, wire)?))?;
                        items.extend((!self.is_ignored(content, wire)).then_some(item));
                    }
                }
                (_, wire) => items.push(self.budget.keep(self.named(content, scalar(content, wire)?))?),
            }
        }
        Ok(items)
    }

    fn map(
        &mut self,
        entry: &'a Message,
        records: &[Record<'a>],
        selection: &Selection,
        depth: usize,
    ) -> Decoded<Value<'a>> {
        let [key_field, value_field] = &entry.fields[..] else {
            return Err("a map's type is malformed".into());
        };
        // A selection has only names, so it cannot narrow a map with other keys.
        let selection =
            if matches!(key_field.default, Value::Text(_)) { selection } else { &Selection::Whole };
        let wanted = if let Selection::Fields(wanted) = selection { wanted.len() } else { 0 };
        self.budget.charge(wanted)?;
        let (mut entries, mut values) = (Vec::new(), vec![None; wanted]);
        for record in records {
            let parts = self.scan(entry, &[*record], |_| true)?;
            let key = present(self.field(key_field, of_field(&parts, 0), &Selection::Whole, depth)?);
            let mut value =
                |selection| self.field(value_field, of_field(&parts, 1), selection, depth).map(present);
            match &key {
                _ if selection.is_whole() => entries.push((key, value(selection)?)),
                Value::Text(name) => {
                    if let Some((index, part)) = selection.field(name.as_bytes()) {
                        values[index] = Some(value(part)?);
                    }
                }
                _ => {}
            }
        }
        Ok(if selection.is_whole() { Value::Map(entries) } else { Value::Selected(values) })
    }

    fn special(
        &mut self,
        special: Special,
        message: &'a Message,
        parts: &[Record<'a>],
        selection: &Selection,
        depth: usize,
    ) -> Decoded<Value<'a>> {
        let records = self.scan(message, parts, |_| true)?;
        let mut field = |index: usize| {
            let field = message.fields.get(index).ok_or("a well-known type is malformed")?;
            self.field(field, of_field(&records, index), selection, depth).map(present)
        };
        match (special, records.last()) {
            (Special::Wrapper, _) => field(0),
            // The first field is `null_value`.
            (Special::Choice, None | Some(Record { field: 0, .. })) => Ok(Value::Null),
            (Special::Choice, Some(record)) => field(record.field),
            (Special::Timestamp | Special::Duration, _) => match (field(0)?, field(1)?) {
                (Value::Int(seconds), Value::Int(nanos)) => {
                    Ok(Value::split_time(seconds, NANOS_PER_SECOND, nanos, special == Special::Duration))
                }
                _ => Err("a well-known type is malformed".into()),
            },
        }
    }

    /// Adds the symbol to the number of an enum member.
    fn named(&self, content: Content, value: Value<'a>) -> Value<'a> {
        let (Content::Enum(index), Value::Int(number)) = (content, &value) else { return value };
        let symbols = self.types.enums[index].symbols.get(&(*number as i32)).into_iter().flatten();
        match symbols.rev().map(|symbol| Value::text(symbol)).reduce(|rest, symbol| Value::both(symbol, rest))
        {
            Some(symbols) => Value::both(value, symbols),
            None => value,
        }
    }

    /// Returns whether a consumer takes a value for an unknown field.
    fn is_ignored(&self, content: Content, wire: Wire<'_>) -> bool {
        matches!((content, wire), (Content::Enum(index), Wire::Varint(n)) if self.types.enums[index].ignores(n as i32))
    }
}

fn of_field<'r, 'a>(records: &'r [Record<'a>], index: usize) -> &'r [Record<'a>] {
    let rest = &records[records.partition_point(|record| record.field < index)..];
    &rest[..rest.partition_point(|record| record.field == index)]
}

/// Returns the value of a field where a default is as good as any other value.
fn present(value: Value<'_>) -> Value<'_> {
    if let Value::Unset { default, .. } = value { *default } else { value }
}

fn scalar(content: Content, wire: Wire<'_>) -> Decoded<Value<'_>> {
    let bits = match wire {
        Wire::Bytes(bytes) if content == Content::String => return utf8(bytes).map(Value::text),
        Wire::Bytes(bytes) | Wire::Group(bytes) => return Ok(Value::bytes(bytes)),
        Wire::Varint(bits) | Wire::Fixed64(bits) => bits,
        Wire::Fixed32(bits) => bits.into(),
    };
    Ok(match content {
        Content::Bool => Value::Bool(bits != 0),
        Content::Int32 | Content::Sfixed32 | Content::Enum(_) => Value::Int((bits as i32).into()),
        Content::Uint32 | Content::Fixed32 => Value::Int((bits as u32).into()),
        Content::Uint64 | Content::Fixed64 => Value::unsigned(bits),
        Content::Sint32 => Value::Int(from_zigzag((bits as u32).into())),
        Content::Sint64 => Value::Int(from_zigzag(bits)),
        Content::Float => Value::float(f32::from_bits(bits as u32)),
        Content::Double => Value::Double(f64::from_bits(bits)),
        _ => Value::Int(bits.cast_signed()),
    })
}

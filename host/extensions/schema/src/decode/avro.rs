//! Decoder for Avro's binary encoding.
//!
//! Data is read with the writer's schema. The reader's schema adds its defaults, its names for renamed fields, and
//! its promotions. Unlike a consumer, the result keeps the fields that only the writer has.
//!
//! Source: the Avro specification, 1.12.

pub(super) mod encode;
pub(super) mod from_json;
pub(super) mod layout;
pub(super) mod redact;

use std::collections::HashSet;

use super::aliases::SelectedAliases;
use super::budget::FIELDS_PER_STEP;
use super::hints::{Definition, Meaning, Type};
use super::{Budget, Decoded, Selection, Value, deeper, from_zigzag, take, take_array, take_varint, utf8};
use crate::avro::{Field, NodeType, Primitive};

/// Data may hold this many values, plus [`VALUES_PER_BYTE`]. Nulls and records take no bytes, so the length
/// alone does not bound the work.
const BASE_VALUES: usize = 10_000;
/// Number of values that each byte of data adds to [`BASE_VALUES`]. A message with more fails.
const VALUES_PER_BYTE: usize = 4;

/// Decodes exactly one value. `reader` is `None` if it is the writer's schema. With `may_end_early`, the data may
/// lack the last fields of the outermost record, if they have defaults.
pub(super) fn decode<'a>(
    (writer, reader): (&'a Definition, Option<&'a Definition>),
    (data, may_end_early): (&'a [u8], bool),
    selection: &Selection,
    budget: &mut Budget,
) -> Decoded<Value<'a>> {
    let values_left = BASE_VALUES + data.len() * VALUES_PER_BYTE;
    let mut input = Input { rest: data, values_left, may_end_early, is_latest: reader.is_none(), budget };
    let value = input.value(writer.root(), reader.map(Definition::root), selection, 0)?;
    match input.rest.len() {
        0 => Ok(value),
        bytes => Err(format!("bytes after the end of the value: {bytes}").into()),
    }
}

struct Input<'a, 'b> {
    rest: &'a [u8],
    values_left: usize,
    may_end_early: bool,
    /// Whether the writer's schema is the latest, whose aliases a path follows.
    is_latest: bool,
    budget: &'b mut Budget,
}

impl<'a> Input<'a, '_> {
    fn value(
        &mut self,
        writer: Type<'a>,
        reader: Option<Type<'a>>,
        selection: &Selection,
        depth: usize,
    ) -> Decoded<Value<'a>> {
        let writer = self.begin(writer)?;
        let reader = reader.map(|reader| reader.reading(writer, self.budget)).transpose()?.flatten();
        let read_items = reader.and_then(Type::items);
        let value = match writer.kind() {
            NodeType::Array(_) | NodeType::Primitive(Primitive::String | Primitive::Bytes)
                if !selection.is_whole() =>
            {
                self.skip_branch(writer, depth)?;
                Value::Skipped
            }
            NodeType::Primitive(primitive) => self.primitive(*primitive, writer, reader)?,
            NodeType::Fixed { size, .. } => writer.bytes(take(&mut self.rest, *size)?.into(), self.budget)?,
            NodeType::Enum { symbols, .. } => self.symbol(symbols, reader)?,
            NodeType::Array(item) => {
                let (mut items, depth) = (Vec::new(), deeper(depth)?);
                self.blocks(|input| {
                    items.push(input.value(writer.at(*item), read_items, selection.of_item(), depth)?);
                    Ok(())
                })?;
                Value::List(items)
            }
            NodeType::Map(item) => self.map(writer.at(*item), read_items, selection, deeper(depth)?)?,
            NodeType::Record { .. } => match selection {
                Selection::Fields(wanted) => {
                    self.record(writer, reader, (selection, wanted), deeper(depth)?)?
                }
                _ => self.whole_record(writer, reader, selection, deeper(depth)?)?,
            },
            NodeType::Union(_) => unreachable!("a union does not contain another"),
        };
        self.budget.keep(value)
    }

    /// Counts a value, and returns its type, which for a union is the branch that was written.
    #[inline]
    fn begin(&mut self, writer: Type<'a>) -> Decoded<Type<'a>> {
        self.values_left =
            self.values_left.checked_sub(1).ok_or("the data has too many values for its size")?;
        match writer.kind() {
            NodeType::Union(branches) => Ok(writer.at(*self.one_of(branches)?)),
            _ => Ok(writer),
        }
    }

    fn primitive(
        &mut self,
        primitive: Primitive,
        writer: Type<'a>,
        reader: Option<Type<'a>>,
    ) -> Decoded<Value<'a>> {
        let read_as = reader.and_then(|reader| match reader.kind() {
            NodeType::Primitive(primitive) => Some(*primitive),
            _ => None,
        });
        let meant = reader.filter(|_| writer.meaning() == Meaning::Plain).unwrap_or(writer);
        Ok(match (primitive, read_as) {
            (Primitive::Null, _) => Value::Null,
            (Primitive::Boolean, _) => Value::Bool(take_array(&mut self.rest)? != [0]),
            (Primitive::Int | Primitive::Long, Some(Primitive::Float | Primitive::Double)) => {
                Value::Double(self.long()? as f64)
            }
            (Primitive::Int | Primitive::Long, _) => {
                let mut number = meant.integer(self.long()?);
                if let Some(reader) = reader {
                    reader.give_unit(&mut number);
                }
                number
            }
            (Primitive::Float, _) => Value::float(f32::from_le_bytes(take_array(&mut self.rest)?)),
            (Primitive::Double, _) => Value::Double(f64::from_le_bytes(take_array(&mut self.rest)?)),
            (Primitive::Bytes, Some(Primitive::String)) | (Primitive::String, Some(Primitive::Bytes)) => {
                let bytes = self.bytes()?;
                match (utf8(bytes), primitive) {
                    (Ok(text), Primitive::String) => Value::both(Value::text(text), Value::bytes(bytes)),
                    (Ok(text), _) => Value::both(Value::bytes(bytes), Value::text(text)),
                    (Err(_not_text), _) => Value::bytes(bytes),
                }
            }
            (Primitive::Bytes, _) => meant.bytes(self.bytes()?.into(), self.budget)?,
            (Primitive::String, _) => meant.text(utf8(self.bytes()?)?.into()),
        })
    }

    fn symbol(&mut self, symbols: &'a [String], reader: Option<Type<'a>>) -> Decoded<Value<'a>> {
        let symbol = self.one_of(symbols)?;
        if let Some(NodeType::Enum { symbols: known, default: Some(default), .. }) = reader.map(Type::kind) {
            self.budget.charge(known.len() / 16)?;
            if let Some(default) = default.as_str().filter(|_| !known.contains(symbol)) {
                return Ok(Value::both(Value::text(symbol), Value::text(default)));
            }
        }
        Ok(Value::text(symbol))
    }

    fn map(
        &mut self,
        item: Type<'a>,
        reader: Option<Type<'a>>,
        selection: &Selection,
        depth: usize,
    ) -> Decoded<Value<'a>> {
        let Selection::Fields(wanted) = selection else {
            let mut entries = Vec::new();
            self.blocks(|input| {
                let key = Value::text(utf8(input.bytes()?)?);
                entries.push((input.budget.keep(key)?, input.value(item, reader, &Selection::Whole, depth)?));
                Ok(())
            })?;
            return Ok(Value::Map(entries));
        };
        self.budget.charge(wanted.len())?;
        let mut values = vec![None; wanted.len()];
        self.blocks(|input| match selection.field(input.bytes()?) {
            Some((index, part)) => {
                input.value(item, reader, part, depth).map(|value| values[index] = Some(value))
            }
            None => input.skip(item, depth),
        })?;
        Ok(Value::Selected(values))
    }

    fn record(
        &mut self,
        writer: Type<'a>,
        mut reader: Option<Type<'a>>,
        (selection, wanted): (&Selection, &[(String, Selection)]),
        depth: usize,
    ) -> Decoded<Value<'a>> {
        self.budget.charge(wanted.len())?;
        let mut values = vec![None; wanted.len()];
        let aliases = SelectedAliases::new(self.latest(writer, reader), wanted, |latest, name| {
            Some(&latest.renamed_field(name, Some(writer))?.name)
        });
        for field in writer.fields() {
            if self.lacks(field, depth) {
                reader = Some(writer);
                continue;
            }
            let (start, read) = (self.rest, Counterpart::of(field, writer, reader));
            let mut is_read = false;
            for name in [Some(&field.name), read.new_name].into_iter().flatten() {
                if let Some((index, part)) = selection.field(name.as_bytes()) {
                    (self.rest, is_read) = (start, true);
                    values[index] = Some(self.value(writer.at(field.schema), read.read_as, part, depth)?);
                }
            }
            if !aliases.0.is_empty() {
                for &(_, index) in &aliases.0[aliases.of(read.new_name.unwrap_or(&field.name))] {
                    (self.rest, is_read) = (start, true);
                    let part = &wanted[index].1;
                    values[index] = Some(self.value(writer.at(field.schema), read.read_as, part, depth)?);
                }
            }
            if !is_read {
                self.skip(writer.at(field.schema), depth)?;
            }
        }
        for (value, (name, _)) in values.iter_mut().zip(wanted).filter(|(value, _)| value.is_none()) {
            if let Some((reader, field)) = reader.and_then(|reader| Some((reader, reader.field(name)?))) {
                *value = reader.default_of(field, depth, self.budget)?;
            }
        }
        Ok(Value::Selected(values))
    }

    fn whole_record(
        &mut self,
        writer: Type<'a>,
        reader: Option<Type<'a>>,
        selection: &Selection,
        depth: usize,
    ) -> Decoded<Value<'a>> {
        let aliases = self.latest(writer, reader).and_then(Type::aliases);
        let widened = aliases.and_then(|aliases| aliases.widen(selection));
        let selection = widened.as_ref().unwrap_or(selection);
        let (mut entries, mut renamed) = (Vec::new(), HashSet::new());
        for field in writer.fields() {
            if self.lacks(field, depth) {
                let name = self.budget.keep(Value::text(&field.name))?;
                entries.extend(writer.default_of(field, depth, self.budget)?.map(|default| (name, default)));
                continue;
            }
            let (start, read) = (self.rest, Counterpart::of(field, writer, reader));
            renamed.extend(read.new_name);
            let names = [Some(&field.name), read.new_name].into_iter().flatten();
            let mut names = names.filter(|name| selection.keeps(name)).peekable();
            if names.peek().is_none() {
                self.skip(writer.at(field.schema), depth)?;
            }
            for name in names {
                self.rest = start;
                let value = self.value(writer.at(field.schema), read.read_as, &Selection::Whole, depth)?;
                entries.push((self.budget.keep(Value::text(name))?, value));
            }
        }
        let Some(reader) = reader else { return Ok(Value::record(entries, aliases)) };
        if let Selection::Members(_) = selection {
            self.budget.charge(reader.fields().len() / FIELDS_PER_STEP)?;
        }
        for field in reader.fields() {
            if selection.keeps(&field.name)
                && !writer.has_field(&field.name)
                && !renamed.contains(&field.name)
            {
                let name = self.budget.keep(Value::text(&field.name))?;
                entries.extend(reader.default_of(field, depth, self.budget)?.map(|default| (name, default)));
            }
        }
        Ok(Value::record(entries, aliases))
    }

    /// Returns a value's type in the latest schema.
    #[inline]
    fn latest(&self, writer: Type<'a>, reader: Option<Type<'a>>) -> Option<Type<'a>> {
        if self.is_latest { Some(writer) } else { reader }
    }

    /// Returns whether the data was written before this field was added.
    #[inline]
    fn lacks(&self, field: &Field, depth: usize) -> bool {
        self.may_end_early && self.rest.is_empty() && depth == 1 && field.default.is_some()
    }

    #[inline]
    fn skip(&mut self, writer: Type<'a>, depth: usize) -> Decoded<()> {
        let branch = self.begin(writer)?;
        self.skip_branch(branch, depth)
    }

    fn skip_branch(&mut self, writer: Type<'a>, depth: usize) -> Decoded<()> {
        match writer.kind() {
            NodeType::Primitive(Primitive::Null) | NodeType::Union(_) => Ok(()),
            NodeType::Primitive(Primitive::Boolean) => take(&mut self.rest, 1).map(drop),
            NodeType::Primitive(Primitive::Int | Primitive::Long) => self.long().map(drop),
            NodeType::Primitive(Primitive::Float) => take(&mut self.rest, 4).map(drop),
            NodeType::Primitive(Primitive::Double) => take(&mut self.rest, 8).map(drop),
            NodeType::Primitive(Primitive::Bytes | Primitive::String) => self.bytes().map(drop),
            NodeType::Fixed { size, .. } => take(&mut self.rest, *size).map(drop),
            NodeType::Enum { symbols, .. } => self.one_of(symbols).map(drop),
            NodeType::Array(item) => {
                let depth = deeper(depth)?;
                self.blocks(|input| input.skip(writer.at(*item), depth))
            }
            NodeType::Map(item) => {
                let depth = deeper(depth)?;
                self.blocks(|input| input.bytes().and_then(|_key| input.skip(writer.at(*item), depth)))
            }
            NodeType::Record { fields, .. } => {
                let depth = deeper(depth)?;
                fields.iter().try_for_each(|field| self.skip(writer.at(field.schema), depth))
            }
        }
    }

    /// Calls `read` for each item of an array or map.
    fn blocks(&mut self, mut read: impl FnMut(&mut Self) -> Decoded<()>) -> Decoded<()> {
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                let _block_bytes = self.long()?;
            }
            (0..count.unsigned_abs()).try_for_each(|_| read(self))?;
        }
    }

    #[inline]
    fn long(&mut self) -> Decoded<i64> {
        take_varint(&mut self.rest).map(from_zigzag)
    }

    #[inline]
    fn bytes(&mut self) -> Decoded<&'a [u8]> {
        let length = self.long()?;
        take(&mut self.rest, length)
    }

    #[inline]
    fn one_of<T>(&mut self, choices: &'a [T]) -> Decoded<&'a T> {
        let choice = usize::try_from(self.long()?).ok().and_then(|index| choices.get(index));
        choice.ok_or_else(|| "the index of a union branch or enum symbol is out of range".into())
    }
}

/// What the reader's record makes of a written field.
#[derive(Default)]
struct Counterpart<'a> {
    read_as: Option<Type<'a>>,
    new_name: Option<&'a String>,
}

impl<'a> Counterpart<'a> {
    #[inline]
    fn of(written: &Field, writer: Type<'_>, reader: Option<Type<'a>>) -> Self {
        let Some((reader, field)) = reader.and_then(|reader| Some((reader, reader.field(&written.name)?)))
        else {
            return Self::default();
        };
        let read_as = Some(reader.at(field.schema));
        match field.name == written.name {
            true => Self { read_as, new_name: None },
            false if writer.has_field(&field.name) => Self::default(),
            false => Self { read_as, new_name: Some(&field.name) },
        }
    }
}

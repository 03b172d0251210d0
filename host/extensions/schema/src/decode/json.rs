//! Decoder for JSON.
//!
//! It is weir's own because it skips unselected values without building anything, keeps the digits of long numbers,
//! and accepts the bare `NaN` and `Infinity` that Python writes. A skipped value is still checked, so that a damaged
//! payload gets no verdict.
//!
//! Source: RFC 8259.

pub(super) mod declared;
pub(super) mod plan;
mod redact;
mod scanner;

use std::borrow::Cow;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use self::scanner::Scanner;
use super::aliases::SelectedAliases;
use super::budget::FIELDS_PER_STEP;
use super::hints::{Definition, Meaning, Type};
use super::{
    Aliases, BYTES_PER_STEP, Budget, Decoded, NANOS_PER_MILLI, NANOS_PER_SECOND, Selection, Time, Value,
    Written, deeper, utf8,
};
use crate::avro::{NodeType, Primitive};

/// A number with more digits is not the shortest form of a double, so its digits are kept.
const MAX_DOUBLE_DIGITS: usize = 17;

/// Decodes exactly one value. The definitions are those of the message's schema and of the topic's latest one.
pub(super) fn decode<'a>(
    (writer, reader): (Option<&'a Definition>, Option<&'a Definition>),
    data: &'a [u8],
    selection: &Selection,
    budget: &mut Budget,
) -> Decoded<Value<'a>> {
    let text = utf8(data)?;
    let mut input = Input { scanner: Scanner::new(text.trim_prefix('\u{feff}')), budget };
    let hint = Hint { writer: writer.map(Definition::root), reader: reader.or(writer).map(Definition::root) };
    let value = input.value(hint, selection, 0)?;
    input.scanner.end().map(|()| value)
}

pub(super) fn is_valid(data: &[u8]) -> bool {
    utf8(data).map(Scanner::new).is_ok_and(|mut scanner| scanner.skip().and_then(|()| scanner.end()).is_ok())
}

/// Returns the exact value of a text that is a JSON number.
pub(super) fn number_in(text: &str) -> Option<Value<'static>> {
    let mut scanner = Scanner::new(text);
    let digits = scanner.number().ok().filter(|digits| digits.len() == text.len())?;
    Some(Value::Decimal(digits.to_owned().into()))
}

/// The declared types of a value. JSON data need not follow them.
#[derive(Clone, Copy)]
struct Hint<'a> {
    /// Gives units.
    writer: Option<Type<'a>>,
    /// Gives defaults.
    reader: Option<Type<'a>>,
}

impl<'a> Hint<'a> {
    fn map(self, part: impl Fn(Type<'a>) -> Option<Type<'a>>) -> Self {
        Self { writer: self.writer.and_then(&part), reader: self.reader.and_then(&part) }
    }

    #[inline]
    fn with_unit(self, mut value: Value<'a>) -> Value<'a> {
        for declared in [self.writer, self.reader].into_iter().flatten() {
            declared.give_unit(&mut value);
        }
        value
    }

    fn member(self, name: &str) -> Self {
        self.map(|parent| parent.items().or_else(|| Some(parent.at(parent.field(name)?.schema))))
    }
}

struct Input<'a, 'b> {
    scanner: Scanner<'a>,
    budget: &'b mut Budget,
}

impl<'a> Input<'a, '_> {
    fn value(&mut self, hint: Hint<'a>, selection: &Selection, depth: usize) -> Decoded<Value<'a>> {
        let first = self.scanner.peek();
        let hint = hint.map(|declared| declared.for_json(first));
        let value = match (first, selection) {
            (b'{', Selection::Fields(wanted)) => self.object(hint, (selection, wanted), deeper(depth)?)?,
            (b'{', _) => self.whole_object(hint, selection, deeper(depth)?)?,
            (b'[' | b'"', Selection::Fields(_)) => self.scanner.skip().map(|()| Value::Skipped)?,
            (b'[', _) => {
                let (mut items, item, depth) = (Vec::new(), hint.map(Type::items), deeper(depth)?);
                let mut has_more = self.scanner.open(b']');
                while has_more {
                    items.push(self.value(item, selection.of_item(), depth)?);
                    has_more = self.scanner.next(b']')?;
                }
                hint.with_unit(list(items, hint.writer))
            }
            (b'"', _) => text(self.scanner.string()?, hint.writer)?,
            _ => match self.scanner.word() {
                Some(word) => word,
                None => hint.with_unit(number(self.scanner.number()?, hint.writer)?),
            },
        };
        self.budget.keep(value)
    }

    fn object(
        &mut self,
        hint: Hint<'a>,
        (selection, wanted): (&Selection, &[(String, Selection)]),
        depth: usize,
    ) -> Decoded<Value<'a>> {
        self.budget.charge(wanted.len())?;
        let mut values = vec![None; wanted.len()];
        let aliases =
            SelectedAliases::new(hint.reader, wanted, |latest, name| latest.written_name(name, hint.writer));
        // A member with the alias itself as its name takes precedence, and may come later.
        let mut starts = vec![None; aliases.0.len()];
        let mut has_more = self.scanner.open(b'}');
        while has_more {
            let name = self.scanner.name()?;
            if !starts.is_empty() {
                starts[aliases.of(&name)].fill(Some(self.scanner));
            }
            match selection.field(name.as_bytes()) {
                Some((index, part)) => values[index] = Some(self.value(hint.member(&name), part, depth)?),
                None => self.scanner.skip()?,
            }
            has_more = self.scanner.next(b'}')?;
        }
        let Some(reader) = hint.reader else { return Ok(Value::Selected(values)) };
        for (&(name, index), start) in aliases.0.iter().zip(starts) {
            values[index] = match (values[index].take(), start) {
                (None, Some(start)) => {
                    Some(self.reread(start, hint.member(name), &wanted[index].1, depth)?)
                }
                (None, None) => match reader.field(name).filter(|field| field.name == name) {
                    Some(field) => reader.default_of(field, depth, self.budget)?,
                    None => None,
                },
                (own, _) => own,
            };
        }
        for (value, (name, _)) in values.iter_mut().zip(wanted).filter(|(value, _)| value.is_none()) {
            if let Some(field) = reader.field(name).filter(|field| field.name == *name) {
                *value = reader.default_of(field, depth, self.budget)?;
            }
        }
        Ok(Value::Selected(values))
    }

    /// Decodes a value that has been passed. Skipping is free only because each byte is skipped once.
    fn reread(
        &mut self,
        start: Scanner<'a>,
        hint: Hint<'a>,
        selection: &Selection,
        depth: usize,
    ) -> Decoded<Value<'a>> {
        let mut input = Input { scanner: start, budget: self.budget };
        let value = input.value(hint, selection, depth)?;
        input.budget.charge((input.scanner.offset() - start.offset()) / BYTES_PER_STEP)?;
        Ok(value)
    }

    /// Returns the aliases of an object, which lead to the names of the message's own schema.
    fn aliases(&mut self, Hint { writer, reader }: Hint<'a>) -> Decoded<Option<Aliases>> {
        let Some((reader, aliases)) = reader.and_then(|it| Some((it, it.aliases()?))) else {
            return Ok(None);
        };
        if writer.is_none_or(|writer| std::ptr::eq(writer.definition, reader.definition)) {
            return Ok(Some(aliases.clone()));
        }
        let mut pairs = Vec::new();
        for alias in aliases.names() {
            let Some(field) = reader.field(alias) else { continue };
            self.budget.charge(1 + 2 * field.aliases.len() / FIELDS_PER_STEP)?;
            for name in [alias, &field.name] {
                pairs.extend(reader.written_name(name, writer).map(|written| (name, written)));
            }
        }
        Ok(Aliases::new(pairs.into_iter()))
    }

    fn whole_object(&mut self, hint: Hint<'a>, selection: &Selection, depth: usize) -> Decoded<Value<'a>> {
        let aliases = self.aliases(hint)?;
        let widened = aliases.as_ref().and_then(|aliases| aliases.widen(selection));
        let selection = widened.as_ref().unwrap_or(selection);
        let mut entries = Vec::new();
        let mut has_more = self.scanner.open(b'}');
        while has_more {
            let name = self.scanner.name()?;
            if selection.keeps(&name) {
                let value = self.value(hint.member(&name), &Selection::Whole, depth)?;
                entries.push((self.budget.keep(Value::Text(name))?, value));
            } else {
                self.scanner.skip()?;
            }
            has_more = self.scanner.next(b'}')?;
        }
        let Some(reader) = hint.reader else { return Ok(Value::Map(entries)) };
        self.budget.charge(reader.fields().len() / FIELDS_PER_STEP)?;
        let mut nulls = Vec::new();
        let presence = present_fields(reader, aliases.as_ref(), &entries);
        for (field, is_present) in reader.fields().iter().zip(presence) {
            if !is_present
                && selection.keeps(&field.name)
                && let Some(default) = reader.default_of(field, depth, self.budget)?
            {
                let added = if default == Value::Null { &mut nulls } else { &mut entries };
                added.push((self.budget.keep(Value::text(&field.name))?, default));
            }
        }
        // Java gives every reference a null default, and omits nulls. As entries, they would change `in` and `size`.
        let record = |entries| Value::record(entries, aliases.as_ref());
        Ok(if nulls.is_empty() { record(entries) } else { Value::both(record(entries), record(nulls)) })
    }
}

/// Returns for each field of a record whether an entry has its name, or the one that it had in the message's schema.
fn present_fields(
    record: Type<'_>,
    aliases: Option<&Aliases>,
    entries: &[(Value<'_>, Value<'_>)],
) -> Vec<bool> {
    let (fields, mut next) = (record.fields(), 0);
    let mut is_present = vec![false; fields.len()];
    for (key, _) in entries {
        let Value::Text(name) = key else { continue };
        let is_former = |new: &str| aliases.and_then(|it| it.member(new)) == Some(name);
        let has_name = |index: &usize| {
            fields.get(*index).is_some_and(|field| field.name == *name || is_former(&field.name))
        };
        // Most producers keep the order of the schema.
        if let Some(index) = Some(next).filter(has_name).or_else(|| record.index_of(name).filter(has_name)) {
            is_present[index] = true;
            next = index + 1;
        }
    }
    is_present
}

fn list<'a>(items: Vec<Value<'a>>, declared: Option<Type<'a>>) -> Value<'a> {
    let part = |item: &Value<'_>| if let Value::Int(part) = item { (*part).try_into().ok() } else { None };
    let is_time = declared.is_some_and(|it| matches!(it.meaning(), Meaning::Time { .. }));
    match is_time.then(|| Time::from_parts(items.iter().map(part))).flatten() {
        Some(time) => Value::both(Value::List(items), Value::Time(Box::new(time))),
        None => Value::List(items),
    }
}

fn text<'a>(text: Cow<'a, str>, declared: Option<Type<'a>>) -> Decoded<Value<'a>> {
    let Some(declared) = declared else { return Ok(Value::Text(text)) };
    let second = match (declared.kind(), declared.meaning(), &*text) {
        // Jackson writes these doubles as strings.
        (NodeType::Primitive(Primitive::Float | Primitive::Double), _, "NaN" | "Infinity" | "-Infinity") => {
            Value::Double(text.parse().unwrap_or(f64::NAN))
        }
        (_, Meaning::Decimal { .. } | Meaning::BigDecimal, _) => number_in(&text)
            .filter(|_| BASE64_STANDARD.decode(&*text).is_err())
            .ok_or("a decimal is written as a string that may be base64; write it as a number")?,
        // Java and Go write bytes in base64. Python writes them as text, so that stays the first reading.
        (NodeType::Primitive(Primitive::Bytes), ..) => Value::Bytes(
            BASE64_STANDARD.decode(&*text).unwrap_or_else(|_plain| text.as_bytes().into()).into(),
        ),
        _ => return Ok(declared.text(text)),
    };
    Ok(Value::both(Value::Text(text), second))
}

fn number<'a>(digits: &'a str, declared: Option<Type<'a>>) -> Decoded<Value<'a>> {
    // Go and Python write a whole double without a fraction.
    let is_double =
        matches!(declared.map(Type::kind), Some(NodeType::Primitive(Primitive::Float | Primitive::Double)));
    if !is_double && let Ok(integer) = digits.parse::<i64>() {
        return Ok(match declared {
            // Python writes the number of an enum member, and registers only the symbols.
            Some(declared) if matches!(declared.kind(), NodeType::Enum { .. }) => {
                Value::UnnamedMember(integer)
            }
            Some(declared) => declared.integer(integer),
            None => Value::Int(integer),
        });
    }
    if !is_double && let Ok(integer) = digits.parse::<u64>() {
        return Ok(Value::UInt(integer));
    }
    let double =
        digits.parse::<f64>().ok().filter(|double| double.is_finite()).ok_or("a number is out of range")?;
    // Jackson writes an `Instant` as seconds with nine decimals, whichever unit the definition names.
    if let Some(Meaning::Time { is_span, .. } | Meaning::JavaTime { is_span }) = declared.map(Type::meaning)
        && let Some(nanos) = jackson_nanos(digits, is_span)
    {
        let written = Written::Seconds(double);
        return Ok(Value::Time(Box::new(Time { nanos, is_span, written, unit: NANOS_PER_MILLI })));
    }
    let mantissa = digits.split(['e', 'E']).next().unwrap_or(digits).trim_start_matches(['-', '0', '.']);
    let is_long = mantissa.bytes().filter(u8::is_ascii_digit).count() > MAX_DOUBLE_DIGITS;
    Ok(match declared.map(Type::meaning) {
        Some(Meaning::Decimal { .. } | Meaning::BigDecimal | Meaning::NumberText) => {
            Value::Decimal(digits.into())
        }
        _ if is_long => Value::LongNumber(digits.into()),
        _ => Value::Double(double),
    })
}

fn jackson_nanos(digits: &str, is_span: bool) -> Option<i128> {
    let (seconds, fraction) =
        digits.split_once('.').filter(|(_, fraction)| fraction.len() == 9 || digits == "0.0")?;
    let (seconds, fraction) = (seconds.parse::<i64>().ok()?, fraction.parse::<i32>().ok()?);
    // For an instant before 1970, it writes the seconds rounded down, and the nanoseconds after them.
    let sign = if is_span && digits.starts_with('-') { -1 } else { 1 };
    Some(i128::from(seconds) * i128::from(NANOS_PER_SECOND) + i128::from(sign * fraction))
}

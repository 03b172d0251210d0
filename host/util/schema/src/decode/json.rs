//! Decoder for JSON.
//!
//! It is weir's own because it skips unselected values without building anything, keeps the digits of long numbers,
//! and accepts the bare `NaN` and `Infinity` that Python writes. A skipped value is still checked, so that a damaged
//! payload gets no verdict.
//!
//! Source: RFC 8259.

mod scanner;

use std::borrow::Cow;

use self::scanner::Scanner;
use super::hints::{Definition, Meaning, Type};
use super::{Budget, Decoded, NANOS_PER_SECOND, Selection, Time, Value, Written, deeper, utf8};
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
    let mut input = Input { scanner: Scanner::new(text.strip_prefix('\u{feff}').unwrap_or(text)), budget };
    let hint = Hint { writer: writer.map(Definition::root), reader: reader.or(writer).map(Definition::root) };
    let value = input.value(hint, selection, 0)?;
    input.scanner.end().map(|()| value)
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
        let hint = hint.map(Type::without_null);
        let value = match (self.scanner.peek(), selection) {
            (b'{', Selection::Whole) => self.whole_object(hint, deeper(depth)?)?,
            (b'{', Selection::Fields(wanted)) => self.object(hint, (selection, wanted), deeper(depth)?)?,
            (b'[' | b'"', Selection::Fields(_)) => self.scanner.skip().map(|()| Value::Skipped)?,
            (b'[', Selection::Whole) => {
                let (mut items, hint, depth) = (Vec::new(), hint.map(Type::items), deeper(depth)?);
                let mut has_more = self.scanner.open(b']');
                while has_more {
                    items.push(self.value(hint, selection, depth)?);
                    has_more = self.scanner.next(b']')?;
                }
                Value::List(items)
            }
            (b'"', Selection::Whole) => text(self.scanner.string()?, hint.writer),
            _ => match self.scanner.word() {
                Some(word) => word,
                None => number(self.scanner.number()?, hint.writer)?,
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
        let mut has_more = self.scanner.open(b'}');
        while has_more {
            let name = self.scanner.name()?;
            match selection.field(name.as_bytes()) {
                Some((index, part)) => values[index] = Some(self.value(hint.member(&name), part, depth)?),
                None => self.scanner.skip()?,
            }
            has_more = self.scanner.next(b'}')?;
        }
        let Some(reader) = hint.reader else { return Ok(Value::Selected(values)) };
        for (value, (name, _)) in values.iter_mut().zip(wanted).filter(|(value, _)| value.is_none()) {
            if let Some(field) = reader.field(name).filter(|field| field.name == *name) {
                *value = reader.default_of(field, depth, self.budget)?;
            }
        }
        Ok(Value::Selected(values))
    }

    fn whole_object(&mut self, hint: Hint<'a>, depth: usize) -> Decoded<Value<'a>> {
        let mut entries = Vec::new();
        let mut has_more = self.scanner.open(b'}');
        while has_more {
            let name = self.scanner.name()?;
            let value = self.value(hint.member(&name), &Selection::Whole, depth)?;
            entries.push((self.budget.keep(Value::Text(name))?, value));
            has_more = self.scanner.next(b'}')?;
        }
        let Some(reader) = hint.reader else { return Ok(Value::Map(entries)) };
        self.budget.charge(reader.fields().len() / 16)?;
        // Java gives every reference a null default, and omits nulls. Adding those would change `in` and `size`.
        for field in
            reader.fields().iter().filter(|field| field.default.as_ref().is_some_and(|it| !it.is_null()))
        {
            self.budget.charge(entries.len() / 16)?;
            let name = Value::text(&field.name);
            if entries.iter().all(|(key, _)| *key != name) {
                let name = self.budget.keep(name)?;
                entries.extend(reader.default_of(field, depth, self.budget)?.map(|default| (name, default)));
            }
        }
        Ok(Value::Map(entries))
    }
}

fn text<'a>(text: Cow<'a, str>, declared: Option<Type<'a>>) -> Value<'a> {
    match (declared.map(Type::kind), &*text) {
        // Jackson writes these doubles as strings.
        (
            Some(NodeType::Primitive(Primitive::Float | Primitive::Double)),
            "NaN" | "Infinity" | "-Infinity",
        ) => {
            let number = Value::Double(text.parse().unwrap_or(f64::NAN));
            Value::both(Value::Text(text), number)
        }
        _ => Value::Text(text),
    }
}

fn number<'a>(digits: &'a str, declared: Option<Type<'a>>) -> Decoded<Value<'a>> {
    if let Ok(integer) = digits.parse::<i64>() {
        return Ok(match declared {
            // Python writes the number of an enum member, and registers only the symbols.
            Some(declared) if matches!(declared.kind(), NodeType::Enum { .. }) => {
                Value::UnnamedMember(integer)
            }
            Some(declared) => declared.integer(integer),
            None => Value::Int(integer),
        });
    }
    if let Ok(integer) = digits.parse::<u64>() {
        return Ok(Value::UInt(integer));
    }
    let double =
        digits.parse::<f64>().ok().filter(|double| double.is_finite()).ok_or("a number is out of range")?;
    // Jackson writes an `Instant` as seconds with nine decimals, whichever unit the definition names.
    if let Some(Meaning::Time { is_span, .. } | Meaning::JavaTime { is_span }) = declared.map(Type::meaning)
        && let Some(nanos) = jackson_nanos(digits)
    {
        return Ok(Value::Time(Box::new(Time { nanos, is_span, written: Written::Seconds(double) })));
    }
    let mantissa = digits.split(['e', 'E']).next().unwrap_or(digits).trim_start_matches(['-', '0', '.']);
    let is_exact = mantissa.bytes().filter(u8::is_ascii_digit).count() > MAX_DOUBLE_DIGITS;
    Ok(if is_exact { Value::Decimal(digits.into()) } else { Value::Double(double) })
}

fn jackson_nanos(digits: &str) -> Option<i128> {
    let (seconds, fraction) =
        digits.split_once('.').filter(|(_, fraction)| fraction.len() == 9 || digits == "0.0")?;
    let (seconds, fraction) = (seconds.parse::<i64>().ok()?, fraction.parse::<i32>().ok()?);
    let sign = if digits.starts_with('-') { -1 } else { 1 };
    Some(i128::from(seconds) * i128::from(NANOS_PER_SECOND) + i128::from(sign * fraction))
}

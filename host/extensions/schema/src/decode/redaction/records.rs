//! The search for records among the values that a filter reads. A rule with `..` can change any record, but no other value.

use super::PayloadRead;
use crate::decode::{Budget, Format, RawMessage, Selection, Undecodable, Value};

impl PayloadRead {
    /// Returns the first of `reads` that finds a record in a message, or a list with one.
    ///
    /// # Errors
    /// Fails if the payload cannot be decoded.
    pub fn find_record<'r>(
        reads: &'r [Self],
        format: &Format,
        message: &RawMessage<'_>,
    ) -> Result<Option<&'r Self>, Undecodable> {
        let mut selection = Selection::default();
        for read in reads {
            let names = Vec::from_iter(read.path.iter().map_while(Clone::clone));
            *selection.add(&names) = Selection::Whole;
        }
        let payload = format.payload(message, &selection, &mut Budget::default())?;
        Ok(reads.iter().find(|read| has_record(&payload, &selection, &read.path)))
    }
}

fn has_record(value: &Value<'_>, selection: &Selection, path: &[Option<String>]) -> bool {
    match (value, path) {
        (Value::Both(readings), _) => readings.iter().any(|reading| has_record(reading, selection, path)),
        (Value::Aliased(record, aliases), [Some(name), rest @ ..])
            if let Some(member) = aliases.member(name) =>
        {
            has_record(record, selection, path)
                || has_record(record, selection, &[&[Some(member.to_owned())], rest].concat())
        }
        (Value::Aliased(record, _), _) => has_record(record, selection, path),
        (Value::Selected(values), [Some(name), rest @ ..]) => {
            let member =
                selection.field(name.as_bytes()).and_then(|(at, part)| Some((values[at].as_ref()?, part)));
            member.is_some_and(|(member, part)| has_record(member, part, rest))
        }
        (Value::Map(entries), [Some(name), rest @ ..]) => entries.iter().any(|(key, member)| {
            let may_be_named = if let Value::Text(key) = key { key == name } else { true };
            may_be_named && has_record(member, selection, rest)
        }),
        // A computed name may be the one that the rule searches for.
        (Value::Selected(_) | Value::Map(_), _) => true,
        (Value::List(items), _) => {
            items.iter().any(|item| has_record(item, selection, path.get(1..).unwrap_or_default()))
        }
        _ => false,
    }
}

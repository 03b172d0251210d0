//! The properties and payload fields that an expression reads, and that some messages all lack.

use weir_types::{Cell, Field, ReadName};

use crate::budget;
use crate::evaluate::Message;
use crate::payload::{Decoded, Found};
use crate::program::{Input, Program, Source};

/// Finds the names that no message has. A payload that cannot be decoded has no field.
pub(crate) fn names<'a>(
    program: &Program,
    messages: impl Iterator<Item = Message<'a>> + Clone,
    in_payload: bool,
) -> Vec<ReadName> {
    let (mut absent, mut paths) = (Vec::new(), Vec::new());
    for (index, field) in program.fields.iter().enumerate() {
        if let Field::Property(name) = field
            && messages.clone().all(|message| matches!(message.cell(index), Cell::Missing))
        {
            absent.push(ReadName::Property(name.clone()));
        }
    }
    for input in program.inputs.iter().filter(|_| in_payload) {
        if let Input::Read { source: source @ Source::Payload(path), .. } = input
            && !path.is_empty()
            && !paths.contains(&(source, path))
        {
            paths.push((source, path));
        }
    }
    for message in messages {
        let Some((source, _)) = paths.first() else { break };
        budget::reset();
        let Ok(value) = budget::decoding(|budget| message.decode(source, &program.selection, budget)) else {
            continue;
        };
        let decoded = Decoded::new(value);
        paths.retain(|(_, path)| {
            matches!(decoded.find(&program.selection, path), Found::Missing | Found::NoObject(_))
        });
    }
    absent.extend(paths.into_iter().map(|(source, _)| ReadName::Payload(program.name_of(source))));
    absent
}

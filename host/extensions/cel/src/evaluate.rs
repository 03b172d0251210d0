//! Evaluation of a program on one message.

use std::sync::OnceLock;

use cel::common::types::{CelInt, CelNull, CelString};
use cel::common::value::CowVal;
use cel::context::VariableResolver;
use cel::{ExecutionError, Value};
use weir_types::message::ColumnMapping;
use weir_types::{Cell, Field, Messages};

use crate::functions::{CONTEXT, boolean, is_null};
use crate::payload::{Decoded, Found};
use crate::program::{Access, Input, Program};
use crate::{budget, failure};

/// Returns whether a message matches, or the reason why it cannot be evaluated.
pub(crate) fn evaluate(
    program: &Program,
    messages: &Messages<'_>,
    mapping: &ColumnMapping,
    row: u32,
) -> Result<bool, String> {
    budget::reset();
    let inputs = MessageInputs { program, messages, mapping, row, payload: OnceLock::new() };
    let mut context = CONTEXT.new_inner_scope();
    context.set_variable_resolver(&inputs);
    let result = Value::resolve(&program.tree, &context);
    // `||` and `&&` can absorb the error of an exhausted budget.
    budget::check().map_err(|exhausted| exhausted.to_string())?;
    match (result, inputs.payload.get()) {
        (Ok(Value::Bool(matches)), _) => Ok(matches),
        (Ok(other), _) => Err(format!("expected the result to be a bool, found {}", other.type_of())),
        (Err(_), Some(Err(undecodable))) => Err(undecodable.clone()),
        (Err(ExecutionError::UndeclaredReference(variable)), _) => {
            Err(failure::missing(&program.source_of(&variable)))
        }
        (Err(error), _) => Err(failure::describe(&error, program)),
    }
}

/// Supplies a program's inputs. The library reports an input without a value as an undeclared variable.
struct MessageInputs<'a> {
    program: &'a Program,
    messages: &'a Messages<'a>,
    mapping: &'a ColumnMapping,
    row: u32,
    /// Decoded on first use, because properties often decide the result.
    payload: OnceLock<Result<Decoded<'a>, String>>,
}

impl VariableResolver for MessageInputs<'_> {
    fn resolve<'b>(&'b self, variable: &str) -> Option<CowVal<'b, 'b>> {
        let value = match self.program.input(variable)? {
            Input::Constant(value) => CowVal::Borrowed(&**value),
            Input::Field(index, Access::Presence) => boolean(self.cell(*index) != Cell::Missing),
            Input::Field(index, Access::Value) => match (self.cell(*index), &self.program.fields[*index]) {
                (Cell::Text(text), _) => CowVal::owned(CelString::from(text)),
                (Cell::Number(number), _) => CowVal::owned(CelInt::from(number)),
                (_, Field::Property(_)) => return None,
                _ => CowVal::owned(CelNull),
            },
            Input::Payload(path, access) => {
                let payload = self.payload.get_or_init(|| self.decode()).as_ref().ok()?;
                match (self.program.selection.find(payload, path), access) {
                    (Found::Value(value), Access::Value) => CowVal::Borrowed(value),
                    (_, Access::Value) => return None,
                    (Found::Value(value), Access::Presence) => boolean(!is_null(value)),
                    (found, Access::Presence) => boolean(matches!(found, Found::Skipped)),
                }
            }
        };
        budget::charge_value(&*value).ok().map(|_| value)
    }
}

impl<'a> MessageInputs<'a> {
    fn cell(&self, field: usize) -> Cell<'a> {
        self.mapping.column(field).map_or(Cell::Missing, |column| self.messages.cell(self.row, column))
    }

    fn decode(&self) -> Result<Decoded<'a>, String> {
        let cell = |field| self.program.index_of(&field).map(|index| self.cell(index));
        let schema_type =
            if let Some(Cell::Text(name)) = cell(Field::SchemaType) { Some(name) } else { None };
        let definition =
            if let Some(Cell::Bytes(bytes)) = cell(Field::SchemaDefinition) { bytes } else { &[] };
        let payload = self.messages.payload(self.row).ok_or("the message has no payload")?;
        self.program.selection.decode(payload, schema_type, definition)
    }
}

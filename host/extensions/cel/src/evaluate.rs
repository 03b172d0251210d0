//! Evaluation of a program on one message.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use cel::ExecutionError;
use cel::common::types::{CelBool, CelNull, CelOptional, CelString};
use cel::common::value::CowVal;
use cel::context::VariableResolver;
use weir_schema::decode::{Budget, Format, RawMessage, Selection, Undecodable, Value};
use weir_text::{Reason, reason};
use weir_types::message::ColumnMapping;
use weir_types::{Cell, Field, Messages};

use crate::moment::Moment;
use crate::operand::Operand;
use crate::payload::{Decoded, Found};
use crate::plan::{Evaluated, Inputs, input_index};
use crate::program::{Access, Input, Program, Source};
use crate::value::{Note, boolean, is_unset, noted};
use crate::{budget, failure};

/// One message of a batch, with the columns of a program's fields.
#[derive(Clone, Copy)]
pub(crate) struct Message<'a> {
    pub(crate) messages: &'a Messages<'a>,
    pub(crate) mapping: &'a ColumnMapping,
    pub(crate) row: u32,
}

impl<'a> Message<'a> {
    pub(crate) fn cell(&self, field: usize) -> Cell<'a> {
        self.mapping.column(field).map_or(Cell::Missing, |column| self.messages.cell(self.row, column))
    }

    /// Decodes the payload, the key or the text.
    pub(crate) fn decode(
        &self,
        source: &Source,
        selection: &Selection,
        budget: &mut Budget,
    ) -> Result<Value<'a>, Undecodable> {
        let (format, message): (&'a Format, RawMessage<'a>) = self.messages.encoded(self.row)?;
        match source {
            Source::Key(_) => format.key(&message, budget),
            Source::PayloadText => Ok(format.text(&message)?.map_or(Value::Null, Value::Text)),
            Source::Payload(_) | Source::Field(_) => format.payload(&message, selection, budget),
        }
    }
}

/// Returns whether a message matches, or the reason why it cannot be evaluated.
pub(crate) fn evaluate(program: &Program, message: Message<'_>) -> Result<bool, Reason> {
    evaluate_partly(program, message, &[])
}

/// Like [`evaluate`], without the fields that have these indexes. It fails if the result depends on one of them.
pub(crate) fn evaluate_partly(
    program: &Program,
    message: Message<'_>,
    unknown: &[usize],
) -> Result<bool, Reason> {
    // Evaluation does not modify the program, so it stays usable after a panic.
    let result = catch_unwind(AssertUnwindSafe(|| run(program, message, unknown)));
    result.unwrap_or_else(|_| Err("the CEL evaluator panicked".into()))
}

fn run(program: &Program, message: Message<'_>, unknown: &[usize]) -> Result<bool, Reason> {
    budget::reset();
    let inputs = MessageInputs { program, message, unknown, parts: Default::default() };
    let result = program.plan.evaluate(&inputs);
    // `||` and `&&` can absorb the error of an exhausted budget.
    budget::check().map_err(|exhausted| exhausted.to_string())?;
    match result {
        Ok(value) => value
            .downcast_ref::<CelBool>()
            .map(|matches| *matches.inner())
            .ok_or_else(|| reason!("expected the result to be a bool, found {}", value.get_type().name())),
        Err(ExecutionError::UndeclaredReference(variable)) => Err(inputs.why_missing(&variable)),
        Err(error) => Err(failure::describe(&error, &program.selected_names).into()),
    }
}

/// Supplies a program's inputs. The library reports an input without a value as an undeclared variable.
struct MessageInputs<'a> {
    program: &'a Program,
    message: Message<'a>,
    unknown: &'a [usize],
    /// The payload, the key and the text. Each is decoded on first use, because properties often decide the result.
    parts: [OnceLock<Result<Decoded<'a>, Undecodable>>; 3],
}

impl VariableResolver for MessageInputs<'_> {
    fn resolve<'b>(&'b self, variable: &str) -> Option<CowVal<'b, 'b>> {
        self.read(input_index(variable)?).map(Operand::boxed)
    }
}

impl Inputs for MessageInputs<'_> {
    #[inline]
    fn input(&self, index: usize) -> Evaluated<'_> {
        self.read(index).ok_or_else(|| ExecutionError::UndeclaredReference(format!("@{index}").into()))
    }
}

impl<'a> MessageInputs<'a> {
    #[inline]
    fn read(&self, index: usize) -> Option<Operand<'_>> {
        let (source, access, is_metered) = match self.program.inputs.get(index)? {
            Input::Constant { value, steps } => {
                return budget::charge(*steps).ok().map(|()| CowVal::Borrowed(&**value).into());
            }
            Input::Read { source, access, is_metered } => (source, *access, *is_metered),
        };
        let (value, is_set) = match source {
            Source::Field(index) if self.unknown.contains(index) => return None,
            Source::Field(index) => self.field(*index),
            _ => match self.find(source).ok()? {
                Found::Value(value) => {
                    (Some(CowVal::Borrowed(value).into()), access == Access::Value || !is_unset(value))
                }
                Found::Skipped { is_set } => (None, is_set),
                Found::Missing => (None, false),
                Found::NoObject(_) => return None,
            },
        };
        match &value {
            Some(value) if access == Access::Optional || (is_metered && access == Access::Value) => {
                budget::charge_value(&**value).map(drop).ok()?;
            }
            _ => budget::charge(1).ok()?,
        }
        match access {
            Access::Value => value,
            Access::Presence => Some(boolean(is_set).into()),
            Access::Optional => {
                let value = value.filter(|_| is_set).map(|value| value.boxed().into_owned());
                Some(CowVal::owned(CelOptional::from(value)).into())
            }
        }
    }

    /// Returns the value of a field, and whether it is set.
    fn field(&self, index: usize) -> (Option<Operand<'a>>, bool) {
        let value = match (self.message.cell(index), &self.program.fields[index]) {
            (Cell::Text(text), Field::Topic) => {
                CowVal::Owned(noted(Box::new(CelString::from(text)), Note::Topic)).into()
            }
            (Cell::Text(text), _) => Operand::Text(text.into()),
            (Cell::Number(millis), Field::PublishTime) => {
                CowVal::Owned(Moment::from_millis(millis).to_number(false)).into()
            }
            (Cell::Number(number), Field::EventTime) => {
                CowVal::Owned(Moment::of_producer(number).to_number(false)).into()
            }
            (Cell::Number(number), _) => Operand::Int(number.into()),
            (_, Field::Property(_)) => return (None, false),
            _ => CowVal::owned(CelNull).into(),
        };
        (Some(value), true)
    }

    fn find<'b>(&'b self, source: &'b Source) -> Result<Found<'b>, &'b Undecodable> {
        let (part, path) = match source {
            Source::Payload(path) => (0, path.as_slice()),
            Source::Key(path) => (1, path.as_slice()),
            Source::PayloadText | Source::Field(_) => (2, &[][..]),
        };
        let selection = &self.program.selection;
        let decode =
            || budget::decoding(|budget| self.message.decode(source, selection, budget)).map(Decoded::new);
        let decoded: &Decoded<'b> = self.parts[part].get_or_init(decode).as_ref()?;
        Ok(decoded.find(selection, path))
    }

    fn why_missing(&self, variable: &str) -> Reason {
        let Some(Input::Read { source, .. }) =
            input_index(variable).and_then(|index| self.program.inputs.get(index))
        else {
            return reason!("`{variable}` does not support the types of its operands");
        };
        let name = self.program.name_of(source);
        let parent = match (source, (!matches!(source, Source::Field(_))).then(|| self.find(source))) {
            (_, Some(Err(Undecodable(reason)))) => return reason.clone(),
            (Source::Payload(path), Some(Ok(Found::NoObject(depth)))) => {
                Source::Payload(path[..depth].to_vec())
            }
            (Source::Key(path), Some(Ok(Found::NoObject(depth)))) => Source::Key(path[..depth].to_vec()),
            _ => return failure::missing(&name).into(),
        };
        reason!("{name} is missing, because {} is not an object", self.program.name_of(&parent))
    }
}

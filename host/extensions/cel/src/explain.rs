//! The condition that decides a verdict, and the values that it reads.

mod conditions;

use weir_model::Explanation;
use weir_schema::decode::{Budget, Selection, Value};
use weir_types::filter::shown_values;
use weir_types::message::ColumnMapping;
use weir_types::{Cell, Field, Messages};

use crate::compile::compile;
use crate::evaluate::{Message, evaluate};
use crate::program::{Input, Program, Source};

/// The conditions of an expression, compiled.
pub(crate) struct Explainer(Vec<(String, Program)>);

impl Explainer {
    pub(crate) fn new(expression: &str) -> Self {
        let compiled = |text: &str| Some((text.to_owned(), compile(text).ok()?));
        Self(conditions::split(expression).into_iter().filter_map(compiled).collect())
    }

    /// Explains the result of `program`, which is the compiled `expression`.
    pub(crate) fn explain(
        &self,
        expression: &str,
        program: &Program,
        messages: &Messages<'_>,
        row: u32,
    ) -> Explanation {
        let with = |program: &Program, work: &mut dyn FnMut(Message<'_>)| {
            let mut mapping = None;
            work(Message {
                messages,
                mapping: ColumnMapping::of(&mut mapping, &program.fields, messages.fields()),
                row,
            });
        };
        let result_of = |program: &Program| {
            let mut result = None;
            with(program, &mut |message| result = evaluate(program, message).ok());
            result
        };
        let result = result_of(program);
        let mut parts = self.0.iter().map(|(text, part)| (text.as_str(), part));
        let deciding = (result != Some(true)).then(|| parts.find(|(_, part)| result_of(part) == result));
        let deciding = deciding.map(|found| found.unwrap_or((expression, program)));
        let (program, mut values) = (deciding.map_or(program, |(_, part)| part), Vec::new());
        with(program, &mut |message| values = read_values(program, message));
        let mut explanation = Explanation::default();
        explanation.result = result.map_or("failed".to_owned(), |result| result.to_string());
        explanation.condition = deciding.map(|(text, _)| text.to_owned());
        (explanation.expression, explanation.values) = (expression.to_owned(), values);
        explanation
    }
}

fn read_values(program: &Program, message: Message<'_>) -> Vec<(String, String)> {
    let mut sources = Vec::new();
    for input in &program.inputs {
        if let Input::Read { source, .. } = input
            && !sources.contains(&source)
        {
            sources.push(source);
        }
    }
    shown_values(sources.into_iter().map(|source| (program.name_of(source), show(program, source, message))))
}

fn show(program: &Program, source: &Source, message: Message<'_>) -> Option<String> {
    let path = match source {
        Source::Payload(path) | Source::Key(path) => path.as_slice(),
        Source::PayloadText => &[],
        Source::Field(index) => {
            return match (message.cell(*index), &program.fields[*index]) {
                (Cell::Text(text), _) => Some(Value::Text(text.into()).to_string()),
                (Cell::Number(number), _) => Some(number.to_string()),
                (_, Field::Property(_)) => None,
                (_, Field::Role) => Some("null (this evaluation has no consumer's role)".to_owned()),
                _ => Some("null".to_owned()),
            };
        }
    };
    let mut selection = Selection::default();
    *selection.add(path) = Selection::Whole;
    let Ok(decoded) = message.decode(source, &selection, &mut Budget::default()) else {
        return Some("(cannot be decoded)".to_owned());
    };
    let value = path.iter().try_fold(&decoded, |value, name| match default_of(value) {
        Value::Selected(fields) => fields.first()?.as_ref(),
        Value::Map(entries) => {
            entries.iter().rfind(|(key, _)| matches!(key, Value::Text(key) if key == name)).map(|it| &it.1)
        }
        _ => None,
    })?;
    let suffix = if matches!(value, Value::Unset { .. }) { " (not set)" } else { "" };
    Some(format!("{}{suffix}", default_of(value)))
}

fn default_of<'v, 'a>(value: &'v Value<'a>) -> &'v Value<'a> {
    if let Value::Unset { default, .. } = value { default } else { value }
}

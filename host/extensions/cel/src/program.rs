//! A compiled expression, and the inputs that it reads from a message.

use std::collections::{BTreeMap, BTreeSet};

use cel::common::ast::Expr;
use cel::common::value::Val;
use weir_schema::decode::Selection;
use weir_table::scope::Declarations;
use weir_types::Field;

use crate::budget;
use crate::check::VARIABLES;
use crate::plan::{Plan, input_variable};

#[derive(Debug, Default)]
pub(crate) struct Program {
    /// The rewritten syntax tree, in which the variable `@N` stands for input N.
    pub(crate) plan: Plan,
    pub(crate) inputs: Vec<Input>,
    /// The distinct message fields that the inputs need.
    pub(crate) fields: Vec<Field>,
    pub(crate) selection: Selection,
    /// The names that the tree selects from computed values. A failure may quote only these, because any other
    /// key can come from the message.
    pub(crate) selected_names: BTreeSet<String>,
    pub(crate) tables: Declarations,
    /// Whether the expression has `int(timestamp)`, which is not standard.
    pub(crate) converts_timestamp: bool,
    /// Whether it has `int` of a value that a schema could make a timestamp.
    pub(crate) converts_unknown: bool,
    /// The RFC 3339 literals that are ordered against a value that may be text, by the id of their node.
    pub(crate) quoted_times: BTreeMap<u64, String>,
}

#[derive(Debug)]
pub(crate) enum Input {
    Constant {
        value: Box<dyn Val>,
        /// The cost of reading it.
        steps: usize,
    },
    Read {
        source: Source,
        access: Access,
        /// False if the value is only looked into, and so costs one step.
        is_metered: bool,
    },
}

/// A part of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// An index into [`Program::fields`].
    Field(usize),
    /// A path of field names in the payload.
    Payload(Vec<String>),
    /// The same in the decoded key.
    Key(Vec<String>),
    PayloadText,
}

/// What an expression asks about a part of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Value,
    /// Whether it is present and set.
    Presence,
    /// Its value if it is present and set.
    Optional,
}

impl Program {
    /// Returns a source as an expression names it, such as `payload.a.b`.
    pub(crate) fn name_of(&self, source: &Source) -> String {
        match source {
            Source::Payload(path) => path_name("payload", path),
            Source::Key(path) => path_name("decoded_key", path),
            Source::PayloadText => "payload_text".to_owned(),
            Source::Field(index) => match &self.fields[*index] {
                Field::Property(name) => path_name("properties", &[name.to_string()]),
                other => {
                    let variable = VARIABLES.into_iter().find(|(_, field, _)| field == other);
                    variable.map_or_default(|(name, ..)| name).to_owned()
                }
            },
        }
    }

    /// Adds a constant, and returns its variable.
    pub(crate) fn constant(&mut self, value: Box<dyn Val>) -> Expr {
        budget::reset();
        let steps = budget::charge_value(&*value).unwrap_or(usize::MAX);
        self.add(Input::Constant { value, steps })
    }

    /// Adds an input that reads from the message, and returns its variable.
    pub(crate) fn read(&mut self, source: Source, access: Access, is_metered: bool) -> Expr {
        let needed: &[Field] = match source {
            Source::Field(_) => &[],
            Source::Payload(_) | Source::PayloadText => &[Field::Payload, Field::Encoding],
            Source::Key(_) => &[Field::Payload, Field::Encoding, Field::Key],
        };
        needed.iter().for_each(|field| drop(self.declare(field.clone())));
        if let Source::Payload(path) = &source {
            let selection = self.selection.add(path);
            if access != Access::Presence {
                *selection = Selection::Whole;
            }
        }
        self.add(Input::Read { source, access, is_metered })
    }

    pub(crate) fn declare(&mut self, field: Field) -> Source {
        Source::Field(self.fields.iter().position(|declared| *declared == field).unwrap_or_else(|| {
            self.fields.push(field);
            self.fields.len() - 1
        }))
    }

    fn add(&mut self, input: Input) -> Expr {
        self.inputs.push(input);
        input_variable(self.inputs.len() - 1)
    }
}

/// Returns `root.name`, or `root["other name"]`.
pub(crate) fn path_name(root: &str, path: &[String]) -> String {
    let is_identifier = |name: &str| {
        name.starts_with(|first: char| !first.is_ascii_digit())
            && name.chars().all(|next| next.is_ascii_alphanumeric() || next == '_')
    };
    let step = |name: &String| if is_identifier(name) { format!(".{name}") } else { format!("[{name:?}]") };
    [root.to_owned()].into_iter().chain(path.iter().map(step)).collect()
}

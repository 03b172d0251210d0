//! A compiled expression, and the inputs that it reads from a message.

use std::collections::BTreeSet;

use cel::IdedExpr;
use cel::common::ast::Expr;
use cel::common::value::Val;
use weir_types::Field;

use crate::payload::Selection;

#[derive(Debug, Default)]
pub(crate) struct Program {
    /// The rewritten syntax tree, in which the variable `@N` stands for input N.
    pub(crate) tree: IdedExpr,
    inputs: Vec<Input>,
    /// The distinct message fields that the inputs need.
    pub(crate) fields: Vec<Field>,
    pub(crate) selection: Selection,
    /// The names that the tree selects from computed values. A failure may quote only these, because any other
    /// key can come from the message.
    pub(crate) selected_names: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) enum Input {
    Constant(Box<dyn Val>),
    /// An index into [`Program::fields`].
    Field(usize, Access),
    /// A path of field names.
    Payload(Vec<String>, Access),
}

/// What an expression asks about a part of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Value,
    /// Whether it is present and not null.
    Presence,
}

impl Program {
    /// Returns the input that a variable of the tree stands for.
    pub(crate) fn input(&self, variable: &str) -> Option<&Input> {
        self.inputs.get(variable.strip_prefix('@')?.parse::<usize>().ok()?)
    }

    /// Returns the part of the expression that a variable of the tree stands for, such as `payload.a.b`.
    pub(crate) fn source_of(&self, variable: &str) -> String {
        match self.input(variable) {
            Some(Input::Payload(path, _)) => format!("payload.{}", path.join(".")),
            Some(Input::Field(index, _)) => match &self.fields[*index] {
                Field::Property(name) => format!("properties.{name}"),
                other => other.to_string(),
            },
            Some(Input::Constant(_)) | None => variable.to_owned(),
        }
    }

    /// Adds a constant, and returns its variable.
    pub(crate) fn constant(&mut self, value: impl Val + 'static) -> Expr {
        self.add(Input::Constant(Box::new(value)))
    }

    /// Adds an input that reads a message field, and returns its variable.
    pub(crate) fn read_field(&mut self, field: Field, access: Access) -> Expr {
        let index = self.declare(field);
        self.add(Input::Field(index, access))
    }

    /// Adds an input that reads a part of the payload, and returns its variable.
    pub(crate) fn read_payload(&mut self, path: Vec<String>, access: Access) -> Expr {
        for field in [Field::Payload, Field::SchemaType, Field::SchemaDefinition] {
            self.declare(field);
        }
        let selection = self.selection.add(&path);
        if access == Access::Value {
            *selection = Selection::Whole;
        }
        self.add(Input::Payload(path, access))
    }

    pub(crate) fn index_of(&self, field: &Field) -> Option<usize> {
        self.fields.iter().position(|declared| declared == field)
    }

    fn declare(&mut self, field: Field) -> usize {
        self.index_of(&field).unwrap_or_else(|| {
            self.fields.push(field);
            self.fields.len() - 1
        })
    }

    fn add(&mut self, input: Input) -> Expr {
        self.inputs.push(input);
        Expr::Ident(format!("@{}", self.inputs.len() - 1))
    }
}

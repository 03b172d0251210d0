//! Avro schema resolution: whether a reader schema can read data written with a writer schema.
//!
//! This follows the Pulsar broker, which checks whether the resolution of the two schemas contains an error
//! anywhere. That check differs from the specification (a symbol missing from the reader's enum fails only
//! the message that uses it), so a library that implements the specification cannot be used.
//!
//! Source: `Resolver` and `SchemaValidator` of Avro 1.12 for Java.

use std::collections::HashMap;

use super::{Aliases, Avro, Field, Id, Primitive, Shape, short};

/// Step limit shared by all comparisons of one check. For two schemas with many records in unions, the number
/// of type pairs is the product of their sizes. A step is one pair, or one field or branch scanned for it.
const MOST_STEPS: usize = 2_000_000;

/// Maximum nesting depth of types. The JSON limit bounds only inline definitions: through named references,
/// each record can contain the previous one. Each level uses at most 2 KiB of stack.
const MOST_DEPTH: usize = 500;

/// Remaining steps, shared by all comparisons of one check.
#[derive(Debug)]
pub(crate) struct Effort {
    steps: usize,
}

impl Default for Effort {
    fn default() -> Self {
        Self { steps: MOST_STEPS }
    }
}

/// The comparison exceeded the step limit or the depth limit.
#[derive(Debug, thiserror::Error)]
#[error(
    "too complex to compare: the comparison needs more than {steps} steps, or types are nested more \
         than {depth} levels deep",
    steps = MOST_STEPS,
    depth = MOST_DEPTH
)]
pub(crate) struct TooComplex;

/// Returns whether `reader` can read all data written with `writer`.
pub(super) fn reads(reader: &Avro, writer: &Avro, effort: &mut Effort) -> Result<bool, TooComplex> {
    // Equal schemas are always compatible, even if an alias maps one field to another.
    if reader == writer {
        return Ok(true);
    }
    let (seen, equal) = (HashMap::new(), HashMap::new());
    let mut pairs = Pairs { reader, writer, seen, equal, left: effort.steps, depth: 0 };
    let fits = !pairs.resolve(writer.root, reader.root).breaks;
    effort.steps = pairs.left;
    if pairs.left == 0 { Err(TooComplex) } else { Ok(fits) }
}

/// Result of resolving a writer type against a reader type.
#[derive(Clone, Copy, Debug, Default)]
struct Fit {
    /// The two types themselves do not match.
    is_refused: bool,
    /// For two records: a pair of their fields does not match.
    has_refused_field: bool,
    /// There is a mismatch at this level or in any nested type.
    breaks: bool,
}

const REFUSED: Fit = Fit { is_refused: true, has_refused_field: true, breaks: true };

impl Fit {
    fn around(breaks: bool) -> Self {
        Self { breaks, ..Self::default() }
    }
}

struct Pairs<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    /// Results for pairs of records. A pair counts as compatible while it is being resolved.
    seen: HashMap<(Id, Id), Fit>,
    equal: HashMap<(Id, Id), bool>,
    /// At zero, all results are invalid.
    left: usize,
    depth: usize,
}

impl<'a> Pairs<'a> {
    /// Consumes `steps` steps. Returns false if the budget is exhausted.
    fn take(&mut self, steps: usize) -> bool {
        self.left = self.left.saturating_sub(steps);
        self.left > 0
    }

    /// Descends into a nested pair. Returns false if the budget is exhausted or the depth limit is reached.
    fn enter(&mut self) -> bool {
        if self.depth == MOST_DEPTH {
            self.left = 0;
        }
        let enters = self.take(1);
        self.depth += usize::from(enters);
        enters
    }

    fn resolve(&mut self, w: Id, r: Id) -> Fit {
        if !self.enter() {
            return REFUSED;
        }
        let fit = self.resolve_types(w, r);
        self.depth -= 1;
        fit
    }

    fn resolve_types(&mut self, w: Id, r: Id) -> Fit {
        let (writer, reader) = (self.writer, self.reader);
        match (&writer.nodes[w].shape, &reader.nodes[r].shape) {
            (Shape::Union(_), _) if self.are_equal(w, r) => Fit::default(),
            (Shape::Union(branches), _) => {
                Fit::around(branches.iter().any(|branch| self.resolve(*branch, r).breaks))
            }
            (Shape::Primitive(one), Shape::Primitive(other)) if one == other || promotes(*one, *other) => {
                Fit::default()
            }
            (Shape::Array(one), Shape::Array(other)) | (Shape::Map(one), Shape::Map(other)) => {
                Fit::around(self.resolve(*one, *other).breaks)
            }
            (Shape::Fixed { size, .. }, Shape::Fixed { size: other, .. })
                if size == other && self.have_one_name(w, r) =>
            {
                Fit::default()
            }
            (Shape::Enum { .. }, Shape::Enum { .. }) if self.have_one_name(w, r) => Fit::default(),
            (Shape::Record { fields, .. }, Shape::Record { fields: others, .. }) => {
                self.records((w, r), fields, others)
            }
            (_, Shape::Union(branches)) => match self.branch(w, branches) {
                Some(branch) => Fit::around(self.resolve(w, branch).breaks),
                None => REFUSED,
            },
            _ => REFUSED,
        }
    }

    /// Each reader field needs a matching writer field or a default. Record names are ignored.
    fn records(&mut self, pair: (Id, Id), written: &'a [Field], read: &'a [Field]) -> Fit {
        if let Some(known) = self.seen.get(&pair) {
            return *known;
        }
        if !self.take(1 + written.len() + read.len()) {
            return REFUSED;
        }
        self.seen.insert(pair, Fit::default());
        let written: HashMap<&str, Id> =
            written.iter().map(|field| (self.field_name(pair.0, field), field.schema)).collect();
        let mut fit = Fit::default();
        for field in read {
            match written.get(field.name.as_str()) {
                Some(schema) => {
                    let of_field = self.resolve(*schema, field.schema);
                    fit.has_refused_field |= of_field.is_refused;
                    fit.breaks |= of_field.breaks;
                }
                None if field.default.is_some() => {}
                None => {
                    fit = REFUSED;
                    break;
                }
            }
        }
        self.seen.insert(pair, fit);
        fit
    }

    /// Returns the branch of the reader's union that accepts writer type `w`.
    fn branch(&mut self, w: Id, branches: &[Id]) -> Option<Id> {
        let (writer, reader) = (self.writer, self.reader);
        let shape = |id: Id| &reader.nodes[id].shape;
        let written = &writer.nodes[w].shape;
        if !self.take(branches.len()) {
            return None;
        }
        let mut alike = None;
        for branch in branches {
            match (written, shape(*branch)) {
                (Shape::Record { .. } | Shape::Enum { .. } | Shape::Fixed { .. }, other)
                    if std::mem::discriminant(written) == std::mem::discriminant(other) =>
                {
                    if self.name(w) == name(other) {
                        return Some(*branch);
                    }
                    if matches!(written, Shape::Record { .. }) && !self.resolve(w, *branch).has_refused_field
                    {
                        let one_name = self.have_one_name(w, *branch);
                        alike = alike.filter(|_| !one_name).or(Some(*branch));
                    }
                }
                (Shape::Primitive(one), Shape::Primitive(other)) if one == other => return Some(*branch),
                (Shape::Array(_), Shape::Array(_)) | (Shape::Map(_), Shape::Map(_)) => return Some(*branch),
                _ => {}
            }
        }
        alike.or_else(|| {
            let takes = |branch: &&Id| match (written, shape(**branch)) {
                (Shape::Primitive(one), Shape::Primitive(other)) => promotes(*one, *other),
                _ => false,
            };
            branches.iter().find(takes).copied()
        })
    }

    /// Returns whether two unions, or types nested in them, are equal apart from attributes that do not
    /// affect the encoding.
    fn are_equal(&mut self, w: Id, r: Id) -> bool {
        if !self.enter() {
            return false;
        }
        let equal = self.are_equal_types(w, r);
        self.depth -= 1;
        equal
    }

    fn are_equal_types(&mut self, w: Id, r: Id) -> bool {
        let (writer, reader) = (self.writer, self.reader);
        match (&writer.nodes[w].shape, &reader.nodes[r].shape) {
            (Shape::Primitive(one), Shape::Primitive(other)) => one == other,
            (Shape::Array(one), Shape::Array(other)) | (Shape::Map(one), Shape::Map(other)) => {
                self.are_equal(*one, *other)
            }
            (Shape::Union(ones), Shape::Union(others)) => {
                ones.len() == others.len()
                    && ones.iter().zip(others).all(|(one, other)| self.are_equal(*one, *other))
            }
            (Shape::Fixed { size, .. }, Shape::Fixed { size: other, .. }) => {
                size == other && self.have_one_name(w, r)
            }
            (Shape::Enum { symbols, .. }, Shape::Enum { symbols: others, .. }) => {
                self.take(symbols.len()) && symbols == others && self.have_one_name(w, r)
            }
            (Shape::Record { fields, .. }, Shape::Record { fields: others, .. }) => {
                if !self.have_one_name(w, r) {
                    return false;
                }
                if let Some(known) = self.equal.get(&(w, r)) {
                    return *known;
                }
                self.equal.insert((w, r), true);
                let equal = fields.len() == others.len()
                    && fields.iter().zip(others).all(|(one, other)| {
                        self.field_name(w, one) == other.name && self.are_equal(one.schema, other.schema)
                    });
                self.equal.insert((w, r), equal);
                equal
            }
            _ => false,
        }
    }

    fn aliases(&self) -> &'a Aliases {
        &self.reader.aliases
    }

    /// Returns the full name of a writer type after applying the reader's aliases.
    fn name(&self, w: Id) -> Option<&'a str> {
        let name = name(&self.writer.nodes[w].shape)?;
        Some(self.aliases().types.get(name).map_or(name, String::as_str))
    }

    fn field_name(&self, record: Id, field: &'a Field) -> &'a str {
        let of_record =
            name(&self.writer.nodes[record].shape).and_then(|name| self.aliases().fields.get(name));
        of_record.and_then(|known| known.get(&field.name)).map_or(&field.name, String::as_str)
    }

    /// Returns whether the two types have the same name, ignoring namespaces.
    fn have_one_name(&self, w: Id, r: Id) -> bool {
        self.name(w).map(short) == name(&self.reader.nodes[r].shape).map(short)
    }
}

fn name(shape: &Shape) -> Option<&str> {
    match shape {
        Shape::Fixed { name, .. } | Shape::Enum { name, .. } | Shape::Record { name, .. } => Some(name),
        Shape::Primitive(_) | Shape::Array(_) | Shape::Map(_) | Shape::Union(_) => None,
    }
}

fn promotes(written: Primitive, read: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    matches!(
        (written, read),
        (Int, Long | Float | Double)
            | (Long, Float | Double)
            | (Float, Double)
            | (String, Bytes)
            | (Bytes, String)
    )
}

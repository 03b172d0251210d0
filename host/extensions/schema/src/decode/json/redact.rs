//! Redaction of JSON. What no rule names keeps its text, so that no number is rounded.

use serde_json::Value as Json;

use super::scanner::Scanner;
use crate::avro::{NodeType, Primitive};
use crate::decode::avro::redact::{encode, is_plain_string};
use crate::decode::hints::{Meaning, Type};
use crate::decode::redaction::{Action, Hasher, Node, Planner};
use crate::decode::{Decoded, utf8};

/// What to do with a value. Data need not follow its schema, so this has every path, whether declared or not.
#[derive(Debug)]
pub(in crate::decode) enum Plan {
    Leaf(Action),
    Each(Box<Plan>),
    /// Each with the names that the member can have.
    Members(Vec<(Vec<String>, Plan)>),
}

/// What the schemas say about a value.
#[derive(Clone, Default)]
pub(in crate::decode) struct Declared<'a> {
    /// Its types in the message's schema.
    types: Vec<Type<'a>>,
    /// Its types in the topic's latest schema, which may have other names for a field.
    latest: Vec<Type<'a>>,
    /// Whether any value is allowed.
    is_free: bool,
    may_be_absent: bool,
}

impl<'a> Declared<'a> {
    pub(in crate::decode) fn root(writer: Option<Type<'a>>, latest: Option<Type<'a>>) -> Self {
        Self {
            types: Vec::from_iter(writer),
            latest: Vec::from_iter(latest),
            is_free: writer.is_none(),
            may_be_absent: false,
        }
    }

    /// Steps to the member with one of these names, or without any, to the items.
    fn inner(&self, planner: &mut Planner<'_>, node: &Node, names: &[String]) -> Decoded<Self> {
        let mut inner = Self { is_free: self.is_free, may_be_absent: true, ..Self::default() };
        let field = |record: Type<'a>| names.iter().find_map(|name| record.field(name));
        for branch in self.types.iter().flat_map(|it| it.branches()).filter(|it| !it.is_null()) {
            planner.charge(1 + branch.fields().len())?;
            match (branch.kind(), names.is_empty()) {
                // Java declares `Object` as a record without fields.
                (NodeType::Record { name, .. }, _) if name.starts_with("java.") => inner.is_free = true,
                (NodeType::Record { .. }, false) => {
                    inner.types.extend(field(branch).map(|field| branch.at(field.schema)));
                    inner.may_be_absent &= field(branch).is_none_or(|field| field.default.is_some());
                }
                (NodeType::Map(item), _) | (NodeType::Array(item), true) => {
                    inner.types.push(branch.at(*item));
                }
                _ => return Err(planner.misfit(node, &branch.describe())),
            }
        }
        for branch in self.latest.iter().flat_map(|it| it.branches()) {
            planner.charge(1 + branch.fields().len())?;
            inner.latest.extend(branch.items().or_else(|| Some(branch.at(field(branch)?.schema))));
        }
        Ok(inner)
    }

    fn allows(&self, declared: Type<'_>, action: &Action) -> bool {
        let is_number = |it: Type<'_>| matches!(it.meaning(), Meaning::Decimal { .. } | Meaning::NumberText);
        let is_object =
            |it: Type<'_>| matches!(it.kind(), NodeType::Record { name, .. } if name == "java.lang.Object");
        // JSON has bytes in base64.
        let holds = |it: Type<'_>, value: &Json| {
            (*it.kind() != NodeType::Primitive(Primitive::Bytes) || value == "")
                && encode(it, value).is_some()
        };
        declared.branches().any(is_object)
            || match action {
                Action::Remove => self.may_be_absent || declared.branches().any(Type::is_null),
                Action::Replace(value) => {
                    declared.branches().any(|it| holds(it, value) || (is_number(it) && value.is_number()))
                }
                Action::KeepLast(_) | Action::Hash => {
                    declared.branches().all(|it| it.is_null() || is_plain_string(it))
                }
            }
    }
}

impl Plan {
    pub(in crate::decode) fn new(
        planner: &mut Planner<'_>,
        node: &Node,
        declared: &Declared<'_>,
    ) -> Decoded<Self> {
        Ok(match node {
            Node::Leaf(rule) => {
                let is_found = declared.is_free || !declared.types.is_empty();
                let action = if is_found { planner.found(*rule) } else { planner.action(*rule) };
                if let Some(other) = declared.types.iter().find(|it| !declared.allows(**it, action)) {
                    return Err(planner.misfit(node, &other.describe()));
                }
                Self::Leaf(action.clone())
            }
            Node::Each(inner) => {
                let items = declared.inner(planner, node, &[])?;
                Self::Each(Box::new(Self::new(planner, inner, &items)?))
            }
            Node::Fields(fields) => {
                let mut members = Vec::<(Vec<String>, Self)>::new();
                for (name, inner) in fields {
                    let records = declared.types.iter().chain(&declared.latest).flat_map(|it| it.branches());
                    let mut names = vec![name.clone()];
                    names.extend(
                        records.flat_map(|it| it.names_of(name)).filter(|it| it != name).map(str::to_owned),
                    );
                    if let Some((other, _)) =
                        members.iter().find(|(known, _)| known.iter().any(|it| names.contains(it)))
                    {
                        return Err(format!("{} and {name} are names of the same field", other[0]).into());
                    }
                    let member = declared.inner(planner, node, &names)?;
                    members.push((names, Self::new(planner, inner, &member)?));
                }
                Self::Members(members)
            }
        })
    }

    /// Appends the redacted form of exactly one value.
    pub(in crate::decode) fn apply(
        &self,
        data: &[u8],
        hash: Hasher<'_>,
        output: &mut Vec<u8>,
    ) -> Decoded<()> {
        let whole = utf8(data)?;
        let text = whole.strip_prefix('\u{feff}').unwrap_or(whole);
        output.extend_from_slice(&data[..whole.len() - text.len()]);
        let mut editor = Editor { scanner: Scanner::new(text), text: text.as_bytes(), done: 0, hash, output };
        editor.value(self)?;
        editor.scanner.end()?;
        editor.replace(text.len());
        Ok(())
    }
}

struct Editor<'a, 'b> {
    scanner: Scanner<'a>,
    text: &'a [u8],
    /// The text before this offset has been copied or replaced.
    done: usize,
    hash: Hasher<'b>,
    output: &'b mut Vec<u8>,
}

impl Editor<'_, '_> {
    /// Copies the text up to `start`, and leaves out the rest of what has been scanned.
    fn replace(&mut self, start: usize) {
        self.output.extend_from_slice(&self.text[self.done..start]);
        self.done = self.scanner.offset();
    }

    fn value(&mut self, plan: &Plan) -> Decoded<()> {
        let (first, start) = (self.scanner.peek(), self.scanner.offset());
        let written = match (plan, first) {
            (_, b'n') => return self.scanner.skip(),
            (Plan::Each(_), b'[' | b'{') | (Plan::Members(_), b'{') => return self.items(plan, first),
            (Plan::Leaf(Action::Replace(value)), _) => {
                self.scanner.skip()?;
                self.replace(start);
                serde_json::to_writer(&mut *self.output, value)
            }
            (Plan::Leaf(action), b'"') => {
                let text = action.apply(&self.scanner.string()?, self.hash);
                self.replace(start);
                serde_json::to_writer(&mut *self.output, &text)
            }
            _ => {
                self.scanner.skip()?;
                let needs = match plan {
                    Plan::Leaf(_) => "a string, which keep-last and hash need",
                    Plan::Each(_) => "a list or an object, which [*] needs",
                    Plan::Members(members) => {
                        &format!("an object, which the name {:?} needs", members[0].0[0])
                    }
                };
                return Err(format!("a value is not {needs}").into());
            }
        };
        written.map_err(|error| error.to_string().into())
    }

    fn items(&mut self, plan: &Plan, bracket: u8) -> Decoded<()> {
        let mut has_more = self.scanner.open(bracket + 2);
        // The end of the previous item, if one has been kept.
        let mut previous = None;
        while has_more {
            let start = self.scanner.offset();
            let name = (bracket == b'{').then(|| self.scanner.name()).transpose()?.unwrap_or_default();
            let inner = match plan {
                Plan::Each(inner) => Some(&**inner),
                Plan::Members(members) => {
                    members.iter().find(|it| it.0.iter().any(|it| *it == name)).map(|it| &it.1)
                }
                Plan::Leaf(_) => None,
            };
            let is_removed = matches!(inner, Some(Plan::Leaf(Action::Remove)));
            match inner.filter(|_| !is_removed) {
                Some(inner) => self.value(inner)?,
                None => self.scanner.skip()?,
            }
            // A removed item takes the comma before it along, or else the one after it.
            if let Some(end) = previous.filter(|_| is_removed) {
                self.replace(end);
            }
            previous = (previous.is_some() || !is_removed).then(|| self.scanner.offset());
            has_more = self.scanner.next(bracket + 2)?;
            if previous.is_none() {
                self.replace(start);
                self.done -= usize::from(!has_more);
            }
        }
        Ok(())
    }
}

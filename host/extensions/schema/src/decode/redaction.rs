//! Redaction rules: which values of a payload to hide, and how.

use serde_json::Value as Json;

use super::{Budget, Decoded, Undecodable};

/// Maximum number of steps in a path.
const MAX_PATH_STEPS: usize = 32;

/// What to do with a value. A null, and a value that is absent, stay so.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Removes it, or makes it null where the encoding has no absent values.
    Remove,
    /// Puts this string, number, boolean or null in its place.
    Replace(Json),
    /// Replaces each character of a string with `*`, except this many at the end.
    KeepLast(usize),
    /// Replaces a string that is not empty with its hash.
    Hash,
}

/// Computes the result of [`Action::Hash`].
pub type Hasher<'a> = &'a dyn Fn(&str) -> String;

impl Action {
    /// Returns what becomes of a string, or `None` if it is removed or null.
    pub fn apply(&self, text: &str, hash: Hasher<'_>) -> Option<String> {
        match self {
            Self::Remove => None,
            Self::Replace(value) => value.as_str().map(str::to_owned),
            Self::KeepLast(count) => {
                let hidden = text.chars().count().saturating_sub(*count);
                Some(std::iter::repeat_n('*', hidden).chain(text.chars().skip(hidden)).collect())
            }
            Self::Hash if text.is_empty() => Some(String::new()),
            Self::Hash => Some(hash(text)),
        }
    }

    pub(super) fn is_removal(&self) -> bool {
        matches!(self, Self::Remove | Self::Replace(Json::Null))
    }
}

/// Paths with their actions.
#[derive(Debug, Default)]
pub struct Redaction {
    pub(super) root: Option<Node>,
    rules: Vec<(String, Action)>,
}

/// The rules that share the start of their paths.
#[derive(Debug)]
pub(super) enum Node {
    /// The index of the rule that ends here.
    Leaf(usize),
    /// Every item of a list, or every value of a map.
    Each(Box<Node>),
    Fields(Vec<(String, Node)>),
}

impl Redaction {
    /// Adds a path such as `cards[*].number` or `labels["a.b"]`.
    ///
    /// # Errors
    /// Fails if it is malformed, or overlaps with an earlier one.
    pub fn add(&mut self, path: &str, action: Action) -> Result<(), String> {
        let steps = parse(path).map_err(|reason| format!("invalid path {path:?}: {reason}"))?;
        let new = Node::of(&steps, self.rules.len());
        match &mut self.root {
            None => self.root = Some(new),
            Some(root) => root
                .merge(new)
                .map_err(|other| format!("the paths {:?} and {path:?} overlap", self.rules[other].0))?,
        }
        self.rules.push((path.to_owned(), action));
        Ok(())
    }

    /// Returns the paths in the order in which they were added.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(|(path, _)| path.as_str())
    }
}

/// Returns the names in a path, with `None` for `[*]`.
fn parse(path: &str) -> Result<Vec<Option<String>>, &'static str> {
    let (mut steps, mut rest) = (Vec::new(), path);
    while !rest.is_empty() || steps.is_empty() {
        if let Some(after) = rest.strip_prefix("[*]") {
            steps.push(None);
            rest = after;
        } else if let Some(quoted) = rest.strip_prefix('[') {
            let mut strings = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
            let name = strings
                .next()
                .and_then(Result::ok)
                .ok_or("brackets must hold * or a name in double quotes")?;
            rest = quoted[strings.byte_offset()..].strip_prefix(']').ok_or("a closing bracket is missing")?;
            steps.push(Some(name));
        } else {
            let start = if steps.is_empty() { Some(rest) } else { rest.strip_prefix('.') };
            let start = start.ok_or("a dot must follow a closing bracket")?;
            let name;
            (name, rest) = start.split_at(start.find(['.', '[']).unwrap_or(start.len()));
            if name.is_empty()
                || name == "$"
                || name.contains(|c: char| c.is_whitespace() || "*]\"'".contains(c))
            {
                return Err(
                    "expected names with dots between them, such as customer.email, [*] for all items, and [\"…\"] for any other name",
                );
            }
            steps.push(Some(name.to_owned()));
        }
    }
    if steps.len() > MAX_PATH_STEPS { Err("it has more than 32 steps") } else { Ok(steps) }
}

impl Node {
    fn of(steps: &[Option<String>], rule: usize) -> Self {
        steps.iter().rfold(Self::Leaf(rule), |inner, step| match step {
            Some(name) => Self::Fields(vec![(name.clone(), inner)]),
            None => Self::Each(Box::new(inner)),
        })
    }

    /// Adds one path, or returns a rule that it overlaps with.
    fn merge(&mut self, new: Self) -> Result<(), usize> {
        match (self, new) {
            (Self::Each(known), Self::Each(new)) => known.merge(*new),
            (Self::Fields(known), Self::Fields(mut new)) => {
                let (name, new) = new.remove(0);
                match known.iter().position(|(other, _)| *other == name) {
                    Some(at) => return known[at].1.merge(new),
                    None => known.push((name, new)),
                }
                Ok(())
            }
            (known, _) => Err(known.first_rule()),
        }
    }

    fn first_rule(&self) -> usize {
        match self {
            Self::Leaf(rule) => *rule,
            Self::Each(inner) => inner.first_rule(),
            Self::Fields(fields) => fields[0].1.first_rule(),
        }
    }
}

/// The state of fitting rules to one schema.
pub(super) struct Planner<'a> {
    redaction: &'a Redaction,
    /// For each rule, whether the schema has its path or allows any.
    pub(super) is_found: Vec<bool>,
    budget: Budget,
}

impl<'a> Planner<'a> {
    pub(super) fn new(redaction: &'a Redaction) -> Self {
        Self { redaction, is_found: vec![false; redaction.rules.len()], budget: Budget::default() }
    }

    /// Pays for a part of the plan. A schema with many unions could otherwise make it grow exponentially.
    pub(super) fn charge(&mut self, parts: usize) -> Decoded<()> {
        self.budget.charge(parts).map_err(|_exhausted| "the schema is too complex for these paths".into())
    }

    pub(super) fn action(&self, rule: usize) -> &'a Action {
        &self.redaction.rules[rule].1
    }

    /// Returns the action of a rule whose path the schema has.
    pub(super) fn found(&mut self, rule: usize) -> &'a Action {
        self.is_found[rule] = true;
        self.action(rule)
    }

    /// Returns the error for a path that continues, or ends with an action, where the schema has `found`.
    pub(super) fn misfit(&self, node: &Node, found: &str) -> Undecodable {
        let (path, action) = &self.redaction.rules[node.first_rule()];
        let needs = match (node, action) {
            (Node::Each(_), _) => "[*] needs a list or a map".to_owned(),
            (Node::Fields(fields), _) => format!("the name {:?} needs a record or a map", fields[0].0),
            (_, Action::Remove | Action::Replace(Json::Null)) => {
                "only a field that may be null or absent can be removed (use replace with a value)".to_owned()
            }
            (_, Action::Replace(value)) => format!("the value {value} must have the field's type"),
            (_, Action::KeepLast(_) | Action::Hash) => "keep-last and hash need a plain string".to_owned(),
        };
        format!("{path} does not fit the schema: {needs}, but the schema has {found}").into()
    }
}

/// Returns the only rules of `fields` for which `is_meant` holds. A field with aliases has several names.
pub(super) fn named(fields: &[(String, Node)], is_meant: impl Fn(&str) -> bool) -> Decoded<Option<&Node>> {
    let mut found = fields.iter().filter(|(name, _)| is_meant(name));
    match (found.next(), found.next()) {
        (Some((one, _)), Some((other, _))) => {
            Err(format!("{one} and {other} are names of the same field").into())
        }
        (first, _) => Ok(first.map(|(_, node)| node)),
    }
}

/// Appends a base-128 integer.
pub(super) fn put_varint(output: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        output.push(number as u8 | 0x80);
        number >>= 7;
    }
    output.push(number as u8);
}

pub(super) fn to_zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63).cast_unsigned()
}

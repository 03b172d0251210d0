//! Topic patterns of bindings.

use regex::{Regex, RegexBuilder};
use regex_syntax::hir::literal::{Extractor, Seq};
use weir_types::{Domain, TopicName};

use crate::binding::{BindingError, MAX_PATTERN_BYTES};

/// Memory limit of one compiled pattern, in bytes.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// Escapes `text` to a pattern that matches only that text.
pub fn literal(text: &str) -> String {
    regex::escape(text)
}

/// Returns whether the pattern of a binding is valid and covers a topic.
pub fn pattern_covers(pattern: &str, topic: &TopicName) -> bool {
    TopicPattern::new(pattern).is_ok_and(|pattern| pattern.covers(&topic.base()))
}

#[derive(Debug)]
pub(crate) struct TopicPattern {
    pub(crate) text: String,
    domain: Option<Domain>,
    /// The pattern text without the domain.
    expression: String,
    prefix: String,
    /// Every matching name starts with one of these, unless there are too many.
    starts: Option<Vec<Vec<u8>>>,
    regex: Regex,
}

impl TopicPattern {
    pub(crate) fn new(text: &str) -> Result<Self, BindingError> {
        let invalid = |reason| BindingError::BadPattern { pattern: text.chars().take(200).collect(), reason };
        if text.is_empty() || text.len() > MAX_PATTERN_BYTES {
            let len = text.len();
            return Err(invalid(format!("it has {len} bytes; it must have 1 to {MAX_PATTERN_BYTES}")));
        }
        let bare = text.strip_prefix('^').unwrap_or(text);
        let (domain, expression) = match bare.split_once("://") {
            Some(("persistent", rest)) => (Some(Domain::Persistent), rest),
            Some(("non-persistent", rest)) => (Some(Domain::NonPersistent), rest),
            Some((other, _)) => {
                let reason =
                    format!("its domain is {other:?}; expected persistent, non-persistent or no domain");
                return Err(invalid(reason));
            }
            None => (None, text),
        };
        let compile = |expression: &str| {
            let mut builder = RegexBuilder::new(expression);
            builder.size_limit(MAX_COMPILED_BYTES).dfa_size_limit(MAX_COMPILED_BYTES).build()
        };
        // Compile the bare expression first. The enclosing group would make `a)|(b` valid.
        let compiled = compile(expression).and_then(|_| compile(&format!(r"\A(?:{expression})\z")));
        // Keep only the last line. The others point into the pattern, which the error already quotes.
        let last_line = |error: regex::Error| {
            let text = error.to_string();
            text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        };
        let regex = compiled.map_err(|error| invalid(last_line(error)))?;
        let starts = regex_syntax::parse(expression)
            .map_or(Seq::infinite(), |parsed| Extractor::new().extract(&parsed));
        Ok(Self {
            text: text.to_owned(),
            domain,
            expression: expression.to_owned(),
            prefix: common_prefix(&starts),
            starts: starts.literals().map(|all| all.iter().map(|start| start.as_bytes().to_vec()).collect()),
            regex,
        })
    }

    /// Returns whether the pattern matches a base topic name.
    pub(crate) fn covers(&self, base: &TopicName) -> bool {
        self.domain.is_none_or(|domain| domain == base.domain()) && self.regex.is_match(base.without_domain())
    }

    /// Returns a text with which every matching name starts, without its domain. It need not be the longest.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns `false` if no matching name can start with `prefix`, without its domain.
    pub(crate) fn may_cover(&self, prefix: &str) -> bool {
        let agrees = |start: &Vec<u8>| start.iter().zip(prefix.as_bytes()).all(|(own, other)| own == other);
        self.starts.as_ref().is_none_or(|starts| starts.iter().any(agrees))
    }

    /// Returns the texts of all patterns that can have this one's expression.
    pub(crate) fn spellings(&self) -> impl Iterator<Item = String> {
        ["", "persistent://", "non-persistent://", "^persistent://", "^non-persistent://"]
            .into_iter()
            .map(|domain| format!("{domain}{}", self.expression))
    }

    /// Returns whether both patterns have the same expression and overlapping domains.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let disjoint = matches!((self.domain, other.domain), (Some(a), Some(b)) if a != b);
        !disjoint && self.expression == other.expression
    }
}

fn common_prefix(prefixes: &Seq) -> String {
    // The common bytes may end within a character.
    let text = prefixes.longest_common_prefix().and_then(|bytes| bytes.utf8_chunks().next());
    text.map(|it| it.valid().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_starts_every_matching_name() {
        for (pattern, name, prefix) in [
            ("persistent://a/b/orders-.*", "a/b/orders-1", "a/b/orders-"),
            ("^a/b/c", "a/b/c", "a/b/c"),
            ("a/b/cd?", "a/b/c", "a/b/c"),
            ("a/b/cd{0,2}e", "a/b/ce", "a/b/c"),
            ("a/b/c+?", "a/b/c", "a/b/c"),
            ("a/b/(orders|refunds)", "a/b/refunds", "a/b/"),
            (r"a\.b/c/[a-z]+", "a.b/c/x", "a.b/c/"),
            ("a/b/c|x/y/z", "x/y/z", ""),
            ("(?i)A/b/c", "a/b/c", ""),
        ] {
            let pattern = TopicPattern::new(pattern).unwrap();
            assert!(pattern.covers(&TopicName::new(name).unwrap()) && name.starts_with(prefix), "{name}");
            assert_eq!(pattern.prefix(), prefix);
            assert!(pattern.may_cover(&name[..4]) && !pattern.may_cover("z/"), "{name}");
        }
    }
}

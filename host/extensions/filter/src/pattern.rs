//! Topic patterns of bindings.

pub(crate) mod branches;
mod reach;

use regex::{Regex, RegexBuilder};
use regex_syntax::hir::literal::{Extractor, Seq};
use weir_types::{Domain, TopicName};

use self::branches::Branch;
use crate::binding::{BindingError, MAX_PATTERN_BYTES};

/// Memory limit of one compiled pattern, in bytes.
const MAX_COMPILED_BYTES: usize = 1 << 20;

const WHOLE_NAME: &str = "a pattern is a regular expression for the whole of tenant/namespace/topic, such as \
    public/default/.* or public/default/(orders|refunds)";
const WITHOUT_PARTITION: &str =
    "leave out -partition- and its number, because a pattern for a topic covers all its partitions";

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
    branches: Vec<Branch>,
    /// The pattern text without the domains.
    expression: String,
    prefix: String,
    /// Every matching name starts with one of these, unless there are too many.
    starts: Option<Vec<Vec<u8>>>,
    persistent: Option<Regex>,
    non_persistent: Option<Regex>,
}

impl TopicPattern {
    pub(crate) fn new(text: &str) -> Result<Self, BindingError> {
        let invalid = |reason| BindingError::BadPattern { pattern: text.chars().take(200).collect(), reason };
        if text.is_empty() || text.len() > MAX_PATTERN_BYTES {
            let len = text.len();
            return Err(invalid(format!("it has {len} bytes; it must have 1 to {MAX_PATTERN_BYTES}")));
        }
        let branches = branches::split(text).map_err(invalid)?;
        let expression = branches::join(&branches, |_, _| true);
        let compile = |expression: &str| {
            let mut builder = RegexBuilder::new(expression);
            builder.size_limit(MAX_COMPILED_BYTES).dfa_size_limit(MAX_COMPILED_BYTES).build()
        };
        // Keep only the last line. The others point into the pattern, which the error already quotes.
        let last_line = |error: regex::Error| {
            let text = error.to_string();
            text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        };
        // Compile the bare expression first. The enclosing group would make `a)|(b` valid.
        let compiled = compile(&expression).and_then(|_| compile(&format!(r"\A(?:{expression})\z")));
        let all = compiled.map_err(|error| invalid(last_line(error)))?;
        let regex_of = |domain: Domain| {
            let is_in_domain = |branch: &Branch| branch.domain.is_none_or(|own| own == domain);
            if !branches.iter().any(is_in_domain) {
                return Ok(None);
            }
            if branches.iter().all(is_in_domain) {
                return Ok(Some(all.clone()));
            }
            let own = branches::join(&branches, |_, branch| is_in_domain(branch));
            compile(&format!(r"\A(?:{own})\z")).map(Some).map_err(|error| invalid(last_line(error)))
        };
        let (persistent, non_persistent) = (regex_of(Domain::Persistent)?, regex_of(Domain::NonPersistent)?);
        let starts = regex_syntax::parse(&expression)
            .map_or(Seq::infinite(), |parsed| Extractor::new().extract(&parsed));
        Ok(Self {
            text: text.to_owned(),
            branches,
            expression,
            prefix: common_prefix(&starts),
            starts: starts.literals().map(|all| all.iter().map(|start| start.as_bytes().to_vec()).collect()),
            persistent,
            non_persistent,
        })
    }

    /// Checks that each branch of a new pattern can match a topic. A stored one is exempt.
    pub(crate) fn check_new(&self) -> Result<(), BindingError> {
        let remedy = |(index, branch): (usize, &Branch)| {
            let parse = |expression: &str| regex_syntax::parse(expression).ok();
            let alone = parse(&branches::join(&self.branches, |other, _| other == index))?;
            // A tenant may have a colon in its name, but none is named like a domain.
            let has_domain = ["persistent:", "non-persistent:"]
                .iter()
                .any(|domain| branch.expression.trim_start_matches('^').starts_with(domain));
            if has_domain || !reach::may_match_a_topic(&alone) {
                return Some((index, WHOLE_NAME));
            }
            reach::names_partitions(&parse(&branch.expression)?).then_some((index, WITHOUT_PARTITION))
        };
        let Some((index, remedy)) = self.branches.iter().enumerate().find_map(remedy) else { return Ok(()) };
        let dead = &self.branches[index];
        let subject = if self.branches.len() == 1 {
            "it".to_owned()
        } else {
            format!("its branch {:.200?}", dead.expression)
        };
        let reason = format!("{subject} can match no topic; {remedy}");
        Err(BindingError::BadPattern { pattern: self.text.chars().take(200).collect(), reason })
    }

    /// Returns whether the pattern matches a base topic name.
    pub(crate) fn covers(&self, base: &TopicName) -> bool {
        let regex = match base.domain() {
            Domain::Persistent => &self.persistent,
            Domain::NonPersistent => &self.non_persistent,
        };
        regex.as_ref().is_some_and(|regex| regex.is_match(base.without_domain()))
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

    /// Returns the texts of the patterns that have this one's expression, and at most one domain.
    pub(crate) fn spellings(&self) -> impl Iterator<Item = String> {
        ["", "persistent://", "non-persistent://", "^persistent://", "^non-persistent://"]
            .into_iter()
            .map(|domain| format!("{domain}{}", self.expression))
    }

    /// Returns whether both patterns have the same expression and overlapping domains.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let overlaps =
            |(own, other): (&Branch, &Branch)| own.domain.zip(other.domain).is_none_or(|(a, b)| a == b);
        self.expression == other.expression && self.branches.iter().zip(&other.branches).any(overlaps)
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
    fn each_branch_has_its_own_domain_or_that_of_the_first() {
        let names =
            ["persistent://a/b/x", "persistent://c/d/y", "non-persistent://a/b/x", "non-persistent://c/d/y"];
        for (pattern, expected) in [
            ("persistent://a/b/x|persistent://c/d/y", [true, true, false, false]),
            ("^persistent://a/b/x$|^non-persistent://c/.*$", [true, false, false, true]),
            ("persistent://a/b/x|c/d/y", [true, true, false, false]),
            ("a/b/x|persistent://c/d/y", [true, true, true, false]),
            ("^a/b/x|^c/d/y", [true; 4]),
            ("persistent://(?i)A/b/x|non-persistent://C/d/y", [true, false, false, true]),
            ("persistent://(?x) a/b/x | c/d/y ", [true, true, false, false]),
            ("persistent://a/b/[|x]|persistent://?", [true, false, false, false]),
            ("persistent://a/b/(x|persistent://c/d/y)|", [true, false, false, false]),
        ] {
            let compiled = TopicPattern::new(pattern).unwrap();
            assert_eq!(
                names.map(|name| compiled.covers(&TopicName::new(name).unwrap())),
                expected,
                "{pattern}"
            );
        }
    }

    #[test]
    fn new_pattern_needs_a_topic_for_each_branch() {
        let check = |pattern| TopicPattern::new(pattern).unwrap().check_new();
        for pattern in [
            "public/default",
            "persistent://public/default/*",
            "persistent://",
            "orders",
            "a/*/b",
            "a/b/",
            "a/b/x|y",
            "a/b/x|",
            " a/b/x",
            "a/b/^x",
            "a$/b/x",
            "[^/]+/[^/]+",
            "persistent://a/b/x|http://c/d/y",
            "persistent:/a/b/.*",
            "persistent://a/b/x-partition-.*",
            r"^a/b/(x|y)-partition-\d+$",
            "a/b/x|(a/b/y-partition-(0|10))",
            ".*-partition-0",
        ] {
            assert!(check(pattern).unwrap_err().to_string().contains("can match no topic"), "{pattern}");
        }
        for pattern in [
            ".*",
            ".{9,}",
            ".*-DLQ",
            "orders.*",
            "(shop|bank)/live/(a|b)",
            "^a/b/x$|^persistent://c/d/é y$",
            "(?i)SHOP/.+",
            "(?x) a/b/x | c /d/y",
            "([^/]+/){2}orders",
            r"\w+/\w+/a\*b",
            "a/b/c/d",
            r"a/b/x(-partition-\d+)?",
            "a/b/x-partition-.*-DLQ",
            "a/b/disk-partition-[a-z]+",
            "(?-u:[a-z/]+)",
        ] {
            assert_eq!(check(pattern), Ok(()), "{pattern}");
        }
    }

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

//! Topic patterns from clients: Java regular expressions, matched against a topic's whole base name without
//! its domain.
//!
//! Pulsar compiles them with RE2/J and falls back to the JDK. Both differ from Rust's `regex`. [`translate`]
//! converts the constructs that have the same meaning and rejects the rest as *inexact*, because clients
//! trust a response that is marked as filtered. An inexact pattern is left to the client, which has the
//! original engine. So is one with a [look-around](look_around), except in a watch.
//!
//! Names are sorted, so two binary searches find the range with the pattern's literal prefix. The rest of the
//! pattern is usually `.*`, which needs no regex engine. Otherwise the engine checks only the names in that
//! range.

mod look_around;
mod translate;

use std::time::Duration;

use regex::{Regex, RegexBuilder};
use regex_syntax::hir::literal::Extractor;
use regex_syntax::hir::{Capture, Dot, Hir, HirKind, Look};
use weir_text::Remedy;

use look_around::{LookAroundRegex, MAX_BACKTRACKS};
use translate::translate;

/// Memory limit of one compiled pattern, in bytes. It also limits compilation to a few milliseconds.
const MAX_COMPILED_BYTES: usize = 256 << 10;

/// Maximum length of a pattern, in bytes. This matters for listers, because clients' patterns are limited by
/// `listing.pattern-max-length` ([`length`]).
const MAX_BYTES: usize = 64 << 10;

/// A pattern that can be applied exactly, split into a prefix and a matcher.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    /// The prefix of every match.
    prefix: Vec<u8>,
    rest: Remainder,
}

/// The condition on a name that has the prefix.
#[derive(Clone, Debug)]
enum Remainder {
    /// Anything may follow: `.*`.
    Anything,
    /// The rest of the name must match this.
    Matching(Regex),
    /// The whole name must match this, because the rest depends on the preceding text.
    Whole(Regex),
    /// Likewise, for a pattern with look-arounds.
    LookAround(LookAroundRegex),
}

/// Reason that a pattern is not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    /// The pattern may be valid, but cannot be applied with the same meaning as in Java.
    #[error("it cannot be applied exactly: {0}")]
    Inexact(String),
    /// The pattern has a look-ahead or a look-behind, which only [a watch](Pattern::for_watch) may have.
    #[error("it cannot be applied exactly: look-ahead or look-behind")]
    LookAround,
    /// The pattern is not a valid regular expression.
    #[error("{0}")]
    Invalid(String),
}

/// Reason that the matches of a pattern are unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MatchError {
    #[error("matching the pattern against the topics exceeded {} ms{}", .0.as_millis(), Remedy::ServerNote("listing.pattern-timeout"))]
    Timeout(Duration),
    #[error("matching the pattern against a topic exceeded {MAX_BACKTRACKS} backtracking steps")]
    Backtracking,
    #[error("the pattern cannot be applied exactly to a topic whose name contains {0:?}")]
    DoubtfulCharacter(char),
}

impl Pattern {
    /// Compiles a pattern after removing its domain.
    pub(crate) fn new(text: &str) -> Result<Self, PatternError> {
        if text.len() > MAX_BYTES {
            let len = text.len();
            return Err(PatternError::Inexact(format!("it has {len} bytes; the limit is {MAX_BYTES}")));
        }
        let text = without_domain(text)?;
        let translated = translate(&text)?;
        let hir = regex_syntax::Parser::new()
            .parse(&translated)
            .map_err(|error| PatternError::Invalid(last_line(&error.to_string())))?;
        Self::plan(&translated, hir)
    }

    /// Like [`new`](Self::new), but also compiles look-arounds. Listings leave those to the client, because it would
    /// stop reading a topic that a wrong result leaves out.
    pub(crate) fn for_watch(text: &str) -> Result<Self, PatternError> {
        match Self::new(text) {
            Err(PatternError::LookAround) => {}
            other => return other,
        }
        match LookAroundRegex::new(&without_domain(text)?) {
            Ok((prefix, regex)) => Ok(Self { prefix, rest: Remainder::LookAround(regex) }),
            // The JDK accepts more than Rust does.
            Err(PatternError::Invalid(reason)) => Err(PatternError::Inexact(reason)),
            Err(other) => Err(other),
        }
    }

    fn plan(text: &str, hir: Hir) -> Result<Self, PatternError> {
        let common = Extractor::new().extract(&hir);
        let common = common.longest_common_prefix().unwrap_or_default().to_vec();
        let mut items = Vec::new();
        flatten(hir, &mut items);
        // The whole name is matched, so anchors at either end are redundant.
        let starts = items.iter().take_while(|item| *item.kind() == HirKind::Look(Look::Start)).count();
        items.drain(..starts);
        while items.last().is_some_and(|item| *item.kind() == HirKind::Look(Look::End)) {
            items.pop();
        }
        // Groups may have split the leading literal into several.
        let (mut prefix, mut items) = (Vec::new(), items.into_iter().peekable());
        while let Some(item) =
            items.next_if(|item| matches!(item.kind(), HirKind::Literal(_) | HirKind::Empty))
        {
            if let HirKind::Literal(literal) = item.kind() {
                prefix.extend_from_slice(&literal.0);
            }
        }
        let rest = Hir::concat(items.collect());
        if is_anything(&rest) {
            return Ok(Self { prefix, rest: Remainder::Anything });
        }
        // The extracted prefix may be longer than the leading literal: every match of `a(bc|bd)` starts with
        // `ab`.
        if common.len() > prefix.len() || !rest.properties().look_set().is_empty() {
            let prefix = if common.len() > prefix.len() { common } else { prefix };
            return Ok(Self { prefix, rest: Remainder::Whole(compile(text)?) });
        }
        Ok(Self { prefix, rest: Remainder::Matching(compile(&rest.to_string())?) })
    }

    /// Returns the prefix of every match, as bytes, because it may end inside a character.
    pub(crate) fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Returns whether every name with the prefix matches.
    pub(crate) fn is_prefix_only(&self) -> bool {
        matches!(self.rest, Remainder::Anything)
    }

    /// Returns whether the time for one name can grow faster than its length.
    pub(crate) fn backtracks(&self) -> bool {
        matches!(self.rest, Remainder::LookAround(_))
    }

    /// Returns whether a base name without its domain matches in full. Fails only if the pattern
    /// [backtracks](Self::backtracks).
    pub(crate) fn is_match(&self, name: &str) -> Result<bool, MatchError> {
        if !name.as_bytes().starts_with(&self.prefix) {
            return Ok(false);
        }
        Ok(match &self.rest {
            Remainder::Anything => true,
            // The prefix is a literal, so it ends on a character boundary.
            Remainder::Matching(regex) => {
                name.get(self.prefix.len()..).is_some_and(|rest| regex.is_match(rest))
            }
            Remainder::Whole(regex) => regex.is_match(name),
            Remainder::LookAround(regex) => regex.is_match(name)?,
        })
    }
}

/// Flattens concatenations and capture groups, which do not affect a full match.
fn flatten(hir: Hir, items: &mut Vec<Hir>) {
    if !matches!(hir.kind(), HirKind::Concat(_) | HirKind::Capture(_)) {
        return items.push(hir);
    }
    match hir.into_kind() {
        HirKind::Concat(parts) => parts.into_iter().for_each(|part| flatten(part, items)),
        HirKind::Capture(Capture { sub, .. }) => flatten(*sub, items),
        _ => unreachable!("checked above"),
    }
}

/// Returns whether `hir` is `.*`, greedy or lazy. Names contain no line breaks.
fn is_anything(hir: &Hir) -> bool {
    match hir.kind() {
        HirKind::Repetition(repetition) => {
            repetition.min == 0 && repetition.max.is_none() && is_dot(&repetition.sub)
        }
        _ => false,
    }
}

fn is_dot(hir: &Hir) -> bool {
    [Dot::AnyCharExceptLF, Dot::AnyCharExceptCRLF, Dot::AnyChar].map(Hir::dot).contains(hir)
}

fn compile(text: &str) -> Result<Regex, PatternError> {
    RegexBuilder::new(&format!(r"\A(?:{text})\z"))
        .size_limit(MAX_COMPILED_BYTES)
        .dfa_size_limit(MAX_COMPILED_BYTES)
        .build()
        .map_err(|error| match error {
            regex::Error::Syntax(reason) => PatternError::Invalid(last_line(&reason)),
            other => PatternError::Inexact(other.to_string()),
        })
}

/// Returns a pattern's length in UTF-16 units without its domain, or as sent if the domain cannot be removed.
pub(crate) fn length(text: &str) -> usize {
    let without = without_domain(text);
    without.as_deref().unwrap_or(text).encode_utf16().count()
}

/// Removes the domain from a pattern as Pulsar does. It strips `persistent` or `non-persistent` from the end
/// of the text before `://`, keeps whatever precedes that, and drops anything after a second `://`.
///
/// Source: Pulsar `TopicList.removeTopicDomainScheme`.
fn without_domain(text: &str) -> Result<String, PatternError> {
    let mut parts = text.split("://");
    let (Some(before), Some(after)) = (parts.next(), parts.next()) else { return Ok(text.to_owned()) };
    let leading = before.strip_suffix("non-persistent").or_else(|| before.strip_suffix("persistent"));
    match leading {
        Some(_) if after.is_empty() => Err(PatternError::Invalid(format!("nothing follows {before}://"))),
        Some(leading) => Ok(format!("{leading}{after}")),
        None => Err(PatternError::Invalid(format!(
            "its domain is {before:?}; expected persistent or non-persistent"
        ))),
    }
}

/// Extracts the message from the multi-line error text of `regex`.
fn last_line(error: &str) -> String {
    let line = error.lines().last().unwrap_or(error);
    line.trim_prefix("error: ").to_owned()
}

/// Characters that RE2 escapes with a backslash when quoting.
const ESCAPED_CHARS: &[char] = &['\\', '.', '+', '*', '?', '(', ')', '|', '[', ']', '{', '}', '^', '$'];

/// Returns the name that a pattern quotes, if the pattern is nothing but that name between `^` and `$`.
pub(crate) fn quoted_name(pattern: &str) -> Option<String> {
    let quoted = pattern.strip_circumfix('^', '$')?;
    if let Some(name) = quoted.strip_prefix(r"\Q").and_then(|rest| rest.strip_suffix(r"\E")) {
        return (!name.contains(r"\E")).then(|| name.to_owned());
    }
    let (mut name, mut rest) = (String::with_capacity(quoted.len()), quoted.chars());
    while let Some(next) = rest.next() {
        name.push(match next {
            '\\' => rest.next().filter(|quoted| ESCAPED_CHARS.contains(quoted))?,
            plain if ESCAPED_CHARS.contains(&plain) => return None,
            plain => plain,
        });
    }
    Some(name)
}

#[cfg(test)]
mod tests;

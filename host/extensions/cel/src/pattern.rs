//! Regular expressions for `matches`, compiled once and metered.
//!
//! `regex-lite` decides whether a pattern is valid and what it costs, because it has no Unicode tables to expand. CEL
//! specifies RE2, whose syntax and case folding differ, so `re2` translates a pattern first. One that only `regex-lite`
//! can read, such as with `(?x)`, stays as it is.
//!
//! `regex-automata` searches for a translation, with a lazy DFA. With either library, a search is at
//! worst linear in both the text and the compiled pattern.

mod re2;

use std::any::Any;

use cel::common::types::{DYN_TYPE, Type};
use cel::common::value::{StaticVal, Val};
use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_lite::{Regex, RegexBuilder};

use crate::budget::{self, Exhausted};

/// Maximum compiled size of all patterns of an expression, in bytes.
pub(crate) const MAX_PATTERN_BYTES: usize = 64 << 10;

/// Maximum number of capturing groups in a pattern. Each multiplies the memory of a search.
const MAX_GROUPS: usize = 16;

/// A pattern of this compiled size costs one step for each byte of text.
const SIZE_UNIT: usize = 512;

/// Factor by which a translation may exceed the size of the pattern as it is written. Only its classes are larger.
const MAX_GROWTH: usize = 64;

#[derive(Clone, Debug)]
enum Engine {
    Automata(meta::Regex),
    Lite(Regex),
}

impl Engine {
    /// Compiles a translation. Each automaton and each cache takes at most `max_bytes`.
    fn automata(translated: &str, max_bytes: usize) -> Option<Self> {
        // It would match between the bytes of a character, and the search would then skip an earlier match.
        if translated.contains(r"\B") {
            return None;
        }
        // Those two engines only speed up the search for groups, and have memory limits of their own.
        let config = meta::Config::new().onepass(false).backtrack(false);
        // No limit covers the search for literals, which can take 25 MB for a pattern of 100 bytes.
        let config = config
            .auto_prefilter(false)
            .which_captures(WhichCaptures::Implicit)
            .nfa_size_limit(Some(max_bytes))
            .hybrid_cache_capacity(max_bytes);
        // RE2's words are ASCII. A translation writes a literal backslash as a number.
        let pattern = translated.replace(r"\b", r"(?-u:\b)");
        meta::Builder::new().configure(config).build(&pattern).ok().map(Self::Automata)
    }

    fn is_match(&self, text: &str) -> bool {
        match self {
            Self::Automata(regex) => regex.is_match(text),
            Self::Lite(regex) => regex.is_match(text),
        }
    }
}

/// A compiled pattern, as a constant of a program.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    engine: Engine,
    /// The compiled size in bytes, rounded up to a power of two.
    pub(crate) size: usize,
}

impl Pattern {
    /// Compiles a pattern into at most `max_size` bytes. The size as it is written counts, so that the translation
    /// changes neither which patterns fit nor what they cost.
    pub(crate) fn new(text: &str, max_size: usize) -> Result<Self, String> {
        let written = Self::compile(text, max_size);
        let Some(translated) = re2::translate(text) else { return written };
        let Self { engine, size } = match written {
            Ok(Self { size, .. }) => {
                let regex = RegexBuilder::new(&translated).size_limit(size * MAX_GROWTH).build();
                let regex = regex.map_err(|error| format!("invalid pattern: {error}"))?;
                Self { engine: Engine::Lite(regex), size }
            }
            Err(_only_re2) => Self::compile(&translated, max_size)?,
        };
        Ok(Self { engine: Engine::automata(&translated, size * MAX_GROWTH).unwrap_or(engine), size })
    }

    fn compile(text: &str, max_size: usize) -> Result<Self, String> {
        let mut reason = "the expression has too many patterns".to_owned();
        // The library does not report the size, so find the smallest limit that suffices.
        for size in (0..).map(|doublings| SIZE_UNIT << doublings).take_while(|size| *size <= max_size) {
            match RegexBuilder::new(text).size_limit(size).build() {
                Ok(regex) if regex.captures_len() > MAX_GROUPS + 1 => {
                    return Err(format!(
                        "the pattern has more than {MAX_GROUPS} capturing groups; use (?:...)"
                    ));
                }
                Ok(regex) => return Ok(Self { engine: Engine::Lite(regex), size }),
                Err(error) => reason = format!("invalid pattern: {error}"),
            }
        }
        Err(reason)
    }

    pub(crate) fn is_match(&self, text: &str) -> Result<bool, Exhausted> {
        budget::charge((text.len() + 1).saturating_mul(self.size / SIZE_UNIT))?;
        Ok(self.engine.is_match(text))
    }
}

impl Val for Pattern {
    fn get_type(&self) -> &Type {
        Self::cel_type()
    }

    fn cel_type() -> &'static Type {
        &DYN_TYPE
    }

    fn clone_as_boxed<'v>(&self) -> Box<dyn Val + 'v> {
        Box::new(self.clone())
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }
}

impl StaticVal for Pattern {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_patterns_get_the_automata() {
        for text in [
            r"(?i)connection (refused|reset)|timed out",
            r"\bé\w+\\b$",
            r"^.{1,200}@[^@]+$",
            "a",
            r"\p{Greek}",
        ] {
            assert!(
                matches!(Pattern::new(text, MAX_PATTERN_BYTES).unwrap().engine, Engine::Automata(_)),
                "{text}"
            );
        }
    }

    #[test]
    fn pattern_with_many_long_literals_stays_small() {
        let literal = String::from_iter(('a'..='z').chain('A'..='Z').chain('0'..='9').cycle().take(96));
        let pattern = Pattern::new(&format!("[0-9][a-e][f-j]{literal}"), MAX_PATTERN_BYTES).unwrap();
        let Engine::Automata(regex) = pattern.engine else { panic!("it has the slow engine") };
        assert!(regex.memory_usage() <= pattern.size * MAX_GROWTH, "{}", regex.memory_usage());
    }

    #[test]
    fn fuzz_both_engines_find_the_same_matches() {
        const PARTS: [&str; 26] = [
            "a", "b", "é", "K", " ", ".", r"\b", r"\B", "^", "$", r"\w", r"\W", r"\\b", r"\n", "[^a]", "|",
            "*", "+", "?", "{2}", "{0,1}", "(a|)", "(?:é|b)", "(?i)", "(?m)", "(?s)",
        ];
        const LETTERS: [&str; 9] = ["a", "b", "é", "É", "k", "\u{212a}", " ", "\n", "\\"];
        let mut seen = [0; 2];
        weir_fuzz::fuzz(&vec![Vec::from("a"); 300], |_, rng| {
            let mut join =
                |parts: &[&str]| String::from_iter((0..rng.below(7)).map(|_| parts[rng.below(parts.len())]));
            let text = join(&PARTS);
            let Ok(pattern) = Pattern::new(&text, MAX_PATTERN_BYTES) else { return };
            let lite = Regex::new(&re2::translate(&text).unwrap()).unwrap();
            for haystack in (0..32).map(|_| join(&LETTERS)) {
                let expected = lite.is_match(&haystack);
                seen[usize::from(expected)] += 1;
                assert_eq!(pattern.engine.is_match(&haystack), expected, "{text} in {haystack:?}");
            }
        });
        assert!(seen.iter().all(|count| *count > 0), "{seen:?}");
    }
}

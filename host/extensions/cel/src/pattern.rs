//! Regular expressions for `matches`, compiled once and metered.
//!
//! `regex-lite` has predictable costs: it has no Unicode tables to expand, and a search is linear in both the
//! text and the compiled pattern. CEL specifies RE2, whose syntax and case folding differ, so `re2` translates a
//! pattern first. One that only `regex-lite` can read, such as with `(?x)`, stays as it is.

mod re2;

use std::any::Any;

use cel::common::types::{DYN_TYPE, Type};
use cel::common::value::{StaticVal, Val};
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

/// A compiled pattern, as a constant of a program.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    regex: Regex,
    /// The compiled size in bytes, rounded up to a power of two.
    pub(crate) size: usize,
}

impl Pattern {
    /// Compiles a pattern into at most `max_size` bytes. The size as it is written counts, so that the translation
    /// changes neither which patterns fit nor what they cost.
    pub(crate) fn new(text: &str, max_size: usize) -> Result<Self, String> {
        let written = Self::compile(text, max_size);
        let Some(translated) = re2::translate(text) else { return written };
        let Ok(Self { size, .. }) = written else { return Self::compile(&translated, max_size) };
        let regex = RegexBuilder::new(&translated).size_limit(size * MAX_GROWTH).build();
        regex.map(|regex| Self { regex, size }).map_err(|error| format!("invalid pattern: {error}"))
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
                Ok(regex) => return Ok(Self { regex, size }),
                Err(error) => reason = format!("invalid pattern: {error}"),
            }
        }
        Err(reason)
    }

    pub(crate) fn is_match(&self, text: &str) -> Result<bool, Exhausted> {
        budget::charge((text.len() + 1).saturating_mul(self.size / SIZE_UNIT))?;
        Ok(self.regex.is_match(text))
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

//! Patterns with look-aheads or look-behinds, which only watches evaluate.
//!
//! RE2/J has no look-arounds, so Pulsar and its Java client give such a pattern to the JDK, whose results count here.
//! [`translate`](super::translate) turns each look-around into a named group. `regex-syntax` parses that text and resolves
//! its flags and classes. The tree is then written for `fancy-regex`, whose own dialect thus does not matter.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::sync::Arc;

use fancy_regex::{Regex, RegexBuilder};
use regex_syntax::hir::literal::Extractor;
use regex_syntax::hir::{Capture, Hir, HirKind, Look, Repetition};

use super::translate::{Direction, inexact, look_around_of, translate_for_jdk};
use super::{MatchError, PatternError, compile, last_line};

/// Maximum number of backtracking steps for one name. Usual patterns need one or two for each character.
pub(super) const MAX_BACKTRACKS: usize = 20_000;

/// Maximum number of look-arounds in a pattern, where one in `{n}` counts n times. Each may scan the whole name without
/// a backtracking step.
const MAX_LOOK_AROUNDS: u32 = 32;

/// Characters at which the JDK's `.`, `^` and `$` see a line end. Names have none of the others.
const LINE_SEPARATORS: RangeInclusive<char> = '\u{2028}'..='\u{2029}';

/// The long s and the Kelvin sign. Rust folds them to ASCII letters, and the JDK does not.
const FOLDED_TO_ASCII: [RangeInclusive<char>; 2] = ['\u{17F}'..='\u{17F}', '\u{212A}'..='\u{212A}'];

/// Characters that a look-behind of the JDK may count as two.
const SUPPLEMENTARY: RangeInclusive<char> = '\u{10000}'..=char::MAX;

/// Characters for which `\b` has changed its meaning in Java 19.
const NON_ASCII: RangeInclusive<char> = '\u{80}'..=char::MAX;

/// A compiled pattern with look-arounds. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct LookAroundRegex {
    regex: Arc<Regex>,
    /// The characters of a name for which the JDK's result may differ.
    doubtful: Vec<RangeInclusive<char>>,
}

impl LookAroundRegex {
    /// Compiles a pattern without its domain. Also returns the prefix of every match.
    pub(super) fn new(java: &str) -> Result<(Vec<u8>, Self), PatternError> {
        let (text, ignores_case) = translate_for_jdk(java)?;
        if ignores_case && !java.is_ascii() {
            return inexact("a look-around in a case-insensitive pattern with non-ASCII characters");
        }
        // This limits the size of the automata, which `fancy-regex` does not.
        compile(&text)?;
        let hir = regex_syntax::parse(&text)
            .map_err(|error| PatternError::Invalid(last_line(&error.to_string())))?;
        if count_look_arounds(&hir) > MAX_LOOK_AROUNDS {
            return inexact(&format!("more than {MAX_LOOK_AROUNDS} look-arounds"));
        }
        let mut writer = Writer { out: String::new(), doubtful: vec![LINE_SEPARATORS] };
        writer.write(&hir, false)?;
        let Writer { out, mut doubtful } = writer;
        if ignores_case {
            doubtful.extend(FOLDED_TO_ASCII);
        }
        let regex = RegexBuilder::new(&format!(r"\A(?:{out})\z"))
            .backtrack_limit(MAX_BACKTRACKS)
            .build()
            .map_err(|error| PatternError::Inexact(error.to_string()))?;
        let literals = Extractor::new().extract(&consumed(&hir));
        let prefix = literals.longest_common_prefix().unwrap_or_default().to_vec();
        Ok((prefix, Self { regex: Arc::new(regex), doubtful }))
    }

    /// Returns whether a name matches in full.
    pub(super) fn is_match(&self, name: &str) -> Result<bool, MatchError> {
        if let Some(c) = name.chars().find(|c| self.doubtful.iter().any(|range| range.contains(c))) {
            return Err(MatchError::DoubtfulCharacter(c));
        }
        self.regex.is_match(name).map_err(|_limit_or_stack| MatchError::Backtracking)
    }
}

/// Returns the pattern without its look-arounds.
fn consumed(hir: &Hir) -> Hir {
    match hir.kind() {
        HirKind::Capture(group) if look_around_of(group).is_some() => Hir::empty(),
        HirKind::Capture(group) => consumed(&group.sub),
        HirKind::Repetition(repetition) => Hir::repetition(repetition.with(consumed(&repetition.sub))),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(consumed).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(consumed).collect()),
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => hir.clone(),
    }
}

/// Counts look-arounds as [`MAX_LOOK_AROUNDS`] describes.
fn count_look_arounds(hir: &Hir) -> u32 {
    let inner = hir.kind().subs().iter().map(count_look_arounds).fold(0, u32::saturating_add);
    match hir.kind() {
        HirKind::Capture(group) if look_around_of(group).is_some() => inner.saturating_add(1),
        HirKind::Repetition(repetition) => inner.saturating_mul(repetition.min.max(1)),
        _ => inner,
    }
}

/// Writes a tree in the dialect of `fancy-regex`, and rejects what that would evaluate inexactly or without a bound.
struct Writer {
    out: String,
    doubtful: Vec<RangeInclusive<char>>,
}

impl Writer {
    fn write(&mut self, hir: &Hir, is_in_look_around: bool) -> Result<(), PatternError> {
        match hir.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) => {
                String::from_utf8_lossy(&literal.0).chars().for_each(|c| self.char(c));
            }
            HirKind::Class(_) => self.class(hir)?,
            // Without a line end in the name, the flag `m` makes no difference.
            HirKind::Look(Look::Start | Look::StartLF) => self.out.push_str(r"\A"),
            HirKind::Look(Look::End | Look::EndLF) => self.out.push_str(r"\z"),
            HirKind::Look(Look::WordAscii) => {
                self.doubtful.push(NON_ASCII);
                self.out.push_str(r"\b");
            }
            HirKind::Look(other) => return inexact(&format!("the assertion {other:?}")),
            HirKind::Repetition(repetition) => self.repetition(repetition, is_in_look_around)?,
            HirKind::Capture(group) => self.group(group, is_in_look_around)?,
            HirKind::Concat(parts) => {
                parts.iter().try_for_each(|part| self.write(part, is_in_look_around))?;
            }
            HirKind::Alternation(parts) => {
                for (index, part) in parts.iter().enumerate() {
                    self.out.push_str(if index == 0 { "(?:" } else { "|" });
                    self.write(part, is_in_look_around)?;
                }
                self.out.push(')');
            }
        }
        Ok(())
    }

    fn char(&mut self, c: char) {
        write!(self.out, r"\x{{{:X}}}", u32::from(c)).expect("a string accepts any text");
    }

    fn class(&mut self, hir: &Hir) -> Result<(), PatternError> {
        if super::is_dot(hir) {
            self.out.push('.');
            return Ok(());
        }
        let HirKind::Class(regex_syntax::hir::Class::Unicode(class)) = hir.kind() else {
            return inexact("an empty character class");
        };
        self.out.push('[');
        for range in class.ranges() {
            self.char(range.start());
            self.out.push('-');
            self.char(range.end());
        }
        self.out.push(']');
        Ok(())
    }

    fn repetition(&mut self, repetition: &Repetition, is_in_look_around: bool) -> Result<(), PatternError> {
        let Repetition { min, max, sub, .. } = repetition;
        let consumed = consumed(sub);
        // `fancy-regex` repeats no assertion. Once is as good as several times.
        if consumed.properties().maximum_len() == Some(0) {
            return if *min == 0 { Ok(()) } else { self.write(sub, is_in_look_around) };
        }
        if is_in_look_around && *max != Some(1) && count_look_arounds(sub) > 0 {
            return inexact("a repeated look-around inside another");
        }
        // The JDK leaves a loop after an empty iteration, even before the minimum.
        if *min > 1 && consumed.properties().minimum_len() == Some(0) {
            return inexact("a look-around, and a counted repetition of what may be empty");
        }
        self.out.push_str("(?:");
        self.write(sub, is_in_look_around)?;
        let max = max.map(|max| max.to_string()).unwrap_or_default();
        self.out.extend(["){", &min.to_string(), ",", &max, "}"]);
        Ok(())
    }

    fn group(&mut self, group: &Capture, is_in_look_around: bool) -> Result<(), PatternError> {
        let Some((direction, opening)) = look_around_of(group) else {
            return self.write(&group.sub, is_in_look_around);
        };
        if direction == Direction::Behind {
            check_look_behind(&group.sub)?;
            self.doubtful.push(SUPPLEMENTARY);
        }
        self.out.push_str(opening);
        self.write(&group.sub, true)?;
        self.out.push(')');
        Ok(())
    }
}

fn check_look_behind(content: &Hir) -> Result<(), PatternError> {
    let consumed = consumed(content);
    let properties = consumed.properties();
    // The JDK rejects some of these, and for others its computation of the length overflows.
    if properties.maximum_len().is_none() {
        return inexact("a look-behind without a maximum length");
    }
    // `fancy-regex` would try only one of the lengths.
    let has_assertion = count_look_arounds(content) > 0 || properties.look_set().contains_word();
    if has_assertion && length(&consumed).is_none() {
        return inexact(r"a look-behind of variable length that contains a look-around or \b");
    }
    Ok(())
}

/// Returns the number of characters of every match, if they all have the same.
fn length(hir: &Hir) -> Option<usize> {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => Some(0),
        HirKind::Literal(literal) => Some(String::from_utf8_lossy(&literal.0).chars().count()),
        HirKind::Class(_) => Some(1),
        HirKind::Capture(group) => length(&group.sub),
        HirKind::Repetition(Repetition { min, max, sub, .. }) if *max == Some(*min) => {
            length(sub)?.checked_mul(*min as usize)
        }
        HirKind::Repetition(_) => None,
        HirKind::Concat(parts) => parts.iter().map(length).sum(),
        HirKind::Alternation(parts) => parts.iter().map(length).reduce(|a, b| a.filter(|_| a == b))?,
    }
}

#[cfg(test)]
mod tests;

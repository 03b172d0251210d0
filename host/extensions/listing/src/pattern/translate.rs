//! Translation of regular expressions from Java's dialect to that of Rust's `regex`.
//!
//! Constructs with the same syntax and meaning are copied. Those with a different syntax are rewritten
//! (`\Q…\E`, and `\d`, `\w`, `\s` and `\b`, which are ASCII in Java). Everything else, including any doubtful
//! case, is rejected as inexact.
//!
//! A look-around has no equivalent. For [`look_around`](super::look_around), it becomes a group whose name marks it.

use std::iter::{Peekable, from_fn};
use std::str::Chars;

use regex_syntax::hir::Capture;

use super::PatternError;

/// RE2/J's repetition limit. The JDK accepts larger counts, but interprets other constructs differently.
const MAX_REPETITION: u32 = 1000;

/// Patterns with deeper groups are left to the client. The limit of `regex` itself is higher.
const MAX_DEPTH: u32 = 100;

/// The direction in which a look-around reads.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Direction {
    Ahead,
    Behind,
}

/// Each kind of look-around: how it opens, and how the name of its marking group starts. A client's names have no dot.
const LOOK_AROUNDS: [(Direction, &str, &str); 4] = [
    (Direction::Ahead, "(?=", "ahead."),
    (Direction::Ahead, "(?!", "not_ahead."),
    (Direction::Behind, "(?<=", "behind."),
    (Direction::Behind, "(?<!", "not_behind."),
];

/// Returns the direction and the opening of the look-around that a group marks, if any.
pub(super) fn look_around_of(group: &Capture) -> Option<(Direction, &'static str)> {
    let name = group.name.as_deref()?;
    let (direction, opening, _) = LOOK_AROUNDS.iter().find(|(.., mark)| name.starts_with(mark))?;
    Some((*direction, opening))
}

/// Returns the equivalent pattern in Rust's dialect.
pub(super) fn translate(java: &str) -> Result<String, PatternError> {
    Ok(Translator::translate(java, Engine::Re2j)?.out)
}

/// Like [`translate`], for a pattern with look-arounds. Also returns whether any part of it may ignore case.
pub(super) fn translate_for_jdk(java: &str) -> Result<(String, bool), PatternError> {
    let Translator { out, ignores_case, .. } = Translator::translate(java, Engine::Jdk)?;
    Ok((out, ignores_case))
}

/// The engine that Pulsar uses for a pattern.
#[derive(Clone, Copy, PartialEq)]
enum Engine {
    Re2j,
    Jdk,
}

struct Translator<'a> {
    rest: Peekable<Chars<'a>>,
    engine: Engine,
    out: String,
    depth: u32,
    /// Whether a case-insensitive flag has occurred so far.
    ignores_case: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum PreviousToken {
    Other,
    Repetition,
    LazyRepetition,
}

pub(super) fn inexact<T>(reason: &str) -> Result<T, PatternError> {
    Err(PatternError::Inexact(reason.to_owned()))
}

fn invalid<T>(reason: &str) -> Result<T, PatternError> {
    Err(PatternError::Invalid(reason.to_owned()))
}

impl<'a> Translator<'a> {
    fn translate(java: &'a str, engine: Engine) -> Result<Self, PatternError> {
        let (rest, out) = (java.chars().peekable(), String::with_capacity(java.len() + 16));
        let mut translator = Self { rest, engine, out, depth: 0, ignores_case: false };
        translator.run()?;
        Ok(translator)
    }

    fn run(&mut self) -> Result<(), PatternError> {
        let mut last = PreviousToken::Other;
        while let Some(c) = self.rest.next() {
            last = match c {
                '*' | '+' | '?' => self.repetition(c, last)?,
                '{' => self.counted(last)?,
                _ => {
                    self.other(c)?;
                    PreviousToken::Other
                }
            };
        }
        Ok(())
    }

    fn other(&mut self, c: char) -> Result<(), PatternError> {
        match c {
            '\\' => return self.escape(),
            '[' => return self.class(),
            '(' => return self.group(),
            ')' if self.depth == 0 => return invalid("unopened group"),
            ')' => self.depth -= 1,
            _ => {}
        }
        self.out.push(c);
        Ok(())
    }

    /// Translates `*`, `+` or `?`. Laziness does not affect a full match, but possessiveness does.
    fn repetition(&mut self, c: char, last: PreviousToken) -> Result<PreviousToken, PatternError> {
        let now = match (last, c) {
            (PreviousToken::Other, _) => PreviousToken::Repetition,
            (PreviousToken::Repetition, '?') => PreviousToken::LazyRepetition,
            (PreviousToken::Repetition, '+') => return inexact("possessive repetition"),
            (PreviousToken::Repetition | PreviousToken::LazyRepetition, _) => {
                return inexact("repetition of a repetition");
            }
        };
        self.out.push(c);
        Ok(now)
    }

    /// Translates `{n}`, `{n,}` or `{n,m}`. Other braces are literals in RE2/J and errors in Rust.
    fn counted(&mut self, last: PreviousToken) -> Result<PreviousToken, PatternError> {
        if last != PreviousToken::Other {
            return inexact("repetition of a repetition");
        }
        let inside: String = from_fn(|| self.rest.next_if(|c| c.is_ascii_digit() || *c == ',')).collect();
        if self.rest.next() != Some('}') {
            return inexact("a brace that is not a repetition");
        }
        let (min, max) = inside.split_once(',').unwrap_or((&inside, ""));
        let good = |count: &str| count.parse().is_ok_and(|count: u32| count <= MAX_REPETITION);
        if !good(min) || !(max.is_empty() || good(max)) {
            return inexact("a repetition without a minimum, or with a count above 1000");
        }
        self.out.extend(["{", &inside, "}"]);
        Ok(PreviousToken::Repetition)
    }

    /// Translates the text after `(`.
    fn group(&mut self) -> Result<(), PatternError> {
        self.out.push('(');
        if self.rest.next_if_eq(&'?').is_some() && self.special_group()? == FlagScope::RestOfPattern {
            return Ok(());
        }
        self.depth += 1;
        if self.depth > MAX_DEPTH { inexact("groups nested too deeply") } else { Ok(()) }
    }

    /// Translates the text after `(?`.
    fn special_group(&mut self) -> Result<FlagScope, PatternError> {
        self.out.push('?');
        if let Some(mark) = self.take_look_around() {
            if self.engine == Engine::Re2j {
                return Err(PatternError::LookAround);
            }
            // The position makes the name unique.
            let position = self.out.len().to_string();
            self.out.extend(["<", mark, &position, ">"]);
            return Ok(FlagScope::Group);
        }
        match self.rest.peek() {
            Some('>') => inexact("independent group"),
            Some('<' | 'P') => self.group_name(),
            _ => self.flags(),
        }
    }

    /// Skips the rest of a look-around's opening after `(?`, and returns the start of its mark.
    fn take_look_around(&mut self) -> Option<&'static str> {
        LOOK_AROUNDS.iter().find_map(|(_, opening, mark)| {
            let mut rest = self.rest.clone();
            if !opening.chars().skip("(?".len()).all(|c| rest.next() == Some(c)) {
                return None;
            }
            self.rest = rest;
            Some(*mark)
        })
    }

    /// Translates `<name>` or `P<name>`.
    fn group_name(&mut self) -> Result<FlagScope, PatternError> {
        self.out.extend(self.rest.next_if_eq(&'P'));
        if self.rest.next() != Some('<') {
            return inexact("a group type that RE2/J does not support");
        }
        self.out.push('<');
        self.out.extend(from_fn(|| self.rest.next_if(|c| c.is_ascii_alphanumeric() || *c == '_')));
        if self.rest.next() != Some('>') {
            return inexact("a group name with characters other than letters and digits");
        }
        self.out.push('>');
        Ok(FlagScope::Group)
    }

    /// Translates `flags:` or `flags)`. The flags before a colon may be empty.
    fn flags(&mut self) -> Result<FlagScope, PatternError> {
        while let Some(c) = self.rest.next_if(|c| matches!(c, 'i' | 'm' | 's' | 'U' | '-')) {
            if c == 'U' && self.engine == Engine::Jdk {
                return inexact("a look-around, and the flag U");
            }
            self.ignores_case |= c == 'i';
            self.out.push(c);
        }
        match self.rest.next() {
            Some(end @ (':' | ')')) => {
                self.out.push(end);
                Ok(if end == ':' { FlagScope::Group } else { FlagScope::RestOfPattern })
            }
            Some(_) => inexact("a flag that RE2/J does not support"),
            None => invalid("unclosed group"),
        }
    }

    /// Translates the text after `[`.
    fn class(&mut self) -> Result<(), PatternError> {
        self.out.push('[');
        self.out.extend(self.rest.next_if_eq(&'^'));
        if self.rest.next_if_eq(&']').is_some() {
            self.out.push_str(r"\]");
        }
        loop {
            let Some(c) = self.rest.next() else { return invalid("unclosed character class") };
            match c {
                ']' => {
                    self.out.push(c);
                    return Ok(());
                }
                // These are literals in RE2/J, but set syntax in the JDK and in Rust.
                '[' => return inexact("a bracket in a character class"),
                '&' | '-' | '~' if self.rest.peek() == Some(&c) => {
                    return inexact("a doubled &, - or ~ in a character class");
                }
                '\\' => self.escape_in_class()?,
                // Case folding a range of a hundred thousand characters takes milliseconds.
                _ if self.ignores_case && !c.is_ascii() => {
                    return inexact("a case-insensitive character class with non-ASCII characters");
                }
                _ => self.out.push(c),
            }
        }
    }

    /// Translates the text after `\` outside a character class.
    fn escape(&mut self) -> Result<(), PatternError> {
        let Some(c) = self.rest.next() else { return invalid("trailing backslash") };
        match c {
            // The JDK joins what surrounds it, such as `*` and `+`.
            'Q' if self.engine == Engine::Jdk && self.rest.clone().take(2).eq(['\\', 'E']) => {
                return inexact("a look-around, and an empty quotation");
            }
            'Q' => self.quoted(),
            'd' => self.out.push_str("[0-9]"),
            'D' => self.out.push_str("[^0-9]"),
            'w' => self.out.push_str("[0-9A-Za-z_]"),
            'W' => self.out.push_str("[^0-9A-Za-z_]"),
            's' => self.out.push_str(r"[\t\n\f\r ]"),
            'S' => self.out.push_str(r"[^\t\n\f\r ]"),
            'b' => self.out.push_str(r"(?-u:\b)"),
            'A' | 'z' | 't' | 'n' | 'r' | 'f' | 'a' => self.out.extend(['\\', c]),
            _ => return self.escaped_punctuation(c),
        }
        Ok(())
    }

    fn escape_in_class(&mut self) -> Result<(), PatternError> {
        let Some(c) = self.rest.next() else { return invalid("unclosed character class") };
        match c {
            // In brackets of their own, a following `-` starts no range.
            'd' if self.engine == Engine::Jdk => self.out.push_str("[0-9]"),
            'w' if self.engine == Engine::Jdk => self.out.push_str("[0-9A-Za-z_]"),
            's' if self.engine == Engine::Jdk => self.out.push_str(r"[\t\n\f\r ]"),
            'd' => self.out.push_str("0-9"),
            'w' => self.out.push_str("0-9A-Za-z_"),
            's' => self.out.push_str(r"\t\n\f\r "),
            't' | 'n' | 'r' | 'f' | 'a' => self.out.extend(['\\', c]),
            _ => return self.escaped_punctuation(c),
        }
        Ok(())
    }

    fn escaped_punctuation(&mut self, c: char) -> Result<(), PatternError> {
        match c {
            // When escaped, these are word boundaries in Rust.
            '<' | '>' => self.out.push(c),
            _ if c.is_ascii_punctuation() => self.out.extend(['\\', c]),
            _ => return Err(PatternError::Inexact(format!("\\{c}"))),
        }
        Ok(())
    }

    /// Escapes the literal text after `\Q`, up to `\E` or the end.
    fn quoted(&mut self) {
        while let Some(c) = self.rest.next() {
            if c == '\\' && self.rest.next_if_eq(&'E').is_some() {
                return;
            }
            self.out.push_str(&regex::escape(c.encode_utf8(&mut [0; 4])));
        }
    }
}

#[derive(PartialEq)]
enum FlagScope {
    /// `(?i:…)`, which opens a group.
    Group,
    /// `(?i)`, which opens no group.
    RestOfPattern,
}

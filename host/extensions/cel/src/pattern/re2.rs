//! Translation of RE2's syntax into the part of `regex-lite`'s that needs no flags: groups, repetitions, anchors, and
//! classes whose case has been folded.
//!
//! Sources: RE2's syntax page, and the behaviour of Go's `regexp`.

use std::fmt::Write as _;
use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// Length at which classes are left out. Such a translation cannot fit any limit.
const MAX_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    dot_is_any: bool,
}

struct Translator<'a> {
    rest: &'a str,
    flags: Flags,
    output: String,
}

/// Returns `None` if the pattern is not in RE2's syntax. Some that are not are translated too, with the meaning that
/// they have in `regex-lite`, which also checks the result.
pub(super) fn translate(pattern: &str) -> Option<String> {
    let mut translator = Translator { rest: pattern, flags: Flags::default(), output: "(?m)".to_owned() };
    // The flags outside each open group.
    let mut outer = Vec::new();
    while let Some(next) = translator.next() {
        match next {
            '(' => {
                let before = translator.flags;
                outer.extend(translator.group()?.then_some(before));
            }
            ')' => {
                translator.flags = outer.pop()?;
                translator.output.push(')');
            }
            other => translator.atom(other)?,
        }
    }
    (translator.output.len() < MAX_BYTES).then_some(translator.output)
}

fn range(first: char, last: char) -> ClassUnicode {
    ClassUnicode::new([ClassUnicodeRange::new(first, last)])
}

/// Returns the characters of a class in the syntax of `regex-syntax`, whose tables this uses.
fn table(class: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(class).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        HirKind::Literal(only) => str::from_utf8(&only.0).ok()?.chars().next().map(|only| range(only, only)),
        _ => None,
    }
}

impl<'a> Translator<'a> {
    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Returns the text before `end`, and passes both.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let text;
        (text, self.rest) = self.rest.split_once(end)?;
        Some(text)
    }

    /// Translates what follows an opening parenthesis. Returns whether it opens a group, and does not only set flags.
    fn group(&mut self) -> Option<bool> {
        let is_named = self.eat("?P<") || self.eat("?<");
        if is_named {
            self.until(">")
                .filter(|name| !name.is_empty() && name.chars().all(|c| c == '_' || c.is_alphanumeric()))?;
        }
        if is_named || !self.eat("?") {
            self.output.push('(');
            return Some(true);
        }
        let mut is_on = true;
        loop {
            match self.next()? {
                'i' => self.flags.ignores_case = is_on,
                'm' => self.flags.is_multiline = is_on,
                's' => self.flags.dot_is_any = is_on,
                // Neither changes whether there is a match.
                'U' | 'u' => {}
                '-' if is_on && !self.rest.starts_with([':', ')']) => is_on = false,
                ':' => break self.output.push_str("(?:"),
                ')' => return Some(false),
                _ => return None,
            }
        }
        Some(true)
    }

    fn atom(&mut self, first: char) -> Option<()> {
        let text = match first {
            '|' | '*' | '+' | '?' => {
                self.output.push(first);
                return Some(());
            }
            '{' if let Some(counts) = self.counts() => &format!("{{{counts}}}"),
            '^' if self.flags.is_multiline => "^",
            '$' if self.flags.is_multiline => "$",
            '^' => r"\A",
            '$' => r"\z",
            '.' if self.flags.dot_is_any => r"[\x00-\x{10FFFF}]",
            '.' => ".",
            '\\' if self.rest.starts_with(['A', 'z', 'b', 'B']) => &format!(r"\{}", self.next()?),
            '\\' if self.eat("Q") => {
                let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
                quoted.chars().for_each(|literal| self.put(&self.folded(range(literal, literal))));
                return Some(());
            }
            _ => {
                let class = match first {
                    '[' => self.class()?,
                    '\\' if self.is_named_class() => self.named_class()?,
                    _ => self.literal(first).map(|literal| self.folded(range(literal, literal)))?,
                };
                self.put(&class);
                return Some(());
            }
        };
        self.output.push_str(text);
        Some(())
    }

    /// Passes the counts of a repetition and their closing brace. Any other brace is a literal.
    fn counts(&mut self) -> Option<&'a str> {
        let is_number = |text: &str| {
            text == "0"
                || (text.starts_with(|c| ('1'..='9').contains(&c))
                    && text.bytes().all(|it| it.is_ascii_digit()))
        };
        let counts = self.rest.split_once('}')?.0;
        let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
        (is_number(least) && (most.is_empty() || is_number(most))).then(|| self.until("}")).flatten()
    }

    /// Returns the character that starts with `first`, which may be a backslash.
    fn literal(&mut self, first: char) -> Option<char> {
        if first != '\\' {
            return Some(first);
        }
        let start = self.rest;
        let (digits, radix) = match self.next()? {
            '0'..='7' => {
                let length = start.bytes().take(3).take_while(|digit| matches!(digit, b'0'..=b'7')).count();
                self.rest = &start[length..];
                // One digit would be a backreference.
                (Some(&start[..length]).filter(|digits| length > 1 || *digits == "0")?, 8)
            }
            'x' | 'u' | 'U' if self.eat("{") => (self.until("}")?, 16),
            kind @ ('x' | 'u' | 'U') => {
                let digits;
                (digits, self.rest) = self.rest.split_at_checked(2 << "xuU".find(kind)?)?;
                (digits, 16)
            }
            other if other.is_ascii() && !other.is_ascii_alphanumeric() => return Some(other),
            letter => return "\x07\x0c\n\r\t\x0b".chars().nth("afnrtv".find(letter)?),
        };
        u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+')).and_then(char::from_u32)
    }

    fn is_named_class(&self) -> bool {
        self.rest.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P'])
    }

    /// Returns a class such as `\d` or `\p{Greek}`, whose backslash has been passed.
    fn named_class(&mut self) -> Option<ClassUnicode> {
        let kind = self.next()?;
        let mut is_negated = kind.is_ascii_uppercase();
        let class = match kind.to_ascii_lowercase() {
            'd' => table("[0-9]"),
            's' => table(r"[\t\n\f\r ]"),
            'w' => table("[0-9A-Za-z_]"),
            _ => {
                let name = if self.eat("{") { self.until("}")?.to_owned() } else { self.next()?.to_string() };
                is_negated ^= name.starts_with('^');
                let name = name.trim_prefix('^');
                let of = |property: &str| table(&format!(r"\p{{{property}={name}}}"));
                of("gc")
                    .or_else(|| of("sc"))
                    .filter(|_| name.chars().all(|c| c == '_' || c.is_ascii_alphabetic()))
            }
        };
        Some(negated(self.folded(class?), is_negated))
    }

    /// Returns a class in brackets, whose opening one has been passed.
    fn class(&mut self) -> Option<ClassUnicode> {
        let (is_negated, mut is_first) = (self.eat("^"), true);
        let (mut named, mut listed) = (ClassUnicode::empty(), Vec::new());
        while std::mem::take(&mut is_first) || !self.eat("]") {
            if let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) {
                let plain = name.trim_prefix('^');
                // `regex-syntax` reads an unknown name as a list of characters.
                regex_syntax::ast::ClassAsciiKind::from_name(plain)?;
                named.union(&negated(self.folded(table(&format!("[[:{plain}:]]"))?), plain != name));
                self.rest = rest;
                continue;
            }
            let first = self.next()?;
            if first == '\\' && self.is_named_class() {
                named.union(&self.named_class()?);
                continue;
            }
            let low = self.literal(first)?;
            let is_range = !self.rest.starts_with("-]") && self.eat("-");
            let high = if is_range { self.next().and_then(|first| self.literal(first))? } else { low };
            listed.push((low <= high).then(|| ClassUnicodeRange::new(low, high))?);
        }
        named.union(&self.folded(ClassUnicode::new(listed)));
        Some(negated(named, is_negated))
    }

    /// Adds the other cases of each character, if the flags say so.
    fn folded(&self, mut class: ClassUnicode) -> ClassUnicode {
        /// Folding visits every character, and only these few thousand have another case.
        static CASED: LazyLock<ClassUnicode> = LazyLock::new(|| {
            table(r"[\p{Cased}\p{Changes_When_Casemapped}]").expect("regex-syntax has its Unicode tables")
        });
        if self.flags.ignores_case {
            let mut cased = class.clone();
            cased.intersect(&CASED);
            cased.case_fold_simple();
            class.union(&cased);
        }
        class
    }

    fn put(&mut self, class: &ClassUnicode) {
        let output = &mut self.output;
        match class.ranges() {
            _ if output.len() >= MAX_BYTES => {}
            [] => output.push_str(r"[^\x00-\x{10FFFF}]"),
            [only] if only.start() == only.end() => {
                _ = write!(output, r"\x{{{:x}}}", u32::from(only.start()));
            }
            ranges => {
                output.push('[');
                for range in ranges {
                    _ = write!(
                        output,
                        r"\x{{{:x}}}-\x{{{:x}}}",
                        u32::from(range.start()),
                        u32::from(range.end())
                    );
                }
                output.push(']');
            }
        }
    }
}

fn negated(mut class: ClassUnicode, is_negated: bool) -> ClassUnicode {
    if is_negated {
        class.negate();
    }
    class
}

#[cfg(test)]
mod tests {
    use crate::pattern::{MAX_PATTERN_BYTES, Pattern};

    /// `tests/pulsar/go/regexp` compares the results with Go's.
    #[test]
    fn fuzz_every_pattern_of_regex_lite_loads() {
        let seeds = [
            r"(?i)^(?P<n>ü|[^k\W]){2,3}?\b{start}\<$",
            r"(?x) a \u00e9 [[:^alpha:]a-c-] # note",
            r"(?sm-i:.)\x{41}\101[]\d]a{ 2}\Q.\E\pL",
        ];
        weir_fuzz::fuzz(&seeds.map(Vec::from), |bytes, _| {
            let text = String::from_utf8_lossy(bytes);
            let (written, loaded) =
                (Pattern::compile(&text, MAX_PATTERN_BYTES), Pattern::new(&text, MAX_PATTERN_BYTES));
            if let Ok(written) = written {
                assert_eq!(loaded.map(|pattern| pattern.size), Ok(written.size), "{text}");
            }
        });
    }
}

//! Commands that weir prints for a person to paste into a shell.

use std::fmt::{self, Display, Write as _};

use crate::needs_escape;

/// A command line whose values reach the program unchanged, even if a client has chosen them.
///
/// It is displayed as one line that needs no [escaping](crate::escape), and that collapsing white space does not change.
/// A placeholder such as `ROLE` is an ordinary value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct ShellCommand {
    start: &'static str,
    words: Vec<Word>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Word {
    Positional(String),
    Option { name: &'static str, value: String },
    Literal(&'static str),
}

impl ShellCommand {
    /// Starts a command with its program and subcommands, such as `weir filter unbind`.
    pub fn new(start: &'static str) -> Self {
        Self { start, words: Vec::new() }
    }

    /// Returns RocketMQ's command that moves a group back to a store time, in milliseconds since the Unix epoch.
    pub fn reset_offset(topic: &str, group: &str, to: impl Display) -> Self {
        // The tools of RocketMQ 4 take `=` for a part of a short option's value.
        let name = |value: &str, short, long| if value.starts_with('-') { long } else { short };
        let command = Self::new("mqadmin resetOffsetByTime")
            .option(name(topic, "-t", "--topic"), topic)
            .option(name(group, "-g", "--group"), group);
        command.option("-s", to).flags("-f false")
    }

    /// Adds a positional argument.
    pub fn arg(mut self, value: impl Display) -> Self {
        self.words.push(Word::Positional(value.to_string()));
        self
    }

    /// Adds an option with a value. `name` includes its dashes.
    pub fn option(mut self, name: &'static str, value: impl Display) -> Self {
        self.words.push(Word::Option { name, value: value.to_string() });
        self
    }

    /// Adds flags, or options with fixed values, as they are written.
    pub fn flags(mut self, text: &'static str) -> Self {
        self.words.push(Word::Literal(text));
        self
    }
}

impl Display for ShellCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_harmless = self.words.iter().all(Word::is_harmless);
        let end_of_options = Word::Literal("--");
        let mut words = Vec::from_iter(&self.words);
        if words.iter().any(|word| matches!(word, Word::Positional(value) if value.starts_with('-'))) {
            words.push(&end_of_options);
            words.sort_by_key(|word| matches!(word, Word::Positional(_)));
        }
        f.write_str(self.start)?;
        for word in words {
            f.write_char(' ')?;
            match word {
                Word::Positional(value) => quote(value, is_harmless, f)?,
                Word::Option { name, value } => {
                    // As a word of its own, `-x` is an option, and Pulsar's tools read `@x` as a file of arguments.
                    let separator = if value.starts_with(['-', '@']) { '=' } else { ' ' };
                    write!(f, "{name}{separator}")?;
                    quote(value, is_harmless, f)?;
                }
                Word::Literal(text) => f.write_str(text)?,
            }
        }
        Ok(())
    }
}

impl Word {
    /// Returns whether a shell would run nothing in it, even without quotes.
    fn is_harmless(&self) -> bool {
        let (Self::Positional(value) | Self::Option { value, .. }) = self else { return true };
        value.chars().all(|c| is_plain(c) || c.is_alphanumeric() || matches!(c, ' ' | '\''))
    }
}

fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_./:,@%+=".contains(c)
}

/// Writes any text as one word.
///
/// Characters that do not survive a terminal, a table or a web page use the `$'\033'` syntax of bash, zsh and POSIX 2024.
/// So does an apostrophe, unless the whole command `is_harmless`: a log or JSON doubles the backslash in `'\''`, which
/// ends the quoting.
fn quote(word: &str, is_harmless: bool, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    // zsh expands a leading `=`.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return f.write_str(word);
    }
    let is_fragile = |c: char| matches!(c, '\'' | '\\') || needs_escape(c) || (c.is_whitespace() && c != ' ');
    if (is_harmless || !word.contains(is_fragile)) && !word.contains("  ") {
        return write!(f, "'{}'", word.replace('\'', r"'\''"));
    }
    f.write_str("$'")?;
    for c in word.chars() {
        if is_fragile(c) || c == ' ' {
            // Always write three octal digits, so that a following digit is not read as part of the escape.
            c.encode_utf8(&mut [0; 4]).bytes().try_for_each(|byte| write!(f, "\\{byte:03o}"))?;
        } else {
            f.write_char(c)?;
        }
    }
    f.write_char('\'')
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 14] = [
        "late",
        "",
        "demo.P$ain",
        "s$(echo x)`echo y`",
        "it's $HOME; \"x\" \\ * !! #",
        "'; echo x; '",
        "a\\",
        "two  spaces ",
        "no\u{a0}break",
        "tab\tline\nbell\u{7}1 \u{1b}[31m \\n \u{9b} \u{202e}",
        "~",
        "{a,b}",
        "=ls",
        "grüße",
    ];

    /// Returns the arguments that bash passes to `show`.
    fn pasted(line: &str) -> Vec<String> {
        let script = format!("show() {{ printf '%s\\0' \"$@\"; }}; {line}");
        let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
        String::from_utf8(output.stdout).unwrap().split_terminator('\0').map(str::to_owned).collect()
    }

    #[test]
    fn any_name_arrives_unchanged() {
        for name in NAMES {
            let line = ShellCommand::new("show").arg(name).option("-s", name).to_string();
            assert_eq!(pasted(&line), [name, "-s", name], "{line}");
            assert!(!line.contains(needs_escape), "{line:?}");
            assert_eq!(Vec::from_iter(line.split_whitespace()).join(" "), line);
        }
    }

    #[test]
    fn name_stays_one_word_when_copied_from_a_log() {
        for name in NAMES {
            let logged = format!("{:?}", ShellCommand::new("show").arg(name).arg("end").to_string());
            let words = pasted(&logged[1..logged.len() - 1]);
            assert!(words.len() == 2 && words[0].len() >= name.len(), "{logged}: {words:?}");
        }
    }

    #[test]
    fn ordinary_apostrophe_needs_no_recent_shell() {
        assert_eq!(ShellCommand::new("show").arg("o'clock +1").to_string(), r"show 'o'\''clock +1'");
    }

    #[test]
    fn leading_dash_is_not_read_as_an_option() {
        let command =
            |class| ShellCommand::new("weir x").arg(class).option("-s", "-v").flags("--accept").arg("FILE");
        assert_eq!(command("a.B").to_string(), "weir x a.B -s=-v --accept FILE");
        assert_eq!(command("-a").to_string(), "weir x -s=-v --accept -- -a FILE");
    }
}

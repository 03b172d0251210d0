//! Parsing, and errors with their position in the expression.

use std::sync::LazyLock;
use std::thread;

use cel::parser::PrattParser;
use cel::{IdedExpr, ParseErrors};
use regex_lite::{Captures, Regex};

use crate::program::Program;
use crate::reach::narrow;
use crate::rewrite::{Invalid, MAX_DEPTH, rewrite, too_deep};
use crate::syntax::Standard;

/// Maximum length of an expression, in bytes. The parser takes quadratic time on a chain of calls.
pub const MAX_CEL_EXPRESSION: usize = 4096;

/// The parser limits only brackets. A chain such as `1+1+...` nests by up to one level for each byte, and is
/// copied and dropped recursively. Untouched stack pages cost no memory.
const PARSER_STACK_BYTES: usize = MAX_CEL_EXPRESSION * 4096;

/// Reason that an expression cannot be compiled.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum CelError {
    #[error("the expression has {length} bytes; the limit is {MAX_CEL_EXPRESSION}")]
    TooLong { length: usize },
    /// The position starts at 1.
    #[error("at character {position} of the expression: {reason}")]
    At { position: usize, reason: String },
    #[error("cannot start a thread to parse the expression: {0}")]
    Thread(#[from] std::io::Error),
    #[error("the CEL parser failed on the expression")]
    Panicked,
}

pub(crate) fn compile(text: &str) -> Result<Program, CelError> {
    if text.len() > MAX_CEL_EXPRESSION {
        return Err(CelError::TooLong { length: text.len() });
    }
    let work = || {
        let tree = parse(text).map_err(|errors| syntax_error(text, &errors))?;
        let mut program = rewrite(text, tree.clone()).map_err(|Invalid { node, reason }| {
            error_at(text, node.and_then(|node| offset_of(text, node)).unwrap_or(0), reason)
        })?;
        narrow(&mut program.selection, &tree);
        Ok(program)
    };
    let parser = thread::Builder::new().name("cel-parser".to_owned()).stack_size(PARSER_STACK_BYTES);
    thread::scope(|scope| parser.spawn_scoped(scope, work)?.join().unwrap_or(Err(CelError::Panicked)))
}

/// Parses an expression. Unless it has been compiled, this needs the parser's stack.
pub(crate) fn parse(text: &str) -> Result<IdedExpr, ParseErrors> {
    let parser = PrattParser::new().max_recursion_depth(MAX_DEPTH);
    parser.enable_ident_escape_syntax(true).enable_optional_syntax(true).parse(&Standard::new(text).text)
}

/// Returns the byte offset of a node. The parser reveals offsets only with an error, so this provokes one.
fn offset_of(text: &str, node: u64) -> Option<usize> {
    let errors = parse(&format!("{text}\n)")).err()?.errors;
    let (offset, _) = errors.first()?.source_info.as_ref()?.offset_for(node)?;
    Some(Standard::new(text).written_offset(offset as usize))
}

fn syntax_error(text: &str, ParseErrors { errors }: &ParseErrors) -> CelError {
    let is_too_deep = errors.iter().any(|error| error.msg.starts_with("expression recursion limit"));
    let Some(first) = errors.iter().find(|error| error.pos.0 > 0) else {
        return error_at(text, 0, too_deep());
    };
    let (line, column) = (first.pos.0.unsigned_abs(), first.pos.1.unsigned_abs());
    let standard = Standard::new(text);
    let line_start: usize = standard.text.split_inclusive('\n').take(line - 1).map(str::len).sum();
    let offset = text.floor_char_boundary(standard.written_offset(line_start + column.saturating_sub(1)));
    if is_too_deep {
        return error_at(text, offset, too_deep());
    }
    let message = first.msg.trim_start_matches("Syntax error: ").replace("mismatched input", "unexpected");
    let message =
        message.replace(" expecting", ", expected").replace("'<EOF>'", "end").replace("<EOF>", "the end");
    let hint = hint(&message, &text[offset..]).map_or_default(|hint| format!("; {hint}"));
    error_at(text, offset, format!("syntax error: {message}{hint}"))
}

/// Returns advice for common mistakes, most of which are habits from SQL. `rest` starts at the error.
fn hint(message: &str, rest: &str) -> Option<&'static str> {
    let word = rest.split(|c: char| !c.is_ascii_alphabetic()).next()?.to_ascii_lowercase();
    Some(match word.as_str() {
        _ if message.contains("has()") => "write has(payload.name), \"name\" in properties, or key != null",
        _ if message.contains("unescape") => r#"for a backslash, write a raw string, as in r"\d+""#,
        "and" => "use && for AND",
        "or" => "use || for OR",
        "like" => "use startsWith, endsWith, contains or matches",
        "is" => "use has(...) to test for a field; `has(x) && …` rejects the messages that lack it",
        _ if rest.starts_with(['=', '>']) => "use == for equality and != for inequality",
        _ => return None,
    })
}

/// Adds the remedy if an error is in a path with a hyphen, such as `properties.content-type`.
fn with_hyphen_remedy(reason: String, text: &str, offset: usize) -> String {
    static PATH: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(has\(\s*)?(\w[\w.?\[\]]*?)\.(\??)(\w+(?:-\w+)+)[\w.]*\(?")
            .expect("the pattern is valid")
    });
    let is_here = |path: &Captures<'_>| path.get(0).is_some_and(|it| it.range().contains(&offset));
    let Some(path) = PATH.captures_iter(text).find(is_here) else { return reason };
    let (parent, optional, name) = (&path[2], &path[3], &path[4]);
    let form = if path.get(1).is_some() {
        format!("{name:?} in {parent}")
    } else {
        format!("{parent}[{optional}{name:?}]")
    };
    // `count-1` may well be meant as a subtraction.
    let is_number = name.split('-').skip(1).all(|part| part.parse::<u64>().is_ok());
    let cause = if is_number { reason } else { format!("{name} is read as a subtraction") };
    format!("{cause}; for a name with a hyphen, write {form}")
}

fn error_at(text: &str, offset: usize, reason: String) -> CelError {
    let reason = with_hyphen_remedy(reason, text, offset);
    CelError::At { position: text[..text.floor_char_boundary(offset)].chars().count() + 1, reason }
}

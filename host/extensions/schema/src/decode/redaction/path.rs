//! The paths of redaction rules.

/// Maximum number of steps in a path.
const MAX_PATH_STEPS: usize = 32;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Name(String),
    /// `[*]`: every item of a list, or every value of a map.
    Each,
    /// `..name`: a name at any depth.
    Deep(String),
    /// `**`: the value with everything in it. It is the last step.
    Rest,
}

pub(super) fn parse(path: &str) -> Result<Vec<Step>, String> {
    steps(path).map_err(|reason| format!("invalid path {path:?}: {reason}"))
}

/// Returns the names of a path that leads to one value.
///
/// # Errors
/// Fails if it is invalid, or has `[*]`, `..` or `**`.
pub fn names_of_path(path: &str) -> Result<Vec<String>, String> {
    let name = |step| if let Step::Name(name) = step { Some(name) } else { None };
    steps(path).ok().and_then(|steps| steps.into_iter().map(name).collect()).ok_or_else(|| {
        format!(
            "invalid path {path:.200?}: expected at most {MAX_PATH_STEPS} names with dots between them, such as customer.tier, and \
             [\"…\"] with double quotes for any other name; read a list as a whole value"
        )
    })
}

fn steps(mut rest: &str) -> Result<Vec<Step>, &'static str> {
    let mut steps = Vec::new();
    while !rest.is_empty() || steps.is_empty() {
        let after_dot = if steps.is_empty() { Some(rest) } else { rest.strip_prefix('.') };
        let step;
        (step, rest) = if let Some(after) = rest.strip_prefix("[*]") {
            (Step::Each, after)
        } else if let Some(after) = rest.strip_prefix("..") {
            name(after).map(|(name, after)| (Step::Deep(name), after))?
        } else if after_dot == Some("**") {
            (Step::Rest, "")
        } else {
            let start = match after_dot {
                _ if rest.starts_with('[') => rest,
                Some(start) if start.starts_with('[') => return Err(EXPECTED_NAMES),
                start => start.ok_or("a dot must follow a closing bracket")?,
            };
            name(start).map(|(name, after)| (Step::Name(name), after))?
        };
        steps.push(step);
    }
    if steps.len() > MAX_PATH_STEPS { Err("it has more than 32 steps") } else { Ok(steps) }
}

const EXPECTED_NAMES: &str = "expected names with dots between them, such as customer.email, [*] for all items, \
    ..email for a name at any depth, and [\"…\"] for any other name";

/// Returns the plain or quoted name at the start of a text, and what follows it.
fn name(text: &str) -> Result<(String, &str), &'static str> {
    if let Some(quoted) = text.strip_prefix('[') {
        let mut strings = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
        let name =
            strings.next().and_then(Result::ok).ok_or("brackets must hold * or a name in double quotes")?;
        return Ok((
            name,
            quoted[strings.byte_offset()..].strip_prefix(']').ok_or("a closing bracket is missing")?,
        ));
    }
    let (name, rest) = text.split_at(text.find(['.', '[']).unwrap_or(text.len()));
    if is_plain(name) { Ok((name.to_owned(), rest)) } else { Err(EXPECTED_NAMES) }
}

fn is_plain(name: &str) -> bool {
    !name.is_empty() && name != "$" && !name.contains(|c: char| c.is_whitespace() || ".[*]\"'".contains(c))
}

/// Appends a name to a path, or `[*]` for `None`.
pub(super) fn join(path: &str, name: Option<&str>) -> String {
    match name {
        None => format!("{path}[*]"),
        Some(name) if !is_plain(name) => format!("{path}[{}]", serde_json::Value::from(name)),
        Some(name) if path.is_empty() => name.to_owned(),
        Some(name) => format!("{path}.{name}"),
    }
}

/// Compares two names as a rule with `ignore-case` does.
pub fn equals_ignoring_case(one: &str, other: &str) -> bool {
    if one.is_ascii() && other.is_ascii() {
        return one.eq_ignore_ascii_case(other);
    }
    // Through upper case, so that `ß` equals `SS`, and both forms of a small sigma are equal.
    fn fold(name: &str) -> impl Iterator<Item = char> {
        name.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase)
    }
    fold(one).eq(fold(other))
}

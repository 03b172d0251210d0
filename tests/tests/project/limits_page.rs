//! Check of every number in `docs/limits.md` against the source that `limits_page/sources.txt` names.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Factors that convert to bytes or milliseconds.
const UNITS: [(&str, i128); 6] =
    [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("ms", 1), ("s", 1000), ("days", 86_400_000)];

/// Rust source text, by `crate-directory/path-below-src`.
type Code = BTreeMap<String, String>;

fn read_code(path: &Path, code: &mut Code) {
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| read_code(&entry.unwrap().path(), code));
    } else if let Some((directory, file)) = path.to_str().unwrap().rsplit_once("/src/")
        && file.ends_with(".rs")
    {
        let name = directory.rsplit('/').next().unwrap();
        code.insert(format!("{name}/{file}"), fs::read_to_string(path).unwrap());
    }
}

/// Evaluates the constant `name`, which must be defined once in `scope`, a crate or a file.
fn look_up(code: &Code, scope: &str, name: &str) -> Result<i128, String> {
    let before = format!("const {name}:");
    let found: Vec<_> = code
        .iter()
        .filter(|(file, _)| Path::new(file).starts_with(scope))
        .flat_map(|(file, text)| text.split(before.as_str()).skip(1).map(move |rest| (file, rest)))
        .collect();
    let [(file, rest)] = found[..] else {
        return Err(format!("`{before}` occurs {} times in `{scope}`", found.len()));
    };
    let definition = rest.split(';').next().unwrap();
    evaluate(code, file, definition.split_once('=').map_or(definition, |(_type, value)| value))
}

/// Evaluates an expression in `file`. A duration gives its milliseconds, and a string its length.
fn evaluate(code: &Code, file: &str, text: &str) -> Result<i128, String> {
    let text = text.trim().trim_end_matches(".len()");
    let value = |text: &str| evaluate(code, file, text);
    // Split at the last operator of the lowest precedence that is outside parentheses.
    for operators in [&["<<"][..], &["+", "-"], &["*", "/"], &["as"]] {
        for (left, rest) in text.rmatch_indices(' ').map(|(at, _)| (&text[..at], &text[at + 1..])) {
            let Some((operator, right)) = rest.split_once(' ') else { continue };
            if operators.contains(&operator) && left.matches('(').count() == left.matches(')').count() {
                return Ok(match operator {
                    "<<" => value(left)? << value(right)?,
                    "+" => value(left)? + value(right)?,
                    "-" => value(left)? - value(right)?,
                    "*" => value(left)? * value(right)?,
                    "/" => value(left)? / value(right)?,
                    _cast => value(left)?,
                });
            }
        }
    }
    if let Some((function, argument)) = text.strip_suffix(')').and_then(|call| call.split_once('(')) {
        return match function {
            "" | "Duration::from_millis" => value(argument),
            "Duration::from_secs" => Ok(value(argument)? * 1000),
            "Duration::from_mins" => Ok(value(argument)? * 60_000),
            "Duration::from_hours" => Ok(value(argument)? * 3_600_000),
            _ => Err(format!("cannot evaluate `{text}`")),
        };
    }
    let constant = |scope, name| look_up(code, scope, name);
    match (text.replace('_', "").parse(), text.split_once("::")) {
        (Ok(number), _) => Ok(number),
        _ if text.starts_with('"') => Ok(text.trim_matches('"').len() as i128),
        (_, Some((integer @ ("i8" | "u8" | "i16" | "u16" | "i32" | "u32" | "i64" | "u64"), "MAX"))) => {
            Ok((1 << (value(&integer[1..])? - i128::from(integer.starts_with('i')))) - 1)
        }
        (_, Some((scope, name))) => constant(scope, name),
        (_, None) => constant(file, text).or_else(|_| constant(file.split('/').next().unwrap(), text)),
    }
}

/// Returns the numbers in `text`, in bytes or milliseconds if they have a unit.
fn numbers(text: &str) -> Vec<i128> {
    let words: Vec<_> = text.split_whitespace().map(|word| word.trim_matches(['(', '"'])).collect();
    let number = |(at, word): (usize, &&str)| {
        let (digits, suffix) =
            word.split_at(word.find(|c| !matches!(c, '0'..='9' | ',')).unwrap_or(word.len()));
        let number: i128 = digits.replace(',', "").parse().ok()?;
        let unit = if suffix.is_empty() { words.get(at + 1).unwrap_or(&"") } else { suffix };
        let factor = UNITS.iter().find(|(name, _)| *name == unit.trim_end_matches([',', ';', '.', ')']));
        Some(number * factor.map_or(1, |(_, factor)| *factor))
    };
    words.iter().enumerate().filter_map(number).collect()
}

#[test]
fn limits_page_matches_code() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut code = Code::new();
    read_code(&workspace.join("host"), &mut code);
    read_code(&workspace.join("plugin-api/src"), &mut code);
    let mut lines: Vec<_> = include_str!("limits_page/sources.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| line.split_once(" | ").unwrap_or((line, "")))
        .collect();

    let mut problems = Vec::new();
    let rows = include_str!("../../../docs/limits.md").lines().filter(|row| row.starts_with('|'));
    for row in rows.filter(|row| !row.starts_with("| Limit |") && !row.starts_with("| --- |")) {
        let ["", label, value, outcome, ""] = row.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            problems.push(format!("{row}: the row must have three cells"));
            continue;
        };
        let Some(at) = lines.iter().position(|(name, _)| *name == label) else {
            problems.push(format!("{label}: the row has no line in sources.txt"));
            continue;
        };
        let shown = [label, value, outcome].map(numbers).concat();
        let sources: Vec<_> = lines.remove(at).1.split_terminator(", ").collect();
        if shown.len() != sources.len() {
            problems.push(format!("{label}: the row has the numbers {shown:?}, but the sources {sources:?}"));
            continue;
        }
        for (shown, sources) in shown.into_iter().zip(sources) {
            for source in sources.split(" = ") {
                match evaluate(&code, "", source) {
                    Ok(actual) if actual == shown => {}
                    Ok(actual) => {
                        problems.push(format!("{label}: the page has {shown}, but `{source}` is {actual}"));
                    }
                    Err(error) => problems.push(format!("{label}: {error}")),
                }
            }
        }
    }
    problems.extend(lines.iter().map(|(label, _)| format!("{label}: the line in sources.txt has no row")));
    assert!(problems.is_empty(), "limits.md does not match its sources:\n{}", problems.join("\n"));
}

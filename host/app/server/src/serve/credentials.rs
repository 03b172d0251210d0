//! Parser for the credentials file: `NAME=value` lines in the style of a shell, systemd or `aws configure`.

use anyhow::{anyhow, bail};

/// Returns the variables, with names in upper case.
///
/// # Errors
/// Fails on a malformed line. The error gives the line number but never its content.
pub(super) fn parse(text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let mut variables = Vec::new();
    let mut has_section = false;
    for (number, line) in (1..).zip(text.lines()) {
        // Each of several concatenated files can have a byte order mark.
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if line.starts_with('[') && without_comment(line).ends_with(']') {
            if has_section || !variables.is_empty() {
                bail!(
                    "line {number}: a second profile starts here, but only one is supported; remove \
                         the others"
                );
            }
            has_section = true;
            continue;
        }
        variables.push(assignment(line).map_err(|reason| anyhow!("line {number}: {reason}"))?);
    }
    Ok(variables)
}

fn assignment(line: &str) -> Result<(String, String), &'static str> {
    let line = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])).unwrap_or(line);
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
    };
    let (name, raw_value) =
        line.split_once('=').filter(|(name, _)| is_name(name.trim())).ok_or("expected NAME=value")?;
    let value = match raw_value.trim_start().chars().next() {
        Some(quote @ ('"' | '\'')) => {
            // Inner quotes need no escaping, so that JSON can be pasted.
            let inside = &raw_value.trim_start()[1..];
            let mut ends = inside.match_indices(quote).map(|(at, _)| at);
            let end = ends.find(|at| without_comment(&inside[at + 1..]).is_empty());
            &inside[..end.ok_or("the value has no closing quote at its end")?]
        }
        Some('“' | '”' | '„' | '‘' | '’') => {
            return Err("the value is in typographic quotes; use \" or '");
        }
        _ => without_comment(raw_value).trim_start(),
    };
    let is_reference = value.strip_prefix('$').is_some_and(|rest| {
        rest.starts_with(['{', '(']) || rest.bytes().all(|b| b.is_ascii_uppercase() || b == b'_')
    });
    if is_reference && !raw_value.trim_start().starts_with('\'') {
        return Err(
            "variables are not expanded; write the value itself, in single quotes if it starts with $",
        );
    }
    Ok((name.trim().to_ascii_uppercase(), value.to_owned()))
}

/// Removes a `#` or `;` comment that follows whitespace.
fn without_comment(text: &str) -> &str {
    let mut starts = text.match_indices(['#', ';']).map(|(at, _)| at);
    let start = starts.find(|at| text[..*at].ends_with(char::is_whitespace));
    text[..start.unwrap_or(text.len())].trim_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_supported_syntaxes() {
        for (text, value) in [
            ("A_B=x/+=", "x/+="),
            ("# c\n\n  a_b = x  \n; c\n", "x"),
            ("[default] # c\na_b=x", "x"),
            ("export\tA_B=x  # for the archive", "x"),
            ("A_B=#x#y;", "#x#y;"),
            ("A_B= # none", ""),
            ("export A_B=\"a=b # c\" # it's \"x\"", "a=b # c"),
            ("A_B='${x}'", "${x}"),
            ("A_B=$ecret", "$ecret"),
            (r#"A_B="{"a": "b"}""#, r#"{"a": "b"}"#),
        ] {
            assert_eq!(parse(text).unwrap(), [("A_B".to_owned(), value.to_owned())], "{text}");
        }
    }

    #[test]
    fn error_gives_the_line_number_but_not_the_content() {
        for (text, expected) in [
            ("A=b\nsecret", "line 2: expected NAME=value"),
            ("set A=secret", "line 1: expected NAME=value"),
            ("A: secret=", "line 1: expected NAME=value"),
            ("A=\"secret", "line 1: the value has no closing quote"),
            ("A=“secret”", "line 1: the value is in typographic quotes"),
            ("A=\"${secret}\"", "line 1: variables are not expanded"),
            ("[default]\nA=secret\n[other]\nA=b", "line 3: a second profile starts here"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn fuzz_credentials() {
        weir_fuzz::fuzz(&["[a]\nexport A=\"b ü\" # c\nd = 'e' ; f\nG=$H\n".into()], |bytes, _| {
            for (name, value) in parse(&String::from_utf8_lossy(bytes)).into_iter().flatten() {
                assert!(!name.is_empty() && !value.contains('\n'));
            }
        });
    }
}

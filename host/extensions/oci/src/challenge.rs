//! The `WWW-Authenticate` header of a registry. Source: RFC 9110 section 11.6.1, and Docker's token authentication.

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Challenge {
    /// Send the user name and password with each request.
    Basic,
    /// Fetch a token from the URL `realm`.
    Bearer { realm: String, service: Option<String> },
}

impl Challenge {
    /// Returns the first challenge of a header, unless its scheme is unknown or it is incomplete.
    pub(crate) fn parse(header: &str) -> Option<Self> {
        let (scheme, mut rest) = header.trim().split_once(' ').unwrap_or((header.trim(), ""));
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => return Some(Self::Basic),
            "bearer" => {}
            _ => return None,
        }
        let (mut realm, mut service) = (None, None);
        while let Some((name, after)) = rest.split_once('=') {
            let (value, after) = split_value(after.trim_start())?;
            match name.trim_matches([',', ' ', '\t']).to_ascii_lowercase().as_str() {
                "realm" => realm = realm.or(Some(value)),
                "service" => service = service.or(Some(value)),
                _ => {}
            }
            rest = after;
        }
        Some(Self::Bearer { realm: realm?, service })
    }
}

/// Splits a token or a quoted string from the start of `text`.
fn split_value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(',').unwrap_or((text, ""));
        return Some((value.trim().to_owned(), rest));
    };
    let (mut value, mut chars) = (String::new(), quoted.chars());
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => value.push(chars.next()?),
            c => value.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEARER: &str =
        r#"Bearer scope="repository:a:pull,push", realm="https://a.example/t?x=\"1\"",service=b"#;

    #[test]
    fn challenges_are_parsed() {
        let bearer = |realm: &str, service: Option<&str>| {
            Some(Challenge::Bearer { realm: realm.to_owned(), service: service.map(str::to_owned) })
        };
        for (header, expected) in [
            (r#"Basic realm="x""#, Some(Challenge::Basic)),
            (BEARER, bearer(r#"https://a.example/t?x="1""#, Some("b"))),
            (r#"bearer Realm="r""#, bearer("r", None)),
            (r#"Bearer realm="r"#, None),
            ("Bearer", None),
            ("Negotiate", None),
        ] {
            assert_eq!(Challenge::parse(header), expected, "{header}");
        }
    }

    #[test]
    fn fuzz_challenge() {
        weir_fuzz::fuzz(&[BEARER.into()], |bytes, _| {
            let header = String::from_utf8_lossy(bytes);
            if let Some(Challenge::Bearer { realm, .. }) = Challenge::parse(&header) {
                assert!(realm.len() < header.len());
            }
        });
    }
}

//! The `Link` header, with which a registry names the next page of a list. Source: RFC 8288.

/// Returns the target of the first link whose relation is `next`. It may be a relative URL.
pub(crate) fn next_page(header: &str) -> Option<&str> {
    let is_next = |parameter: &str| {
        parameter.split_once('=').is_some_and(|(name, value)| {
            name.trim().eq_ignore_ascii_case("rel")
                && value.split(['"', ' ', '\t']).any(|relation| relation.eq_ignore_ascii_case("next"))
        })
    };
    let mut links = header.split('<').skip(1).filter_map(|link| link.split_once('>'));
    links.find(|(_, parameters)| parameters.split([';', ',']).any(is_next)).map(|(target, _)| target)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEVERAL: &str = r#"</a?n=1>; rel="prev", <https://a.example/a?n=1,2;3>; type="b"; REL="last next""#;

    #[test]
    fn only_the_next_page_is_found() {
        for (header, expected) in [
            (r#"</v2/a?n=2>; rel="next""#, Some("/v2/a?n=2")),
            ("<?n=2>;rel=next", Some("?n=2")),
            (SEVERAL, Some("https://a.example/a?n=1,2;3")),
            (r#"</a?rel=next>; rel="prev"; title="next""#, None),
            ("rel=next", None),
        ] {
            assert_eq!(next_page(header), expected, "{header}");
        }
    }

    #[test]
    fn fuzz_link() {
        weir_fuzz::fuzz(&[SEVERAL.into()], |bytes, _| {
            let header = String::from_utf8_lossy(bytes);
            assert!(next_page(&header).is_none_or(|target| header.contains(&format!("<{target}>"))));
        });
    }
}

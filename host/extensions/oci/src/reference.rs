//! References to an image: `oci://REGISTRY/NAME`, with `:TAG` or `@sha256:DIGEST`.
//!
//! Source: the OCI distribution specification 1.1, for the characters of names and tags.

use reqwest::Url;

use crate::manifest::Digest;

/// The location of a component in a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The host, with the port if one is given.
    pub(crate) registry: String,
    pub(crate) name: String,
    pub(crate) target: Target,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Tag(String),
    Digest(Digest),
}

impl Reference {
    /// What every reference starts with.
    pub const SCHEME: &str = "oci://";

    /// Parses a reference. The default tag is `latest`, and a digest takes precedence over a tag.
    ///
    /// # Errors
    /// Returns a message that names the invalid part. It does not quote the text, which may contain a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        let invalid = |reason: &str| {
            format!("{reason}; expected oci://REGISTRY/NAME:TAG or oci://REGISTRY/NAME@sha256:DIGEST")
        };
        let rest = text.strip_prefix(Self::SCHEME).ok_or_else(|| invalid("the reference has no oci://"))?;
        let (registry, rest) = rest.split_once('/').ok_or_else(|| invalid("the reference has no name"))?;
        if registry.contains('@') {
            return Err(invalid("the reference contains credentials, which belong in Docker's config.json"));
        }
        if !consists_of(registry, |c| c.is_ascii_alphanumeric() || ".-:[]".contains(c))
            || Url::parse(&format!("https://{registry}/")).is_err()
        {
            return Err(invalid("the registry is not a host with an optional port"));
        }
        let (rest, digest) = rest.split_once('@').map_or((rest, None), |(rest, digest)| (rest, Some(digest)));
        let (name, tag) = rest.split_once(':').unwrap_or((rest, "latest"));
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_segment = |segment: &str| {
            let is_inner = |c| is_plain(c) || "._-".contains(c);
            segment.starts_with(is_plain) && segment.ends_with(is_plain) && consists_of(segment, is_inner)
        };
        if !name.split('/').all(is_segment) {
            return Err(invalid("a name has lower-case letters and digits, separated by any of ._-/"));
        }
        let is_tag = consists_of(tag, |c| c.is_ascii_alphanumeric() || "._-".contains(c));
        if !is_tag || tag.len() > 128 || tag.starts_with(['.', '-']) {
            return Err(invalid(
                "a tag has up to 128 letters, digits and ._-, and does not start with . or -",
            ));
        }
        let target = match digest.map(Digest::parse) {
            Some(Ok(digest)) => Target::Digest(digest),
            Some(Err(_quotes_the_text)) => {
                return Err(invalid("a digest is sha256: and 64 lower-case hex digits"));
            }
            None => Target::Tag(tag.to_owned()),
        };
        let registry = canonical_host(&registry.to_ascii_lowercase()).to_owned();
        let is_official = registry == DOCKER_HUB && !name.contains('/');
        let name = if is_official { format!("library/{name}") } else { name.to_owned() };
        Ok(Self { registry, name, target })
    }

    /// Returns the host that serves the registry's API.
    pub(crate) fn host(&self) -> &str {
        if self.registry == DOCKER_HUB { "registry-1.docker.io" } else { &self.registry }
    }

    /// Returns whether it names a digest, and so always the same content.
    pub fn is_pinned(&self) -> bool {
        matches!(self.target, Target::Digest(_))
    }

    /// Returns the reference to a manifest in the same repository.
    pub(crate) fn pinned(&self, digest: Digest) -> Self {
        Self { target: Target::Digest(digest), ..self.clone() }
    }

    /// Returns the reference without `oci://`, as cosign and other tools take it.
    pub fn image(&self) -> String {
        let separator = if matches!(self.target, Target::Tag(_)) { ':' } else { '@' };
        format!("{}/{}{separator}{}", self.registry, self.name, self.target)
    }
}

const DOCKER_HUB: &str = "docker.io";

/// Gives Docker Hub one name, as Docker does.
pub(crate) fn canonical_host(host: &str) -> &str {
    if matches!(host, "index.docker.io" | "registry-1.docker.io") { DOCKER_HUB } else { host }
}

fn consists_of(text: &str, is_allowed: impl Fn(char) -> bool) -> bool {
    !text.is_empty() && text.chars().all(is_allowed)
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", Self::SCHEME, self.image())
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tag(tag) => f.write_str(tag),
            Self::Digest(digest) => digest.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_have_a_tag_or_a_digest() {
        let digest = Digest::of(b"");
        for (text, image) in [
            ("oci://Example.com/a/b-c:V1.2".to_owned(), "example.com/a/b-c:V1.2".to_owned()),
            ("oci://index.docker.io/a".to_owned(), "docker.io/library/a:latest".to_owned()),
            ("oci://[::1]:5000/a".to_owned(), "[::1]:5000/a:latest".to_owned()),
            (format!("oci://localhost:5000/a:1@{digest}"), format!("localhost:5000/a@{digest}")),
        ] {
            assert_eq!(Reference::parse(&text).unwrap().image(), image);
        }
        assert_eq!(Reference::parse("oci://docker.io/me/a").unwrap().host(), "registry-1.docker.io");
    }

    #[test]
    fn invalid_reference_names_the_cause() {
        for (text, expected) in [
            ("example.com/a", "has no oci://"),
            ("oci://example.com", "has no name"),
            ("oci://me:secret@example.com/a", "contains credentials"),
            ("oci://example.com:port/a", "is not a host"),
            ("oci:///a", "is not a host"),
            ("oci://example.com/A", "lower-case letters"),
            ("oci://example.com/a/../b", "lower-case letters"),
            ("oci://example.com/a:", "a tag has"),
            ("oci://example.com/a:1?x", "a tag has"),
            ("oci://example.com/a@sha512:secret", "a digest is"),
        ] {
            let error = Reference::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
        }
    }

    #[test]
    fn fuzz_reference() {
        let seeds =
            ["oci://example.com:5000/a/b:1".into(), format!("oci://[::1]/a@{}", Digest::of(b"")).into()];
        weir_fuzz::fuzz(&seeds, |bytes, _| {
            let Ok(reference) = Reference::parse(&String::from_utf8_lossy(bytes)) else { return };
            assert_eq!(Reference::parse(&reference.to_string()).as_ref(), Ok(&reference));
            let path = format!("/v2/{}/manifests/{}", reference.name, reference.target);
            assert_eq!(Url::parse(&format!("https://{}{path}", reference.registry)).unwrap().path(), path);
        });
    }
}

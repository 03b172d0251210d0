//! What comes along with a registration, told apart by looking at it.
//!
//! | begins with | is |
//! | --- | --- |
//! | `weir:class=` | a [`Reference`] to an extension that is installed |
//! | `sql92:` | a condition on properties, for `weir.Sql92` |
//! | `\0asm` | a component |
//! | `(` | a component in WebAssembly's text format |
//! | anything else without a brace | a component in base64, with line breaks or without |
//!
//! Clients were made to send Java source. That is never run.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use serde_json::json;
use weir_extension::{ClassName, Reference};

/// Padding may be there or not.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The longest text of a component that is read: it is parsed here.
const MAX_TEXT: usize = 16 << 20;

const SQL92: &str = "sql92:";

/// Why what came along is not taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BodyError {
    /// It is Java source.
    #[error("this is Java source, which is not run here; {}", send_instead(class))]
    Java {
        /// The class that it was sent for.
        class: ClassName,
    },
    /// It is nothing that is known.
    #[error("this is no filter: {reason}; {}", send_instead(class))]
    Unknown {
        /// The class that it was sent for.
        class: ClassName,
        /// What is wrong with it.
        reason: String,
    },
}

fn send_instead(class: &ClassName) -> String {
    format!(
        "send a WebAssembly component in base64 or as text, `weir:class=NAME` for an extension that is installed here, \
         or `{SQL92}` and a condition on properties; or have {class} installed here"
    )
}

/// What a body stands for, as the door takes it. Nothing at all stands for what is installed under the class's name.
pub(super) fn artifact(body: &Bytes, class: &ClassName) -> Result<Bytes, BodyError> {
    let unknown = |reason: String| BodyError::Unknown { class: class.clone(), reason };
    if body.starts_with(b"\0asm") {
        return Ok(body.clone());
    }
    let text = weir_text::decode(body)
        .map_err(|error| unknown(format!("it is neither a component nor text: {error}")))?;
    let text = text.trim();
    if text.is_empty() || text.starts_with(SQL92) || Reference::is_one(text.as_bytes()) {
        return Ok(reference(body, class));
    }
    if text.starts_with(['(', ';']) {
        if text.len() > MAX_TEXT {
            return Err(unknown(format!("its text has {} bytes, at most {MAX_TEXT} are read", text.len())));
        }
        let component = wat::parse_str(text);
        return component.map(Into::into).map_err(|error| {
            let error = error.to_string();
            unknown(format!("its text cannot be read: {}", error.lines().next().unwrap_or_default()))
        });
    }
    if text.contains('{') {
        return Err(BodyError::Java { class: class.clone() });
    }
    let packed: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let artifact = BASE64.decode(packed).map_err(|_where_does_not_matter| {
        unknown(format!("it begins with neither {SQL92} nor weir:class=, and is not base64"))
    })?;
    Ok(artifact.into())
}

/// What a body stands for where no artifact is taken: what it refers to, or else what is installed under the
/// class's name.
pub(super) fn reference(body: &Bytes, class: &ClassName) -> Bytes {
    let text = weir_text::decode(body).unwrap_or_default();
    let text = text.trim();
    if let Some(expression) = text.strip_prefix(SQL92) {
        let class = ClassName::new("weir.Sql92").expect("it is a good class name");
        let config = Some(json!({ "expression": expression.trim() }));
        return Reference { class, config }.to_string().into();
    }
    if Reference::is_one(text.as_bytes()) {
        return text.to_owned().into();
    }
    Reference { class: class.clone(), config: None }.to_string().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class() -> ClassName {
        ClassName::new("demo.F").unwrap()
    }

    #[track_caller]
    fn check(body: &[u8], expected: &[u8]) {
        let artifact = artifact(&Bytes::copy_from_slice(body), &class()).unwrap();
        assert_eq!(String::from_utf8_lossy(&artifact), String::from_utf8_lossy(expected));
    }

    #[test]
    fn each_form_is_told_by_its_look() {
        let component = wat::parse_str("(component)").unwrap();
        check(&component, &component);
        check(b"(component)", &component);
        check(b"  ;; nothing\n(component)\n", &component);
        let packed = base64::prelude::BASE64_STANDARD.encode(&component);
        check(packed.as_bytes(), &component);
        check(packed.trim_end_matches('=').as_bytes(), &component);
        let lines: Vec<&str> = packed.as_bytes().chunks(5).map(|c| std::str::from_utf8(c).unwrap()).collect();
        check(lines.join("\r\n").as_bytes(), &component);
        check(b"weir:class=demo.G {\"n\": 1}\n", b"weir:class=demo.G {\"n\": 1}");
        check(b"sql92: n > 5 ", b"weir:class=weir.Sql92 {\"expression\":\"n > 5\"}");
        check(b"", b"weir:class=demo.F");
    }

    #[track_caller]
    fn check_refused(body: &[u8], reason: &str) {
        let error = artifact(&Bytes::copy_from_slice(body), &class()).unwrap_err().to_string();
        assert!(error.starts_with(reason), "{error}");
        assert!(
            error.contains("send a WebAssembly component in base64")
                && error.contains("have demo.F installed")
        );
    }

    #[test]
    fn what_is_none_is_told_what_to_send() {
        check_refused(b"package p;\npublic class F implements MessageFilter {}", "this is Java source");
        check_refused(b"// (comment)\nclass F { }", "this is Java source");
        check_refused(b"(component", "this is no filter: its text cannot be read");
        check_refused(
            b"n > 5",
            "this is no filter: it begins with neither sql92: nor weir:class=, and is not base64",
        );
        check_refused(b"\xff\xfd", "this is no filter: it is neither a component nor text");
    }

    #[test]
    fn without_uploads_a_class_is_found_by_its_name() {
        let of = |body: &'static [u8]| {
            String::from_utf8(reference(&Bytes::from_static(body), &class()).to_vec()).unwrap()
        };
        assert_eq!(of(b"class F {}"), "weir:class=demo.F");
        assert_eq!(of(b"\0asm"), "weir:class=demo.F");
        assert_eq!(of(b"weir:class=demo.G"), "weir:class=demo.G");
    }
}

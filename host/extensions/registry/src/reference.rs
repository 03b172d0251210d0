//! References, which let a RocketMQ group use an installed extension as its filter.
//!
//! The syntax is `weir:class=demo.LateFlights`, optionally followed by a configuration:
//! `weir:class=demo.LateFlights {"minutes": 5}`. The text is stored like an artifact. The target is resolved
//! at evaluation time, so a new version of the target applies immediately.

use serde_json::Value;
use weir_types::{CallFailure, CallFailureKind, ClassName};

use crate::builtin::Builtin;

const PREFIX: &str = "weir:class=";

/// A reference to an installed extension, with an optional configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The target class.
    pub class: ClassName,
    /// The configuration for this reference. If `None`, the target's class configuration is used.
    pub config: Option<Value>,
}

impl Reference {
    /// Returns whether the bytes start like a reference.
    pub fn is_reference(bytes: &[u8]) -> bool {
        bytes.starts_with(PREFIX.as_bytes())
    }

    /// Parses a reference.
    ///
    /// # Errors
    /// Returns a message if the prefix, class name or configuration is invalid, or the class is a tenant's.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_with(text, |json| serde_json::from_slice(json))
    }

    /// Like [`parse`](Self::parse), for a reference that is not stored yet.
    ///
    /// # Errors
    /// Also fails if a part of the configuration would be ignored or rounded.
    pub fn parse_new(text: &str) -> Result<Self, String> {
        Self::parse_with(text, weir_text::json::from_slice)
    }

    fn parse_with(text: &str, read_json: fn(&[u8]) -> serde_json::Result<Value>) -> Result<Self, String> {
        let expected = || format!("expected {PREFIX}NAME, optionally followed by a JSON configuration");
        let rest = text.trim().strip_prefix(PREFIX).ok_or_else(expected)?;
        let (class, config) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        let class = ClassName::new(class).map_err(|reason| format!("{reason}; {}", expected()))?;
        if class.tenant().is_some() {
            return Err(format!(
                "{class} is the name of a tenant's class, which cannot be used by reference"
            ));
        }
        let config = match config.trim() {
            "" => None,
            json => Some(read_json(json.as_bytes()).map_err(|error| {
                format!("the configuration of {class} is not valid JSON: {error}; {}", expected())
            })?),
        };
        Ok(Self { class, config })
    }

    /// Returns what stands for this reference in the registry, under the class name that its group chose. It
    /// declares no version or contract, and is never instantiated.
    pub(crate) fn placeholder(&self, class: ClassName) -> Builtin {
        let reason = format!("a reference cannot be instantiated; use its target {}", self.class);
        let failure = CallFailure::new(CallFailureKind::Error, reason);
        let mut placeholder = Builtin::filter(class, Vec::new(), move |_| Err(failure.clone()));
        placeholder.description.contract.clear();
        placeholder.with_version("")
    }
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{PREFIX}{}", self.class)?;
        self.config.as_ref().map_or(Ok(()), |config| write!(f, " {config}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_references_with_and_without_configuration() {
        let class = ClassName::new("demo.A").unwrap();
        let config = Some(json!({ "minutes": 5 }));
        for (text, config) in [
            ("weir:class=demo.A", None),
            ("weir:class=demo.A\n", None),
            ("weir:class=demo.A {\"minutes\": 5}", config.clone()),
            ("weir:class=demo.A\n{\"minutes\":\n5}\n", config),
        ] {
            let reference = Reference::parse(text).unwrap();
            assert_eq!(reference, Reference { class: class.clone(), config });
            assert_eq!(Reference::parse(&reference.to_string()), Ok(reference));
        }
    }

    #[test]
    fn invalid_reference_reports_cause() {
        for (text, reason) in [
            ("weir:class=", "a class name must have 1 to 255 characters"),
            ("weir:class=a/b", "class name \"a/b\" contains '/'"),
            ("weir:class=a@acme", "a@acme is the name of a tenant's class"),
            ("weir:class=a {", "the configuration of a is not valid JSON"),
            ("weir:klass=a", "expected weir:class=NAME"),
        ] {
            let error = Reference::parse(text).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}

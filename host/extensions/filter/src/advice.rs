//! Advice on text that is legal, but probably meant as another syntax. Each is a problem, `; ` and the remedy.

use serde_json::Value;
use weir_cel::{CelFilter, compared_types};
use weir_schema::decode::{Format, PayloadRead};
use weir_types::{JsonType, MessageFilter as _};

use crate::binding::{Binding, FilterRef, Target};
use crate::builtins::{CEL, TAG};
use crate::redact;

/// Returns the advice on a binding's scope and expressions. Blocks briefly.
pub fn of_binding(binding: &Binding) -> Vec<String> {
    let pattern = if let Target::Pattern(text) = &binding.target { of_pattern(text) } else { None };
    let subscription = binding.subscription.iter().filter_map(|name| of_name("subscription", name));
    let roles = binding.except_roles.iter().filter_map(|name| of_name("role", name));
    pattern
        .into_iter()
        .chain(binding.copy_patterns().filter_map(|text| of_pattern(text)))
        .chain(subscription)
        .chain(roles)
        .chain(binding.filters.iter().flat_map(of_filter))
        .collect()
}

/// The names in a binding that nothing checks without a schema.
#[derive(Default)]
pub struct UncheckedNames {
    /// The fields of the payload that its CEL expressions read.
    pub fields: Vec<PayloadRead>,
    /// Those that they compare with a literal, with its type.
    pub compared: Vec<(PayloadRead, JsonType)>,
    /// The entries of `allow-properties`, each with whether its case is ignored.
    pub allowed_properties: Vec<(String, bool)>,
    /// The paths and properties of its redaction rules, unless it has another class, which may hide anything.
    pub rules: Option<Vec<String>>,
}

impl UncheckedNames {
    /// Blocks briefly.
    pub fn of(binding: &Binding) -> Self {
        let is_known = binding.filters.iter().all(|it| [CEL, redact::CLASS].contains(&it.class.as_str()));
        let mut names = Self { rules: is_known.then(Vec::new), ..Self::default() };
        for FilterRef { class, config } in &binding.filters {
            let Some(config) = config else { continue };
            if let (CEL, Some(text)) = (class.as_str(), config["expression"].as_str())
                && CelFilter::new(text, |_| {}).is_ok()
            {
                names.fields.extend(weir_cel::payload_reads(text));
                names.compared.extend(compared_types(text));
            }
            let rules = config["fields"].as_array().into_iter().flatten();
            let rules = rules.filter_map(|rule| rule["path"].as_str().or(rule["property"].as_str()));
            names.rules.iter_mut().for_each(|all| all.extend(rules.clone().map(str::to_owned)));
            let allowed = config["allow-properties"].as_array().filter(|_| class.as_str() == redact::CLASS);
            let allowed = allowed.into_iter().flatten().filter_map(Value::as_str);
            names
                .allowed_properties
                .extend(allowed.map(|name| (name.to_owned(), config["ignore-case"] == true)));
        }
        names
    }
}

pub(crate) fn of_filter(FilterRef { class, config }: &FilterRef) -> Vec<String> {
    match (class.as_str(), config.as_ref().and_then(|config| config["expression"].as_str())) {
        (CEL, Some(text)) => CelFilter::new(text, |_| {})
            .map(|filter| {
                Vec::from_iter(filter.warnings(Format::schemaless()).iter().map(|it| it.text().to_owned()))
            })
            .unwrap_or_default(),
        (TAG, Some(text)) => Vec::from_iter(of_tags(text)),
        _ => Vec::new(),
    }
}

pub(crate) fn of_tags(expression: &str) -> Option<String> {
    let mut tags = expression.split("||").map(str::trim).filter(|_| expression != "*");
    tags.find_map(|tag| {
        let remedy = match tag {
            _ if tag.contains(['\'', '"']) => "write tags without quotes",
            _ if tag.contains('*') => {
                "* is a wildcard only as the whole expression, so use startsWith in CEL"
            }
            _ if tag.contains([',', '|', ' ']) => "separate tags with ||",
            _ => return None,
        };
        Some(format!("{tag:.100?} is one tag, which must match exactly; {remedy}"))
    })
}

fn of_pattern(pattern: &str) -> Option<String> {
    pattern.match_indices('*').find_map(|(index, _)| {
        let mut before = pattern[..index].chars().rev();
        let repeated = before.next().filter(|c| c.is_alphanumeric() || "-_/".contains(*c))?;
        (before.next() != Some('\\')).then(|| {
            format!("in the pattern, {repeated}* only repeats {repeated:?}; for any text, write {repeated}.*")
        })
    })
}

fn of_name(kind: &str, name: &str) -> Option<String> {
    let remedy = match name {
        _ if name.contains('*') => "* is no wildcard, so name each one",
        _ if name.trim() != name => "remove the white space around it",
        _ => return None,
    };
    Some(format!("the {kind} {name:.100?} must match exactly; {remedy}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_types::ClassName;

    use super::*;

    #[track_caller]
    fn assert_advice(text: &str, advice: Option<String>, remedy: Option<&str>) {
        let found = advice.map(|it| it.split_once("; ").unwrap().1.to_owned());
        assert!(found.is_some() == remedy.is_some(), "{text}: {found:?}");
        assert!(found.unwrap_or_default().contains(remedy.unwrap_or_default()), "{text}");
    }

    #[test]
    fn only_an_expression_that_is_probably_misread_gets_advice() {
        for (class, text, remedy) in [
            (CEL, "properties.priority > '7'", Some("int(")),
            (CEL, "true && '0.5' <= properties.share", Some("double(")),
            (CEL, r"payload_text.matches('\bERROR')", Some("raw string")),
            (CEL, "payload.day > 2025-06-01", Some("\"2025-06-01\"")),
            (CEL, "properties.priority == '7' && properties.name < 'm' && properties.id < '007'", None),
            (CEL, "properties.day >= '2025-06-01' || properties.day >= '20250601'", None),
            (CEL, r"payload_text.matches(r'\bERROR') && payload.n > 1024 - 1 - 1", None),
            (TAG, "paid,shipped", Some("||")),
            (TAG, "paid | shipped", Some("||")),
            (TAG, "a || 'paid'", Some("quotes")),
            (TAG, "paid*", Some("wildcard")),
            (TAG, "paid || order.created||已付款", None),
            (TAG, "*", None),
        ] {
            let filter = FilterRef {
                class: ClassName::new(class).unwrap(),
                config: Some(json!({ "expression": text })),
            };
            assert_advice(text, of_filter(&filter).pop(), remedy);
        }
    }

    #[test]
    fn only_a_scope_that_is_probably_misread_gets_advice() {
        for (pattern, remedy) in [("a/b/orders-*", Some("-.*")), (r"a/b/.*|a/c/x\d*[a-z]*(ab)*\*", None)] {
            assert_advice(pattern, of_pattern(pattern), remedy);
        }
        for (name, remedy) in
            [("billing-*", Some("wildcard")), ("s ", Some("white space")), ("billing, eu", None)]
        {
            assert_advice(name, of_name("role", name), remedy);
        }
    }
}

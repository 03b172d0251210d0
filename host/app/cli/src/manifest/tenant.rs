//! Completes the names that a manifest writes without its tenant, so that one file serves several tenants.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::Value;
use weir_client::admin::model::{Filter, Manifest};

/// A string or a comment of CEL, or a table with its quoted name. The first two keep their content out of the search.
static CEL_TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let text =
        r#"(?s:""".*?"""|'''.*?''')|\b[rR](?:"[^"]*"|'[^']*')|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|//.*"#;
    Regex::new(&format!(r#"(\btable\s*\(\s*[rR]?["']+)([^"']+)(["']+)|{text}"#))
        .expect("the pattern is valid")
});

/// Adds the tenant to the classes, tables and required bindings that the manifest declares, to its own uses of those, and
/// to topics that are written as `NAMESPACE/TOPIC`. Any other class or table is one that all tenants share.
pub(super) fn complete(manifest: &mut Manifest, tenant: &str) {
    let add_to = |name: &mut String| {
        let short = (!name.contains('@')).then(|| name.clone())?;
        *name = format!("{short}@{tenant}");
        Some(short)
    };
    let classes = BTreeSet::from_iter(manifest.extensions.iter_mut().filter_map(|it| add_to(&mut it.class)));
    let tables = BTreeSet::from_iter(manifest.tables.iter_mut().filter_map(|it| add_to(&mut it.name)));
    let add_to_table = |found: &Captures<'_>| match found.get(2).map(|name| name.as_str()) {
        Some(name) if tables.contains(name) => format!("{}{name}@{tenant}{}", &found[1], &found[3]),
        _ => found[0].to_owned(),
    };
    for binding in &mut manifest.bindings {
        if let Some(name) = &mut binding.required {
            add_to(name);
        }
        if let Some(topic) = binding.topic.as_mut().filter(|topic| topic.matches('/').count() == 1) {
            *topic = format!("{tenant}/{topic}");
        }
        for filter in &mut binding.filters {
            if let Filter::Configured { class, config: Some(config) } = filter
                && class == "weir.Cel"
                && let Some(Value::String(expression)) = config.get_mut("expression")
            {
                *expression = CEL_TOKEN.replace_all(expression, &add_to_table).into_owned();
            }
            let (Filter::Class(class) | Filter::Configured { class, .. }) = filter;
            if classes.contains(class) {
                add_to(class);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_the_manifest_declares_gets_the_tenant() {
        let manifest = |suffix: &str, prefix: &str| -> Manifest {
            let expression = format!(
                r#"key in table("plans{suffix}") && key in table( 'plans{suffix}') && key in table("shared")
                   && key in table(r"plans{suffix}") && key in table('''plans{suffix}''')
                   && key != 'table("plans")' && key != r"\" && key in table("plans{suffix}") // table("plans")"#
            );
            let cel = json!({ "class": "weir.Cel", "config": { "expression": expression } });
            let manifest = json!({
                "extensions": [{ "class": format!("my.Own{suffix}") }, { "class": "my.Full@acme" }],
                "tables": [{ "name": format!("plans{suffix}") }],
                "bindings": [
                    { "topic": format!("{prefix}shop/orders"), "filters": [format!("my.Own{suffix}"), "my.Full", cel] },
                    { "topic": "persistent://acme/shop/t", "required": format!("pii{suffix}"), "filters": ["all.Shared"] },
                    { "pattern": "acme/.*", "required": "mail@acme", "filters": ["my.Full@acme"] },
                ],
            });
            serde_json::from_value(manifest).unwrap()
        };
        let (mut short, full) = (manifest("", ""), manifest("@acme", "acme/"));
        for _ in 0..2 {
            complete(&mut short, "acme");
            assert_eq!(short, full);
        }
    }
}

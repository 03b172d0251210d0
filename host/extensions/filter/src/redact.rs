//! `weir.Redact`, the built-in transform that hides fields of payloads, and properties.

mod config;
mod hash;
mod schemas;

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;

use serde_json::Value;
use weir_registry::Builtin;
use weir_runtime::log_failure;
use weir_schema::decode::{Format, FormatSpec, Hasher, Mark, Redactor, Undecodable};
use weir_text::Reason;
use weir_types::message::ColumnMapping;
use weir_types::{
    CallFailure, CallFailureKind, ClassName, Field, Finding, MessageTransform, Messages, Rewrite, RuleCounts,
    RuleMatches, TopicSchemas,
};

use self::schemas::Fitted;

pub(crate) use self::config::{RETRY_PROPERTIES, Rules};
pub use self::hash::HashKey;

pub(crate) const CLASS: &str = "weir.Redact";
/// Number of formats for which an instance keeps its fitted rules.
const MAX_FORMATS: usize = 16;

const MISLABELLED: &str = "it may have been written with a schema of the topic in its property REAL_TOPIC that orders the \
    fields differently, so a rule could hit the wrong field; only append fields to a schema, or if this topic holds no copies, \
    add it to no-copies-in";

fn class() -> ClassName {
    ClassName::new(CLASS).expect("valid class name")
}

/// Returns the class. Without a key, it refuses the action `hash`.
pub(crate) fn builtin(key: Option<HashKey>) -> Builtin {
    let error = |reason: Reason| CallFailure::new(CallFailureKind::Error, reason);
    let new = move |config: &Value| Redact::new(config, key.clone()).map_err(error);
    let for_reads = new.clone();
    let reads = move |config: &Value| {
        let Redact { rules, fields, .. } = for_reads(config)?;
        let planned = Redactor::new(&rules.payload, Format::schemaless());
        planned
            .map(|_| fields)
            .map_err(|_complex| error("too many paths have .. in them; write some in full".into()))
    };
    Builtin::transform(class(), move |config| Ok(Box::new(new(config)?)))
        .with_reads(reads)
        .with_analysis(|config| Rules::new(config, true).ok())
        .with_schema(config::schema())
}

struct Redact {
    rules: Rules,
    key: Option<HashKey>,
    /// The topic, then the properties if any can change, then what decoding needs.
    fields: Vec<Field>,
    mapping: Option<ColumnMapping>,
    /// The most recently added is last.
    formats: Vec<(FormatSpec, Result<Fitted, Undecodable>)>,
    /// For the current message, the [`Mark`]s of the paths, and whether each property matches.
    matched: Vec<bool>,
    matches: Option<RuleMatches>,
}

impl Redact {
    fn new(config: &Value, key: Option<HashKey>) -> Result<Self, Reason> {
        let (rules, mut fields) = (Rules::new(config, key.is_some())?, vec![Field::Topic]);
        if rules.changes_properties() {
            fields.push(Field::Properties);
        }
        if !rules.payload.is_empty() {
            fields.extend([Field::Payload, Field::Encoding]);
        }
        let matched = vec![false; Mark::KINDS * rules.payload.paths().len() + rules.properties.len()];
        Ok(Self { rules, key, fields, mapping: None, formats: Vec::new(), matched, matches: None })
    }

    /// Also returns whether the message has a value, so that its matches say something.
    fn rewrite(&mut self, messages: &Messages<'_>, row: u32) -> Result<(Rewrite, bool), Undecodable> {
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        let text = |index| messages.text(row, mapping.column(index)?);
        let topic = text(0).unwrap_or_default();
        let hash = |value: &str| self.key.as_ref().map(|key| key.hash(topic, value)).unwrap_or_default();
        let (of_paths, of_properties) =
            self.matched.split_at_mut(Mark::KINDS * self.rules.payload.paths().len());
        let mut rewrite = Rewrite::default();
        if self.rules.changes_properties() {
            let properties = messages.all_properties(row).unwrap_or_default();
            rewrite = all_properties(&self.rules, properties, &hash, of_properties);
        }
        if self.rules.payload.is_empty() {
            return Ok((rewrite, true));
        }
        let (format, _) = messages.encoded(row)?;
        let known = self.formats.iter().rposition(|(spec, _)| spec == format.spec());
        let index = known.unwrap_or_else(|| {
            self.formats.drain(..(self.formats.len() + 1).saturating_sub(MAX_FORMATS));
            self.formats.push((format.spec().clone(), self.rules.fit(format)));
            self.formats.len() - 1
        });
        // A message that is marked as a tombstone could still have bytes.
        let Some(payload) = messages.payload(row).filter(|it| !it.is_empty()) else {
            return Ok((rewrite, false));
        };
        if messages.encodings()[row as usize].may_be_mislabelled {
            return Err(MISLABELLED.into());
        }
        let Fitted { redactor, unconfirmed } = self.formats[index].1.as_ref().map_err(Clone::clone)?;
        let Some(redacted) = redactor.apply(format, payload, &hash, of_paths)? else {
            return Ok((rewrite, false));
        };
        if let Some(index) = unconfirmed.iter().find(|index| !of_paths[**index]) {
            return Err(schemas::missing(&self.rules.names[*index].text));
        }
        let paths = self
            .rules
            .payload
            .paths()
            .zip(&of_paths[Mark::NoLeaf.index(0, self.rules.payload.paths().len())..]);
        for (path, _) in paths.filter(|(_, is_hidden)| **is_hidden) {
            let field = path.split(['.', '[']).next().unwrap_or_default().to_lowercase();
            let others = format.other_names().iter().filter(|[name, _]| name.to_lowercase() == field);
            let names = others.map(|[_, other]| other.to_lowercase()).chain([field.clone()]);
            rewrite.hidden_paths.extend(names.map(|name| (name, path.to_owned())));
        }
        rewrite.payload = (redacted != *payload).then(|| redacted.into());
        Ok((rewrite, true))
    }

    /// Counts the matches of the current message, even if it has failed. They show which paths it has.
    fn count(&mut self, has_value: bool) {
        let Self { rules, matched, matches, .. } = self;
        let new = || RuleMatches {
            rules: Arc::clone(&rules.names),
            counts: vec![RuleCounts::default(); rules.names.len()],
        };
        let matches = matches.get_or_insert_with(new);
        let paths = rules.payload.paths().len();
        let (of_paths, of_properties) = matches.counts.split_at_mut(paths);
        for (path, counts) in of_paths.iter_mut().enumerate() {
            let has = |mark: Mark| matched[mark.index(path, paths)];
            let could_match =
                has(Mark::Matched) || has(Mark::NoLeaf) || has(Mark::HasParent) || !has(Mark::MayLackParent);
            counts.messages += u64::from(has_value && could_match);
            counts.matches += u64::from(has(Mark::Matched));
        }
        for (counts, is_matched) in of_properties.iter_mut().zip(&matched[Mark::KINDS * paths..]) {
            counts.messages += u64::from(has_value);
            counts.matches += u64::from(*is_matched);
        }
        matched.fill(false);
    }
}

/// Applies the rules and the allow list to a message's properties.
fn all_properties(
    rules: &Rules,
    properties: &[(&str, &str)],
    hash: Hasher<'_>,
    matched: &mut [bool],
) -> Rewrite {
    let names = LazyCell::new(|| properties.iter().map(|(name, _)| *name).collect::<HashSet<_>>());
    let change = |&(name, value): &(&str, &str)| match rules.property_rule(name, |name| names.contains(name))
    {
        Some((index, action)) => {
            matched[index] = true;
            Some((name.to_owned(), action.apply(value, hash)))
        }
        None => rules.hides_property(name).then(|| (name.to_owned(), None)),
    };
    let mut changes =
        Vec::with_capacity(if rules.allowed_properties.is_some() { properties.len() } else { 0 });
    changes.extend(properties.iter().filter_map(change));
    Rewrite { properties: changes, ..Rewrite::default() }
}

impl MessageTransform for Redact {
    fn transform(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> Result<Vec<Option<Rewrite>>, CallFailure> {
        let report = |Undecodable(reason)| log_failure(CLASS, env!("CARGO_PKG_VERSION"), &reason);
        let transform = |row: &u32| {
            let result = self.rewrite(messages, *row).map_err(report).ok();
            self.count(matches!(result, Some((_, true))));
            result.map(|(rewrite, _)| rewrite)
        };
        Ok(rows.iter().map(transform).collect())
    }

    fn take_matches(&mut self) -> Option<RuleMatches> {
        self.matches.take()
    }

    fn check_schemas(&self, topics: &[TopicSchemas]) -> Result<(), String> {
        self.rules.check(topics)
    }

    fn warnings(&self, format: &Format) -> Vec<Finding> {
        Vec::from_iter(self.rules.warning(format).map(Finding::Effect))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rule_for_a_property_covers_its_other_spellings() {
        let remove = |name: &str| json!({ "property": name, "action": "remove" });
        let mask = json!({ "property": "Phone", "action": "keep-last", "count": 1 });
        for (config, before, after) in [
            (json!({ "fields": [remove("card_number")] }), "cardNumber Card-Number _card_number", ""),
            (json!({ "fields": [remove("phone")] }), "phone PHONE phones _phone", "_phone=ab phones=ab"),
            (json!({ "fields": [remove("phone"), mask] }), "phone Phone", "Phone=*b"),
            (json!({ "fields": [remove("delayTime")] }), "delay_time DELAY_TIME", "DELAY_TIME=ab"),
            (json!({ "allow-properties": ["id"] }), "phone id phone", "id=ab"),
            (json!({ "fields": [mask] }), "Phone Phone", "Phone=*b"),
            (json!({ "fields": [mask], "allow-properties": ["id"] }), "phone Phone id", "Phone=*b id=ab"),
        ] {
            let mut redact = Redact::new(&config, None).unwrap();
            let before = Vec::from_iter(before.split(' ').map(|name| (name, "ab")));
            let mut messages = Messages::new(redact.fields.as_slice().into());
            messages.row();
            messages.fill_all_properties(0, std::iter::once(before.iter().copied()));
            let (rewrite, _) = redact.rewrite(&messages, 0).unwrap();
            let left = rewrite.all_properties(before.iter().copied());
            let mut left = Vec::from_iter(left.into_iter().map(|(name, value)| format!("{name}={value}")));
            left.sort();
            assert_eq!(left.join(" "), after, "{config}");
        }
    }
}

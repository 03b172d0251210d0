//! The rules of `weir.Redact` against schemas: at delivery, and before they are bound.

use std::cell::LazyCell;
use std::collections::HashSet;

use weir_schema::decode::{Format, FormatSpec, Found, PayloadRead, ReadExtent, Redactor, Undecodable};
use weir_types::TopicSchemas;

use super::config::Rules;

/// Maximum number of places in a schema that are searched for renamed fields.
const MAX_COMPARED_PLACES: usize = 2000;

/// Maximum number of such fields that a warning names.
const MAX_NAMED_FIELDS: usize = 5;

/// The rules as they apply to the messages of one format.
pub(super) struct Fitted {
    pub(super) redactor: Redactor,
    /// The rules whose paths only a JSON message itself can vouch for, by having them.
    pub(super) unconfirmed: Vec<usize>,
}

pub(super) fn missing(path: &str) -> Undecodable {
    format!(
        "the schema has no field {path}; correct the path, or set \"optional\": true if a message may lack it"
    )
    .into()
}

/// Returns the format of the latest version's own messages, unless that is `format`.
fn latest_of(format: &Format) -> Option<std::sync::Arc<Format>> {
    let FormatSpec { writer, latest, .. } = format.spec();
    (writer.is_some() && latest.is_some() && writer != latest)
        .then(|| Format::cached(FormatSpec { writer: latest.clone(), ..format.spec().clone() }))
}

impl Rules {
    /// Fits the rules to a format. If neither the message's schema nor the latest has a path, its field may have been
    /// renamed.
    pub(super) fn fit(&self, format: &Format) -> Result<Fitted, Undecodable> {
        let redactor = Redactor::new(&self.payload, format)?;
        let latest = LazyCell::new(|| Redactor::new(&self.payload, &*latest_of(format)?).ok());
        let is_missing = |index: &usize| {
            let has = |redactor: &Redactor| redactor.found()[*index] == Found::Field;
            !(self.names[*index].is_optional || has(&redactor) || latest.as_ref().is_some_and(has))
        };
        let unconfirmed = Vec::from_iter((0..self.payload.paths().len()).filter(is_missing));
        match unconfirmed.first() {
            Some(index) if !redactor.is_json() => Err(missing(&self.names[*index].text)),
            _ => Ok(Fitted { redactor, unconfirmed }),
        }
    }

    /// No latest schema may contradict a rule. Each topic must have each path, or some version of some topic if it is
    /// optional.
    pub(super) fn check(&self, topics: &[TopicSchemas]) -> Result<(), String> {
        let (mut is_known, mut lacking, mut misfit) =
            (vec![topics.is_empty(); self.payload.paths().len()], None, None);
        let mut is_json = false;
        for TopicSchemas { name, latest, versions, seen } in topics {
            let latest =
                Redactor::new(&self.payload, latest).map_err(|reason| format!("on {name}, {reason}"))?;
            let mut earlier = Vec::new();
            for format in versions {
                match Redactor::new(&self.payload, format) {
                    Ok(redactor) => earlier.push(redactor),
                    Err(reason) => misfit = Some(format!("in an earlier schema version of {name}, {reason}")),
                }
            }
            is_json |= latest.is_json();
            for (index, path) in self.payload.paths().enumerate() {
                let is_current =
                    latest.found()[index] == Found::Field || (latest.is_json() && seen.contains(path));
                if !is_current && latest.found()[index] == Found::Subtree {
                    return Err(format!(
                        "on {name}, the allowed path {path} is a record, list or map, which could gain fields; allow \
                         each of its leaves, or write {path}.** for all that it holds now and later"
                    ));
                }
                is_known[index] |= is_current || earlier.iter().any(|it| it.found()[index] == Found::Field);
                if !is_current && !self.names[index].is_optional {
                    lacking.get_or_insert((name, path));
                }
            }
        }
        let Some((path, _)) = self.payload.paths().zip(is_known).find(|(_, is_known)| !is_known) else {
            let advice = "another topic or an earlier version has it, so set \"optional\": true in its rule";
            return lacking.map_or(Ok(()), |(name, path)| {
                Err(format!("on {name}, the schema has no field {path}; {advice}"))
            });
        };
        let messages = if is_json { ", and no recent message has it" } else { "" };
        let advice = "use the names that `weir message peek` shows";
        Err(misfit.unwrap_or_else(|| match topics {
            [topic] => format!("the schema of {} has no field {path}{messages}; {advice}", topic.name),
            _ => format!(
                "none of the {} topics has a field {path} in its schema{messages}; {advice}",
                topics.len()
            ),
        }))
    }

    /// Returns what the rules get wrong in the messages of an earlier schema version.
    pub(super) fn warning(&self, format: &Format) -> Option<String> {
        let latest = latest_of(format)?;
        let own = match self.fit(format) {
            Ok(fitted) => fitted.redactor,
            Err(reason) => return Some(format!("its messages fail: {reason}")),
        };
        let newer = Redactor::new(&self.payload, &latest).ok().filter(|_| !self.payload.has_allow_list())?;
        let (path, _) = self
            .payload
            .paths()
            .zip(own.found().iter().zip(newer.found()))
            .find(|(_, (own, new))| own < new)?;
        let alone = Format::cached(FormatSpec { latest: None, ..format.spec().clone() });
        let [old, new] = [alone, latest].map(|format| {
            let [shapes, _key] = format.shapes();
            shapes.map(|it| it.leaves(MAX_COMPARED_PLACES)).unwrap_or_default()
        });
        let kept = HashSet::<_>::from_iter(new);
        let dropped = old.into_iter().filter(|path| !kept.contains(path));
        let exposed = dropped.filter(|path| !self.payload.names(path)).take(MAX_NAMED_FIELDS);
        let exposed = exposed.map(|path| PayloadRead { path, extent: ReadExtent::Whole }.to_string());
        let exposed = Vec::from_iter(exposed).join(", ");
        (!exposed.is_empty()).then(|| {
            format!(
                "it has no field {path}, but has {exposed}, which the latest lacks and which is delivered; if that is \
                 the former name, add a rule for it with \"optional\": true, or use an allow list"
            )
        })
    }
}

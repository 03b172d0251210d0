//! What each step of a chain reads and changes, and what follows from that for the chain.
//!
//! A filter that reads a value which `weir.Redact` has changed does not run until it says which value it [sees](Sees). A
//! filter that reads nothing changed runs first, so that only the messages which it accepts are redacted.

use std::sync::Arc;

use weir_registry::ConfiguredExtension;
use weir_schema::decode::{Effect, Format, PayloadRead};
use weir_text::{Reason, Remedy, reason};
use weir_types::message::PayloadPath;
use weir_types::{ClassName, Field};

use crate::binding::{Binding, Sees};
use crate::redact::Rules;

/// What a step reads or changes.
#[derive(Clone)]
pub(crate) enum Footprint {
    /// A filter, with its fields and the parts of the payload among them.
    Reads(Arc<[Field]>, Vec<PayloadRead>),
    /// `weir.Redact`.
    Redacts(Arc<Rules>),
    /// Another transform, which does not declare what it changes, or a step that is not called.
    Unknown,
}

impl Footprint {
    pub(crate) fn of(extension: &ConfiguredExtension) -> Self {
        if extension.is_transform() {
            return extension.analysis().map_or(Self::Unknown, Self::Redacts);
        }
        let fields = Arc::clone(extension.fields());
        if let Some(reads) = extension.analysis::<Vec<PayloadRead>>() {
            return Self::Reads(fields, reads.to_vec());
        }
        let takes_payload = fields.contains(&Field::Payload) || fields.contains(&Field::DecodedPayload);
        let paths = Field::paths(&fields).map(PayloadPath::read);
        let reads = paths.chain(takes_payload.then_some(PayloadRead::ALL)).collect();
        Self::Reads(fields, reads)
    }

    /// Returns the parts of the payload that it reads.
    pub(crate) fn payload(&self) -> &[PayloadRead] {
        if let Self::Reads(_, payload) = self { payload } else { &[] }
    }

    /// Returns the strongest effect of some rules on what it reads, and a description of that part.
    fn effect(&self, rules: &Rules, other_names: &[[String; 2]]) -> (Effect, String) {
        let Self::Reads(fields, payload) = self else { return (Effect::Untouched, String::new()) };
        let properties = fields.iter().filter_map(|field| match field {
            Field::Property(name) | Field::Number(name) if rules.changes_property(name) => {
                Some((Effect::Changed, format!("the property {name:?}")))
            }
            Field::Properties if rules.changes_properties() => {
                Some((Effect::Changed, "all properties".to_owned()))
            }
            _ => None,
        });
        let parts = payload.iter().map(|read| {
            let part = if read.path.is_empty() {
                "the whole payload".to_owned()
            } else {
                format!("{read} in the payload")
            };
            (rules.payload.effect_on(read, other_names), part)
        });
        parts
            .chain(properties)
            .max_by_key(|(effect, _)| *effect)
            .unwrap_or((Effect::Untouched, String::new()))
    }
}

/// Returns the steps with what they read in messages of a format. An alias also reads the field that it stands for.
pub(crate) fn through_aliases(links: &[Link], format: &Format) -> Vec<Link> {
    let mut links = links.to_vec();
    for link in &mut links {
        if let Footprint::Reads(_, reads) = &mut link.footprint {
            // Of equal effects, the last is reported, which is then the one that the filter names.
            let renamed = Vec::from_iter(reads.iter().flat_map(|read| format.behind_aliases(read)));
            reads.splice(..0, renamed);
        }
    }
    links
}

/// A step of a chain.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) class: ClassName,
    /// `None` for a consumer's filter.
    pub(crate) binding: Option<Arc<Binding>>,
    pub(crate) sees: Option<Sees>,
    pub(crate) footprint: Footprint,
    /// Whether it may get a message before an earlier step does.
    pub(crate) may_move: bool,
}

impl Link {
    /// Returns the effect of another step on what this one reads, if that is a redaction.
    fn effect_of(&self, other: &Self, other_names: &[[String; 2]]) -> Option<(Effect, String)> {
        let Footprint::Redacts(rules) = &other.footprint else { return None };
        Some(self.footprint.effect(rules, other_names))
    }

    /// Returns whether another step is a redaction that changes what this one reads.
    pub(crate) fn is_changed_by(&self, other: &Self) -> bool {
        matches!(self.effect_of(other, &[]), Some((Effect::Changed, _)))
    }
}

/// What follows from the footprints of a chain's steps.
#[derive(Default)]
pub(crate) struct Arrangement {
    /// The indexes of the steps, in the order in which they run.
    pub(crate) order: Vec<u8>,
    pub(crate) conflicts: Vec<Conflict>,
    /// What each step reads behind a rule with `..`. A message fails if it has a record there, which the rule could change.
    pub(crate) plain_reads: Vec<(u8, PayloadRead)>,
}

/// A filter that reads what a redaction changes, and has not said which value it means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub(crate) step: usize,
    /// Names both, and the ways out.
    pub(crate) reason: Reason,
}

/// Arranges the steps. `other_names` are [those of the messages' format](weir_schema::decode::Format::other_names), if that
/// is known.
pub(crate) fn arrange(links: &[&Link], other_names: &[[String; 2]]) -> Arrangement {
    let Arrangement { mut order, mut conflicts, mut plain_reads } = Arrangement::default();
    for (step, link) in (0..).zip(links) {
        let effect_of = |earlier: &Link| link.effect_of(earlier, other_names);
        for earlier in links[..usize::from(step)].iter().filter(|_| link.sees.is_none()) {
            let Footprint::Redacts(rules) = &earlier.footprint else { continue };
            let may_change =
                |read: &&PayloadRead| rules.payload.effect_on(read, other_names) == Effect::ChangedIfRecord;
            plain_reads
                .extend(link.footprint.payload().iter().filter(may_change).map(|read| (step, read.clone())));
        }
        let changed = links[..usize::from(step)].iter().find_map(|earlier| match effect_of(earlier)? {
            (Effect::Changed, part) if link.sees.is_none() => Some(describe(link, &part, earlier)),
            _ => None,
        });
        conflicts.extend(changed.map(|reason| Conflict { step: step.into(), reason }));
        let passes = |earlier: &&u8| match (effect_of(links[usize::from(**earlier)]), link.sees) {
            (Some(_), Some(Sees::Original)) | (Some((Effect::Untouched, _)), None) => true,
            (None, _) | (Some(_), Some(Sees::Output) | None) => false,
        };
        let is_movable = link.may_move && matches!(link.footprint, Footprint::Reads(..));
        let passed = order.iter().rev().take_while(|earlier| is_movable && passes(earlier)).count();
        order.insert(order.len() - passed, step);
    }
    Arrangement { order, conflicts, plain_reads }
}

fn describe(filter: &Link, part: &str, redaction: &Link) -> Reason {
    let changer = match redaction.binding.as_ref().and_then(|it| it.required.as_ref()) {
        Some(name) => reason!("{}", Remedy::RequiredBinding(name.to_string())),
        None => "the subscription's own transform".into(),
    };
    let (class, remedy) = (&filter.class, Remedy::ChooseValue(filter.binding.as_ref().map(|it| it.scope())));
    reason!("{class} reads {part}, which {changer} changes, so its verdicts could be wrong; {remedy}")
}

/// Returns why a reject may be wrong, if the filter `reads` the top-level field of an allowed path that is hidden.
pub(crate) fn misread((field, path): &(String, String), reads: &[PayloadRead]) -> Option<String> {
    let is_read = |read: &PayloadRead| match read.path.first() {
        Some(Some(name)) if !field.is_empty() => name.to_lowercase() == *field,
        _ => true,
    };
    reads.iter().any(is_read).then(|| {
        format!(
            "it rejected a message in which {path} is hidden, because that allowed path names a record or a list; allow \
             its leaves, or {path}.**"
        )
    })
}

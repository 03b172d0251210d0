//! Steps that read what an earlier redaction has hashed or masked. Unless `hidden` finds that they expect the original,
//! they get a warning and still run, because a table or an expression may hold the hashes.

use std::sync::Arc;

use weir_registry::ConfiguredExtension;
use weir_types::{Field, MessageFilter, MessagePart};

use super::Pinned;
use super::hidden::payload_reads;

/// A value that a step reads after `weir.Redact` has replaced it.
#[derive(PartialEq, Eq)]
pub struct MaskedRead {
    /// The step's version and configuration. Another filter that reads the same value needs its own warning.
    step: Option<String>,
    /// For the operator.
    pub warning: String,
}

impl Pinned {
    /// Returns those of all steps. Blocks.
    pub fn masked_reads(&self) -> Vec<MaskedRead> {
        let mut names = self
            .chain()
            .policy
            .applied()
            .flat_map(|binding| binding.filters.iter().map(|_| binding.required.as_ref()));
        let mut redactions = Vec::new();
        let mut warnings = Vec::new();
        let revisions = self.revision().steps;
        for (index, (step, _)) in self.filters().enumerate() {
            let required = names.next().flatten();
            let Some(step) = step.as_ref().ok().filter(|step| !step.is_waived).map(|step| &step.filter)
            else {
                continue;
            };
            if step.is_transform() && step.is_built_in() {
                redactions.extend(required.zip(step.filter().ok()));
                continue;
            }
            for (name, redaction) in &redactions {
                warnings.extend(masked_parts(step, &**redaction).into_iter().map(|part| {
                    let warning = format!(
                        "{} {part} the required binding {name} hashes or masks first, so it never sees the original \
                         value; use another field, exempt the role, or compare with the hashes",
                        step.class()
                    );
 MaskedRead { step: revisions.get(index).cloned(), warning }
                }));
            }
        }
        warnings
    }

    /// Returns whether the chain has a transform of which weir does not know what it changes.
    pub fn has_opaque_transform(&self) -> bool {
        let mut steps = self.filters().filter_map(|(step, _)| step.as_ref().ok());
        steps.any(|step| step.filter.is_transform() && !step.filter.is_built_in())
    }
}

fn masked_parts(step: &Arc<ConfiguredExtension>, redaction: &dyn MessageFilter) -> Vec<String> {
    // Which values other code takes from a payload is unknown. That deserves a warning if it looks some up.
    let looks_up = !step.tables().is_empty();
    let mut parts = Vec::new();
    if step.is_transform() && !looks_up {
        return parts;
    }
    for field in step.reads().iter() {
        match field {
            Field::Property(name) | Field::Number(name)
                if redaction.masks(MessagePart::Property(Some(name))) =>
            {
                parts.push(format!("reads the property {name:?}, which"));
            }
            Field::Properties if looks_up && redaction.masks(MessagePart::Property(None)) => {
                parts.push("may look up a property that".to_owned());
            }
            _ => {}
        }
    }
    for read in payload_reads(step).iter().filter(|read| redaction.masks(MessagePart::Payload(read))) {
        match step.is_built_in() {
            true if read.path.is_empty() => {
                parts.push("reads the whole payload, with a field that".to_owned());
            }
            true => parts.push(format!("reads {read} in the payload, which")),
            false if looks_up => parts.push("may look up a field that".to_owned()),
            false => {}
        }
    }
    parts
}

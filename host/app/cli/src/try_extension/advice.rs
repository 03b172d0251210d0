//! Advice about calls that have overrun their deadline without failing. It changes neither a verdict nor the exit status.

use weir_runtime::Strain;
use weir_types::Kind;

use super::LocalExtension;
use super::sample::Origin;
use crate::output;

/// Number of late inputs that are repeated to see whether they stay late.
pub(super) const MAX_REPEATED_INPUTS: usize = 3;

/// Number of inputs that a warning names.
const MAX_NAMED_INPUTS: usize = 3;

/// How the call for one input has overrun its deadline.
#[derive(Clone, Copy, Default)]
pub(super) struct Excess {
    /// It has overrun its deadline, as a lazy initialization may.
    pub(super) is_late: bool,
    /// One initialization does not explain that.
    pub(super) is_late_again: bool,
}

impl Excess {
    /// Compares a component's counts before and after the call.
    pub(super) fn between(before: Strain, after: Strain) -> Self {
        Self {
            is_late: after.late_calls > before.late_calls,
            is_late_again: after.repeated_late_calls > before.repeated_late_calls,
        }
    }

    pub(super) fn advice(self, extension: &LocalExtension, kind: Kind) -> Vec<String> {
        let mut advice = Vec::new();
        if self.is_late_again {
            let code = match extension.info().code == "winch" {
                true => format!(
                    ". A server optimizes the code, so first try again {}",
                    extension.source.phrase("--optimize", "optimize = true")
                ),
                false => String::new(),
            };
            advice.push(format!(
                "the {kind} keeps overrunning its deadline of {}. Make it faster, or raise the deadline{code}",
                output::format_duration(extension.limits.deadline)
            ));
        }
        advice
    }
}

/// Prints each piece of advice once, with the first inputs that it is about.
pub(super) fn print<'a>(results: impl Iterator<Item = (&'a Origin, &'a [String])>) {
    let mut warnings: Vec<(&String, Vec<String>)> = Vec::new();
    for (origin, advice) in results {
        for text in advice {
            match warnings.iter_mut().find(|(known, _)| *known == text) {
                Some((_, origins)) => origins.push(origin.to_string()),
                None => warnings.push((text, vec![origin.to_string()])),
            }
        }
    }
    for (text, mut origins) in warnings {
        if origins.len() > MAX_NAMED_INPUTS {
            origins.splice(MAX_NAMED_INPUTS.., ["…".to_owned()]);
        }
        output::note(&format!("warning: {}: {text}", origins.join(", ")));
    }
}

//! The problems that make a manifest invalid.

use std::fmt::Display;

use weir_model::Problem;

use crate::error::{PlanError, PlanResult};

/// Maximum number of problems in one response.
const MAX_PROBLEMS: usize = 20;

/// What is wrong with a manifest.
#[derive(Default)]
pub(super) struct Problems(Vec<Problem>);

impl Problems {
    pub(super) fn add(&mut self, item: &str, reason: impl Display) {
        if !self.is_full() {
            self.0.push(Problem::new(Some(item), &reason.to_string()));
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= MAX_PROBLEMS
    }

    pub(super) fn check(&self) -> PlanResult<()> {
        if self.0.is_empty() { Ok(()) } else { Err(PlanError::of_problems(self.0.clone())) }
    }
}

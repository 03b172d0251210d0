//! A counter that each participant increments by holding a token.

use std::sync::Arc;

/// Counts the tokens that exist.
#[derive(Default)]
pub struct RefCounter(Arc<()>);

impl RefCounter {
    /// Returns a token that is counted until it is dropped.
    pub fn token(&self) -> Arc<()> {
        Arc::clone(&self.0)
    }

    /// Returns the number of tokens.
    pub fn get(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

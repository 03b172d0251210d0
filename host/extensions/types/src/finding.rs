//! What a check finds in a binding.

/// The result of a check. Its kind decides whether a strict change is refused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// Something that would happen to messages. It refuses a strict change.
    Effect(String),
    /// Something that is often a mistake, but may be meant. It is only printed.
    Advice(String),
}

impl Finding {
    /// Returns its text.
    pub fn text(&self) -> &str {
        let (Self::Effect(text) | Self::Advice(text)) = self;
        text
    }

    /// Puts a text before its own.
    #[must_use]
    pub fn after(mut self, prefix: &str) -> Self {
        let (Self::Effect(text) | Self::Advice(text)) = &mut self;
        text.insert_str(0, prefix);
        self
    }
}

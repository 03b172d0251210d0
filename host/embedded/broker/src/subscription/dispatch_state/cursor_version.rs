//! Cursor versions: track which changes the cursor writer must persist, and which must be synced before a
//! delivery.

/// Counts the changes to a cursor.
#[derive(Debug, Default)]
pub(super) struct CursorVersion {
    current: u64,
    required: u64,
}

impl CursorVersion {
    /// Returns the version that includes all changes so far.
    pub(super) fn current(&self) -> u64 {
        self.current
    }

    /// Returns the version that must be synced to disk before anything more is sent.
    pub(super) fn required(&self) -> u64 {
        self.required
    }

    /// Records a change that the cursor must eventually include.
    pub(super) fn advance(&mut self) {
        self.current += 1;
    }

    /// Records a change that must be on disk before anything more is sent.
    pub(super) fn require_persist(&mut self) {
        self.advance();
        self.required = self.current;
    }
}
